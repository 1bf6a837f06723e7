//! A scrub reads every sealed segment again and reports damage once; nothing else changes.

use crate::samples::{append, entry, id, small_segments, wait};
use huntlog_ids::PartitionId;
use huntlog_storage::limits::SCRUB_STEP_BYTES;
use huntlog_storage::{PartitionLog, ReadError, Storage};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

fn sample(dir: &Path) -> (Storage, PartitionLog) {
    let (storage, _) = Storage::open(dir, small_segments()).unwrap();
    let log = storage.partition(PartitionId(0));
    for index in 0..100 {
        append(&storage, &log, vec![entry(1, index, 180)]);
    }
    (storage, log)
}

fn segments(dir: &Path) -> Vec<PathBuf> {
    let listed = fs::read_dir(dir.join("segments")).unwrap();
    let mut paths: Vec<_> = listed.map(|item| item.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Flips a bit in place, as a disk would.
fn flip(path: &Path, position: u64) {
    let file = fs::File::options()
        .read(true)
        .write(true)
        .open(path)
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[byte[0] ^ 1], position).unwrap();
}

/// Does one pass; returns the number of bytes read.
fn pass(storage: &Storage) -> u64 {
    let mut scrub = storage.scrub();
    let mut bytes = 0;
    loop {
        let step = scrub.step().unwrap();
        // The segments here are smaller than a step.
        assert!(step.bytes < SCRUB_STEP_BYTES);
        bytes += step.bytes;
        if step.ended {
            return bytes;
        }
    }
}

#[test]
fn a_scrub_reads_all_sealed_segments_and_passes_intact_ones() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, log) = sample(dir.path());
    let (closed, _) = log.segments();
    assert!(closed.len() >= 4);
    let written: u64 = closed.iter().map(|segment| segment.bytes).sum();
    assert_eq!(pass(&storage), written);
    assert!(storage.damaged_segments().is_empty());
}

#[test]
fn a_scrub_reports_damage_with_position_and_remedy_and_continues() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, log) = sample(dir.path());
    let paths = segments(dir.path());
    let (closed, _) = log.segments();
    // Damage a frame of one segment, and the first batch header of another.
    flip(&paths[0], closed[0].bytes / 2);
    flip(&paths[2], 3);
    pass(&storage);
    let damaged = storage.damaged_segments();
    assert_eq!(damaged.keys().copied().collect::<Vec<_>>(), [1, 3]);
    for (number, path) in [(1, &paths[0]), (3, &paths[2])] {
        let output = &damaged[&number];
        for part in [
            &*path.display().to_string(),
            "is damaged at byte",
            "rejoin under a new node id",
        ] {
            assert!(output.contains(part), "{part:?} is not in {output}");
        }
    }
    // The storage goes on, and a second pass finds nothing new.
    append(&storage, &log, vec![entry(1, 100, 180)]);
    pass(&storage);
    assert_eq!(storage.damaged_segments(), damaged);

    // Damage in a released segment is no longer reported.
    wait(&storage, |done| log.purge(id(1, 60), done)).unwrap();
    wait(&storage, |done| log.release_history(61, done)).unwrap();
    // The writer deletes segments only after it has acknowledged the release. Waiting for
    // further writes ensures that the deletion is done.
    for index in 101..140 {
        append(&storage, &log, vec![entry(1, index, 180)]);
    }
    assert!(log.segments().0[0].number > 3);
    assert!(storage.damaged_segments().is_empty());
    pass(&storage);
    assert!(storage.damaged_segments().is_empty());
}

#[test]
fn a_damaged_footer_loses_no_entry_and_is_rewritten_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, log) = sample(dir.path());
    let (closed, _) = log.segments();
    flip(&segments(dir.path())[0], closed[0].bytes + 80);
    pass(&storage);
    let damaged = storage.damaged_segments();
    assert!(damaged[&1].contains("no entry is lost"), "{damaged:?}");
    drop(log);
    storage.close().unwrap();
    let (storage, _) = Storage::open(dir.path(), small_segments()).unwrap();
    pass(&storage);
    assert!(storage.damaged_segments().is_empty());
}

#[test]
fn damage_found_by_a_read_is_reported_like_a_scrub_finding() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, log) = sample(dir.path());
    drop(log);
    storage.close().unwrap();
    // After reopening, entries are read from the disk, not from the tail in memory.
    let (storage, _) = Storage::open(dir.path(), small_segments()).unwrap();
    let log = storage.partition(PartitionId(0));
    let (closed, _) = log.segments();
    flip(&segments(dir.path())[0], closed[0].bytes / 2);
    let failed = (0..40).find_map(|index| log.read(index..index + 1, 1000).err());
    let error = failed.unwrap();
    assert!(matches!(error, ReadError::Damaged { .. }), "{error}");
    assert_eq!(storage.damaged_segments()[&1], error.to_string());
}

#[test]
fn a_closed_storage_is_not_scrubbed() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, _) = sample(dir.path());
    let mut scrub = storage.scrub();
    storage.close().unwrap();
    assert!(matches!(scrub.step(), Err(ReadError::Closed)));
}
