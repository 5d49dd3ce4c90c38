---
tercet_unit: tercet@{{ inventory_hostname }}
tercet_env_file: /etc/tercet/{{ inventory_hostname }}.env
tercet_data_key: /etc/tercet/{{ inventory_hostname }}.key
tercet_founded_note: "This cluster has been founded. While this file exists, Tercet's playbooks found no other in its place.\n"
tercet_staged: /var/cache/tercet/staged
tercet_has_ca: "{{ (tercet_ca ~ '/node-ca.pem') is exists }}"
tercet_sees_all_nodes: "{{ groups.tercet_nodes | difference(ansible_play_hosts_all) | length == 0 }}"
# What tasks/look.yml has found, and the addresses of the nodes in the present epoch.
tercet_cluster: "{{ tercet_described.stdout | from_json }}"
tercet_present_endpoints: "{{ tercet_topology.nodes | selectattr('name', 'in', tercet_cluster.present) | map(attribute='client') | join(',') }}"
tercet_endpoints: "{{ tercet_topology.nodes | map(attribute='client') | join(',') }}"
tercet_connection:
  - --endpoint={{ tercet_endpoints }}
  - --certs={{ tercet_operator_certs }}
tercet_cluster_py:
  - "{{ ansible_playbook_python }}"
  - "{{ role_path }}/files/cluster.py"
tercet_packages: >-
  {{ [tercet_package] if tercet_package else
     query('ansible.builtin.fileglob', tercet_dir ~ '/tercet_*.deb', tercet_dir ~ '/tercet-*.rpm', tercet_dir ~ '/tercet-*.tar.gz') }}
# What files/survey has found on this machine, and on all.
tercet_found: "{{ tercet_survey.stdout_lines | last | from_json }}"
tercet_found_anywhere: >-
  {{ ansible_play_hosts_all | map('extract', hostvars, ['tercet_survey', 'stdout_lines']) | map('last') | map('from_json') }}
# What files/unit-state has said.
tercet_state: "{{ tercet_unit_state.stdout_lines | last }}"
tercet_cluster_id: >-
  {{ (tercet_status.stdout | from_json).nodes | map(attribute='status.clusterId', default='') | select | first }}
# The approval that -e approval=FILE names, the signatures beside it, and the flags for both.
tercet_approval_file: "{{ [tercet_dir, approval] | path_join if approval is defined else '' }}"
tercet_signatures: "{{ query('ansible.builtin.fileglob', tercet_approval_file ~ '.*.sig') if tercet_approval_file else [] }}"
tercet_approval: "{{ ['--approved', tercet_approval_file] + ['--sig'] | product(tercet_signatures) | flatten if tercet_approval_file else [] }}"
tercet_backup_dir: "{{ '' if tercet_backup_url.startswith('s3://') else tercet_backup_url | regex_replace('^file://', '') }}"
