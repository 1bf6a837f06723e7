//! Committed events for readers. They are rebuilt from a log entry and its record, which holds
//! the decisions made in applying the entry.

use std::collections::BTreeSet;

use crate::codec::batch::{Body, CommandRef, Events};
use crate::codec::entry::{Commands, EncodedCommandRef, EntryRef};
use crate::codec::event::{EventRef, KindRef};
use crate::codec::runs::{Run, RunReader};
use crate::effect::{Effects, EventNames};
use crate::record::{ClockEvent, ClockEvents, RecordRef, RecordedResult, Results};
use crate::{Bookmark, DecodeError, EffectType, EventType};

/// The origin of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin<'a> {
    Client {
        session: &'a str,
        sequence: u64,
    },
    /// The clock: a start, a release of clues, a freeze or an end was due.
    Clock,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedEvent<'a> {
    /// Position in the partition, from 0.
    pub offset: u64,
    /// Position in the event's hunt, from 1.
    pub revision: u64,
    /// The log's time when the event was applied, milliseconds since 1970.
    pub time_ms: u64,
    pub origin: Origin<'a>,
    pub event: EventRef<'a>,
    pub effects: Effects<'a>,
}

/// A filter for events. An empty list matches everything.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Filter {
    pub hunts: Vec<String>,
    /// Beginnings of hunts' ids. An event has to match only one of `hunts` and `hunt_prefixes`.
    pub hunt_prefixes: Vec<String>,
    pub players: Vec<String>,
    pub types: Vec<EventType>,
    /// Kinds of effects. An event has to match only one of `types`, `effects` and `custom_types`.
    pub effects: Vec<EffectType>,
    pub custom_types: BTreeSet<String>,
}

impl Filter {
    /// Returns whether events of this hunt can match.
    #[must_use]
    pub fn wants_hunt(&self, hunt: &str) -> bool {
        self.admits_all_hunts()
            || self.hunts.iter().any(|wanted| wanted == hunt)
            || self.hunt_prefixes.iter().any(|it| hunt.starts_with(it))
    }

    /// Returns whether the filter names no hunt and no prefix.
    #[must_use]
    pub fn admits_all_hunts(&self) -> bool {
        self.hunts.is_empty() && self.hunt_prefixes.is_empty()
    }

    /// Returns the filter with `hunts` in place of its own hunts and prefixes.
    #[must_use]
    pub fn for_hunts(&self, hunts: Vec<String>) -> Self {
        Self {
            hunts,
            hunt_prefixes: Vec::new(),
            ..self.clone()
        }
    }

    /// Returns whether the filter names no kind, effect or custom type.
    pub(crate) fn admits_all_topics(&self) -> bool {
        self.types.is_empty() && self.effects.is_empty() && self.custom_types.is_empty()
    }

    #[must_use]
    pub fn matches(&self, committed: &CommittedEvent<'_>) -> bool {
        let (event, mut effects) = (&committed.event, committed.effects);
        let has_topic = self.admits_all_topics()
            || self.types.contains(&event.kind.event_type())
            || matches!(event.kind, KindRef::Custom { type_name, .. }
                if self.custom_types.contains(type_name))
            || effects.any(|effect| self.effects.contains(&effect.effect_type()));
        has_topic
            && self.wants_hunt(event.hunt)
            && (self.players.is_empty() || self.players.iter().any(|wanted| wanted == event.player))
    }
}

/// Returns the accepted events of an entry, in order.
///
/// # Errors
/// When the head of the entry or of the record is damaged. Damage further on is returned
/// as the iterator's last item.
pub fn events<'a>(entry: &'a [u8], record: &'a [u8]) -> Result<CommittedEvents<'a>, DecodeError> {
    events_from(entry, record, 0, &MATCH_ALL)
}

static MATCH_ALL: Filter = Filter {
    hunts: Vec::new(),
    hunt_prefixes: Vec::new(),
    players: Vec::new(),
    types: Vec::new(),
    effects: Vec::new(),
    custom_types: BTreeSet::new(),
};

/// Returns the accepted events of an entry that match a filter, from an offset on and in
/// order. Commands that do not concern the wanted hunts, or lie before the offset, are
/// skipped undecoded where that is possible.
pub fn events_from<'a>(
    entry: &'a [u8],
    record: &'a [u8],
    from_offset: u64,
    filter: &'a Filter,
) -> Result<CommittedEvents<'a>, DecodeError> {
    let (entry_bytes, record_bytes) = (entry, record);
    let entry = EntryRef::decode(entry)?;
    let record = RecordRef::decode(record)?;
    if record.base_revisions.len() != entry.hunts().len() {
        return Err(DecodeError::Contradiction { what: "record" });
    }
    Ok(CommittedEvents {
        entry_bytes,
        record_bytes,
        first_offset: record.header.first_offset,
        from_offset,
        filter,
        wanted: entry
            .hunts()
            .iter()
            .map(|hunt| filter.wants_hunt(hunt))
            .collect(),
        commands: entry.commands(),
        offset: record.header.first_offset,
        end_offset: record
            .header
            .first_offset
            .saturating_add(record.header.accepted),
        time_ms: record.header.time_ms,
        clock: record.clock,
        revisions: record.base_revisions,
        results: record.results,
        batch: None,
        hunts: Vec::new(),
        ended: false,
    })
}

/// An iterator over the wanted events of an entry, in order.
#[derive(Debug, Clone)]
pub struct CommittedEvents<'a> {
    entry_bytes: &'a [u8],
    record_bytes: &'a [u8],
    first_offset: u64,
    from_offset: u64,
    filter: &'a Filter,
    /// Whether each of the entry's hunts is wanted.
    wanted: Vec<bool>,
    commands: Commands<'a>,
    offset: u64,
    /// The offset after the entry's last event.
    end_offset: u64,
    time_ms: u64,
    clock: ClockEvents<'a>,
    /// The revision of each of the entry's hunts, so far.
    revisions: Vec<u64>,
    results: Results<'a>,
    batch: Option<OpenBatch<'a>>,
    /// The open batch's hunts, as indexes into the entry's hunts.
    hunts: Vec<usize>,
    ended: bool,
}

#[derive(Debug, Clone)]
struct OpenBatch<'a> {
    session: &'a str,
    sequence: u64,
    events: Events<'a>,
    runs: RunReader<'a>,
    command: &'a [u8],
    /// The encoding of the last accepted event, and of its effects.
    last: (&'a [u8], &'a [u8]),
}

impl<'a> CommittedEvents<'a> {
    /// Returns a bookmark for the event that was returned `last`. `None` for an event of the clock,
    /// and for one with very many effects.
    #[must_use]
    pub fn bookmark(&self, last: &CommittedEvent<'a>) -> Option<Bookmark> {
        let start = |part: &[u8], whole: &[u8]| match part.first() {
            Some(first) => whole.element_offset(first)?.try_into().ok(),
            None => Some(0),
        };
        let batch = self.batch.as_ref()?;
        let (event, effects) = batch.last;
        Some(Bookmark {
            position: last
                .offset
                .checked_sub(self.first_offset)?
                .try_into()
                .ok()?,
            revision: last.revision,
            command_start: start(batch.command, self.entry_bytes)?,
            event_start: start(event, self.entry_bytes)?,
            effects_start: start(effects, self.record_bytes)?,
            effects_bytes: effects.len().try_into().ok()?,
        })
    }

    /// Returns the encoding of the client's event that was returned last, and of its effects.
    pub(crate) fn last_encoded(&self) -> Option<(&'a [u8], &'a [u8])> {
        Some(self.batch.as_ref()?.last)
    }

    fn find_next(&mut self) -> Result<Option<CommittedEvent<'a>>, DecodeError> {
        while let Some(event) = self.clock.next()? {
            let committed = self.clock_event(&event)?;
            if self.is_wanted(&committed) {
                return Ok(Some(committed));
            }
        }
        loop {
            while let Some(batch) = &mut self.batch {
                let Some(event) = batch.events.next_with_bytes() else {
                    batch.runs.finish()?;
                    self.batch = None;
                    break;
                };
                let (event, encoded) = event?;
                let effects = match batch.runs.next()? {
                    Run::Rejected(_) => continue,
                    Run::Plain => &[],
                    Run::Effects(effects) => effects,
                };
                batch.last = (encoded, effects);
                let origin = Origin::Client {
                    session: batch.session,
                    sequence: batch.sequence,
                };
                let revision = &mut self.revisions[self.hunts[event.hunt_index]];
                advance(revision, 1)?;
                let committed = CommittedEvent {
                    offset: self.offset,
                    revision: *revision,
                    time_ms: self.time_ms,
                    origin,
                    event,
                    effects: Effects::decode(effects, EventNames::of(&event.kind))?,
                };
                advance(&mut self.offset, 1)?;
                if self.is_wanted(&committed) {
                    return Ok(Some(committed));
                }
            }
            let Some(command) = self.commands.next() else {
                self.results.finish()?;
                if self.offset != self.end_offset {
                    return Err(DecodeError::Contradiction { what: "record" });
                }
                return Ok(None);
            };
            if let RecordedResult::Applied { runs, accepted } = self.results.next()? {
                self.open(&command, runs, accepted)?;
            }
        }
    }

    /// Starts reading the events of an applied command, unless the command can be skipped.
    fn open(
        &mut self,
        command: &EncodedCommandRef<'a>,
        runs: RunReader<'a>,
        accepted: u64,
    ) -> Result<(), DecodeError> {
        self.hunts.clear();
        let mut indexes = command.hunts;
        while let Some(index) = indexes.next()? {
            self.hunts.push(index);
        }
        let unwanted = !self.hunts.iter().any(|&hunt| self.wanted[hunt]);
        let before = self.offset.saturating_add(accepted) <= self.from_offset;
        // Skipping a command with one hunt is safe: that hunt's revision advances by
        // `accepted`. With several hunts, the number of events per hunt is unknown, so skipping
        // leaves their revisions wrong. Such a command is skipped only if none of its hunts is
        // wanted.
        if unwanted || (before && self.hunts.len() == 1) {
            advance(&mut self.offset, accepted)?;
            if let [hunt] = self.hunts[..] {
                advance(&mut self.revisions[hunt], accepted)?;
            }
            return Ok(());
        }
        let CommandRef::Batch(batch) = command.decode()? else {
            return Err(DecodeError::Contradiction { what: "record" });
        };
        let body = Body::decode(batch.body)?;
        if body.hunts.len() != self.hunts.len() {
            return Err(DecodeError::Contradiction { what: "directory" });
        }
        self.batch = Some(OpenBatch {
            session: batch.session,
            sequence: batch.sequence,
            events: body.events,
            runs,
            command: command.bytes(),
            last: (&[], &[]),
        });
        Ok(())
    }

    fn clock_event(&mut self, event: &ClockEvent<'a>) -> Result<CommittedEvent<'a>, DecodeError> {
        let brought = EventRef::of_clock(event.hunt, event.kind)?;
        let offset = self.offset;
        advance(&mut self.offset, 1)?;
        Ok(CommittedEvent {
            offset,
            revision: event.revision,
            time_ms: self.time_ms,
            origin: Origin::Clock,
            event: brought,
            effects: Effects::decode(event.effects, EventNames::of(&brought.kind))?,
        })
    }

    fn is_wanted(&self, committed: &CommittedEvent<'_>) -> bool {
        committed.offset >= self.from_offset && self.filter.matches(committed)
    }
}

/// Advances a position, and checks for overflow: a damaged record can hold any number.
pub(crate) fn advance(position: &mut u64, by: u64) -> Result<(), DecodeError> {
    *position = position
        .checked_add(by)
        .ok_or(DecodeError::OutOfRange { what: "position" })?;
    Ok(())
}

impl<'a> Iterator for CommittedEvents<'a> {
    type Item = Result<CommittedEvent<'a>, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let found = self.find_next().transpose();
        self.ended = !matches!(found, Some(Ok(_)));
        found
    }
}
