# Alerts for Tercet. The label `job` tells clusters apart. No rule counts refusals that a caller has caused.
# `runbook_url` is a section of Tercet's manual: put the address of your copy in front of it.
groups:
  - name: tercet-service
    rules:
      # Leaders say so, whether anybody pays or not. One that is deposed and does not know it yet is outvoted by its successor.
      - alert: TercetPaymentsRefused
        expr: max by (job, group, class) (tercet_payments_accepted) == 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} refuses payments of class {{ $labels.class }}."
          runbook_url: docs/operate/troubleshooting.md#payments-are-refused
      # It fires beside TercetPaymentsRefused, and names the way on.
      - alert: TercetRemoteSiteAway
        expr: max by (job, site) (tercet_site_away and on (job, group) max by (job, group) (tercet_payments_accepted{class="geo"}) == 0)
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: >-
            Site {{ $labels.site }} is away, so payments are refused. To go on, and accept that new payments are lost if the city is lost, too,
            run `tercet policy set --geo adaptive --site-lost {{ $labels.site }}`.
          runbook_url: docs/operate/routine.md#work-without-the-remote-site
      # For what comes and goes, and what hits only some payments. It waits much longer than its window, so one fault does not fire it.
      - alert: TercetAppendsRefused
        expr: sum by (job, reason) (rate(tercet_refusals_total{reason=~"PLACEMENT_UNREACHABLE|DISK_FULL|DISK_STALLED|ACCOUNTS_FULL|HOLDS_FULL"}[2m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Appends keep being refused with {{ $labels.reason }}."
          runbook_url: docs/operate/troubleshooting.md#payments-are-refused
      # Unlike TercetZoneDown it needs no earlier answer, so it also fires in a Prometheus that has never reached the cluster.
      # Targets that service discovery has dropped have no `up` at all.
      - alert: TercetClusterDown
        expr: >-
          (count by (job) (up{job=~"tercet.*"} == 0) > 1 unless on (job) up == 1)
          or (count by (job) (last_over_time(up{job=~"tercet.*"}[7d]) or last_over_time(tercet_node_info[7d])) unless on (job) up)
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No node answers Prometheus."
          runbook_url: docs/operate/troubleshooting.md#a-node-or-a-zone-is-down
      # A group that is fenced, stopped for a takeover or quarantined has only the first of these series.
      - alert: TercetGroupStopped
        expr: count by (job, group) (tercet_group{what="quarantined"} and on (job, instance) up == 1) unless on (job, group) tercet_group{what="without_quorum_ms"}
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} runs on no node that answers Prometheus. Ledger calls fail."
          runbook_url: docs/operate/troubleshooting.md#payments-are-refused
      - alert: TercetNodeDown
        expr: up{job=~"tercet.*"} == 0 or (up == 0 and on (job, instance) last_over_time(tercet_node_info[7d]))
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus."
          runbook_url: docs/operate/troubleshooting.md#a-node-or-a-zone-is-down
      # Leaders report the lag of every member, which tells a dropped target from a node that was removed from the cluster.
      - alert: TercetTargetDropped
        expr: >-
          count by (job, node) (last_over_time(tercet_node_info[7d]))
          and on (job, node) label_replace(max by (job, peer) (tercet_replica_lag_records), "node", "$1", "peer", "(.*)")
          unless on (job, node) (last_over_time(tercet_node_info[7d]) and on (job, instance) up)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} is a member of the cluster, and no longer a target of Prometheus."
          runbook_url: docs/operate/troubleshooting.md#a-node-or-a-zone-is-down
      # A node that is down cannot say its zone, so its last answer does.
      - alert: TercetZoneDown
        expr: max by (job, cluster, site, zone) (last_over_time(tercet_node_info[7d]) * on (job, instance) group_left () up) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No node of zone {{ $labels.zone }} answers Prometheus."
          runbook_url: docs/operate/troubleshooting.md#a-node-or-a-zone-is-down
      - alert: TercetNoQuorum
        expr: min by (job, group) (tercet_group{what="without_quorum_ms"}) >= 2000
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} has no leader with a majority. Ledger calls fail."
          runbook_url: docs/operate/lose-a-site.md#what-is-left-and-what-to-run
      - alert: TercetNodeCutOff
        expr: tercet_group{what="without_quorum_ms"} >= 2000 unless on (job, group) min by (job, group) (tercet_group{what="without_quorum_ms"}) >= 2000
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} does not hear the leader of group {{ $labels.group }}."
          runbook_url: docs/operate/troubleshooting.md#a-node-or-a-zone-is-down
      # It waits longer than its window, so one failover does not fire it.
      - alert: TercetUnknownOutcomes
        expr: sum by (job) (rate(tercet_appends_total{outcome="unknown"}[2m])) > 0.01 * sum by (job) (rate(tercet_appends_total{outcome!="refused"}[2m]))
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "More than 1 % of the appends end with an unknown outcome."
          runbook_url: docs/operate/troubleshooting.md#outcomes-are-unknown
      - alert: TercetCertificateExpiring
        expr: tercet_process{what="certificate_expires_in_seconds"} < 14 * 86400
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.node }} expires within 14 days."
          runbook_url: docs/operate/security.md#renew-certificates
      # The newest certificate that any node has seen counts. One with a short life is due only in its last third.
      - alert: TercetServiceCertificateExpiring
        expr: >-
          max by (job, who) (tercet_service_certificate_expires_in_seconds - clamp_max(tercet_service_certificate_lifetime_seconds / 3, 14 * 86400)) < 0
          and max by (job, who) (tercet_service_certificate_expires_in_seconds) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.who }} expires soon."
          runbook_url: docs/operate/troubleshooting.md#a-services-certificate-expires
      - alert: TercetServiceCertificateExpiring
        expr: max by (job, who) (tercet_service_certificate_expires_in_seconds) <= 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The certificate of {{ $labels.who }} has expired, so its calls fail."
          runbook_url: docs/operate/troubleshooting.md#a-services-certificate-expires
      - alert: TercetClientAuthorityExpiring
        expr: tercet_process{what="client_authority_expires_in_seconds"} < 30 * 86400
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "The client CA that {{ $labels.node }} trusts expires within 30 days."
          runbook_url: docs/operate/security.md#replace-the-cas
      - alert: TercetNodeWarns
        expr: tercet_process{what="warnings"} > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} has had warnings for an hour."
          runbook_url: docs/operate/troubleshooting.md#a-node-warns
  - name: tercet-recovery
    rules:
      # A node has an age once it was told of a point. A trial cluster needs no backup.
      - alert: TercetBackupAbsent
        expr: >-
          count by (job) (tercet_node_info)
          unless on (job) tercet_backup_age_seconds
          unless on (job) tercet_process{what="trial"} > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "The cluster has no backup."
          runbook_url: docs/operate/troubleshooting.md#the-backup-is-missing-or-stale
      # The youngest point that any node knows counts.
      - alert: TercetBackupStale
        expr: min by (job) (tercet_backup_age_seconds - tercet_backup_stale_after_seconds) >= 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The backup has stopped writing points."
          runbook_url: docs/operate/troubleshooting.md#the-backup-is-missing-or-stale
      # A majority of the nodes that answer must agree, so that one wrong clock does not raise it.
      - alert: TercetBackupStoreStale
        expr: >-
          avg by (job, store, key) (tercet_backup_store_age_seconds >= bool tercet_backup_store_stale_after_seconds) > 0.5
          unless on (job) min by (job) (tercet_backup_age_seconds - tercet_backup_stale_after_seconds) >= 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The backup in {{ $labels.store }} gets no points."
          runbook_url: docs/operate/troubleshooting.md#the-backup-is-missing-or-stale
      - alert: TercetBackupReplaced
        expr: max by (job) (tercet_backup_replaced) > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A new backup has taken the place of another one. The key in the safe may not open it."
          runbook_url: docs/operate/troubleshooting.md#a-store-was-replaced
      - alert: TercetHistoryUnsalvaged
        expr: max by (job) (tercet_unsalvaged_histories) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Acknowledged payments may be missing since a takeover or a restore."
          runbook_url: docs/operate/troubleshooting.md#a-history-is-not-salvaged
      - alert: TercetGeoDegraded
        expr: max by (job, group) (tercet_group{what="geo_degraded"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} acknowledges class geo without the remote site."
          runbook_url: docs/operate/routine.md#work-without-the-remote-site
      - alert: TercetEmergencyPolicy
        expr: avg by (job, group) (tercet_group{what="emergency_policy"}) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} may do without the remote site. When that is back, run `tercet policy set --geo required`."
          runbook_url: docs/operate/routine.md#work-without-the-remote-site
      - alert: TercetJournalsNotConverted
        expr: min by (job, group) (tercet_group{what="unconverted_journals"}) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Journals of group {{ $labels.group }} lack rules. Run `tercet level raise`."
          runbook_url: docs/operate/upgrade.md#convert-the-journals
      - alert: TercetGeoBudgetSpent
        expr: max by (job, group) (tercet_group{what="geo_budget_exhausted"}) > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} has spent its budget, and refuses class geo."
          runbook_url: docs/operate/routine.md#work-without-the-remote-site
      - alert: TercetGeoBudgetShort
        expr: max by (job, group) (tercet_group{what="geo_budget_short"}) > 0
        for: 20s
        labels:
          severity: warning
        annotations:
          summary: "An append to group {{ $labels.group }} has exceeded the rest of the budget."
          runbook_url: docs/operate/routine.md#work-without-the-remote-site
      - alert: TercetReplicaLags
        expr: sum by (job, peer) (tercet_replica_lag_records) > 10000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.peer }} lacks more than 10,000 log records."
          runbook_url: docs/operate/troubleshooting.md#a-replica-lags
      - alert: TercetNodesNotFenced
        expr: max by (job) (tercet_process{what="unfenced_nodes"}) > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "Nodes that a takeover gave up may still acknowledge entries."
          runbook_url: docs/operate/lose-a-site.md#take-over
  - name: tercet-disks
    rules:
      - alert: TercetDiskFull
        expr: tercet_log{what="disk_full"} > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.node }} is full."
          runbook_url: docs/operate/troubleshooting.md#a-disk-is-full
      # What a node writes at its start is no trend.
      - alert: TercetDiskFillingUp
        expr: predict_linear(tercet_disk_free_bytes[6h], 3 * 86400) < 0 and on (job, instance) tercet_process{what="uptime_seconds"} > 6 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "At this rate the disk of {{ $labels.node }} is full within three days."
          runbook_url: docs/operate/troubleshooting.md#a-disk-is-full
      - alert: TercetDiskStalled
        expr: tercet_log{what="stalled_ms"} > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.node }} completes no write."
          runbook_url: docs/operate/troubleshooting.md#a-disk-is-stalled
      - alert: TercetLogAboveBound
        expr: tercet_log{what="above_bound"} > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Archiving on {{ $labels.node }} does not keep up with the log."
          runbook_url: docs/operate/troubleshooting.md#the-log-outgrows-its-bound
      - alert: TercetKeyFiltersFillingUp
        expr: tercet_process{what="key_filter_bytes"} > ignoring (what) 0.8 * tercet_process{what="key_filter_cap_bytes"}
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The key filters of {{ $labels.node }} need more than 80 % of their memory."
          runbook_url: docs/operate/troubleshooting.md#key-filters-are-filling-up
      - alert: TercetReplicasDiffer
        expr: tercet_group{what="disputed"} > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "The replicas of group {{ $labels.group }} differ. Ledger calls to {{ $labels.node }} fail."
          runbook_url: docs/operate/troubleshooting.md#data-is-damaged
      - alert: TercetGroupQuarantined
        expr: tercet_group{what="quarantined"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} is being repaired on {{ $labels.node }}."
          runbook_url: docs/operate/troubleshooting.md#data-is-damaged
      - alert: TercetArchiveDamaged
        expr: tercet_archive{what=~"damaged_units|index_lost"} > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A unit or table of group {{ $labels.group }} on {{ $labels.node }} has not been repaired for an hour."
          runbook_url: docs/operate/troubleshooting.md#data-is-damaged
      - alert: TercetTampering
        expr: tercet_log{what="tamperings"} > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "Encrypted data on {{ $labels.node }} was changed by somebody without its key."
          runbook_url: docs/operate/troubleshooting.md#data-is-damaged
      - alert: TercetEncryptionLost
        expr: tercet_log{what="encryption_lost"} > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} was encrypted before, and now stores plain data."
          runbook_url: docs/operate/troubleshooting.md#a-node-is-no-longer-encrypted
      - alert: TercetOffloadStoreAway
        expr: max by (job, store) (avg_over_time(tercet_offload{what="away"}[5m])) > 0.2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The store {{ $labels.store }} of offloaded units does not answer."
          runbook_url: docs/operate/backup.md#a-store-is-away
      - alert: TercetOffloadObjectBad
        expr: max by (job, store) (tercet_offload{what="bad_objects"}) > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "The store {{ $labels.store }} has lost or damaged an offloaded unit."
          runbook_url: docs/operate/backup.md#an-object-is-lost-or-damaged
      - alert: TercetRecordsLost
        expr: tercet_archive{what="holes"} > 0
        for: 20s
        labels:
          severity: critical
        annotations:
          summary: "Old records of group {{ $labels.group }} are lost on every node."
          runbook_url: docs/operate/troubleshooting.md#records-are-lost
  # A majority of the nodes that answer must agree, so that one wrong clock or one replica that lags raises no alert.
  - name: tercet-clearing
    rules:
      - alert: TercetCapNearlyUsed
        expr: avg by (job, journal) (tercet_journal{what="cap_used_permille"} >= bool 800) > 0.5
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "An account of journal {{ $labels.journal }} has used 80 % of its debit cap. The console and `tercet status` name it."
          runbook_url: docs/operate/troubleshooting.md#a-cap-is-nearly-used-or-a-session-is-unsettled
      - alert: TercetDeliveryStopped
        expr: avg by (job, journal) (tercet_journal{what="undelivered_seconds"} > bool 900) > 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "An entry of journal {{ $labels.journal }} has waited 15 minutes for its delivery to the banks."
          runbook_url: docs/operate/troubleshooting.md#delivery-has-stopped
      # A journal has that age from its first delivery on. One that only the calendar names has nothing but `off_calendar`.
      - alert: TercetDeliveryAbsent
        expr: >-
          count by (job, journal) (tercet_journal{what!="off_calendar"})
          unless on (job, journal) tercet_journal{what="undelivered_seconds"}
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Journal {{ $labels.journal }} has never been delivered to the banks."
          runbook_url: docs/operate/troubleshooting.md#delivery-has-stopped
      # No node sees these runs, so this needs node_exporter with `--collector.systemd` on their machines. A unit is not failed while it runs again.
      - alert: TercetTimerFailed
        expr: max_over_time(node_systemd_unit_state{name=~"tercet-.+[.]service", state="failed"}[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.name }} on {{ $labels.instance }} has failed. Read `journalctl -u {{ $labels.name }}` there."
          runbook_url: docs/operate/monitoring.md#set-alarms
      - alert: TercetHoldOverdue
        expr: avg by (job, journal) (tercet_journal{what="hold_overdue_seconds"} > bool 90) > 0.5
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A hold of journal {{ $labels.journal }} is still open long after its time-out."
          runbook_url: docs/operate/troubleshooting.md#holds-do-not-time-out
      - alert: TercetHoldTimeoutsSuspended
        expr: avg by (job, journal) (tercet_journal{what="suspended_holds"} > bool 0) > 0.5
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "Holds of journal {{ $labels.journal }} use caps and do not time out, because a recovery is not finished."
          runbook_url: docs/operate/troubleshooting.md#holds-do-not-time-out
      - alert: TercetSessionUnsettled
        expr: avg by (job, journal) (tercet_journal{what="settlement_overdue_seconds"} > bool 0) > 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A closed session of journal {{ $labels.journal }} is not settled in time."
          runbook_url: docs/operate/troubleshooting.md#a-cap-is-nearly-used-or-a-session-is-unsettled
      - alert: TercetSessionEndMissed
        expr: avg by (job, journal) (tercet_journal{what="session_end_overdue_seconds"} > bool 300) > 0.5
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "A session of journal {{ $labels.journal }} is open beyond its time."
          runbook_url: docs/clearing/day.md#when-something-is-overdue
      - alert: TercetCutOffMissed
        expr: avg by (job, journal) (tercet_journal{what="cut_off_overdue_seconds"} > bool 300) > 0.5
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The business date of journal {{ $labels.journal }} is open beyond its cut-off."
          runbook_url: docs/clearing/day.md#when-something-is-overdue
      - alert: TercetBusinessDateOld
        expr: avg by (job, journal) (tercet_journal{what="business_date_seconds"} > bool 5 * 86400) > 0.5 unless on (job, journal) tercet_journal{what="off_calendar"}
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Journal {{ $labels.journal }}, which has no calendar, has had no cut-off for five days."
          runbook_url: docs/clearing/day.md#when-something-is-overdue
      - alert: TercetJournalOffCalendar
        expr: avg by (job, journal) (tercet_journal{what="off_calendar"} > bool 0) > 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Journal {{ $labels.journal }} is missing, or its business date does not fit the calendar."
          runbook_url: docs/clearing/day.md#when-something-is-overdue
      - alert: TercetCalendarEnding
        expr: >-
          avg by (job) (tercet_calendar{what="left_seconds"} < bool 14 * 86400) > 0.5
          unless avg by (job) (tercet_calendar{what="left_seconds"} <= bool 0) > 0.5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The calendar runs out within 14 days."
          runbook_url: docs/clearing/day.md#when-something-is-overdue
      - alert: TercetCalendarRunOut
        expr: avg by (job) (tercet_calendar{what="left_seconds"} <= bool 0) > 0.5
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The calendar has run out, so no date is cut off."
          runbook_url: docs/clearing/day.md#when-something-is-overdue
      - alert: TercetCalendarUnreadable
        expr: tercet_calendar{what="unreadable"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} cannot read its calendar, and raises no alarm by it."
          runbook_url: docs/clearing/day.md#when-something-is-overdue
