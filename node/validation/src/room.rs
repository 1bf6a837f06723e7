//! The levels of use at which a node's memory and disk count as short. Nodes act on them, and
//! `huntctl plan` sizes machines by them.
//!
//! | level | memory in use, of 256 MiB | free disk, of 400 MB and of 4 TB | the node |
//! |---|---|---|---|
//! | [`Shortage::Low`] | 125 MiB | 113 MB, 1 GiB | warns |
//! | [`Shortage::Full`] | 157 MiB | 63 MB, 512 MiB | refuses growth |
//! | [`Shortage::Severe`] | 172 MiB | 50 MB, 384 MiB | refuses new sessions |
//! | [`Shortage::Critical`] | 186 MiB | 38 MB, 256 MiB | refuses whatever can wait |
//! | [`Shortage::Exhausted`] | 202 MiB | 25 MB, 128 MiB | takes only entries that add nothing |
//!
//! The figures for the disk are higher by the room for snapshots.

const MIB: u64 = 1 << 20;

/// The memory that no allocator counts: the program, its threads' stacks and its sockets.
const PROCESS_BYTES: u64 = 32 * MIB;

/// The storage writes no snapshot into the last 16 MiB, and one entry can pass a level by 6 MiB.
const LAST_DISK_BYTES_MIN: u64 = 24 * MIB;

/// The least memory with which a node works.
pub const MEMORY_BYTES_MIN: u64 = 128 * MIB;

/// How short a resource is. Later levels compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    Low,
    Full,
    Severe,
    Critical,
    Exhausted,
}

impl Shortage {
    /// All levels, the mildest first.
    pub const ALL: [Self; 5] = [
        Self::Low,
        Self::Full,
        Self::Severe,
        Self::Critical,
        Self::Exhausted,
    ];

    /// Returns the memory in use at which this level begins, on a node that has `memory_bytes`.
    #[must_use]
    pub fn used_memory_bytes(self, memory_bytes: u64) -> u64 {
        let percent = match self {
            Self::Low => 56,
            Self::Full => 70,
            Self::Severe => 77,
            Self::Critical => 83,
            Self::Exhausted => 90,
        };
        heap_bytes(memory_bytes) / 100 * percent
    }

    /// Returns the free space at which this level begins, on a disk of `disk_bytes`.
    /// `snapshot_bytes` is the size of one snapshot of each partition.
    #[must_use]
    pub fn free_disk_bytes(self, disk_bytes: u64, snapshot_bytes: u64) -> u64 {
        let step_bytes = (disk_bytes / 32).clamp(8 * MIB, 128 * MIB);
        let last_bytes = step_bytes.max(LAST_DISK_BYTES_MIN);
        // Retention frees nothing before it has written two snapshots: the one from which the
        // remaining log starts, and a newer one. So even the last level leaves room for those.
        // A full node has room for a third, such as one that an operator asks for.
        let (steps, snapshots) = match self {
            Self::Low => (7, 4),
            Self::Full => (3, 3),
            Self::Severe => (2, 3),
            Self::Critical => (1, 2),
            Self::Exhausted => (0, 2),
        };
        last_bytes + steps * step_bytes + snapshots * snapshot_bytes
    }
}

/// Returns the most that the allocator can hand out on a node that has `memory_bytes`.
#[must_use]
pub fn heap_bytes(memory_bytes: u64) -> u64 {
    let process_bytes = PROCESS_BYTES.min(memory_bytes / 4);
    memory_bytes - process_bytes
}
