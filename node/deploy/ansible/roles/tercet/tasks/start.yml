---
# Starts the nodes that do not run, all at once, since that takes nothing from the cluster. Ends when all have caught up.
# They may be a majority of the old epoch, which would acknowledge payments.
- name: Leave nodes alone that a takeover has given up and not fenced
  ansible.builtin.command:
    argv: "{{ tercet_cluster_py + ['harmless', ansible_play_hosts_all | join(','), 0, tercet_program] + tercet_connection }}"
  changed_when: false
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false

- name: See what runs
  ansible.builtin.import_tasks: state.yml

- name: Leave a node alone whose storage has failed
  ansible.builtin.assert:
    that: tercet_state != 'broken'
    fail_msg: >-
      {{ tercet_unit }} has ended with exit code 70. Read its log, then start it by hand or replace it.
      --limit '!{{ inventory_hostname }}' goes on without it.
    quiet: true

- name: Upgrade a node that does not run
  ansible.builtin.import_tasks: install.yml
  when: tercet_upgrades | default(false) and tercet_state == 'stopped'

- name: Start the node with the new settings
  ansible.builtin.script:
    cmd: node-settings try {{ inventory_hostname }}
  register: tercet_tried
  changed_when: true
  failed_when: false
  when: (tercet_state == 'stopped' or tercet_waits | default(false)) and not tercet_upgrades | default(false)

- name: Start the node
  ansible.builtin.systemd:
    name: "{{ tercet_unit }}"
    state: started
    enabled: true
  when: tercet_tried.rc | default(0) == 0

- name: Found the cluster
  ansible.builtin.import_tasks: init.yml
  when: tercet_founds | default(false)

- name: Wait for the node
  ansible.builtin.import_tasks: prove.yml

- name: Note whether the node needs a restart
  ansible.builtin.set_fact:
    tercet_restarts: >-
      {{ (tercet_state == 'stale' and tercet_tried is skipped) or
         (tercet_upgrades | default(false) and tercet_state == 'current' and tercet_found.package != tercet_package_file.stat.checksum) }}

# So that a run which cannot finish does not begin.
- name: Ask before the first restart
  ansible.builtin.import_tasks: spare.yml
  when: tercet_restarts
