# Scrapes one Tercet cluster over mutual TLS. docs/operate/monitoring.md says how to use it.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

# Beside this file.
rule_files:
  - alerts.yml

scrape_configs:
  # One job for each cluster. Its name begins with "tercet".
  - job_name: tercet
    # For nodes without certificates, remove `scheme` and `tls_config`.
    scheme: https
    # What `tercet certs client` has written for svc/prometheus.
    tls_config:
      ca_file: /etc/prometheus/tercet/node-ca.pem
      cert_file: /etc/prometheus/tercet/cert.pem
      key_file: /etc/prometheus/tercet/key.pem
    static_configs:
      # The `metrics` addresses of the topology, spelled as they are there: the nodes' certificates name them.
      - targets: ["a1:7301", "a2:7301", "b1:7301", "b2:7301", "c1:7301", "c2:7301"]
