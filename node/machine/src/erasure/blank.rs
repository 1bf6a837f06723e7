//! Blanking: names, answers, payloads, announcements, reasons and metadata become empty.
//! Nothing else changes.

use bytes::Bytes;

use super::ErasedPlayers;
use crate::codec::batch::{Body, CommandRef, encode_blanked};
use crate::codec::event::put_event;
use crate::codec::metadata::{MetadataRef, without_metadata};
use crate::codec::runs::Run;
use crate::committed::CommittedEvent;
use crate::effect::{Effects, EventNames};
use crate::record::{RecordRef, RecordedResult};
use crate::{DecodeError, Effect, EntryBuilder, EntryRef, EventRef, KindRef, LEVEL_ERASURE, View};

/// The events of one hunt that are blanked.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope<'v> {
    Players(&'v ErasedPlayers),
    /// The hunt is deleted, or not in this partition. A request that was sent to the wrong
    /// partition has left its texts where no erasure ever arrives.
    All,
}

impl<'v> Scope<'v> {
    fn of(view: &'v View, hunt: &str) -> Option<Self> {
        match view.hunt(hunt) {
            Some(hunt) => hunt.game.erased.scope(),
            None => (view.level >= LEVEL_ERASURE).then_some(Self::All),
        }
    }

    /// Returns `event` without its texts and its metadata; `None` if it stays.
    fn blank<'a>(self, event: &EventRef<'a>, effects: Effects<'_>) -> Option<EventRef<'a>> {
        if event.is_erased || matches!(self, Self::Players(it) if !it.contains(event.player)) {
            return None;
        }
        self.blank_texts(event, effects).or_else(|| {
            let has_entries = event.metadata? != MetadataRef::BLANKED;
            (has_entries && !planted!(MetadataNotBlanked)).then_some(EventRef {
                metadata: Some(MetadataRef::BLANKED),
                ..*event
            })
        })
    }

    /// Returns `None` if the event's texts stay. A replay needs the answer of a solve.
    fn blank_texts<'a>(
        self,
        event: &EventRef<'a>,
        mut effects: Effects<'_>,
    ) -> Option<EventRef<'a>> {
        let mut kind = event.kind;
        match &mut kind {
            KindRef::ClueAttempted {
                clue,
                answer,
                normalised,
            } => {
                let is_solve = matches!(effects.next(), Some(Effect::ClueSolved { .. }));
                let is_right = || matches!(self, Self::Players(it) if it.keeps(event.player, clue, answer, normalised));
                if is_solve && !planted!(SolveBlanked) || is_right() {
                    return None;
                }
                (*answer, *normalised) = ("", "");
            }
            KindRef::HuntCancelled { reason: text }
            | KindRef::PlayerDisqualified { reason: text }
            | KindRef::Announced { text, .. }
            | KindRef::PlayerRegistered {
                display_name: text, ..
            } => *text = "",
            KindRef::Custom { .. } if planted!(PayloadNotBlanked) => return None,
            KindRef::Custom { payload, .. } => *payload = &[],
            KindRef::Ruling(ruling) if ruling.has_text() => ruling.is_erased = true,
            KindRef::Ruling(_)
            | KindRef::HuntCreated(_)
            | KindRef::HuntOpened
            | KindRef::HuntStarted
            | KindRef::HuntPaused
            | KindRef::HuntResumed
            | KindRef::HuntFinished
            | KindRef::PlayerWithdrawn
            | KindRef::TreasureClaimed { .. }
            | KindRef::HintTaken { .. } => return None,
        }
        Some(EventRef {
            kind,
            metadata: None,
            is_erased: true,
            ..*event
        })
    }
}

impl ErasedPlayers {
    pub(crate) fn scope(&self) -> Option<Scope<'_>> {
        (!self.offsets.is_empty()).then_some(Scope::Players(self))
    }
}

/// Blanks the events that a reader is given.
#[derive(Debug)]
pub struct Blanker<'v> {
    view: &'v View,
    /// The last event's hunt, since the next one is mostly of the same.
    last: (String, Option<Scope<'v>>),
}

impl<'v> Blanker<'v> {
    /// Creates a blanker of events that `view` has applied.
    #[must_use]
    pub fn new(view: &'v View) -> Self {
        let last = (String::new(), Scope::of(view, ""));
        Self { view, last }
    }

    #[inline]
    pub fn blank(&mut self, committed: &mut CommittedEvent<'_>) {
        let (event, (hunt, scope)) = (&mut committed.event, &mut self.last);
        if hunt != event.hunt {
            event.hunt.clone_into(hunt);
            *scope = Scope::of(self.view, hunt);
        }
        if let Some(blanked) = scope.and_then(|it| it.blank(event, committed.effects)) {
            *event = blanked;
        }
    }
}

impl View {
    /// Returns whether [`Self::blank_entry`] may change `entry`, and so needs its record.
    #[must_use]
    pub fn may_blank(&self, entry: &[u8]) -> bool {
        let has_scope = |hunt: &&str| Scope::of(self, hunt).is_some();
        EntryRef::decode(entry).is_ok_and(|it| it.hunts().iter().any(has_scope))
    }

    /// Returns an entry that this view has applied without its erased texts; `None` if it has none.
    pub fn blank_entry(&self, entry: &[u8], record: &[u8]) -> Result<Option<Bytes>, DecodeError> {
        blank_entry(entry, record, |hunt| Scope::of(self, hunt))
    }
}

pub(crate) fn blank_entry<'v>(
    entry: &[u8],
    record: &[u8],
    scope_of: impl Fn(&str) -> Option<Scope<'v>>,
) -> Result<Option<Bytes>, DecodeError> {
    let entry = EntryRef::decode(entry)?;
    let scopes = Vec::from_iter(entry.hunts().iter().map(|hunt| scope_of(hunt)));
    if scopes.iter().all(Option::is_none) {
        return Ok(None);
    }
    let mut results = RecordRef::decode(record)?.results;
    let mut builder =
        EntryBuilder::with_latest_time(entry.stamp_ms(), entry.latest_ms(), entry.check());
    let mut has_changed = false;
    for command in entry.commands() {
        let (result, mut indexes, mut own) = (results.next()?, command.hunts, Vec::new());
        while let Some(index) = indexes.next()? {
            own.push(scopes[index]);
        }
        let blanked = match command.decode()? {
            CommandRef::Batch(batch) if own.iter().any(Option::is_some) => {
                let rejected = match result {
                    RecordedResult::Rejected(event) => Some(event),
                    _ => None,
                };
                let body = blank_body(batch.body, &own, result)?;
                body.map(|body| encode_blanked(&batch, rejected, &body))
            }
            _ => None,
        };
        has_changed |= blanked.is_some();
        builder.push_bytes(blanked.unwrap_or_else(|| Bytes::copy_from_slice(command.bytes())))?;
    }
    Ok(has_changed.then(|| builder.finish()))
}

/// Blanks the events of a batch, whose hunts have `scopes`. Returns `None` if all stay.
fn blank_body(
    body: &[u8],
    scopes: &[Option<Scope<'_>>],
    mut result: RecordedResult<'_>,
) -> Result<Option<Vec<u8>>, DecodeError> {
    let mut events = Body::decode(body)?.events;
    let mut out = body[..body.len() - events.remaining_bytes()].to_vec();
    let mut has_changed = false;
    while let Some((event, bytes)) = events.next_with_bytes().transpose()? {
        let run = match &mut result {
            RecordedResult::Applied { runs, .. } => runs.next()?,
            _ => Run::Plain,
        };
        let effects = match run {
            Run::Effects(effects) => effects,
            Run::Plain | Run::Rejected(_) => &[],
        };
        let effects = Effects::decode(effects, EventNames::of(&event.kind))?;
        let scope = scopes.get(event.hunt_index).copied().flatten();
        let blanked = scope.and_then(|it| it.blank(&event, effects));
        has_changed |= blanked.is_some();
        match blanked {
            Some(blanked) if blanked.is_erased => {
                put_event(&mut out, event.hunt_index, &blanked.to_owned()?, true);
            }
            Some(_) => {
                MetadataRef::BLANKED.put(&mut out);
                out.extend_from_slice(without_metadata(bytes));
            }
            None => out.extend_from_slice(bytes),
        }
    }
    Ok(has_changed.then_some(out))
}
