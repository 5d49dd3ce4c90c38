---
- name: List the nodes for Prometheus
  ansible.builtin.copy:
    content: "{{ [{'targets': tercet_topology.nodes | map(attribute='metrics', default='') | select | list}] | to_nice_json }}\n"
    dest: /etc/prometheus/tercet/targets.json
    mode: "0644"

- name: Write the job
  ansible.builtin.template:
    src: prometheus.yml.j2
    dest: /etc/prometheus/tercet/prometheus.yml
    mode: "0644"

- name: Load the job and the rules
  ansible.builtin.import_tasks: prometheus.yml
