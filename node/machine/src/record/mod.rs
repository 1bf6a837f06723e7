//! Records, stored beside the log. Each holds the decisions made in applying one entry.
//!
//! ```text
//! record      = decisions | 2 changes:bytes hash:8 decisions
//! decisions   = 1 first-offset accepted time_ms clock:[clock-event]
//!               base-revisions:[revision] result-and-repeat... digest:16
//! clock-event = hunt:str kind:u8 revision effects:bytes
//! result      = 0 runs | tag ...         see `read_result`
//! ```
//! Base revisions are the hunts' revisions before the entry's commands. Readers find the
//! offsets and revisions of single events by counting, and equal results of consecutive
//! commands are written once. So the record of thousands of position reports takes tens
//! of bytes, whether they came in one batch or in thousands.
//!
//! From feature level 6 on, a record can repeat its entry's changes (version 2). The digest does
//! not cover them, since they follow from the entry and the decisions.

pub(crate) mod changes;
mod cut;
mod outcome;
mod reader;
mod writer;

use crate::codec::{DecodeError, Put, Reader};
use reader::split_changes;

pub use cut::cut_record;
pub use outcome::batch_outcome;
pub(crate) use reader::{ClockEvent, ClockEvents, RecordRef, RecordedResult, Results};
pub use reader::{digest_after, without_changes};
pub(crate) use writer::{Finished, RecordWriter};

const VERSION: u8 = 1;
const VERSION_WITH_CHANGES: u8 = 2;

const APPLIED: u8 = 0;
const DUPLICATE: u8 = 1;
const DUPLICATE_DROPPED: u8 = 2;
const SEQUENCE_GAP: u8 = 3;
const PAYLOAD_MISMATCH: u8 = 4;
const FENCED: u8 = 5;
const SESSION_UNKNOWN: u8 = 6;
const REVISION_MISMATCH: u8 = 7;
const SESSION_OPENED: u8 = 8;
const SESSIONS_FULL: u8 = 9;
const SESSION_CONTENDED: u8 = 10;
const LEVEL: u8 = 11;
const PARTITIONS: u8 = 12;
const NOT_HERE: u8 = 13;
const GROUP: u8 = 14;
const ACK_STALE: u8 = 15;
const FORK: u8 = 16;
const FORKED: u8 = 17;
const BACKUP_TIME: u8 = 18;
const POOL: u8 = 19;
const KEYS_FULL: u8 = 20;
const EVICTED: u8 = 21;
const BATCH_REJECTED: u8 = 22;

/// The head of a record, which readers need before they decode the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordHeader {
    /// The offset of the entry's first accepted event. If the entry has none, the offset
    /// that the next accepted event in the log gets.
    pub first_offset: u64,
    /// The number of accepted events, including scheduled starts and ends of hunts.
    pub accepted: u64,
    /// The log's time after the entry, milliseconds since 1970.
    pub time_ms: u64,
}

impl RecordHeader {
    /// Reads the head of a record.
    ///
    /// # Errors
    /// When the bytes are damaged or of a later release.
    pub fn decode(record: &[u8]) -> Result<Self, DecodeError> {
        Self::read(&mut Reader::new(split_changes(record)?.1))
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = reader.u8("record")?;
        if version != VERSION {
            return Err(DecodeError::UnknownVersion {
                what: "record",
                version,
                supported: VERSION_WITH_CHANGES,
            });
        }
        Ok(Self {
            first_offset: reader.varint("first offset")?,
            accepted: reader.varint("accepted")?,
            time_ms: reader.varint("time")?,
        })
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_u8(VERSION);
        out.put_varint(self.first_offset);
        out.put_varint(self.accepted);
        out.put_varint(self.time_ms);
    }
}
