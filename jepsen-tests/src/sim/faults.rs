//! The faults of a simulated world. A fault that also exists in runs against real processes has
//! the same name in both.

use clap::ValueEnum;

/// A kind of fault. It is counted once it takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// Two halves of the cluster do not reach each other.
    PartitionHalves,
    /// The leader is cut off for long enough that the others elect a new one.
    PartitionLeader,
    /// One node is cut off in one direction: it receives nothing, or nothing it sends
    /// arrives.
    PartitionOneWay,
    /// One node reaches two halves that do not reach each other.
    PartitionBridge,
    /// Any links are cut, one way or both, except those within one quorum.
    PartitionGraph,
    /// A node is cut off and reconnected several times.
    PartitionFlapping,
    /// One partition's peer messages are all dropped, so that it alone has no quorum.
    OnePartitionQuorum,
    /// One partition's peer messages from and to its leader are dropped.
    OnePartitionLeader,
    /// Some TCP segments are lost.
    PacketLoss,
    /// TCP segments take longer to arrive.
    Delay,
    /// Links are so slow that a producer's next batch, a large one, takes seconds to cross one.
    LimitedBandwidth,
    /// The leader's connections hold their bytes for longer than an election, and then deliver
    /// them, each at its own time. A client keeps reading from that node.
    HeldLinks,
    /// Connections are reset.
    ResetConnections,
    /// The leader's connections to some nodes are reset, and it refuses theirs, as a firewall can.
    RefusingPort,
    /// Connections to one node are dropped, while those that it opens work.
    Firewall,
    /// The connecting side sees its connections drop, but its last bytes still reach the
    /// peer afterwards.
    LateBytes,
    /// A process dies.
    Kill,
    /// A machine loses power, and with it unsynced writes.
    PowerCut,
    /// A machine loses power in the middle of a write: a torn write.
    TornWrite,
    /// Every running machine loses power in the middle of a write.
    TornWriteAll,
    /// A majority of the processes dies, or a majority of the machines loses power.
    KillMajority,
    /// Every machine loses power at once.
    PowerCutAll,
    /// Every process dies at once.
    KillAll,
    /// Every machine is off for seconds, hours or days, and they start at different times.
    ClusterOutage,
    /// A process is paused.
    Pause,
    /// The leader's process is paused.
    PauseLeader,
    /// Every sync of a disk takes up to 160 ms.
    DiskSlow,
    /// Every sync of every disk takes up to 500 ms.
    DiskSlowAll,
    /// Every sync of a disk takes up to 10 s.
    DiskStalled,
    /// A sync of a disk fails.
    DiskFailing,
    /// One disk, a majority or all of them have little free space.
    DiskFull,
    /// One machine, a majority or all of them have little free memory.
    MemoryFull,
    /// A machine's wall clock jumps, by up to an hour either way.
    ClockJump,
    /// A machine's clocks run fast or slow, by up to a tenth.
    ClockDrift,
    /// A process shuts down on request, and is started again.
    Restart,
    /// A process ends, and its disk is compacted before it starts again.
    Compact,
    /// Leadership is transferred.
    Transfer,
    /// A requested snapshot is taken.
    Snapshot,
    /// A node is drained for a while.
    Drain,
    /// A client's process dies.
    ClientCrash,
    /// A member is added, promoted or removed.
    Member,
    /// A node is restarted with another release.
    OtherRelease,
    /// A feature level comes into force.
    Finalize,
    /// A machine is lost, and never comes back.
    KillForGood,
    /// A machine is down for longer than the healing delay.
    LongOutage,
    /// The leader, the planner, the source or the target of a move goes down at one of its steps.
    KillInMove,
    /// A move's target is lost as soon as it is a learner, and never comes back.
    KillTarget,
    /// A disk never completes a write again, while its process goes on.
    DiskHung,
}

impl Fault {
    /// The faults that occur only in worlds in which replicas move.
    pub(super) const OF_MOVES: [Self; 5] = [
        Self::KillForGood,
        Self::LongOutage,
        Self::KillInMove,
        Self::KillTarget,
        Self::DiskHung,
    ];

    /// Returns whether the fault occurs only in worlds that are being upgraded.
    pub(super) fn upgrades(self) -> bool {
        matches!(self, Self::OtherRelease | Self::Finalize)
    }
}
