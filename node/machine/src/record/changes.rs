//! The changes in an entry: its events that are not `Custom`, accepted or rejected.
//!
//! One guess can lie among a thousand position reports. So a record repeats the entry's changes,
//! and a fold of a hunt's past reads the record alone.
//!
//! ```text
//! changes = change...
//! change  = hunt:str offset revision verdict:u8 event:bytes
//! verdict = 0 (accepted) | reject reason | 255 (of the clock; `event` is the kind's number)
//! ```

use super::{RecordRef, RecordedResult, split_changes};
use crate::codec::batch::{Body, CommandRef};
use crate::codec::entry::EntryRef;
use crate::codec::event::EventRef;
use crate::codec::metadata::without_metadata;
use crate::codec::runs::Run;
use crate::codec::{DecodeError, Put, Reader};
use crate::erasure::ErasedPlayers;
use crate::{EventType, RejectReason};

const ACCEPTED: u8 = 0;
const CLOCK: u8 = u8::MAX;

/// An event that the rules of its hunt have judged.
#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    pub log_index: u64,
    /// The log's time, milliseconds since 1970.
    pub time_ms: u64,
    /// The event's offset. A rejected event has that of the next accepted one.
    pub offset: u64,
    /// The event's revision. A rejected event has that of the hunt's next accepted one.
    pub revision: u64,
    pub rejected: Option<RejectReason>,
    pub is_of_clock: bool,
    pub event: EventRef<'a>,
}

/// The event of a change, and its outcome.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Judged<'a> {
    Clock(EventType),
    /// The event as its batch encodes it. A record leaves out its metadata.
    Client(&'a [u8], Option<RejectReason>),
}

pub(crate) fn put_change(
    out: &mut Vec<u8>,
    hunt: &str,
    offset: u64,
    revision: u64,
    judged: Judged<'_>,
) {
    out.put_str(hunt);
    out.put_varint(offset);
    out.put_varint(revision);
    match judged {
        Judged::Clock(kind) => out.put_raw(&[CLOCK, 1, kind.number()]),
        Judged::Client(event, rejected) => {
            out.put_u8(rejected.map_or(ACCEPTED, RejectReason::number));
            out.put_bytes(without_metadata(event));
        }
    }
}

/// Returns the encoded changes that `record` repeats; `None` if the entry has to be read.
pub(crate) fn of_record(record: &[u8]) -> Result<Option<&[u8]>, DecodeError> {
    split_changes(record).map(|(changes, _)| changes)
}

/// Encodes the changes of `hunt` in an entry whose record does not repeat them.
pub(crate) fn of_entry(entry: &[u8], record: &[u8], hunt: &str) -> Result<Vec<u8>, DecodeError> {
    let contradiction = DecodeError::Contradiction { what: "record" };
    let mut out = Vec::new();
    // One of Raft's own entries.
    if entry.is_empty() {
        return Ok(out);
    }
    let (entry, mut record) = (EntryRef::decode(entry)?, RecordRef::decode(record)?);
    let mut offset = record.header.first_offset;
    while let Some(event) = record.clock.next()? {
        if event.hunt == hunt {
            put_change(
                &mut out,
                hunt,
                offset,
                event.revision,
                Judged::Clock(event.kind),
            );
        }
        offset = offset.saturating_add(1);
    }

    let Some(position) = entry.hunts().iter().position(|id| *id == hunt) else {
        return Ok(out);
    };
    let mut revision = record
        .base_revisions
        .get(position)
        .ok_or(contradiction)?
        .saturating_add(1);
    for command in entry.commands() {
        let RecordedResult::Applied { mut runs, accepted } = record.results.next()? else {
            continue;
        };
        let (mut hunts, mut is_concerned) = (command.hunts, false);
        while let Some(index) = hunts.next()? {
            is_concerned |= index == position;
        }
        if !is_concerned {
            offset = offset.saturating_add(accepted);
            continue;
        }
        let CommandRef::Batch(batch) = command.decode()? else {
            return Err(contradiction);
        };
        let mut events = Body::decode(batch.body)?.events;
        while let Some((event, bytes)) = events.next_with_bytes().transpose()? {
            let rejected = match runs.next()? {
                Run::Rejected(rejection) => Some(rejection.reason),
                Run::Plain | Run::Effects(_) => None,
            };
            let is_own = event.hunt == hunt;
            if is_own && event.kind.event_type() != EventType::Custom {
                put_change(
                    &mut out,
                    hunt,
                    offset,
                    revision,
                    Judged::Client(bytes, rejected),
                );
            }
            offset = offset.saturating_add(rejected.is_none().into());
            revision = revision.saturating_add((is_own && rejected.is_none()).into());
        }
    }
    Ok(out)
}

/// The changes of one hunt in one entry, in order.
pub(crate) struct Changes<'a> {
    pub(crate) reader: Reader<'a>,
    pub(crate) hunt: &'a str,
    pub(crate) log_index: u64,
    pub(crate) time_ms: u64,
}

impl<'a> Changes<'a> {
    /// Returns whether any change is of an erased player.
    pub(crate) fn concern(mut self, erased: &ErasedPlayers) -> bool {
        let mut all = std::iter::from_fn(|| self.next().ok()?);
        !erased.offsets.is_empty() && all.any(|it| erased.contains(it.event.player))
    }

    pub(crate) fn next(&mut self) -> Result<Option<Change<'a>>, DecodeError> {
        let (what, reader) = ("change", &mut self.reader);
        while !reader.is_empty() {
            let (hunt, offset, revision) = (
                reader.bytes(what)?,
                reader.varint(what)?,
                reader.varint(what)?,
            );
            let (tag, bytes) = (reader.u8(what)?, reader.bytes(what)?);
            if hunt != self.hunt.as_bytes() {
                continue;
            }
            let unknown = DecodeError::UnknownTag { what, tag };
            let (event, rejected) = match tag {
                CLOCK => {
                    let kind = bytes.first().copied().and_then(EventType::from_number);
                    (EventRef::of_clock(self.hunt, kind.ok_or(unknown)?)?, None)
                }
                ACCEPTED => (EventRef::decode(bytes, self.hunt)?, None),
                _ => (
                    EventRef::decode(bytes, self.hunt)?,
                    Some(RejectReason::from_number(tag).ok_or(unknown)?),
                ),
            };
            let (log_index, time_ms, is_of_clock) = (self.log_index, self.time_ms, tag == CLOCK);
            return Ok(Some(Change {
                log_index,
                time_ms,
                offset,
                revision,
                rejected,
                is_of_clock,
                event,
            }));
        }
        Ok(None)
    }
}
