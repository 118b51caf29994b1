# Prometheus alert rules for KalamDB, described in docs/operations/monitoring.md.
# Each database needs its own scrape job, whose name starts with "kalamdb".
groups:
  - name: kalamdb-server
    rules:
      - alert: KalamDBDown
        expr: up{job=~"kalamdb.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/lost-node.md
      - alert: KalamDBWritesStopped
        expr: kalamdb_accepting_writes == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} rejects all writes after a storage failure."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/full-disk.md
      - alert: KalamDBInternalErrors
        expr: increase(kalamdb_statements_total{code="INTERNAL_ERROR"}[15m]) > 0 or increase(kalamdb_panics_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} had an internal error. Its log has the details."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/reference/errors.md
      - alert: KalamDBWorkerPanicked
        expr: increase(kalamdb_worker_panics_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The background worker {{ $labels.worker }} on {{ $labels.instance }} panicked."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/server.md#background-workers
      - alert: KalamDBClockWrong
        expr: kalamdb_clock_offset_seconds > 5 or kalamdb_clock_offset_seconds < -5
        labels:
          severity: warning
        annotations:
          summary: "The system clock of {{ $labels.instance }} has jumped, or disagrees with its cluster."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/wrong-clock.md
      - alert: KalamDBPurgesPostponed
        expr: kalamdb_purges_postponed == 1
        labels:
          severity: critical
        annotations:
          summary: "The time on {{ $labels.instance }} has jumped forward. Data expires by the new time within an hour."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/wrong-clock.md
      - alert: KalamDBCertificateExpiring
        expr: kalamdb_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} has expired, or expires within 7 days."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/tls.md
      - alert: KalamDBSlowQueries
        expr: rate(kalamdb_slow_queries_total[10m]) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} logs more than 6 slow queries per minute."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/slow-query.md

  - name: kalamdb-storage
    rules:
      - alert: KalamDBDiskLow
        expr: (kalamdb_disk_free_bytes - kalamdb_disk_reserve_bytes) / kalamdb_disk_total_bytes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has less than 10 % of its disk left above the reserve."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/full-disk.md
      - alert: KalamDBDiskFull
        expr: kalamdb_disk_full == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} rejects writes that add data, because a disk is full."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/full-disk.md
      - alert: KalamDBDataCorrupt
        expr: increase(kalamdb_statements_total{code="DATA_CORRUPT"}[15m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "A statement on {{ $labels.instance }} read corrupt data."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/restore.md
      - alert: KalamDBSegmentsMissing
        expr: kalamdb_missing_segment_files > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} segment files are missing on {{ $labels.instance }}."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/restore.md
      - alert: KalamDBStorageLeaseLost
        expr: kalamdb_storage_lease_lost == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot write to the storage {{ $labels.storage }}."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/hot-and-cold.md#one-writer
      - alert: KalamDBJobFailed
        expr: increase(kalamdb_jobs_finished_total{status="failed", type=~"flush|compact|check|restore|all_users"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A {{ $labels.type }} job failed on {{ $labels.instance }}. system.jobs has the error."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/storages.md#jobs
      - alert: KalamDBJobStuck
        expr: kalamdb_jobs{status="retrying"} > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "A {{ $labels.type }} job on {{ $labels.instance }} is waiting for an unavailable storage or for disk space."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/hot-and-cold.md#storage-failures

  - name: kalamdb-backups
    rules:
      - alert: KalamDBBackupTooOld
        expr: time() - max by (job) (kalamdb_backup_last_success_timestamp_seconds) > 26 * 3600
        for: 1h
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no backup from the last 26 hours."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/back-up.md
      - alert: KalamDBBackupLag
        expr: kalamdb_backup_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The recent commits of {{ $labels.instance }} have not reached the backup destination."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/back-up.md#schedule-backups
      - alert: KalamDBBackupGap
        expr: delta(kalamdb_backup_gap_seconds[15m]) > 10
        labels:
          severity: warning
        annotations:
          summary: "The continuous backups of {{ $labels.instance }} have a new period that cannot be restored."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/back-up.md#schedule-backups
      - alert: KalamDBBackupFailed
        expr: increase(kalamdb_backup_failures_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A backup failed on {{ $labels.instance }}. system.jobs has the error."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/back-up.md

  - name: kalamdb-topics
    rules:
      - alert: KalamDBTopicLag
        expr: max by (job, topic, group) (kalamdb_topic_lag_seconds) > 900
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The consumer group {{ $labels.group }} of {{ $labels.topic }} has a message that is older than 15 minutes."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/topics.md#monitor-consumer-lag
      - alert: KalamDBTopicMessagesMissed
        expr: max by (job, topic, group) (increase(kalamdb_topic_missed_messages_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Messages were removed before the consumer group {{ $labels.group }} of {{ $labels.topic }} acknowledged them."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/topics.md#monitor-consumer-lag
      - alert: KalamDBTopicMessagesFailed
        expr: max by (job, topic, group) (kalamdb_topic_failed_messages) > 0
        labels:
          severity: warning
        annotations:
          summary: "The consumer group {{ $labels.group }} of {{ $labels.topic }} has {{ $value }} failed messages."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/topics.md#failed-messages

  - name: kalamdb-cluster
    rules:
      - alert: KalamDBGroupUnavailable
        expr: max by (job) (kalamdb_raft_unavailable_groups) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} user group(s) of {{ $labels.job }} have no majority, so their users' requests fail."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/lost-group.md
      - alert: KalamDBGroupUnderReplicated
        expr: min by (job) (kalamdb_raft_under_replicated_groups) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} user group(s) of {{ $labels.job }} will not survive another failure."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/lost-node.md
      - alert: KalamDBNoLeader
        expr: kalamdb_raft_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows no leader."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/lost-node.md
      - alert: KalamDBNodeSilent
        expr: kalamdb_raft_follower_silence_seconds > 30
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} does not respond to the leader."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/lost-node.md
      - alert: KalamDBReplicationLag
        expr: kalamdb_raft_replication_lag_entries > 10000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} is {{ $value }} log entries behind the leader."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/runbooks/lost-node.md
      - alert: KalamDBFrequentElections
        expr: max by (job) (increase(kalamdb_raft_leader_changes_total[30m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "The leader of {{ $labels.job }} changed more than 5 times in 30 minutes."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/operations/cluster.md#monitor-a-cluster

  - name: kalamdb-connectors
    rules:
      - alert: KalamDBConnectorStopped
        expr: max by (job, connector) (kalamdb_connector_stopped) > 0
        labels:
          severity: warning
        annotations:
          summary: "The connector {{ $labels.connector }} has stopped, and waits for an administrator."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/connectors.md#monitor-connectors
      - alert: KalamDBConnectorFailing
        expr: max by (job, connector) (increase(kalamdb_connector_failures_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The connector {{ $labels.connector }} has kept failing for 15 minutes."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/connectors.md#monitor-connectors
      - alert: KalamDBConnectorMessagesMissed
        expr: max by (job, connector) (increase(kalamdb_connector_missed_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Messages expired or were cleared before the connector {{ $labels.connector }} delivered them."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/connectors.md#monitor-connectors
      - alert: KalamDBConnectorMessagesSkipped
        expr: max by (job, connector) (increase(kalamdb_connector_skipped_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "The connector {{ $labels.connector }} has skipped messages or records."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/connectors.md#monitor-connectors
      - alert: KalamDBConnectorLag
        expr: max by (job, connector) (kalamdb_connector_lag_seconds) > 900
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The connector {{ $labels.connector }} has an undelivered message that is older than 15 minutes."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/sql/connectors.md#monitor-connectors

  - name: kalamdb-mail
    rules:
      - alert: KalamDBMailDelayed
        expr: kalamdb_mails_retrying > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Account mail on {{ $labels.instance }} has kept failing for 10 minutes."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/guides/accounts.md#mail
      - alert: KalamDBMailDiscarded
        expr: increase(kalamdb_mails_total{result="discarded"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has discarded account mail that it could not deliver."
          runbook_url: https://github.invalid/owner/kalamdb/blob/main/docs/guides/accounts.md#mail
