---
# What follows once the cluster has formed.
- name: Note that the cluster exists
  ansible.builtin.set_fact:
    tercet_joins: true

- name: Keep the node from forming another cluster on an empty directory
  ansible.builtin.import_tasks: settings.yml

- name: Grant access
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
  block:
    - name: Read the access table
      ansible.builtin.command:
        argv: "{{ [tercet_program, 'access', 'show', '--json'] + tercet_connection }}"
      register: tercet_access
      changed_when: false

    - name: Apply the first access table
      ansible.builtin.command:
        argv: "{{ [tercet_program, 'access', 'apply', tercet_access_file, '--timeout=120'] + tercet_connection }}"
      changed_when: true
      when: (tercet_access.stdout | from_json).version == 0
