---
# Open questions stop the raise, and not the replacement of nodes. So this only shows them, or why they cannot be read.
- name: Ask what the conversion of the journals needs
  ansible.builtin.command:
    argv: ["{{ tercet_program }}", level, raise, --dry-run, "--endpoint={{ tercet_endpoints }}", "--certs={{ tercet_reader_certs }}"]
  register: tercet_questions
  changed_when: false
  failed_when: false
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false

- name: Show what must be decided before `tercet level raise`
  ansible.builtin.debug:
    msg: "{{ tercet_questions.stdout_lines | default([]) + tercet_questions.stderr_lines | default([]) }}"
  run_once: true # noqa: run-once[task]
