---
# These files outlast the data disks. With one of them, even -e tercet_begin_cluster=true founds nothing.
- name: Record on the node that the cluster has been founded
  ansible.builtin.copy:
    content: "{{ tercet_founded_note }}"
    dest: /etc/tercet/founded
    mode: "0644"

- name: Record it in the cluster's directory
  ansible.builtin.copy:
    content: "{{ tercet_founded_note }}"
    dest: "{{ tercet_dir }}/founded"
    mode: "0644"
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
