---
- name: See what runs
  ansible.builtin.script:
    cmd: unit-state {{ tercet_unit }} {{ tercet_env_file if tercet_upgrades | default(false) else tercet_staged ~ '/' ~ inventory_hostname ~ '.env' }}
  register: tercet_unit_state
  changed_when: false
