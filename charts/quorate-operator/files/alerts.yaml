# The alerting rules; docs/kubernetes/monitoring.md describes them. Those that begin with "etcd" have the names and severities of
# etcd-mixin. templates/prometheusrule.yaml replaces MEMBERS and OPERATOR with label matchers.
#
# A new rule needs a row in docs/kubernetes/monitoring.md, and a test that causes its fault (tests/kubetest/tests/operator/monitoring.rs).
groups:
  - name: quorate-members
    rules:
      # A member without a running Pod is no target, so its peers report it.
      - alert: etcdMembersDown
        expr: |-
          count by (namespace, quorate_dev_cluster) (up{MEMBERS} == 0)
          or count by (namespace, quorate_dev_cluster) (
            max by (namespace, quorate_dev_cluster, Remote) (etcd_network_active_peers{MEMBERS}) == 0
          )
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: A member is down.
          description: 'Members of {{ $labels.namespace }}/{{ $labels.quorate_dev_cluster }} that Prometheus or the other members do not reach: {{ $value }}. Run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.quorate_dev_cluster }}`.'
      # The peers include learners. A leader shows that the missing members are not needed.
      - alert: etcdInsufficientMembers
        expr: |-
          sum by (namespace, quorate_dev_cluster) (up{MEMBERS}) <= (
            max by (namespace, quorate_dev_cluster) (count without (Remote) (etcd_network_active_peers{MEMBERS})) + 1
            or count by (namespace, quorate_dev_cluster) (up{MEMBERS})
          ) / 2
          unless on (namespace, quorate_dev_cluster) etcd_server_is_leader{MEMBERS} == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Too few members run for a quorum.
          description: 'Members of {{ $labels.namespace }}/{{ $labels.quorate_dev_cluster }} that run: {{ $value }}. Run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.quorate_dev_cluster }}`.'
      - alert: etcdNoLeader
        expr: etcd_server_has_leader{MEMBERS} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member has no leader.
          description: '{{ $labels.namespace }}/{{ $labels.pod }} has no leader and serves no writes. Check the other members and port 2380.'
      - alert: etcdHighNumberOfLeaderChanges
        expr: max by (namespace, quorate_dev_cluster) (increase(etcd_server_leader_changes_seen_total{MEMBERS}[15m])) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader changes often.
          description: 'The leader of {{ $labels.namespace }}/{{ $labels.quorate_dev_cluster }} has changed {{ $value | printf "%.0f" }} times in 15 minutes. Check disks, CPU limits and the network.'
      # Streams are left out, because they also end with an error when their client disconnects.
      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: |-
          sum by (namespace, quorate_dev_cluster, pod, grpc_method) (rate(grpc_server_handled_total{MEMBERS, grpc_type="unary",
            grpc_code=~"DataLoss|DeadlineExceeded|FailedPrecondition|Internal|ResourceExhausted|Unavailable|Unknown"}[5m]))
          / sum by (namespace, quorate_dev_cluster, pod, grpc_method) (rate(grpc_server_handled_total{MEMBERS, grpc_type="unary"}[5m]))
          > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests fail.
          description: '{{ $value | humanizePercentage }} of the {{ $labels.grpc_method }} requests to {{ $labels.namespace }}/{{ $labels.pod }} fail. The dashboard shows the codes.'
      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: |-
          sum by (namespace, quorate_dev_cluster, pod, grpc_method) (rate(grpc_server_handled_total{MEMBERS, grpc_type="unary",
            grpc_code=~"DataLoss|DeadlineExceeded|FailedPrecondition|Internal|ResourceExhausted|Unavailable|Unknown"}[5m]))
          / sum by (namespace, quorate_dev_cluster, pod, grpc_method) (rate(grpc_server_handled_total{MEMBERS, grpc_type="unary"}[5m]))
          > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Requests fail.
          description: '{{ $value | humanizePercentage }} of the {{ $labels.grpc_method }} requests to {{ $labels.namespace }}/{{ $labels.pod }} fail. The dashboard shows the codes.'
      # Unlike grpc_server_handling_seconds, this metric does not need --metrics=extensive.
      - alert: etcdGRPCRequestsSlow
        expr: |-
          histogram_quantile(0.99, sum by (namespace, quorate_dev_cluster, pod, type, le) (
            rate(etcd_server_request_duration_seconds_bucket{MEMBERS, type=~".*(Range|Put|Txn|Lease).*"}[5m])
          )) > 0.15
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Requests are slow.
          description: 'The 99th percentile of {{ $labels.type }} requests to {{ $labels.namespace }}/{{ $labels.pod }} is {{ $value | humanizeDuration }}. Check the disks, and look for large ranges in its log.'
      - alert: etcdMemberCommunicationSlow
        expr: |-
          histogram_quantile(0.99, sum by (namespace, quorate_dev_cluster, pod, To, le) (
            rate(etcd_network_peer_round_trip_time_seconds_bucket{MEMBERS}[5m])
          )) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A peer responds slowly.
          description: 'The 99th percentile of the round trips from {{ $labels.namespace }}/{{ $labels.pod }} to member {{ $labels.To }} is {{ $value | humanizeDuration }}. Check the network and CPU limits.'
      - alert: etcdHighNumberOfFailedProposals
        expr: rate(etcd_server_proposals_failed_total{MEMBERS}[15m]) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Proposals fail.
          description: '{{ $value | humanize }} proposals per second fail on {{ $labels.namespace }}/{{ $labels.pod }}. Check the quorum and the disks.'
      - alert: etcdHighFsyncDurations
        expr: |-
          histogram_quantile(0.99, sum by (namespace, quorate_dev_cluster, pod, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{MEMBERS}[5m])
          )) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Syncs of the log are slow.
          description: 'The 99th percentile of the log syncs of {{ $labels.namespace }}/{{ $labels.pod }} is {{ $value | humanizeDuration }}. Check its disk.'
      - alert: etcdHighFsyncDurations
        expr: |-
          histogram_quantile(0.99, sum by (namespace, quorate_dev_cluster, pod, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{MEMBERS}[5m])
          )) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Syncs of the log are slow.
          description: 'The 99th percentile of the log syncs of {{ $labels.namespace }}/{{ $labels.pod }} is {{ $value | humanizeDuration }}. Check its disk.'
      - alert: etcdHighCommitDurations
        expr: |-
          histogram_quantile(0.99, sum by (namespace, quorate_dev_cluster, pod, le) (
            rate(etcd_disk_backend_commit_duration_seconds_bucket{MEMBERS}[5m])
          )) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Commits of the database are slow.
          description: 'The 99th percentile of the database commits of {{ $labels.namespace }}/{{ $labels.pod }} is {{ $value | humanizeDuration }}. Check its disk.'
      - alert: etcdDatabaseQuotaLowSpace
        expr: etcd_mvcc_db_total_size_in_bytes{MEMBERS} / etcd_server_quota_backend_bytes{MEMBERS} > 0.95
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A database is almost full.
          description: 'The database of {{ $labels.namespace }}/{{ $labels.pod }} has {{ $value | humanizePercentage }} of its quota. Compact and defragment it, or raise spec.options.quotaBackendBytes.'
      - alert: etcdExcessiveDatabaseGrowth
        expr: |-
          predict_linear(etcd_mvcc_db_total_size_in_bytes{MEMBERS}[4h], 4 * 3600)
          > etcd_server_quota_backend_bytes{MEMBERS}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A database grows fast.
          description: 'At its current rate, the database of {{ $labels.namespace }}/{{ $labels.pod }} reaches its quota within four hours. Check spec.options.autoCompaction and the clients.'
      - alert: QuorateHistoryFillsDatabase
        expr: quorate_history_full_seconds{MEMBERS} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Nothing compacts a database that old revisions fill.
          description: 'Old revisions will fill the database of {{ $labels.namespace }}/{{ $labels.pod }} in {{ $value | humanizeDuration }}. Set spec.options.autoCompaction.'
      - alert: QuoratePrefixFillsDatabase
        expr: max by (namespace, quorate_dev_cluster, prefix) (quorate_prefix_stage{MEMBERS}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: One prefix fills a database or its budget.
          description: 'The prefix {{ $labels.prefix }} fills the database of {{ $labels.namespace }}/{{ $labels.quorate_dev_cluster }} or its budget, and its new keys are refused now or soon. Find its client with `kubectl quorate console -n {{ $labels.namespace }} {{ $labels.quorate_dev_cluster }}`.'
      - alert: etcdDatabaseHighFragmentationRatio
        expr: |-
          etcd_mvcc_db_total_size_in_use_in_bytes{MEMBERS} / etcd_mvcc_db_total_size_in_bytes{MEMBERS} < 0.5
          and etcd_mvcc_db_total_size_in_bytes{MEMBERS} > etcd_server_quota_backend_bytes{MEMBERS} / 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A database is mostly free space.
          description: 'Only {{ $value | humanizePercentage }} of the database of {{ $labels.namespace }}/{{ $labels.pod }} is in use. The member defragments by itself, but needs room for a copy on its volume, and waits up to eight hours if the file keeps growing back. If spec.options.autoDefrag is false, run `etcdctl defrag`.'
      - alert: QuorateAlarmRaised
        expr: max by (namespace, quorate_dev_cluster, alarm_type) (etcd_debugging_server_alarms{MEMBERS}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: An alarm blocks writes.
          description: '{{ $labels.namespace }}/{{ $labels.quorate_dev_cluster }} has the alarm {{ $labels.alarm_type }}. Run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.quorate_dev_cluster }}`.'
      # The next steps are those of node/crates/health/src/cause.rs; a test compares them.
      - alert: QuorateMemberUnhealthy
        expr: quorate_health_finding{MEMBERS, cause=~"DiskHangs|DiskFails|DiskSlow|Damaged|Diverged|CutOff|FallsBehind|Unstable"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A member runs, but the quorum cannot rely on it.
          description: |-
            {{ $labels.namespace }}/{{ $labels.pod }} reports {{ $labels.cause }}:
            {{- if eq $labels.cause "DiskHangs" }} repair or replace the disk, and restart or remove no other member meanwhile.
            {{- else if eq $labels.cause "DiskFails" }} free space on the disk, or repair it.
            {{- else if eq $labels.cause "DiskSlow" }} find out what else uses the disk, or move the member to a faster one.
            {{- else if eq $labels.cause "Damaged" }} it repairs itself from any intact member; if this lasts, its log has the reason and the damaged keys.
            {{- else if eq $labels.cause "Diverged" }} compare the keys of the members before you replace one, because the majority can be wrong.
            {{- else if eq $labels.cause "CutOff" }} check the network and the firewall between this member and the others.
            {{- else if eq $labels.cause "FallsBehind" }} check the disk and the CPU of this member, and whether large packets from the leader reach it.
            {{- else if eq $labels.cause "Unstable" }} find the cause of the earlier outages in the member's log; it returns by itself.
            {{- end }} For details, run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.quorate_dev_cluster }}`.
      - alert: QuorateMemberWarning
        expr: quorate_health_finding{MEMBERS, cause=~"Repaired|PacketLoss|CpuThrottled|FilesUsedUp|ClockDiffers|LogBlocked|ColdReads|Overloaded"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A member reports something that may become a fault.
          description: |-
            {{ $labels.namespace }}/{{ $labels.pod }} reports {{ $labels.cause }}:
            {{- if eq $labels.cause "Repaired" }} check the disk and the memory of this machine, then delete that file.
            {{- else if eq $labels.cause "PacketLoss" }} check the links, the MTU and the firewall between the members.
            {{- else if eq $labels.cause "CpuThrottled" }} raise or remove the CPU limit of the member, or reduce its load.
            {{- else if eq $labels.cause "FilesUsedUp" }} find the client that leaks connections with `ss -tn` at the member, or raise the limit of open files.
            {{- else if eq $labels.cause "ClockDiffers" }} synchronize the clocks of the machines.
            {{- else if eq $labels.cause "LogBlocked" }} check the program or the disk that receives the member's log.
            {{- else if eq $labels.cause "ColdReads" }} give the member enough memory for its database, or a faster disk.
            {{- else if eq $labels.cause "Overloaded" }} find the client that causes the load with `quorate top`, or give the members more resources.
            {{- end }} For details, run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.quorate_dev_cluster }}`.
      # It also finds a member that returns too often for QuorateMemberUnhealthy.
      - alert: QuorateMemberWithdraws
        expr: avg_over_time(quorate_withdrawn{MEMBERS}[15m]) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member sends its clients to the others.
          description: '{{ $labels.namespace }}/{{ $labels.pod }} was out of service for {{ $value | humanizePercentage }} of 15 minutes. The dashboard and its log have the causes.'
      - alert: QuorateNothingCommits
        expr: max by (namespace, quorate_dev_cluster) (quorate_health_finding{MEMBERS, cause="NothingCommits"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No write commits, although there is a leader.
          description: '{{ $labels.namespace }}/{{ $labels.quorate_dev_cluster }} serves no writes: check the disks of all members, and whether large packets pass between them.'
  - name: quorate-operator
    rules:
      # A hibernated cluster is not available, but ready.
      - alert: QuorateClusterUnavailable
        expr: |-
          max by (namespace, cluster) (quorate_operator_cluster_available{OPERATOR}) == 0
          and max by (namespace, cluster) (quorate_operator_cluster_ready{OPERATOR}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A cluster has no quorum.
          description: 'The operator reaches no quorum of {{ $labels.namespace }}/{{ $labels.cluster }}. Run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.cluster }}`.'
      - alert: QuorateClusterNotReady
        expr: max by (namespace, cluster) (quorate_operator_cluster_ready{OPERATOR}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A cluster does not reach the state of its spec.
          description: '{{ $labels.namespace }}/{{ $labels.cluster }} is not ready. Run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.cluster }}`.'
      - alert: QuorateClusterStalled
        expr: max by (namespace, cluster, reason) (quorate_operator_cluster_stalled{OPERATOR})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A cluster needs a person.
          description: '{{ $labels.namespace }}/{{ $labels.cluster }} is stalled with the reason {{ $labels.reason }}. Run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.cluster }}`.'
      - alert: QuorateClusterBlocked
        expr: max by (namespace, cluster, reason) (quorate_operator_cluster_blocked{OPERATOR})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A step of the operator is unsafe or fails.
          description: 'The next step for {{ $labels.namespace }}/{{ $labels.cluster }} is blocked with the reason {{ $labels.reason }}. Run `kubectl quorate status -n {{ $labels.namespace }} {{ $labels.cluster }}`.'
      # The operator and cert-manager renew a certificate when a third of its lifetime is left.
      - alert: QuorateCertificateExpiresSoon
        expr: |-
          quorate_operator_certificate_not_after_timestamp_seconds{OPERATOR} - time() < clamp_max((
            quorate_operator_certificate_not_after_timestamp_seconds{OPERATOR}
            - quorate_operator_certificate_not_before_timestamp_seconds{OPERATOR}
          ) / 5, 30 * 86400)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A certificate was not renewed.
          description: 'The certificate in the Secret {{ $labels.namespace }}/{{ $labels.secret }} expires in {{ $value | humanizeDuration }}. Renew its source, and check that {{ $labels.cluster }} is not paused. If its status.tls has a date, restart its clients before it.'
      # Without the reason, so that a change of it does not restart the time.
      - alert: QuorateBackupFailing
        expr: max without (reason) (quorate_operator_backup_schedule_failing{OPERATOR}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A backup has failed or is overdue, or the archive of revisions is behind.
          description: 'The schedule {{ $labels.schedule }} does not protect {{ $labels.namespace }}/{{ $labels.cluster }}. Run `kubectl describe qbs -n {{ $labels.namespace }} {{ $labels.schedule }}`.'
      - alert: QuorateOperatorErrors
        expr: increase(quorate_operator_reconcile_errors_total{OPERATOR}[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The operator fails repeatedly.
          description: 'Reconciles or actions of {{ $labels.namespace }}/{{ $labels.pod }} fail. Its log has the errors.'
      - alert: QuorateOperatorDown
        expr: |-
          absent(quorate_operator_leader{OPERATOR})
          or max by (quorate_dev_operator) (quorate_operator_leader{OPERATOR}) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: No operator acts.
          description: 'No Pod of the operator {{ $labels.quorate_dev_operator }} runs and holds a lease. Deleted Pods of members are not created again. Check its Deployment.'
