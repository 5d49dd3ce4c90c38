---
# Lets a node that a takeover has given up join again, and keeps its old directory: -e node=a1 -e approval=rejoin-a1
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

- name: Rejoin the node
  hosts: "{{ node if node | default('') in groups.tercet_nodes | default([]) else '!all' }}"
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check the machine
      ansible.builtin.import_role:
        name: tercet
        tasks_from: check

    - name: Prepare the controller
      ansible.builtin.import_role:
        name: tercet
        tasks_from: operator

    - name: Rejoin the node
      ansible.builtin.import_role:
        name: tercet
        tasks_from: rejoin
