//! Bookmarks, with which one event is decoded without the events before it in its entry.

use crate::codec::Reader;
use crate::codec::batch::CommandRef;
use crate::codec::event::EventRef;
use crate::codec::hunts::HuntTable;
use crate::committed::{CommittedEvent, Origin};
use crate::effect::{Effects, EventNames};
use crate::{DecodeError, RecordHeader};

/// The place of a client's event in the bytes of its entry and its record. The bookmarks of an
/// entry sort in the order of their events. Bookmarks are never stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bookmark {
    /// The number of the entry's events before this one.
    pub(crate) position: u16,
    pub(crate) revision: u64,
    pub(crate) command_start: u32,
    pub(crate) event_start: u32,
    pub(crate) effects_start: u32,
    pub(crate) effects_bytes: u16,
}

impl Bookmark {
    /// Decodes the event from the entry and the record in which it was bookmarked.
    ///
    /// # Errors
    /// When the bytes are damaged.
    pub fn event<'a>(
        &self,
        entry: &'a [u8],
        record: &'a [u8],
    ) -> Result<CommittedEvent<'a>, DecodeError> {
        let what = "bookmark";
        let from = |bytes: &'a [u8], start: u32| {
            let rest = bytes.get(start as usize..);
            rest.map(Reader::new).ok_or(DecodeError::Truncated { what })
        };
        let command = CommandRef::decode(from(entry, self.command_start)?.rest())?;
        let CommandRef::Batch(batch) = command else {
            return Err(DecodeError::Contradiction { what });
        };
        let hunts = HuntTable::read(&mut Reader::new(batch.body))?;
        let event = EventRef::read(&mut from(entry, self.event_start)?, &hunts)?;
        let effects = from(record, self.effects_start)?.raw(self.effects_bytes.into(), what)?;
        let header = RecordHeader::decode(record)?;
        Ok(CommittedEvent {
            offset: header.first_offset.saturating_add(self.position.into()),
            revision: self.revision,
            time_ms: header.time_ms,
            origin: Origin::Client {
                session: batch.session,
                sequence: batch.sequence,
            },
            event,
            effects: Effects::decode(effects, EventNames::of(&event.kind))?,
        })
    }
}
