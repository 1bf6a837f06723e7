//! Measures the disk space and the memory of the index.
//!
//! `index_weight DIRECTORY GUESSES POSITIONS ENTRIES PACE` writes entries that each have so many
//! guesses and positions. The indexer takes a step after PACE entries; 1 imitates a quiet site.
//! A new process then reads every 400th entry. Both processes print a line of JSON.
//! A directory on tmpfs spares it the syncs.

mod sample;

use std::error::Error;
use std::fs;
use std::io::{Write as _, stdout};
use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use huntlog_machine::LATEST_LEVEL;
use huntlog_storage::{Identity, LogEntry, LogId, NodeId, Options, PartitionId, Storage};

/// The size of an entry with one position. It hardly affects the index, so all loads use it.
const ENTRY_BYTES: usize = 210;
const READ_STRIDE: usize = 400;
/// The entries between two snapshots, each of which syncs the index: one a second for ten minutes.
const SYNC_ENTRIES: u64 = 600;

fn anonymous_memory_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let (_, rest) = status.split_once("RssAnon:")?;
    Some(rest.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

fn open(dir: &Path) -> Result<Storage, Box<dyn Error>> {
    let options = Options {
        data_version_max: LATEST_LEVEL,
        ..Options::default()
    };
    Ok(Storage::open_stepped(dir, options)?.0)
}

fn write(dir: &Path, records: &[Bytes], entries: u64, pace: u64) -> Result<(), Box<dyn Error>> {
    let storage = open(dir)?;
    let identity = Identity {
        cluster_id: "c-1".to_owned(),
        cluster_name: "spring".to_owned(),
        node_id: NodeId(1),
        node_uuid: "0190-1".to_owned(),
        members: Bytes::new(),
    };
    storage.save_identity(&identity)?;
    storage.raise_data_version(LATEST_LEVEL, env!("CARGO_PKG_VERSION"))?;
    let log = storage.partition(PartitionId(0));
    for (index, record) in (0..entries).zip(records.iter().cycle()) {
        let id = LogId {
            term: 1,
            node_id: NodeId(1),
            index,
        };
        let payload = Bytes::from_static(&[1; ENTRY_BYTES]);
        log.append(vec![LogEntry { id, payload }], Box::new(drop));
        log.put_records(vec![(index, record.clone())])?;
        log.save_committed(Some(id));
        if index.is_multiple_of(pace) {
            storage.step();
        }
        if index % SYNC_ENTRIES == 0 {
            log.sync_records()?;
        }
    }
    let figures = serde_json::json!({
        "entries": entries,
        "record_bytes": records.last().map(Bytes::len),
        "memory_bytes": anonymous_memory_bytes(),
        "index_bytes": fs::metadata(dir.join("index/db"))?.len(),
    });
    writeln!(stdout(), "{figures}")?;
    Ok(storage.close()?)
}

fn read(dir: &Path) -> Result<(), Box<dyn Error>> {
    let storage = open(dir)?;
    let log = storage.partition(PartitionId(0));
    let before = anonymous_memory_bytes();
    for index in log.history().into_iter().flatten().step_by(READ_STRIDE) {
        log.read(index..index + 1, usize::MAX)?;
        log.record(index)?.ok_or("a record is missing")?;
    }
    let figures = serde_json::json!({
        "restarted_memory_bytes": before,
        "read_memory_bytes": anonymous_memory_bytes(),
    });
    Ok(writeln!(stdout(), "{figures}")?)
}

fn main() -> Result<(), Box<dyn Error>> {
    match &Vec::from_iter(std::env::args())[..] {
        [_, flag, dir] if flag == "--read" => read(Path::new(dir)),
        [_, dir, guesses, positions, entries, pace] => {
            let dir = tempfile::tempdir_in(dir)?;
            let records = sample::records(guesses.parse()?, positions.parse()?)?;
            write(dir.path(), &records, entries.parse()?, pace.parse()?)?;
            let mut reader = Command::new(std::env::current_exe()?);
            match reader.arg("--read").arg(dir.path()).status()?.success() {
                true => Ok(()),
                false => Err("the read has failed".into()),
            }
        }
        _ => Err("usage: index_weight DIRECTORY GUESSES POSITIONS ENTRIES PACE".into()),
    }
}
