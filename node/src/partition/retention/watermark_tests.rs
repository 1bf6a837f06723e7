//! The watermark on logs whose partitions were written in any order.

use std::time::Duration;

use bytes::Bytes;
use huntlog_machine::EntryBuilder;
use huntlog_storage::{LogEntry, LogId, NodeId, Options, PartitionId, SimFiles, SimIndex, Storage};
use proptest::prelude::*;

use super::policy::Expired;
use super::watermark::Search;
use crate::server::tests::opening;

const NOW_MS: u64 = 1_000_000;
const SEGMENT_BYTES: u64 = 4096;
const MAX_BYTES: u64 = 8 * SEGMENT_BYTES;
/// A segment is closed after the write that fills it.
const LARGEST_SEGMENT_BYTES: u64 = SEGMENT_BYTES + 512;

struct Log {
    storage: Storage,
    search: Search,
    /// The partition, log index and stamp of every stamped entry that was written.
    written: Vec<(u32, u64, u64)>,
}

impl Log {
    fn new() -> Self {
        let options = Options {
            segment_bytes: SEGMENT_BYTES,
            reserve_bytes: 0,
            ..Options::default()
        };
        let opened = Storage::open_simulated(&SimFiles::new(1), &SimIndex::new(), options);
        let (storage, _) = opened.expect("opened");
        Self {
            search: Search::new(storage.clone(), MAX_BYTES),
            storage,
            written: Vec::new(),
        }
    }

    /// Commits an entry, which is a leader's blank one if it has no stamp.
    fn write(&mut self, partition: u32, stamp_ms: Option<u64>) {
        let log = self.storage.partition(PartitionId(partition));
        let index = log.last().map_or(0, |last| last.index + 1);
        let payload = stamp_ms.map_or_else(Bytes::new, |stamp_ms| {
            self.written.push((partition, index, stamp_ms));
            let mut entry = EntryBuilder::new(stamp_ms, None);
            entry.push(&opening(&"s".repeat(100)));
            entry.finish()
        });
        let id = LogId {
            term: 1,
            node_id: NodeId(1),
            index,
        };
        log.append(vec![LogEntry { id, payload }], Box::new(drop));
        log.save_committed(Some(id));
        while self.storage.step() {}
    }

    fn write_all(&mut self, partition: u32, stamps: std::ops::Range<u64>) {
        stamps.for_each(|stamp_ms| self.write(partition, Some(stamp_ms)));
    }

    /// Deletes all that has expired, and returns the reported excess.
    fn delete(&mut self) -> u64 {
        let found = self.search.run(NOW_MS, None).expect("readable");
        for (id, expired) in found.expired {
            let Expired::Below { end, .. } = expired else {
                panic!("I47: the stamps are not compared");
            };
            let log = self.storage.partition(id);
            if end > log.history_start() {
                log.purge(log.id_at(end - 1).expect("kept"), Box::new(drop));
                log.release_history(end, Box::new(drop));
            }
        }
        while self.storage.step() {}
        found.excess_bytes
    }

    fn stamps(&self, kept: bool) -> Vec<u64> {
        let start = |id| self.storage.partition(PartitionId(id)).history_start();
        let chosen = self
            .written
            .iter()
            .filter(|(id, index, _)| (*index >= start(*id)) == kept);
        chosen.map(|(.., stamp_ms)| *stamp_ms).collect()
    }

    fn bytes(&self) -> u64 {
        self.storage
            .segments_newest_first()
            .map(|segment| segment.bytes)
            .sum()
    }
}

#[test]
fn new_entries_in_the_first_segment_outlive_older_ones_and_the_excess_is_reported() {
    let mut log = Log::new();
    log.write_all(0, 1_000..1_005);
    log.write_all(1, 1..300);
    for _ in 0..5 {
        assert!(log.delete() > MAX_BYTES / 2);
        // A restart forgets the stamps of the deleted entries.
        log.search = Search::new(log.storage.clone(), MAX_BYTES);
    }
    let kept = log.stamps(true);
    assert!(
        kept.contains(&1_000) && kept.contains(&220) && !kept.contains(&100),
        "{kept:?}"
    );
}

#[test]
fn an_old_replica_that_arrives_expires_first_and_holds_nothing_up() {
    let mut log = Log::new();
    log.write_all(0, 1_000..1_200);
    log.write(2, None);
    log.delete();
    log.write_all(1, 1..4);
    let overdue = Expired::Below {
        end: 3,
        is_overdue: true,
    };
    assert_eq!(
        log.search.run(NOW_MS, None).expect("readable").expired[&PartitionId(1)],
        overdue
    );
    assert_eq!(log.delete(), 0);
    assert!(log.bytes() <= MAX_BYTES + 2 * LARGEST_SEGMENT_BYTES);
}

#[test]
fn stamps_are_not_compared_while_a_log_is_far_ahead_of_the_clocks() {
    let mut log = Log::new();
    log.write_all(0, 86_400_000..86_400_300);
    log.write_all(1, 1..4);
    let found = log
        .search
        .run(NOW_MS, Some(Duration::from_hours(24)))
        .expect("readable");
    assert_eq!(found.expired[&PartitionId(1)], Expired::BySegments);
    // Without a quorum, the lead is unknown.
    log.delete();
    assert_eq!(log.stamps(false), [0_u64; 0]);
}

#[test]
fn the_indexes_of_truncated_entries_do_not_expire_before_they_are_used_again() {
    let mut log = Log::new();
    (0..10).for_each(|_| log.write(1, None));
    let quiet = log.storage.partition(PartitionId(1));
    quiet.save_committed(quiet.id_at(1));
    quiet.truncate_after(quiet.id_at(1), Box::new(drop));
    log.write_all(0, 1..300);
    let found = log.search.run(NOW_MS, None).expect("readable");
    assert_eq!(
        found.expired[&quiet.id()],
        Expired::Below {
            end: 2,
            is_overdue: false
        }
    );
}

#[test]
fn a_large_limit_is_kept_within_a_few_percent() {
    let mut log = Log::new();
    let max_bytes = 220 * SEGMENT_BYTES;
    log.search = Search::new(log.storage.clone(), max_bytes);
    (1..5_000).for_each(|stamp_ms| log.write(stamp_ms % 3, Some(stamp_ms.into())));
    assert!(log.bytes() > max_bytes * 11 / 10);
    assert_eq!(log.delete(), 0);
    assert!(log.bytes().abs_diff(max_bytes) < max_bytes / 50);
}

proptest! {
    /// Each run is a partition, a number of entries, and the time between them.
    #[test]
    fn the_oldest_entries_expire_first_and_the_excess_ends(
        runs in prop::collection::vec((0..4_u32, 0..60_u64, 1..50_u64), 1..10),
    ) {
        let mut log = Log::new();
        let mut times = [0; 4];
        (0..4).for_each(|partition| log.write(partition, None));
        for (partition, count, step_ms) in runs {
            for _ in 0..count {
                times[partition as usize] += step_ms;
                log.write(partition, Some(times[partition as usize]));
            }
            log.write(partition, None);
        }
        let copied_bytes = log.bytes();
        for round in 0..20 {
            log.delete();
            let (deleted, kept) = (log.stamps(false), log.stamps(true));
            prop_assert!(deleted.iter().max() <= kept.iter().min(), "I47: the order");
            prop_assert!(deleted.is_empty() || kept.len() > 70, "only {} are kept", kept.len());
            prop_assert!(log.bytes() <= copied_bytes + MAX_BYTES + 2 * LARGEST_SEGMENT_BYTES);
            let now_ms = 100_000 + 100 * round;
            log.write_all(0, now_ms..now_ms + 10);
            // An idle partition has an election.
            log.write(1, None);
        }
        prop_assert_eq!(log.delete(), 0);
        prop_assert!(log.bytes() <= MAX_BYTES + LARGEST_SEGMENT_BYTES);
    }
}
