//! Reading a record.

use xxhash_rust::xxh3::xxh3_64;

use super::{
    ACK_STALE, APPLIED, BACKUP_TIME, BATCH_REJECTED, DUPLICATE, DUPLICATE_DROPPED, EVICTED, FENCED,
    FORK, FORKED, GROUP, KEYS_FULL, LEVEL, NOT_HERE, PARTITIONS, PAYLOAD_MISMATCH, POOL,
    REVISION_MISMATCH, RecordHeader, SEQUENCE_GAP, SESSION_CONTENDED, SESSION_OPENED,
    SESSION_UNKNOWN, SESSIONS_FULL, VERSION_WITH_CHANGES,
};
use crate::codec::runs::RunReader;
use crate::codec::{DecodeError, Reader};
use crate::groups::Stale;
use crate::{Digest, EventType, RejectedEvent};

/// A borrowed record. Its results are decoded when they are read.
#[derive(Debug, Clone)]
pub(crate) struct RecordRef<'a> {
    pub(crate) header: RecordHeader,
    pub(crate) clock: ClockEvents<'a>,
    pub(crate) base_revisions: Vec<u64>,
    pub(crate) results: Results<'a>,
}

/// Returns the digest that was computed when the record's entry was applied.
///
/// # Errors
/// When the record is too short to have one.
pub fn digest_after(record: &[u8]) -> Result<Digest, DecodeError> {
    split_digest(record).map(|(_, digest)| digest)
}

/// Returns a record without the events that it repeats, and so without any text of a player.
pub fn without_changes(record: &[u8]) -> Result<&[u8], DecodeError> {
    split_changes(record).map(|(_, rest)| rest)
}

/// Splits a record into the changes that it repeats, and the rest.
pub(crate) fn split_changes(record: &[u8]) -> Result<(Option<&[u8]>, &[u8]), DecodeError> {
    let Some((&VERSION_WITH_CHANGES, rest)) = record.split_first() else {
        return Ok((None, record));
    };
    let mut reader = Reader::new(rest);
    let (changes, hash) = (reader.bytes("changes")?, reader.array("changes")?);
    match xxh3_64(changes).to_le_bytes() == hash {
        true => Ok((Some(changes), reader.rest())),
        false => Err(DecodeError::Contradiction { what: "changes" }),
    }
}

pub(super) fn split_digest(record: &[u8]) -> Result<(&[u8], Digest), DecodeError> {
    let (body, digest) = record
        .split_last_chunk::<16>()
        .ok_or(DecodeError::Truncated { what: "record" })?;
    Ok((body, Digest(*digest)))
}

impl<'a> RecordRef<'a> {
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let (body, _) = split_digest(bytes)?;
        let mut reader = Reader::new(split_changes(body)?.1);
        let header = RecordHeader::read(&mut reader)?;
        let mut clock = ClockEvents {
            remaining: reader.count("clock events")?,
            reader,
        };
        let start = clock.clone();
        while clock.next()?.is_some() {}
        reader = clock.reader;
        let mut base_revisions = Vec::new();
        for _ in 0..reader.count("base revisions")? {
            base_revisions.push(reader.varint("base revision")?);
        }
        Ok(Self {
            header,
            clock: start,
            base_revisions,
            results: Results {
                reader,
                last: RecordedResult::NotApplied,
                repeat: 0,
            },
        })
    }
}

/// The clock events of an entry, in order.
#[derive(Debug, Clone)]
pub(crate) struct ClockEvents<'a> {
    reader: Reader<'a>,
    remaining: usize,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ClockEvent<'a> {
    pub(crate) hunt: &'a str,
    pub(crate) kind: EventType,
    pub(crate) revision: u64,
    pub(crate) effects: &'a [u8],
}

impl<'a> ClockEvents<'a> {
    pub(crate) fn next(&mut self) -> Result<Option<ClockEvent<'a>>, DecodeError> {
        let Some(remaining) = self.remaining.checked_sub(1) else {
            return Ok(None);
        };
        self.remaining = remaining;
        let reader = &mut self.reader;
        let hunt = reader.str("hunt")?;
        let tag = reader.u8("clock event")?;
        let kind = EventType::from_number(tag).ok_or(DecodeError::UnknownTag {
            what: "clock event",
            tag,
        })?;
        Ok(Some(ClockEvent {
            hunt,
            kind,
            revision: reader.varint("revision")?,
            effects: reader.bytes("effects")?,
        }))
    }
}

/// The results of the entry's commands, in order.
#[derive(Debug, Clone)]
pub(crate) struct Results<'a> {
    pub(super) reader: Reader<'a>,
    last: RecordedResult<'a>,
    repeat: u64,
}

#[derive(Debug, Clone)]
pub(crate) enum RecordedResult<'a> {
    /// The result of a command that added no events.
    NotApplied,
    /// A batch of which nothing was applied, because the rules reject one of its events. For the
    /// output of a handler, only the reason is known.
    Rejected(RejectedEvent),
    Applied {
        runs: RunReader<'a>,
        accepted: u64,
    },
}

impl<'a> Results<'a> {
    pub(crate) fn next(&mut self) -> Result<RecordedResult<'a>, DecodeError> {
        if self.repeat == 0 {
            self.last = read_result(&mut self.reader)?;
            self.repeat = self.reader.varint("repeat")?;
            if self.repeat == 0 {
                return Err(DecodeError::OutOfRange { what: "repeat" });
            }
        }
        self.repeat -= 1;
        Ok(self.last.clone())
    }

    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        if self.repeat > 0 {
            return Err(DecodeError::Contradiction { what: "record" });
        }
        self.reader.finish("record")
    }
}

pub(super) fn read_result<'a>(reader: &mut Reader<'a>) -> Result<RecordedResult<'a>, DecodeError> {
    match reader.u8("result")? {
        APPLIED => {
            let (runs, accepted, _) = RunReader::take(reader)?;
            return Ok(RecordedResult::Applied { runs, accepted });
        }
        DUPLICATE | DUPLICATE_DROPPED | PAYLOAD_MISMATCH | SESSION_UNKNOWN | SESSIONS_FULL
        | SESSION_CONTENDED | FORK | FORKED | KEYS_FULL => {}
        SEQUENCE_GAP | FENCED | LEVEL | PARTITIONS | NOT_HERE | BACKUP_TIME | POOL | EVICTED => {
            reader.varint("result")?;
        }
        ACK_STALE => {
            reader.varint("result")?;
            let why = u8::try_from(reader.varint("result")?).ok();
            if let Some(Stale::Rejected(reason)) = why.and_then(Stale::from_number) {
                return Ok(RecordedResult::Rejected(RejectedEvent::new(
                    0,
                    reason.into(),
                )));
            }
        }
        BATCH_REJECTED => return RejectedEvent::read(reader).map(RecordedResult::Rejected),
        REVISION_MISMATCH | GROUP => {
            reader.varint("result")?;
            reader.varint("result")?;
        }
        SESSION_OPENED => {
            reader.varint("epoch")?;
            reader.varint("sequence")?;
            reader.u8("fresh")?;
        }
        tag => {
            return Err(DecodeError::UnknownTag {
                what: "result",
                tag,
            });
        }
    }
    Ok(RecordedResult::NotApplied)
}
