---
# Gives every machine the package, its certificate and its settings, and starts nothing. deploy.yml begins with it, and so does a restore.
# A node that already has settings keeps them until deploy.yml has proved the new ones.
- name: Check the machines
  ansible.builtin.import_playbook: check.yml
  vars:
    tercet_require_gather_login: false

- name: Prepare the machines
  hosts: tercet_nodes:tercet_backup:tercet_monitoring
  gather_facts: false
  become: true
  any_errors_fatal: true
  vars:
    tercet_may_be_new: true
  tasks:
    - name: Prepare the machine
      ansible.builtin.import_role:
        name: tercet
        tasks_from: prepare
