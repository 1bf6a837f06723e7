//! The watermark on logs whose partitions were written in any order.

use std::time::{Duration, Instant};

use bytes::Bytes;
use huntlog_machine::EntryBuilder;
use huntlog_storage::{LogEntry, LogId, NodeId, Options, PartitionId, SimFiles, SimIndex, Storage};
use proptest::prelude::*;

use super::policy::Retention;
use super::watermark::{Found, Search, expired_end};
use crate::limits;
use crate::server::tests::opening;

const NOW_MS: u64 = 1_000_000;
const SEGMENT_BYTES: u64 = 4096;
const MAX_BYTES: u64 = 8 * SEGMENT_BYTES;
/// A segment is closed after the write that fills it.
const LARGEST_SEGMENT_BYTES: u64 = SEGMENT_BYTES + 512;
const ENTRIES_KEPT_MIN: usize = 70;
const FUTURE_MS: u64 = 86_400_000;

struct Log {
    storage: Storage,
    search: Search,
    max_bytes: u64,
    clocks_ms: u64,
    ahead: Vec<PartitionId>,
    now: Instant,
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
            max_bytes: MAX_BYTES,
            clocks_ms: NOW_MS,
            ahead: Vec::new(),
            now: Instant::now(),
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
        let found = self.find();
        self.delete_found(&found);
        found.excess_bytes
    }

    fn find(&mut self) -> Found {
        let found = self.search.run(Some(self.clocks_ms), &self.ahead, self.now);
        found.expect("readable")
    }

    fn delete_found(&self, found: &Found) {
        let retention = Retention {
            max_age: None,
            max_bytes: Some(self.max_bytes),
        };
        for id in self.storage.partitions() {
            let log = self.storage.partition(id);
            let (closed, open_bytes) = log.segments();
            let expired = expired_end(&self.storage, &found.expired, id);
            let last = retention.due_by_size(&closed, open_bytes, expired).last;
            let end = last.map_or(0, |last| last + 1);
            if end > log.history_start() {
                log.purge(log.id_at(end - 1).expect("kept"), Box::new(drop));
                log.release_history(end, Box::new(drop));
            }
        }
        while self.storage.step() {}
    }

    fn stamps(&self, kept: bool) -> Vec<u64> {
        let start = |id| self.storage.partition(PartitionId(id)).history_start();
        let chosen = self
            .written
            .iter()
            .filter(|(id, index, _)| (*index >= start(*id)) == kept);
        chosen.map(|(.., stamp_ms)| *stamp_ms).collect()
    }

    /// Checks that the entries that were written last fill the limit, less a segment.
    fn keeps_last_written(&self) -> bool {
        let start = |id| self.storage.partition(PartitionId(id)).history_start();
        let mut newest = self.written.iter().rev().take(ENTRIES_KEPT_MIN);
        newest.all(|(id, index, _)| *index >= start(*id))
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
fn an_old_replica_that_arrives_displaces_no_newer_entries() {
    let mut log = Log::new();
    log.write_all(0, 1_000..1_200);
    log.write(2, None);
    log.delete();
    log.write_all(1, 1..100);
    log.delete();
    assert!(log.stamps(true).contains(&1_130));
    log.write_all(0, 2_000..2_200);
    assert_eq!(log.delete(), 0);
    assert!(log.bytes() <= MAX_BYTES + 2 * LARGEST_SEGMENT_BYTES);
}

#[test]
fn a_second_partition_that_arrives_between_two_rounds_displaces_no_newer_entries() {
    let mut log = Log::new();
    log.write_all(0, 1_000..1_200);
    log.delete();
    let kept = log.stamps(true);
    assert!(!kept.contains(&1_000));
    let found = log.find();
    log.write_all(1, 1..100);
    log.delete_found(&found);
    assert!(log.stamps(true).contains(kept.iter().min().unwrap()));
}

#[test]
fn stamps_in_the_future_protect_their_entries_for_an_hour_or_a_limit_of_bytes() {
    for waits in [false, true] {
        let mut log = Log::new();
        log.write_all(0, FUTURE_MS..FUTURE_MS + 100);
        log.write_all(1, 1..150);
        log.delete();
        log.now += limits::CLOCK_TRUST_DELAY - Duration::from_secs(1);
        log.write_all(1, 150..200);
        assert!(log.delete() > 0);
        assert!(log.stamps(true).contains(&FUTURE_MS));
        match waits {
            true => log.now += Duration::from_secs(1),
            false => log.write_all(1, 200..400),
        }
        log.delete();
        assert!(log.keeps_last_written());
        assert!(log.bytes() <= MAX_BYTES + 2 * LARGEST_SEGMENT_BYTES);
    }
}

#[test]
fn the_wait_for_a_stamp_in_the_future_begins_when_it_is_written() {
    let mut log = Log::new();
    log.write_all(0, 1..2);
    log.write_all(0, FUTURE_MS..FUTURE_MS + 1);
    log.ahead = vec![PartitionId(0)];
    for from_ms in (10..500).step_by(10) {
        log.delete();
        log.write_all(1, from_ms..from_ms + 10);
        assert!(log.bytes() <= MAX_BYTES + 3 * LARGEST_SEGMENT_BYTES);
    }
}

#[test]
fn a_clock_that_is_briefly_behind_deletes_no_new_entries_of_a_restored_log() {
    let mut log = Log::new();
    log.write_all(0, 1_000..1_005);
    log.write_all(1, 1..300);
    for clocks_ms in [0, NOW_MS, 0, NOW_MS] {
        log.clocks_ms = clocks_ms;
        log.delete();
        log.now += limits::CLOCK_TRUST_DELAY;
    }
    assert!(log.stamps(true).contains(&1_000));
}

#[test]
fn the_indexes_of_truncated_entries_do_not_expire_before_they_are_used_again() {
    let mut log = Log::new();
    (0..10).for_each(|_| log.write(1, None));
    let quiet = log.storage.partition(PartitionId(1));
    quiet.save_committed(quiet.id_at(1));
    quiet.truncate_after(quiet.id_at(1), Box::new(drop));
    log.write_all(0, 1..300);
    let found = log.search.run(None, &[], log.now).expect("readable");
    assert_eq!(found.expired[&quiet.id()], 2);
}

#[test]
fn a_large_limit_is_kept_within_a_few_percent() {
    let mut log = Log::new();
    let max_bytes = 220 * SEGMENT_BYTES;
    log.search = Search::new(log.storage.clone(), max_bytes);
    log.max_bytes = max_bytes;
    (1..5_000).for_each(|stamp_ms| log.write(stamp_ms % 3, Some(stamp_ms.into())));
    assert!(log.bytes() > max_bytes * 11 / 10);
    assert_eq!(log.delete(), 0);
    assert!(log.bytes().abs_diff(max_bytes) < max_bytes / 50);
}

proptest! {
    /// Each run is a partition, a number of entries, and the error of the clock that stamps them.
    #[test]
    fn wrong_stamps_never_displace_the_entries_that_were_written_last(
        runs in prop::collection::vec((0..3_u32, 1..100_u64, 0..3_u64), 1..20),
    ) {
        let mut log = Log::new();
        let mut times = [0; 3];
        (0..3).for_each(|partition| log.write(partition, None));
        for (partition, count, error) in runs {
            log.clocks_ms = error * FUTURE_MS + log.written.len() as u64;
            let time_ms = &mut times[partition as usize];
            *time_ms = log.clocks_ms.max(*time_ms) + count;
            log.write_all(partition, *time_ms - count..*time_ms);
            log.delete();
            prop_assert!(log.keeps_last_written(), "I47");
        }
    }

    /// Each run is a partition, a number of entries, and the time between them.
    #[test]
    fn the_newest_entries_stay_and_the_excess_ends(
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
            if let Some(newest_deleted) = deleted.iter().max() {
                let newer = kept.iter().filter(|stamp_ms| *stamp_ms >= newest_deleted).count();
                prop_assert!(newer > ENTRIES_KEPT_MIN, "I47: only {newer} newer entries are kept");
            }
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
