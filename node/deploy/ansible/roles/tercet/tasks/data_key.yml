---
# Encrypts new nodes. The safe keeps each key, so a data disk can be read without its machine. Leaves tercet_serve_options.
- name: Look for the node's key
  ansible.builtin.stat:
    path: "{{ tercet_data_key }}"
    get_checksum: false
  register: tercet_data_key_file

- name: Give a key to a node that is new, or whose machine has lost it
  vars:
    kept: "{{ tercet_node_keys }}/{{ inventory_hostname }}.key"
    is_new: "{{ not tercet_found.has_data and not tercet_found.has_settings }}"
  when:
    - not tercet_data_key_file.stat.exists
    - tercet_options is not search('--key-file|--key-command|--unencrypted')
    - is_new or (tercet_found.encrypted and kept is exists)
  block:
    - name: Check that the safe is mounted
      ansible.builtin.assert:
        that: tercet_has_ca
        fail_msg: >-
          Mount the safe, which keeps the key of {{ inventory_hostname }} in {{ kept }}.
          Or give tercet_options a key of your own, or --unencrypted.
        quiet: true

    - name: Make the key in the safe
      delegate_to: localhost
      become: false
      block:
        - name: Make the folder of the nodes' keys
          ansible.builtin.file:
            path: "{{ tercet_node_keys }}"
            state: directory
            mode: "0700"

        - name: Make the key
          ansible.builtin.command:
            argv: ["{{ tercet_program }}", keys, new, "{{ kept }}"]
            creates: "{{ kept }}"

    - name: Copy the key to the node
      ansible.builtin.copy:
        src: "{{ kept }}"
        dest: "{{ tercet_data_key }}"
        group: tercet
        mode: "0640"
      register: tercet_data_key_copied
      diff: false

    - name: Flush the key before anything is encrypted with it
      ansible.builtin.command:
        argv: [sync, "{{ tercet_data_key }}", /etc/tercet]
      changed_when: false

# A directory that a restore has left unencrypted does not start with a key.
- name: Note the node's flags
  vars:
    uses_key: >-
      {{ (tercet_data_key_file.stat.exists or tercet_data_key_copied is changed) and (tercet_found.encrypted or not tercet_found.has_data)
         and tercet_data_key not in tercet_options and '--unencrypted' not in tercet_options }}
  ansible.builtin.set_fact:
    tercet_serve_options: "{{ ('--key-file ' ~ tercet_data_key ~ ' ' ~ tercet_options) | trim if uses_key else tercet_options }}"
