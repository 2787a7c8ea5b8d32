# Prometheus alert rules for revd. See docs/operations/monitoring.md.
#
# Scrape each cluster as one job, with any name, at least once a minute. etcd exports most of the
# same metric names, so the rules select revd's targets with revd_build_info.
groups:
  - name: revd
    rules:
      # `up` for revd's targets. A target that is down exports nothing that identifies it, so the
      # rule reads its own earlier result, and keeps the target for as long as it is down.
      - record: revd:up
        expr: |
          (up and on (job, instance) revd_build_info)
          or (up == 0 and on (job, instance) last_over_time(revd:up[3h]))

      # The second part finds a member that has never started, that service discovery has dropped,
      # or that only Prometheus can reach. It uses the leader's view, because a partitioned
      # member reports all its peers as disconnected.
      - alert: RevdMemberDown
        expr: |
          revd:up == 0
          or count by (job, Remote) (
            etcd_network_active_peers == 0
            and on (job, instance) etcd_server_is_leader == 1
            and on (job, instance) revd_build_info
          ) unless on (job) revd:up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A revd member is down or unreachable.
          description: >-
            {{ if $labels.Remote }}The leader of {{ $labels.job }} has no connection to member
            {{ $labels.Remote }}.{{ else }}Prometheus cannot scrape
            {{ $labels.instance }} of {{ $labels.job }}.{{ end }}
          runbook: docs/operations/troubleshooting.md#a-member-is-down

      # The range keeps the alert active for 1 h after service discovery has dropped all targets.
      # A learner holds no elections, so it still reports a leader after the quorum is lost.
      - alert: RevdNoQuorum
        expr: |
          count by (job) (last_over_time(revd:up[1h]))
          unless on (job) (
            etcd_server_has_leader == 1 unless on (job, instance) etcd_server_is_learner == 1
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A revd cluster has no quorum.
          description: >-
            Every voter of {{ $labels.job }} is down or has no leader. Writes and linearizable
            reads fail.
          runbook: docs/operations/troubleshooting.md#the-cluster-has-no-leader

      - alert: RevdNoLeader
        expr: |
          etcd_server_has_leader == 0
          and on (job, instance) revd_build_info
          and on (job) etcd_server_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A revd member has no leader, although its cluster has one.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} is still starting, or cannot reach the
            leader. Its clients' writes and linearizable reads fail.
          runbook: docs/operations/troubleshooting.md#the-cluster-has-no-leader

      # A fault may come and go, so any sample within the last 2 min counts.
      - alert: RevdMemberDegraded
        expr: max_over_time(revd_member_degraded[2m]) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: A revd member makes no progress, unlike the other members.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} is degraded; the cause is
            {{ $labels.cause }}. The cluster works without it, but may not survive another failure.
          runbook: docs/operations/troubleshooting.md#a-member-is-degraded

      - alert: RevdDataDamaged
        expr: revd_data_damaged == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A revd member cannot read all of its data.
          description: >-
            Some reads and all snapshots fail at {{ $labels.instance }} of {{ $labels.job }}.
            `revctl doctor` names the keys and the remedy.
          runbook: docs/operations/troubleshooting.md#corruption

      - alert: RevdMembershipBlocked
        expr: revd_membership_blocked == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Self-managed membership needs an operator.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} reports a misconfiguration or a lost
            quorum, so no member is added or replaced. Its /readyz?verbose has the reason.
          runbook: docs/operations/troubleshooting.md#self-managed-membership-is-blocked

      # Each member that has restarted accounts for one leader change.
      - alert: RevdFrequentLeaderChanges
        expr: |
          max by (job) (
            increase(etcd_server_leader_changes_seen_total[15m])
            and on (job, instance) revd_build_info
          )
          > 4 + sum by (job) (time() - process_start_time_seconds < bool 15 * 60)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader of a revd cluster changes often.
          description: >-
            {{ $labels.job }} has changed its leader {{ printf "%.0f" $value }} times in 15 min.
          runbook: docs/operations/troubleshooting.md#the-leader-changes-often

      # Streams end with an error at every shutdown, and the lock and election services report
      # ordinary results as Unknown, so neither is counted.
      - alert: RevdRequestsFailing
        expr: |
          sum by (job, instance) (rate(grpc_server_handled_total{
            grpc_type="unary", grpc_service=~"etcdserverpb.+",
            grpc_code=~"Unavailable|DeadlineExceeded|ResourceExhausted|Internal|DataLoss|Unknown"
          }[5m]))
          / sum by (job, instance) (rate(grpc_server_handled_total{
            grpc_type="unary", grpc_service=~"etcdserverpb.+"
          }[5m]))
          > 0.05
          and on (job, instance) revd_build_info
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Requests to a revd member fail.
          description: >-
            {{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} of
            {{ $labels.job }} fail with a server error.
          runbook: docs/operations/troubleshooting.md#requests-fail

      # A share rather than a count, because any leader change can interrupt a few proposals.
      - alert: RevdProposalsFailing
        expr: |
          sum by (job, instance) (rate(etcd_server_proposals_failed_total[5m]))
          / sum by (job, instance) (
            rate(etcd_server_request_duration_seconds_count{type!~"Range|ReadonlyTxn"}[5m]) > 0
          )
          > 0.05
          and on (job, instance) revd_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Raft proposals of a revd member fail.
          description: >-
            {{ $value | humanizePercentage }} of the writes through {{ $labels.instance }} of
            {{ $labels.job }} are dropped, time out or are interrupted.
          runbook: docs/operations/troubleshooting.md#requests-fail

      - alert: RevdSlowRequests
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(etcd_server_request_duration_seconds_bucket{
              type=~"Range|ReadonlyTxn|Put|DeleteRange|Txn|LeaseGrant|LeaseRevoke", success="true"
            }[5m])
          )) > 0.512
          and on (job, instance) revd_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests to a revd member are slow.
          description: >-
            The 99th percentile of request latency on {{ $labels.instance }} of {{ $labels.job }}
            is {{ $value | humanizeDuration }}.
          runbook: docs/operations/troubleshooting.md#requests-are-slow

      # The thresholds are those of `revctl doctor`.
      - alert: RevdSlowWalSync
        expr: |
          (
            histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.512
            or
            histogram_quantile(0.9, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.128
          )
          and on (job, instance) revd_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of a revd member is slow.
          description: >-
            Slow WAL syncs on {{ $labels.instance }} of {{ $labels.job }} take
            {{ $value | humanizeDuration }} or more.
          runbook: docs/operations/troubleshooting.md#requests-are-slow

      # A member probes each peer 100 times in 5 min, so the 99th percentile would be one probe.
      - alert: RevdSlowPeer
        expr: |
          histogram_quantile(0.9, rate(etcd_network_peer_round_trip_time_seconds_bucket[5m])) > 0.2
          and on (job, instance) revd_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The round-trip time between two revd members is high.
          description: >-
            The 90th percentile of the round-trip time from {{ $labels.instance }} of
            {{ $labels.job }} to member {{ $labels.To }} is {{ $value | humanizeDuration }}.
          runbook: docs/operations/troubleshooting.md#requests-are-slow

      - alert: RevdCompactionBacklogGrowing
        expr: |
          min_over_time(revd_compaction_backlog_revisions[15m])
          > (min_over_time(revd_compaction_backlog_revisions[15m] offset 15m) > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A revd member removes compacted records more slowly than they accumulate.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} has not caught up with compaction for 40
            minutes, and is {{ $value | humanize }} revisions behind.
          runbook: docs/operations/troubleshooting.md#the-database-is-full

      - alert: RevdQuotaNearlyFull
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
          and on (job, instance) revd_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The database of a revd member is near its quota.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of
            its quota. At 100%, the cluster rejects puts.
          runbook: docs/operations/troubleshooting.md#the-database-is-full

      # The disk can be full before the quota is reached, and a larger database grows faster.
      - alert: RevdDiskSpaceLow
        expr: |
          revd_disk_free_bytes < 500 * 1000 * 1000
          or revd_disk_free_bytes < on (job, instance) etcd_mvcc_db_total_size_in_bytes / 4
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of a revd member is nearly full.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} has {{ $value | humanize }}B of free disk
            space.
          runbook: docs/operations/troubleshooting.md#the-database-is-full

      - alert: RevdClientMemoryShort
        expr: |
          revd_client_memory_bytes / (revd_client_memory_limit_bytes > 0) > 0.7
          or increase(revd_client_evictions_total[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A revd member is short of memory for its clients.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} closes stalled or idle connections, or soon
            will.
          runbook: docs/operations/troubleshooting.md#requests-fail

      - alert: RevdNoSpaceAlarm
        expr: |
          max by (job, server_id) (
            etcd_debugging_server_alarms{alarm_type="NOSPACE"} > 0
            and on (job, instance) revd_build_info
          )
        labels: {severity: critical}
        annotations:
          summary: A revd cluster has a NOSPACE alarm.
          description: >-
            Member {{ $labels.server_id }} of {{ $labels.job }} is out of quota or disk space. The
            cluster rejects puts and lease grants.
          runbook: docs/operations/troubleshooting.md#the-database-is-full

      - alert: RevdCorruptAlarm
        expr: |
          max by (job) (
            etcd_debugging_server_alarms{alarm_type="CORRUPT"} > 0
            and on (job, instance) revd_build_info
          )
        labels: {severity: critical}
        annotations:
          summary: A revd cluster has a CORRUPT alarm.
          description: >-
            The members of {{ $labels.job }} have diverged. The cluster rejects changes to keys and
            leases.
          runbook: docs/operations/troubleshooting.md#corruption

      # revd keeps 150 file descriptors for its own use.
      - alert: RevdFileDescriptorsLow
        expr: |
          process_open_fds > 0.8 * (process_max_fds - 150)
          and on (job, instance) revd_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A revd member is near its file descriptor limit.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} has {{ $value }} open file descriptors. At
            the limit, new connections wait.
          runbook: docs/operations/troubleshooting.md#too-many-connections

      # Lower the threshold if your certificates are renewed with fewer than 30 days left.
      - alert: RevdCertificateExpiring
        expr: revd_certificate_days_left < 30
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A certificate of a revd member expires soon, or has expired.
          description: >-
            {{ $labels.file }} on {{ $labels.instance }} of {{ $labels.job }} has {{ $value }} days
            left.
          runbook: docs/operations/troubleshooting.md#tls-and-authentication-errors

      - alert: RevdMixedVersions
        expr: count by (job) (count by (job, version) (revd_member_info{version!="unknown"})) > 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: The members of a revd cluster run different versions.
          description: >-
            {{ $labels.job }} runs {{ $value }} versions of revd, and has only the features of the
            oldest.
          runbook: docs/operations/troubleshooting.md#members-run-different-versions

      - alert: RevdMigrationLagging
        expr: revd_migration_lag_seconds > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A live migration lags behind its source cluster.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} was last caught up with the source cluster
            {{ $value | humanizeDuration }} ago.
          runbook: docs/operations/troubleshooting.md#a-live-migration-lags

      - alert: RevdArchiveLagging
        expr: revd_archive_lag_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The archive of a revd cluster lags.
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} has changes from
            {{ $value | humanizeDuration }} ago that it does not know to be archived.
          runbook: docs/operations/troubleshooting.md#the-archive-lags-or-fails

      - alert: RevdArchiveFailing
        expr: revd_archive_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A revd member cannot use its archive.
          description: The log of {{ $labels.instance }} of {{ $labels.job }} has the cause.
          runbook: docs/operations/troubleshooting.md#the-archive-lags-or-fails

      - alert: RevdArchiveGap
        expr: sum by (job) (increase(revd_archive_gaps_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: The archive of a revd cluster has a new gap.
          description: Some past states of {{ $labels.job }} cannot be restored.
          runbook: docs/operations/troubleshooting.md#the-archive-lags-or-fails

      # Members other than the writer report 0, and so does a writer without a base.
      - alert: RevdArchiveNotRestorable
        expr: time() - max by (job) (revd_archive_restorable_last_timestamp_seconds) > 300
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: No recent state of a revd cluster can be restored from its archive.
          description: The archive of {{ $labels.job }} lacks a base, or has stopped growing.
          runbook: docs/operations/troubleshooting.md#the-archive-lags-or-fails
