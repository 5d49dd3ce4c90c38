---
# Follows a start, whose result is in tercet_tried. Keeps the node's new settings if it catches up, and otherwise rolls them back.
- name: Wait until the node has caught up
  ansible.builtin.command:
    argv: "{{ tercet_cluster_py + ['caught-up', inventory_hostname, tercet_wait_seconds, tercet_program] + tercet_connection }}"
  register: tercet_caught_up
  changed_when: false
  failed_when: false
  when: tercet_tried.rc | default(0) == 0
  delegate_to: localhost
  become: false

- name: Keep the settings or roll them back
  ansible.builtin.script:
    cmd: node-settings {{ 'keep' if tercet_caught_up.rc | default(1) == 0 else 'roll-back' }} {{ inventory_hostname }}
  register: tercet_concluded
  changed_when: "'rolled back' in tercet_concluded.stdout"

- name: Stop after a node that has failed
  when: tercet_caught_up.rc | default(1) != 0
  block:
    - name: Wait for the node with its previous settings
      ansible.builtin.command:
        argv: "{{ tercet_cluster_py + ['caught-up', inventory_hostname, tercet_wait_seconds, tercet_program] + tercet_connection }}"
      register: tercet_returned
      changed_when: false
      failed_when: false
      when: tercet_state != 'stopped' and 'rolled back' in tercet_tried.stdout | default('') ~ tercet_concluded.stdout
      delegate_to: localhost
      become: false

    - name: Say why the node has failed
      ansible.builtin.fail:
        msg: >-
          {{ tercet_tried.stdout_lines | default([]) + tercet_tried.stderr_lines | default([]) + tercet_caught_up.stderr_lines | default([])
             + tercet_concluded.stdout_lines + tercet_returned.stderr_lines | default([]) }}
