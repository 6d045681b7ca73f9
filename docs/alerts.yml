# Prometheus rules for a cluster that is scraped as job "etcd". docs/operations/monitor.md says what to do.
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: up{job="etcd"} == 0
        for: 3m
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="etcd"}[15m]) >= 4
      - alert: EtcdProposalsFail
        expr: increase(etcd_server_proposals_failed_total{job="etcd"}[15m]) > 5
      - alert: EtcdSlowDisk
        expr: >-
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 0.5
        for: 10m
      - alert: EtcdSlowPeer
        expr: >-
          histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job="etcd"}[5m])) > 0.15
        for: 10m
      - alert: EtcdQuotaNearlyUsed
        expr: >-
          etcd_mvcc_db_total_size_in_bytes{job="etcd"} / etcd_server_quota_backend_bytes{job="etcd"} > 0.8
        for: 10m
      - alert: EtcdDiskFull
        expr: rusd_disk_full{job="etcd"} > 0
        for: 1m
      - alert: EtcdMemberNotServing
        expr: rusd_member_state{job="etcd", state=~"disk-stalled|log-behind"} > 0
        for: 1m
      - alert: EtcdFilesNearlyUsed
        expr: process_open_fds{job="etcd"} / process_max_fds{job="etcd"} > 0.8
        for: 10m
      - alert: EtcdPrefixQuotaNearlyUsed
        expr: >-
          max by (job, mode, prefix) (
          rusd_prefix_quota_used_bytes{job="etcd"} > 0.9 * rusd_prefix_quota_limit_bytes{job="etcd"}
          or rusd_prefix_quota_used_keys{job="etcd"} > 0.9 * rusd_prefix_quota_limit_keys{job="etcd"})
      - alert: EtcdPrefixQuotaRefuses
        # A series begins with its first refusals, which increase() does not see.
        expr: >-
          sum by (job, mode, prefix) (
          rusd_prefix_quota_refusals_total{job="etcd"}
          unless rusd_prefix_quota_refusals_total{job="etcd"} == rusd_prefix_quota_refusals_total{job="etcd"} offset 10m)
      - alert: EtcdPrefixQuotaFileRejected
        expr: rusd_prefix_quota_reload_failed{job="etcd"} == 1
        for: 5m
      - alert: EtcdMemoryShort
        expr: sum by (job, instance) (increase(rusd_memory_refusals_total{job="etcd"}[15m])) > 0
      - alert: EtcdStoresDiffer
        expr: >-
          increase(rusd_store_differences_total{job="etcd"}[15m]) > 0 or rusd_store_disputed_index{job="etcd"} > 0
      - alert: EtcdStoreDamaged
        expr: rusd_store_damaged{job="etcd"} == 1
        for: 5m
      - alert: EtcdStoreExchanged
        expr: >-
          rusd_store_exchanges_total{job="etcd"} > 0
          unless rusd_store_exchanges_total{job="etcd"} == rusd_store_exchanges_total{job="etcd"} offset 1h
      - alert: EtcdCertificateEnds
        expr: rusd_certificate_expiry_timestamp_seconds{job="etcd"} - time() < 30 * 86400
      - alert: EtcdCredentialsUnusable
        expr: increase(rusd_credential_reload_failures_total{job="etcd"}[1h]) > 0
      - alert: EtcdClocksApart
        expr: abs(rusd_peer_clock_offset_seconds{job="etcd"}) > 1
        for: 10m
      - alert: EtcdMemberLags
        # Members are scraped at different moments: it lacks what another had two minutes ago.
        expr: >-
          etcd_server_proposals_applied_total{job="etcd"} < on (job) group_left ()
          max by (job) (etcd_server_proposals_committed_total{job="etcd"} offset 2m)
        for: 5m
      - alert: EtcdLearnerLeftBehind
        expr: etcd_server_is_learner{job="etcd"} == 1
        for: 1h
      - alert: EtcdMemberCannotJoin
        # The reason may change while it waits. A large store takes long to catch up, which is fine while the
        # member applies entries, or receives a snapshot that does not keep failing.
        expr: >-
          max without (reason) (rusd_self_join_waiting{job="etcd"}) == 1
          unless on (job, instance) (
          rusd_self_join_waiting{job="etcd", reason="catching-up"} and on (job, instance) (
          delta(etcd_server_proposals_applied_total{job="etcd"}[5m]) > 0
          or (etcd_network_snapshot_receive_inflights_total{job="etcd"} > 0
          unless increase(etcd_network_snapshot_receive_failures{job="etcd"}[30m]) > 0)))
        for: 10m
  # For `rusd history record --listen-metrics-urls`, scraped as job "etcd-history".
  - name: etcd-history
    rules:
      - alert: EtcdHistoryRecorderDown
        expr: up{job="etcd-history"} == 0
        for: 5m
      - alert: EtcdHistoryLags
        expr: rusd_history_lag_seconds{job="etcd-history"} > 120
        for: 2m
      - alert: EtcdHistoryGap
        expr: time() - rusd_history_last_gap_timestamp_seconds{job="etcd-history"} < 3600
      - alert: EtcdHistoryLacksSnapshot
        # Also while there is none, when the timestamp is 0.
        expr: >-
          time() - rusd_history_last_snapshot_timestamp_seconds{job="etcd-history"}
          > 1.5 * rusd_history_snapshot_interval_seconds{job="etcd-history"}
        for: 30m
      - alert: EtcdHistoryErrors
        expr: increase(rusd_history_errors_total{job="etcd-history"}[15m]) > 0
        for: 30m
      - alert: EtcdHistoryClockJumped
        expr: increase(rusd_history_clock_steps_total{job="etcd-history"}[15m]) > 0
