//! The shortages of memory and disk that a fault gives a machine.
//!
//! A simulated node's real use is tiny, and shared with the other nodes of the process. So the
//! machine reports the figures of a level, whatever its node stores or frees.

use std::sync::Arc;

use huntlog_validation::room::{Shortage, heap_bytes};
use parking_lot::Mutex;

use super::faults::Fault;
use super::random::Random;

const MEMORY_BYTES: u64 = 256 << 20;
/// The memory that a node uses without a fault.
const USUAL_USED_BYTES: u64 = 1 << 20;
/// The memory that is left before the next level, at the end of a level. It is less than some
/// messages need, so that a follower splits them.
const LAST_BYTES: u64 = 4 << 10;

/// The levels at which a node refuses something. Those at which a follower acts come more often.
pub(super) const FULL_LEVELS: [Shortage; 7] = [
    Shortage::Full,
    Shortage::Severe,
    Shortage::Critical,
    Shortage::Critical,
    Shortage::Exhausted,
    Shortage::Exhausted,
    Shortage::Exhausted,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    Memory,
    Disk,
}

impl Resource {
    /// Returns the resource that `fault` makes short, if any.
    pub(super) fn of(fault: Fault) -> Option<Self> {
        match fault {
            Fault::MemoryFull => Some(Self::Memory),
            Fault::DiskFull => Some(Self::Disk),
            _ => None,
        }
    }

    /// Returns its name in an error's metadata.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
        }
    }
}

/// A resource that is short, and how short it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Scarcity {
    pub(super) resource: Resource,
    pub(super) level: Shortage,
    /// Whether the memory in use is just below the next level, and not in the middle of its own.
    pub(super) is_near_next: bool,
}

impl Scarcity {
    /// Draws one of `levels`.
    pub(super) fn draw(resource: Resource, levels: &[Shortage], random: &mut Random) -> Self {
        Self {
            resource,
            level: *random.pick(levels),
            is_near_next: random.one_in(2),
        }
    }

    /// Returns a free space in the middle of the level, so that snapshots do not change the level.
    pub(super) fn free_disk_bytes(self) -> u64 {
        // Every disk of up to 256 MiB has the same levels.
        let line = |level: Shortage| level.free_disk_bytes(0, 0);
        line(self.level).midpoint(self.next_level().map_or(0, line))
    }

    fn used_memory_bytes(self) -> u64 {
        let line = |level: Shortage| level.used_memory_bytes(MEMORY_BYTES);
        let end_bytes = self.next_level().map_or(heap_bytes(MEMORY_BYTES), line);
        if self.is_near_next {
            return end_bytes - LAST_BYTES;
        }
        // A node subtracts the few MiB that it lends to indexes and to the past, which this figure lacks.
        line(self.level).midpoint(end_bytes)
    }

    fn next_level(self) -> Option<Shortage> {
        Shortage::ALL.into_iter().find(|next| *next > self.level)
    }
}

/// A machine's memory; clones are handles to the same one.
#[derive(Clone, Default)]
pub(super) struct Memory {
    /// Whether there is a limit also without a fault. A node takes its budgets from the limit with
    /// which it starts.
    is_always_limited: bool,
    scarcity: Arc<Mutex<Option<Scarcity>>>,
}

impl Memory {
    pub(super) fn draw(mut random: Random) -> Self {
        Self {
            is_always_limited: random.one_in(4),
            ..Self::default()
        }
    }

    pub(super) fn set_scarcity(&self, scarcity: Option<Scarcity>) {
        *self.scarcity.lock() = scarcity;
    }

    pub(super) fn limit_bytes(&self) -> Option<u64> {
        let is_limited = self.is_always_limited || self.scarcity.lock().is_some();
        is_limited.then_some(MEMORY_BYTES)
    }

    pub(super) fn used_bytes(&self) -> u64 {
        let scarcity = *self.scarcity.lock();
        scarcity.map_or(USUAL_USED_BYTES, Scarcity::used_memory_bytes)
    }
}
