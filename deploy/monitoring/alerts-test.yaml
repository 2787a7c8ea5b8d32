# Tests of alerts.yaml: promtool test rules alerts-test.yaml
#
# Most cases compare the set of all firing alerts, so an additional alert fails them too. A check
# without exp_samples expects that no alert has fired yet. The job `kv` is a revd cluster.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster with a busy voter, an idle voter and a learner fires nothing
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x70}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x70}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x70}
      - {series: 'up{job="kv",instance="b"}', values: 1x70}
      - {series: 'revd_build_info{job="kv",instance="b"}', values: 1x70}
      - {series: 'etcd_server_has_leader{job="kv",instance="b"}', values: 1x70}
      - {series: 'up{job="kv",instance="c"}', values: 1x70}
      - {series: 'revd_build_info{job="kv",instance="c"}', values: 1x70}
      - {series: 'etcd_server_has_leader{job="kv",instance="c"}', values: 1x70}
      - {series: 'etcd_server_is_leader{job="kv",instance="a"}', values: 1x70}
      - {series: 'etcd_server_is_learner{job="kv",instance="c"}', values: 1x70}
      - {series: 'etcd_network_active_peers{job="kv",instance="a",Remote="b2"}', values: 1x70}
      - {series: 'etcd_server_leader_changes_seen_total{job="kv",instance="a"}', values: 1x70}
      - {series: 'process_start_time_seconds{job="kv",instance="a"}', values: 0x70}
      - series: >-
          grpc_server_handled_total{job="kv",instance="a",
          grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_code="OK"}
        values: 0+600x70
      - series: >-
          grpc_server_handled_total{job="kv",instance="a",
          grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_code="OutOfRange"}
        values: 0+600x70
      - series: >-
          grpc_server_handled_total{job="kv",instance="a",
          grpc_type="unary",grpc_service="v3electionpb.Election",grpc_code="Unknown"}
        values: 0+600x70
      - series: >-
          grpc_server_handled_total{job="kv",instance="b",
          grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_code="Unavailable"}
        values: 0x70
      - {series: 'etcd_server_proposals_failed_total{job="kv",instance="b"}', values: 0x70}
      - series: etcd_server_request_duration_seconds_count{job="kv",instance="b",type="Put"}
        values: 1x70
      - series: >-
          etcd_server_request_duration_seconds_bucket{job="kv",instance="a",
          type="Put",success="true",le="0.512"}
        values: 0+599x70
      - series: >-
          etcd_server_request_duration_seconds_bucket{job="kv",instance="a",
          type="Put",success="true",le="+Inf"}
        values: 0+600x70
      # One slow sync on an idle member.
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="kv",instance="b",le="1.024"}
        values: 9x70
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="kv",instance="b",le="+Inf"}
        values: 9x20 10x49
      - series: >-
          etcd_network_peer_round_trip_time_seconds_bucket{job="kv",instance="a",
          To="b2",le="0.1024"}
        values: 0+19x70
      - series: >-
          etcd_network_peer_round_trip_time_seconds_bucket{job="kv",instance="a",
          To="b2",le="+Inf"}
        values: 0+20x70
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="kv",instance="a"}', values: 70x70}
      - {series: 'etcd_server_quota_backend_bytes{job="kv",instance="a"}', values: 100x70}
      - {series: 'process_open_fds{job="kv",instance="a"}', values: 600x70}
      - {series: 'process_max_fds{job="kv",instance="a"}', values: 1024x70}
      - {series: 'revd_certificate_days_left{job="kv",instance="a"}', values: 30x70}
      - {series: 'revd_migration_lag_seconds{job="kv",instance="a"}', values: 1x70}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[70m])
        eval_time: 70m

  - name: a rolling upgrade that restarts the leader each time fires nothing
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x4 0 0 1x23}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x4 stale _ 1x23}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x4 stale _ 0 1x23}
      - series: process_start_time_seconds{job="kv",instance="a"}
        values: -9000x4 stale _ 420x23
      - {series: 'up{job="kv",instance="b"}', values: 1x8 0 0 1x19}
      - {series: 'revd_build_info{job="kv",instance="b"}', values: 1x8 stale _ 1x19}
      - {series: 'etcd_server_has_leader{job="kv",instance="b"}', values: 1x8 stale _ 0 1x19}
      - series: process_start_time_seconds{job="kv",instance="b"}
        values: -9000x8 stale _ 660x19
      - {series: 'up{job="kv",instance="c"}', values: 1x12 0 0 1x15}
      - {series: 'revd_build_info{job="kv",instance="c"}', values: 1x12 stale _ 1x15}
      - {series: 'etcd_server_has_leader{job="kv",instance="c"}', values: 1x12 stale _ 0 1x15}
      - series: process_start_time_seconds{job="kv",instance="c"}
        values: -9000x12 stale _ 900x15
      - {series: 'etcd_server_is_leader{job="kv",instance="c"}', values: 0x8 1x3 stale}
      - series: etcd_server_leader_changes_seen_total{job="kv",instance="a"}
        values: 7x4 stale _ 1 1 2x3 3x17
      - series: etcd_server_leader_changes_seen_total{job="kv",instance="c"}
        values: 7x4 8x3 9x3 stale _ 1x15
      - series: etcd_network_active_peers{job="kv",instance="c",Remote="a1"}
        values: 1x4 0 0 1x5 stale _ 1x15
      - series: >-
          grpc_server_handled_total{job="kv",instance="a",
          grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_code="OK"}
        values: 0+600x30
      - series: >-
          grpc_server_handled_total{job="kv",instance="a",
          grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_code="Unavailable"}
        values: 0x4 9x3 18x3 27x17
      - series: etcd_server_proposals_failed_total{job="kv",instance="a"}
        values: 0x4 9x3 18x3 27x17
      - series: etcd_server_request_duration_seconds_count{job="kv",instance="a",type="Put"}
        values: 0+600x30
      - {series: 'revd_member_info{job="kv",instance="c",version="1"}', values: 1x12 stale}
      - {series: 'revd_member_info{job="kv",instance="c",version="2"}', values: _x7 1x23}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[30m])
        eval_time: 30m

  - name: the restart of a single member fires nothing
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x4 0 1x9}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x4 stale 1x9}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x4 stale 0 1x8}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[15m])
        eval_time: 15m

  - name: etcd and other targets fire nothing
    interval: 1m
    input_series:
      - {series: 'up{job="node",instance="a"}', values: 1 0x15}
      - {series: 'up{job="etcd",instance="a"}', values: 1x15}
      - {series: 'etcd_server_has_leader{job="etcd",instance="a"}', values: 0x15}
      - series: etcd_debugging_server_alarms{job="etcd",instance="a",alarm_type="CORRUPT"}
        values: 1x15
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd",instance="a"}', values: 99x15}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd",instance="a"}', values: 100x15}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[15m])
        eval_time: 15m

  - name: one member is down
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x10}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x10}
      - {series: 'etcd_server_is_leader{job="kv",instance="a"}', values: 1x10}
      - {series: 'etcd_network_active_peers{job="kv",instance="a",Remote="b2"}', values: 1 0x9}
      - {series: 'up{job="kv",instance="b"}', values: 1 0x9}
      - {series: 'revd_build_info{job="kv",instance="b"}', values: 1 stale}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[5m])
        eval_time: 5m
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RevdMemberDown"}', value: 1}
    alert_rule_test:
      - alertname: RevdMemberDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, instance: b}
            exp_annotations:
              summary: A revd member is down or unreachable.
              description: Prometheus cannot scrape b of kv.
              runbook: docs/operations/troubleshooting.md#a-member-is-down

  - name: a partitioned member is reported, and its peers are not
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x10}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x10}
      - {series: 'etcd_server_is_leader{job="kv",instance="a"}', values: 1x10}
      - {series: 'etcd_network_active_peers{job="kv",instance="a",Remote="b2"}', values: 0x10}
      - {series: 'up{job="kv",instance="b"}', values: 1x10}
      - {series: 'revd_build_info{job="kv",instance="b"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kv",instance="b"}', values: 0x10}
      - {series: 'etcd_network_active_peers{job="kv",instance="b",Remote="a1"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RevdMemberDown"}', value: 1}
          - {labels: '{alertname="RevdNoLeader"}', value: 1}

  - name: a member that stays degraded is reported with the cause, and a short fault is not
    interval: 1m
    input_series:
      - {series: 'revd_member_degraded{job="kv",instance="a",cause="network"}', values: 0 1 0x8}
      - {series: 'revd_member_degraded{job="kv",instance="b",cause="network"}', values: 0x10}
      - {series: 'revd_member_degraded{job="kv",instance="b",cause="disk_full"}', values: 1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="RevdMemberDegraded"}', value: 1}
    alert_rule_test:
      - alertname: RevdMemberDegraded
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: kv, instance: b, cause: disk_full}
            exp_annotations:
              summary: A revd member makes no progress, unlike the other members.
              description: >-
                b of kv is degraded; the cause is disk_full. The cluster works without it, but may
                not survive another failure.
              runbook: docs/operations/troubleshooting.md#a-member-is-degraded

  - name: a quorum is lost, whatever a learner or another cluster reports
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x5}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x5}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1 0x4}
      - {series: 'up{job="kv",instance="c"}', values: 1x5}
      - {series: 'revd_build_info{job="kv",instance="c"}', values: 1x5}
      - {series: 'etcd_server_has_leader{job="kv",instance="c"}', values: 1x5}
      - {series: 'etcd_server_is_learner{job="kv",instance="c"}', values: 1x5}
      - {series: 'up{job="other",instance="a"}', values: 1x5}
      - {series: 'revd_build_info{job="other",instance="a"}', values: 1x5}
      - {series: 'etcd_server_has_leader{job="other",instance="a"}', values: 1x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RevdNoQuorum"}', value: 1}

  - name: all members stay down, and another cluster keeps two versions
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1 0x240}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1 stale}
      - {series: 'revd_member_info{job="mixed",instance="a",version="1"}', values: 1x240}
      - {series: 'revd_member_info{job="mixed",instance="a",version="2"}', values: 1x240}
      - {series: 'revd_member_info{job="same",instance="a",version="1"}', values: 1x240}
      - {series: 'revd_member_info{job="same",instance="a",version="unknown"}', values: 1x240}
    promql_expr_test:
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="RevdMemberDown"}', value: 1}
          - {labels: '{alertname="RevdNoQuorum"}', value: 1}
          - {labels: '{alertname="RevdMixedVersions"}', value: 1}

  - name: service discovery drops all members
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1 stale}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1 stale}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RevdNoQuorum"}', value: 1}

  - name: the leader changes, and requests fail
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x20}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x20}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x20}
      - {series: 'etcd_server_leader_changes_seen_total{job="kv",instance="a"}', values: 1+1x20}
      - {series: 'process_start_time_seconds{job="kv",instance="a"}', values: -9000x20}
      - series: >-
          grpc_server_handled_total{job="kv",instance="a",
          grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_code="OK"}
        values: 0+90x20
      - series: >-
          grpc_server_handled_total{job="kv",instance="a",
          grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_code="Unavailable"}
        values: 0+10x20
      - {series: 'etcd_server_proposals_failed_total{job="kv",instance="a"}', values: 0+10x20}
      - series: etcd_server_request_duration_seconds_count{job="kv",instance="a",type="Put"}
        values: 0+100x20
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RevdFrequentLeaderChanges"}', value: 1}
          - {labels: '{alertname="RevdRequestsFailing"}', value: 1}
          - {labels: '{alertname="RevdProposalsFailing"}', value: 1}

  - name: requests, the disk and a peer are slow
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x15}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x15}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x15}
      - series: >-
          etcd_server_request_duration_seconds_bucket{job="kv",instance="a",
          type="Put",success="true",le="1.024"}
        values: 0+90x15
      - series: >-
          etcd_server_request_duration_seconds_bucket{job="kv",instance="a",
          type="Put",success="true",le="+Inf"}
        values: 0+100x15
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="kv",instance="a",le="0.256"}
        values: 0+80x15
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="kv",instance="a",le="+Inf"}
        values: 0+100x15
      - series: >-
          etcd_network_peer_round_trip_time_seconds_bucket{job="kv",instance="a",
          To="b2",le="0.4096"}
        values: 0+10x15
      - series: >-
          etcd_network_peer_round_trip_time_seconds_bucket{job="kv",instance="a",
          To="b2",le="+Inf"}
        values: 0+20x15
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[10m])
        eval_time: 10m
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="RevdSlowRequests"}', value: 1}
          - {labels: '{alertname="RevdSlowWalSync"}', value: 1}
          - {labels: '{alertname="RevdSlowPeer"}', value: 1}

  - name: alarms fire without delay
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x1}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x1}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x1}
      - series: etcd_debugging_server_alarms{job="kv",instance="a",alarm_type="NOSPACE"}
        values: 1
      - series: etcd_debugging_server_alarms{job="kv",instance="a",alarm_type="CORRUPT"}
        values: 1
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples:
          - {labels: '{alertname="RevdNoSpaceAlarm"}', value: 1}
          - {labels: '{alertname="RevdCorruptAlarm"}', value: 1}

  - name: limits are near, a live migration lags, and the membership is blocked
    interval: 1m
    input_series:
      - {series: 'up{job="kv",instance="a"}', values: 1x60}
      - {series: 'revd_build_info{job="kv",instance="a"}', values: 1x60}
      - {series: 'etcd_server_has_leader{job="kv",instance="a"}', values: 1x60}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="kv",instance="a"}', values: 81x60}
      - {series: 'etcd_server_quota_backend_bytes{job="kv",instance="a"}', values: 100x60}
      - {series: 'process_open_fds{job="kv",instance="a"}', values: 750x60}
      - {series: 'process_max_fds{job="kv",instance="a"}', values: 1024x60}
      - {series: 'revd_certificate_days_left{job="kv",instance="a"}', values: 29x60}
      - {series: 'revd_migration_lag_seconds{job="kv",instance="a"}', values: 0+60x60}
      - {series: 'revd_membership_blocked{job="kv",instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="RevdQuotaNearlyFull"}', value: 1}
          - {labels: '{alertname="RevdFileDescriptorsLow"}', value: 1}
          - {labels: '{alertname="RevdCertificateExpiring"}', value: 1}
          - {labels: '{alertname="RevdMigrationLagging"}', value: 1}
          - {labels: '{alertname="RevdMembershipBlocked"}', value: 1}

  - name: one member recovers from damage at once, and later another does not
    interval: 1m
    input_series:
      - {series: 'revd_data_damaged{job="kv",instance="a"}', values: 0 1 0x20}
      - {series: 'revd_data_damaged{job="kv",instance="b"}', values: 0x10 1x10}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[10m])
        eval_time: 10m
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RevdDataDamaged"}', value: 1}

  - name: an archive survives a brief outage, then fails for 45 min and continues after a gap
    interval: 1m
    input_series:
      - series: revd_archive_lag_seconds{job="kv",instance="a"}
        values: 0+60x3 4x55 0+60x45 4x70
      - {series: 'revd_archive_lag_seconds{job="kv",instance="b"}', values: 14x59}
      - {series: 'revd_archive_failing{job="kv",instance="a"}', values: 1x3 0x55 1x45 0x70}
      - {series: 'revd_archive_gaps_total{job="kv",instance="a"}', values: 0x105 1x70}
      - series: revd_archive_restorable_last_timestamp_seconds{job="kv",instance="a"}
        values: 0+60x59 3540x45 6360+60x70
      - series: revd_archive_restorable_last_timestamp_seconds{job="kv",instance="b"}
        values: 0x176
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 1h
      - expr: *firing
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="RevdArchiveLagging"}', value: 1}
          - {labels: '{alertname="RevdArchiveFailing"}', value: 1}
          - {labels: '{alertname="RevdArchiveNotRestorable"}', value: 1}
      - expr: *firing
        eval_time: 110m
        exp_samples:
          - {labels: '{alertname="RevdArchiveGap"}', value: 1}
      - expr: *firing
        eval_time: 170m

  - name: a long compaction and its backlog end, and later the backlog keeps growing
    interval: 1m
    input_series:
      - series: revd_compaction_backlog_revisions{job="kv",instance="a"}
        values: 0x10 9000+100x25 0x22 1000+1000x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[90m])
        eval_time: 90m
      - expr: *firing
        eval_time: 110m
        exp_samples:
          - {labels: '{alertname="RevdCompactionBacklogGrowing"}', value: 1}

  - name: a disk has little space for a while, then for a large database, and then for any
    interval: 1m
    input_series:
      - series: revd_disk_free_bytes{job="kv",instance="a"}
        values: 1e8x5 1e9x73 4e8x20
      - series: etcd_mvcc_db_total_size_in_bytes{job="kv",instance="a"}
        values: 3e9x29 5e9x19 1e6x50
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[30m])
        eval_time: 30m
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="RevdDiskSpaceLow"}', value: 1}
      - expr: *firing
        eval_time: 70m
      - expr: *firing
        eval_time: 95m
        exp_samples:
          - {labels: '{alertname="RevdDiskSpaceLow"}', value: 1}

  - name: clients hold much memory briefly, then for long, and later connections are closed
    interval: 1m
    input_series:
      - series: revd_client_memory_bytes{job="kv",instance="a"}
        values: 90x2 10x26 75x14 10x55
      - series: revd_client_memory_limit_bytes{job="kv",instance="a"}
        values: 100x100
      - series: revd_client_evictions_total{job="kv",instance="a"}
        values: 0x69 3x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[30m])
        eval_time: 30m
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="RevdClientMemoryShort"}', value: 1}
      - expr: *firing
        eval_time: 60m
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="RevdClientMemoryShort"}', value: 1}
