//! Helpers that the tests share: entries, and waiting for a write.

use bytes::Bytes;
use huntlog_storage::{
    Identity, InspectError, InspectOptions, Inspection, LogEntry, LogId, NodeId, Options,
    PartitionLog, Storage, Vote, WriteError,
};
use std::path::Path;
use std::sync::mpsc;

/// The first data version whose index has blocks.
pub(crate) const BLOCKS: u32 = 12;

pub(crate) fn id(term: u64, index: u64) -> LogId {
    LogId {
        term,
        node_id: NodeId(1),
        index,
    }
}

/// An entry whose payload starts with its id and has at least `length` bytes.
pub(crate) fn entry(term: u64, index: u64, length: usize) -> LogEntry {
    let mut payload = format!("{term}/{index}/").into_bytes();
    let filler = (term ^ index).to_le_bytes()[0];
    payload.resize(payload.len().max(length), filler);
    LogEntry {
        id: id(term, index),
        payload: Bytes::from(payload),
    }
}

pub(crate) fn entries(term: u64, range: std::ops::Range<u64>) -> Vec<LogEntry> {
    range.map(|index| entry(term, index, 0)).collect()
}

pub(crate) fn vote(term: u64) -> Vote {
    Vote {
        term,
        node_id: NodeId(1),
        committed: term.is_multiple_of(2),
    }
}

/// Options with small segments, so that a test's log spans many of them.
pub(crate) fn small_segments() -> Options {
    Options {
        segment_bytes: 4096,
        reserve_bytes: 0,
        ..Options::default()
    }
}

pub(crate) type Outcome = mpsc::Receiver<Result<(), WriteError>>;

/// A `done` callback, and the receiver of its result.
pub(crate) fn done() -> (huntlog_storage::Done, Outcome) {
    let (sender, receiver) = mpsc::channel();
    (Box::new(move |result| drop(sender.send(result))), receiver)
}

/// Saves the node's identity, as nodes do before they write anything else. An error is
/// ignored: if the disk fails, so does the next write.
pub(crate) fn identify(storage: &Storage) {
    if storage.identity().is_none() {
        let identity = Identity {
            cluster_id: "c-1".to_owned(),
            cluster_name: "spring".to_owned(),
            node_id: NodeId(1),
            node_uuid: "0190-1".to_owned(),
            members: Bytes::new(),
        };
        drop(storage.save_identity(&identity));
    }
}

/// Carries out a write and waits for it.
pub(crate) fn wait(
    storage: &Storage,
    write: impl FnOnce(huntlog_storage::Done),
) -> Result<(), WriteError> {
    identify(storage);
    let (done, outcome) = done();
    write(done);
    while storage.step() {}
    outcome.recv().expect("every write is answered")
}

pub(crate) fn append(storage: &Storage, log: &PartitionLog, entries: Vec<LogEntry>) {
    wait(storage, |done| log.append(entries, done)).unwrap();
}

/// Reads all readable entries, and checks that none is missing within a range of the history.
pub(crate) fn read_all(log: &PartitionLog) -> Vec<LogEntry> {
    let mut all = Vec::new();
    for range in log.history() {
        let mut at = range.start;
        while at < range.end {
            let read = log.read_history(at..range.end, 20_000).unwrap();
            assert!(!read.is_empty(), "entry {at} of {range:?} is missing");
            for entry in &read {
                assert_eq!(entry.id.index, at, "a hole");
                at += 1;
            }
            all.extend(read);
        }
    }
    all
}

/// Appends entries of term 1 to partition 0.
pub(crate) fn append_range(storage: &Storage, indexes: std::ops::Range<u64>) {
    let log = storage.partition(huntlog_storage::PartitionId(0));
    append(storage, &log, entries(1, indexes));
}

/// Returns entries of `bytes` each.
pub(crate) fn sized(term: u64, indexes: std::ops::Range<u64>, bytes: usize) -> Vec<LogEntry> {
    indexes.map(|index| entry(term, index, bytes)).collect()
}

/// Inspects a directory without checking the content that is opaque to storage.
pub(crate) fn inspect(dir: &Path, options: &InspectOptions) -> Result<Inspection, InspectError> {
    huntlog_storage::inspect(dir, options, |_| None, |_| None)
}
