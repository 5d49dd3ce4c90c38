---
# Leaves tercet_gathered, with the problems of each node.
- name: Note how Ansible logs in
  tercet_ssh_command:
  register: tercet_ssh

- name: Gather the old data directories
  vars:
    key: "{{ tercet_salvage_key if tercet_has_ca or tercet_salvage_key is exists else '' }}"
    call: ["{{ ansible_playbook_python }}", "{{ role_path }}/files/gather.py", "{{ inventory_hostname }}", "{{ tercet_salvage_dir }}"]
  ansible.builtin.command:
    argv: "{{ call + [key, tercet_program] + tercet_ssh.argv }}"
  register: tercet_gathered
  changed_when: tercet_gathered.rc == 0 and (tercet_gathered.stdout | from_json).changed
  # The first encrypted directory makes the key.
  throttle: 1
  delegate_to: localhost
  become: false
