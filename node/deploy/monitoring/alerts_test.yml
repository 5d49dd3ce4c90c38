# Run with `promtool test rules alerts_test.yml`. A sample is a minute.
rule_files:
  - alerts.yml

tests:
  - name: a healthy cluster with many refusals and one failover is quiet
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="a1:7301"}', values: "1x90" }
      - { series: 'tercet_node_info{job="tercet", instance="a1:7301", node="a1", cluster="clearing", site="east", zone="a", version="0.1.0"}', values: "1x90" }
      - { series: 'tercet_appends_total{job="tercet", instance="a1:7301", node="a1", outcome="ok"}', values: "0+100x90" }
      - { series: 'tercet_appends_total{job="tercet", instance="a1:7301", node="a1", outcome="refused"}', values: "0+9000x90" }
      - { series: 'tercet_appends_total{job="tercet", instance="a1:7301", node="a1", outcome="unknown"}', values: "0x9 500x80" }
      - { series: 'tercet_refusals_total{job="tercet", instance="a1:7301", node="a1", reason="KEY_CONFLICT"}', values: "0+9000x90" }
      - { series: 'tercet_group{job="tercet", instance="a1:7301", node="a1", group="0", what="without_quorum_ms"}', values: "90x90" }
      - { series: 'tercet_process{job="tercet", instance="a1:7301", node="a1", what="certificate_expires_in_seconds"}', values: "7776000-60x90" }
      - { series: 'tercet_backup_age_seconds{job="tercet", instance="a1:7301", node="a1"}', values: "12x90" }
      - { series: 'tercet_backup_stale_after_seconds{job="tercet", instance="a1:7301", node="a1"}', values: "60x90" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples: []

  - name: key filters warn before they outgrow their memory
    interval: 1m
    input_series:
      - { series: 'tercet_process{job="tercet", instance="a1:7301", node="a1", what="key_filter_cap_bytes"}', values: "1000x140" }
      - { series: 'tercet_process{job="tercet", instance="a1:7301", node="a1", what="key_filter_bytes"}', values: "800x69 801x70" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 69m
        exp_samples: []
      - expr: count by (alertname, node) (ALERTS{alertstate="firing"})
        eval_time: 135m
        exp_samples:
          - { labels: '{alertname="TercetKeyFiltersFillingUp", node="a1"}', value: 1 }

  - name: a zone is down with its last node, also hours later
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="a1:7301"}', values: "1 0x300" }
      - { series: 'tercet_node_info{job="tercet", instance="a1:7301", node="a1", cluster="clearing", site="east", zone="a", version="0.1.0"}', values: "1 stale" }
      - { series: 'up{job="tercet", instance="a2:7301"}', values: "1x9 0x290" }
      - { series: 'tercet_node_info{job="tercet", instance="a2:7301", node="a2", cluster="clearing", site="east", zone="a", version="0.1.0"}', values: "1x9 stale" }
      - { series: 'up{job="tercet", instance="b1:7301"}', values: "1x300" }
      - { series: 'tercet_node_info{job="tercet", instance="b1:7301", node="b1", cluster="clearing", site="east", zone="b", version="0.1.0"}', values: "1x300" }
      - { series: 'tercet_backup_age_seconds{job="tercet", instance="b1:7301", node="b1"}', values: "9x300" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetNodeDown", instance="a1:7301"}', value: 1 }
      - expr: count by (alertname, instance, zone) (ALERTS{alertstate="firing"})
        eval_time: 5h
        exp_samples:
          - { labels: '{alertname="TercetNodeDown", instance="a1:7301"}', value: 1 }
          - { labels: '{alertname="TercetNodeDown", instance="a2:7301"}', value: 1 }
          - { labels: '{alertname="TercetZoneDown", zone="a"}', value: 1 }

  - name: a node that has never answered is down, and other programs are not ours
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="a1:7301"}', values: "0x5" }
      - { series: 'up{job="node", instance="a1:9100"}', values: "0x5" }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetNodeDown", job="tercet"}', value: 1 }

  - name: one node without a leader is cut off, and all of them have no quorum
    interval: 1m
    input_series:
      - { series: 'tercet_group{job="tercet", instance="a1:7301", node="a1", group="0", what="without_quorum_ms"}', values: "9000x10" }
      - { series: 'tercet_group{job="tercet", instance="b1:7301", node="b1", group="0", what="without_quorum_ms"}', values: "90x5 9000x5" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetNodeCutOff"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TercetNoQuorum"}', value: 1 }

  - name: a class is refused if no leader accepts it
    interval: 1m
    input_series:
      - { series: 'tercet_payments_accepted{job="tercet", node="a1", group="0", class="city"}', values: "0x10" }
      - { series: 'tercet_payments_accepted{job="tercet", node="a1", group="0", class="geo"}', values: "0x10" }
      - { series: 'tercet_payments_accepted{job="tercet", node="b1", group="0", class="city"}', values: "1x10" }
      - { series: 'tercet_payments_accepted{job="tercet", node="b1", group="0", class="geo"}', values: "1x5 0x5" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname, class, severity) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="TercetPaymentsRefused", class="geo", severity="critical"}', value: 1 }

  - name: an absent site is named with the command that goes on, unless the leader that misses it is deposed
    interval: 1m
    input_series:
      - { series: 'tercet_site_away{job="tercet", node="a1", group="0", site="west"}', values: "1x10" }
      - { series: 'tercet_payments_accepted{job="tercet", node="a1", group="0", class="geo"}', values: "0x10" }
      - { series: 'tercet_payments_accepted{job="tercet", node="b1", group="0", class="geo"}', values: "1x5 0x5" }
    alert_rule_test:
      - { eval_time: 5m, alertname: "TercetRemoteSiteAway", exp_alerts: [] }
      - eval_time: 7m
        alertname: "TercetRemoteSiteAway"
        exp_alerts:
          - exp_labels: { job: tercet, site: west, severity: critical }
            exp_annotations:
              summary: >-
                Site west is away, so payments are refused. To go on, and accept that new payments are lost if the city is lost, too,
                run `tercet policy set --geo adaptive --site-lost west`.
              runbook_url: docs/operate/routine.md#work-without-the-remote-site

  - name: an emergency's policy and a conversion are not forgotten
    interval: 1m
    input_series:
      - { series: 'tercet_group{job="tercet", node="a1", group="0", what="emergency_policy"}', values: "1x70" }
      - { series: 'tercet_group{job="tercet", node="a1", group="0", what="unconverted_journals"}', values: "2x70" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="TercetEmergencyPolicy", severity="warning"}', value: 1 }
          - { labels: '{alertname="TercetJournalsNotConverted", severity="warning"}', value: 1 }

  - name: refusals by the cluster's fault count when they go on
    interval: 1m
    input_series:
      - { series: 'tercet_refusals_total{job="tercet", node="a1", reason="PLACEMENT_UNREACHABLE"}', values: "0 0 500x8 501+1x10" }
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertstate="firing"}[10m])
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname, reason, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TercetAppendsRefused", reason="PLACEMENT_UNREACHABLE", severity="critical"}', value: 1 }

  - name: a cluster that has never answered is down, and so is a group that runs nowhere
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="a1:7301"}', values: "0x5 1x10" }
      - { series: 'up{job="tercet", instance="b1:7301"}', values: "0x5 1x10" }
      - { series: 'tercet_group{job="tercet", instance="a1:7301", group="0", what="quarantined"}', values: "_x6 0x10" }
      - { series: 'tercet_group{job="tercet", instance="b1:7301", group="0", what="quarantined"}', values: "_x6 0x10" }
      - { series: 'tercet_group{job="tercet", instance="b1:7301", group="0", what="without_quorum_ms"}', values: "_x6 90x4 stale" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetClusterDown"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="TercetGroupStopped"}', value: 1 }

  - name: a service's certificate is critical once it has expired
    interval: 1m
    input_series:
      - { series: 'tercet_service_certificate_expires_in_seconds{job="tercet", node="a1", who="svc/gateway"}', values: "360-60x10" }
      - { series: 'tercet_service_certificate_lifetime_seconds{job="tercet", node="a1", who="svc/gateway"}', values: "86400x10" }
    promql_expr_test:
      - expr: count by (severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{severity="warning"}', value: 1 }
      - expr: count by (severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{severity="critical"}', value: 1 }

  - name: refusals do not hide unknown outcomes
    interval: 1m
    input_series:
      - { series: 'tercet_appends_total{job="tercet", instance="a1:7301", node="a1", outcome="ok"}', values: "0+100x10" }
      - { series: 'tercet_appends_total{job="tercet", instance="a1:7301", node="a1", outcome="refused"}', values: "0+9000x10" }
      - { series: 'tercet_appends_total{job="tercet", instance="a1:7301", node="a1", outcome="unknown"}', values: "0+5x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TercetUnknownOutcomes"}', value: 1 }

  - name: the youngest point of the backup counts
    interval: 1m
    input_series:
      - { series: 'tercet_backup_age_seconds{job="tercet", instance="a1:7301", node="a1"}', values: "0+60x10" }
      - { series: 'tercet_backup_stale_after_seconds{job="tercet", instance="a1:7301", node="a1"}', values: "60x10" }
      - { series: 'tercet_backup_age_seconds{job="tercet", instance="b1:7301", node="b1"}', values: "9x5 69+60x4" }
      - { series: 'tercet_backup_stale_after_seconds{job="tercet", instance="b1:7301", node="b1"}', values: "60x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TercetBackupStale"}', value: 1 }

  - name: a store is stale although another is not, and although one node's clock was set back
    interval: 1m
    input_series:
      - { series: 'tercet_backup_store_age_seconds{job="tercet", node="a1", store="north", key="1"}', values: "0+60x10" }
      - { series: 'tercet_backup_store_stale_after_seconds{job="tercet", node="a1", store="north", key="1"}', values: "60x10" }
      - { series: 'tercet_backup_store_age_seconds{job="tercet", node="a2", store="north", key="1"}', values: "0+60x10" }
      - { series: 'tercet_backup_store_stale_after_seconds{job="tercet", node="a2", store="north", key="1"}', values: "60x10" }
      - { series: 'tercet_backup_store_age_seconds{job="tercet", node="b1", store="north", key="1"}', values: "0x10" }
      - { series: 'tercet_backup_store_stale_after_seconds{job="tercet", node="b1", store="north", key="1"}', values: "60x10" }
      - { series: 'tercet_backup_store_age_seconds{job="tercet", node="a1", store="south", key="1"}', values: "9x10" }
      - { series: 'tercet_backup_store_stale_after_seconds{job="tercet", node="a1", store="south", key="1"}', values: "60x10" }
    promql_expr_test:
      - expr: count by (alertname, store) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetBackupStoreStale", store="north"}', value: 1 }

  - name: a service's newest certificate is due in its last 14 days, or its last third
    interval: 1m
    input_series:
      - { series: 'tercet_service_certificate_expires_in_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/backup"}', values: "1123200x5" }
      - { series: 'tercet_service_certificate_lifetime_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/backup"}', values: "7776000x5" }
      - { series: 'tercet_service_certificate_expires_in_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/early"}', values: "1296000x5" }
      - { series: 'tercet_service_certificate_lifetime_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/early"}', values: "7776000x5" }
      - { series: 'tercet_service_certificate_expires_in_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/hourly"}', values: "1800x5" }
      - { series: 'tercet_service_certificate_lifetime_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/hourly"}', values: "3600x5" }
      - { series: 'tercet_service_certificate_expires_in_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/stuck"}', values: "-60x5" }
      - { series: 'tercet_service_certificate_lifetime_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/stuck"}', values: "3600x5" }
      - { series: 'tercet_service_certificate_expires_in_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/renewed"}', values: "86400x5" }
      - { series: 'tercet_service_certificate_lifetime_seconds{job="tercet", instance="a1:7301", node="a1", port="client", who="svc/renewed"}', values: "7776000x5" }
      - { series: 'tercet_service_certificate_expires_in_seconds{job="tercet", instance="b1:7301", node="b1", port="client", who="svc/renewed"}', values: "7689600x5" }
      - { series: 'tercet_service_certificate_lifetime_seconds{job="tercet", instance="b1:7301", node="b1", port="client", who="svc/renewed"}', values: "7776000x5" }
    promql_expr_test:
      - expr: count by (alertname, who) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetServiceCertificateExpiring", who="svc/backup"}', value: 1 }
          - { labels: '{alertname="TercetServiceCertificateExpiring", who="svc/stuck"}', value: 1 }

  - name: a disk fills up
    interval: 1m
    input_series:
      - { series: 'tercet_disk_free_bytes{job="tercet", instance="a1:7301", node="a1"}', values: "2000000-1000x480" }
      - { series: 'tercet_process{job="tercet", instance="a1:7301", node="a1", what="uptime_seconds"}', values: "0+60x480" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5h
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8h
        exp_samples:
          - { labels: '{alertname="TercetDiskFillingUp"}', value: 1 }

  - name: each gauge has its alert, some only after a while
    interval: 1m
    input_series:
      - { series: 'tercet_process{job="tercet", instance="a1:7301", node="a1", what="certificate_expires_in_seconds"}', values: "9999999 86400x70" }
      - { series: 'tercet_process{job="tercet", instance="a1:7301", node="a1", what="client_authority_expires_in_seconds"}', values: "9999999 86400x70" }
      - { series: 'tercet_process{job="tercet", instance="a1:7301", node="a1", what="warnings"}', values: "0 1x70" }
      - { series: 'tercet_process{job="tercet", instance="a1:7301", node="a1", what="unfenced_nodes"}', values: "0 1x70" }
      - { series: 'tercet_group{job="tercet", instance="a1:7301", node="a1", group="0", what="geo_degraded"}', values: "0 1x70" }
      - { series: 'tercet_group{job="tercet", instance="a1:7301", node="a1", group="0", what="geo_budget_exhausted"}', values: "0 1x70" }
      - { series: 'tercet_group{job="tercet", instance="a1:7301", node="a1", group="0", what="geo_budget_short"}', values: "0 1x70" }
      - { series: 'tercet_group{job="tercet", instance="a1:7301", node="a1", group="0", what="disputed"}', values: "0 1x70" }
      - { series: 'tercet_group{job="tercet", instance="a1:7301", node="a1", group="0", what="quarantined"}', values: "0 1x70" }
      - { series: 'tercet_log{job="tercet", instance="a1:7301", node="a1", what="disk_full"}', values: "0 1x70" }
      - { series: 'tercet_log{job="tercet", instance="a1:7301", node="a1", what="stalled_ms"}', values: "0 1x70" }
      - { series: 'tercet_log{job="tercet", instance="a1:7301", node="a1", what="above_bound"}', values: "0 1x70" }
      - { series: 'tercet_log{job="tercet", instance="a1:7301", node="a1", what="tamperings"}', values: "0 1x70" }
      - { series: 'tercet_log{job="tercet", instance="a1:7301", node="a1", what="encryption_lost"}', values: "0 1x70" }
      - { series: 'tercet_offload{job="tercet", instance="a1:7301", node="a1", what="away"}', values: "0 1x70" }
      - { series: 'tercet_offload{job="tercet", instance="a1:7301", node="a1", what="bad_objects"}', values: "0 1x70" }
      - { series: 'tercet_archive{job="tercet", instance="a1:7301", node="a1", group="0", what="damaged_units"}', values: "0 1x70" }
      - { series: 'tercet_archive{job="tercet", instance="a1:7301", node="a1", group="0", what="holes"}', values: "0 1x70" }
      - { series: 'tercet_replica_lag_records{job="tercet", instance="a1:7301", node="a1", peer="c1"}', values: "0 50000x70" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetCertificateExpiring"}', value: 1 }
          - { labels: '{alertname="TercetClientAuthorityExpiring"}', value: 1 }
          - { labels: '{alertname="TercetGeoDegraded"}', value: 1 }
          - { labels: '{alertname="TercetGeoBudgetSpent"}', value: 1 }
          - { labels: '{alertname="TercetGeoBudgetShort"}', value: 1 }
          - { labels: '{alertname="TercetNodesNotFenced"}', value: 1 }
          - { labels: '{alertname="TercetDiskFull"}', value: 1 }
          - { labels: '{alertname="TercetDiskStalled"}', value: 1 }
          - { labels: '{alertname="TercetReplicasDiffer"}', value: 1 }
          - { labels: '{alertname="TercetGroupQuarantined"}', value: 1 }
          - { labels: '{alertname="TercetRecordsLost"}', value: 1 }
          - { labels: '{alertname="TercetTampering"}', value: 1 }
          - { labels: '{alertname="TercetEncryptionLost"}', value: 1 }
          - { labels: '{alertname="TercetOffloadObjectBad"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - { labels: '{alertname="TercetCertificateExpiring"}', value: 1 }
          - { labels: '{alertname="TercetClientAuthorityExpiring"}', value: 1 }
          - { labels: '{alertname="TercetGeoDegraded"}', value: 1 }
          - { labels: '{alertname="TercetGeoBudgetSpent"}', value: 1 }
          - { labels: '{alertname="TercetGeoBudgetShort"}', value: 1 }
          - { labels: '{alertname="TercetNodesNotFenced"}', value: 1 }
          - { labels: '{alertname="TercetDiskFull"}', value: 1 }
          - { labels: '{alertname="TercetDiskStalled"}', value: 1 }
          - { labels: '{alertname="TercetReplicasDiffer"}', value: 1 }
          - { labels: '{alertname="TercetGroupQuarantined"}', value: 1 }
          - { labels: '{alertname="TercetRecordsLost"}', value: 1 }
          - { labels: '{alertname="TercetTampering"}', value: 1 }
          - { labels: '{alertname="TercetEncryptionLost"}', value: 1 }
          - { labels: '{alertname="TercetOffloadObjectBad"}', value: 1 }
          - { labels: '{alertname="TercetNodeWarns"}', value: 1 }
          - { labels: '{alertname="TercetReplicaLags"}', value: 1 }
          - { labels: '{alertname="TercetLogAboveBound"}', value: 1 }
          - { labels: '{alertname="TercetArchiveDamaged"}', value: 1 }
          - { labels: '{alertname="TercetOffloadStoreAway"}', value: 1 }

  - name: a holiday week, a timer that is a little late and one wrong clock raise nothing
    interval: 1m
    input_series:
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="business_date_seconds"}', values: "700000+60x20" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="off_calendar"}', values: "0x20" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="cap_used_permille"}', values: "799x20" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="cut_off_overdue_seconds"}', values: "0+60x5 0x15" }
      - { series: 'tercet_journal{job="tercet", node="b1", journal="j", what="cut_off_overdue_seconds"}', values: "0+60x5 0x15" }
      - { series: 'tercet_journal{job="tercet", node="c1", journal="j", what="cut_off_overdue_seconds"}', values: "86400+60x20" }
      - { series: 'tercet_calendar{job="tercet", node="a1", what="left_seconds"}', values: "2000000-60x20" }
      - { series: 'tercet_calendar{job="tercet", node="b1", what="left_seconds"}', values: "2000000-60x20" }
      - { series: 'tercet_calendar{job="tercet", node="c1", what="left_seconds"}', values: "-5x20" }
    promql_expr_test:
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: holds alert when they are long overdue or suspended
    interval: 1m
    input_series:
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="hold_overdue_seconds"}', values: "91+60x5" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="suspended_holds"}', values: "0x5" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="k", what="hold_overdue_seconds"}', values: "60x5" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="k", what="suspended_holds"}', values: "3x5" }
    promql_expr_test:
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="TercetHoldOverdue", journal="j"}', value: 1 }
          - { labels: '{alertname="TercetHoldTimeoutsSuspended", journal="k"}', value: 1 }

  - name: a stopped delivery alerts until it goes on, and an idle or slow one does not
    interval: 1m
    input_series:
      - { series: 'tercet_journal{job="tercet", node="a1", journal="stopped", what="undelivered_seconds"}', values: "0+60x20 0x10" }
      - { series: 'tercet_journal{job="tercet", node="b1", journal="stopped", what="undelivered_seconds"}', values: "0+60x20 0x10" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="idle", what="undelivered_seconds"}', values: "0x30" }
      - { series: 'tercet_journal{job="tercet", node="b1", journal="idle", what="undelivered_seconds"}', values: "0x30" }
      # c1 lags, and has not heard of the last delivery.
      - { series: 'tercet_journal{job="tercet", node="c1", journal="idle", what="undelivered_seconds"}', values: "901+60x30" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="slow", what="undelivered_seconds"}', values: "0+60x15 0+60x15" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="never", what="unsettled_seconds"}', values: "901+60x30" }
    promql_expr_test:
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples: []
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - { labels: '{alertname="TercetDeliveryStopped", journal="stopped"}', value: 1 }
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 23m
        exp_samples: []

  - name: a cluster has no backup until some node was told of a point, unless it is a trial
    interval: 1m
    input_series:
      - { series: 'tercet_node_info{job="tercet", instance="a1:7301", node="a1", zone="a"}', values: "1x30" }
      - { series: 'tercet_node_info{job="tercet", instance="b1:7301", node="b1", zone="b"}', values: "1x30" }
      - { series: 'tercet_process{job="tercet", node="a1", what="trial"}', values: "0x30" }
      - { series: 'tercet_backup_age_seconds{job="tercet", node="a1"}', values: "_x20 9x10" }
      - { series: 'tercet_node_info{job="tercet-other", instance="x1:7301", node="x1", zone="a"}', values: "1x30" }
      - { series: 'tercet_backup_age_seconds{job="tercet-other", node="x1"}', values: "9x30" }
      - { series: 'tercet_node_info{job="tercet-trial", instance="t1:7301", node="t1", zone="a"}', values: "1x30" }
      - { series: 'tercet_process{job="tercet-trial", node="t1", what="trial"}', values: "1x30" }
      - { series: 'up{job="tercet", instance="a1:7301"}', values: "1x30" }
      - { series: 'up{job="tercet", instance="b1:7301"}', values: "1x30" }
      - { series: 'up{job="tercet-other", instance="x1:7301"}', values: "1x30" }
      - { series: 'up{job="tercet-trial", instance="t1:7301"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="TercetBackupAbsent", job="tercet"}', value: 1 }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 22m
        exp_samples: []

  - name: a journal is named until its first delivery
    interval: 1m
    input_series:
      - { series: 'tercet_journal{job="tercet", node="a1", journal="late", what="business_date_seconds"}', values: "0+60x80" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="late", what="undelivered_seconds"}', values: "_x70 0x10" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="delivered", what="business_date_seconds"}', values: "0+60x80" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="delivered", what="undelivered_seconds"}', values: "0x80" }
    promql_expr_test:
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 62m
        exp_samples:
          - { labels: '{alertname="TercetDeliveryAbsent", journal="late"}', value: 1 }
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 72m
        exp_samples: []

  - name: a timer that keeps failing is named, and one that has failed once is not
    interval: 1m
    input_series:
      - { series: 'node_systemd_unit_state{job="node", name="tercet-import@A.service", state="failed"}', values: "1 0 1 1 0 1 1 0 1 1 0x10" }
      - { series: 'node_systemd_unit_state{job="node", name="tercet-import@B.service", state="failed"}', values: "0x5 1 0x13" }
      - { series: 'node_systemd_unit_state{job="node", name="tercet-backup-verify.service", state="failed"}', values: "1x20" }
      - { series: 'node_systemd_unit_state{job="node", name="tercet-backup.service", state="active"}', values: "1x20" }
      - { series: 'node_systemd_unit_state{job="node", name="other.service", state="failed"}', values: "1x20" }
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="TercetTimerFailed", name="tercet-backup-verify.service"}', value: 1 }
          - { labels: '{alertname="TercetTimerFailed", name="tercet-import@A.service"}', value: 1 }
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="TercetTimerFailed", name="tercet-backup-verify.service"}', value: 1 }

  - name: each alarm of clearing fires, and ends
    interval: 1m
    input_series:
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="cap_used_permille"}', values: "800x10 0x10" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="settlement_overdue_seconds"}', values: "1+60x10 0x10" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="k", what="session_end_overdue_seconds"}', values: "0+60x10 0x10" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="j", what="cut_off_overdue_seconds"}', values: "0+60x10 0x10" }
      - { series: 'tercet_journal{job="tercet", node="b1", journal="j", what="cut_off_overdue_seconds"}', values: "0+60x10 0x10" }
      - { series: 'tercet_journal{job="tercet", node="c1", journal="j", what="cut_off_overdue_seconds"}', values: "0x20" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="other", what="business_date_seconds"}', values: "432001+60x10 0x10" }
      - { series: 'tercet_journal{job="tercet", node="a1", journal="k", what="off_calendar"}', values: "1x10 0x10" }
      - { series: 'tercet_calendar{job="tercet", node="a1", what="left_seconds"}', values: "300-60x10 9000000x10" }
      - { series: 'tercet_calendar{job="tercet", node="a1", what="unreadable"}', values: "1x10 0x10" }
    promql_expr_test:
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="TercetCapNearlyUsed", journal="j"}', value: 1 }
          - { labels: '{alertname="TercetSessionUnsettled", journal="j"}', value: 1 }
          - { labels: '{alertname="TercetBusinessDateOld", journal="other"}', value: 1 }
          - { labels: '{alertname="TercetJournalOffCalendar", journal="k"}', value: 1 }
          - { labels: '{alertname="TercetCalendarEnding"}', value: 1 }
          - { labels: '{alertname="TercetCalendarUnreadable"}', value: 1 }
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TercetCapNearlyUsed", journal="j"}', value: 1 }
          - { labels: '{alertname="TercetSessionUnsettled", journal="j"}', value: 1 }
          - { labels: '{alertname="TercetSessionEndMissed", journal="k"}', value: 1 }
          - { labels: '{alertname="TercetCutOffMissed", journal="j"}', value: 1 }
          - { labels: '{alertname="TercetBusinessDateOld", journal="other"}', value: 1 }
          - { labels: '{alertname="TercetJournalOffCalendar", journal="k"}', value: 1 }
          - { labels: '{alertname="TercetCalendarRunOut"}', value: 1 }
          - { labels: '{alertname="TercetCalendarUnreadable"}', value: 1 }
      - expr: count by (alertname, journal) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: []

  - name: a replaced backup and an unsalvaged history fire while any node reports them
    interval: 1m
    input_series:
      - { series: 'tercet_backup_replaced{job="tercet", node="a1"}', values: "0x15" }
      - { series: 'tercet_backup_replaced{job="tercet", node="c1"}', values: "0x3 1x5 0x5" }
      - { series: 'tercet_unsalvaged_histories{job="tercet", node="a1"}', values: "0x15" }
      - { series: 'tercet_unsalvaged_histories{job="tercet", node="c1"}', values: "0x3 1x5 0x5" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="TercetBackupReplaced"}', value: 1 }
          - { labels: '{alertname="TercetHistoryUnsalvaged"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: []

  - name: of two nodes, one with a wrong clock raises nothing
    interval: 1m
    input_series:
      - { series: 'tercet_journal{job="tercet", node="b1", journal="j", what="cut_off_overdue_seconds"}', values: "0x5 400x5" }
      - { series: 'tercet_journal{job="tercet", node="c1", journal="j", what="cut_off_overdue_seconds"}', values: "86400x11" }
      - { series: 'tercet_calendar{job="tercet", node="b1", what="left_seconds"}', values: "2000000x11" }
      - { series: 'tercet_calendar{job="tercet", node="c1", what="left_seconds"}', values: "-9000000x11" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TercetCutOffMissed"}', value: 1 }

  - name: discovery drops the member b1 and the removed node c1, and later all targets
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="a1:7301"}', values: "1x10 stale" }
      - { series: 'tercet_node_info{job="tercet", instance="a1:7301", node="a1", zone="a"}', values: "1x10 stale" }
      - { series: 'up{job="tercet", instance="b1:7301"}', values: "1x3 stale" }
      - { series: 'tercet_node_info{job="tercet", instance="b1:7301", node="b1", zone="b"}', values: "1x3 stale" }
      - { series: 'up{job="tercet", instance="c1:7301"}', values: "1x3 stale" }
      - { series: 'tercet_node_info{job="tercet", instance="c1:7301", node="c1", zone="c"}', values: "1x3 stale" }
      - { series: 'tercet_replica_lag_records{job="tercet", instance="a1:7301", node="a1", peer="b1"}', values: "0x10 stale" }
      - { series: 'tercet_replica_lag_records{job="tercet", instance="a1:7301", node="a1", peer="c1"}', values: "0x3 stale" }
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, node) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="TercetTargetDropped", node="b1"}', value: 1 }
      - expr: count by (alertname, node) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="TercetClusterDown"}', value: 1 }
