---
# Renews the certificates that are due, with new keys. Nothing is restarted, so it also works on a cluster whose certificates have ended.
- name: Check the machines
  ansible.builtin.import_playbook: check.yml
  vars:
    tercet_require_gather_login: false

- name: Renew the certificates
  hosts: tercet_nodes:tercet_backup:tercet_monitoring
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Renew the operator's certificate
      ansible.builtin.import_role:
        name: tercet
        tasks_from: operator

    - name: Renew the machine's certificates
      ansible.builtin.import_role:
        name: tercet
        tasks_from: certificates

- name: Let the nodes use them
  hosts: tercet_nodes
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Reload the certificate
      ansible.builtin.import_role:
        name: tercet
        tasks_from: reload

- name: Check the services
  hosts: tercet_backup:tercet_monitoring
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check the backup and Prometheus
      ansible.builtin.import_role:
        name: tercet
        tasks_from: services
