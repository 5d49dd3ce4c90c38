---
# Installs a cluster with its backup and monitoring, or brings a changed topology and changed settings to one that runs.
# Only a run with -e tercet_begin_cluster=true founds a cluster.
- name: Prepare the machines
  ansible.builtin.import_playbook: prepare.yml

- name: Start the nodes
  hosts: tercet_nodes
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Decide whether a cluster is founded
      ansible.builtin.import_role:
        name: tercet
        tasks_from: founding

    - name: Start the node
      ansible.builtin.import_role:
        name: tercet
        tasks_from: start

    - name: Record that the cluster exists
      ansible.builtin.import_role:
        name: tercet
        tasks_from: founded

- name: Restart the nodes one by one
  hosts: tercet_nodes
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart the node
      ansible.builtin.import_role:
        name: tercet
        tasks_from: restart

- name: Set up the backup
  hosts: tercet_backup
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Set up the backup
      ansible.builtin.import_role:
        name: tercet
        tasks_from: backup

- name: Set up the monitoring
  hosts: tercet_monitoring
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Set up Prometheus
      ansible.builtin.import_role:
        name: tercet
        tasks_from: monitoring
