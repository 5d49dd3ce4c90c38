---
# After a takeover: rejoins the nodes of a site, fails back, and salvages from the old data directories, which the nodes hand out.
#   -e site=east -e approval=rejoin-east
# With -e gather=true it also copies those directories to this machine.
# Each step is chosen by what the cluster and the machines show, so it can be repeated, for example when another machine is back.
- name: Find the machines that answer
  # --limit would skip a play for localhost alone.
  hosts: localhost:all
  gather_facts: false
  tasks:
    - name: Check that a site is named
      ansible.builtin.assert:
        that: groups['site_' ~ site | default('') | replace('-', '_')] | default([]) | intersect(ansible_play_hosts_all) | length > 0
        fail_msg: In the cluster's directory, name a site of the topology with -e site=NAME, and do not leave it out with --limit.
        quiet: true
      run_once: true # noqa: run-once[task]

    - name: Log in
      ansible.builtin.ping:
      register: tercet_login
      ignore_unreachable: true
      when: "'tercet_nodes' in group_names"

    - name: Note the machine
      ansible.builtin.group_by:
        key: tercet_reached
      changed_when: false
      when: tercet_login.ping is defined

    - name: Check that a machine of the site answers
      ansible.builtin.assert:
        that: groups['site_' ~ site | replace('-', '_')] | intersect(groups.tercet_reached | default([])) | length > 0
        fail_msg: No machine of the site {{ site }} answers. Run this again when one is back.
        quiet: true
      run_once: true # noqa: run-once[task]

# Nodes of other sites take part, too: they may keep directories of an earlier takeover.
- name: Recover the site
  hosts: tercet_reached
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check the machine
      ansible.builtin.import_role:
        name: tercet
        tasks_from: check

    - name: Prepare the controller
      ansible.builtin.import_role:
        name: tercet
        tasks_from: operator

    - name: Recover the site
      ansible.builtin.import_role:
        name: tercet
        tasks_from: recover
