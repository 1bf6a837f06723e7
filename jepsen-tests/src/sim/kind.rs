//! The kinds of worlds, and the rule by which a seed chooses one.

use clap::ValueEnum;

/// One seed in this many has a placed world.
const PLACED_EVERY: u64 = 3;
/// Of the other seeds, and of those in scaled worlds, one in this many has a pooled world.
const POOLED_EVERY: u64 = 16;
/// Of the seeds that would have a plain world, one in this many has a timed one.
const TIMED_EVERY: u64 = 5;

/// A kind of world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WorldKind {
    /// Every node has every partition, and no partition is added.
    Plain,
    /// Mostly idle partitions under retention, with long outages and wrong clocks, also on one node.
    Timed,
    /// One of the following kinds, chosen by the seed.
    Scaled,
    /// Replicas move, while nodes are added, removed and lost.
    Moving,
    /// The same, with a retention that differs between the nodes.
    Retaining,
    /// Replicas are placed, and every outage is shorter than the healing delay.
    Calm,
    /// A pool is added to a cluster without placement.
    Pooled,
    /// A pool is added while replicas move.
    Growing,
}

impl WorldKind {
    /// Returns the kind of a seed's world, which is never [`Self::Scaled`].
    pub(super) fn of(seed: u64, asked: Option<Self>) -> Self {
        use WorldKind::{Calm, Growing, Moving, Plain, Pooled, Retaining, Scaled, Timed};
        const PLACED: [WorldKind; 5] = [Moving, Retaining, Growing, Calm, Moving];
        let placed = PLACED[usize::try_from(seed % PLACED.len() as u64).expect("below a length")];
        match asked {
            None if seed.is_multiple_of(PLACED_EVERY) => placed,
            None | Some(Scaled) if seed.is_multiple_of(POOLED_EVERY) => Pooled,
            None if seed.is_multiple_of(TIMED_EVERY) => Timed,
            None => Plain,
            Some(Scaled) => placed,
            Some(kind) => kind,
        }
    }

    pub(super) fn is_placed(self) -> bool {
        self == Self::Calm || self.has_moves()
    }

    /// Returns whether faults make replicas move.
    pub(super) fn has_moves(self) -> bool {
        matches!(self, Self::Moving | Self::Retaining | Self::Growing)
    }

    pub(super) fn has_pool(self) -> bool {
        matches!(self, Self::Pooled | Self::Growing)
    }
}
