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

- name: Ask for the cluster's id
  ansible.builtin.command:
    argv: "{{ [tercet_program, 'status', '--json'] + tercet_connection }}"
  register: tercet_status
  changed_when: false
  delegate_to: localhost
  become: false

- name: Read what has been backed up, and where
  ansible.builtin.command:
    argv: [grep, -sE, "^(TERCET_BACKUP_URL|CLUSTER_ID)=", /etc/tercet/backup.env]
  register: tercet_backed_up
  changed_when: false
  failed_when: false

# A restored cluster has another id. A file that was written by hand has none, and counts by its URL.
- name: Note whether this cluster's backup has begun at this URL
  vars:
    url: TERCET_BACKUP_URL={{ tercet_backup_url | quote }}
  ansible.builtin.set_fact:
    tercet_begun: "{{ tercet_backed_up.stdout_lines in [[url], [url, 'CLUSTER_ID=' ~ tercet_cluster_id]] }}"

- name: Write backup.env
  ansible.builtin.template:
    src: backup.env.j2
    dest: /etc/tercet/backup.env{{ '' if tercet_begun else '.new' }}
    mode: "0600"
  diff: false

- name: Make the backup's two keys and its first point
  ansible.builtin.script:
    cmd: begin-backup {{ tercet_safe_key | quote }}
  changed_when: true
  when: not tercet_begun

- name: Run the backup
  ansible.builtin.import_tasks: backup_units.yml
