---
- name: Refuse to overwrite settings that were written by hand
  ansible.builtin.assert:
    that: tercet_adopt | bool or not tercet_found.by_hand
    fail_msg: >-
      {{ tercet_found.by_hand | join(' and ') }} would be replaced. Put its flags and variables into hosts.yml, and add -e tercet_adopt=true.
    quiet: true

- name: Check that pruning has credentials of its own
  vars:
    ids: "{{ tercet_backup_environment | dict2items | selectattr('key', 'search', 'AWS_ACCESS_KEY_ID$') }}"
  ansible.builtin.assert:
    that: tercet_prune_environment | length > 0 and ids | intersect(tercet_backup_environment | combine(tercet_prune_environment) | dict2items) == []
    fail_msg: >-
      Pruning deletes objects, and the running backup must not be able to. Put credentials that may delete into tercet_prune_environment,
      and others that may not into tercet_backup_environment.
    quiet: true
  when: "'tercet_backup' in group_names and not tercet_backup_dir and not tercet_found.runs_backup"

- name: Find the package
  ansible.builtin.import_tasks: find_package.yml

- name: Install the package on a new machine
  ansible.builtin.import_tasks: install.yml
  when: not tercet_found.program or tercet_found.package == 'unfinished'

- name: Show where another package stays
  ansible.builtin.debug:
    msg: This machine keeps the package that it has. upgrade.yml exchanges it.
  when: tercet_found.package not in ['', 'unfinished', tercet_package_file.stat.checksum]

- name: Prepare the controller
  ansible.builtin.import_tasks: operator.yml

- name: Issue certificates
  ansible.builtin.import_tasks: certificates.yml

- name: Ask the nodes that --limit leaves out
  ansible.builtin.import_tasks: look.yml
  when: tercet_may_be_new | default(false) and not tercet_sees_all_nodes

- name: Note whether the cluster exists
  vars:
    answers: "{{ tercet_described.stdout is defined and tercet_cluster.present | length > 0 }}"
  ansible.builtin.set_fact:
    tercet_exists: "{{ answers or tercet_found_anywhere | selectattr('founded') | length > 0 or not tercet_may_be_new | default(false) }}"
    tercet_adds_node: "{{ answers and ansible_play_hosts_all | intersect(groups.tercet_nodes) | difference(tercet_cluster.known) | length > 0 }}"
  run_once: true # noqa: run-once[task]

# First, because the cluster refuses a file that no node could start with.
- name: Apply a changed topology
  ansible.builtin.command:
    argv: "{{ [tercet_program, 'topology', 'apply', tercet_topology_file, '--json'] + tercet_connection }}"
  register: tercet_applied
  changed_when: tercet_applied.rc == 0 and (tercet_applied.stdout | from_json).changed | length > 0
  when:
    - tercet_exists or tercet_found_anywhere | selectattr('by_hand') | length > 0
    - tercet_adds_node or tercet_found_anywhere | map(attribute='topology') | select
      | difference([lookup('ansible.builtin.file', tercet_topology_file, rstrip=false) | hash('sha256')]) | length > 0
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
  tags: apply

- name: Make the folder for settings that are not proved yet
  ansible.builtin.file:
    path: "{{ tercet_staged }}"
    state: directory
    mode: "0755"

- name: Configure the node
  when: "'tercet_nodes' in group_names"
  block:
    - name: Give the disk to the user tercet
      ansible.builtin.file:
        path: /var/lib/tercet
        state: directory
        owner: tercet
        group: tercet
        mode: "0750"

    - name: Stage the topology
      ansible.builtin.copy:
        src: "{{ tercet_topology_file }}"
        dest: "{{ tercet_staged }}/topology.toml"
        mode: "0644"

    - name: Record that the cluster exists
      ansible.builtin.import_tasks: founded.yml
      when: tercet_exists

    - name: Give the node its key
      ansible.builtin.import_tasks: data_key.yml

    - name: Write the node's settings
      ansible.builtin.import_tasks: settings.yml

- name: Write the file env for the operator's shell
  ansible.builtin.template:
    src: env.j2
    dest: "{{ tercet_dir }}/env"
    mode: "0644"
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
