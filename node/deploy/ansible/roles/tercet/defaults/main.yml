---
# Set these in hosts.yml, or with -e. Paths are absolute.

# The directory with topology.toml.
tercet_dir: "{{ tercet_topology_file | dirname }}"
# The tercet of the machine that runs the playbooks. Use the one that came with them.
tercet_program: tercet
# The deb, rpm or tarball. By default, it is the only one in that directory.
tercet_package: ""
# Founds a new cluster. Give it with -e, for the first run of deploy.yml.
tercet_begin_cluster: false
# The access table that it is founded with.
tercet_access_file: "{{ tercet_dir }}/access.toml"

# The certificate authorities. They are needed only when a certificate is due.
tercet_ca: "{{ tercet_dir }}/safe/ca"
# Makes the authorities of a new cluster although --limit leaves nodes out, or nodes have data. Give it with -e, for one run.
tercet_begin_ca: false
tercet_valid_days: 90
# A certificate is due when it ends within so many days.
tercet_renew_days: 45
# Who runs the playbooks, and where that key is kept. The access table must make this person an operator.
tercet_operator: human/ops.1
tercet_operator_certs: "{{ tercet_dir }}/certs/operator"
# With these, upgrade.yml lists what must be decided before the raise. They need the role monitor or operator, and must read every journal.
tercet_reader_certs: "{{ tercet_operator_certs }}"

# Where the safe keeps the keys that encrypt the nodes. A new node gets one unless its options have --key-file, --key-command or --unencrypted.
tercet_node_keys: "{{ tercet_ca | dirname }}/nodes"
# More flags of `tercet serve`, such as --offload, and more variables, such as those of an S3 store.
tercet_options: ""
tercet_environment: {}
# The address that a node listens on.
tercet_bind: "{{ '::' if tercet_node.peer.startswith('[') else '0.0.0.0' }}"
# Lets the playbooks replace NODE.env and backup.env that were written by hand. Put their flags into these settings first.
tercet_adopt: false

# Lets a site's only voter be stopped although class geo needs it. Payments of that class wait until it is back.
tercet_pause_geo: false
# How long a node may take to start and catch up, and how long the cluster may take until it can spare the next one.
tercet_wait_seconds: 600
tercet_spare_seconds: 30
# How long the backup may take to write a restore point, and Prometheus to scrape the nodes.
tercet_service_seconds: 120

# A directory or s3://BUCKET/PREFIX.
tercet_backup_url: /var/lib/tercet-backup
# Begins a new backup if the cluster's is not at that URL. Give it with -e, for one run.
tercet_begin_backup: false
# Flags for `backup run`, `prune` and `verify` alike, such as --instance-credentials, and their variables, such as AWS_ACCESS_KEY_ID.
tercet_backup_options: ""
tercet_backup_environment: {}
# The variables that only `prune` gets instead: credentials that may delete. A new backup in S3 needs them.
tercet_prune_environment: {}
# Where the backup's machine writes the second key of a new backup. Mount a removable disk there.
tercet_safe_key: "{{ tercet_dir if ansible_connection == 'local' else '/root' }}/safe/safe.key"

# Where recover.yml copies the old data directories with -e gather=true, and the key that it makes for the copies of encrypted ones.
tercet_salvage_dir: "{{ tercet_dir }}/salvage"
tercet_salvage_key: "{{ tercet_ca | dirname }}/salvage.key"
# Makes check.yml fail if recover.yml could not log in to copy those directories. The other playbooks only warn.
tercet_require_gather_login: true
# If this certificate exists, recover.yml salvages with it. It needs the roles operator and clearing-operator for all journals.
tercet_salvage_certs: "{{ tercet_ca | dirname }}/recovery"

# Replaces a prometheus.yml that lacks Tercet's job, and keeps a copy. Otherwise merge /etc/prometheus/tercet/prometheus.yml into yours.
tercet_prometheus_replace_config: false
# Where Prometheus answers on its machine, if not at http://localhost:9090.
tercet_prometheus_url: ""
