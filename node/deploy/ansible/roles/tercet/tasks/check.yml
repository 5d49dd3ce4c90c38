---
# Changes nothing. Leaves tercet_survey on each machine.
- name: Look at the controller
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
  block:
    - name: Check the call
      ansible.builtin.assert:
        that: not ansible_check_mode
        fail_msg: --check cannot foresee these steps. check.yml looks at the machines, and changes nothing.
        quiet: true

    - name: Check the topology, and that this tercet can judge a cluster's health
      ansible.builtin.command:
        argv: "{{ [tercet_program] + item }}"
      loop:
        - [topology, check, "{{ tercet_topology_file }}"]
        - [help, health]
      changed_when: false

    - name: Check that each node has its own machine
      ansible.builtin.assert:
        that: groups.tercet_nodes | map('extract', hostvars, 'ansible_host') | unique | length == groups.tercet_nodes | length
        fail_msg: Two nodes have the same host. Correct their `peer` addresses, or set ansible_host.
        quiet: true

    - name: Note the time
      ansible.builtin.set_fact:
        tercet_began: "{{ now().timestamp() }}"

- name: Check the disks
  ansible.builtin.import_tasks: mounted.yml
  vars:
    paths:
      - "{{ '/var/lib/tercet' if 'tercet_nodes' in group_names else '' }}"
      - "{{ tercet_backup_dir if 'tercet_backup' in group_names else '' }}"

- name: Survey the machine
  vars:
    others: "{{ ansible_play_hosts_all | intersect(groups.tercet_nodes) | difference([inventory_hostname]) | map('extract', hostvars, 'tercet_node') }}"
    needed:
      - "{{ others | map(attribute='peer') if 'tercet_nodes' in group_names else [] }}"
      - "{{ others | map(attribute='client') if ['tercet_nodes', 'tercet_backup'] | intersect(group_names) else [] }}"
      - "{{ others | map(attribute='metrics', default='') | select if 'tercet_monitoring' in group_names else [] }}"
  ansible.builtin.script:
    cmd: >-
      survey {{ tercet_node.name | default('') | quote }} {{ tercet_node.addresses | default([]) | join(',') | quote }}
      {{ needed | flatten | map('quote') | join(' ') }}
  register: tercet_survey
  changed_when: false

- name: Judge the machine
  vars:
    found: "{{ tercet_found }}"
    problems:
      - "{{ found.problems }}"
      - "{{ '' if tercet_began | float - 5 <= found.time <= now().timestamp() + 5 else 'its clock differs from that of the controller' }}"
      - "{{ 'Prometheus is not installed' if 'tercet_monitoring' in group_names and not found.has_prometheus else '' }}"
  ansible.builtin.assert:
    that: problems | flatten | select | length == 0
    fail_msg: "{{ problems | flatten | select }}"
    quiet: true

- name: Show warnings
  ansible.builtin.debug:
    msg: "{{ tercet_found.warnings }}"
  when: tercet_found.warnings | length > 0
