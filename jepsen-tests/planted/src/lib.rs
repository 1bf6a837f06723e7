//! Known bugs of replicated logs, planted on purpose to prove that the harness finds them.
//!
//! Each bug is one use of the macro `planted!` at the place where the mistake would be made: a
//! condition, or in the state machine a call of the bug's function in [`machine`]. With the feature
//! `planted-bugs`, a process can plant one bug in itself. Without the feature, no product crate
//! depends on this one.

#[cfg(feature = "planted-bugs")]
mod chosen;
pub mod machine;

#[cfg(feature = "planted-bugs")]
pub use chosen::{AlreadyPlanted, is_planted, plant};

/// A bug that can be planted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bug {
    /// An append to the log is reported as durable before it is.
    AcknowledgeBeforeSync,
    /// A duplicate batch is applied a second time.
    NoDedup,
    /// A snapshot is written without the sessions.
    SnapshotWithoutSessions,
    /// A node that starts from a snapshot has an empty table of sessions.
    DedupWipedByRestart,
    /// A node answers linearizable reads from its own state, without a read index.
    NoReadIndex,
    /// A leader gives read indexes without confirming that it still leads.
    DeposedLeaderReads,
    /// A response to a request from before a read counts towards the quorum that confirms the read.
    OldResponseConfirmsRead,
    /// A node answers a stale read before it has caught up to the read's minimum offset.
    MinOffsetIgnored,
    /// A duplicate batch is answered with the current revision instead of the recorded
    /// one.
    OutcomesNotRecorded,
    /// Appends of a superseded epoch are applied.
    FencedEpochAccepted,
    /// Sessions expire by the node's clock instead of the log's time.
    ExpiryByWallClock,
    /// The truncation of a deposed leader's entries is not written to disk.
    TruncationNotPersisted,
    /// A vote is not written to disk.
    VoteNotPersisted,
    /// Applying an entry gives a result that depends on a hash map's iteration order.
    HashMapIterated,
    /// A subscription skips one event when it is resumed.
    SubscriptionSkips,
    /// A subscription misses the first event after a hunt's creation.
    SubscriptionBeginsLate,
    /// A limited treasure has one winner too many.
    ClaimCountedTwice,
    /// Events that need a feature level are accepted and applied before that level is
    /// in force.
    AppliedBelowLevel,
    /// The feature level comes from the node's release instead of the replicated state.
    LevelOfTheRelease,
    /// The digest includes the feature level too early, while the cluster is still at a level
    /// whose digests omit it.
    DigestCoversTooEarly,
    /// The answer to one group's heartbeat counts for every group of the node.
    BeatAcksEveryGroup,
    /// A node exits as soon as one group has removed it, though other groups still need its vote.
    GroupRemovalEndsNode,
    /// A checkpoint leaves out the partitions that were idle in the last segment.
    CheckpointOmitsIdle,
    /// The votes of all groups are stored under a single partition's key.
    VotesUnderOneKey,
    /// A hunt is created in a partition that does not own its slot.
    SlotNotChecked,
    /// A batch that is refused as NOT_HERE does not use its sequence up.
    NotHereNotRecorded,
    /// When a batch's outcome is unknown, the client resends the batch to another partition.
    UnknownSentElsewhere,
    /// The client matches an answer to a session by name alone, ignoring the partition.
    AnswerCreditedByName,
    /// A vector cursor applies one partition's progress to the other partitions too.
    CursorTakesOtherProgress,
    /// A settlement is confirmed to its worker before it is in the log.
    ConfirmBeforeCommit,
    /// A batch is accepted with an acknowledgement of an older fence.
    FenceNotChecked,
    /// A group's floor rises past a key that still has events to deliver, and that is not listed.
    FloorPassesWaitingKey,
    /// A snapshot is written without the groups.
    SnapshotWithoutGroups,
    /// A new leader counts an event's attempts from 1 again.
    AttemptsForgotten,
    /// A share goes to its next owner while the last one still has deliveries of it in hand.
    GrantedWhileDraining,
    /// The replay of a parked event takes the group's floor back to that event.
    ReplayMovesFloor,
    /// A retry's time is computed from the node's clock instead of the log's time.
    BackoffByOwnClock,
    /// A leader ignores the deliveries that a worker has in hand when it attaches again.
    InHandIgnored,
    /// The acknowledgements of a batch are applied although its expected revision does not hold.
    AcksDespiteRefusal,
    /// Events that are dropped from a group's look-ahead are not read again.
    LookAheadNotReadAgain,
    /// The index of topics leaves out the effects.
    EffectsNotIndexed,
    /// A moment given by time leaves out the entries of exactly that time.
    TimeBoundExclusive,
    /// A fold misses the last of a run of entries in a hunt's list of changes.
    ChangesOneShort,
    /// A fold leaves out the events of the clock.
    ClockLeftOutOfFold,
    /// A checkpoint after an entry is used as the state before that entry.
    CheckpointOneEntryEarly,
    /// A what-if leaves out the rejected events.
    RejectedLeftOutOfWhatIf,
    /// A credit breaks ties by its own offset, not by the attempt's.
    CreditAtOwnOffset,
    /// A stopping worker loses the keys whose handlers still run, with all its others.
    RunningKeysGivenUp,
    /// A backup gets a node's log to its end, including entries that are not committed.
    BackupTakesUncommitted,
    /// An incremental backup is served without a read index.
    BackupSkipsReadIndex,
    /// A backup is extended if the log ids match, whatever its digest.
    BackupIgnoresDigest,
    /// A restore to a time keeps the first entry after that time.
    CutOneEntryLate,
    /// A restored log keeps the old cluster's memberships.
    OldMembershipsKept,
    /// A restored cluster accepts epochs of the old one.
    ForkDoesNotFence,
    /// A snapshot is written without the forks, and so without the floor of epochs and fences.
    SnapshotWithoutForks,
    /// The client does not check a cursor's cluster id.
    CursorIdIgnored,
    /// A replica that leaves a node loses its stored vote.
    DormantReplicaErased,
    /// A move removes the old voter before the new one votes.
    RemovedBeforePromoted,
    /// A move keeps its target node, even if that node is dead.
    NeverRetargeted,
    /// A node refuses Raft's messages for a partition that has left it.
    DormantReplicaDeaf,
    /// A subscription stays on a node that its partition has left.
    SubscriptionOutlivesReplica,
    /// The unapplied entries of a replica that has left keep their segment for ever.
    DormantTailPins,
    /// A silent node loses its replicas before the healing delay is over.
    HealsAtOnce,
    /// An original partition creates a hunt whose id names a pool.
    ReservationIgnored,
    /// A pool's partitions start without the existing groups.
    PoolWithoutGroups,
    /// A replication stream is dropped after two seconds without a response, although bytes flow.
    SlowStreamDropped,
    /// A leader without a quorum keeps sending heartbeats, so its followers refuse to vote.
    QuorumlessLeaderBeats,
    /// A node takes any heartbeat as proof that it receives what its partition commits.
    HeartbeatProvesCurrent,
    /// A replica moves to a node that keeps less of its history.
    MoveIgnoresHistory,
    /// A replica is copied to a node whose disk has no room for it.
    CopyIgnoresRoom,
    /// A node that responds keeps its replicas, although they make no progress.
    StallIgnored,
}

impl Bug {
    /// Every bug.
    pub const ALL: [Self; 71] = [
        Self::AcknowledgeBeforeSync,
        Self::NoDedup,
        Self::SnapshotWithoutSessions,
        Self::DedupWipedByRestart,
        Self::NoReadIndex,
        Self::DeposedLeaderReads,
        Self::OldResponseConfirmsRead,
        Self::MinOffsetIgnored,
        Self::OutcomesNotRecorded,
        Self::FencedEpochAccepted,
        Self::ExpiryByWallClock,
        Self::TruncationNotPersisted,
        Self::VoteNotPersisted,
        Self::HashMapIterated,
        Self::SubscriptionSkips,
        Self::SubscriptionBeginsLate,
        Self::ClaimCountedTwice,
        Self::AppliedBelowLevel,
        Self::LevelOfTheRelease,
        Self::DigestCoversTooEarly,
        Self::BeatAcksEveryGroup,
        Self::GroupRemovalEndsNode,
        Self::CheckpointOmitsIdle,
        Self::VotesUnderOneKey,
        Self::SlotNotChecked,
        Self::NotHereNotRecorded,
        Self::UnknownSentElsewhere,
        Self::AnswerCreditedByName,
        Self::CursorTakesOtherProgress,
        Self::ConfirmBeforeCommit,
        Self::FenceNotChecked,
        Self::FloorPassesWaitingKey,
        Self::SnapshotWithoutGroups,
        Self::AttemptsForgotten,
        Self::GrantedWhileDraining,
        Self::ReplayMovesFloor,
        Self::BackoffByOwnClock,
        Self::InHandIgnored,
        Self::AcksDespiteRefusal,
        Self::LookAheadNotReadAgain,
        Self::EffectsNotIndexed,
        Self::TimeBoundExclusive,
        Self::ChangesOneShort,
        Self::ClockLeftOutOfFold,
        Self::CheckpointOneEntryEarly,
        Self::RejectedLeftOutOfWhatIf,
        Self::CreditAtOwnOffset,
        Self::RunningKeysGivenUp,
        Self::BackupTakesUncommitted,
        Self::BackupSkipsReadIndex,
        Self::BackupIgnoresDigest,
        Self::CutOneEntryLate,
        Self::OldMembershipsKept,
        Self::ForkDoesNotFence,
        Self::SnapshotWithoutForks,
        Self::CursorIdIgnored,
        Self::DormantReplicaErased,
        Self::RemovedBeforePromoted,
        Self::NeverRetargeted,
        Self::DormantReplicaDeaf,
        Self::SubscriptionOutlivesReplica,
        Self::DormantTailPins,
        Self::HealsAtOnce,
        Self::ReservationIgnored,
        Self::PoolWithoutGroups,
        Self::SlowStreamDropped,
        Self::QuorumlessLeaderBeats,
        Self::HeartbeatProvesCurrent,
        Self::MoveIgnoresHistory,
        Self::CopyIgnoresRoom,
        Self::StallIgnored,
    ];

    /// Returns the bug's name on a command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AcknowledgeBeforeSync => "acknowledge-before-sync",
            Self::NoDedup => "no-dedup",
            Self::SnapshotWithoutSessions => "snapshot-without-sessions",
            Self::DedupWipedByRestart => "dedup-wiped-by-restart",
            Self::NoReadIndex => "no-read-index",
            Self::DeposedLeaderReads => "deposed-leader-reads",
            Self::OldResponseConfirmsRead => "old-response-confirms-read",
            Self::MinOffsetIgnored => "min-offset-ignored",
            Self::OutcomesNotRecorded => "outcomes-not-recorded",
            Self::FencedEpochAccepted => "fenced-epoch-accepted",
            Self::ExpiryByWallClock => "expiry-by-wall-clock",
            Self::TruncationNotPersisted => "truncation-not-persisted",
            Self::VoteNotPersisted => "vote-not-persisted",
            Self::HashMapIterated => "hash-map-iterated",
            Self::SubscriptionSkips => "subscription-skips",
            Self::SubscriptionBeginsLate => "subscription-begins-late",
            Self::ClaimCountedTwice => "claim-counted-twice",
            Self::AppliedBelowLevel => "applied-below-level",
            Self::LevelOfTheRelease => "level-of-the-release",
            Self::DigestCoversTooEarly => "digest-covers-too-early",
            Self::BeatAcksEveryGroup => "beat-acks-every-group",
            Self::GroupRemovalEndsNode => "group-removal-ends-node",
            Self::CheckpointOmitsIdle => "checkpoint-omits-idle",
            Self::VotesUnderOneKey => "votes-under-one-key",
            Self::SlotNotChecked => "slot-not-checked",
            Self::NotHereNotRecorded => "not-here-not-recorded",
            Self::UnknownSentElsewhere => "unknown-sent-elsewhere",
            Self::AnswerCreditedByName => "answer-credited-by-name",
            Self::CursorTakesOtherProgress => "cursor-takes-other-progress",
            Self::ConfirmBeforeCommit => "confirm-before-commit",
            Self::FenceNotChecked => "fence-not-checked",
            Self::FloorPassesWaitingKey => "floor-passes-waiting-key",
            Self::SnapshotWithoutGroups => "snapshot-without-groups",
            Self::AttemptsForgotten => "attempts-forgotten",
            Self::GrantedWhileDraining => "granted-while-draining",
            Self::ReplayMovesFloor => "replay-moves-floor",
            Self::BackoffByOwnClock => "backoff-by-own-clock",
            Self::InHandIgnored => "in-hand-ignored",
            Self::AcksDespiteRefusal => "acks-despite-refusal",
            Self::LookAheadNotReadAgain => "look-ahead-not-read-again",
            Self::EffectsNotIndexed => "effects-not-indexed",
            Self::TimeBoundExclusive => "time-bound-exclusive",
            Self::ChangesOneShort => "changes-one-short",
            Self::ClockLeftOutOfFold => "clock-left-out-of-fold",
            Self::CheckpointOneEntryEarly => "checkpoint-one-entry-early",
            Self::RejectedLeftOutOfWhatIf => "rejected-left-out-of-what-if",
            Self::CreditAtOwnOffset => "credit-at-own-offset",
            Self::RunningKeysGivenUp => "running-keys-given-up",
            Self::BackupTakesUncommitted => "backup-takes-uncommitted",
            Self::BackupSkipsReadIndex => "backup-skips-read-index",
            Self::BackupIgnoresDigest => "backup-ignores-digest",
            Self::CutOneEntryLate => "cut-one-entry-late",
            Self::OldMembershipsKept => "old-memberships-kept",
            Self::ForkDoesNotFence => "fork-does-not-fence",
            Self::SnapshotWithoutForks => "snapshot-without-forks",
            Self::CursorIdIgnored => "cursor-id-ignored",
            Self::DormantReplicaErased => "dormant-replica-erased",
            Self::RemovedBeforePromoted => "removed-before-promoted",
            Self::NeverRetargeted => "never-retargeted",
            Self::DormantReplicaDeaf => "dormant-replica-deaf",
            Self::SubscriptionOutlivesReplica => "subscription-outlives-replica",
            Self::DormantTailPins => "dormant-tail-pins",
            Self::HealsAtOnce => "heals-at-once",
            Self::ReservationIgnored => "reservation-ignored",
            Self::PoolWithoutGroups => "pool-without-groups",
            Self::SlowStreamDropped => "slow-stream-dropped",
            Self::QuorumlessLeaderBeats => "quorumless-leader-beats",
            Self::HeartbeatProvesCurrent => "heartbeat-proves-current",
            Self::MoveIgnoresHistory => "move-ignores-history",
            Self::CopyIgnoresRoom => "copy-ignores-room",
            Self::StallIgnored => "stall-ignored",
        }
    }
}

/// The error for a name that no bug has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownBug {
    name: String,
}

impl std::error::Error for UnknownBug {}

impl std::fmt::Display for UnknownBug {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let known = Bug::ALL.map(Bug::name).join(", ");
        write!(f, "there is no bug \"{}\"; known: {known}", self.name)
    }
}

impl std::str::FromStr for Bug {
    type Err = UnknownBug;

    fn from_str(name: &str) -> Result<Self, UnknownBug> {
        let found = Self::ALL.into_iter().find(|bug| bug.name() == name);
        found.ok_or_else(|| UnknownBug {
            name: name.to_owned(),
        })
    }
}

/// Returns whether `bug` is planted: never, in a build without bugs.
#[cfg(not(feature = "planted-bugs"))]
#[must_use]
#[inline(always)]
pub const fn is_planted(_: Bug) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_has_a_name_of_its_own() {
        for bug in Bug::ALL {
            assert_eq!(bug.name().parse(), Ok(bug));
        }
        let error = "none".parse::<Bug>().expect_err("there is no such bug");
        assert!(error.to_string().contains("no-dedup"), "{error}");
    }
}
