---
- name: See which nodes run
  ansible.builtin.import_tasks: look.yml

- name: Wait until Prometheus scrapes them
  vars:
    nodes: "{{ tercet_topology.nodes | selectattr('metrics', 'defined') | map(attribute='name') | intersect(tercet_cluster.present) }}"
  ansible.builtin.script:
    cmd: check-prometheus {{ ([tercet_prometheus_url, tercet_service_seconds] + nodes) | map('quote') | join(' ') }}
  register: tercet_scraped
  changed_when: false

- name: Show what was not checked
  ansible.builtin.debug:
    msg: "{{ tercet_scraped.stdout_lines }}"
  when: "'NOT CHECKED' in tercet_scraped.stdout"
