---
# Checks the topology and every machine, and changes nothing. The other playbooks begin with it.
- name: Check the inventory
  # --limit would skip a play for localhost alone.
  hosts: localhost:all
  gather_facts: false
  any_errors_fatal: true
  tasks:
    # Without this, a run that finds no machine would succeed.
    - name: Check that a topology was read
      ansible.builtin.assert:
        that: groups.tercet_nodes is defined
        fail_msg: Run this in a directory with the files of {{ playbook_dir }}/example.
        quiet: true
      run_once: true # noqa: run-once[task]

- name: Check the machines
  hosts: tercet_nodes:tercet_backup:tercet_monitoring
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check the machine
      ansible.builtin.import_role:
        name: tercet
        tasks_from: check

    - name: Check the login that recover.yml needs
      ansible.builtin.import_role:
        name: tercet
        tasks_from: gather_check
      when: "'tercet_nodes' in group_names"
