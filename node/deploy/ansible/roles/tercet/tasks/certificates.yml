---
- name: Issue the node's certificate
  ansible.builtin.import_tasks: certificate.yml
  vars:
    holder: {who: "node/{{ tercet_node.id }}", dir: "/etc/tercet/{{ inventory_hostname }}", group: tercet, hosts: "{{ tercet_node.hosts }}"}
  when: "'tercet_nodes' in group_names"

- name: Issue the backup's certificate
  ansible.builtin.import_tasks: certificate.yml
  vars:
    holder: {who: svc/backup, dir: /etc/tercet/backup, group: tercet, hosts: []}
  when: "'tercet_backup' in group_names"

- name: Issue the certificate of Prometheus
  ansible.builtin.import_tasks: certificate.yml
  vars:
    holder: {who: svc/prometheus, dir: /etc/prometheus/tercet, group: prometheus, hosts: []}
  when: "'tercet_monitoring' in group_names"
