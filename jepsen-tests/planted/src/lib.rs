//! Known bugs of replicated logs, planted on purpose to prove that the harness finds them.
//!
//! Each bug is one use of the macro `planted!` at the place where the mistake would be made: a
//! condition, or in the state machine a call of the bug's function in [`machine`]. With the feature
//! `planted-bugs`, a process can plant one bug in itself. Without the feature, no product crate
//! depends on this one.

#[cfg(feature = "planted-bugs")]
mod chosen;
pub mod machine;
#[doc(hidden)]
pub mod meters;
#[doc(hidden)]
pub mod thresholds;

/// Declares [`KnownBug`]. Each entry has a description, a variant, a name on the command line, and
/// after `=>` the invariants or checks that catch the bug. `docs/internals/invariants.md` numbers them.
macro_rules! bugs {
    ($($(#[$description:meta])+ $variant:ident $name:literal => $caught_by:literal,)+) => {
        /// A bug that can be planted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum KnownBug {
            $(
                $(#[$description])+
                #[doc = concat!("Caught by: ", $caught_by, ".")]
                $variant,
            )+
        }

        impl KnownBug {
            /// Returns every bug.
            pub fn all() -> impl Iterator<Item = Self> {
                [$(Self::$variant),+].into_iter()
            }

            /// Returns the bug's name on a command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }

        impl std::str::FromStr for KnownBug {
            type Err = UnknownBug;

            fn from_str(name: &str) -> Result<Self, UnknownBug> {
                let found = Self::all().find(|bug| bug.name() == name);
                found.ok_or_else(|| UnknownBug { name: name.to_owned() })
            }
        }
    };
}

bugs! {
    /// A log write is reported durable before it is synced.
    AcknowledgeBeforeSync "acknowledge-before-sync" => "I1; after power cuts, I2 to I5 and I7",
    /// A duplicate batch is applied again.
    NoDedup "no-dedup" => "I3, I4, I5, I10",
    /// A snapshot omits the sessions.
    SnapshotWithoutSessions "snapshot-without-sessions" => "I7",
    /// A node that starts from a snapshot has no sessions.
    DedupWipedByRestart "dedup-wiped-by-restart" => "I7",
    /// A node serves linearizable reads without a read index.
    NoReadIndex "no-read-index" => "I6",
    /// A leader gives out read indexes without confirming that it leads.
    DeposedLeaderReads "deposed-leader-reads" => "I6",
    /// A response from before a read counts towards the read's quorum.
    OldResponseConfirmsRead "old-response-confirms-read" => "I6, under `held-links`",
    /// A stale read is served before its minimum offset is applied.
    MinOffsetIgnored "min-offset-ignored" => "I6",
    /// A duplicate gets the current revision instead of the recorded one.
    OutcomesNotRecorded "outcomes-not-recorded" => "I3, I5",
    /// Appends of a superseded epoch are applied.
    FencedEpochAccepted "fenced-epoch-accepted" => "I4, I10",
    /// Sessions expire by the node's clock instead of log time.
    ExpiryByWallClock "expiry-by-wall-clock" => "I7",
    /// The truncation of a deposed leader's entries is not written to disk.
    TruncationNotPersisted "truncation-not-persisted" => "I12 at the next start; I1",
    /// A vote is not written to disk.
    VoteNotPersisted "vote-not-persisted" => "terms only rise; I12, as a peer remembers the vote",
    /// Apply depends on a hash map's iteration order.
    HashMapIterated "hash-map-iterated" => "I7; I3, I5, I6",
    /// A subscription skips one event when it is resumed.
    SubscriptionSkips "subscription-skips" => "I2, I5",
    /// A subscription misses the first event after a hunt's creation.
    SubscriptionBeginsLate "subscription-begins-late" => "I2, I5",
    /// A limited treasure has one winner too many.
    ClaimCountedTwice "claim-counted-twice" => "I8",
    /// Events are accepted before their feature level is active.
    AppliedBelowLevel "applied-below-level" => "I12 on the earlier release; I7; liveness",
    /// A node takes the feature level from its release instead of the log.
    LevelOfTheRelease "level-of-the-release" => "I12, I7, liveness",
    /// The digest covers the feature level while the cluster is still at level 1.
    DigestCoversTooEarly "digest-covers-too-early" => "I12 on the earlier release; liveness",
    /// A partition serves before its leader has raised the feature level.
    ServesBelowLevel "serves-below-level" => "I51",
    /// A leader raises an old log's level while members of the old release still run.
    RaiseIgnoresOldNodes "raise-ignores-old-nodes" => "I12 on the old release",
    /// The response to one partition's heartbeat counts for all.
    BeatAcksEveryGroup "beat-acks-every-group" => "I15",
    /// A node exits once one partition has removed it, though others still need its vote.
    GroupRemovalEndsNode "group-removal-ends-node" => "the exit of a node that still votes",
    /// A checkpoint leaves out the partitions that were idle in the last segment.
    CheckpointOmitsIdle "checkpoint-omits-idle" => "I1, I12",
    /// A small write after a direct one leaves the start of its block to the page cache.
    WriteTrustsPageCache "write-trusts-page-cache" => "I53",
    /// All partitions store their votes under one key.
    VotesUnderOneKey "votes-under-one-key" => "terms only rise; I12",
    /// A hunt is created in a partition that does not own its slot.
    SlotNotChecked "slot-not-checked" => "I13",
    /// A batch refused with `NOT_HERE` does not consume its sequence number.
    NotHereNotRecorded "not-here-not-recorded" => "the stray client (I3)",
    /// The client resends a batch of unknown outcome to another partition.
    UnknownSentElsewhere "unknown-sent-elsewhere" => "the router (I13)",
    /// The client matches a response to a session by name, ignoring the partition.
    AnswerCreditedByName "answer-credited-by-name" => "the router's history; I13",
    /// A vector cursor takes another partition's offset.
    CursorTakesOtherProgress "cursor-takes-other-progress" => "the collector (I5)",
    /// A settlement is confirmed before it is in the log.
    ConfirmBeforeCommit "confirm-before-commit" => "I17",
    /// An acknowledgement under an old fence is accepted.
    FenceNotChecked "fence-not-checked" => "I19",
    /// A group's floor rises past a key that still has events to deliver, and that is not listed.
    FloorPassesWaitingKey "floor-passes-waiting-key" => "I16",
    /// A snapshot omits the consumer groups.
    SnapshotWithoutGroups "snapshot-without-groups" => "I7",
    /// A new coordinator counts an event's attempts from 1 again.
    AttemptsForgotten "attempts-forgotten" => "I20",
    /// A key shard moves while its owner has deliveries in flight.
    GrantedWhileDraining "granted-while-draining" => "I20",
    /// Replaying a parked event moves the ack floor back.
    ReplayMovesFloor "replay-moves-floor" => "I16",
    /// A retry's time is computed from the node's clock instead of the log's time.
    BackoffByOwnClock "backoff-by-own-clock" => "I7",
    /// The coordinator ignores a reattaching worker's in-flight deliveries.
    InHandIgnored "in-hand-ignored" => "I18, I20",
    /// The acknowledgements of a refused batch are applied.
    AcksDespiteRefusal "acks-despite-refusal" => "I19",
    /// Events dropped from the look-ahead are not read again.
    LookAheadNotReadAgain "look-ahead-not-read-again" => "I16",
    /// The topic index omits effects.
    EffectsNotIndexed "effects-not-indexed" => "I16",
    /// A moment given by time omits the events of that millisecond.
    TimeBoundExclusive "time-bound-exclusive" => "I21",
    /// A fold misses the last of a run of entries in a hunt's list of changes.
    ChangesOneShort "changes-one-short" => "I21",
    /// A fold skips the events that the clock causes.
    ClockLeftOutOfFold "clock-left-out-of-fold" => "I21",
    /// A checkpoint after an entry is used as the state before that entry.
    CheckpointOneEntryEarly "checkpoint-one-entry-early" => "I21",
    /// A what-if skips rejected events.
    RejectedLeftOutOfWhatIf "rejected-left-out-of-what-if" => "I21",
    /// A credit breaks ties by its own offset instead of the attempt's.
    CreditAtOwnOffset "credit-at-own-offset" => "I21",
    /// A stopping worker loses the keys of its running handlers.
    RunningKeysGivenUp "running-keys-given-up" => "I20",
    /// A backup gets a node's log to its end, including entries that are not committed.
    BackupTakesUncommitted "backup-takes-uncommitted" => "I22",
    /// An incremental backup is served without a read index.
    BackupSkipsReadIndex "backup-skips-read-index" => "I22",
    /// A backup is extended if the log ids match, whatever its digest.
    BackupIgnoresDigest "backup-ignores-digest" => "I22",
    /// A restore to a time keeps the first entry after it.
    CutOneEntryLate "cut-one-entry-late" => "I23",
    /// A restored log keeps the old memberships.
    OldMembershipsKept "old-memberships-kept" => "I12 on the restored cluster",
    /// A restored cluster accepts old epochs.
    ForkDoesNotFence "fork-does-not-fence" => "I24",
    /// A snapshot is written without the forks, and so without the floor of epochs and fences.
    SnapshotWithoutForks "snapshot-without-forks" => "I7, I24",
    /// A node does not check a cursor's cluster id.
    CursorIdIgnored "cursor-id-ignored" => "I25",
    /// A replica that leaves a node loses its stored vote.
    DormantReplicaErased "dormant-replica-erased" => "I26",
    /// A move demotes the old voter before the new one votes.
    RemovedBeforePromoted "removed-before-promoted" => "I27",
    /// A move keeps a target that is dead.
    NeverRetargeted "never-retargeted" => "I28",
    /// A node refuses Raft's messages for a partition that has left it.
    DormantReplicaDeaf "dormant-replica-deaf" => "I28",
    /// A subscription stays on a node that its partition has left.
    SubscriptionOutlivesReplica "subscription-outlives-replica" => "I29",
    /// The unapplied entries of a replica that has left keep their segment for ever.
    DormantTailPins "dormant-tail-pins" => "I29",
    /// One failed round of peer probes counts as the whole healing delay.
    HealsAtOnce "heals-at-once" => "I30",
    /// An original partition creates a hunt whose id names a pool.
    ReservationIgnored "reservation-ignored" => "I13",
    /// A pool's partitions start without the existing groups.
    PoolWithoutGroups "pool-without-groups" => "liveness: the group never finishes",
    /// A replication stream is dropped after two seconds without a response, although bytes flow.
    SlowStreamDropped "slow-stream-dropped" => "I32",
    /// A leader without a quorum keeps renewing its lease, so its followers refuse to vote.
    QuorumlessLeaderBeats "quorumless-leader-beats" => "I31",
    /// A follower disregards the lease as soon as the leader's port refuses this follower alone.
    MinorityEndsLease "minority-ends-lease" => "I40",
    /// A node takes any heartbeat as proof that it receives what its partition commits.
    HeartbeatProvesCurrent "heartbeat-proves-current" => "I33",
    /// A replica moves to a node that keeps less history.
    MoveIgnoresHistory "move-ignores-history" => "I34",
    /// A copy starts on a disk without room for it.
    CopyIgnoresRoom "copy-ignores-room" => "I35",
    /// A node that responds keeps its replicas, although they make no progress.
    StallIgnored "stall-ignored" => "I28, under `disk-hung`",
    /// A snapshot omits the idempotency keys.
    SnapshotWithoutKeys "snapshot-without-keys" => "I3, I7",
    /// A full table of idempotency keys forgets its oldest key instead of refusing a new one.
    KeyEvictedWhenFull "key-evicted-when-full" => "I3",
    /// A repeat is looked up only among the idempotency keys of the window that it names.
    KeyKnownInOneWindow "key-known-in-one-window" => "I3",
    /// Batches of only custom events may take the reserve of idempotency keys.
    PositionsTakeReserve "positions-take-reserve" => "I43",
    /// An amendment with a key that cannot change still has the events for its other keys.
    AmendmentInPart "amendment-in-part" => "I36",
    /// An amendment does not reassess the players whose open clues its definition changes.
    RedefinitionWithoutEffects "redefinition-without-effects" => "I44",
    /// Blanking also empties the answer of a solve.
    SolveBlanked "solve-blanked" => "I37",
    /// Blanking leaves the payloads of custom events.
    PayloadNotBlanked "payload-not-blanked" => "I38",
    /// Blanking leaves the metadata of events whose texts stay.
    MetadataNotBlanked "metadata-not-blanked" => "I38",
    /// A coordinator delivers the events that it has read before an erasure.
    LookAheadKeepsErased "look-ahead-keeps-erased" => "I38",
    /// A compaction leaves the erased names in earlier snapshots.
    SnapshotNotBlanked "snapshot-not-blanked" => "I39",
    /// A compaction does not copy the vote.
    CompactionForgetsVote "compaction-forgets-vote" => "I26",
    /// A node may drop a replica of which it is still a member.
    MemberDropsReplica "member-drops-replica" => "I26",
    /// A node that has dropped a replica votes as if its log had always been empty.
    DroppedReplicaVotes "dropped-replica-votes" => "I26",
    /// The election timer runs while votes are being synced.
    ElectionsNeverBackOff "elections-never-back-off" => "I41",
    /// A leader keeps leading although a quorum cannot call it.
    UncallableLeaderStays "uncallable-leader-stays" => "I31",
    /// The log's time waits for clocks that are behind it.
    LogTimeStandsStill "log-time-stands-still" => "I42",
    /// Reads run on the threads of Raft and of the appends.
    ReadsOnMainRuntime "reads-on-main-runtime" => "I45",
    /// An event wakes only the subscribers of the first filter that it matches.
    WakeUpMissed "wake-up-missed" => "I46",
    /// Retention by size takes the first segments for the oldest.
    SegmentOrderTakenForAge "segment-order-taken-for-age" => "I47",
    /// An emptied node that has formed a cluster by itself ignores the hellos of its former peers.
    FormerPeersIgnored "former-peers-ignored" => "I48",
    /// Nobody greets the address of a cluster's first node once that node is removed.
    RemovedFirstNodeForgotten "removed-first-node-forgotten" => "I48",
    /// A node that has repeated an append of unknown outcome reports a later refusal as not applied.
    RefusalHidesUnknown "refusal-hides-unknown" => "I10",
    /// A leader that does not know the other clocks continues from the log's last stamp.
    StampWithoutClocks "stamp-without-clocks" => "I49",
    /// A node follows every step of its wall clock at once.
    ClockStepTrusted "clock-step-trusted" => "I52",
    /// A node goes on by the old time after a step of its wall clock, and has no doubt of it.
    StepIgnored "step-ignored" => "I49",
    /// A step of a wall clock counts as soon as an earlier step has lasted.
    StepInheritsWait "step-inherits-wait" => "I52",
    /// A leader judges play by the earliest time, although the outcome differs by the latest.
    PlayIgnoresDoubt "play-ignores-doubt" => "I59",
    /// Retention by age counts from an entry's stamp, although its time was in doubt.
    DoubtExpiresEarly "doubt-expires-early" => "I50",
    /// Retention by size deletes all entries before the watermark, also in the newest segments.
    WatermarkOverrulesSegments "watermark-overrules-segments" => "I47",
    /// An entry with a stamp in the future keeps all later segments on the disk.
    FutureStampsPin "future-stamps-pin" => "I47",
    /// Retention by age acts on every reading of the clocks at once.
    RetentionTrustsClock "retention-trusts-clock" => "I50",
    /// The client reports the last refusal of a write, although an earlier attempt has an unknown outcome.
    CallForgetsUnknown "call-forgets-unknown" => "I10",
    /// An amendment of a running hunt can take several entries.
    AmendmentInSteps "amendment-in-steps" => "I36",
    /// A full feed still claims to list all matches of the entry whose match it has dropped.
    FullFeedOffByOne "full-feed-off-by-one" => "I46",
    /// A reader skips the event after the one that has filled its message.
    FullMessageOffByOne "full-message-off-by-one" => "I46",
    /// A run of entries counts as read although its last entry did not fit.
    CutRunOffByOne "cut-run-off-by-one" => "I46",
    /// A chunk of the players' index claims the first entry of an evicted neighbour.
    IndexChunkOffByOne "index-chunk-off-by-one" => "I46",
    /// A backup ends without its last entry if the message before it was full.
    BackupEndOffByOne "backup-end-off-by-one" => "I22",
    /// A read up to a time ends although earlier events can still commit.
    UntilTimeEndsEarly "until-time-ends-early" => "I60",
    /// The search for the newest events misses the first event of each window.
    LastWindowOffByOne "last-window-off-by-one" => "I46",
    /// A list continues after the item that did not fit into its page's bytes.
    FullPageOffByOne "full-page-off-by-one" => "I21",
    /// A list's kept view is evicted while there is room for one more.
    KeptViewsOffByOne "kept-views-off-by-one" => "I21",
    /// A snapshot's next chunk begins one byte late.
    SnapshotChunkOffByOne "snapshot-chunk-off-by-one" => "an error of the receiver",
    /// Readers build the index of players' events, but never use it.
    PlayerIndexUnused "player-index-unused" => "I11",
    /// A stream queues any number of pages for a slow client.
    PageQueueUnbounded "page-queue-unbounded" => "I11",
    /// A leader admits writes although no majority has room for them.
    FullLeaderAdmits "full-leader-admits" => "I54",
    /// A full follower takes no entries at all, so equal nodes cannot commit a deletion.
    FollowerStopsWhenFull "follower-stops-when-full" => "I54",
    /// A full leader keeps leading although a majority has more room.
    FullLeaderStays "full-leader-stays" => "I54",
    /// A repeat that expects other revisions counts as another batch.
    KeyCoversRevisions "key-covers-revisions" => "I55",
    /// A refused attempt uses its key up.
    RefusalUsesKeyUp "refusal-uses-key-up" => "I55",
    /// A late copy of a refused attempt is judged anew.
    RefusedAttemptForgotten "refused-attempt-forgotten" => "I55",
    /// The rules judge each event of an atomic batch separately.
    AtomicBatchAppliedInPart "atomic-batch-applied-in-part" => "I56",
    /// A read that ends early gives its hunt's latest revision.
    RevisionAheadOfRead "revision-ahead-of-read" => "I57",
    /// A late copy of an opening takes the session back.
    LateOpeningFences "late-opening-fences" => "I4",
    /// A load is forgotten like any other session.
    LoadExpires "load-expires" => "I58",
    /// A load does not count its rejected events.
    LoadForgetsRejections "load-forgets-rejections" => "I58",
}

/// Returns whether `JEPSEN_SINGLE_ENTRIES` is set. Each batch then gets a log entry of its own, as on
/// a quiet site, so that a test can age a log quickly. This is no bug.
#[must_use]
pub fn wants_single_entries() -> bool {
    static IS_SET: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
    *IS_SET.get_or_init(|| std::env::var_os("JEPSEN_SINGLE_ENTRIES").is_some())
}

/// The error for a name that no bug has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownBug {
    name: String,
}

impl std::error::Error for UnknownBug {}

impl std::fmt::Display for UnknownBug {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let known = KnownBug::all()
            .map(KnownBug::name)
            .collect::<Vec<_>>()
            .join(", ");
        write!(f, "there is no bug \"{}\"; known: {known}", self.name)
    }
}

impl KnownBug {
    /// Returns whether this bug is planted in this process: never, in a build without bugs.
    #[must_use]
    #[inline]
    pub fn is_planted(self) -> bool {
        cfg_select! {
            feature = "planted-bugs" => chosen::PLANTED.get() == Some(&self),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bug_names_are_unique() {
        for bug in KnownBug::all() {
            assert_eq!(bug.name().parse(), Ok(bug));
        }
        let error = "none"
            .parse::<KnownBug>()
            .expect_err("there is no such bug");
        assert!(error.to_string().contains("no-dedup"), "{error}");
    }
}
