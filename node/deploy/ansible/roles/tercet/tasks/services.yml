---
# Checks the backup and Prometheus where they are enabled. Neither has a result while the cluster is down.
- name: See whether the cluster runs
  ansible.builtin.import_tasks: look.yml

- name: Check the backup
  ansible.builtin.import_tasks: backup_check.yml
  when: tercet_cluster.has_leader and 'tercet_backup' in group_names and tercet_found.runs_backup

- name: Check Prometheus
  ansible.builtin.include_tasks: prometheus_check.yml
  when: "'tercet_monitoring' in group_names and tercet_found.runs_prometheus"
