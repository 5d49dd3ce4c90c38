---
# `tercet rejoin` runs on the node's machine, as an operator. So a key for an hour is made there, in memory, and removed afterwards.
- name: Check that the machine is set up
  ansible.builtin.assert:
    that: tercet_found.has_certificate
    fail_msg: On a new machine, first run prepare.yml with --limit {{ inventory_hostname }}.
    quiet: true

- name: See whether the node has rejoined
  ansible.builtin.command:
    argv: "{{ tercet_cluster_py + ['rejoined', inventory_hostname, 0, tercet_program] + tercet_connection }}"
  register: tercet_rejoined
  changed_when: false
  failed_when: false
  delegate_to: localhost
  become: false

- name: Exchange the node's directory
  when: tercet_rejoined.rc != 0
  vars:
    holder: {who: "{{ tercet_operator }}", dir: /run/tercet-rejoin, group: "", hosts: [], valid: 1h}
  block:
    - name: Ask the cluster
      ansible.builtin.import_tasks: spare.yml

    - name: Issue the operator a certificate on this machine
      ansible.builtin.import_tasks: certificate.yml

    - name: Copy the approval
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: "{{ holder.dir }}/"
        mode: "0600"
      loop: "{{ [tercet_approval_file] | select + tercet_signatures }}"

    - name: Stop the node
      ansible.builtin.systemd:
        name: "{{ tercet_unit }}"
        state: stopped

    - name: Rejoin
      ansible.builtin.command:
        argv: >-
          {{ [tercet_found.program, 'rejoin', '--data-dir=/var/lib/tercet/' ~ inventory_hostname, '--endpoint=' ~ tercet_endpoints, '--certs=.']
             + tercet_approval | map('basename') }}
        chdir: "{{ holder.dir }}"
        removes: /var/lib/tercet/{{ inventory_hostname }}
      register: tercet_exchanged
      # A node that has rejoined before, and was only stopped, is started again.
      failed_when: tercet_exchanged.rc != 0 and 'there is nothing to rejoin' not in tercet_exchanged.stderr
      # A group takes one change of its members at a time.
      throttle: 1
  always:
    - name: Remove the operator's key
      ansible.builtin.file:
        path: "{{ holder.dir }}"
        state: absent

- name: Start the node
  ansible.builtin.systemd:
    name: "{{ tercet_unit }}"
    state: started
    enabled: true

- name: Wait until the node is in the present epoch
  ansible.builtin.command:
    argv: "{{ tercet_cluster_py + ['rejoined', inventory_hostname, tercet_wait_seconds, tercet_program] + tercet_connection }}"
  changed_when: false
  delegate_to: localhost
  become: false
