//! Failures of non-essential disk operations: the storage keeps running, and nothing is left
//! behind.

use crate::samples::{
    append, append_range, entry, id, identify, read_all, small_segments, vote, wait,
};
use bytes::Bytes;
use huntlog_ids::PartitionId;
use huntlog_storage::{
    Crash, IdentityError, IndexReport, LogEntry, Options, SimFiles, SimIndex, SnapshotError,
    SnapshotInfo, Storage,
};
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const EIO: i32 = 5;
const EMFILE: i32 = 24;

fn open(files: &SimFiles, index: &SimIndex) -> Storage {
    let opened = Storage::open_simulated(files, index, small_segments());
    opened.unwrap().0
}

fn segments(files: &SimFiles) -> usize {
    let names = files.names();
    names
        .iter()
        .filter(|name| name.ends_with(".segment"))
        .count()
}

fn snapshot(storage: &Storage, index: u64, bytes: usize) -> io::Result<SnapshotInfo> {
    let snapshots = storage.snapshots();
    let writer = snapshots.create(PartitionId(0), id(1, index), Bytes::new());
    let mut writer = writer.map_err(io::Error::other)?;
    writer.write_all(&vec![7; bytes])?;
    writer.finish().map_err(io::Error::other)
}

#[test]
fn a_snapshot_that_cannot_be_written_leaves_the_last_one_and_the_log() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    append_range(&storage, 0..100);
    let mut failures = 0;
    let mut last = snapshot(&storage, 10, 3000).unwrap();
    for operation in 0.. {
        let next = 11 + operation;
        files.fail_operation_after(operation, EMFILE);
        let written = snapshot(&storage, next, 3000);
        let pending = files.failure_is_pending();
        files.disarm();
        assert!(storage.fatal().is_none(), "operation {operation}");
        let newest = storage.snapshots().newest(PartitionId(0)).unwrap();
        match written {
            Ok(info) => last = info,
            Err(_) => failures += 1,
        }
        assert_eq!(newest, last, "operation {operation}");
        let names = files.names();
        let left = names.iter().filter(|name| name.ends_with(".tmp"));
        assert_eq!(left.count(), 0, "{names:?}");
        if pending {
            break;
        }
    }
    assert!(failures >= 5, "{failures}");
    append_range(&storage, 100..110);
}

#[test]
fn a_snapshot_leaves_disk_space_for_the_log() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    append_range(&storage, 0..10);
    let used = storage.disk_space().unwrap();
    let used = used.total_bytes - used.free_bytes;
    files.set_capacity(Some(used + (24 << 20)));
    let refused = snapshot(&storage, 9, 32 << 20).unwrap_err();
    assert!(
        refused.to_string().contains("free on the disk"),
        "{refused}"
    );
    let left = storage.disk_space().unwrap().free_bytes;
    assert_eq!(left, 24 << 20, "what there was of it is gone");
    snapshot(&storage, 9, 4 << 20).unwrap();
    append_range(&storage, 10..20);
}

/// A snapshot that does not fit is refused before the transfer. If too little space is left
/// after the transfer, it is refused then. Neither refusal is fatal, since nothing relies on
/// the snapshot yet.
#[test]
fn a_received_snapshot_that_does_not_fit_is_refused_and_not_fatal() {
    let (here, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&here, &index);
    append_range(&storage, 0..10);
    let info = snapshot(&storage, 9, 3000).unwrap();
    let sent = storage.snapshots().open_raw(&info).unwrap();
    let mut bytes = vec![0; usize::try_from(info.size_bytes).unwrap()];
    sent.read_at(&mut bytes, 0).unwrap();

    let (there, index) = (SimFiles::new(2), SimIndex::new());
    let storage = open(&there, &index);
    let used = storage.disk_space().unwrap();
    let used = used.total_bytes - used.free_bytes;
    there.set_capacity(Some(used + (17 << 20)));
    let refused = storage
        .snapshots()
        .receive(PartitionId(0), 2 << 20)
        .unwrap_err();
    assert!(refused.is_disk_full(), "{refused}");
    let mut receiver = storage
        .snapshots()
        .receive(PartitionId(0), info.size_bytes)
        .unwrap();
    receiver.write(&bytes).unwrap();
    there.set_capacity(Some(used + (15 << 20)));
    let refused = receiver.finish().unwrap_err();
    assert!(refused.is_disk_full(), "{refused}");
    assert!(there.names().iter().all(|name| !name.ends_with(".tmp")));

    // Publishing the snapshot waits until a file can be opened.
    there.set_capacity(None);
    let mut receiver = storage
        .snapshots()
        .receive(PartitionId(0), info.size_bytes)
        .unwrap();
    receiver.write(&bytes).unwrap();
    let received = receiver.finish().unwrap();
    there.fail_operation_after(1, EMFILE);
    assert_eq!(received.publish().unwrap().info().log_id, info.log_id);
    assert!(!there.failure_is_pending() && storage.fatal().is_none());
}

/// Sealing the old segment takes three operations. The fourth creates the new segment, and
/// the sixth syncs the directory; each of these two fails once.
#[test]
fn a_new_segment_waits_until_a_file_can_be_opened() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    identify(&storage);
    let log = storage.partition(PartitionId(0));
    let mut next = 0;
    for operation in [3, 5] {
        let before = segments(&files);
        while segments(&files) == before {
            files.fail_operation_after(operation, EMFILE);
            append(&storage, &log, vec![entry(1, next, 100)]);
            next += 1;
        }
        assert!(!files.failure_is_pending());
    }
    assert!(storage.fatal().is_none());
    assert_eq!(read_all(&log).len() as u64, next);
}

#[test]
fn a_scrub_skips_no_segment_for_lack_of_descriptors() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    identify(&storage);
    let log = storage.partition(PartitionId(0));
    for next in (0..).take_while(|_| segments(&files) < 2) {
        append(&storage, &log, vec![entry(1, next, 100)]);
    }
    let mut scrub = storage.scrub();
    files.fail_operation_after(0, EMFILE);
    assert!(scrub.step().unwrap().postponed);
    assert!(scrub.step().unwrap().bytes > 0);
    assert!(storage.damaged_segments().is_empty());
}

#[test]
fn segments_that_cannot_be_removed_stay_until_the_next_release_or_start() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    let log = storage.partition(PartitionId(0));
    for index in 0..300 {
        append(&storage, &log, vec![entry(1, index, 100)]);
    }
    wait(&storage, |done| log.purge(id(1, 249), done)).unwrap();
    let before = segments(&files);
    // Fail the first removal. Three operations precede it: writing the batch, syncing the
    // batch, and writing the high-water mark.
    files.fail_operation_after(3, EIO);
    wait(&storage, |done| log.release_history(200, done)).unwrap();
    assert!(!files.failure_is_pending());
    assert!(storage.fatal().is_none());
    assert_eq!(segments(&files), before);
    let (again, index_again) = (files.fork(1), index.fork());
    wait(&storage, |done| log.release_history(210, done)).unwrap();
    assert!(segments(&files) * 2 < before);
    assert_eq!(read_all(&log).len(), 90);

    // A segment that is already gone does not hold up the others.
    let names = files.names();
    let oldest = names.iter().find(|name| name.ends_with(".segment"));
    files.tamper_remove(oldest.unwrap());
    for index in 300..350 {
        append(&storage, &log, vec![entry(1, index, 100)]);
    }
    wait(&storage, |done| log.purge(id(1, 339), done)).unwrap();
    let before_last = segments(&files);
    wait(&storage, |done| log.release_history(330, done)).unwrap();
    assert!(segments(&files) + 1 < before_last);

    let storage = open(&again, &index_again);
    assert!(segments(&again) * 2 < before);
    assert_eq!(read_all(&storage.partition(PartitionId(0))).len(), 100);
}

#[test]
fn an_identity_that_cannot_be_written_is_saved_later() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    identify(&storage);
    let mut changed = storage.identity().unwrap();
    changed.members = Bytes::from_static(b"1,2,3");
    files.fail_operation_after(1, EIO);
    let refused = storage.save_identity(&changed).unwrap_err();
    assert!(matches!(refused, IdentityError::Io { .. }), "{refused}");
    assert_ne!(storage.identity().unwrap(), changed);
    assert!(storage.fatal().is_none());
    storage.save_identity(&changed).unwrap();
    drop(storage);
    files.restart(Crash::Power);
    assert_eq!(open(&files, &index).identity(), Some(changed));
}

#[test]
fn a_start_on_a_full_disk_reports_the_shortage_and_leaves_no_files() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let options = || Options {
        reserve_bytes: 40_000,
        ..small_segments()
    };
    let start = || Storage::open_simulated(&files, &index, options());
    let (storage, _) = start().unwrap();
    append_range(&storage, 0..100);
    let used = storage.disk_space().unwrap();
    let used = used.total_bytes - used.free_bytes;
    drop(storage);
    // First leave too little free space to complete startup, then none at all.
    for free in [10_000, 0] {
        let (files, index) = (files.fork(1), index.fork());
        files.tamper_remove("reserve");
        files.set_capacity(Some(used - 40_000 + free));
        let before = files.names();
        for _ in 0..3 {
            let error = Storage::open_simulated(&files, &index, options()).unwrap_err();
            assert!(error.is_disk_full() && !error.is_lasting(), "{error}");
            assert!(error.to_string().contains("make room"), "{error}");
            assert_eq!(files.names(), before);
        }
        files.set_capacity(None);
        let (storage, report) = Storage::open_simulated(&files, &index, options()).unwrap();
        assert!(matches!(report.index, IndexReport::Replayed { .. }));
        assert_eq!(read_all(&storage.partition(PartitionId(0))).len(), 100);
    }
}

/// The disk fails before the index is marked for a rebuild, so a later lookup has to find
/// the damage again.
#[test]
fn a_damaged_index_is_rebuilt_even_if_marking_it_failed() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    append_range(&storage, 0..100);
    drop(storage);
    let mut key = vec![1, 0, 0, 0, 0];
    key.extend(10_u64.to_be_bytes());
    index.tamper(|map| drop(map.remove(&key)));
    for marked in [false, true] {
        let storage = open(&files, &index);
        if !marked {
            files.crash_after(0);
        }
        storage
            .partition(PartitionId(0))
            .read(10..11, 1000)
            .unwrap_err();
        assert!(storage.fatal().is_some());
        drop(storage);
        files.restart(Crash::Power);
        let there = files.names().iter().any(|name| name == "rebuild-index");
        assert_eq!(there, marked);
    }
    let (storage, report) = Storage::open_simulated(&files, &index, small_segments()).unwrap();
    assert!(matches!(report.index, IndexReport::Rebuilt { .. }));
    assert_eq!(read_all(&storage.partition(PartitionId(0))).len(), 100);
}

#[test]
fn appends_never_block_and_signal_when_the_queue_has_room() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    identify(&storage);
    let log = storage.partition(PartitionId(0));
    let payload = Bytes::from(vec![7; huntlog_storage::limits::ENTRY_BYTES_MAX]);
    let has_room = || {
        let room = Arc::new(AtomicBool::new(false));
        let told = room.clone();
        log.when_room(Box::new(move || told.store(true, Ordering::SeqCst)));
        room
    };
    let mut index = 0;
    let room = loop {
        let room = has_room();
        if !room.load(Ordering::SeqCst) {
            break room;
        }
        let entry = LogEntry {
            id: id(1, index),
            payload: payload.clone(),
        };
        log.append(vec![entry], Box::new(drop));
        index += 1;
    };
    assert!(index * payload.len() as u64 >= huntlog_storage::limits::QUEUE_BYTES_MAX as u64);
    // A vote is accepted even though the queue is full.
    log.save_vote(vote(2), Box::new(drop));
    storage.step();
    assert!(room.load(Ordering::SeqCst));
    assert!(has_room().load(Ordering::SeqCst));
}

#[test]
fn queue_waiters_wake_when_the_storage_fails() {
    let (files, index) = (SimFiles::new(1), SimIndex::new());
    let storage = open(&files, &index);
    identify(&storage);
    let log = storage.partition(PartitionId(0));
    let payload = Bytes::from(vec![7; huntlog_storage::limits::ENTRY_BYTES_MAX]);
    for index in 0..9 {
        let entry = LogEntry {
            id: id(1, index),
            payload: payload.clone(),
        };
        log.append(vec![entry], Box::new(drop));
    }
    let room = Arc::new(AtomicBool::new(false));
    let told = room.clone();
    log.when_room(Box::new(move || told.store(true, Ordering::SeqCst)));
    assert!(!room.load(Ordering::SeqCst));
    files.fail_operation_after(0, EIO);
    storage.step();
    assert!(storage.fatal().is_some());
    assert!(room.load(Ordering::SeqCst));
    let refused = storage
        .snapshots()
        .create(PartitionId(0), id(1, 1), Bytes::new());
    assert!(matches!(refused, Err(SnapshotError::Fatal(_))));
}
