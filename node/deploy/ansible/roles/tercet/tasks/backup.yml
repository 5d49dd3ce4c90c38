---
- name: Make the backup's directory
  ansible.builtin.file:
    path: "{{ tercet_backup_dir }}"
    state: directory
    owner: tercet
    group: tercet
    mode: "0700"
  when: tercet_backup_dir | length > 0

- name: Let the units write to another directory than their own
  when: tercet_backup_dir not in ['', '/var/lib/tercet-backup']
  block:
    - name: Make the folders of the drop-ins
      ansible.builtin.file:
        path: /etc/systemd/system/{{ item }}.service.d
        state: directory
        mode: "0755"
      loop: [tercet-backup, tercet-backup-prune]

    - name: Write the drop-ins
      ansible.builtin.copy:
        content: |
          [Service]
          ReadWritePaths="{{ tercet_backup_dir }}"
        dest: /etc/systemd/system/{{ item }}.service.d/store.conf
        mode: "0644"
      loop: [tercet-backup, tercet-backup-prune]

- name: See whether the backup has begun at this URL
  ansible.builtin.command:
    argv: [grep, -qsxF, -e, "TERCET_BACKUP_URL={{ tercet_backup_url | quote }}", /etc/tercet/backup.env]
  register: tercet_begun
  changed_when: false
  failed_when: false

- name: Write backup.env
  ansible.builtin.template:
    src: backup.env.j2
    dest: /etc/tercet/backup.env{{ '' if tercet_begun.rc == 0 else '.new' }}
    mode: "0600"
  diff: false

- name: Make the backup's two keys and its first point
  ansible.builtin.script:
    cmd: begin-backup {{ tercet_safe_key | quote }}
  changed_when: true
  when: tercet_begun.rc != 0

- name: Run the backup
  ansible.builtin.import_tasks: backup_units.yml
