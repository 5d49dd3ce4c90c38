---
# Leaves tercet_gathered, with the problems of each node.
- name: Note how Ansible logs in
  vars:
    names: [ssh_executable, ssh_args, ssh_common_args, ssh_extra_args, port, remote_user, private_key_file, host_key_checking]
    ssh: "{{ dict(names | zip(query('ansible.builtin.config', *names, plugin_type='connection', plugin_name='ssh'))) }}"
    words:
      - "{{ ssh.ssh_executable | quote }} -T -o BatchMode=yes"
      - "{{ [ssh.ssh_args, ssh.ssh_common_args, ssh.ssh_extra_args] | select | join(' ') }}"
      - "{{ '' if ssh.host_key_checking else '-o StrictHostKeyChecking=no' }}"
      - "{{ '-p ' ~ ssh.port if ssh.port else '' }}"
      - "{{ '-l ' ~ ssh.remote_user | quote if ssh.remote_user else '' }}"
      - "{{ '-i ' ~ ssh.private_key_file | quote if ssh.private_key_file else '' }}"
      - "{{ ansible_host | quote }}"
  ansible.builtin.set_fact:
    tercet_ssh: "{{ words | select | join(' ') }}"

- name: Gather the old data directories
  vars:
    key: "{{ tercet_salvage_key if tercet_has_ca or tercet_salvage_key is exists else '' }}"
    call: ["{{ ansible_playbook_python }}", "{{ role_path }}/files/gather.py", "{{ inventory_hostname }}", "{{ tercet_salvage_dir }}"]
  ansible.builtin.command:
    cmd: "{{ (call + [key, tercet_program]) | map('quote') | join(' ') }} {{ tercet_ssh }}"
  register: tercet_gathered
  changed_when: tercet_gathered.rc == 0 and (tercet_gathered.stdout | from_json).changed
  # The first encrypted directory makes the key.
  throttle: 1
  delegate_to: localhost
  become: false
