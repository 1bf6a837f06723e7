//! One measurement of a node's memory and disk, and the levels of shortage that follow from it.

use huntlog_storage::DiskSpace;
use huntlog_validation::room::{Shortage, heap_bytes};

use super::report::{Bytes, Report, Shortages};
use crate::limits;

/// The raw figures of a measurement.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    /// The memory that the node may use, if that is known.
    pub(super) memory_bytes: Option<u64>,
    /// The memory in use, by the allocator.
    pub(super) heap_bytes: u64,
    /// The part of it that the past and decoded requests have reserved. They may use less than that.
    pub(super) reserved_bytes: u64,
    /// The part of it that the indexes of players' events take.
    pub(super) index_bytes: u64,
    /// The part of it that the cache of the newest entries takes.
    pub(super) tail_bytes: u64,
    pub(super) disk: Option<DiskSpace>,
    /// The size of each partition's newest snapshot, added up.
    pub(super) snapshots_bytes: u64,
    /// The memory of the state when the oldest of these snapshots was taken.
    pub(super) state_at_snapshots: u64,
    /// The most memory that an entry can add which this node has refused for its size; usually 0.
    pub(super) refused_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reading {
    pub(super) sample: Sample,
    /// The memory that counts against the limit. It leaves out the reservations, which soon end, and
    /// the indexes of players' events, which give way to writes.
    pub(crate) used_bytes: u64,
    pub(crate) shortages: Shortages,
}

impl Reading {
    /// Returns the reading that follows this one.
    pub(super) fn followed_by(&self, sample: Sample) -> Self {
        // The allocator cannot tell how much of a reservation is used. So the last figure
        // stands for as long as it is possible. Without a reservation, the new one is exact.
        let most = sample.heap_bytes.saturating_sub(sample.index_bytes);
        let least = most.saturating_sub(sample.reserved_bytes);
        let mut next = Self {
            sample,
            used_bytes: self.used_bytes.clamp(least, most),
            shortages: Shortages::default(),
        };
        next.shortages = Shortages {
            memory: Shortage::ALL.into_iter().rfind(|&level| {
                next.memory_line(level).is_some_and(|line| {
                    next.used_bytes >= line - margin(self.shortages.memory, level, line)
                })
            }),
            disk: Shortage::ALL.into_iter().rfind(|&level| {
                let line = next.disk_line(level).zip(sample.disk);
                line.is_some_and(|(line, disk)| {
                    disk.free_bytes < line + margin(self.shortages.disk, level, line)
                })
            }),
        };
        if !next.can_survive(sample.refused_bytes) {
            next.shortages.memory = Some(Shortage::Exhausted);
        }
        next
    }

    /// Returns whether the process stays alive if the state grows by `memory_bytes`.
    pub(super) fn can_survive(&self, memory_bytes: u64) -> bool {
        self.fits_in_heap(memory_bytes, 0)
    }

    /// Returns whether the state can grow by `memory_bytes`, if it may take `overdraft_bytes` of what is
    /// set aside for the rest of the process.
    pub(super) fn fits_in_heap(&self, memory_bytes: u64, overdraft_bytes: u64) -> bool {
        let limit = self.sample.memory_bytes.map_or(u64::MAX, heap_bytes);
        let limit = limit.saturating_add(overdraft_bytes);
        memory_bytes <= limit.saturating_sub(self.used_bytes)
    }

    pub(crate) fn memory_bytes(&self) -> Option<u64> {
        self.sample.memory_bytes
    }

    pub(crate) fn disk(&self) -> Option<DiskSpace> {
        self.sample.disk
    }

    /// Returns the memory of the replicated state. The figure includes a few MiB of the process's own.
    pub(crate) fn state_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.sample.tail_bytes)
    }

    /// Returns the least change of the state that is no mere coming and going of buffers.
    pub(crate) fn much_bytes(&self) -> u64 {
        self.memory_bytes().unwrap_or(u64::MAX) / 16
    }

    /// Returns the memory in use at which `level` begins.
    pub(crate) fn memory_line(&self, level: Shortage) -> Option<u64> {
        Some(level.used_memory_bytes(self.sample.memory_bytes?))
    }

    /// Returns the free disk space at which `level` begins.
    pub(crate) fn disk_line(&self, level: Shortage) -> Option<u64> {
        let disk_bytes = self.sample.disk?.total_bytes;
        Some(level.free_disk_bytes(disk_bytes, self.next_snapshots_bytes()))
    }

    /// Returns the memory in use from which the node is full, given whether it is full already.
    pub(crate) fn memory_ceiling(&self) -> Option<u64> {
        let line = self.memory_line(Shortage::Full)?;
        Some(line - margin(self.shortages.memory, Shortage::Full, line))
    }

    /// Returns the free disk space below which the node is full, given whether it is full already.
    pub(crate) fn disk_floor(&self) -> Option<u64> {
        let line = self.disk_line(Shortage::Full)?;
        Some(line + margin(self.shortages.disk, Shortage::Full, line))
    }

    /// Returns the size that a snapshot of each partition would have now, at most.
    pub(super) fn next_snapshots_bytes(&self) -> u64 {
        // The state may have grown since the last snapshots, or there may be none yet.
        let in_snapshots = |state_bytes| state_bytes / limits::STATE_PER_SNAPSHOT_BYTE_MIN;
        let growth_bytes = self
            .state_bytes()
            .saturating_sub(self.sample.state_at_snapshots);
        let by_growth = self.sample.snapshots_bytes + in_snapshots(growth_bytes);
        let by_state = in_snapshots(self.state_bytes());
        by_growth.min(by_state).max(self.sample.snapshots_bytes)
    }

    /// Returns whether the next snapshots fit above the disk's floor.
    pub(crate) fn has_disk_for_snapshots(&self) -> bool {
        self.room_until(Shortage::Full).disk > self.next_snapshots_bytes()
    }

    /// Returns whether the disk is short, and a new snapshot could lower its floor. The floor allows for
    /// the most that the state's growth since `state_at_snapshot` can add, which is often several times the truth.
    pub(crate) fn wants_snapshot_measured(&self, state_at_snapshot: u64) -> bool {
        let Some(disk) = self.sample.disk.filter(|_| self.shortages.disk.is_some()) else {
            return false;
        };
        let growth_bytes = self.state_bytes().saturating_sub(state_at_snapshot);
        let guessed_bytes = growth_bytes / limits::STATE_PER_SNAPSHOT_BYTE_MIN;
        // It may take the room of retention's snapshots, since it is one of the two.
        let last_bytes = Shortage::Exhausted.free_disk_bytes(disk.total_bytes, 0);
        let fits = disk.free_bytes > last_bytes + self.next_snapshots_bytes();
        fits && guessed_bytes > self.tolerance().disk
    }

    /// Returns whether all memory in use, the past's included, has reached `level`.
    pub(crate) fn heap_reaches(&self, level: Shortage) -> bool {
        let line = self.memory_line(level);
        line.is_some_and(|line| self.sample.heap_bytes >= line)
    }

    /// Returns what can be added before `level` begins.
    pub(super) fn room_until(&self, level: Shortage) -> Bytes {
        let memory_line = self.memory_line(level);
        let disk_line = self.disk_line(level).zip(self.sample.disk);
        Bytes {
            memory: memory_line.map_or(u64::MAX, |line| line.saturating_sub(self.used_bytes)),
            disk: disk_line.map_or(u64::MAX, |(line, disk)| {
                disk.free_bytes.saturating_sub(line)
            }),
        }
    }

    /// Returns a third of the distance between the last two levels, without the room for snapshots.
    /// A node can exceed a level by this much without harm.
    pub(super) fn tolerance(&self) -> Bytes {
        let gap = |line: &dyn Fn(Shortage) -> Option<u64>| {
            let lines = line(Shortage::Critical).zip(line(Shortage::Exhausted));
            lines.map_or(u64::MAX, |(first, second)| first.abs_diff(second) / 3)
        };
        Bytes {
            memory: gap(&|level| self.memory_line(level)),
            disk: gap(&|level| Some(level.free_disk_bytes(self.sample.disk?.total_bytes, 0))),
        }
    }

    /// Returns the node's report, if entries that can take `pending` are not part of this reading yet.
    pub(super) fn report(&self, pending: Bytes) -> Report {
        let room = self.room_until(Shortage::Full);
        let room = room.less(pending);
        Report {
            shortages: self.shortages,
            // Whatever a full node still takes has to get through too.
            credit: room.at_least(self.tolerance()),
            headroom_bytes: self.room_until(Shortage::Exhausted).memory,
        }
    }

    /// Returns whether the process is about to be killed, whatever its reservations say.
    pub(super) fn is_overdrawn(&self) -> bool {
        let limit = self.sample.memory_bytes.map(heap_bytes);
        limit.is_some_and(|limit| self.sample.heap_bytes > limit)
    }
}

/// Returns how far beyond its `line` a `level` ends, on a node that has `reached` this level or
/// another. The margin keeps a level from flickering.
fn margin(reached: Option<Shortage>, level: Shortage, line: u64) -> u64 {
    if Some(level) <= reached { line / 20 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn memory(heap_mib: u64, past_mib: u64) -> Sample {
        Sample {
            memory_bytes: Some(256 * MIB),
            heap_bytes: heap_mib * MIB,
            reserved_bytes: past_mib * MIB,
            ..Sample::default()
        }
    }

    fn disk(total_bytes: u64, free_mib: u64, snapshots_mib: u64) -> Option<Shortage> {
        let sample = Sample {
            disk: Some(DiskSpace {
                free_bytes: free_mib * MIB,
                total_bytes,
            }),
            snapshots_bytes: snapshots_mib * MIB,
            ..Sample::default()
        };
        Reading::default().followed_by(sample).shortages.disk
    }

    #[test]
    fn a_level_of_memory_ends_below_the_line_where_it_began() {
        use Shortage::{Critical, Exhausted, Full, Low};
        let mut reading = Reading::default();
        for (heap_mib, level) in [
            (125, None),
            (156, Some(Low)),
            (157, Some(Full)),
            (150, Some(Full)),
            (148, Some(Low)),
            (202, Some(Exhausted)),
            (190, Some(Critical)),
            (100, None),
        ] {
            reading = reading.followed_by(memory(heap_mib, 0));
            assert_eq!(reading.shortages.memory, level, "{heap_mib} MiB");
        }
    }

    #[test]
    fn a_replay_neither_counts_as_state_nor_hides_it() {
        let mut reading = Reading::default();
        for (heap_mib, past_mib, used_mib) in [
            (80, 0, 80),
            // The replay has reserved its memory, and then uses most of it.
            (80, 100, 80),
            (170, 100, 80),
            // The state grows meanwhile.
            (190, 100, 90),
            (95, 0, 95),
            // A hunt is deleted while a result is kept.
            (40, 30, 40),
        ] {
            reading = reading.followed_by(memory(heap_mib, past_mib));
            assert_eq!(reading.used_bytes, used_mib * MIB);
        }
    }

    #[test]
    fn the_floor_suits_small_and_large_disks_and_allows_for_snapshots() {
        use Shortage::{Critical, Exhausted, Full, Low};
        let small = 400_000_000;
        assert_eq!(disk(small, 300, 10), None);
        assert_eq!(disk(small, 85, 0), Some(Low));
        assert_eq!(disk(small, 85, 10), Some(Full));
        assert_eq!(disk(small, 45, 10), Some(Critical));
        assert_eq!(disk(small, 43, 10), Some(Exhausted));
        let large = 4_000_000_000_000;
        assert_eq!(disk(large, 1_024, 0), None);
        assert_eq!(disk(large, 511, 0), Some(Full));
        assert_eq!(disk(large, 30_500, 10_000), Some(Full));
    }

    #[test]
    fn a_short_disk_gets_a_snapshot_in_place_of_an_estimate() {
        // A state of 200 MiB without a snapshot counts with 50 MiB.
        for (free_mib, state_at_snapshot_mib, is_wanted) in [
            (340, 0, false),
            (200, 0, true),
            (80, 0, true),
            (70, 0, false),
            (200, 195, false),
        ] {
            let sample = Sample {
                heap_bytes: 200 * MIB,
                disk: Some(DiskSpace {
                    free_bytes: free_mib * MIB,
                    total_bytes: 400_000_000,
                }),
                ..Sample::default()
            };
            let reading = Reading::default().followed_by(sample);
            let wants = reading.wants_snapshot_measured(state_at_snapshot_mib * MIB);
            assert_eq!(wants, is_wanted, "{free_mib} MiB");
        }
    }
}
