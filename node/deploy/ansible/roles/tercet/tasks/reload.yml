---
- name: See what runs
  ansible.builtin.import_tasks: state.yml

- name: Read the certificate on the disk
  ansible.builtin.command:
    argv: ["{{ tercet_found.program }}", certs, show, --json, "/etc/tercet/{{ inventory_hostname }}"]
  register: tercet_on_disk
  changed_when: false

# A node looks at its files every ten seconds. One that does not run reads them at its start.
- name: Wait until the node uses it
  ansible.builtin.command:
    argv: "{{ [tercet_program, 'certs', 'show', '--json'] + tercet_connection }}"
  register: tercet_in_use
  until: (tercet_on_disk.stdout_lines | first | from_json).serial in tercet_in_use.stdout
  retries: 15
  delay: 3
  changed_when: false
  failed_when: (tercet_on_disk.stdout_lines | first | from_json).serial not in tercet_in_use.stdout
  when: tercet_state in ['current', 'stale']
  delegate_to: localhost
  become: false
