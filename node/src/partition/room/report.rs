//! What a node tells the leaders about its room.

use huntlog_machine::Demand;
use huntlog_proto::peer;
use huntlog_validation::room::Shortage;

use crate::limits;

#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub(crate) enum Resource {
    #[display("memory")]
    Memory,
    #[display("disk")]
    Disk,
}

/// The level of each resource; `None` if there is plenty of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Shortages {
    pub(crate) memory: Option<Shortage>,
    pub(crate) disk: Option<Shortage>,
}

impl Shortages {
    /// Returns the resource that is too short for commands of the class `demand`.
    pub(crate) fn lack_for(self, demand: Demand) -> Option<Resource> {
        let (memory_from, disk_from) = match demand {
            Demand::State => (Shortage::Full, Shortage::Full),
            Demand::Upkeep => (Shortage::Severe, Shortage::Severe),
            Demand::Events => (Shortage::Critical, Shortage::Full),
            Demand::Progress => (Shortage::Exhausted, Shortage::Critical),
            Demand::Essential => return None,
        };
        if self.disk >= Some(disk_from) {
            Some(Resource::Disk)
        } else if self.memory >= Some(memory_from) {
            Some(Resource::Memory)
        } else {
            None
        }
    }

    /// Returns the resource for whose lack the node takes no further entries.
    pub(crate) fn exhausted(self) -> Option<Resource> {
        if self.disk == Some(Shortage::Exhausted) {
            Some(Resource::Disk)
        } else if self.memory == Some(Shortage::Exhausted) {
            Some(Resource::Memory)
        } else {
            None
        }
    }

    /// Returns the worse of the two levels.
    pub(crate) fn worst(self) -> Option<Shortage> {
        self.memory.max(self.disk)
    }
}

/// An amount of each resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Bytes {
    pub(super) memory: u64,
    pub(super) disk: u64,
}

impl Bytes {
    /// Returns what entries of `bytes` can take once they are applied, whatever they hold.
    pub(super) fn of_entries(bytes: u64) -> Self {
        Self {
            memory: bytes.saturating_mul(limits::STATE_PER_LOG_BYTE_MAX),
            disk: bytes.saturating_mul(limits::DISK_PER_LOG_BYTE_MAX),
        }
    }

    /// Returns the size of the entries that certainly fit into this.
    pub(super) fn entry_bytes(self) -> u64 {
        let by_memory = self.memory / limits::STATE_PER_LOG_BYTE_MAX;
        by_memory.min(self.disk / limits::DISK_PER_LOG_BYTE_MAX)
    }

    pub(super) fn is_within(self, other: Self) -> bool {
        self.memory <= other.memory && self.disk <= other.disk
    }

    pub(super) fn plus(self, other: Self) -> Self {
        self.combined(other, u64::saturating_add)
    }

    pub(super) fn less(self, other: Self) -> Self {
        self.combined(other, u64::saturating_sub)
    }

    pub(super) fn at_least(self, other: Self) -> Self {
        self.combined(other, u64::max)
    }

    fn combined(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        Self {
            memory: combine(self.memory, other.memory),
            disk: combine(self.disk, other.disk),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) shortages: Shortages,
    /// What the leaders may add before they ask again.
    pub(super) credit: Bytes,
    /// The memory that is left before the node is exhausted. No command may need more.
    pub(super) headroom_bytes: u64,
}

impl Report {
    /// The report of a node that has not measured itself, such as one of the previous release.
    pub(super) const UNKNOWN: Self = Self {
        shortages: Shortages {
            memory: None,
            disk: None,
        },
        credit: Bytes {
            memory: u64::MAX,
            disk: u64::MAX,
        },
        headroom_bytes: u64::MAX,
    };

    pub(crate) fn to_proto(self) -> peer::RoomReport {
        peer::RoomReport {
            memory: level_to_proto(self.shortages.memory).into(),
            disk: level_to_proto(self.shortages.disk).into(),
            memory_credit_bytes: self.credit.memory,
            disk_credit_bytes: self.credit.disk,
            headroom_bytes: self.headroom_bytes,
        }
    }

    pub(crate) fn from_proto(report: Option<&peer::RoomReport>) -> Self {
        let Some(report) = report else {
            return Self::UNKNOWN;
        };
        Self {
            shortages: Shortages {
                memory: level_from_proto(report.memory()),
                disk: level_from_proto(report.disk()),
            },
            credit: Bytes {
                memory: report.memory_credit_bytes,
                disk: report.disk_credit_bytes,
            },
            headroom_bytes: report.headroom_bytes,
        }
    }
}

fn level_to_proto(level: Option<Shortage>) -> peer::Shortage {
    match level {
        None => peer::Shortage::Unspecified,
        Some(Shortage::Low) => peer::Shortage::Low,
        Some(Shortage::Full) => peer::Shortage::Full,
        Some(Shortage::Severe) => peer::Shortage::Severe,
        Some(Shortage::Critical) => peer::Shortage::Critical,
        Some(Shortage::Exhausted) => peer::Shortage::Exhausted,
    }
}

fn level_from_proto(level: peer::Shortage) -> Option<Shortage> {
    let mut levels = Shortage::ALL.into_iter();
    levels.find(|known| level_to_proto(Some(*known)) == level)
}
