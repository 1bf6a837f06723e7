//! The faults of a run, and the nemeses that draw from them.

use std::ops::Range;
use std::sync::LazyLock;

use clap::ValueEnum;
use clap::builder::PossibleValue;
use serde::Serialize;

use super::requirements::Requirement;

/// The faults that a run injects repeatedly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Nemesis {
    One(Fault),
    /// A fault drawn from several.
    Mix(Mix),
}

/// A set of faults to draw from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Mix {
    /// No faults.
    None,
    /// One of the four kills each time.
    Kill,
    /// One of the two pauses each time.
    Pause,
    /// One of the five network partitions each time.
    Partition,
    /// A random fault each time, except disk-lying and one-partition-quorum. Up to a third of the
    /// faults overlap with a light fault: packet loss, delays, a clock jump or a slow disk.
    All,
}

/// A fault injected into real nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// SIGKILL to the leader.
    KillLeader,
    /// SIGKILL to as many nodes as can fail without losing the quorum.
    KillMinority,
    /// SIGKILL to just enough nodes to lose the quorum.
    KillMajority,
    /// SIGKILL to every node at once.
    KillAll,
    /// SIGSTOP to the leader, SIGCONT later.
    PauseLeader,
    /// SIGSTOP to as many nodes as can fail without losing the quorum, SIGCONT later.
    PauseMinority,
    /// The leader and the other nodes cannot reach each other.
    PartitionLeader,
    /// The nodes are split into two halves. The leader can be on either side.
    PartitionHalves,
    /// Frames between the leader and the others pass in one direction only.
    PartitionOneWay,
    /// The leader is cut off and reconnected several times a second.
    PartitionFlapping,
    /// Two groups of nodes cannot reach each other, but one node between them reaches both.
    PartitionBridge,
    /// Any links are cut, one way or both, except those within one quorum. Appends, linearizable
    /// reads and subscriptions have to go on.
    PartitionGraph,
    /// The links to the followers are so slow that a large batch takes seconds to cross them. That
    /// batch has to be acknowledged.
    LimitedBandwidth,
    /// A tenth to a third of all frames between nodes are lost.
    PacketLoss,
    /// Connections between nodes get latency and jitter.
    Delay,
    /// The leader's connections hold their bytes for longer than an election, and then deliver
    /// them, each at its own time. A client keeps reading from that node.
    HeldLinks,
    /// A node's wall clock jumps, by up to an hour either way.
    ClockJump,
    /// The power of some nodes is cut, and their unsynced data is gone.
    PowerCut,
    /// The power of all nodes is cut at once.
    PowerCutAll,
    /// A node's disk fills up.
    DiskFull,
    /// Every fdatasync of a node takes a fifth of a second longer.
    DiskSlow,
    /// fdatasync fails on a node.
    DiskFailing,
    /// On every node, fdatasync reports success without syncing; then all nodes lose power. No
    /// cluster survives this. If such a run passes, the checks do not work.
    DiskLying,
    /// A byte of a node's log is changed while the node is down.
    Damage,
    /// A node restarts under its old id with an empty data directory. The cluster has to refuse
    /// the node.
    Emptied,
    /// Every node is stopped gracefully and restarted, one after another.
    RollingRestart,
    /// Leadership is transferred to another node.
    Transfer,
    /// All peer messages of one partition are dropped. The others have to keep acknowledging.
    OnePartitionQuorum,
}

impl Nemesis {
    pub(crate) fn faults(self) -> Vec<Fault> {
        use Fault::{KillAll, KillLeader, KillMajority, KillMinority, PauseLeader, PauseMinority};
        match self {
            Self::One(fault) => vec![fault],
            Self::Mix(Mix::None) => vec![],
            Self::Mix(Mix::Kill) => vec![KillLeader, KillMinority, KillMajority, KillAll],
            Self::Mix(Mix::Pause) => vec![PauseLeader, PauseMinority],
            Self::Mix(Mix::Partition) => Fault::PARTITIONS.to_vec(),
            // `OnePartitionQuorum` is omitted because it needs the middlebox, which answers pings
            // itself and so would change the effect of the other faults.
            Self::Mix(Mix::All) => Fault::survivable()
                .filter(|fault| *fault != Fault::OnePartitionQuorum)
                .collect(),
        }
    }

    /// The tools and privileges that the nemesis needs.
    pub(crate) fn requirements(self) -> Vec<Requirement> {
        let faults = self.faults().into_iter();
        let mut needed: Vec<Requirement> = faults.flat_map(Fault::requirements).copied().collect();
        needed.sort_unstable();
        needed.dedup();
        needed
    }
}

impl ValueEnum for Nemesis {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: LazyLock<Vec<Nemesis>> = LazyLock::new(|| {
            let mixes = Mix::value_variants().iter().copied().map(Nemesis::Mix);
            let faults = Fault::value_variants().iter().copied();
            mixes.chain(faults.map(Nemesis::One)).collect()
        });
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::One(fault) => fault.to_possible_value(),
            Self::Mix(mix) => mix.to_possible_value(),
        }
    }
}

impl Fault {
    pub(super) const PARTITIONS: [Self; 5] = [
        Self::PartitionLeader,
        Self::PartitionHalves,
        Self::PartitionOneWay,
        Self::PartitionFlapping,
        Self::PartitionBridge,
    ];

    pub(super) fn survivable() -> impl Iterator<Item = Self> {
        let all = Self::value_variants().iter().copied();
        all.filter(|fault| *fault != Self::DiskLying)
    }

    /// The faults that leave no quorum if they hit a majority of the nodes.
    pub(crate) const ENDING_QUORUM: [Self; 6] = [
        Self::OnePartitionQuorum,
        Self::KillMajority,
        Self::KillAll,
        Self::PowerCut,
        Self::PowerCutAll,
        Self::DiskLying,
    ];

    /// The light faults, which leave every node able to work.
    pub(super) const LIGHT: [Self; 4] = [
        Self::PacketLoss,
        Self::Delay,
        Self::ClockJump,
        Self::DiskSlow,
    ];

    /// Whether the light fault `self` can stay active while `other` is injected and healed.
    /// Neither fault may undo the other or make it miss a deadline.
    pub(super) fn goes_with(self, other: Self) -> bool {
        let of_the_bridge = Self::PARTITIONS.contains(&other) || other == Self::PacketLoss;
        match self {
            // The deadlines of the liveness checks assume that nothing else is slow.
            _ if matches!(other, Self::PartitionGraph | Self::LimitedBandwidth) => {
                self == Self::ClockJump
            }
            // The bridge has only one set of rules at a time. The deadlines for a rolling
            // restart and for refusing an emptied node assume that no packets are lost.
            Self::PacketLoss => {
                !of_the_bridge && !matches!(other, Self::RollingRestart | Self::Emptied)
            }
            // Both faults of the links count the pieces that they have delayed.
            Self::Delay => other != self && other != Self::HeldLinks,
            Self::ClockJump => other != self,
            // `DiskSlow` uses strace. `other` must not end the process, because strace would exit
            // too. Nor may `other` use strace, because only one strace can be attached.
            Self::DiskSlow => {
                of_the_bridge
                    || matches!(
                        other,
                        Self::Delay
                            | Self::ClockJump
                            | Self::PauseLeader
                            | Self::PauseMinority
                            | Self::Transfer
                    )
            }
            _ => false,
        }
    }

    pub(super) fn requirements(self) -> &'static [Requirement] {
        match self {
            Self::PartitionLeader
            | Self::PartitionHalves
            | Self::PartitionOneWay
            | Self::PartitionFlapping
            | Self::PartitionBridge
            | Self::PartitionGraph
            | Self::LimitedBandwidth
            | Self::PacketLoss
            | Self::OnePartitionQuorum
            | Self::HeldLinks
            | Self::Delay => &[Requirement::Namespaces],
            Self::PowerCut | Self::PowerCutAll | Self::DiskFull => &[Requirement::LoopDisks],
            Self::DiskSlow | Self::DiskFailing => &[Requirement::Strace],
            Self::DiskLying => &[Requirement::LoopDisks, Requirement::Strace],
            Self::ClockJump => &[Requirement::Faketime],
            _ => &[],
        }
    }

    /// The range of the fault's duration; for a rolling restart, the approximate time
    /// that it takes.
    pub(super) fn hold_ms(self) -> Range<u64> {
        match self {
            Self::KillMajority | Self::KillAll | Self::PowerCut | Self::PowerCutAll => 200..2_000,
            Self::Transfer => 100..1_000,
            // The fault follows a schedule of its own, which takes at most this long.
            Self::HeldLinks => 2_600..2_601,
            Self::PacketLoss
            | Self::Delay
            | Self::DiskSlow
            | Self::PartitionGraph
            | Self::LimitedBandwidth
            | Self::DiskFull
            | Self::ClockJump
            | Self::RollingRestart => 4_000..8_000,
            _ => 1_500..5_000,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_light_fault_combines_only_with_faults_that_do_not_undo_it() {
        let beside = |light: Fault| Fault::survivable().filter(move |f| light.goes_with(*f));
        for light in Fault::LIGHT {
            assert!(!light.goes_with(light), "{light:?}");
            assert!(beside(light).count() > 5, "{light:?}");
        }
        for fault in Fault::survivable() {
            let some = Fault::LIGHT.iter().any(|light| light.goes_with(fault));
            assert!(some, "{fault:?} is always alone");
        }
        // Only one strace can be attached, and only one set of rules can be in force.
        assert!(!Fault::DiskSlow.goes_with(Fault::DiskFailing));
        assert!(!Fault::PacketLoss.goes_with(Fault::PartitionFlapping));
        for heavy in Fault::survivable().filter(|f| !Fault::LIGHT.contains(f)) {
            for other in Fault::survivable() {
                assert!(!heavy.goes_with(other), "{heavy:?} beside {other:?}");
            }
        }
    }
}
