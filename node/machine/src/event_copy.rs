//! Copies of committed events, which are decoded without their entry and their record. Copies are
//! never stored, so their format can change in any release.

use crate::DecodeError;
use crate::codec::event::EventRef;
use crate::codec::{Put as _, Reader};
use crate::committed::{CommittedEvent, CommittedEvents, Origin};
use crate::effect::{Effects, EventNames};

impl<'a> CommittedEvents<'a> {
    /// Appends a copy of the event that was returned `last`, with the index of its entry. Returns
    /// `None` for an event of the clock.
    pub fn put_copy(
        &self,
        log_index: u64,
        last: &CommittedEvent<'a>,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let Origin::Client { session, sequence } = last.origin else {
            return None;
        };
        let (event, effects) = self.last_encoded()?;
        for number in [
            log_index,
            last.offset,
            last.revision,
            last.time_ms,
            sequence,
        ] {
            out.put_varint(number);
        }
        out.put_str(session);
        out.put_str(last.event.hunt);
        out.put_raw(event);
        out.put_bytes(effects);
        Some(())
    }
}

impl<'a> CommittedEvent<'a> {
    /// Decodes the [copy](CommittedEvents::put_copy) at the start of `bytes`, and its log index.
    ///
    /// # Errors
    /// When the bytes are damaged.
    pub fn of_copy(bytes: &'a [u8]) -> Result<(u64, Self), DecodeError> {
        let (mut reader, what) = (Reader::new(bytes), "copy of an event");
        let mut numbers = [0; 5];
        for number in &mut numbers {
            *number = reader.varint(what)?;
        }
        let [log_index, offset, revision, time_ms, sequence] = numbers;
        let (session, hunt) = (reader.str(what)?, reader.str(what)?);
        let event = EventRef::read_with(&mut reader, |reader| {
            Ok((reader.varint_u32(what)? as usize, hunt))
        })?;
        let committed = Self {
            offset,
            revision,
            time_ms,
            origin: Origin::Client { session, sequence },
            event,
            effects: Effects::decode(reader.bytes(what)?, EventNames::of(&event.kind))?,
        };
        Ok((log_index, committed))
    }
}
