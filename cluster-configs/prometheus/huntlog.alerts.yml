# Generated from node/conditions; do not edit. Needs huntlog.rules.yml.
groups:
  - name: huntlog.alerts
    rules:
      - alert: HuntlogStarting
        expr: 'huntlog_health{code="starting"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node has not finished starting"
          description: "It serves no requests yet. Its standard error and `/readyz` show the progress. Rebuilding the index of a large log takes minutes, during which the client port does not respond."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#starting
      - alert: HuntlogForming
        expr: 'huntlog_health{code="forming"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node belongs to no cluster yet"
          description: "It serves no requests until the cluster is formed, or until it is added to one. Start all initial members, or name them with `huntctl cluster init`. If `cluster.initial_members` has a node that is gone, correct it on all nodes. Add a node to an existing cluster with `huntctl member add`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#forming
      - alert: HuntlogNoLeader
        expr: '(min by (job) (max by (job, partition) (huntlog:leads)) == 0 or max by (job) (huntlog_ready) unless on (job) huntlog_is_leader) unless on (job) huntlog_ready == 1 or max by (job, partition) (huntlog:leads) == 0 and on (job) huntlog_ready == 1 unless on (job, partition) (huntlog_is_leader unless huntlog_leaderless == 1 and on (job, instance) huntlog_ready == 1)'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No node is leader with a quorum"
          description: "The partition's appends and linearizable reads are refused. Nothing that was acknowledged is lost. Start a majority of the voters, and make sure that they can reach each other. If that is already so, check their disks, and that `raft.election_max_ms` is at least 2.5 times their round trip."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#no_leader
      - alert: HuntlogLeaderSilent
        expr: 'max by (job, instance) (huntlog_health{code=~"leader_silent|no_leader"} or huntlog_leaderless) == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A node has lost contact with its leader, or the leader with its quorum"
          description: "The node refuses the partition's appends and linearizable reads, so its clients have to use another one. It stays ready while another partition has a leader. Check the network between its peer port and those of the others, in both directions: routes, firewalls, and packets of the full size (MTU)."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#leader_silent
      - alert: HuntlogCommitStalled
        expr: 'huntlog_health{code="commit_stalled"} == 1'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A leader has entries that it cannot commit, and no transfer is making progress"
          description: "The partition's appends wait or fail. Nothing that was acknowledged is lost. The node stays ready while another partition works. Repair the link, disk or node that the message names. If heartbeats cross a link and entries do not, check that it passes packets of the full size (MTU)."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#commit_stalled
      - alert: HuntlogReplicaStalled
        expr: 'huntlog_health{code="replica_stalled"} == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A node hears its leader, but does not get what the partition commits"
          description: "The node ends the partition's subscriptions and refuses its linearizable reads, and is no use to the quorum. It stays ready while another partition is current. Check its memory and its disk, and that the link from the leader passes packets of the full size (MTU)."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#replica_stalled
      - alert: HuntlogCatchingUp
        expr: 'huntlog_health{code="catching_up"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node has not caught up since its start"
          description: "It is not ready, and its stale reads are old. If its message names a step, take that. Otherwise wait while its lag shrinks, or check that there is a leader, and that the leader reaches the node."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#catching_up
      - alert: HuntlogDraining
        expr: 'huntlog_health{code="draining"} == 1'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A node is drained, or is stopping"
          description: "It does not lead, and refuses new writes and subscriptions. A drained node still serves reads. Put it back into service once its maintenance is over."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#draining
      - alert: HuntlogDnsFailing
        expr: 'huntlog_health{code="dns_failing"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node's DNS look-ups of other members fail or are slow"
          description: "The node uses the last addresses that it has found. It is late to find a member that moves, and late to rejoin after a restart. While look-ups fail, it can do neither. Check that the name in the message exists, and that each name server of the node's machine responds."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#dns_failing
      - alert: HuntlogTimeUnknown
        expr: 'huntlog_health{code="time_unknown"} == 1'
        for: 90s
        labels:
          severity: critical
        annotations:
          summary: "The time is in doubt, because most clocks have jumped, booted or differ"
          description: "Events get the earliest possible time. Play is refused in hunts that may have started, ended, frozen or released a clue by the latest. Compare each clock with a trusted source and correct it, or start the voters that are down. If the clocks are right, wait for up to three minutes, or run `huntctl cluster accept-time --until TIME`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#time_unknown
      - alert: HuntlogClockStep
        expr: 'huntlog_health{code="clock_step"} == 1'
        for: 15s
        labels:
          severity: warning
        annotations:
          summary: "A node's clock has jumped"
          description: "The node does not believe the jump for three minutes. If most clocks stay at the new time, the log follows them, and a jump forward cannot be undone. Correct the clock at once if it is wrong. If it is right, wait, or run `huntctl cluster accept-time --until TIME`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#clock_step
      - alert: HuntlogClockSkew
        expr: 'abs(huntlog_clock_skew_seconds) > 0.5'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A node's clock is far from the others'"
          description: "Hunts start and end by the median of the clocks, which is wrong if a majority of the clocks are wrong. Synchronise the clock of that machine."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#clock_skew
      - alert: HuntlogTimeJump
        expr: 'huntlog_health{code="time_jump"} == 1'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The clocks are too far ahead of the log's time"
          description: "The log keeps its old time, because the jump would end hunts and cannot be undone. Play is refused in hunts that the jump would start or end. Fix the clocks. If they are correct, accept their time with `huntctl cluster accept-time --until TIME`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#time_jump
      - alert: HuntlogLogTimeAhead
        expr: 'max by (job) (huntlog_log_time_lead_seconds) > 0'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The log's time is ahead of the clocks"
          description: "Hunts start and end early by that lead. The log's time advances at half speed until the clocks reach it, so lockouts and retries take twice as long. Correct the clocks if they are behind. Otherwise the lead is gone after twice its length. Until then, start and finish hunts by command, and use `huntctl hunt reopen` on those that have ended early. If that takes too long, restore a backup to a time before the jump, which gives up the later events."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#log_time_ahead
      - alert: HuntlogKeysFull
        expr: 'max by (job) (huntlog_health{code="keys_full"} == 1)'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A partition's table of idempotency keys is full"
          description: "New keys for custom events get `KEYS_FULL`. Guesses and organisers' events go on from a reserve. Send frequent events with `Idempotency-Window: short`, several in a request, or in a session. Only time frees keys: a restart or a deleted hunt does not."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#keys_full
      - alert: HuntlogKeysFilling
        expr: 'max by (job) (huntlog_health{code="keys_filling"} == 1)'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "At the present rate a partition runs out of idempotency keys"
          description: "An identity can keep up 11 new keys a second, or 1,500 with the short window. A higher rate does no harm if it ends before a million keys. Send frequent events with `Idempotency-Window: short`, several in a request, or in a session."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#keys_filling
      - alert: HuntlogAmendmentUnfinished
        expr: 'max by (job) (huntlog_health{code="amendment_unfinished"} == 1)'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A hunt waits for the end of a large amendment"
          description: "The hunt cannot resume, and the public sees it as it was before. Other readers see it half amended. The partition's leader finishes it within minutes. Otherwise read the leader's log. If no voter has the hunt's history, only an `amendment_ended` event ends it."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#amendment_unfinished
      - alert: HuntlogNodeFull
        expr: 'huntlog_health{code="node_full"} == 1'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A node has no room for growth, in its memory or on its disk"
          description: "Writes that need that room get `NO_ROOM`, unless a majority of the nodes has it. Reads, deletions and repeats go on. A node that fills up further stops taking entries. For memory, delete hunts or groups that are no longer needed, wait until idempotency keys and sessions expire, or give the node more. For the disk, set `retention.max_bytes` and restart the node, or enlarge the disk. Writes resume by themselves."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#node_full
      - alert: HuntlogMemoryNearLimit
        expr: 'huntlog_health{code="memory_near_limit"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node uses four fifths of the memory at which it is full"
          description: "A full cluster refuses whatever adds state, and every replica holds the same state. Delete hunts that are no longer needed, or give the nodes more memory. Their state grows with hunts, players, sessions and idempotency keys."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#memory_near_limit
      - alert: HuntlogDiskNearlyFull
        expr: 'max by (job, instance) (huntlog_health{code="disk_nearly_full"} == 1 or predict_linear(huntlog_disk_free_bytes[5m], 900) < 0 and huntlog_disk_free_bytes offset 2m)'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A node's disk is near its floor of free space, or has only minutes left"
          description: "A full cluster refuses new events, and the other replicas grow as fast. Free space or enlarge the disk, or set `retention.max_bytes` and restart the node. Delete nothing in the data directory."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#disk_nearly_full
      - alert: HuntlogDiskHangs
        expr: 'huntlog_health{code="disk_hangs"} == 1'
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "A node's disk does not complete writes"
          description: "The node falls behind, and commits depend on the disks of the others. A leader hands over leadership. Look for errors of the device in the kernel's log, and for a backup that has frozen the file system."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#disk_hangs
      - alert: HuntlogSegmentDamaged
        expr: 'huntlog_health{code="segment_damaged"} == 1'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A part of a node's log is damaged on disk"
          description: "That history has one copy fewer, and the node may refuse its next start. Replace the node with `huntctl member replace` while the others have the data. The command below lists the damage once the node is stopped."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#segment_damaged
      - alert: HuntlogDataDirUnusable
        expr: 'huntlog_health{code="data_dir_unusable"} == 1'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A running node's data directory is gone, read-only or out of inodes"
          description: "The node stops when it needs a new file. If the directory was deleted, its copy of the log ends with the process. Put the directory back, or repair the file system. If the data is gone, replace the node with `huntctl member replace`, and do not restart it first."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#data_dir_unusable
      - alert: HuntlogSnapshotFailed
        expr: 'huntlog_health{code="snapshot_failed"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node could not write its last snapshot"
          description: "Its next start replays more of the log, and its retention frees nothing. Free disk space or raise the limit of open files. The node retries automatically, or on request."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#snapshot_failed
      - alert: HuntlogJobFailed
        expr: 'huntlog_health{code="job_failed"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node's background job has failed: retention, scrub or saving the member list"
          description: "Until the job succeeds, the disk fills, damage goes undetected, or the next start contacts the wrong peers. Remove the cause that the log names. The node retries automatically."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#job_failed
      - alert: HuntlogRetentionWaits
        expr: 'avg_over_time(huntlog_health{code="retention_waits"}[1h]) > 0.5'
        for: 2h
        labels:
          severity: info
        annotations:
          summary: "A node keeps expired events, because it has just started or the clocks have jumped"
          description: "The wait ends within an hour. A node that restarts more often deletes nothing by age. Check the clocks, and find the cause of frequent restarts."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#retention_waits
      - alert: HuntlogPartitionQuarantined
        expr: 'huntlog_health{code="partition_quarantined"} == 1'
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "A node has stopped a partition, because its state is damaged or differs from another node's"
          description: "The partition has one replica fewer, and becomes unavailable if a majority of its replicas stop. The node serves its other partitions, but its retention frees no more disk space. Keep the data directories, and report it with a bundle. The node's message says how to repair it, and for a difference how to tell which side is wrong."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#partition_quarantined
      - alert: HuntlogPartitionsBehind
        expr: 'max by (job) (huntlog_health{code="partitions_behind"} == 1)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A membership change has not reached all partitions"
          description: "These partitions keep their old members, and may still need a removed node. Keep old and new nodes running. The change finishes by itself once each partition has a leader, and a new voter has caught up in it."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#partitions_behind
      - alert: HuntlogUnderReplicated
        expr: 'max by (job) (huntlog_health{code="under_replicated"} == 1)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A partition has fewer working replicas than it should have"
          description: "The partition survives fewer failures. A replica that makes no progress does not count, even if its node responds. Start the missing node, repair the disk or link of a stalled replica, or wait for the healing delay. Healing needs a node that has no replica of the partition yet. If a cluster has grown with `--replicas 1`, set 3 once it has three nodes."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#under_replicated
      - alert: HuntlogMoveBlocked
        expr: 'max by (job) (huntlog_health{code="move_blocked"} == 1)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A replica cannot be moved or rebuilt"
          description: "A removal, a repair or a rebalancing waits. Nothing is lost. Remove the cause that the message names, and the move continues by itself. The target must make progress, keep at least as much history as the node that the replica leaves, and have 1 GiB of disk left after the copy. `huntctl member remove ID --cancel` ends a removal."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#move_blocked
      - alert: HuntlogZoneMajority
        expr: 'max by (job) (huntlog_health{code="zone_majority"} == 1)'
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "One zone has a majority of a partition's voters, although there are enough zones"
          description: "The partition stops if that zone fails. Wait for the moves in progress. Otherwise give each zone a working node that can take the replica: one for the same pools, with enough retention and disk space."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#zone_majority
      - alert: HuntlogOldConsumers
        expr: 'huntlog_health{code="old_consumers"} == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A reader, subscriber or worker does not cover the pools"
          description: "It misses the events of all hunts in pools. Correct the client that the message names. A program with generated stubs must cover the pools' partitions, and send the header `huntlog-knows-pools`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#old_consumers
      - alert: HuntlogNoQuorum
        expr: 'min by (job) (huntlog:failure_tolerance) < 0 or max by (job) (huntlog:up) == 0 or huntlog:partitions_unseen > 0 and on (job) huntlog_placement_replicas > 0 or max by (job) (last_over_time(huntlog:up[15m])) unless on (job) huntlog:up'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No majority of the voters is up and connected"
          description: "Nothing can be appended to the partitions concerned; with placement, others can still take writes. Nothing that was acknowledged is lost. Start the missing nodes on their own data directories, or repair the network. Never empty a directory, and never start a node on an older copy. If most disks are lost for good, stop all surviving nodes, and form a new cluster: run `huntlog-node restore` with a `--from` for each survivor's directory and for the last backup."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#no_quorum
      - alert: HuntlogFailureToleranceZero
        expr: 'min by (job) (huntlog:failure_tolerance == 0 and max by (job, partition) (huntlog_voters) > 1)'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The next failure of a voter stops all writes"
          description: "The cluster works, with exactly a quorum. Postpone all maintenance. Bring the missing voters back, or replace them unless they report forked logs; give a cluster of two a third voter."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#failure_tolerance_zero
      - alert: HuntlogDigestsIgnored
        expr: 'min by (job, instance) (huntlog_applied_log_index and on (job, instance, partition) count_values by (job, instance) ("partition", huntlog_setting{key="raft.ignore_digests_partition"})) < on (job, instance) huntlog_setting{key="raft.ignore_digests_through"}'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A node ignores the digests in new entries"
          description: "It applies further entries even after its state has diverged. Lower `raft.ignore_digests_through` to the entry that it was set for, and restart the node."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#digests_ignored
      - alert: HuntlogNodeDown
        expr: 'huntlog:up == 0 or huntlog:nodes_unseen > 0'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A node does not respond"
          description: "The cluster survives one failure fewer, and clients of that address have to use another. Check the address. If the process runs, its `/readyz` says whether it is still starting. If it has exited, its exit status says whether a restart can help; otherwise replace the node, even if placement has rebuilt its replicas. If it reports forked logs, keep its directory: it holds events that the others lack."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#node_down
      - alert: HuntlogNodeRestarts
        expr: 'changes(process_start_time_seconds[15m]) > 2 and on (job, instance) huntlog:up'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "A node keeps going down and coming back"
          description: "Each outage breaks the connections of its clients, and may cost an election. Read its supervisor's log, and look for kills for lack of memory."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#node_restarts
      - alert: HuntlogPartialAnswer
        expr: 'huntlog:up == 1 unless on (job, instance) huntlog_health'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A node responds, but some of its metrics are missing"
          description: "Most conditions cannot be seen on that node. If it refuses the doctor, give a certificate or a token with the role `operator`. Otherwise it is overloaded or stalled."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#partial_answer
      - alert: HuntlogOtherCluster
        expr: 'count by (job) (count by (job, cluster_id) (huntlog_cluster_member)) > 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Nodes of different clusters are listed together"
          description: "Clients with this list are refused by some nodes, and figures mix both clusters. Correct the list of endpoints. In Prometheus, give each cluster a job of its own. But if a member has lost its disk and formed a second cluster, stop that node and replace it."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#other_cluster
      - alert: HuntlogLeadersDisagree
        expr: 'count by (job) (max by (job, partition) (huntlog_leader_id) != min by (job, partition) (huntlog_leader_id > 0))'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Nodes follow different leaders"
          description: "Only one of these leaders can commit, and clients of the other wait or are refused. Repair the network between the nodes. The deposed leader steps down once it hears of the new one."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#leaders_disagree
      - alert: HuntlogLeaderChanges
        expr: 'max by (job) (huntlog:leader_changes:increase10m) > 3'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The leader changes often"
          description: "Each election delays appends by a few hundred milliseconds. Look for a slow disk, a lossy network or a starved process. Raise `raft.election_min_ms` and `raft.election_max_ms` if such pauses are normal."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#leader_changes
      - alert: HuntlogLeadersUneven
        expr: 'max by (job) (max by (job, partition) ((huntlog:leads == 1) * on (job, instance) group_left huntlog:partitions_led) - min by (job, partition) (0 * huntlog_failure_tolerance + on (job, instance) group_left huntlog:partitions_led)) > 1'
        for: 10m
        labels:
          severity: info
        annotations:
          summary: "A leader leads at least two partitions more than another voter of its partition"
          description: "That node reaches its limits first, and its failure holds up more hunts. If `cluster.balance_after_seconds` is 0, set it or move leaders with `huntctl leader transfer`. Otherwise check whether the node that leads the fewest partitions is lagging."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#leaders_uneven
      - alert: HuntlogPeerUnreachable
        expr: 'huntlog_peer_last_contact_seconds > 3 and on (job, peer) label_replace(huntlog_build_info, "peer", "$1", "node_id", "(.+)")'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A node cannot reach a running peer"
          description: "The cluster may not survive the failure of another node. Check routes and firewalls between the peer addresses, in both directions."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#peer_unreachable
      - alert: HuntlogPeerSlow
        expr: 'huntlog:peer_round_trip_seconds:p50 > on (job, instance) group_left huntlog_setting{key="raft.election_max_ms"} / 2000'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The round trip to a peer takes more than half of the leader's lease"
          description: "The leader refuses some writes with `NO_LEADER`, and elections may fail or be needless. Check the network, or set `raft.election_max_ms` to 2.5 times the round trip on all nodes."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#peer_slow
      - alert: HuntlogReplicaLagging
        expr: 'max by (job, peer) (huntlog:replication_lag_entries unless on (job, partition) (huntlog_learners{partition!="0"} > 0 and on (job) huntlog_placement_moves > 0)) > 1000 or max by (job, instance) (huntlog:apply_lag_entries) > 1000'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A replica is far behind the leader's log"
          description: "Its reads wait or are old, and commits stall if the quorum comes to need it. Check that node's disk, CPU and network."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#replica_lagging
      - alert: HuntlogEvenVoters
        expr: 'min by (job) ((max by (job, partition) (huntlog_voters) > 0) % 2) == 0'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The number of voters is even"
          description: "The cluster survives no more failures than with one voter fewer, and each commit waits for one more disk. Promote one more node, or remove one."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#even_voters
      - alert: HuntlogLearnerWaiting
        expr: 'max by (job) (huntlog_learners) > 0 unless on (job) huntlog_placement_replicas > 0'
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "A learner has not been promoted"
          description: "It keeps a copy of the log, but does not help the cluster to survive a failure. Promote it, unless it is meant to serve reads only."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#learner_waiting
      - alert: HuntlogVersionSkew
        expr: 'count by (job) (count by (job, version) (huntlog_build_info)) > 1'
        for: 24h
        labels:
          severity: warning
        annotations:
          summary: "Nodes run different releases"
          description: "The features of the newer release cannot be used. Finish the upgrade, or roll it back."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#version_skew
      - alert: HuntlogUpgradeNotFinalized
        expr: 'min by (job) (huntlog_feature_level_max) > min by (job) (max by (job, partition) (huntlog_feature_level))'
        for: 24h
        labels:
          severity: info
        annotations:
          summary: "All nodes support a higher feature level than the active one"
          description: "The features and limits of the new release are not active. Finalize the upgrade once you no longer want to go back. It cannot be undone."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#upgrade_not_finalized
      - alert: HuntlogSettingsDiffer
        expr: 'max by (job, key) (huntlog_setting{key=~"raft.heartbeat_ms|raft.election_min_ms|raft.election_max_ms|retention.max_age_seconds|retention.max_bytes"}) != min by (job, key) (huntlog_setting) unless on (job, key) (huntlog_setting{key=~"retention.*"} and on (job) huntlog_placement_replicas > 0) or max by (job, key) (max by (job, key, partition) (huntlog:retention) != min by (job, key, partition) (huntlog:retention))'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Nodes differ in Raft's timers or their retention, or one has an outdated `cluster.initial_members`"
          description: "Different timers cause needless elections, and a different retention leaves history with fewer copies. A node that lists only itself can form a second cluster if it loses its disk, and a restored cluster waits for every listed node. Compare the nodes' files, environments and flags, and restart the nodes that you correct."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#settings_differ
      - alert: HuntlogHistoryDiffers
        expr: 'max by (job, instance) (huntlog_first_log_index > on (job, partition) group_left min by (job, partition) (huntlog_first_log_index)) unless on (job, instance) huntlog_setting{key=~"retention.*"} > 0'
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "A node without a retention limit lacks history that another node has"
          description: "The oldest events have fewer copies than there are nodes. Keep the nodes that have these events for as long as you need the events."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#history_differs
      - alert: HuntlogAppendSlow
        expr: 'max by (job) (huntlog:append_seconds:p99) > 0.1024'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Appends are slow"
          description: "Players wait, and producers may run into their deadlines. See in which stage the time goes: `queue_ms` is load, `own_sync_ms` the disk, the rest of `commit_ms` the followers and the network."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#append_slow
      - alert: HuntlogOverloaded
        expr: 'huntlog:overloaded:ratio > 0.01'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Appends are refused because of overload"
          description: "Producers have to wait and retry. No refused append is applied. Lower the load, send larger batches or use more connections. Look for a slow disk."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#overloaded
      - alert: HuntlogUnknownOutcomes
        expr: 'max by (job) (huntlog:unknown_outcomes:rate1m) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Appends keep ending without a known outcome"
          description: "Producers have to retry them with the same sequence, and are held up. Find out why leaders lose their quorum, or why followers lose their leader."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#unknown_outcomes
      - alert: HuntlogSubscriberLagging
        expr: 'huntlog_subscriber_lag_events_max > 100000 and delta(huntlog_subscriber_lag_events_max[5m]) >= 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A subscriber is far behind, and is not catching up"
          description: "Its handler acts late, and retention may delete events before it receives them. Speed that handler up, or divide the hunts among several subscriptions."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#subscriber_lagging
      - alert: HuntlogGroupLagging
        expr: 'max by (job, group) (huntlog_group_lag_seconds) > 60'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A group has not settled an event that is more than a minute old"
          description: "Its handlers act late, and retention may delete events before the group receives them. Start workers if it has none, or more if they are busy. Resume it if it is paused. If keys fail, `huntctl group keys` has the reasons."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#group_lagging
      - alert: HuntlogGroupKeysHeld
        expr: 'sum by (job, group) (huntlog_group_held_keys) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Keys of a group wait for an operator"
          description: "None of their events is delivered. Other keys go on. Read the reasons with `huntctl group keys`. Fix the handler and `release` the key, or `skip` the event. After PARKED_FULL, `replay` or `discard` the parked events too; a replay waits until its key is released."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#group_keys_held
      - alert: HuntlogGroupEventsParked
        expr: 'sum by (job, group) (huntlog_group_parked_events) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A group has parked events"
          description: "No handler has dealt with them. With 10,000 of them in a partition, keys are held instead. Read the reasons with `huntctl group parked list`. Fix the handler and `replay` them, or `discard` them."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#group_events_parked
      - alert: HuntlogGroupStalled
        expr: 'max by (job, group) (huntlog_group_stalled) > 0'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A group has reached its limit of unfinished keys, and reads no further"
          description: "Healthy keys get no deliveries either. No event is dropped. Fix the handler, then run `huntctl group release GROUP --all`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#group_stalled
      - alert: HuntlogGroupGap
        expr: 'sum by (job, group) (huntlog_group_gap_offsets) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Retention has deleted events that a group had not settled, or had parked"
          description: "No handler will get them. The group continues after them. `huntctl group get` names the loss. Keep history for longer than a group can lag. `huntctl group acknowledge-loss` ends the warning."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#group_gap
      - alert: HuntlogGroupDiffers
        expr: 'max by (job) (huntlog_health{code="group_differs"} == 1)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Some partitions lack a group, or have other settings for it"
          description: "Workers stop where the group is missing, and events are treated differently where it differs. A change failed partway. Run the same command again."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#group_differs
      - alert: HuntlogSubscribersDropped
        expr: 'increase(huntlog_subscribers_dropped_total[10m]) > 0'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "Subscribers or readers were disconnected for not reading their streams"
          description: "Their handlers hang. They lose nothing if they resume at the offset given in the error. Find the handler that stops for 30 seconds or more."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#subscribers_dropped
      - alert: HuntlogFoldsRefused
        expr: 'increase(huntlog_folds_refused_total[10m]) > 0'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "Queries about the past of hunts were refused"
          description: "Moments, histories and what-ifs fail, because too many are queued or a hunt is too large. Appends and reads of the present go on. Find the caller. Spread its queries over the nodes, and have a time slider fetch one history instead of many moments."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#folds_refused
      - alert: HuntlogNearLimit
        expr: 'huntlog:limit_used:ratio{what!~"(in_flight|memory)_bytes"} > 0.8'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Sessions, loads, idempotency keys, hunts, players, groups, subscribers, reads or connections are near their limit"
          description: "At the limit new ones are refused, or displace idle ones. Reuse sessions and connections, and spread readers over the nodes. Keys last a day: send frequent events, such as positions, with the short window. For room for hunts, delete old ones or add a pool."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#near_limit
      - alert: HuntlogInsecure
        expr: 'huntlog_health{code="insecure"} == 1'
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "A node accepts plaintext connections from other machines"
          description: "Anyone who reaches its ports can read and change everything. Keep the network private, or turn TLS on by two rolling restarts. Make the certificates of all nodes with one command."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#insecure
      - alert: HuntlogTlsPermissive
        expr: 'huntlog_health{code="tls_permissive"} == 1'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A node accepts plaintext connections as well as TLS"
          description: "Callers can avoid all checks by leaving TLS out. Once all nodes and clients use TLS, restart the nodes one by one with `tls.mode` set to `required`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#tls_permissive
      - alert: HuntlogCertificateExpires
        expr: 'huntlog_health{code="certificate_expires"} == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A node's certificate, or a CA in use, has less than 14 days and a sixth of its lifetime left"
          description: "Once it expires, the node, or the callers of that CA, cannot connect. Issue a new one with `huntctl cert issue`, and put it in the place of the old one. No restart is needed."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#certificate_expires
      - alert: HuntlogCertificateExpiresSoon
        expr: 'huntlog_health{code="certificate_expires_soon"} == 1'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A node's certificate, or a CA in use, has less than two days and a 24th of its lifetime left, or has expired"
          description: "Certificates that were issued together expire together, and the cluster stops. Issue a new one with `huntctl cert issue`, and put it in the place of the old one. No restart is needed."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#certificate_expires_soon
      - alert: HuntlogCertificateReloadFailed
        expr: 'huntlog_health{code="certificate_reload_failed"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node's certificate, key or CA on disk cannot be used"
          description: "The node keeps using the previous ones, but would fail to restart. Correct the file that the message names."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#certificate_reload_failed
      - alert: HuntlogAccessReloadFailed
        expr: 'huntlog_health{code="access_reload_failed"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node's access file on disk cannot be used"
          description: "The node keeps enforcing the previous rules, but would fail to restart. Correct the line that the message names. `huntctl access check` finds such errors beforehand."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#access_reload_failed
      - alert: HuntlogTokenIgnored
        expr: 'huntlog_health{code="token_ignored"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A token in a node's access file is listed under a different identity from the one it was made for"
          description: "The node refuses that token. Move the line that the message names, with its comment, to the right identity. `huntctl token new NAME --access FILE` puts it there."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#token_ignored
      - alert: HuntlogAccessDiffers
        expr: 'huntlog_health{code="access_differs"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Nodes have different access files"
          description: "Each enforces its own, so a caller's rights depend on the node that it reaches. Copy the right file to every node."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#access_differs
      - alert: HuntlogAuditUnavailable
        expr: 'huntlog_health{code="audit_unavailable"} == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A node cannot write its audit log"
          description: "It refuses administrative calls, and refused callers are not recorded. Appends go on. Free space, or correct the directory of `audit.path`. The node retries automatically."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#audit_unavailable
      - alert: HuntlogHandshakesRefused
        expr: 'rate(huntlog_tls_handshakes_total{result!="ok"}[2m]) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node keeps refusing TLS handshakes"
          description: "A client or a peer is locked out, or an unknown caller is trying to connect. Find the address and the reason in the audit log, and run `huntctl cert check` with the files of that caller."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#handshakes_refused
      - alert: HuntlogRequestsDenied
        expr: 'rate(huntlog_requests_denied_total[2m]) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node keeps refusing callers without an identity or a permission"
          description: "A client cannot do its work, or is trying what it should not. Find the caller in the audit log. `huntctl access check` shows the rule that decides."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#requests_denied
      - alert: HuntlogQuotaRefused
        expr: 'rate(huntlog_quota_refusals_total[2m]) > 0'
        for: 5m
        labels:
          severity: info
        annotations:
          summary: "An identity runs into its quota"
          description: "Its appends or subscriptions wait. Other identities are not affected. Find the identity in the audit log. Lower its load, or raise its `quota` in the access file."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#quota_refused
      - alert: HuntlogDiskFilling
        expr: 'predict_linear(huntlog_disk_free_bytes[6h], 86400) < 0 and predict_linear(huntlog_disk_free_bytes[30m], 86400) < 0 and huntlog_disk_free_bytes offset 30m'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "At its present rate a node's disk is full within a day"
          description: "A full cluster refuses new events, and the other replicas grow as fast. Enlarge the disk, or set `retention.max_bytes` and restart the node."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#disk_filling
      - alert: HuntlogDormantReplicas
        expr: 'huntlog_dormant_bytes > on (job, instance) 0.25 * huntlog_disk_size_bytes'
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "Replicas that have left a node still take up space on its disk"
          description: "The space is not available to the node's other replicas, or to new ones. Stop the node, run `huntlog-node compact --drop-dormant` with its configuration, and start it again. Delete nothing in the data directory."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#dormant_replicas
      - alert: HuntlogSyncSlow
        expr: 'huntlog:sync_seconds:p99 > 0.1024 or huntlog:sync_seconds:p99 > 0.0256 > on (job) group_left 4 * quantile by (job) (0.5, huntlog:sync_seconds:p99 > 0)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node's disk syncs slowly, by itself or compared with the others"
          description: "Every append waits for the syncs of a quorum. Measure the disk, and move whatever else writes to it."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#sync_slow
      - alert: HuntlogUnsafeFileSystem
        expr: 'huntlog_disk_size_bytes{file_system=~"tmpfs|ramfs|overlay|nfs|nfs4|cifs|smb3|9p|ceph|virtiofs|fuse.sshfs|fuse.s3fs|fuse.glusterfs"}'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A data directory is in memory, in a container's own layer, or on a network file system"
          description: "Acknowledged events may not survive a reboot, a new container or a lost connection. Stop the node, and move its directory to a local disk or a block volume."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#unsafe_file_system
      - alert: HuntlogSnapshotStale
        expr: 'max by (job, instance) (huntlog_snapshot_age_seconds > on (job, instance) group_left 4 * huntlog_setting{key="snapshot.every_seconds"} and huntlog_snapshot_pending_bytes > 0)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node has new entries, and no snapshot for four times `snapshot.every_seconds`"
          description: "Its next start replays more of the log, and its retention frees nothing. Take a snapshot, and act on the error if there is one."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#snapshot_stale
      - alert: HuntlogScrubStalled
        expr: 'huntlog_storage_scrub_idle_seconds > 259200'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node's scrub has read nothing for three days"
          description: "Damage to old segments goes undetected until the data is needed. Look for the scrub's warnings in the log. A restart begins a new pass."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#scrub_stalled
      - alert: HuntlogBackupOld
        expr: 'min by (job) (huntlog_backup_age_seconds > 0) > 93600'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The last successful backup is more than 26 hours old"
          description: "A restore would lose everything since then, and retention may overtake the backup. Run `systemctl start huntlog-backup` on the machine that makes the backups, and act on its error. If you no longer make backups, run `huntctl backup --forget`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#backup_old
      - alert: HuntlogErasurePending
        expr: 'max without (partition) (huntlog_erasure_pending_seconds) > 1209600'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node has not been compacted since a player was erased or a hunt deleted"
          description: "No request returns the erased texts, but the node's files may still have them. Stop the node, run `huntlog-node compact --drop-dormant` with its configuration, and start it again. Do so for one node at a time. With placement, run `huntctl placement set --heal-after off` first, and set it back afterwards."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#erasure_pending
      - alert: HuntlogDescriptorsNearLimit
        expr: 'process_open_fds / process_max_fds > 0.8 and on (job, instance) huntlog:up'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node is near its limit of open files and connections"
          description: "At the limit it accepts no connection and writes no snapshot. Raise the limit (systemd's `LimitNOFILE`) to 65,536, and restart the node."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#descriptors_near_limit
      - alert: HuntlogDescriptorLimitLow
        expr: 'huntlog_limit{what="client_connections"} < 1024'
        for: 5m
        labels:
          severity: info
        annotations:
          summary: "A node's limit of open files leaves room for few clients"
          description: "Beyond that number, idle connections are closed and new ones wait. Raise the limit (systemd's `LimitNOFILE`) to 65,536, and restart the node."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#descriptor_limit_low
      - alert: HuntlogErrorsLogged
        expr: 'increase(huntlog_log_errors_total[10m]) > 0 or huntlog_log_errors_total > 0 and time() - process_start_time_seconds < 600'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "A node has logged errors in the last minutes"
          description: "A healthy node logs none. Read them: each says what happened."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#errors_logged
      - alert: HuntlogLogLinesDropped
        expr: 'increase(huntlog_log_lines_dropped_total[10m]) > 0'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: "A node's standard error is not read fast enough"
          description: "Log lines are lost. The node goes on, and keeps the newest ones in memory. Restart the collector of the log, or choose a quieter `log.level`."
          value: "{{ $value | humanize }}"
          runbook: cluster-configs/operating/runbooks.md#log_lines_dropped
