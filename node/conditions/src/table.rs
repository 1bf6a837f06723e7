//! The table itself.

use crate::row::{Readiness, Row, Severity};

/// Declares the conditions: name, id, severity, the role in `/readyz` if any, and the texts.
macro_rules! conditions {
    ($($name:ident = $id:literal, $severity:ident $(as $readiness:ident)? {
        meaning: $meaning:literal, $($field:ident: $text:literal,)*
    })*) => {
        /// A state of a node or of a cluster that an operator should know of.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Condition {
            $(#[doc = concat!($meaning, ".")] $name,)*
        }

        impl Condition {
            /// Every condition, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the condition's row of the table.
            #[must_use]
            pub fn row(self) -> Row {
                match self {$(Self::$name => Row {
                    id: $id,
                    alert: concat!("Huntlog", stringify!($name)),
                    severity: Severity::$severity,
                    readiness: [$(Readiness::$readiness)?].first().copied(),
                    meaning: $meaning,
                    $($field: $text,)*
                },)*}
            }
        }
    };
}

impl Condition {
    /// Whether the condition makes a node exit within a second. That is too fast for a scrape,
    /// so [`Self::NodeDown`] fires instead.
    #[must_use]
    pub fn ends_node(self) -> bool {
        matches!(self, Self::Failed | Self::DigestsDiffer)
    }

    /// Returns the reason why the condition is not tested on real nodes, or `None` if it is.
    /// Without real nodes, the doctor's check is tested on fake answers.
    #[must_use]
    pub fn why_not_provoked(self) -> Option<&'static str> {
        match self {
            Self::ScrubStalled => Some("it takes three days"),
            Self::ErasurePending => Some("the alert takes 14 days"),
            Self::AmendmentUnfinished => Some("a small amendment ends within a second"),
            Self::BackupOld => Some("it takes more than a day"),
            _ => self
                .ends_node()
                .then_some("the node exits before it can be queried"),
        }
    }
}

conditions! {
    // A node reports these about itself.
    Failed = "failed", Critical as Failure {
        meaning: "A node has failed, and its process is exiting",
        impact: "The node serves no requests, and does not count towards the quorum.",
        next_step: "Read the last lines of its log. Its exit status says whether a restart can \
            help.",
        command: "huntctl cluster status",
    }
    Starting = "starting", Warning as Reason {
        meaning: "A node has not finished starting",
        impact: "It serves no requests yet.",
        next_step: "Its standard error and `/readyz` show the progress. Rebuilding the index of a \
            large log takes minutes, during which the client port does not respond.",
        command: "huntctl cluster status",
    }
    Forming = "forming", Warning as Reason {
        meaning: "A node belongs to no cluster yet",
        impact: "It serves no requests until the cluster is formed, or until it is added to one.",
        next_step: "Start all initial members, or name them with `huntctl cluster init`. If \
            `cluster.initial_members` has a node that is gone, correct it on all nodes. Add \
            a node to an existing cluster with `huntctl member add`.",
        command: "huntctl cluster status",
    }
    NoLeader = "no_leader", Critical as Reason {
        meaning: "No node is leader with a quorum",
        impact: "The partition's appends and linearizable reads are refused. Nothing that \
            was acknowledged is lost.",
        next_step: "Start a majority of the voters, and make sure that they can reach each other. \
            If that is already so, check their disks, and that `raft.election_max_ms` is at least \
            2.5 times their round trip.",
        command: "huntctl cluster status",
    }
    LeaderSilent = "leader_silent", Warning as Reason {
        meaning: "A node has lost contact with its leader, or the leader with its quorum",
        impact: "The node refuses the partition's appends and linearizable reads, so its \
            clients have to use another one. It stays ready while another partition has a leader.",
        next_step: "Check the network between its peer port and those of the others, in both \
            directions: routes, firewalls, and packets of the full size (MTU).",
        command: "huntctl cluster status",
    }
    CommitStalled = "commit_stalled", Critical as Reason {
        meaning: "A leader has entries that it cannot commit, and no transfer is making progress",
        impact: "The partition's appends wait or fail. Nothing that was acknowledged is lost. The \
            node stays ready while another partition works.",
        next_step: "Repair the link, disk or node that the message names. If heartbeats cross a \
            link and entries do not, check that it passes packets of the full size (MTU).",
        command: "huntctl cluster health",
    }
    ReplicaStalled = "replica_stalled", Warning as Reason {
        meaning: "A node hears its leader, but does not get what the partition commits",
        impact: "The node ends the partition's subscriptions and refuses its linearizable reads, \
            and is no use to the quorum. It stays ready while another partition is current.",
        next_step: "Check its memory and its disk, and that the link from the leader passes packets \
            of the full size (MTU).",
        command: "huntctl cluster health",
    }
    CatchingUp = "catching_up", Warning as Reason {
        meaning: "A node has not caught up since its start",
        impact: "It is not ready, and its stale reads are old.",
        next_step: "If its message names a step, take that. Otherwise wait while its lag shrinks, \
            or check that there is a leader, and that the leader reaches the node.",
        command: "huntctl top",
    }
    Draining = "draining", Warning as Reason {
        meaning: "A node is drained, or is stopping",
        impact: "It does not lead, and refuses new writes and subscriptions. A drained node \
            still serves reads.",
        next_step: "Put it back into service once its maintenance is over.",
        command: "huntctl node undrain --node {address}",
    }
    DnsFailing = "dns_failing", Warning as Warning {
        meaning: "A node's DNS look-ups of other members fail or are slow",
        impact: "The node uses the last addresses that it has found. It is late to find a member \
            that moves, and late to rejoin after a restart. While look-ups fail, it can do neither.",
        next_step: "Check that the name in the message exists, and that each name server of the \
            node's machine responds.",
        command: "cat /etc/resolv.conf",
    }
    TimeUnknown = "time_unknown", Critical as Warning {
        meaning: "The time is in doubt, because most clocks have jumped, booted or differ",
        impact: "Events get the earliest possible time. Play is refused in hunts that may have \
            started, ended, frozen or released a clue by the latest.",
        next_step: "Compare each clock with a trusted source and correct it, or start the voters \
            that are down. If the clocks are right, wait for up to three minutes, or run `huntctl \
            cluster accept-time --until TIME`.",
        command: "date --utc",
    }
    ClockStep = "clock_step", Warning as Warning {
        meaning: "A node's clock has jumped",
        impact: "The node does not believe the jump for three minutes. If most clocks stay at the new time, \
            the log follows them, and a jump forward cannot be undone.",
        next_step: "Correct the clock at once if it is wrong. If it is right, wait, or run `huntctl \
            cluster accept-time --until TIME`.",
        command: "date --utc",
    }
    ClockSkew = "clock_skew", Warning as Warning {
        meaning: "A node's clock is far from the others'",
        impact: "Hunts start and end by the median of the clocks, which is wrong if a majority of \
            the clocks are wrong.",
        next_step: "Synchronise the clock of that machine.",
        command: "timedatectl set-ntp true",
    }
    TimeJump = "time_jump", Critical as Warning {
        meaning: "The clocks are too far ahead of the log's time",
        impact: "The log keeps its old time, because the jump would end hunts and cannot be undone. \
            Play is refused in hunts that the jump would start or end.",
        next_step: "Fix the clocks. If they are correct, accept their time with `huntctl cluster \
            accept-time --until TIME`.",
        command: "date --utc",
    }
    LogTimeAhead = "log_time_ahead", Warning as Warning {
        meaning: "The log's time is ahead of the clocks",
        impact: "Hunts start and end early by that lead. The log's time advances at half speed \
            until the clocks reach it, so lockouts and retries take twice as long.",
        next_step: "Correct the clocks if they are behind. Otherwise the lead is gone after twice \
            its length. Until then, start and finish hunts by command, and use `huntctl hunt \
            reopen` on those that have ended early. If that takes too long, restore a backup to a \
            time before the jump, which gives up the later events.",
        command: "date --utc",
    }
    KeysFull = "keys_full", Critical as Warning {
        meaning: "A partition's table of idempotency keys is full",
        impact: "New keys for custom events get `KEYS_FULL`. Guesses and \
            organisers' events go on from a reserve.",
        next_step: "Send frequent events with `Idempotency-Window: short`, several in a request, or \
            in a session. Only time frees keys: a restart or a deleted hunt does not.",
        command: "huntctl top",
    }
    KeysFilling = "keys_filling", Warning as Warning {
        meaning: "At the present rate a partition runs out of idempotency keys",
        impact: "An identity can keep up 11 new keys a second, or 1,500 with the short window. A \
            higher rate does no harm if it ends before a million keys.",
        next_step: "Send frequent events with `Idempotency-Window: short`, several in a request, or \
            in a session.",
        command: "huntctl top",
    }
    AmendmentUnfinished = "amendment_unfinished", Warning as Warning {
        meaning: "A hunt waits for the end of a large amendment",
        impact: "The hunt cannot resume, and the public sees it as it was before. Other readers see \
            it half amended.",
        next_step: "The partition's leader finishes it within minutes. Otherwise read the leader's \
            log. If no voter has the hunt's history, only an `amendment_ended` event ends it.",
        command: "huntctl cluster status",
    }
    NodeFull = "node_full", Critical as Warning {
        meaning: "A node has no room for growth, in its memory or on its disk",
        impact: "Writes that need that room get `NO_ROOM`, unless a majority of the nodes has it. \
            Reads, deletions and repeats go on. A node that fills up further stops taking entries.",
        next_step: "For memory, delete hunts or groups that are no longer needed, wait until \
            idempotency keys and sessions expire, or give the node more. For the disk, set \
            `retention.max_bytes` and restart the node, or enlarge the disk. Writes resume by \
            themselves.",
        command: "huntctl top",
    }
    MemoryNearLimit = "memory_near_limit", Warning as Warning {
        meaning: "A node uses four fifths of the memory at which it is full",
        impact: "A full cluster refuses whatever adds state, and every replica holds the same state.",
        next_step: "Delete hunts that are no longer needed, or give the nodes more memory. Their \
            state grows with hunts, players, sessions and idempotency keys.",
        command: "huntctl top",
    }
    DiskNearlyFull = "disk_nearly_full", Critical as Warning {
        meaning: "A node's disk is near its floor of free space, or has only minutes left",
        impact: "A full cluster refuses new events, and the other replicas grow as fast.",
        next_step: "Free space or enlarge the disk, or set `retention.max_bytes` and restart \
            the node. Delete nothing in the data directory.",
        command: "df -h {data_dir}",
    }
    DiskHangs = "disk_hangs", Warning as Warning {
        meaning: "A node's disk does not complete writes",
        impact: "The node falls behind, and commits depend on the disks of the others. A leader \
            hands over leadership.",
        next_step: "Look for errors of the device in the kernel's log, and for a backup that \
            has frozen the file system.",
        command: "dmesg --level=err,warn",
    }
    SegmentDamaged = "segment_damaged", Critical as Warning {
        meaning: "A part of a node's log is damaged on disk",
        impact: "That history has one copy fewer, and the node may refuse its next start.",
        next_step: "Replace the node with `huntctl member replace` while the others have the \
            data. The command below lists the damage once the node is stopped.",
        command: "huntlog-node inspect {data_dir} --verify",
    }
    DataDirUnusable = "data_dir_unusable", Critical as Warning {
        meaning: "A running node's data directory is gone, read-only or out of inodes",
        impact: "The node stops when it needs a new file. If the directory was deleted, its \
            copy of the log ends with the process.",
        next_step: "Put the directory back, or repair the file system. If the data is gone, \
            replace the node with `huntctl member replace`, and do not restart it first.",
        command: "df --inodes {data_dir}",
    }
    SnapshotFailed = "snapshot_failed", Warning as Warning {
        meaning: "A node could not write its last snapshot",
        impact: "Its next start replays more of the log, and its retention frees nothing.",
        next_step: "Free disk space or raise the limit of open files. The node retries \
            automatically, or on request.",
        command: "huntctl snapshot --node {address}",
    }
    JobFailed = "job_failed", Warning as Warning {
        meaning: "A node's background job has failed: retention, scrub or saving the member list",
        impact: "Until the job succeeds, the disk fills, damage goes undetected, or the next \
            start contacts the wrong peers.",
        next_step: "Remove the cause that the log names. The node retries automatically.",
        command: "huntctl debug log --node {address}",
    }
    RetentionWaits = "retention_waits", Info as Warning {
        meaning: "A node keeps expired events, because it has just started or the clocks have jumped",
        impact: "The wait ends within an hour. A node that restarts more often deletes nothing by age.",
        next_step: "Check the clocks, and find the cause of frequent restarts.",
        command: "huntctl debug log --node {address}",
    }
    PartitionQuarantined = "partition_quarantined", Critical as Warning {
        meaning: "A node has stopped a partition, because its state is damaged or differs from another node's",
        impact: "The partition has one replica fewer, and becomes unavailable if a majority of \
            its replicas stop. The node serves its other partitions, but its retention frees no \
            more disk space.",
        next_step: "Keep the data directories, and report it with a bundle. The node's \
            message says how to repair it, and for a difference how to tell which side is wrong.",
        command: "huntctl debug bundle huntlog.tar.gz",
    }
    PartitionsBehind = "partitions_behind", Warning as Warning {
        meaning: "A membership change has not reached all partitions",
        impact: "These partitions keep their old members, and may still need a removed node.",
        next_step: "Keep old and new nodes running. The change finishes by itself once each \
            partition has a leader, and a new voter has caught up in it.",
        command: "huntctl member list",
    }
    UnderReplicated = "under_replicated", Warning as Warning {
        meaning: "A partition has fewer working replicas than it should have",
        impact: "The partition survives fewer failures. A replica that makes no progress does not \
            count, even if its node responds.",
        next_step: "Start the missing node, repair the disk or link of a stalled replica, or wait \
            for the healing delay. Healing needs a node that has no replica of the partition yet. \
            If a cluster has grown with `--replicas 1`, set 3 once it has three nodes.",
        command: "huntctl placement show",
    }
    MoveBlocked = "move_blocked", Warning as Warning {
        meaning: "A replica cannot be moved or rebuilt",
        impact: "A removal, a repair or a rebalancing waits. Nothing is lost.",
        next_step: "Remove the cause that the message names, and the move continues by itself. \
            The target must make progress, keep at least as much history as the node that the \
            replica leaves, and have 1 GiB of disk left after the copy. `huntctl member remove ID \
            --cancel` ends a removal.",
        command: "huntctl placement show",
    }
    ZoneMajority = "zone_majority", Warning as Warning {
        meaning: "One zone has a majority of a partition's voters, although there are enough zones",
        impact: "The partition stops if that zone fails.",
        next_step: "Wait for the moves in progress. Otherwise give each zone a working node that \
            can take the replica: one for the same pools, with enough retention and disk space.",
        command: "huntctl placement show",
    }
    OldConsumers = "old_consumers", Warning as Warning {
        meaning: "A reader, subscriber or worker does not cover the pools",
        impact: "It misses the events of all hunts in pools.",
        next_step: "Correct the client that the message names. A program with generated stubs must \
            cover the pools' partitions, and send the header `huntlog-knows-pools`.",
        command: "huntctl doctor",
    }

    // The members and the network between them.
    NoQuorum = "no_quorum", Critical {
        meaning: "No majority of the voters is up and connected",
        impact: "Nothing can be appended to the partitions concerned; with placement, others can \
            still take writes. Nothing that was acknowledged is lost.",
        next_step: "Start the missing nodes on their own data directories, or repair the \
            network. Never empty a directory, and never start a node on an older copy. If most \
            disks are lost for good, stop all surviving nodes, and form a new cluster: run \
            `huntlog-node restore` with a `--from` for each survivor's directory and for the last \
            backup.",
        command: "huntctl cluster status",
    }
    FailureToleranceZero = "failure_tolerance_zero", Critical {
        meaning: "The next failure of a voter stops all writes",
        impact: "The cluster works, with exactly a quorum.",
        next_step: "Postpone all maintenance. Bring the missing voters back, or replace them \
            unless they report forked logs; give a cluster of two a third voter.",
        command: "huntctl member list",
    }
    DigestsDiffer = "digests_differ", Critical {
        meaning: "Two nodes have different states at the same log index",
        impact: "One of them is wrong, and stops that partition within a second. A node exits \
            when its last partition stops.",
        next_step: "Keep both data directories, and report it with a bundle.",
        command: "huntctl debug bundle huntlog.tar.gz",
    }
    DigestsIgnored = "digests_ignored", Warning {
        meaning: "A node ignores the digests in new entries",
        impact: "It applies further entries even after its state has diverged.",
        next_step: "Lower `raft.ignore_digests_through` to the entry that it was set for, and \
            restart the node.",
        command: "huntctl cluster status",
    }
    NodeDown = "node_down", Warning {
        meaning: "A node does not respond",
        impact: "The cluster survives one failure fewer, and clients of that address have to use \
            another.",
        next_step: "Check the address. If the process runs, its `/readyz` says whether it is \
            still starting. If it has exited, its exit status says whether a restart can help; \
            otherwise replace the node, even if placement has rebuilt its replicas. If it reports \
            forked logs, keep its directory: it holds events that the others lack.",
        command: "huntctl cluster status",
    }
    NodeRestarts = "node_restarts", Warning {
        meaning: "A node keeps going down and coming back",
        impact: "Each outage breaks the connections of its clients, and may cost an election.",
        next_step: "Read its supervisor's log, and look for kills for lack of memory.",
        command: "dmesg --level=err,warn",
    }
    PartialAnswer = "partial_answer", Warning {
        meaning: "A node responds, but some of its metrics are missing",
        impact: "Most conditions cannot be seen on that node.",
        next_step: "If it refuses the doctor, give a certificate or a token with the role \
            `operator`. Otherwise it is \
            overloaded or stalled.",
        command: "huntctl cluster status",
    }
    OtherCluster = "other_cluster", Warning {
        meaning: "Nodes of different clusters are listed together",
        impact: "Clients with this list are refused by some nodes, and figures mix both \
            clusters.",
        next_step: "Correct the list of endpoints. In Prometheus, give each cluster a job of \
            its own. But if a member has lost its disk and formed a second cluster, stop that \
            node and replace it.",
        command: "huntctl cluster status",
    }
    LeadersDisagree = "leaders_disagree", Warning {
        meaning: "Nodes follow different leaders",
        impact: "Only one of these leaders can commit, and clients of the other wait or are \
            refused.",
        next_step: "Repair the network between the nodes. The deposed leader steps down once \
            it hears of the new one.",
        command: "huntctl cluster status",
    }
    LeaderChanges = "leader_changes", Warning {
        meaning: "The leader changes often",
        impact: "Each election delays appends by a few hundred milliseconds.",
        next_step: "Look for a slow disk, a lossy network or a starved process. Raise \
            `raft.election_min_ms` and `raft.election_max_ms` if such pauses are normal.",
        command: "huntctl top",
    }
    LeadersUneven = "leaders_uneven", Info {
        meaning: "A leader leads at least two partitions more than another voter of its partition",
        impact: "That node reaches its limits first, and its failure holds up more hunts.",
        next_step: "If `cluster.balance_after_seconds` is 0, set it or move leaders with `huntctl \
            leader transfer`. Otherwise check whether the node that leads the fewest partitions \
            is lagging.",
        command: "huntctl cluster partitions",
    }
    PeerUnreachable = "peer_unreachable", Warning {
        meaning: "A node cannot reach a running peer",
        impact: "The cluster may not survive the failure of another node.",
        next_step: "Check routes and firewalls between the peer addresses, in both \
            directions.",
        command: "huntctl member list",
    }
    PeerSlow = "peer_slow", Warning {
        meaning: "The round trip to a peer takes more than half of the leader's lease",
        impact: "The leader refuses some writes with `NO_LEADER`, and elections may fail or be needless.",
        next_step: "Check the network, or set `raft.election_max_ms` to 2.5 times the round trip \
            on all nodes.",
        command: "huntctl member list",
    }
    ReplicaLagging = "replica_lagging", Warning {
        meaning: "A replica is far behind the leader's log",
        impact: "Its reads wait or are old, and commits stall if the quorum comes to need \
            it.",
        next_step: "Check that node's disk, CPU and network.",
        command: "huntctl top",
    }
    EvenVoters = "even_voters", Warning {
        meaning: "The number of voters is even",
        impact: "The cluster survives no more failures than with one voter fewer, and each commit \
            waits for one more disk.",
        next_step: "Promote one more node, or remove one.",
        command: "huntctl member list",
    }
    LearnerWaiting = "learner_waiting", Info {
        meaning: "A learner has not been promoted",
        impact: "It keeps a copy of the log, but does not help the cluster to survive a \
            failure.",
        next_step: "Promote it, unless it is meant to serve reads only.",
        command: "huntctl member promote {node}",
    }
    VersionSkew = "version_skew", Warning {
        meaning: "Nodes run different releases",
        impact: "The features of the newer release cannot be used.",
        next_step: "Finish the upgrade, or roll it back.",
        command: "huntctl cluster upgrade-check",
    }
    UpgradeNotFinalized = "upgrade_not_finalized", Info {
        meaning: "All nodes support a higher feature level than the active one",
        impact: "The features and limits of the new release are not active.",
        next_step: "Finalize the upgrade once you no longer want to go back. It cannot be \
            undone.",
        command: "huntctl cluster finalize",
    }
    SettingsDiffer = "settings_differ", Warning {
        meaning: "Nodes differ in Raft's timers or their retention, or one has an outdated \
            `cluster.initial_members`",
        impact: "Different timers cause needless elections, and a different retention leaves \
            history with fewer copies. A node that lists only itself can form a second cluster if \
            it loses its disk, and a restored cluster waits for every listed node.",
        next_step: "Compare the nodes' files, environments and flags, and restart the nodes \
            that you correct.",
        command: "huntlog-node check node*.toml",
    }
    HistoryDiffers = "history_differs", Info {
        meaning: "A node without a retention limit lacks history that another node has",
        impact: "The oldest events have fewer copies than there are nodes.",
        next_step: "Keep the nodes that have these events for as long as you need the \
            events.",
        command: "huntctl cluster status -o json",
    }

    // The service that clients get.
    AppendSlow = "append_slow", Warning {
        meaning: "Appends are slow",
        impact: "Players wait, and producers may run into their deadlines.",
        next_step: "See in which stage the time goes: `queue_ms` is load, `own_sync_ms` the \
            disk, the rest of `commit_ms` the followers and the network.",
        command: "huntctl debug slow --node {address}",
    }
    Overloaded = "overloaded", Warning {
        meaning: "Appends are refused because of overload",
        impact: "Producers have to wait and retry. No refused append is applied.",
        next_step: "Lower the load, send larger batches or use more connections. Look for a \
            slow disk.",
        command: "huntctl top",
    }
    UnknownOutcomes = "unknown_outcomes", Warning {
        meaning: "Appends keep ending without a known outcome",
        impact: "Producers have to retry them with the same sequence, and are held up.",
        next_step: "Find out why leaders lose their quorum, or why followers lose their \
            leader.",
        command: "huntctl debug log --node {address}",
    }
    SubscriberLagging = "subscriber_lagging", Warning {
        meaning: "A subscriber is far behind, and is not catching up",
        impact: "Its handler acts late, and retention may delete events before it receives them.",
        next_step: "Speed that handler up, or divide the hunts among several \
            subscriptions.",
        command: "huntctl top",
    }
    GroupLagging = "group_lagging", Warning {
        meaning: "A group has not settled an event that is more than a minute old",
        impact: "Its handlers act late, and retention may delete events before the group receives \
            them.",
        next_step: "Start workers if it has none, or more if they are busy. Resume it if it \
            is paused. If keys fail, `huntctl group keys` has the reasons.",
        command: "huntctl group list",
    }
    GroupKeysHeld = "group_keys_held", Warning {
        meaning: "Keys of a group wait for an operator",
        impact: "None of their events is delivered. Other keys go on.",
        next_step: "Read the reasons with `huntctl group keys`. Fix the handler and `release` the \
            key, or `skip` the event. After PARKED_FULL, `replay` or `discard` the parked events \
            too; a replay waits until its key is released.",
        command: "huntctl group list",
    }
    GroupEventsParked = "group_events_parked", Warning {
        meaning: "A group has parked events",
        impact: "No handler has dealt with them. With 10,000 of them in a partition, keys are \
            held instead.",
        next_step: "Read the reasons with `huntctl group parked list`. Fix the handler and \
            `replay` them, or `discard` them.",
        command: "huntctl group list",
    }
    GroupStalled = "group_stalled", Critical {
        meaning: "A group has reached its limit of unfinished keys, and reads no further",
        impact: "Healthy keys get no deliveries either. No event is dropped.",
        next_step: "Fix the handler, then run `huntctl group release GROUP --all`.",
        command: "huntctl group list",
    }
    GroupGap = "group_gap", Warning {
        meaning: "Retention has deleted events that a group had not settled, or had parked",
        impact: "No handler will get them. The group continues after them.",
        next_step: "`huntctl group get` names the loss. Keep history for longer than a \
            group can lag. `huntctl group acknowledge-loss` ends the warning.",
        command: "huntctl group list",
    }
    GroupDiffers = "group_differs", Warning as Warning {
        meaning: "Some partitions lack a group, or have other settings for it",
        impact: "Workers stop where the group is missing, and events are treated differently \
            where it differs.",
        next_step: "A change failed partway. Run the same command again.",
        command: "huntctl group list",
    }
    SubscribersDropped = "subscribers_dropped", Warning {
        meaning: "Subscribers or readers were disconnected for not reading their streams",
        impact: "Their handlers hang. They lose nothing if they resume at the offset given in the \
            error.",
        next_step: "Find the handler that stops for 30 seconds or more.",
        command: "ss --tcp --processes dst {address}",
    }
    FoldsRefused = "folds_refused", Warning {
        meaning: "Queries about the past of hunts were refused",
        impact: "Moments, histories and what-ifs fail, because too many are queued or a hunt is \
            too large. Appends and reads of the present go on.",
        next_step: "Find the caller. Spread its queries over the nodes, and have a time slider \
            fetch one history instead of many moments.",
        command: "huntctl top",
    }
    NearLimit = "near_limit", Warning {
        meaning: "Sessions, loads, idempotency keys, hunts, players, groups, subscribers, reads \
            or connections are near their limit",
        impact: "At the limit new ones are refused, or displace idle ones.",
        next_step: "Reuse sessions and connections, and spread readers over the nodes. Keys \
            last a day: send frequent events, such as positions, with the short window. For room for \
            hunts, delete old ones or add a pool.",
        command: "huntctl session list",
    }

    // Certificates and access.
    Insecure = "insecure", Info as Warning {
        meaning: "A node accepts plaintext connections from other machines",
        impact: "Anyone who reaches its ports can read and change everything.",
        next_step: "Keep the network private, or turn TLS on by two rolling \
            restarts. Make the certificates of all nodes with one command.",
        command: "huntctl cert init --node 1=HOST1,SHARED_NAME --node 2=HOST2,SHARED_NAME --node 3=HOST3,SHARED_NAME",
    }
    TlsPermissive = "tls_permissive", Warning as Warning {
        meaning: "A node accepts plaintext connections as well as TLS",
        impact: "Callers can avoid all checks by leaving TLS out.",
        next_step: "Once all nodes and clients use TLS, restart the nodes one by one \
            with `tls.mode` set to `required`.",
        command: "huntctl cert check {address}",
    }
    CertificateExpires = "certificate_expires", Warning as Warning {
        meaning: "A node's certificate, or a CA in use, has less than 14 days and a \
            sixth of its lifetime left",
        impact: "Once it expires, the node, or the callers of that CA, cannot connect.",
        next_step: "Issue a new one with `huntctl cert issue`, and put it in the \
            place of the old one. No restart is needed.",
        command: "huntctl cert check {address}",
    }
    CertificateExpiresSoon = "certificate_expires_soon", Critical as Warning {
        meaning: "A node's certificate, or a CA in use, has less than two days and a \
            24th of its lifetime left, or has expired",
        impact: "Certificates that were issued together expire together, and the \
            cluster stops.",
        next_step: "Issue a new one with `huntctl cert issue`, and put it in the \
            place of the old one. No restart is needed.",
        command: "huntctl cert check {address}",
    }
    CertificateReloadFailed = "certificate_reload_failed", Warning as Warning {
        meaning: "A node's certificate, key or CA on disk cannot be used",
        impact: "The node keeps using the previous ones, but would fail to restart.",
        next_step: "Correct the file that the message names.",
        command: "huntctl node reload --node {address}",
    }
    AccessReloadFailed = "access_reload_failed", Warning as Warning {
        meaning: "A node's access file on disk cannot be used",
        impact: "The node keeps enforcing the previous rules, but would fail to restart.",
        next_step: "Correct the line that the message names. `huntctl access check` finds such \
            errors beforehand.",
        command: "huntctl node reload --node {address}",
    }
    TokenIgnored = "token_ignored", Warning as Warning {
        meaning: "A token in a node's access file is listed under a different identity from the \
            one it was made for",
        impact: "The node refuses that token.",
        next_step: "Move the line that the message names, with its comment, to the right \
            identity. `huntctl token new NAME --access FILE` puts it there.",
        command: "huntctl node reload --node {address}",
    }
    AccessDiffers = "access_differs", Warning as Warning {
        meaning: "Nodes have different access files",
        impact: "Each enforces its own, so a caller's rights depend on the node that \
            it reaches.",
        next_step: "Copy the right file to every node.",
        command: "huntctl node reload --node {address}",
    }
    AuditUnavailable = "audit_unavailable", Warning as Warning {
        meaning: "A node cannot write its audit log",
        impact: "It refuses administrative calls, and refused callers are not \
            recorded. Appends go on.",
        next_step: "Free space, or correct the directory of `audit.path`. The node retries \
            automatically.",
        command: "df -h {data_dir}",
    }
    HandshakesRefused = "handshakes_refused", Warning {
        meaning: "A node keeps refusing TLS handshakes",
        impact: "A client or a peer is locked out, or an unknown caller is trying to connect.",
        next_step: "Find the address and the reason in the audit log, and run \
            `huntctl cert check` with the files of that caller.",
        command: "huntctl audit tail --node {address}",
    }
    RequestsDenied = "requests_denied", Warning {
        meaning: "A node keeps refusing callers without an identity or a permission",
        impact: "A client cannot do its work, or is trying what it should not.",
        next_step: "Find the caller in the audit log. `huntctl access check` shows \
            the rule that decides.",
        command: "huntctl audit tail --node {address}",
    }
    QuotaRefused = "quota_refused", Info {
        meaning: "An identity runs into its quota",
        impact: "Its appends or subscriptions wait. Other identities are not \
            affected.",
        next_step: "Find the identity in the audit log. Lower its load, or raise its \
            `quota` in the access file.",
        command: "huntctl audit tail --node {address}",
    }

    // A node's host.
    DiskFilling = "disk_filling", Warning {
        meaning: "At its present rate a node's disk is full within a day",
        impact: "A full cluster refuses new events, and the other replicas grow as fast.",
        next_step: "Enlarge the disk, or set `retention.max_bytes` and restart the node.",
        command: "df -h {data_dir}",
    }
    DormantReplicas = "dormant_replicas", Info {
        meaning: "Replicas that have left a node still take up space on its disk",
        impact: "The space is not available to the node's other replicas, or to new ones.",
        next_step: "Stop the node, run `huntlog-node compact --drop-dormant` with its \
            configuration, and start it again. Delete nothing in the data directory.",
        command: "df -h {data_dir}",
    }
    SyncSlow = "sync_slow", Warning {
        meaning: "A node's disk syncs slowly, by itself or compared with the others",
        impact: "Every append waits for the syncs of a quorum.",
        next_step: "Measure the disk, and move whatever else writes to it.",
        command: "huntctl bench disk {data_dir}/..",
    }
    UnsafeFileSystem = "unsafe_file_system", Warning {
        meaning: "A data directory is in memory, in a container's own layer, or on a network \
            file system",
        impact: "Acknowledged events may not survive a reboot, a new container or a lost \
            connection.",
        next_step: "Stop the node, and move its directory to a local disk or a block \
            volume.",
        command: "findmnt --target {data_dir}",
    }
    SnapshotStale = "snapshot_stale", Warning {
        meaning: "A node has new entries, and no snapshot for four times \
            `snapshot.every_seconds`",
        impact: "Its next start replays more of the log, and its retention frees nothing.",
        next_step: "Take a snapshot, and act on the error if there is one.",
        command: "huntctl snapshot --node {address}",
    }
    ScrubStalled = "scrub_stalled", Warning {
        meaning: "A node's scrub has read nothing for three days",
        impact: "Damage to old segments goes undetected until the data is needed.",
        next_step: "Look for the scrub's warnings in the log. A restart begins a new pass.",
        command: "huntctl debug log --node {address}",
    }
    BackupOld = "backup_old", Warning {
        meaning: "The last successful backup is more than 26 hours old",
        impact: "A restore would lose everything since then, and retention may overtake the backup.",
        next_step: "Run `systemctl start huntlog-backup` on the machine that makes the backups, \
            and act on its error. If you no longer make backups, run `huntctl backup --forget`.",
        command: "journalctl --unit huntlog-backup",
    }
    ErasurePending = "erasure_pending", Warning {
        meaning: "A node has not been compacted since a player was erased or a hunt deleted",
        impact: "No request returns the erased texts, but the node's files may still have them.",
        next_step: "Stop the node, run `huntlog-node compact --drop-dormant` with its \
            configuration, and start it again. Do so for one node at a time. With placement, run \
            `huntctl placement set --heal-after off` first, and set it back afterwards.",
        command: "df -h {data_dir}",
    }
    DescriptorsNearLimit = "descriptors_near_limit", Warning {
        meaning: "A node is near its limit of open files and connections",
        impact: "At the limit it accepts no connection and writes no snapshot.",
        next_step: "Raise the limit (systemd's `LimitNOFILE`) to 65,536, and restart the \
            node.",
        command: "prlimit --nofile --pid \"$(pidof -s huntlog-node)\"",
    }
    DescriptorLimitLow = "descriptor_limit_low", Info {
        meaning: "A node's limit of open files leaves room for few clients",
        impact: "Beyond that number, idle connections are closed and new ones wait.",
        next_step: "Raise the limit (systemd's `LimitNOFILE`) to 65,536, and restart the \
            node.",
        command: "prlimit --nofile --pid \"$(pidof -s huntlog-node)\"",
    }
    ErrorsLogged = "errors_logged", Warning {
        meaning: "A node has logged errors in the last minutes",
        impact: "A healthy node logs none.",
        next_step: "Read them: each says what happened.",
        command: "huntctl debug log --node {address}",
    }
    LogLinesDropped = "log_lines_dropped", Warning {
        meaning: "A node's standard error is not read fast enough",
        impact: "Log lines are lost. The node goes on, and keeps the newest ones in \
            memory.",
        next_step: "Restart the collector of the log, or choose a quieter `log.level`.",
        command: "huntctl debug log --node {address}",
    }
}
