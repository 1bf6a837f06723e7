//! The index's blocks, and its work in the background: conversion, removal and shrinking.

use std::ops::Range;

use bytes::Bytes;
use huntlog_storage::{Crash, IndexReport, Options, PartitionId, SimFiles, SimIndex, Storage};

use crate::samples::{BLOCKS, append, entries, id, read_all, wait};

const PARTITION: PartitionId = PartitionId(0);

fn options() -> Options {
    Options {
        segment_bytes: 16 << 10,
        tail_bytes: 0,
        reserve_bytes: 0,
        data_version_max: BLOCKS,
        ..Options::default()
    }
}

fn open(files: &SimFiles, index: &SimIndex) -> Storage {
    let (storage, report) = Storage::open_simulated(files, index, options()).unwrap();
    assert!(
        matches!(report.index, IndexReport::Replayed { .. }),
        "{report:?}"
    );
    storage
}

/// Every hundredth record is too large for a block, and has two chunks.
fn record(index: u64) -> Bytes {
    let repeats = if index % 100 == 7 {
        3_000
    } else {
        index as usize % 9
    };
    index.to_le_bytes().repeat(repeats).into()
}

fn fill(storage: &Storage, range: Range<u64>) {
    let log = storage.partition(PARTITION);
    append(storage, &log, entries(1, range.clone()));
    log.put_records(range.map(|index| (index, record(index))).collect())
        .unwrap();
}

fn assert_holds(storage: &Storage, range: Range<u64>) {
    let log = storage.partition(PARTITION);
    assert!(read_all(&log) == entries(1, range.clone()));
    let found = log.records(range.clone(), usize::MAX).unwrap();
    assert!(
        found
            .into_iter()
            .eq(range.map(|index| (index, record(index))))
    );
}

/// Counts the keys of single locations, of records' chunks, and of both kinds of blocks.
fn keys(index: &SimIndex) -> [usize; 4] {
    let mut counts = [0; 4];
    index.fork().tamper(|map| {
        counts = [1, 2, 7, 8].map(|tag| map.keys().filter(|key| key[0] == tag).count())
    });
    counts
}

fn release(storage: &Storage, first_kept: u64) {
    let log = storage.partition(PARTITION);
    log.sync_records().unwrap();
    wait(storage, |done| log.purge(id(1, first_kept - 1), done)).unwrap();
    log.release_history(first_kept, Box::new(drop));
}

#[test]
fn entries_that_arrive_one_by_one_are_written_in_few_batches() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    storage.raise_data_version(BLOCKS, "0.12.0").unwrap();
    (0..1_280).for_each(|at| fill(&storage, at..at + 1));
    assert!(index.unsynced_batches() <= 1_280 / 64);
    assert_holds(&storage, 0..1_280);
    assert_eq!(
        storage
            .partition(PARTITION)
            .measure(1_279..1_280, 1)
            .unwrap()
            .0,
        1
    );
    storage.close().unwrap();
    assert_eq!(keys(&index), [0, 26, 20, 20]);
    assert_holds(&open(&files, &index), 0..1_280);
}

/// The changes that are held back for many partitions take the indexer several steps.
#[test]
fn a_truncation_behind_a_backlog_spares_the_record_of_a_later_entry() {
    for partitions in [1, 64] {
        let storage = open(&SimFiles::new(1), &SimIndex::new());
        storage.raise_data_version(BLOCKS, "0.12.0").unwrap();
        for partition in (0..partitions).map(PartitionId) {
            append(&storage, &storage.partition(partition), entries(1, 0..200));
        }
        let log = storage.partition(PARTITION);
        log.truncate_after(Some(id(1, 99)), Box::new(drop));
        storage.step();
        log.append(entries(2, 100..101), Box::new(drop));
        log.put_records(vec![(100, record(100))]).unwrap();
        while storage.step() {}
        assert_eq!(log.record(100).unwrap(), Some(record(100)));
    }
}

/// Raft continues on another thread as soon as the truncation completes, and so does the indexer.
#[test]
fn a_truncation_spares_a_record_that_is_indexed_right_after_its_completion() {
    let storage = open(&SimFiles::new(1), &SimIndex::new());
    let log = storage.partition(PARTITION);
    append(&storage, &log, entries(1, 0..200));
    let applier = log.clone();
    let apply = move |_| {
        applier.put_records(vec![(100, record(100))]).unwrap();
        applier.sync_records().unwrap();
    };
    log.truncate_after(Some(id(1, 99)), Box::new(apply));
    while storage.step() {}
    append(&storage, &log, entries(2, 100..101));
    assert_eq!(log.record(100).unwrap(), Some(record(100)));
}

/// A reader rewrites an oversized record, and retention can delete its entry meanwhile.
#[test]
fn a_record_that_is_saved_after_its_release_is_not_kept() {
    let storage = open(&SimFiles::new(1), &SimIndex::new());
    let log = storage.partition(PARTITION);
    fill(&storage, 0..200);
    release(&storage, 150);
    log.put_records(vec![(100, record(100))]).unwrap();
    while storage.step() {}
    assert_eq!(log.record(100).unwrap(), None);
}

/// The storage cannot derive a record, so each one here has been carried over.
#[test]
fn a_power_cut_at_any_step_of_the_conversion_loses_no_record() {
    for kept_batches in 0..8 {
        let (files, index) = (SimFiles::new(1), SimIndex::new());
        let storage = open(&files, &index);
        storage.raise_data_version(BLOCKS - 1, "0.11.0").unwrap();
        fill(&storage, 0..1_280);
        storage.partition(PARTITION).sync_records().unwrap();
        assert_eq!(keys(&index), [1_280, 1_293, 0, 0], "0.11.0 reads no blocks");

        storage.raise_data_version(BLOCKS, "0.12.0").unwrap();
        while storage.step() {
            assert_holds(&storage, 0..1_280);
        }
        index.crash(kept_batches);
        let index = index.fork();
        drop(storage);
        files.restart(Crash::Power);
        let storage = open(&files, &index);
        assert_holds(&storage, 0..1_280);
        fill(&storage, 1_280..1_300);
        storage.close().unwrap();
        assert_eq!(keys(&index), [0, 26, 21, 21]);
        assert_holds(&open(&files, &index), 0..1_300);
    }
}

#[test]
fn a_record_that_changes_its_size_replaces_the_old_one() {
    let storage = open(&SimFiles::new(1), &SimIndex::new());
    storage.raise_data_version(BLOCKS, "0.12.0").unwrap();
    fill(&storage, 0..10);
    let log = storage.partition(PARTITION);
    for bytes in [40_000, 512, 513, 0, 20_000] {
        let changed = Bytes::from(vec![1; bytes]);
        log.put_records(vec![(6, changed.clone())]).unwrap();
        log.sync_records().unwrap();
        assert!(
            log.records(5..8, usize::MAX).unwrap()
                == [(5, record(5)), (6, changed), (7, record(7))]
        );
    }
}

#[test]
fn released_keys_are_removed_in_small_steps_that_a_restart_resumes() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    fill(&storage, 0..5_000);
    release(&storage, 4_990);
    storage.step();
    assert!((4_000..5_000).contains(&keys(&index)[0]));
    let index = index.fork();
    drop(storage);
    let storage = open(&files, &index);
    while storage.step() {}
    assert_eq!(keys(&index), [10, 10, 0, 0]);
    assert_holds(&storage, 4_990..5_000);
}

#[test]
fn a_waiting_append_goes_before_the_removal_of_segments() {
    let storage = open(&SimFiles::new(1), &SimIndex::new());
    (0..20).for_each(|part| fill(&storage, part * 300..(part + 1) * 300));
    let (log, appender) = (storage.partition(PARTITION), storage.partition(PARTITION));
    release(&storage, 5_990);
    let append = move |_| appender.append(entries(1, 6_000..6_001), Box::new(drop));
    log.release_history(5_990, Box::new(append));
    storage.step();
    assert!(log.segments().0.len() > 15);
    storage.step();
    assert_eq!(log.durable_index(), Some(6_000));
    assert!(log.segments().0.len() <= 1);
}

#[test]
fn the_index_gives_its_space_back_and_keeps_the_entries_that_arrive_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let index_bytes = || dir.path().join("index/db").metadata().unwrap().len();
    let (storage, _) = Storage::open_stepped(dir.path(), options()).unwrap();
    storage.raise_data_version(BLOCKS, "0.12.0").unwrap();
    let (kept, mut end) = (96_000, 100_000);
    fill(&storage, 0..end);
    release(&storage, kept);
    let before = index_bytes();
    let (log, copy) = (storage.partition(PARTITION), dir.path().join("index-copy"));
    while !copy.exists() {
        assert!(storage.step(), "no copy has begun");
    }
    while copy.exists() {
        log.append(entries(1, end..end + 1), Box::new(drop));
        log.put_records(vec![(end, record(end))]).unwrap();
        log.sync_records().unwrap();
        end += 1;
    }
    assert!(index_bytes() < before / 3, "{} of {before}", index_bytes());
    storage.close().unwrap();

    // A crash can leave a copy behind.
    std::fs::create_dir(&copy).unwrap();
    std::fs::write(copy.join("db"), "half").unwrap();
    let (storage, _) = Storage::open(dir.path(), options()).unwrap();
    assert_holds(&storage, kept..end);
    assert!(!copy.exists());
}
