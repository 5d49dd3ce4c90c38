---
# Before start.yml. Leaves tercet_founds, and tercet_waits for a node that runs while there is no cluster.
- name: See whether a cluster answers
  ansible.builtin.import_tasks: look.yml

- name: Decide whether this run founds the cluster
  vars:
    was_founded: "{{ (tercet_dir ~ '/founded') is exists or tercet_found_anywhere | selectattr('founded') | length > 0 }}"
    is_silent: "{{ tercet_cluster.present | length == 0 }}"
    is_waiting: "{{ is_silent and inventory_hostname in tercet_cluster.waiting }}"
  ansible.builtin.set_fact:
    tercet_was_founded: "{{ was_founded }}"
    tercet_founds: "{{ tercet_begin_cluster | bool and not was_founded }}"
    tercet_waits: "{{ is_waiting }}"
    tercet_is_empty: "{{ is_waiting or (is_silent and not tercet_found.has_data) }}"

- name: Refuse nodes that have no cluster to join
  ansible.builtin.assert:
    that: tercet_founds or ansible_play_hosts_all | map('extract', hostvars, 'tercet_is_empty') | reject | length > 0
    fail_msg: >-
      No node of this run has a cluster's data, and no cluster answers. Nothing was started.
      {% if tercet_was_founded %}
      This cluster has been founded before, and an empty one would pay its payments again. Mount the nodes' disks, or restore the backup.
      To give the cluster up for good, remove {{ tercet_dir }}/founded and each node's /etc/tercet/founded, and add -e tercet_begin_cluster=true.
      {% else %}
      If this is a new cluster, add -e tercet_begin_cluster=true. Otherwise mount the nodes' disks, or restore the backup.
      {% endif %}
    quiet: true
  run_once: true # noqa: run-once[task]
