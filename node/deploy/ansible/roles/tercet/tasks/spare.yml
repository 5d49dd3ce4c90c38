---
- name: Check that the cluster can spare the node
  ansible.builtin.command:
    argv: >-
      {{ tercet_cluster_py + ['spare-but-geo' if tercet_pause_geo | bool else 'spare', inventory_hostname, tercet_spare_seconds, tercet_program]
         + tercet_connection }}
  changed_when: false
  delegate_to: localhost
  become: false
