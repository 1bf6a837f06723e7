# Recording rules for the alerts and the dashboards. Each cluster needs a job of its own, and a
# scrape at least every 30 s.
groups:
  - name: huntlog.rules
    rules:
      # The nodes: targets of a job with such a name, and any that answered as a node today.
      - record: huntlog:up
        expr: up{job=~"huntlog(-cluster.*)?"} or up and on (job, instance) last_over_time(huntlog_build_info[1d])
      # Members that are not even targets. Pod discovery, for one, leaves out a pending pod.
      - record: huntlog:nodes_unseen
        expr: >-
          clamp_min(max by (job) (huntlog_voters + huntlog_learners) - count by (job) (huntlog:up), 0)
          or 0 * count by (job) (huntlog:up)

      # A leader that is cut off goes on calling itself the leader.
      - record: huntlog:leads
        expr: >-
          huntlog_is_leader unless huntlog_leaderless == 1
          unless on (job, instance) huntlog_health{code="leader_silent"} == 1
          or 0 * huntlog_is_leader or 0 * huntlog_quarantined
      # Of the voters in service. Only voters tell a failure tolerance.
      - record: huntlog:partitions_led
        expr: >-
          sum by (job, instance) (huntlog:leads)
          and on (job, instance) huntlog_failure_tolerance and on (job, instance) huntlog_ready == 1
      # Each voter counts the voters that it reaches; one whose disk hangs answers, but is of no
      # use. There is a quorum if the best connected voter has one. That voter may fail next, so
      # the second best says what the cluster survives.
      - record: huntlog:voters_to_spare
        expr: >-
          huntlog_failure_tolerance - on (job, partition) group_left
          sum by (job, partition) (0 * huntlog_failure_tolerance + on (job, instance) group_left huntlog_health{code="disk_hangs"})
          or huntlog_failure_tolerance
      - record: huntlog:failure_tolerance
        expr: >-
          max by (job, partition) (huntlog:voters_to_spare) < 0
          or clamp_min(min by (job, partition) (topk by (job, partition) (2, huntlog:voters_to_spare)), 0)
      # With placement, a partition whose nodes are all down has no series at all.
      - record: huntlog:partitions_unseen
        expr: clamp_min(max by (job) (huntlog_partitions) - count by (job) (count by (job, partition) (huntlog:leads)), 0)
      # The retention of each voter of each partition.
      - record: huntlog:retention
        expr: >-
          0 * huntlog_failure_tolerance + on (job, instance) group_left (key) huntlog_setting{key="retention.max_bytes"}
          or 0 * huntlog_failure_tolerance + on (job, instance) group_left (key) huntlog_setting{key="retention.max_age_seconds"}
      # Rounded down, because increase() extrapolates. Every replica sees a change, but only the
      # old leader knows that it was made to even out the leaders.
      - record: huntlog:leader_changes:increase10m
        expr: >-
          floor(clamp_min(max by (job, partition) (increase(huntlog_leader_changes_total[10m]))
          - sum by (job, partition) (increase(huntlog_leaders_balanced_total[10m]) or 0 * huntlog_leader_changes_total), 0))

      # Only the leader counts an event's outcome.
      - record: huntlog:events_accepted:rate1m
        expr: sum by (job, partition) (rate(huntlog_events_committed_total[1m]))
      - record: huntlog:events_rejected:rate1m
        expr: sum by (job, partition, reason) (rate(huntlog_events_rejected_total[1m]))
      - record: huntlog:events
        expr: max by (job, partition) (huntlog_end_offset)
      - record: huntlog:hunts
        expr: max by (job, partition) (huntlog_hunts)
      - record: huntlog:sessions
        expr: max by (job, partition) (huntlog_sessions)

      # A batch is counted by one node only, so these are sums.
      - record: huntlog:proposals:rate1m
        expr: sum by (job, partition, result) (rate(huntlog_proposals_total[1m]))
      - record: huntlog:overloaded:ratio
        expr: sum by (job, partition) (huntlog:proposals:rate1m{result="overloaded"}) / sum by (job, partition) (huntlog:proposals:rate1m)
      - record: huntlog:unknown_outcomes:rate1m
        expr: sum by (job, partition) (huntlog:proposals:rate1m{result="unknown"} or rate(huntlog_forwarded_requests_total{result="lost"}[1m]))
      - record: huntlog:append_seconds:p50
        expr: histogram_quantile(0.5, sum by (job, partition, le) (rate(huntlog_append_seconds_bucket[1m])))
      - record: huntlog:append_seconds:p99
        expr: histogram_quantile(0.99, sum by (job, partition, le) (rate(huntlog_append_seconds_bucket[1m])))

      # Both terms of each lag come from one scrape of one node, so no time passes between them.
      - record: huntlog:replication_lag_entries
        expr: max by (job, partition, peer) (huntlog_last_log_index - on (job, instance, partition) group_right huntlog_peer_matched_log_index)
      - record: huntlog:apply_lag_entries
        expr: clamp_min(huntlog_committed_log_index - huntlog_applied_log_index, 0)

      - record: huntlog:sync_seconds:p99
        expr: histogram_quantile(0.99, rate(huntlog_storage_sync_seconds_bucket[2m]))
      - record: huntlog:peer_round_trip_seconds:p50
        expr: histogram_quantile(0.5, rate(huntlog_peer_round_trip_seconds_bucket[1m]))

      - record: huntlog:limit_used:ratio
        expr: huntlog_sessions / on (job, instance) group_left huntlog_limit{what="sessions"}
        labels: {what: sessions}
      - record: huntlog:limit_used:ratio
        expr: huntlog_loads / on (job, instance) group_left huntlog_limit{what="loads"}
        labels: {what: loads}
      - record: huntlog:limit_used:ratio
        expr: huntlog_idempotency_keys / on (job, instance) group_left huntlog_limit{what="idempotency_keys"}
        labels: {what: idempotency_keys}
      - record: huntlog:limit_used:ratio
        expr: huntlog_hunts / on (job, instance) group_left huntlog_limit{what="hunts"}
        labels: {what: hunts}
      - record: huntlog:limit_used:ratio
        expr: huntlog_hunt_ids / on (job, instance) group_left huntlog_limit{what="hunt_ids"}
        labels: {what: hunt_ids}
      - record: huntlog:limit_used:ratio
        expr: huntlog_hunt_players / on (job, instance) group_left huntlog_limit{what="hunt_players"}
        labels: {what: hunt_players}
      - record: huntlog:limit_used:ratio
        expr: huntlog_groups / on (job, instance) group_left huntlog_limit{what="groups"}
        labels: {what: groups}
      - record: huntlog:limit_used:ratio
        expr: huntlog_subscribers / on (job, instance) group_left huntlog_limit{what="subscribers"}
        labels: {what: subscribers}
      - record: huntlog:limit_used:ratio
        expr: huntlog_reads / on (job, instance) group_left huntlog_limit{what="reads"}
        labels: {what: reads}
      - record: huntlog:limit_used:ratio
        expr: huntlog_queued_reads / on (job, instance) group_left huntlog_limit{what="queued_reads"}
        labels: {what: queued_reads}
      - record: huntlog:limit_used:ratio
        expr: huntlog_client_connections / on (job, instance) group_left huntlog_limit{what="client_connections"}
        labels: {what: client_connections}
      - record: huntlog:limit_used:ratio
        expr: huntlog_in_flight_bytes / on (job, instance) group_left huntlog_limit{what="in_flight_bytes"}
        labels: {what: in_flight_bytes}
      - record: huntlog:limit_used:ratio
        expr: process_resident_memory_bytes / on (job, instance) group_left huntlog_limit{what="memory_bytes"}
        labels: {what: memory_bytes}
      - record: huntlog:limit_used:ratio
        expr: huntlog_subscribing_connections / on (job, instance) group_left huntlog_limit{what="subscribing_connections"}
        labels: {what: subscribing_connections}
