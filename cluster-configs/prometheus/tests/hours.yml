# Alerts that wait for an hour or a day.
rule_files: [../huntlog.rules.yml, ../huntlog.alerts.yml]
group_eval_order: [huntlog.rules, huntlog.alerts]
evaluation_interval: 10m
tests:
  - name: draining fires when it is forgotten
    interval: 10m
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="draining"}', values: 1+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDraining", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: draining is quiet when maintenance takes half an hour
    interval: 10m
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="draining"}', values: 1+0x3 0+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDraining", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: partial_answer fires when a node has no health gauges
    interval: 10m
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogPartialAnswer", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: partial_answer is quiet when a node has them
    interval: 10m
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x24}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="failed"}', values: 0+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogPartialAnswer", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: even_voters fires when there are four
    interval: 10m
    input_series:
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 4+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogEvenVoters", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: even_voters is quiet when a node is being replaced
    interval: 10m
    input_series:
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 3 4 4 3+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogEvenVoters", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: learner_waiting fires when it stays
    interval: 10m
    input_series:
      - {series: 'huntlog_learners{job="huntlog", instance="n1", partition="0"}', values: 1+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLearnerWaiting", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: learner_waiting is quiet when it is promoted
    interval: 10m
    input_series:
      - {series: 'huntlog_learners{job="huntlog", instance="n1", partition="0"}', values: 1 1 0+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogLearnerWaiting", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: version_skew fires when it lasts a day
    interval: 10m
    input_series:
      - {series: 'huntlog_build_info{job="huntlog", instance="n1", version="1"}', values: 1+0x150}
      - {series: 'huntlog_build_info{job="huntlog", instance="n2", version="2"}', values: 1+0x150}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogVersionSkew", alertstate="firing"}[25h]))
        eval_time: 25h
        exp_samples: [{value: 1}]
  - name: version_skew is quiet when the upgrade takes two hours
    interval: 10m
    input_series:
      - {series: 'huntlog_build_info{job="huntlog", instance="n1", version="1"}', values: 1+0x12 stale}
      - {series: 'huntlog_build_info{job="huntlog", instance="n2", version="2"}', values: 1+0x150}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogVersionSkew", alertstate="firing"}[25h]))
        eval_time: 25h
        exp_samples: []
  - name: upgrade_not_finalized fires when all nodes are new
    interval: 10m
    input_series:
      - {series: 'huntlog_feature_level_max{job="huntlog", instance="n1"}', values: 3+0x150}
      - {series: 'huntlog_feature_level{job="huntlog", instance="n1", partition="0"}', values: 2+0x150}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogUpgradeNotFinalized", alertstate="firing"}[25h]))
        eval_time: 25h
        exp_samples: [{value: 1}]
  - name: upgrade_not_finalized is quiet when one is old
    interval: 10m
    input_series:
      - {series: 'huntlog_feature_level_max{job="huntlog", instance="n1"}', values: 3+0x150}
      - {series: 'huntlog_feature_level_max{job="huntlog", instance="n2"}', values: 2+0x150}
      - {series: 'huntlog_feature_level{job="huntlog", instance="n1", partition="0"}', values: 2+0x150}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogUpgradeNotFinalized", alertstate="firing"}[25h]))
        eval_time: 25h
        exp_samples: []
  - name: settings_differ fires when timers differ
    interval: 10m
    input_series:
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="raft.heartbeat_ms"}', values: 30+0x24}
      - {series: 'huntlog_setting{job="huntlog", instance="n2", key="raft.heartbeat_ms"}', values: 60+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSettingsDiffer", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: settings_differ is quiet when schedules of snapshots differ
    interval: 10m
    input_series:
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="snapshot.every_seconds"}', values: 30+0x24}
      - {series: 'huntlog_setting{job="huntlog", instance="n2", key="snapshot.every_seconds"}', values: 60+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogSettingsDiffer", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: history_differs fires when there is no retention
    interval: 10m
    input_series:
      - {series: 'huntlog_first_log_index{job="huntlog", instance="n1", partition="0"}', values: 0+0x24}
      - {series: 'huntlog_first_log_index{job="huntlog", instance="n2", partition="0"}', values: 90+0x24}
      - {series: 'huntlog_setting{job="huntlog", instance="n2", key="retention.max_bytes"}', values: 0+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogHistoryDiffers", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: history_differs is quiet when there is one
    interval: 10m
    input_series:
      - {series: 'huntlog_first_log_index{job="huntlog", instance="n1", partition="0"}', values: 0+0x24}
      - {series: 'huntlog_first_log_index{job="huntlog", instance="n2", partition="0"}', values: 90+0x24}
      - {series: 'huntlog_setting{job="huntlog", instance="n2", key="retention.max_bytes"}', values: 1e9+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogHistoryDiffers", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: disk_filling fires when it fills steadily
    interval: 10m
    input_series:
      - {series: 'huntlog_disk_free_bytes{job="huntlog", instance="n1"}', values: 1e11-1e9x99}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDiskFilling", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: disk_filling is quiet when a burst takes half of it
    interval: 10m
    input_series:
      - {series: 'huntlog_disk_free_bytes{job="huntlog", instance="n1"}', values: 1e11+0x6 5e10+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDiskFilling", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: digests_ignored fires when the index is ahead of the log
    interval: 10m
    input_series:
      - {series: 'huntlog_applied_log_index{job="huntlog", instance="n1", partition="0"}', values: 10+0x60}
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="raft.ignore_digests_through"}', values: 900+0x60}
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="raft.ignore_digests_partition"}', values: 0+0x60}
      - {series: 'huntlog_applied_log_index{job="huntlog", instance="n1", partition="1"}', values: 3+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDigestsIgnored", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: digests_ignored is quiet when the log has passed the index
    interval: 10m
    input_series:
      - {series: 'huntlog_applied_log_index{job="huntlog", instance="n1", partition="0"}', values: 10+0x60}
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="raft.ignore_digests_through"}', values: 9+0x60}
      - {series: 'huntlog_setting{job="huntlog", instance="n1", key="raft.ignore_digests_partition"}', values: 0+0x60}
      - {series: 'huntlog_applied_log_index{job="huntlog", instance="n1", partition="1"}', values: 3+0x60}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogDigestsIgnored", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: insecure fires when it lasts
    interval: 10m
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="insecure"}', values: 1+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogInsecure", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: insecure is quiet when turning TLS on takes half an hour
    interval: 10m
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="insecure"}', values: 1+0x3 0+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogInsecure", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
  - name: tls_permissive fires when it lasts
    interval: 10m
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="tls_permissive"}', values: 1+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogTlsPermissive", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: [{value: 1}]
  - name: tls_permissive is quiet when turning TLS on takes half an hour
    interval: 10m
    input_series:
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="tls_permissive"}', values: 1+0x3 0+0x24}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{alertname="HuntlogTlsPermissive", alertstate="firing"}[4h]))
        eval_time: 4h
        exp_samples: []
