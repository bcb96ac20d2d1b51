# Alerts on what the nodes count (docs/metrics.md). The job that scrapes them is to be called placement-center.
# Where limits stem from the node: 5,000 entries is where /readyz says no.

groups:
  - name: placement-center
    rules:
      - alert: PlacementCenterNotScraped
        expr: absent(up{job="placement-center"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No node is scraped"
          description: "Prometheus has no job placement-center, or finds no node for it: none of the other alerts can fire."

      - alert: PlacementCenterNodeDown
        expr: up{job="placement-center"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not scraped"
          description: "The process or its machine is down, or the network to it. If the machine is lost for good: docs/operations.md, Replace a node."

      - alert: PlacementCenterQuorumAtRisk
        expr: sum by (job) (up{job="placement-center"}) <= floor(count by (job) (up{job="placement-center"}) / 2) + 1 and count by (job) (up{job="placement-center"}) > sum by (job) (up{job="placement-center"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "One more failure stops all writes"
          description: "{{ $value }} nodes are left. Bring the others back before anything else is restarted."

      - alert: PlacementCenterNoLeader
        expr: max by (job) (raftnode_server_has_leader{job="placement-center"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No node knows a leader: nothing can be written"
          description: "A majority of the voters does not run or does not hear each other. If it is lost for good: docs/operations.md, Lost quorum."

      - alert: PlacementCenterNodeWithoutLeader
        expr: raftnode_server_has_leader{job="placement-center"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: "It is cut off from the others, or was removed from the cluster."

      - alert: PlacementCenterLeaderChanges
        expr: increase(raftnode_server_leader_changes_seen_total{job="placement-center"}[1h]) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes within an hour"
          description: "Look at the disk, the event loop and the network between the nodes: placement-center doctor --metrics says which."

      - alert: PlacementCenterNodeFailed
        expr: raftnode_server_running{job="placement-center"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has failed or does not finish stopping"
          description: "Its log says why, in the line `the node has failed for good`."

      - alert: PlacementCenterCertificateExpires
        expr: raftnode_tls_certificate_expiry_timestamp_seconds{job="placement-center"} - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the TLS file {{ $labels.file }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the file: the node loads the new one without a restart. Once it has expired, no connection can be made."

      - alert: PlacementCenterSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(raftnode_disk_wal_fsync_duration_seconds_bucket{job="placement-center"}[5m]))) > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of writes to the log is {{ $value | humanizeDuration }}"
          description: "Every write waits for this disk. Above 10 ms the disk is too slow, shared with other programs, or nearly full."

      - alert: PlacementCenterVerySlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(raftnode_disk_wal_fsync_duration_seconds_bucket{job="placement-center"}[5m]))) > 0.5
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of writes to the log is {{ $value | humanizeDuration }}"
          description: "Elections begin after a second with the default tick: leadership is not stable with such a disk."

      - alert: PlacementCenterSlowEventLoop
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(raftnode_process_event_loop_delay_seconds_bucket{job="placement-center"}[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: timers are {{ $value | humanizeDuration }} late"
          description: "The process gets too little CPU, or its machine swaps."

      - alert: PlacementCenterFewFileDescriptors
        expr: process_open_fds{job="placement-center"} / process_max_fds{job="placement-center"} > 0.9
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its file descriptors in use"
          description: "Without one left it drops every new connection: raise the limit (LimitNOFILE)."

      - alert: PlacementCenterApplyLag
        expr: raftnode_server_proposals_committed_total{job="placement-center"} - raftnode_server_proposals_applied_total{job="placement-center"} > 5000
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has yet to apply {{ $value | humanize }} entries"
          description: "It is not ready, and answers reads late or with old values."

      - alert: PlacementCenterReplicationLag
        expr: max by (job) (raftnode_server_proposals_committed_total{job="placement-center"}) - on (job) group_right () raftnode_server_proposals_committed_total{job="placement-center"} > 5000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} entries behind the others"
          description: "Its disk, its CPU or the network to it is slower than what is written."

      - alert: PlacementCenterImpaired
        expr: raftnode_server_impaired{job="placement-center"} == 1 or raftnode_groups_impaired{job="placement-center"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} runs but cannot serve"
          description: "Its state machine or disk hangs, or its state is lost: docs/operations.md, A node that cannot serve."

      - alert: PlacementCenterOutOfSpace
        expr: raftnode_server_out_of_space{job="placement-center"} == 1 and on (job, instance) (raftnode_server_is_leader{job="placement-center"} == 1 or raftnode_groups_led{job="placement-center"} > 0)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} leads and refuses writes: its log or its disk is full"
          description: "Less than min-free-bytes is free on its disk, or its log holds more than log-quota-bytes, and no other node with free space has taken over: docs/operations.md, Full disk."

      - alert: PlacementCenterSpaceLow
        expr: raftnode_server_out_of_space{job="placement-center"} == 1 or raftnode_disk_free_size_bytes{job="placement-center"} < 4 * raftnode_disk_min_free_size_bytes{job="placement-center"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is running out of disk space"
          description: "Free disk space before it refuses writes, or, if it does not lead, before it cannot follow any more: docs/operations.md, Full disk."

      - alert: PlacementCenterLogNearQuota
        expr: raftnode_disk_log_in_use_size_bytes{job="placement-center"} > 0.8 * raftnode_disk_log_quota_size_bytes{job="placement-center"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the log holds {{ $value | humanize1024 }}B of its quota"
          description: "The log is not compacted in time, or its entries are very large. Beyond the quota, writes are refused."

      - alert: PlacementCenterSnapshotsFail
        expr: increase(raftnode_network_snapshot_send_failures_total{job="placement-center"}[30m]) > 3
        labels:
          severity: warning
        annotations:
          summary: "Snapshots of {{ $labels.instance }} do not reach node {{ $labels.To }}"
          description: "That node cannot catch up: look at its disk, its log and the network between the two."

      - alert: PlacementCenterSnapshotsNotMade
        expr: increase(raftnode_snap_failures_total{job="placement-center"}[30m]) > 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot create snapshots"
          description: "A node that needs one cannot catch up, and backups fail. Its log says why: mostly the disk is full."

      - alert: PlacementCenterTokensUnreadable
        expr: raftnode_access_reload_failing{job="placement-center"} == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use its changed file of tokens"
          description: "What it held before stays in force: tokens that were added or withdrawn since do not count there. The node's log says what is wrong."
