---
- name: See what runs
  ansible.builtin.script:
    cmd: unit-state {{ tercet_unit }} {{ tercet_env_file }}
  register: tercet_unit_state
  changed_when: false
