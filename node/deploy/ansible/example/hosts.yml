---
# The nodes come from topology.toml. This file adds the other machines, and the settings.
all:
  vars:
    # Any other user needs sudo.
    ansible_user: root
    # roles/tercet/defaults/main.yml, beside the playbooks, has all settings.
    tercet_backup_url: /var/lib/tercet-backup
    # An s3:// URL needs two sets of credentials, and only the second may delete:
    # tercet_backup_environment: {AWS_REGION: ..., AWS_ACCESS_KEY_ID: ..., AWS_SECRET_ACCESS_KEY: ...}
    # tercet_prune_environment: {AWS_ACCESS_KEY_ID: ..., AWS_SECRET_ACCESS_KEY: ...}
    # Set this to false for a Prometheus that is in use.
    tercet_prometheus_replace_config: true
  # A node can be reached at another address than its `peer`, or have settings of its own:
  # hosts:
  #   a1: {ansible_host: 192.0.2.1, tercet_options: --key-file /etc/tercet/city.key}

# `ops` is the machine that runs the playbooks. Either group may name another one, or none.
tercet_backup:
  hosts:
    ops: {ansible_connection: local}
tercet_monitoring:
  hosts:
    ops: {ansible_connection: local}
