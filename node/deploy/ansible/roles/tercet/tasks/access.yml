---
# After check.yml, and before the first node gets this version.
- name: Check that the node's flags still exist
  ansible.builtin.assert:
    that: not tercet_found.restricts_metrics
    fail_msg: Metrics are always restricted. Remove --restrict-metrics from {{ tercet_env_file }} and hosts.yml. Nothing was changed.
    quiet: true

- name: Check that the cluster has an access table
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
  tags: access
  block:
    - name: Read the access table
      ansible.builtin.command:
        argv: "{{ [tercet_program, 'access', 'show', '--json'] + tercet_connection }}"
      register: tercet_access
      changed_when: false
      failed_when: false

    - name: Refuse a cluster without an access table
      ansible.builtin.assert:
        that: tercet_access.rc == 0 and (tercet_access.stdout | from_json).version | int > 0
        fail_msg: >-
          {% if tercet_access.rc == 0 %}
          The cluster has no access table, and without one this version refuses every client. Nothing was changed.
          Grant each program and person its roles with `tercet access apply FILE`, and run this again. See docs/operate/security.md.
          {% else %}
          The access table cannot be read: {{ tercet_access.stderr }}
          Nothing was changed. If the cluster is down, and you know that it has a table, add --skip-tags access.
          {% endif %}
        quiet: true
