//! The ledger of a run: a JSON Lines file that records every acknowledgement as it arrives.
//! `verify` later compares the nodes' logs with this file.

use std::fs::File;
use std::io::{BufRead, BufReader, Read as _, Write};
use std::path::Path;

use huntlog_client::proto::{self, event_outcome::Outcome};
use huntlog_util::input::DOCUMENT_BYTES_MAX;
use huntlog_util::path::absolute;
use prost::Message;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::failure::Failure;

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub(crate) enum Record {
    /// The first line.
    Run {
        version: u32,
        hunt: String,
        partition: u32,
    },
    Batch(AcknowledgedBatch),
    Failed {
        session: String,
        sequence: u64,
        /// Whether the batch was reported as not applied, so that none of it may be in
        /// the log.
        not_applied: bool,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AcknowledgedBatch {
    pub session: String,
    pub sequence: u64,
    pub log_index: u64,
    pub events: usize,
    /// The offset and the fingerprint of each accepted event; empty if the cluster no
    /// longer had the outcomes.
    pub accepted: Vec<(u64, String)>,
    /// Whether `accepted` is complete.
    pub outcomes_known: bool,
    /// Whether an earlier attempt had already applied the batch.
    pub duplicate: bool,
    /// The number of attempts; 0 if a resumed replay found the batch already in the log.
    pub attempts: u32,
    /// The time the answered attempt was sent, in ns since 1970.
    pub sent_ns: u64,
    /// The time the answer arrived, in ns since 1970.
    pub acked_ns: u64,
}

/// Identifies an event by the first bytes of its SHA-256. The creation of a hunt has an
/// empty fingerprint: in the log its answers are replaced with hashes, so the event is not
/// the one that was sent.
pub(crate) fn fingerprint(event: &proto::Event) -> String {
    if matches!(event.kind, Some(proto::event::Kind::HuntCreated(_))) {
        return String::new();
    }
    hex::encode(&Sha256::digest(event.encode_to_vec())[..8])
}

/// A ledger being written. Each line is written immediately, so that it survives a crash of
/// this process.
#[derive(Debug)]
pub(crate) struct LedgerWriter {
    file: File,
    name: String,
}

impl LedgerWriter {
    /// Creates a ledger, replacing an existing file.
    pub(crate) fn create(path: &Path, hunt: &str, partition: u32) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let file = File::create(path).map_err(Failure::io(format!("creating {name}")))?;
        let mut writer = Self { file, name };
        writer.write(&Record::Run {
            version: 1,
            hunt: hunt.to_owned(),
            partition,
        })?;
        Ok(writer)
    }

    pub(crate) fn write(&mut self, record: &Record) -> Result<(), Failure> {
        let mut line = serde_json::to_vec(record).expect("records have string keys only");
        line.push(b'\n');
        self.file
            .write_all(&line)
            .map_err(Failure::io(format!("writing {}", self.name)))
    }
}

const BYTES_MAX: u64 = 16 << 30;

pub(crate) fn read(path: &Path) -> Result<Vec<Record>, Failure> {
    let name = absolute(path).display().to_string();
    let file = File::open(path).map_err(Failure::io(format!("opening {name}")))?;
    let (mut file, mut records) = (BufReader::new(file).take(BYTES_MAX), Vec::new());
    for index in 0.. {
        let mut line = String::new();
        let read = file.by_ref().take(DOCUMENT_BYTES_MAX).read_line(&mut line);
        if read.map_err(Failure::io(format!("reading {name}")))? == 0 {
            break;
        }
        if file.limit() == 0 {
            let why = format!("{name} is larger than the limit of {} GiB", BYTES_MAX >> 30);
            return Err(Failure::Usage(why));
        }
        let record = serde_json::from_str(&line)
            .map_err(|e| Failure::Usage(format!("{name}, line {}: {e}", index + 1)))?;
        records.push(record);
    }
    if !matches!(records.first(), Some(Record::Run { version: 1, .. })) {
        return Err(Failure::Usage(format!(
            "{name} is not a ledger, or is of an unsupported version"
        )));
    }
    Ok(records)
}

pub(crate) fn offset(outcome: &proto::EventOutcome) -> Option<u64> {
    match outcome.outcome.as_ref()? {
        Outcome::Accepted(accepted) => Some(accepted.offset),
        Outcome::Rejected(_) => None,
    }
}
