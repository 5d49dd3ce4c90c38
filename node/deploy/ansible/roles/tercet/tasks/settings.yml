---
- name: Write NODE.env
  ansible.builtin.template:
    src: node.env.j2
    dest: "{{ tercet_env_file }}"
    mode: "0600"
  diff: false
