# Ordinary events in the life of three nodes. None of them may wake anybody.
rule_files: [../huntlog.rules.yml, ../huntlog.alerts.yml]
group_eval_order: [huntlog.rules, huntlog.alerts]
evaluation_interval: 15s
tests:
  - name: a rolling restart, in which each node is away for 90 s
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x3 0+0x5 1+0x70}
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 3+0x3 stale _x5 3+0x70}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 0+0x3 stale _x5 0+0x9 1+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 1+0x3 stale _x5 -1 1 0+0x5 1+0x1 0+0x5 1+0x54}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="leader_silent"}', values: 0+0x3 stale _x5 0+0x70}
      - {series: 'up{job="huntlog", instance="n2"}', values: 1+0x11 0+0x5 1+0x62}
      - {series: 'huntlog_voters{job="huntlog", instance="n2", partition="0"}', values: 3+0x11 stale _x5 3+0x62}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n2", partition="0"}', values: 0+0x11 stale _x5 0+0x62}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n2", partition="0"}', values: 1+0x3 0+0x5 1+0x1 stale _x5 -1 1 0+0x5 1+0x54}
      - {series: 'huntlog_health{job="huntlog", instance="n2", code="leader_silent"}', values: 0+0x11 stale _x5 0+0x62}
      - {series: 'up{job="huntlog", instance="n3"}', values: 1+0x19 0+0x5 1+0x54}
      - {series: 'huntlog_voters{job="huntlog", instance="n3", partition="0"}', values: 3+0x19 stale _x5 3+0x54}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n3", partition="0"}', values: 1+0x19 stale _x5 0+0x54}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n3", partition="0"}', values: 1+0x3 0+0x5 1+0x1 0+0x5 1+0x1 stale _x5 -1 1+0x53}
      - {series: 'huntlog_health{job="huntlog", instance="n3", code="leader_silent"}', values: 0+0x19 stale _x5 0+0x54}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{severity="critical", alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: []
      - expr: group(max_over_time(ALERTS{severity="warning", alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: []
  - name: the leader is killed, a scrape sees the election, and it is back after three minutes
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x7 0+0x11 1+0x60}
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 3+0x7 stale _x11 3+0x60}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 1+0x7 stale _x11 0+0x60}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 1+0x7 stale _x11 -1 1+0x59}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="leader_silent"}', values: 0+0x7 stale _x11 0+0x60}
      - {series: 'up{job="huntlog", instance="n2"}', values: 1+0x80}
      - {series: 'huntlog_voters{job="huntlog", instance="n2", partition="0"}', values: 3+0x80}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n2", partition="0"}', values: 0+0x8 1+0x71}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n2", partition="0"}', values: 1+0x7 0+0x11 1+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n2", code="leader_silent"}', values: 0+0x7 1 0+0x71}
      - {series: 'up{job="huntlog", instance="n3"}', values: 1+0x80}
      - {series: 'huntlog_voters{job="huntlog", instance="n3", partition="0"}', values: 3+0x80}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n3", partition="0"}', values: 0+0x80}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n3", partition="0"}', values: 1+0x7 0+0x11 1+0x60}
      - {series: 'huntlog_health{job="huntlog", instance="n3", code="leader_silent"}', values: 0+0x7 1 0+0x71}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{severity="critical", alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: []
      - expr: group(max_over_time(ALERTS{alertname="HuntlogNodeDown", alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: [{value: 1}]
  - name: ten minutes of overload
    interval: 15s
    input_series:
      - {series: 'up{job="huntlog", instance="n1"}', values: 1+0x80}
      - {series: 'huntlog_voters{job="huntlog", instance="n1", partition="0"}', values: 3+0x80}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n1", partition="0"}', values: 1+0x80}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n1", partition="0"}', values: 1+0x80}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="leader_silent"}', values: 0+0x80}
      - {series: 'up{job="huntlog", instance="n2"}', values: 1+0x80}
      - {series: 'huntlog_voters{job="huntlog", instance="n2", partition="0"}', values: 3+0x80}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n2", partition="0"}', values: 0+0x80}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n2", partition="0"}', values: 1+0x80}
      - {series: 'huntlog_health{job="huntlog", instance="n2", code="leader_silent"}', values: 0+0x80}
      - {series: 'up{job="huntlog", instance="n3"}', values: 1+0x80}
      - {series: 'huntlog_voters{job="huntlog", instance="n3", partition="0"}', values: 3+0x80}
      - {series: 'huntlog_is_leader{job="huntlog", instance="n3", partition="0"}', values: 0+0x80}
      - {series: 'huntlog_failure_tolerance{job="huntlog", instance="n3", partition="0"}', values: 1+0x80}
      - {series: 'huntlog_health{job="huntlog", instance="n3", code="leader_silent"}', values: 0+0x80}
      - {series: 'huntlog_proposals_total{job="huntlog", instance="n1", result="applied", partition="0"}', values: 0+15000x80}
      - {series: 'huntlog_proposals_total{job="huntlog", instance="n1", result="overloaded", partition="0"}', values: 0+30000x40 1200000+0x39}
      - {series: 'huntlog_disk_free_bytes{job="huntlog", instance="n1"}', values: 2e11-1e9x40 16e10+0x39}
      - {series: 'huntlog_health{job="huntlog", instance="n1", code="disk_nearly_full"}', values: 0+0x80}
      - {series: 'huntlog_events_committed_total{job="huntlog", instance="n1", partition="0"}', values: 0+1500000x80}
      - {series: 'huntlog_events_accepted_total{job="huntlog", instance="n1", partition="0"}', values: 0+1500000x80}
      - {series: 'huntlog_events_accepted_total{job="huntlog", instance="n2", partition="0"}', values: 0+1500000x80}
      - {series: 'huntlog_events_accepted_total{job="huntlog", instance="n3", partition="0"}', values: 0+1500000x80}
    promql_expr_test:
      - expr: group(max_over_time(ALERTS{severity="critical", alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: []
      - expr: group(max_over_time(ALERTS{alertname="HuntlogOverloaded", alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: [{value: 1}]
      # Three replicas are not added up.
      - expr: round(sum(huntlog:events_accepted:rate1m))
        eval_time: 5m
        exp_samples: [{value: 100000}]
