//! A replacement that is interrupted anywhere leaves the old storage or the new one, whole.

use crate::samples::{append, id, inspect, read_all, sized, small_segments, vote, wait};
use bytes::Bytes;
use huntlog_storage::{Compacted, InspectError, InspectOptions, OpenError, PartitionId, Storage};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::Path;
use std::{fs, io};
use tempfile::TempDir;

/// The terms that tell the two storages apart, in each of their parts.
const OLD: u64 = 2;
const NEW: u64 = 4;
const PARTITION: PartitionId = PartitionId(0);
/// The parts, in the order of their moves.
const PARTS: [&str; 6] = [
    "segments",
    "snapshots",
    "index",
    "mark",
    "compaction",
    "data-version",
];

fn marker() -> Compacted {
    Compacted {
        clean_through: 7,
        dropped: Some(id(3, 9)),
    }
}

/// Fills several segments. The old storage has more, so that a leftover would show.
fn fill(storage: &Storage, term: u64) {
    let log = storage.partition(PARTITION);
    wait(storage, |done| log.save_vote(vote(term), done)).unwrap();
    for entry in sized(term, 0..20 / term, 3_000) {
        append(storage, &log, vec![entry]);
    }
    let record = Bytes::from(term.to_string());
    log.put_records(vec![(0, record.clone())]).unwrap();
    let snapshots = storage.snapshots();
    let mut writer = (snapshots.create(PARTITION, id(term, 3), Bytes::new())).unwrap();
    writer.write_all(&record).unwrap();
    writer.finish().unwrap();
}

fn write_new(storage: &Storage) -> io::Result<()> {
    fill(storage, NEW);
    storage.save_compacted(&BTreeMap::from([(PARTITION, marker())]))
}

/// Returns a directory with the old storage, and the result of replacing that.
fn replace(write: impl FnOnce(&Storage) -> io::Result<()>) -> (TempDir, io::Result<()>) {
    let dir = tempfile::tempdir().unwrap();
    let (storage, _) = Storage::open(dir.path(), small_segments()).unwrap();
    fill(&storage, OLD);
    let result = storage.replace_with(small_segments(), write);
    storage.close().unwrap();
    (dir, result)
}

/// Returns a directory whose replacement is committed, and not yet moved into place.
fn committed() -> TempDir {
    let (dir, result) = replace(write_new);
    result.unwrap();
    dir
}

fn move_part(dir: &Path, part: &str) {
    let to = dir.join(part);
    if to.is_dir() {
        fs::remove_dir_all(&to).unwrap();
    }
    fs::rename(dir.join("compacted").join(part), to).unwrap();
}

#[track_caller]
fn assert_opens_as(dir: &Path, term: u64, state: &str) {
    let (storage, _) = Storage::open(dir, small_segments()).expect(state);
    let (log, snapshots) = (storage.partition(PARTITION), storage.snapshots());
    assert!(storage.identity().is_some(), "{state}");
    assert_eq!(log.vote(), Some(vote(term)), "{state}");
    assert!(
        read_all(&log) == sized(term, 0..20 / term, 3_000),
        "{state}"
    );
    let record = log.record(0).unwrap();
    assert_eq!(record, Some(term.to_string().into()), "{state}");
    let [snapshot] = &snapshots.list(PARTITION)[..] else {
        panic!("{state}: not one snapshot");
    };
    let (mut reader, mut content) = (snapshots.open(snapshot).unwrap(), String::new());
    reader.read_to_string(&mut content).unwrap();
    assert_eq!(content, term.to_string(), "{state}");
    let expected = match term {
        NEW => marker(),
        _ => Compacted::default(),
    };
    assert_eq!(storage.compacted(PARTITION), expected, "{state}");
    for leftover in ["compacting", "compacted"] {
        assert!(!dir.join(leftover).exists(), "{state}");
    }
}

#[test]
fn a_committed_replacement_opens_as_the_new_storage_after_any_moves() {
    // The moves are not synced one by one, so a power cut may keep only the later ones.
    for count in 0..=PARTS.len() {
        for moved in [&PARTS[..count], &PARTS[count..]] {
            let dir = committed();
            for part in moved {
                move_part(dir.path(), part);
            }
            assert_opens_as(dir.path(), NEW, &format!("{moved:?} moved"));
        }
    }
}

#[test]
fn a_replacement_opens_as_the_new_storage_while_an_old_part_is_removed() {
    for (count, part) in PARTS[..3].iter().enumerate() {
        for is_whole in [false, true] {
            let dir = committed();
            for moved in &PARTS[..count] {
                move_part(dir.path(), moved);
            }
            let old = dir.path().join(part);
            let mut items = fs::read_dir(&old).unwrap().map(|it| it.unwrap().path());
            fs::remove_file(items.find(|it| it.is_file()).unwrap()).unwrap();
            if is_whole {
                fs::remove_dir_all(old).unwrap();
            }
            assert_opens_as(dir.path(), NEW, &format!("{part}, wholly: {is_whole}"));
        }
    }
}

#[test]
fn an_uncommitted_replacement_opens_as_the_old_storage() {
    let dir = committed();
    let [from, to] = ["compacted", "compacting"].map(|it| dir.path().join(it));
    fs::rename(from, to).unwrap();
    inspect(dir.path(), &InspectOptions::default()).unwrap();
    assert_opens_as(dir.path(), OLD, "uncommitted");
}

#[test]
fn a_failed_replacement_frees_its_space_and_leaves_the_old_storage() {
    let (dir, result) = replace(|new| write_new(new).and(Err(io::Error::other("planned"))));
    assert_eq!(result.unwrap_err().to_string(), "planned");
    assert!(!dir.path().join("compacting").exists());
    assert_opens_as(dir.path(), OLD, "failed");
}

#[test]
fn a_half_moved_directory_is_not_inspected() {
    let dir = committed();
    move_part(dir.path(), PARTS[0]);
    let refused = inspect(dir.path(), &InspectOptions::default());
    assert!(matches!(refused, Err(InspectError::Compacting { .. })));
}

#[test]
fn damaged_markers_are_reported() {
    let dir = committed();
    assert_opens_as(dir.path(), NEW, "intact");
    let file = dir.path().join("compaction");
    let intact = fs::read(&file).unwrap();
    let mut flipped = intact.clone();
    flipped[5] ^= 1;
    for damaged in [&flipped[..], &intact[..intact.len() - 1], &[]] {
        fs::write(&file, damaged).unwrap();
        let error = Storage::open(dir.path(), small_segments()).unwrap_err();
        let is_named =
            matches!(&error, OpenError::Damaged { file, .. } if file.ends_with("compaction"));
        assert!(is_named, "{error}");
    }
}
