---
- name: See whether the backup runs
  ansible.builtin.script:
    cmd: unit-state tercet-backup /etc/tercet/backup.env
  register: tercet_backup_state
  changed_when: false

- name: Start the backup
  ansible.builtin.systemd:
    name: tercet-backup
    state: "{{ 'restarted' if tercet_backup_state.stdout_lines | last == 'stale' else 'started' }}"
    enabled: true
    daemon_reload: "{{ tercet_backup_state.stdout_lines | last != 'current' }}"

- name: Schedule prune and verify
  ansible.builtin.systemd:
    name: "{{ item }}"
    state: started
    enabled: true
  loop: [tercet-backup-prune.timer, tercet-backup-verify.timer]

- name: Check the backup
  ansible.builtin.import_tasks: backup_check.yml
