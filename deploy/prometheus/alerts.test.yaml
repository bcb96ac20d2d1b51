# Tests the rules against a healthy cluster and several unhealthy ones:
#   promtool test rules deploy/prometheus/alerts.test.yaml

rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: no alert fires for a healthy cluster
    interval: 1m
    input_series:
      - { series: 'up{job="placement-center",instance="a"}', values: "1x60" }
      - { series: 'up{job="placement-center",instance="b"}', values: "1x60" }
      - { series: 'up{job="placement-center",instance="c"}', values: "1x60" }
      - { series: 'raftnode_server_has_leader{job="placement-center",instance="a"}', values: "1x60" }
      - { series: 'raftnode_server_running{job="placement-center",instance="a"}', values: "1x60" }
      - { series: 'raftnode_server_out_of_space{job="placement-center",instance="a"}', values: "0x60" }
      # There are two elections, and one write per second that takes less than 2 ms.
      - series: 'raftnode_server_leader_changes_seen_total{job="placement-center",instance="a"}'
        values: "1x29 3x30"
      - series: 'raftnode_disk_wal_fsync_duration_seconds_bucket{job="placement-center",instance="a",le="0.002"}'
        values: "0+60x60"
      - series: 'raftnode_disk_wal_fsync_duration_seconds_bucket{job="placement-center",instance="a",le="+Inf"}'
        values: "0+60x60"
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 1h, exp_samples: [] }

  - name: one node of three is down, and another is partitioned
    interval: 1m
    input_series:
      - { series: 'up{job="placement-center",instance="a"}', values: "1x5" }
      - { series: 'up{job="placement-center",instance="b"}', values: "1x5" }
      - { series: 'up{job="placement-center",instance="c"}', values: "0x5" }
      - { series: 'raftnode_server_has_leader{job="placement-center",instance="a"}', values: "1x5" }
      - { series: 'raftnode_server_has_leader{job="placement-center",instance="b"}', values: "0x5" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="PlacementCenterNodeDown",instance="c"}', value: 1 }
          - { labels: '{alertname="PlacementCenterNodeWithoutLeader",instance="b"}', value: 1 }
          - { labels: '{alertname="PlacementCenterQuorumAtRisk"}', value: 1 }

  - name: two nodes report a voter that is gone, and one reports a voter that restarts
    interval: 1m
    input_series:
      - series: 'raftnode_server_unlisted_voter_silent{job="placement-center",instance="a",voter="4",address="d:1"}'
        values: "1x4"
      - series: 'raftnode_server_unlisted_voter_silent{job="placement-center",instance="b",voter="4",address="d:1"}'
        values: "1x4"
      - series: 'raftnode_server_unlisted_voter_silent{job="placement-center",instance="a",voter="5",address="e:1"}'
        values: "_ _ 1 1 stale"
    promql_expr_test:
      - expr: count by (alertname, voter) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="PlacementCenterUnlistedVoter",voter="4"}', value: 1 }

  - name: groups have failed on one node, and have no leader on another, while a third has seen an election
    interval: 1m
    input_series:
      - { series: 'up{job="placement-center",instance="a"}', values: "1x5" }
      - { series: 'raftnode_groups{job="placement-center",instance="a",state="failed"}', values: "2x5" }
      - { series: 'raftnode_groups{job="placement-center",instance="b",state="running"}', values: "9x5" }
      - { series: 'raftnode_groups_without_leader{job="placement-center",instance="b"}', values: "1x5" }
      - { series: 'raftnode_groups_without_leader{job="placement-center",instance="c"}', values: "0x4 3" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="PlacementCenterGroupsFailed",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterGroupsWithoutLeader",instance="b"}', value: 1 }

  - name: the job has another name
    interval: 1m
    input_series:
      - { series: 'up{job="placement",instance="a"}', values: "1x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlacementCenterNotScraped"}', value: 1 }

  - name: there is no leader, and one node has failed
    interval: 1m
    input_series:
      - { series: 'up{job="placement-center",instance="a"}', values: "1x5" }
      - { series: 'raftnode_server_has_leader{job="placement-center",instance="a"}', values: "0x5" }
      - { series: 'raftnode_server_has_leader{job="placement-center",instance="b"}', values: "0x5" }
      - { series: 'raftnode_server_running{job="placement-center",instance="b"}', values: "0x5" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="PlacementCenterNoLeader"}', value: 1 }
          - { labels: '{alertname="PlacementCenterNodeWithoutLeader"}', value: 2 }
          - { labels: '{alertname="PlacementCenterNodeFailed"}', value: 1 }

  - name: a follower is full, a leader soon will be, and a process with many groups leads some and is full
    interval: 1m
    input_series:
      - { series: 'up{job="placement-center",instance="a"}', values: "1x10" }
      - { series: 'raftnode_server_out_of_space{job="placement-center",instance="a"}', values: "1x10" }
      - { series: 'raftnode_server_is_leader{job="placement-center",instance="a"}', values: "0x10" }
      - { series: 'raftnode_server_out_of_space{job="placement-center",instance="b"}', values: "0x10" }
      - { series: 'raftnode_server_is_leader{job="placement-center",instance="b"}', values: "1x10" }
      - {
          series: 'raftnode_disk_free_size_bytes{job="placement-center",instance="b"}',
          values: "900000000x10",
        }
      - {
          series: 'raftnode_disk_min_free_size_bytes{job="placement-center",instance="b"}',
          values: "268435456x10",
        }
      - { series: 'raftnode_server_out_of_space{job="placement-center",instance="c"}', values: "1x10" }
      - { series: 'raftnode_groups_led{job="placement-center",instance="c"}', values: "7x10" }
      - { series: 'raftnode_groups_impaired{job="placement-center",instance="c"}', values: "2x10" }
      - { series: 'raftnode_groups_diverged{job="placement-center",instance="c"}', values: "1x10" }
      - series: 'raftnode_server_stuck{job="placement-center",instance="a",cause="unconfirmed"}'
        values: "1x10"
      - series: 'raftnode_groups_stuck{job="placement-center",instance="b",cause="notApplying"}'
        values: "3x10"
      - series: 'raftnode_groups_stuck{job="placement-center",instance="c",cause="impaired"}'
        values: "2x10"
      - { series: 'raftnode_network_one_way_peers{job="placement-center",instance="c"}', values: "1x10" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlacementCenterSpaceLow",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterSpaceLow",instance="b"}', value: 1 }
          - { labels: '{alertname="PlacementCenterSpaceLow",instance="c"}', value: 1 }
          - { labels: '{alertname="PlacementCenterOutOfSpace",instance="c"}', value: 1 }
          - { labels: '{alertname="PlacementCenterImpaired",instance="c"}', value: 1 }
          - { labels: '{alertname="PlacementCenterDiverged",instance="c"}', value: 1 }
          - { labels: '{alertname="PlacementCenterStuck",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterStuck",instance="b"}', value: 1 }
          - { labels: '{alertname="PlacementCenterOneWayLink",instance="c"}', value: 1 }

  - name: a node has every other kind of problem
    interval: 1m
    input_series:
      - series: 'raftnode_server_leader_changes_seen_total{job="placement-center",instance="a"}'
        values: "0+1x30"
      - series: 'raftnode_tls_certificate_expiry_timestamp_seconds{job="placement-center",instance="a",file="certificate"}'
        values: "864000x30"
      # Every write of the log takes a second, and every timer fires half a second late.
      - series: 'raftnode_disk_wal_fsync_duration_seconds_bucket{job="placement-center",instance="a",le="0.5"}'
        values: "0x30"
      - series: 'raftnode_disk_wal_fsync_duration_seconds_bucket{job="placement-center",instance="a",le="1"}'
        values: "0+60x30"
      - series: 'raftnode_disk_wal_fsync_duration_seconds_bucket{job="placement-center",instance="a",le="+Inf"}'
        values: "0+60x30"
      - series: 'raftnode_process_event_loop_delay_seconds_bucket{job="placement-center",instance="a",le="0.1"}'
        values: "0x30"
      - series: 'raftnode_process_event_loop_delay_seconds_bucket{job="placement-center",instance="a",le="0.5"}'
        values: "0+60x30"
      - series: 'raftnode_process_event_loop_delay_seconds_bucket{job="placement-center",instance="a",le="+Inf"}'
        values: "0+60x30"
      - { series: 'process_open_fds{job="placement-center",instance="a"}', values: "1000x30" }
      - { series: 'process_max_fds{job="placement-center",instance="a"}', values: "1024x30" }
      # The node has committed 10,000 entries and applied 1,000. Another node has committed 20,000.
      - series: 'raftnode_server_proposals_committed_total{job="placement-center",instance="a"}'
        values: "10000x30"
      - series: 'raftnode_server_proposals_applied_total{job="placement-center",instance="a"}'
        values: "1000x30"
      - series: 'raftnode_server_proposals_committed_total{job="placement-center",instance="b"}'
        values: "20000x30"
      - series: 'raftnode_server_proposals_applied_total{job="placement-center",instance="b"}'
        values: "20000x30"
      - { series: 'raftnode_server_out_of_space{job="placement-center",instance="a"}', values: "1x30" }
      - { series: 'raftnode_server_is_leader{job="placement-center",instance="a"}', values: "1x30" }
      - series: 'raftnode_disk_log_in_use_size_bytes{job="placement-center",instance="a"}'
        values: "8000000000x30"
      - series: 'raftnode_disk_log_quota_size_bytes{job="placement-center",instance="a"}'
        values: "8589934592x30"
      - series: 'raftnode_network_snapshot_send_failures_total{job="placement-center",instance="a",To="2"}'
        values: "0+1x30"
      - series: 'raftnode_snap_failures_total{job="placement-center",instance="a"}'
        values: "0+1x30"
      - series: 'raftnode_access_reload_failing{job="placement-center",instance="a"}'
        values: "0x10 1x20"
      - { series: 'up{job="placement-center",instance="a"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="PlacementCenterLeaderChanges",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterCertificateExpires",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterSlowDisk",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterVerySlowDisk",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterSlowEventLoop",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterFewFileDescriptors",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterApplyLag",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterReplicationLag",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterOutOfSpace",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterSpaceLow",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterLogNearQuota",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterSnapshotsFail",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterSnapshotsNotMade",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterTokensUnreadable",instance="a"}', value: 1 }

  - name: nodes that are scraped at different times do not seem to lag
    interval: 20s
    input_series:
      # Both have the same commit index at every moment, with 200 writes per second.
      - series: 'raftnode_server_proposals_committed_total{job="placement-center",instance="a"}'
        values: "0 _ _ 12000 _ _ 24000 _ _ 36000 _ _ 48000 _ _ 60000 _ _ 72000 _ _ 84000 _ _ 96000 _ _ 108000 _ _"
      - series: 'raftnode_server_proposals_committed_total{job="placement-center",instance="b"}'
        values: "_ 4000 _ _ 16000 _ _ 28000 _ _ 40000 _ _ 52000 _ _ 64000 _ _ 76000 _ _ 88000 _ _ 100000 _ _ 112000 _"
    alert_rule_test:
      - { alertname: PlacementCenterReplicationLag, eval_time: 9m, exp_alerts: [] }

  - name: a database has lasting problems on one node, and brief ones on another
    interval: 1m
    input_series:
      - { series: 'up{job="placement-center",instance="a"}', values: "1x10" }
      - {
          series: 'raftnode_server_proposals_refused_total{job="placement-center",instance="a"}',
          values: "0+600x10",
        }
      - {
          series: 'raftnode_server_proposals_refused_total{job="placement-center",instance="b"}',
          values: "0x3 600x6",
        }
      - {
          series: 'raftnode_machine_leader_tasks_failing{job="placement-center",instance="a"}',
          values: "1x10",
        }
      - {
          series: 'raftnode_machine_leader_tasks_failing{job="placement-center",instance="b"}',
          values: "0x8 1 1",
        }
      - series: 'raftnode_database_tasks{job="placement-center",instance="a",kind="backfill",state="paused"}'
        values: "1x10"
      - series: 'raftnode_database_tasks{job="placement-center",instance="b",kind="backfill",state="paused"}'
        values: "1x10"
      - series: 'raftnode_database_tasks{job="placement-center",instance="a",kind="index",state="paused"}'
        values: "1x10"
      - series: 'raftnode_database_tasks{job="placement-center",instance="a",kind="index",state="waiting"}'
        values: "1x10"
      - series: 'raftnode_database_tasks{job="placement-center",instance="a",kind="index",state="building"}'
        values: "1x10"
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlacementCenterCommandsRefused",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterLeaderTaskFailing",instance="a"}', value: 1 }
          - { labels: '{alertname="PlacementCenterBackfillPaused"}', value: 1 }
          - { labels: '{alertname="PlacementCenterIndexBlocked"}', value: 2 }
