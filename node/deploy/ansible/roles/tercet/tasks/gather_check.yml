---
# Tries the login of gather.yml, which would otherwise first be used after a disaster. Changes nothing.
- name: Note how Ansible logs in
  tercet_ssh_command:
  register: tercet_ssh

- name: Try the login that gathers old data directories
  ansible.builtin.command:
    argv: "{{ [ansible_playbook_python, role_path ~ '/files/gather.py', '--check'] + tercet_ssh.argv }}"
  register: tercet_gather_login
  changed_when: false
  failed_when: false
  delegate_to: localhost
  become: false

- name: Report a login that cannot gather
  ansible.builtin.debug:
    msg: >-
      recover.yml could not copy the old data directories of {{ inventory_hostname }}. It needs ssh and sudo without a password.
      {{ tercet_gather_login.stderr }}
  when: tercet_gather_login.rc != 0
  failed_when: tercet_require_gather_login | bool
