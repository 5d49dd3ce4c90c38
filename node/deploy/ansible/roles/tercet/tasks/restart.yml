---
# For one node at a time, after start.yml.
- name: Upgrade the node
  ansible.builtin.import_tasks: install.yml
  when: tercet_upgrades | default(false) and tercet_state != 'stopped'

- name: See what runs
  ansible.builtin.import_tasks: state.yml

- name: Restart a node with an old program or old settings
  when: tercet_state != 'current'
  block:
    - name: Ask the cluster
      ansible.builtin.import_tasks: spare.yml

    # One job of systemd, so the node comes back even if the playbook is killed.
    - name: Restart the node
      ansible.builtin.systemd:
        name: "{{ tercet_unit }}"
        state: restarted
      when: tercet_upgrades | default(false)

    - name: Restart the node with the new settings
      ansible.builtin.script:
        cmd: node-settings try {{ inventory_hostname }}
      register: tercet_tried
      changed_when: true
      failed_when: false
      when: not tercet_upgrades | default(false)

    - name: Wait for the node
      ansible.builtin.import_tasks: prove.yml
