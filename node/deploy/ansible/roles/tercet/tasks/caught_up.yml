---
- name: Wait until the node has caught up
  ansible.builtin.command:
    argv: "{{ tercet_cluster_py + ['caught-up', inventory_hostname, tercet_wait_seconds, tercet_program] + tercet_connection }}"
  changed_when: false
  delegate_to: localhost
  become: false
