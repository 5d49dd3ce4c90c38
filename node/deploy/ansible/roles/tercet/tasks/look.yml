---
# Leaves tercet_cluster: what the nodes say, including those that --limit leaves out. A cluster that does not answer is no error.
- name: Look at the cluster
  ansible.builtin.command:
    argv: "{{ tercet_cluster_py + ['describe', 'all', look_seconds | default(0), tercet_program] + tercet_connection }}"
  register: tercet_described
  changed_when: false
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
