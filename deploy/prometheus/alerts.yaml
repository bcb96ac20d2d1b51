# Alerts on the metrics of the nodes (docs/reference/metrics.md). The scrape job must be named placement-center.
# The limit of 5,000 entries is the lag at which /readyz fails.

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
          description: "Prometheus has no job named placement-center, or the job has no targets, so no other alert can fire."

      - alert: PlacementCenterNodeDown
        expr: up{job="placement-center"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not scraped"
          description: "The process, its machine or the network is down. If its data is lost, see docs/database/running.md, Lose a disk, or for a node with an id docs/operate/nodes-with-ids.md, Replace a node."

      - alert: PlacementCenterQuorumAtRisk
        expr: sum by (job) (up{job="placement-center"}) <= floor(count by (job) (up{job="placement-center"}) / 2) + 1 and count by (job) (up{job="placement-center"}) > sum by (job) (up{job="placement-center"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "One more failure stops all writes"
          description: "{{ $value }} nodes are left. Recover the others before you restart any node."

      # Such a voter is usually no longer scraped, so the two alerts above miss it. Several nodes report it, and share one alert.
      - alert: PlacementCenterUnlistedVoter
        expr: max by (job, voter, address) (raftnode_server_unlisted_voter_silent{job="placement-center"}) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Voter {{ $labels.voter }} at {{ $labels.address }} does not respond, and is not in a node's addresses"
          description: "It still counts towards the majority. If it should stay a member, start it, and add its address to every list. Only if it is gone for good, run `raft-node member remove {{ $labels.voter }}`. See docs/operate/members.md, A voter that is not listed."

      - alert: PlacementCenterNoLeader
        expr: max by (job) (raftnode_server_has_leader{job="placement-center"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The cluster has no leader and accepts no writes"
          description: "A majority of the voters is down or disconnected. If it is permanently lost, see docs/operate/recovery.md."

      - alert: PlacementCenterNodeWithoutLeader
        expr: raftnode_server_has_leader{job="placement-center"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          description: "The node is partitioned from the others, or was removed from the cluster."

      - alert: PlacementCenterGroupsWithoutLeader
        expr: raftnode_groups_without_leader{job="placement-center"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows no leader for {{ $value }} groups"
          description: "These groups have lost their majority, or this node is partitioned from it. Run raft-node doctor."

      - alert: PlacementCenterGroupsFailed
        expr: raftnode_groups{job="placement-center",state="failed"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} groups have failed on {{ $labels.instance }}"
          description: "These replicas do not vote, and do not recover automatically. Run raft-node doctor for the cause and the remedy."

      - alert: PlacementCenterLeaderChanges
        expr: increase(raftnode_server_leader_changes_seen_total{job="placement-center"}[1h]) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes within an hour"
          description: "Run raft-node doctor --metrics to check the disk, the event loop and the network between the nodes."

      - alert: PlacementCenterNodeFailed
        expr: raftnode_server_running{job="placement-center"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has failed or is stuck while stopping"
          description: "The log line `the node has failed permanently` gives the cause."

      - alert: PlacementCenterCertificateExpires
        expr: raftnode_tls_certificate_expiry_timestamp_seconds{job="placement-center"} - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the TLS file {{ $labels.file }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the file. The node loads it without a restart. After it has expired, new connections fail."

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
          description: "The default election timeout is one second, so leadership is unstable with this disk."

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
          description: "The node drops new connections when it runs out of file descriptors. Raise the limit (LimitNOFILE)."

      - alert: PlacementCenterApplyLag
        expr: raftnode_server_proposals_committed_total{job="placement-center"} - raftnode_server_proposals_applied_total{job="placement-center"} > 5000
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has yet to apply {{ $value | humanize }} entries"
          description: "The node is not ready. Its reads are slow or return stale values."

      # Nodes are scraped at different times, so each is compared with older samples. The offset must exceed the scrape interval.
      - alert: PlacementCenterReplicationLag
        expr: max by (job) (raftnode_server_proposals_committed_total{job="placement-center"} offset 90s) - on (job) group_right () raftnode_server_proposals_committed_total{job="placement-center"} > 5000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is at least {{ $value | humanize }} entries behind the others"
          description: "The disk, the CPU or the network of this node cannot keep up with the writes."

      - alert: PlacementCenterImpaired
        expr: raftnode_server_impaired{job="placement-center"} == 1 or raftnode_groups_impaired{job="placement-center"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} runs but cannot serve"
          description: "Its state machine or disk hangs, or its state is lost. See docs/operate/troubleshooting.md, A node that cannot serve."

      - alert: PlacementCenterStuck
        expr: raftnode_server_stuck{job="placement-center",cause!="impaired"} == 1 or raftnode_groups_stuck{job="placement-center",cause!="impaired"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is stuck: {{ $labels.cause }}"
          description: "No leader confirms its reads (unconfirmed), or it does not apply committed entries (notApplying). Run raft-node doctor."

      - alert: PlacementCenterOneWayLink
        expr: raftnode_network_one_way_peers{job="placement-center"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} hears from {{ $value }} nodes that it cannot reach"
          description: "Its outgoing connections fail. Run raft-node doctor, which names these nodes."

      - alert: PlacementCenterDiverged
        expr: raftnode_server_diverged{job="placement-center"} == 1 or raftnode_groups_diverged{job="placement-center"} > 0
        labels:
          severity: critical
        annotations:
          summary: "The state of {{ $labels.instance }} differs from that of other members"
          description: "Clients may have read wrong data. Run `raft-node state diff`. See docs/operate/diverged-replicas.md."

      - alert: PlacementCenterOutOfSpace
        expr: raftnode_server_out_of_space{job="placement-center"} == 1 and on (job, instance) (raftnode_server_is_leader{job="placement-center"} == 1 or raftnode_groups_led{job="placement-center"} > 0)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} leads and refuses writes: its log or its disk is full"
          description: "Less than min-free-bytes is free on its disk, or its log holds more than log-quota-bytes, and no other node with free space has taken over. See docs/operate/disks.md, Full disk."

      - alert: PlacementCenterSpaceLow
        expr: raftnode_server_out_of_space{job="placement-center"} == 1 or raftnode_disk_free_size_bytes{job="placement-center"} < 4 * raftnode_disk_min_free_size_bytes{job="placement-center"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is running out of disk space"
          description: "Free disk space. A full leader refuses writes, and a full follower stops replicating. See docs/operate/disks.md, Full disk."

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
          description: "That node cannot catch up. Check its disk, its log and the network between the two."

      - alert: PlacementCenterSnapshotsNotMade
        expr: increase(raftnode_snap_failures_total{job="placement-center"}[30m]) > 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot create snapshots"
          description: "A node that needs one cannot catch up, and backups fail. The log gives the cause, which is usually a full disk."

      - alert: PlacementCenterTokensUnreadable
        expr: raftnode_access_reload_failing{job="placement-center"} == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reload its token file"
          description: "The node adds no token, and refuses those that the file lacks. Its log gives the cause."

      - alert: PlacementCenterCommandsRefused
        expr: rate(raftnode_server_proposals_refused_total{job="placement-center"}[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} commands a second"
          description: "The cluster is offered more writes than it can apply. See docs/operate/overload.md."

      # Every replica reports the backfills of its database, so the nodes share one alert.
      - alert: PlacementCenterBackfillPaused
        expr: max by (job) (raftnode_database_tasks{job="placement-center",kind="backfill",state="paused"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A backfill is paused, and later ones wait for it"
          description: "It throws for one row. Run `raft-node doctor` to see the row and the error, and correct the row or the backfill."

      - alert: PlacementCenterIndexBlocked
        expr: max by (job, state) (raftnode_database_tasks{job="placement-center",kind="index",state=~"paused|waiting"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "An index is {{ $labels.state }}, so its values may not be unique, or its readers wait"
          description: "Two rows have the same values, or a member is down or runs an older raft-node. Run `raft-node doctor` to see which."

      - alert: PlacementCenterLeaderTaskFailing
        expr: raftnode_machine_leader_tasks_failing{job="placement-center"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} whileLeader tasks keep failing on {{ $labels.instance }}"
          description: "The node restarts them, and its log has the error. If only this node has the problem, transfer leadership."
