# Alerts for huntlog-notifier, scraped as the job huntlog-notifier. The lag, the parked events and
# the losses of its groups have their alerts in huntlog.alerts.yml.
groups:
  - name: huntlog-notifier.alerts
    rules:
      - alert: HuntlogNotifierDown
        expr: 'up{job="huntlog-notifier"} == 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A notifier does not respond"
          description: "Other instances take over its deliveries, but not its browsers. Read its log, and start it again."
      - alert: HuntlogNotifierAllDown
        expr: 'max by (job) (up{job="huntlog-notifier"}) == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No notifier responds"
          description: "Nothing is delivered, and no scoreboard is served. Events wait in their groups. Start an instance."
      - alert: HuntlogNotifierDetached
        expr: 'max by (job, endpoint) (huntlog_notifier_detached) == 1'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The worker of {{ $labels.endpoint }} cannot attach to its group"
          description: "The notifier's log has the cause. Run `huntlog-notifier init` if the group is missing, or check the cluster and the identity's rights."
      - alert: HuntlogNotifierCircuitOpen
        expr: 'max by (job, endpoint) (huntlog_notifier_circuit_open) == 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The endpoint {{ $labels.endpoint }} keeps failing"
          description: "Its events wait, and are delivered once it works again. `huntctl group keys` shows its last response, and `huntlog-notifier test` tries it. If that works, a bad event is in the way: settle it with `huntctl group skip`."
      - alert: HuntlogNotifierPaused
        expr: 'max by (job, endpoint) (huntlog_notifier_paused) == 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The endpoint {{ $labels.endpoint }} has responded with a permanent error"
          description: "Its events wait. Correct its URL and reload, or remove the endpoint and delete its group."
      - alert: HuntlogNotifierReloadFailed
        expr: 'huntlog_notifier_reload_failed == 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A notifier has refused its new configuration"
          description: "It runs with the previous one. Its log has the errors. Correct the file and reload."
      - alert: HuntlogNotifierScoreboardStale
        expr: 'huntlog_notifier_scoreboards_stale > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A public scoreboard is not live"
          description: "Players see the last standings that could be read. The notifier's log has the cause."
      - alert: HuntlogNotifierBrowsersRefused
        expr: 'increase(huntlog_notifier_browsers_refused_total[2m]) > 0'
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The scoreboard keeps refusing browsers"
          description: "Raise `connections` and the limit of open files, or add an instance."
