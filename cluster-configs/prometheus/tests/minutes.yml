# Alerts that fire within minutes. Each case asks whether its alert has fired at any time.
rule_files: [../huntlog.rules.yml, ../huntlog.alerts.yml]
group_eval_order: [huntlog.rules, huntlog.alerts]
evaluation_interval: 1m
tests:
  - name: starting fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="starting"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogStarting", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: starting is quiet when it is over after three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="starting"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogStarting", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: forming fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="forming"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogForming", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: forming is quiet when it is over after three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="forming"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogForming", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: catching_up fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="catching_up"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogCatchingUp", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: catching_up is quiet when it is over after three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="catching_up"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogCatchingUp", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: snapshot_failed fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="snapshot_failed"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSnapshotFailed", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: snapshot_failed is quiet when it is over after three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="snapshot_failed"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSnapshotFailed", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: job_failed fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="job_failed"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogJobFailed", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: job_failed is quiet when it is over after three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="job_failed"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogJobFailed", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: time_jump fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="time_jump"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogTimeJump", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: time_jump is quiet when the node reports something else
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="time_jump"}', values: 0+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="clock_skew"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogTimeJump", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: disk_nearly_full fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="disk_nearly_full"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDiskNearlyFull", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: disk_nearly_full fires when the disk lasts 25 minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_disk_free_bytes{job="huntlog", instance="n1"}', values: 1e11-1e9x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDiskNearlyFull", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: disk_nearly_full is quiet when the node reports something else
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="disk_nearly_full"}', values: 0+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="clock_skew"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDiskNearlyFull", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: segment_damaged fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="segment_damaged"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSegmentDamaged", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: segment_damaged is quiet when the node reports something else
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="segment_damaged"}', values: 0+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="clock_skew"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSegmentDamaged", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: disk_hangs fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="disk_hangs"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDiskHangs", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: disk_hangs is quiet when the node reports something else
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="disk_hangs"}', values: 0+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="clock_skew"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDiskHangs", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: no_leader fires when the only leader has no quorum
    interval: 15s
    input_series:
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="leader_silent"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n2", partition="0"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNoLeader", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: no_leader fires when the only node left is starting
    interval: 15s
    input_series:
      - {series: 'huntlog_ready{job="huntlog", instance="n1"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNoLeader", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: no_leader is quiet when only the leader cannot be scraped
    interval: 15s
    input_series:
      - {series: 'huntlog_ready{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNoLeader", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: no_leader is quiet when one follower is cut off
    interval: 15s
    input_series:
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="leader_silent"}', values: 0+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n2", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n2", code="leader_silent"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNoLeader", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: leader_silent fires when a node knows no leader
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="no_leader"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLeaderSilent", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: leader_silent is quiet when one scrape sees an election
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="no_leader"}', values: 1 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLeaderSilent", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: clock_skew fires when a clock is behind
    interval: 15s
    input_series:
      - {series: 'huntlog_clock_skew_seconds{job="huntlog", instance="n1"}', values: -0.6+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogClockSkew", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: clock_skew is quiet when a clock is a little ahead
    interval: 15s
    input_series:
      - {series: 'huntlog_clock_skew_seconds{job="huntlog", instance="n1"}', values: 0.4+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogClockSkew", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: no_quorum fires when no node reaches a majority
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: -1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNoQuorum", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: no_quorum fires when all targets vanish
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x4 stale}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNoQuorum", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: no_quorum is quiet when one node is cut off
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: -1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n2", partition="0"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNoQuorum", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: no_quorum fires when all nodes are down
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 0+0x60}
      - {series: 'up{job="huntlog", instance="n2"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNoQuorum", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: failure_tolerance_zero fires when one of three is missing
    interval: 15s
    input_series:
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 3+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogFailureToleranceZero", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: failure_tolerance_zero fires when one link is cut
    interval: 15s
    input_series:
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 3+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n2", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n3", partition="0"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogFailureToleranceZero", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: failure_tolerance_zero fires when a disk hangs
    interval: 15s
    input_series:
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 3+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n3", code="disk_hangs"}', values: 1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n2", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n3", partition="0"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogFailureToleranceZero", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: failure_tolerance_zero is quiet when the cluster is a single node
    interval: 15s
    input_series:
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogFailureToleranceZero", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: node_down fires when a node has never answered
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNodeDown", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: node_down is quiet when another program is down
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog-web", instance="n1"}', values: 0+0x60}
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNodeDown", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: node_down fires when the job has another name
    interval: 15s
    input_series:
      - {series: 'up{job="events", instance="n1"}', values: 1 0+0x60}
      - {series: 'huntlog_build_info{job="events", instance="n1"}', values: 1 stale}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNodeDown", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: node_restarts fires when it starts all the time
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'process_start_time_seconds{job="huntlog", instance="n1"}', values: 0+15x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNodeRestarts", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: node_restarts is quiet when it starts once
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'process_start_time_seconds{job="huntlog", instance="n1"}', values: 0+0x9 150+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNodeRestarts", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: other_cluster fires when one job has two clusters
    interval: 15s
    input_series:
      - {series: 'huntlog_cluster_member{job="huntlog", instance="n1", cluster_id="a"}', values: 1+0x60}
      - {series: 'huntlog_cluster_member{job="huntlog", instance="n2", cluster_id="b"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogOtherCluster", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: other_cluster is quiet when each has its job
    interval: 15s
    input_series:
      - {series: 'huntlog_cluster_member{job="huntlog", instance="n1", cluster_id="a"}', values: 1+0x60}
      - {series: 'huntlog_cluster_member{job="huntlog-b", instance="n2", cluster_id="b"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogOtherCluster", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: leaders_disagree fires when two are named
    interval: 15s
    input_series:
      - {series: 'huntlog_leader_id{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_leader_id{job="huntlog", instance="n2", partition="0"}', values: 2+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLeadersDisagree", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: leaders_disagree is quiet when one node knows none
    interval: 15s
    input_series:
      - {series: 'huntlog_leader_id{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_leader_id{job="huntlog", instance="n2", partition="0"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLeadersDisagree", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: leader_changes fires when there are five
    interval: 15s
    input_series:
      - {series: 'huntlog_leader_changes_total{job="huntlog", instance="n1", partition="0"}', values: 1+1x5 6+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLeaderChanges", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: leader_changes is quiet when two nodes see the same three
    interval: 15s
    input_series:
      - {series: 'huntlog_leader_changes_total{job="huntlog", instance="n1", partition="0"}', values: 1+0x20 2 3 4+0x60}
      - {series: 'huntlog_leader_changes_total{job="huntlog", instance="n2", partition="0"}', values: 1+0x20 2 3 4+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLeaderChanges", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: peer_unreachable fires when the peer runs
    interval: 15s
    input_series:
      - {series: 'huntlog_peer_last_contact_seconds{job="huntlog", instance="n1", peer="2"}', values: 0+15x60}
      - {series: 'huntlog_build_info{job="huntlog", instance="n2", node_id="2"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogPeerUnreachable", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: peer_unreachable is quiet when the peer is down
    interval: 15s
    input_series:
      - {series: 'huntlog_peer_last_contact_seconds{job="huntlog", instance="n1", peer="2"}', values: 0+15x60}
      - {series: 'huntlog_build_info{job="huntlog", instance="n1", node_id="1"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogPeerUnreachable", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: peer_slow fires when 150 ms meet the default lease
    interval: 15s
    input_series:
      - {series: 'huntlog_peer_round_trip_seconds_bucket{job="huntlog", instance="n1", le="0.1", peer="2"}', values: 0+0x60}
      - {series: 'huntlog_peer_round_trip_seconds_bucket{job="huntlog", instance="n1", le="0.2", peer="2"}', values: 0+100x60}
      - {series: 'huntlog_peer_round_trip_seconds_bucket{job="huntlog", instance="n1", le="+Inf", peer="2"}', values: 0+100x60}
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="raft.election_max_ms"}', values: 200+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogPeerSlow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: peer_slow is quiet when the lease allows for them
    interval: 15s
    input_series:
      - {series: 'huntlog_peer_round_trip_seconds_bucket{job="huntlog", instance="n1", le="0.1", peer="2"}', values: 0+0x60}
      - {series: 'huntlog_peer_round_trip_seconds_bucket{job="huntlog", instance="n1", le="0.2", peer="2"}', values: 0+100x60}
      - {series: 'huntlog_peer_round_trip_seconds_bucket{job="huntlog", instance="n1", le="+Inf", peer="2"}', values: 0+100x60}
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="raft.election_max_ms"}', values: 400+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogPeerSlow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: replica_lagging fires when a follower stands still
    interval: 15s
    input_series:
      - {series: 'huntlog_last_log_index{job="huntlog", instance="n1", partition="0"}', values: 0+5000x60}
      - {series: 'huntlog_peer_matched_log_index{job="huntlog", instance="n1", peer="2", partition="0"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogReplicaLagging", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: replica_lagging is quiet when it keeps up
    interval: 15s
    input_series:
      - {series: 'huntlog_last_log_index{job="huntlog", instance="n1", partition="0"}', values: 900+5000x60}
      - {series: 'huntlog_peer_matched_log_index{job="huntlog", instance="n1", peer="2", partition="0"}', values: 0+5000x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogReplicaLagging", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: replica_lagging fires when apply stands still
    interval: 15s
    input_series:
      - {series: 'huntlog_committed_log_index{job="huntlog", instance="n1", partition="0"}', values: 0+5000x60}
      - {series: 'huntlog_applied_log_index{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogReplicaLagging", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: append_slow fires when they take 200 ms
    interval: 15s
    input_series:
      - {series: 'huntlog_append_seconds_bucket{job="huntlog", instance="n1", le="0.1", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_append_seconds_bucket{job="huntlog", instance="n1", le="0.2", partition="0"}', values: 0+100x60}
      - {series: 'huntlog_append_seconds_bucket{job="huntlog", instance="n1", le="+Inf", partition="0"}', values: 0+100x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogAppendSlow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: append_slow is quiet when they take 90 ms
    interval: 15s
    input_series:
      - {series: 'huntlog_append_seconds_bucket{job="huntlog", instance="n1", le="0.05", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_append_seconds_bucket{job="huntlog", instance="n1", le="0.09", partition="0"}', values: 0+100x60}
      - {series: 'huntlog_append_seconds_bucket{job="huntlog", instance="n1", le="+Inf", partition="0"}', values: 0+100x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogAppendSlow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: overloaded fires when 2 % are refused
    interval: 15s
    input_series:
      - {series: 'huntlog_proposals_total{job="huntlog", instance="n1", result="applied", partition="0"}', values: 0+980x60}
      - {series: 'huntlog_proposals_total{job="huntlog", instance="n1", result="overloaded", partition="0"}', values: 0+20x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogOverloaded", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: overloaded is quiet when clients make mistakes
    interval: 15s
    input_series:
      - {series: 'huntlog_proposals_total{job="huntlog", instance="n1", result="applied", partition="0"}', values: 0+500x60}
      - {series: 'huntlog_proposals_total{job="huntlog", instance="n1", result="refused", partition="0"}', values: 0+500x60}
      - {series: 'huntlog_proposals_total{job="huntlog", instance="n1", result="overloaded", partition="0"}', values: 0+5x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogOverloaded", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: unknown_outcomes fires when forwarded appends keep being lost
    interval: 15s
    input_series:
      - {series: 'huntlog_forwarded_requests_total{job="huntlog", instance="n1", result="lost", partition="0"}', values: 0+1x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogUnknownOutcomes", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: unknown_outcomes is quiet when one failover leaves some
    interval: 15s
    input_series:
      - {series: 'huntlog_proposals_total{job="huntlog", instance="n1", result="unknown", partition="0"}', values: 0 0 500+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogUnknownOutcomes", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: subscriber_lagging fires when the lag grows
    interval: 15s
    input_series:
      - {series: 'huntlog_subscriber_lag_events_max{job="huntlog", instance="n1", partition="0"}', values: 2e5+100x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSubscriberLagging", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: subscriber_lagging is quiet when a new subscriber reads the history
    interval: 15s
    input_series:
      - {series: 'huntlog_subscriber_lag_events_max{job="huntlog", instance="n1", partition="0"}', values: 9e6-1e5x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSubscriberLagging", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: group_lagging fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_group_lag_seconds{job="huntlog", instance="n1", partition="0", group="g"}', values: 61+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupLagging", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: group_lagging is quiet when it passes within minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_group_lag_seconds{job="huntlog", instance="n1", partition="0", group="g"}', values: 61+0x8 2+0x52}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupLagging", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: group_keys_held fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_group_held_keys{job="huntlog", instance="n1", partition="0", group="g"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupKeysHeld", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: group_keys_held is quiet when it passes within minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_group_held_keys{job="huntlog", instance="n1", partition="0", group="g"}', values: 1+0x8 0+0x52}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupKeysHeld", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: group_events_parked fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_group_parked_events{job="huntlog", instance="n1", partition="0", group="g"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupEventsParked", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: group_events_parked is quiet when it passes within minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_group_parked_events{job="huntlog", instance="n1", partition="0", group="g"}', values: 1+0x8 0+0x52}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupEventsParked", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: group_stalled fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_group_stalled{job="huntlog", instance="n1", partition="0", group="g"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupStalled", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: group_stalled is quiet when it passes within minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_group_stalled{job="huntlog", instance="n1", partition="0", group="g"}', values: 1+0x8 0+0x52}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupStalled", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: group_gap fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_group_gap_offsets{job="huntlog", instance="n1", partition="0", group="g"}', values: 70+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupGap", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: group_gap is quiet when it passes within minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_group_gap_offsets{job="huntlog", instance="n1", partition="0", group="g"}', values: 70+0x8 0+0x52}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupGap", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: group_differs fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="group_differs"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupDiffers", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: group_differs is quiet when it passes within minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="group_differs"}', values: 1+0x8 0+0x52}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogGroupDiffers", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: subscribers_dropped fires when the count rises
    interval: 15s
    input_series:
      - {series: 'huntlog_subscribers_dropped_total{job="huntlog", instance="n1"}', values: 0 0 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSubscribersDropped", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: subscribers_dropped is quiet when it rose long ago
    interval: 15s
    input_series:
      - {series: 'huntlog_subscribers_dropped_total{job="huntlog", instance="n1"}', values: 7+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSubscribersDropped", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: folds_refused fires when the count rises
    interval: 15s
    input_series:
      - {series: 'huntlog_folds_refused_total{job="huntlog", instance="n1"}', values: 0 0 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogFoldsRefused", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: folds_refused is quiet when it rose long ago
    interval: 15s
    input_series:
      - {series: 'huntlog_folds_refused_total{job="huntlog", instance="n1"}', values: 7+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogFoldsRefused", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: log_lines_dropped fires when the count rises
    interval: 15s
    input_series:
      - {series: 'huntlog_log_lines_dropped_total{job="huntlog", instance="n1"}', values: 0 0 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLogLinesDropped", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: log_lines_dropped is quiet when it rose long ago
    interval: 15s
    input_series:
      - {series: 'huntlog_log_lines_dropped_total{job="huntlog", instance="n1"}', values: 7+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLogLinesDropped", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: errors_logged fires when the count rises
    interval: 15s
    input_series:
      - {series: 'huntlog_log_errors_total{job="huntlog", instance="n1"}', values: 0 0 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogErrorsLogged", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: errors_logged is quiet when it rose long ago
    interval: 15s
    input_series:
      - {series: 'huntlog_log_errors_total{job="huntlog", instance="n1"}', values: 7+0x60}
      - {series: 'process_start_time_seconds{job="huntlog", instance="n1"}', values: -3600+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogErrorsLogged", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: errors_logged fires when they precede the first scrape
    interval: 15s
    input_series:
      - {series: 'huntlog_log_errors_total{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'process_start_time_seconds{job="huntlog", instance="n1"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogErrorsLogged", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: near_limit fires when sessions are at 81 %
    interval: 15s
    input_series:
      - {series: 'huntlog_sessions{job="huntlog", instance="n1", partition="0"}', values: 81+0x60}
      - {series: 'huntlog_limit{job="huntlog", instance="n1", what="sessions"}', values: 100+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNearLimit", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: near_limit is quiet when they are at 79 %, and appends fill their budget
    interval: 15s
    input_series:
      - {series: 'huntlog_sessions{job="huntlog", instance="n1", partition="0"}', values: 79+0x60}
      - {series: 'huntlog_limit{job="huntlog", instance="n1", what="sessions"}', values: 100+0x60}
      - {series: 'huntlog_in_flight_bytes{job="huntlog", instance="n1"}', values: 100+0x60}
      - {series: 'huntlog_limit{job="huntlog", instance="n1", what="in_flight_bytes"}', values: 100+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNearLimit", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: sync_slow fires when syncs take 200 ms
    interval: 15s
    input_series:
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="0.1"}', values: 0+0x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="0.2"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="+Inf"}', values: 0+100x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSyncSlow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: sync_slow is quiet when all nodes take 50 ms
    interval: 15s
    input_series:
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="0.04"}', values: 0+0x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="0.05"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="+Inf"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n2", le="0.04"}', values: 0+0x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n2", le="0.05"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n2", le="+Inf"}', values: 0+100x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSyncSlow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: sync_slow fires when only one takes 50 ms
    interval: 15s
    input_series:
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="0.04"}', values: 0+0x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="0.05"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n1", le="+Inf"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n2", le="0.001"}', values: 0+0x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n2", le="0.002"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n2", le="+Inf"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n3", le="0.001"}', values: 0+0x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n3", le="0.002"}', values: 0+100x60}
      - {series: 'huntlog_storage_sync_seconds_bucket{job="huntlog", instance="n3", le="+Inf"}', values: 0+100x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSyncSlow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: unsafe_file_system fires when it is tmpfs
    interval: 15s
    input_series:
      - {series: 'huntlog_disk_size_bytes{job="huntlog", instance="n1", file_system="tmpfs"}', values: 1e9+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogUnsafeFileSystem", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: unsafe_file_system is quiet when it is ext4
    interval: 15s
    input_series:
      - {series: 'huntlog_disk_size_bytes{job="huntlog", instance="n1", file_system="ext4"}', values: 1e9+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogUnsafeFileSystem", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: snapshot_stale fires when there are new entries
    interval: 15s
    input_series:
      - {series: 'huntlog_snapshot_age_seconds{job="huntlog", instance="n1", partition="0"}', values: 2400+15x60}
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="snapshot.every_seconds"}', values: 600+0x60}
      - {series: 'huntlog_snapshot_pending_bytes{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSnapshotStale", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: snapshot_stale is quiet when the cluster is idle
    interval: 15s
    input_series:
      - {series: 'huntlog_snapshot_age_seconds{job="huntlog", instance="n1", partition="0"}', values: 2400+15x60}
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="snapshot.every_seconds"}', values: 600+0x60}
      - {series: 'huntlog_snapshot_pending_bytes{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSnapshotStale", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: scrub_stalled fires when it rests for four days
    interval: 15s
    input_series:
      - {series: 'huntlog_storage_scrub_idle_seconds{job="huntlog", instance="n1"}', values: 345600+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogScrubStalled", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: scrub_stalled is quiet when it rests for one
    interval: 15s
    input_series:
      - {series: 'huntlog_storage_scrub_idle_seconds{job="huntlog", instance="n1"}', values: 86400+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogScrubStalled", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: memory_near_limit fires when 81 % are used
    interval: 15s
    input_series:
      - {series: 'process_resident_memory_bytes{job="huntlog", instance="n1"}', values: 81+0x60}
      - {series: 'huntlog_limit{job="huntlog", instance="n1", what="memory_bytes"}', values: 100+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogMemoryNearLimit", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: memory_near_limit is quiet when 79 % are used
    interval: 15s
    input_series:
      - {series: 'process_resident_memory_bytes{job="huntlog", instance="n1"}', values: 79+0x60}
      - {series: 'huntlog_limit{job="huntlog", instance="n1", what="memory_bytes"}', values: 100+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogMemoryNearLimit", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: descriptors_near_limit fires when 81 % are used
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'process_open_fds{job="huntlog", instance="n1"}', values: 81+0x60}
      - {series: 'process_max_fds{job="huntlog", instance="n1"}', values: 100+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDescriptorsNearLimit", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: descriptors_near_limit is quiet when another program uses them
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog-web", instance="n1"}', values: 1+0x60}
      - {series: 'process_open_fds{job="huntlog-web", instance="n1"}', values: 81+0x60}
      - {series: 'process_max_fds{job="huntlog-web", instance="n1"}', values: 100+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDescriptorsNearLimit", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: descriptor_limit_low fires when 500 clients fit
    interval: 15s
    input_series:
      - {series: 'huntlog_limit{job="huntlog", instance="n1", what="client_connections"}', values: 500+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDescriptorLimitLow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: descriptor_limit_low is quiet when 8,192 fit
    interval: 15s
    input_series:
      - {series: 'huntlog_limit{job="huntlog", instance="n1", what="client_connections"}', values: 8192+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDescriptorLimitLow", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: data_dir_unusable fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="data_dir_unusable"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDataDirUnusable", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: data_dir_unusable is quiet when it is not reported
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="data_dir_unusable"}', values: 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDataDirUnusable", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: certificate_expires fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="certificate_expires"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogCertificateExpires", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: certificate_expires is quiet when it is over after half a minute
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="certificate_expires"}', values: 1+0x2 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogCertificateExpires", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: certificate_expires_soon fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="certificate_expires_soon"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogCertificateExpiresSoon", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: certificate_expires_soon is quiet when it is over after half a minute
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="certificate_expires_soon"}', values: 1+0x2 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogCertificateExpiresSoon", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: audit_unavailable fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="audit_unavailable"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogAuditUnavailable", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: audit_unavailable is quiet when it is over after half a minute
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="audit_unavailable"}', values: 1+0x2 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogAuditUnavailable", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: certificate_reload_failed fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="certificate_reload_failed"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogCertificateReloadFailed", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: certificate_reload_failed is quiet when replacing the files takes three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="certificate_reload_failed"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogCertificateReloadFailed", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: access_reload_failed fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="access_reload_failed"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogAccessReloadFailed", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: access_reload_failed is quiet when replacing the files takes three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="access_reload_failed"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogAccessReloadFailed", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: token_ignored fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="token_ignored"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogTokenIgnored", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: token_ignored is quiet when the file is corrected within minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="token_ignored"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogTokenIgnored", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: access_differs fires when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="access_differs"}', values: 1+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogAccessDiffers", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: access_differs is quiet when replacing the files takes three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="access_differs"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogAccessDiffers", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: handshakes_refused fires when it goes on, and names the reason
    interval: 15s
    input_series:
      - {series: 'huntlog_tls_handshakes_total{job="huntlog", instance="n1", port="peer", result="expired"}', values: 0+1x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogHandshakesRefused", alertstate="firing", port="peer", result="expired"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: handshakes_refused is quiet when there is one burst
    interval: 15s
    input_series:
      - {series: 'huntlog_tls_handshakes_total{job="huntlog", instance="n1", port="peer", result="expired"}', values: 0+0x8 500+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogHandshakesRefused", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: requests_denied fires when it goes on, and names the reason
    interval: 15s
    input_series:
      - {series: 'huntlog_requests_denied_total{job="huntlog", instance="n1", reason="forbidden"}', values: 0+1x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogRequestsDenied", alertstate="firing", reason="forbidden"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: requests_denied is quiet when there is one burst
    interval: 15s
    input_series:
      - {series: 'huntlog_requests_denied_total{job="huntlog", instance="n1", reason="forbidden"}', values: 0+0x8 500+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogRequestsDenied", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: quota_refused fires when it goes on, and names the reason
    interval: 15s
    input_series:
      - {series: 'huntlog_quota_refusals_total{job="huntlog", instance="n1", limit="subscriptions"}', values: 0+1x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogQuotaRefused", alertstate="firing", limit="subscriptions"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: quota_refused is quiet when there is one burst
    interval: 15s
    input_series:
      - {series: 'huntlog_quota_refusals_total{job="huntlog", instance="n1", limit="subscriptions"}', values: 0+0x8 500+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogQuotaRefused", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: handshakes_refused is quiet when handshakes succeed
    interval: 15s
    input_series:
      - {series: 'huntlog_tls_handshakes_total{job="huntlog", instance="n1", port="client", result="ok"}', values: 0+100x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogHandshakesRefused", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: partition_quarantined fires when a node reports it
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="partition_quarantined"}', values: 1+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogPartitionQuarantined", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: partition_quarantined is quiet when none does
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="partition_quarantined"}', values: 0+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogPartitionQuarantined", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: partitions_behind fires once when it lasts
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="partitions_behind"}', values: 1+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n2", code="partitions_behind"}', values: 1+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogPartitionsBehind", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: partitions_behind is quiet when it is over after three minutes
    interval: 15s
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="partitions_behind"}', values: 1+0x12 0+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogPartitionsBehind", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: leaders_uneven fires when one voter leads two and another none
    interval: 15s
    input_series:
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="1"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n2", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n2", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_ready{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'huntlog_ready{job="huntlog", instance="n2"}', values: 1+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogLeadersUneven", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: leaders_uneven is quiet when the others are drained or learners
    interval: 15s
    input_series:
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="1"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n2", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n2", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_ready{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'huntlog_ready{job="huntlog", instance="n2"}', values: 0+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n3", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_ready{job="huntlog", instance="n3"}', values: 1+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogLeadersUneven", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
  - name: no_leader fires for the one partition of a ready node that has no quorum
    interval: 15s
    input_series:
      - {series: 'huntlog_ready{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="1"}', values: 1+0x60}
      - {series: 'huntlog_leaderless{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_leaderless{job="huntlog", instance="n1", partition="1"}', values: 1+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogNoLeader", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: no_leader fires for a partition that is quarantined everywhere
    interval: 15s
    input_series:
      - {series: 'huntlog_ready{job="huntlog", instance="n1"}', values: 1+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 1+0x60}
      - {series: 'huntlog_quarantined{job="huntlog", instance="n1", partition="1"}', values: 1+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogNoLeader", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: no_leader fires once when no partition has one
    interval: 15s
    input_series:
      - {series: 'huntlog_ready{job="huntlog", instance="n1"}', values: 0+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="1"}', values: 0+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogNoLeader", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: leader_silent fires when one partition is concerned
    interval: 15s
    input_series:
      - {series: 'huntlog_leaderless{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_leaderless{job="huntlog", instance="n1", partition="1"}', values: 1+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogLeaderSilent", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: failure_tolerance_zero fires once for all partitions
    interval: 15s
    input_series:
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 3+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 0+0x60}
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="1"}', values: 3+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="1"}', values: 0+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogFailureToleranceZero", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1}]
  - name: leader_changes is quiet when two of five even out the leaders
    interval: 15s
    input_series:
      - {series: 'huntlog_leader_changes_total{job="huntlog", instance="n1", partition="0"}', values: 0+0x20 1+1x4 5+0x60}
      - {series: 'huntlog_leaders_balanced_total{job="huntlog", instance="n1", partition="0"}', values: 0+0x21 1+0x60}
      - {series: 'huntlog_leaders_balanced_total{job="huntlog", instance="n2", partition="0"}', values: 0+0x23 1+0x60}
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertname="HuntlogLeaderChanges", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []
