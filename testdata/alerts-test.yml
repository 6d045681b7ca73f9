# Cases for docs/alerts.yml: promtool test rules testdata/alerts-test.yml
rule_files: [../docs/alerts.yml]
tests:
  - name: a join raises the alert unless it makes progress
    interval: 1m
    input_series:
      - {series: 'rusd_self_join_waiting{job="etcd", instance="stuck", reason="catching-up"}', values: 1+0x20}
      - {series: 'etcd_server_proposals_applied_total{job="etcd", instance="stuck"}', values: 0+0x20}
      - {series: 'rusd_self_join_waiting{job="etcd", instance="applies", reason="catching-up"}', values: 1+0x20}
      - {series: 'etcd_server_proposals_applied_total{job="etcd", instance="applies"}', values: 0+9x20}
      - {series: 'rusd_self_join_waiting{job="etcd", instance="rejected", reason="rejected"}', values: 1+0x20}
      - {series: 'etcd_server_proposals_applied_total{job="etcd", instance="rejected"}', values: 0+9x20}
      - {series: 'rusd_self_join_waiting{job="etcd", instance="receives", reason="catching-up"}', values: 1+0x20}
      - {series: 'etcd_network_snapshot_receive_inflights_total{job="etcd", instance="receives"}', values: 1+0x20}
      - {series: 'rusd_self_join_waiting{job="etcd", instance="fails", reason="catching-up"}', values: 1+0x20}
      - {series: 'etcd_network_snapshot_receive_inflights_total{job="etcd", instance="fails"}', values: 1+0x20}
      - {series: 'etcd_network_snapshot_receive_failures{job="etcd", instance="fails"}', values: 0+1x20}
    alert_rule_test:
      - alertname: EtcdMemberCannotJoin
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: etcd, instance: stuck}
          - exp_labels: {job: etcd, instance: rejected}
          - exp_labels: {job: etcd, instance: fails}
  - name: a prefix raises an alert before its limit, and another while it is refused
    interval: 1m
    input_series:
      - {series: 'rusd_prefix_quota_used_bytes{job="etcd", mode="auto", prefix="/a/"}', values: 86+1x30}
      - {series: 'rusd_prefix_quota_limit_bytes{job="etcd", mode="auto", prefix="/a/"}', values: 100+0x30}
      - {series: 'rusd_prefix_quota_refusals_total{job="etcd", mode="auto", prefix="/a/"}', values: _x14 3+0x16}
    alert_rule_test:
      - {alertname: EtcdPrefixQuotaNearlyUsed, eval_time: 4m}
      - {alertname: EtcdPrefixQuotaNearlyUsed, eval_time: 5m, exp_alerts: [exp_labels: {job: etcd, mode: auto, prefix: /a/}]}
      - {alertname: EtcdPrefixQuotaRefuses, eval_time: 15m, exp_alerts: [exp_labels: {job: etcd, mode: auto, prefix: /a/}]}
      - {alertname: EtcdPrefixQuotaRefuses, eval_time: 30m}
  - name: a recorder raises alerts for a gap at its start, for lag, and without a recent snapshot
    interval: 1m
    input_series:
      - {series: 'rusd_history_last_gap_timestamp_seconds{job="etcd-history", instance="good"}', values: 0+0x300}
      - {series: 'rusd_history_last_gap_timestamp_seconds{job="etcd-history", instance="bad"}', values: _x200 12000+0x100}
      - {series: 'rusd_history_last_snapshot_timestamp_seconds{job="etcd-history", instance="good"}', values: 0+60x300}
      - {series: 'rusd_history_last_snapshot_timestamp_seconds{job="etcd-history", instance="bad"}', values: 0+0x300}
      - {series: 'rusd_history_snapshot_interval_seconds{job="etcd-history", instance="good"}', values: 3600+0x300}
      - {series: 'rusd_history_snapshot_interval_seconds{job="etcd-history", instance="bad"}', values: 3600+0x300}
      - {series: 'rusd_history_lag_seconds{job="etcd-history", instance="good"}', values: 5+0x300}
      - {series: 'rusd_history_lag_seconds{job="etcd-history", instance="bad"}', values: 5+60x300}
    alert_rule_test:
      - alertname: EtcdHistoryGap
        eval_time: 200m
        exp_alerts: [{exp_labels: {job: etcd-history, instance: bad}}]
      - {alertname: EtcdHistoryGap, eval_time: 270m}
      - alertname: EtcdHistoryLacksSnapshot
        eval_time: 200m
        exp_alerts: [{exp_labels: {job: etcd-history, instance: bad}}]
      - alertname: EtcdHistoryLags
        eval_time: 23m
        exp_alerts: [{exp_labels: {job: etcd-history, instance: bad}}]
