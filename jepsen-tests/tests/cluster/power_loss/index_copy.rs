//! The copy that shrinks the index, on a disk that loses its power or is nearly full.

#![expect(
    clippy::print_stdout,
    reason = "the child reports its progress, and the test its case"
)]

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use huntlog_jepsen::{Injection, LoopDisk};
use huntlog_storage::{
    Identity, IndexReport, LogEntry, LogId, NodeId, Options, PartitionId, PartitionLog, Storage,
};

use crate::support::require;

const DISK_BYTES: u64 = 512 << 20;
/// The index of so many entries is large enough to shrink. The kept ones take several steps to copy.
const ENTRIES: u64 = 2_200;
const FIRST_KEPT: u64 = 2_050;
/// Tells a child process its fault, in the syntax of strace's `inject=`.
const FAULT: &str = "HUNTLOG_INDEX_FAULT";

fn options() -> Options {
    Options {
        segment_bytes: 1 << 20,
        data_version_max: 12,
        ..Options::default()
    }
}

fn entry(index: u64) -> LogEntry {
    let id = LogId {
        term: 1,
        node_id: NodeId(1),
        index,
    };
    let payload = index.to_string().into();
    LogEntry { id, payload }
}

/// Every second record is too large for a block.
fn record(index: u64) -> Bytes {
    let repeats = if index.is_multiple_of(2) { 2_000 } else { 8 };
    index.to_le_bytes().repeat(repeats).into()
}

fn append(log: &PartitionLog, index: u64) {
    log.append(vec![entry(index)], Box::new(drop));
    log.put_records(vec![(index, record(index))]).expect("put");
}

fn fill(dir: &Path) {
    let (storage, _) = Storage::open_stepped(dir, options()).expect("opened");
    let identity = Identity {
        cluster_id: "c-1".to_owned(),
        cluster_name: "spring".to_owned(),
        node_id: NodeId(1),
        node_uuid: "0190-1".to_owned(),
        members: Bytes::new(),
    };
    storage.save_identity(&identity).expect("saved");
    storage.raise_data_version(12, "0.12.0").expect("raised");
    let log = storage.partition(PartitionId(0));
    (0..ENTRIES).for_each(|index| append(&log, index));
    storage.close().expect("closed");
}

fn release(log: &PartitionLog) {
    log.purge(entry(FIRST_KEPT - 1).id, Box::new(drop));
    log.release_history(FIRST_KEPT, Box::new(drop));
}

fn index_inode(dir: &Path) -> u64 {
    dir.join("index").metadata().expect("it exists").ino()
}

/// Appends while the index is copied and afterwards, and prints each index that is durable.
fn shrink_until_killed(fault: &str) {
    let dir = std::env::current_dir().expect("a directory");
    let (storage, _) = Storage::open_stepped(&dir, options()).expect("opened");
    let log = storage.partition(PartitionId(0));
    release(&log);
    while !dir.join("index-copy").exists() {
        assert!(storage.step(), "no copy has begun");
    }
    #[expect(clippy::zombie_processes, reason = "strace ends with this process")]
    let mut strace = Command::new("strace")
        .args(["-f", "-o", "/dev/null", &format!("--inject={fault}")])
        .args(["-p", &std::process::id().to_string()])
        .stderr(Stdio::piped())
        .spawn()
        .expect("started");
    let mut lines = BufReader::new(strace.stderr.take().expect("piped")).lines();
    assert!(lines.any(|line| line.is_ok_and(|line| line.contains(" attached"))));
    for index in ENTRIES.. {
        let is_last = !dir.join("index-copy").exists();
        append(&log, index);
        log.sync_records().expect("synced");
        println!("\ndurable {index}");
        if is_last {
            std::process::exit(0);
        }
    }
}

/// Cuts the power at `fault`, and checks the directory. Returns whether the fault was reached, and
/// whether the copy is the index afterwards.
fn cut_power_at(disk: &LoopDisk, fault: &str, commits_journal: bool) -> (bool, bool) {
    let dir = disk.mount_point().join("data");
    fill(&dir);
    rustix::fs::syncfs(File::open(&dir).expect("opened")).expect("synced");
    let old_index = index_inode(&dir);
    let test = "power_loss::index_copy::a_power_cut_at_any_step_loses_no_record";
    let child = Command::new(std::env::current_exe().expect("a path"))
        .args(["--exact", test, "--ignored", "--nocapture"])
        .env(FAULT, fault)
        .current_dir(&dir)
        .output()
        .expect("it runs");
    let is_reached = child.status.signal().is_some();
    assert!(is_reached || child.status.success(), "{child:?}");
    if commits_journal {
        // Any other file's sync makes the renames durable, but not the copy's data.
        let other = File::create(dir.join("other")).expect("created");
        other.sync_all().expect("synced");
    }
    disk.shut_down().expect("power cut");
    disk.remount().expect("mounted");

    let is_exchanged = index_inode(&dir) != old_index;
    println!("{fault}, journal committed: {commits_journal}, exchanged: {is_exchanged}");
    let output = String::from_utf8_lossy(&child.stdout);
    let end = ENTRIES + output.matches("durable ").count() as u64;
    let (storage, report) = Storage::open_stepped(&dir, options()).expect("opened");
    assert!(
        matches!(report.index, IndexReport::Replayed { .. }),
        "{report:?}"
    );
    while storage.step() {}
    let log = storage.partition(PartitionId(0));
    let entries = log.read(FIRST_KEPT..end, usize::MAX).expect("read");
    assert_eq!(entries, Vec::from_iter((FIRST_KEPT..end).map(entry)));
    for index in FIRST_KEPT..end {
        assert!(log.record(index).expect("read") == Some(record(index)));
    }
    assert!(!dir.join("index-copy").exists());
    assert_ne!(index_inode(&dir), old_index, "the start resumes the work");
    storage.close().expect("closed");
    (is_reached, is_exchanged)
}

/// The storage cannot derive a record, so each one has survived in the index or in its copy.
#[test]
#[ignore = "scripts/test --all disks"]
fn a_power_cut_at_any_step_loses_no_record() {
    if let Ok(fault) = std::env::var(FAULT) {
        return shrink_until_killed(&fault);
    }
    require(LoopDisk::unavailable());
    require(Injection::unavailable());
    let mut exchanges = Vec::new();
    for calls in ["fsync", "fdatasync", "/^rename", "/^unlink", "ftruncate"] {
        for commits_journal in [false, true] {
            for number in 1.. {
                let dir = tempfile::tempdir().expect("a directory");
                let disk = LoopDisk::create(&dir.path().join("disk"), DISK_BYTES).expect("a disk");
                let fault = format!("{calls}:signal=KILL:when={number}");
                let (is_reached, is_exchanged) = cut_power_at(&disk, &fault, commits_journal);
                if !is_reached {
                    assert!(is_exchanged);
                    break;
                }
                exchanges.push(is_exchanged);
            }
        }
    }
    assert!(exchanges.contains(&false) && exchanges.contains(&true));
}

#[test]
fn a_copy_without_room_is_retried_and_needs_little() {
    require(LoopDisk::unavailable());
    let mount = tempfile::tempdir().expect("a directory");
    let disk = LoopDisk::create(&mount.path().join("disk"), DISK_BYTES).expect("a disk");
    let dir = disk.mount_point().join("data");
    fill(&dir);
    let old_index = index_inode(&dir);
    disk.fill(100 << 20).expect("filled");
    let (storage, _) = Storage::open_stepped(&dir, options()).expect("opened");
    release(&storage.partition(PartitionId(0)));
    while storage.step() {}
    assert_eq!(index_inode(&dir), old_index);

    disk.fill(160 << 20).expect("freed");
    let deadline = Instant::now() + Duration::from_secs(120);
    while index_inode(&dir) == old_index {
        assert!(Instant::now() < deadline, "the index never shrinks");
        storage.step();
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(fs::metadata(dir.join("index/db")).expect("it exists").len() < 16 << 20);
}
