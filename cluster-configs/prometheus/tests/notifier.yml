rule_files: [../huntlog-notifier.alerts.yml]
evaluation_interval: 30s
tests:
  - name: each fault fires its alert when it lasts
    interval: 30s
    input_series:
      - {series: 'up{job="huntlog-notifier"}', values: 0+0x20}
      - {series: 'huntlog_notifier_detached{endpoint="a"}', values: 1+0x20}
      - {series: 'huntlog_notifier_circuit_open{endpoint="a"}', values: 1+0x20}
      - {series: 'huntlog_notifier_paused{endpoint="a"}', values: 1+0x20}
      - {series: huntlog_notifier_reload_failed, values: 1+0x20}
      - {series: huntlog_notifier_scoreboards_stale, values: 2+0x20}
      - {series: huntlog_notifier_browsers_refused_total, values: 0+3x20}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{value: 8}]
  - name: a restart, a short outage and one burst of browsers fire none
    interval: 30s
    input_series:
      - {series: 'up{job="huntlog-notifier"}', values: 1 0 0 1+0x17}
      - {series: 'huntlog_notifier_detached{endpoint="a"}', values: 0 1 1 0+0x17}
      - {series: 'huntlog_notifier_circuit_open{endpoint="a"}', values: 1+0x7 0+0x12}
      - {series: huntlog_notifier_scoreboards_stale, values: 0 1 0+0x18}
      - {series: huntlog_notifier_browsers_refused_total, values: 0 0 50+0x18}
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertstate="firing"}[10m])
        eval_time: 10m
        exp_samples: []
