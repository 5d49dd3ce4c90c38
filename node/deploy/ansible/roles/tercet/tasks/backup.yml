---
- name: Ask for the cluster's id, and whether it has had a backup
  ansible.builtin.command:
    argv: "{{ [tercet_program, 'status', '--json'] + tercet_connection }}"
  register: tercet_status
  changed_when: false
  delegate_to: localhost
  become: false

- name: See whether the safe is mounted
  ansible.builtin.script:
    cmd: unmounted {{ tercet_safe_key | quote }}
  register: tercet_safe_unmounted
  changed_when: false

- name: Stage backup.env
  ansible.builtin.template:
    src: backup.env.j2
    dest: "{{ tercet_staged }}/backup.env"
    mode: "0600"
  diff: false

- name: Run the backup, and wait for a restore point of the service
  vars:
    reports: "{{ (tercet_status.stdout | from_json).nodes | map(attribute='status.backup', default='') | select }}"
    lacks_ca: "{{ ansible_connection == 'local' and tercet_ca | dirname == tercet_safe_key | dirname and not tercet_has_ca }}"
    facts: "{{ [tercet_begin_backup | bool, reports | length > 0, lacks_ca or tercet_safe_unmounted.stdout | trim != ''] | map('lower') }}"
  ansible.builtin.script:
    cmd: backup-service deploy {{ ([tercet_service_seconds, tercet_backup_dir, tercet_safe_key] + facts) | map('quote') | join(' ') }}
  register: tercet_backup_deployed
  changed_when: "'changed' in tercet_backup_deployed.stdout_lines"

- name: Give pruning its own credentials
  ansible.builtin.template:
    src: backup-prune.env.j2
    dest: /etc/tercet/backup-prune.env
    mode: "0600"
  diff: false
  when: tercet_prune_environment | length > 0

- name: Enable the backup, and schedule prune and verify
  ansible.builtin.systemd:
    name: "{{ item }}"
    state: started
    enabled: true
  loop: [tercet-backup, tercet-backup-prune.timer, tercet-backup-verify.timer]
