---
# Installs another package, and restarts the nodes one by one. It changes no settings, and does not raise the level: that is a run of its own,
# so that one can go back until then.
- name: Check the machines
  ansible.builtin.import_playbook: check.yml
  vars:
    tercet_require_gather_login: false

- name: Check that the cluster can run this version
  hosts: tercet_nodes
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check the level
      ansible.builtin.import_role:
        name: tercet
        tasks_from: level

    - name: Check the access table and the flags
      ansible.builtin.import_role:
        name: tercet
        tasks_from: access

- name: Find the package
  hosts: tercet_nodes:tercet_backup:tercet_monitoring
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Find the package
      ansible.builtin.import_role:
        name: tercet
        tasks_from: find_package

- name: Start the nodes that are down
  hosts: tercet_nodes
  gather_facts: false
  become: true
  any_errors_fatal: true
  vars:
    tercet_upgrades: true
  tasks:
    - name: Start the node
      ansible.builtin.import_role:
        name: tercet
        tasks_from: start

- name: List what the raise will ask
  hosts: tercet_nodes
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: List the questions
      ansible.builtin.import_role:
        name: tercet
        tasks_from: questions

- name: Upgrade the nodes one by one
  hosts: tercet_nodes
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  vars:
    tercet_upgrades: true
  tasks:
    - name: Upgrade the node
      ansible.builtin.import_role:
        name: tercet
        tasks_from: restart

- name: Upgrade the other machines
  hosts: tercet_backup:tercet_monitoring:!tercet_nodes
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Install the package
      ansible.builtin.import_role:
        name: tercet
        tasks_from: install

- name: Restart the backup
  hosts: tercet_backup
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Restart the backup
      ansible.builtin.import_role:
        name: tercet
        tasks_from: backup_units

- name: Load the new alert rules
  hosts: tercet_monitoring
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Load the rules
      ansible.builtin.import_role:
        name: tercet
        tasks_from: prometheus
