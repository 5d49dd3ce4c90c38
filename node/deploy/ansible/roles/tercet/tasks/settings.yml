---
# Changed settings wait outside /etc until this node's turn, so that a reboot never meets settings that were not proved.
- name: Stage NODE.env
  ansible.builtin.template:
    src: node.env.j2
    dest: "{{ tercet_staged }}/{{ inventory_hostname }}.env"
    mode: "0600"
  diff: false

- name: Install settings that need no proof
  ansible.builtin.script:
    cmd: node-settings offer {{ inventory_hostname }}
  register: tercet_offered
  changed_when: "'installed' in tercet_offered.stdout"
