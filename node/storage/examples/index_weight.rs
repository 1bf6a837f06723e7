//! Measures the index of a quiet site, whose indexer takes one step for each entry.
//!
//! `index_weight DIRECTORY DATA_VERSION ENTRIES...` prints a line of JSON at each number of entries.
//! A directory on tmpfs spares it the syncs.

use std::error::Error;
use std::fs;
use std::io::{Write as _, stdout};
use std::path::Path;

use bytes::Bytes;
use huntlog_storage::{LogEntry, LogId, NodeId, Options, PartitionId, Storage};

/// The sizes of an entry with one position of 100 bytes, and of its record.
const ENTRY_BYTES: usize = 210;
const RECORD_BYTES: usize = 48;
/// The entries between two snapshots, each of which syncs the index: one a second for ten minutes.
const SYNC_ENTRIES: u64 = 600;

fn anonymous_memory_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let (_, rest) = status.split_once("RssAnon:")?;
    Some(rest.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, dir, version, counts @ ..] = &arguments[..] else {
        return Err("usage: index_weight DIRECTORY DATA_VERSION ENTRIES...".into());
    };
    let dir = tempfile::tempdir_in(Path::new(dir))?;
    let (storage, _) = Storage::open_stepped(dir.path(), Options::default())?;
    storage.raise_data_version(version.parse()?, env!("CARGO_PKG_VERSION"))?;
    let log = storage.partition(PartitionId(0));
    let mut first = 0;
    for count in counts {
        let entries: u64 = count.parse()?;
        for index in first..entries {
            let id = LogId {
                term: 1,
                node_id: NodeId(1),
                index,
            };
            let payload = Bytes::from_static(&[1; ENTRY_BYTES]);
            log.append(vec![LogEntry { id, payload }], Box::new(drop));
            log.put_records(vec![(index, Bytes::from_static(&[2; RECORD_BYTES]))])?;
            log.save_committed(Some(id));
            storage.step();
            if index % SYNC_ENTRIES == 0 {
                log.sync_records()?;
            }
        }
        first = entries;
        let figures = serde_json::json!({
            "entries": entries,
            "memory_bytes": anonymous_memory_bytes(),
            "index_bytes": fs::metadata(dir.path().join("index/db"))?.len(),
        });
        writeln!(stdout(), "{figures}")?;
    }
    Ok(())
}
