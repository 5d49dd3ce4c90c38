---
# Gives a voter an empty data directory, on its old machine or a new one, and lets it vote again: -e node=b2 -e approval=replace-b2
- name: Check the call
  # --limit would skip a play for localhost alone.
  hosts: localhost:all
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check that one node is named
      ansible.builtin.assert:
        that: node | default('') in groups.tercet_nodes | default([]) | intersect(ansible_play_hosts_all)
        fail_msg: Name one node of the topology with -e node=NAME, and do not leave it out with --limit.
        quiet: true
      run_once: true # noqa: run-once[task]

- name: Replace the node
  hosts: "{{ node if node | default('') in groups.tercet_nodes | default([]) else '!all' }}"
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check the machine
      ansible.builtin.import_role:
        name: tercet
        tasks_from: check

    - name: Prepare the machine
      ansible.builtin.import_role:
        name: tercet
        tasks_from: prepare

    - name: Replace the node
      ansible.builtin.import_role:
        name: tercet
        tasks_from: replace
