---
# After check.yml. It judges the directories instead of asking the cluster, so that it also covers nodes that are down.
- name: Check that the node is at level 5 or higher
  ansible.builtin.assert:
    that: tercet_found.level == 0 or tercet_found.level >= 5
    fail_msg: >-
      {{ inventory_hostname }} is at level {{ tercet_found.level }}, and a rolling upgrade to this version needs level 5. Nothing was changed.
      To keep serving, first upgrade to 0.5.0 with its own playbooks, and run `tercet level raise`.
      Or stop all nodes, install this version, and start each node once with `--migrate` in TERCET_OPTIONS. See docs/operate/upgrade.md.
    quiet: true
