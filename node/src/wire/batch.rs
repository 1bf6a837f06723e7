//! The conversion of a client's batch to the command that goes into the log.

use std::collections::BTreeSet;
use std::fmt;

use huntlog_machine::{
    Batch, EncodedCommand, Event, EventKind, ExpectedRevision, HuntDefinition, KeyWindow,
    encode_batch, normalise,
};
use huntlog_proto::v1;
use prost::Message as _;

use super::definition::definition_from_proto;
use super::faults::{Faults, InvalidRequest};
use super::ruling::ruling_from_proto;
use super::session::check_session;
use super::time::{duration_from_proto, timestamp_from_proto};
use super::work::acks_from_proto;
use crate::limits;

/// A batch ready to be proposed, with the session, epoch and sequence that identify it in
/// the response.
#[derive(Debug)]
pub struct NamedCommand {
    pub session: String,
    pub epoch: u64,
    pub sequence: u64,
    /// The batch, encoded for the log.
    pub command: EncodedCommand,
}

/// Checks a request's batch and encodes it.
///
/// # Errors
/// Returns every fault, with the path of its field.
pub fn batch_command(batch: v1::Batch) -> Result<NamedCommand, InvalidRequest> {
    let mut faults = Faults::default();
    check_sizes(&batch, &mut faults);
    let acks = acks_from_proto(&batch, &mut faults);
    let batch = faults.join(batch_from_proto(batch))?;
    let command = encode_batch(&batch).with_acks(&acks);
    named(batch, command)
}

/// Labels the command with the batch's session, epoch and sequence. Fails if the command is too
/// large.
pub(super) fn named(batch: Batch, command: EncodedCommand) -> Result<NamedCommand, InvalidRequest> {
    Ok(NamedCommand {
        session: batch.session,
        epoch: batch.epoch,
        sequence: batch.sequence,
        command: within_limit(command)?,
    })
}

impl NamedCommand {
    /// Makes this the command of a batch with an idempotency key of `identity`.
    pub(crate) fn with_key(
        self,
        identity: &str,
        window: KeyWindow,
    ) -> Result<Self, InvalidRequest> {
        let command = within_limit(self.command.with_key(identity, window))?;
        Ok(Self { command, ..self })
    }
}

pub(crate) fn key_window(batch: &v1::Batch) -> KeyWindow {
    match batch.idempotency_window() {
        v1::IdempotencyWindow::Unspecified => KeyWindow::Day,
        v1::IdempotencyWindow::Short => KeyWindow::Short,
    }
}

fn within_limit(command: EncodedCommand) -> Result<EncodedCommand, InvalidRequest> {
    let mut faults = Faults::default();
    if command.bytes().len() > limits::COMMAND_BYTES_MAX {
        faults.add(
            "batch",
            format!(
                "the batch needs {} bytes in the log, with hashed answers and normalised attempts, and at most {} are allowed; send smaller batches",
                command.bytes().len(),
                limits::COMMAND_BYTES_MAX
            ),
        );
    }
    faults.finish(command)
}

/// Checks the size of each event of a request, and their total size.
pub(super) fn check_sizes(batch: &v1::Batch, faults: &mut Faults) {
    let mut bytes = 0;
    // If the batch has too many events, the excess ones are not checked.
    let events = batch.events.iter().take(limits::BATCH_EVENTS_MAX);
    for (position, event) in events.enumerate() {
        let event_bytes = event.encoded_len();
        bytes += event_bytes;
        if event_bytes > limits::EVENT_BYTES_MAX {
            faults.add(
                format_args!("batch.events[{position}]"),
                format!(
                    "{event_bytes} bytes are too many for one event, at most {} are allowed",
                    limits::EVENT_BYTES_MAX
                ),
            );
        }
    }
    if bytes > limits::BATCH_BYTES_MAX {
        faults.add(
            "batch.events",
            format!(
                "together they have {bytes} bytes, at most {} are allowed",
                limits::BATCH_BYTES_MAX
            ),
        );
    }

    // A normal form can be eleven times as long as its text, and that of a whole batch takes seconds.
    let max = limits::COMMAND_BYTES_MAX;
    if bytes > max / 12 {
        let mut lengths = foreign_answers(batch).map(|answer| normalise(answer).len());
        if lengths.try_fold(max, usize::checked_sub).is_none() {
            let message = format!(
                "the normalised attempts need more than {max} bytes in the log; send smaller batches"
            );
            faults.add("batch", message);
        }
    }
}

/// Returns the answers that are costly to normalise.
fn foreign_answers(batch: &v1::Batch) -> impl Iterator<Item = &str> {
    let answers = batch.events.iter().filter_map(|event| match &event.kind {
        Some(v1::event::Kind::ClueAttempted(attempted)) => Some(attempted.answer.as_str()),
        _ => None,
    });
    answers.filter(|answer| answer.len() <= limits::TYPED_ANSWER_BYTES_MAX && !answer.is_ascii())
}

pub(crate) fn bytes_to_normalise(batch: &v1::Batch) -> usize {
    foreign_answers(batch).map(str::len).sum()
}

/// Checks everything about a request's batch except its size. Strings and payloads are
/// moved, not copied.
///
/// # Errors
/// Returns every fault, with the path of its field.
pub(crate) fn batch_from_proto(batch: v1::Batch) -> Result<Batch, InvalidRequest> {
    let mut faults = Faults::default();
    check_session(&batch.session, &mut faults);
    if batch.sequence == 0 && batch.idempotency_key.is_empty() {
        faults.add("batch.sequence", "sequences are counted from 1");
    }
    let expected = expected_from_proto(batch.expected_revisions, &mut faults);
    let count = batch.events.len();
    if count == 0 {
        faults.add("batch.events", "at least one event is needed");
    }
    if count > limits::BATCH_EVENTS_MAX {
        faults.add(
            "batch.events",
            format!(
                "{count} events are too many, at most {} are allowed",
                limits::BATCH_EVENTS_MAX
            ),
        );
    }
    check_amendments_end(&batch.events, &mut faults);
    let mut events = Vec::with_capacity(count.min(limits::BATCH_EVENTS_MAX));
    for (position, event) in batch
        .events
        .into_iter()
        .take(limits::BATCH_EVENTS_MAX)
        .enumerate()
    {
        events.extend(event_from_proto(
            event,
            format_args!("batch.events[{position}]"),
            &mut faults,
        ));
    }
    faults.finish(Batch {
        session: batch.session,
        epoch: batch.epoch,
        sequence: batch.sequence,
        expected,
        events,
    })
}

/// Refuses a part of an amendment. Only a leader knows that the rest is possible, and may stop play for it.
fn check_amendments_end(events: &[v1::Event], faults: &mut Faults) {
    let mut unfinished = BTreeSet::new();
    for event in events {
        match event.kind {
            Some(v1::event::Kind::AmendmentBegun(_)) => _ = unfinished.insert(&event.hunt),
            Some(v1::event::Kind::AmendmentEnded(_)) => _ = unfinished.remove(&event.hunt),
            _ => {}
        }
    }
    if !unfinished.is_empty() {
        let message = "`amendment_begun` needs its `amendment_ended` in the same batch; use `huntctl hunt amend`, or the call `Amend`";
        faults.add("batch.events", message);
    }
}

fn expected_from_proto(
    expected: Vec<v1::ExpectedRevision>,
    faults: &mut Faults,
) -> Vec<(String, ExpectedRevision)> {
    if expected.is_empty() {
        return Vec::new();
    }
    let max = limits::BATCH_EXPECTED_REVISIONS_MAX;
    let allowed = faults.at_most(&expected, max, "batch.expected_revisions");
    if allowed.len() < expected.len() {
        return Vec::new();
    }
    let mut hunts = BTreeSet::new();
    for (position, one) in expected.iter().enumerate() {
        let path = format_args!("batch.expected_revisions[{position}].hunt").to_string();
        faults.id(&one.hunt, &path);
        if !hunts.insert(one.hunt.as_str()) {
            faults.add(path, format!("`{}` is named already", one.hunt));
        }
    }
    let mut revisions = Vec::with_capacity(expected.len());
    for (position, one) in expected.into_iter().enumerate() {
        use v1::expected_revision::Expected;
        match one.expected {
            Some(Expected::None(())) => revisions.push((one.hunt, ExpectedRevision::None)),
            Some(Expected::StateExactly(revision)) => {
                revisions.push((one.hunt, ExpectedRevision::StateExactly(revision)))
            }
            Some(Expected::Exactly(revision)) => {
                revisions.push((one.hunt, ExpectedRevision::Exactly(revision)));
            }
            None => faults.add(
                format_args!("batch.expected_revisions[{position}].expected"),
                "one of `none`, `exactly` and `state_exactly` is needed",
            ),
        }
    }
    revisions
}

/// Whether events of a kind name a player.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PlayerUse {
    Required,
    Optional,
    None,
}

fn event_from_proto(
    event: v1::Event,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Option<Event> {
    use v1::event::Kind;
    faults.id(&event.hunt, format_args!("{path}.hunt"));
    let occurred_at = event
        .occurred_at
        .and_then(|time| timestamp_from_proto(time, format_args!("{path}.occurred_at"), faults));
    // Convert the fields that only this kind of event has.
    let mut player_use = PlayerUse::None;
    let kind = match event.kind {
        None => {
            faults.add(
                format_args!("{path}.kind"),
                "an event kind is needed, and this node knows none in the request",
            );
            return None;
        }
        Some(Kind::HuntCreated(created)) => {
            let path = format_args!("{path}.hunt_created.definition");
            let definition = match created.definition {
                Some(definition) => definition_from_proto(&event.hunt, definition, path, faults),
                None => {
                    faults.add(path, "a definition is needed");
                    HuntDefinition::default()
                }
            };
            EventKind::HuntCreated(Box::new(definition))
        }
        Some(Kind::HuntOpened(v1::HuntOpened {})) => EventKind::HuntOpened,
        Some(Kind::HuntStarted(v1::HuntStarted {})) => EventKind::HuntStarted,
        Some(Kind::HuntPaused(v1::HuntPaused {})) => EventKind::HuntPaused,
        Some(Kind::HuntResumed(v1::HuntResumed {})) => EventKind::HuntResumed,
        Some(Kind::HuntFinished(v1::HuntFinished {})) => EventKind::HuntFinished,
        Some(Kind::HuntCancelled(v1::HuntCancelled { reason })) => {
            EventKind::HuntCancelled { reason }
        }
        Some(Kind::PlayerRegistered(v1::PlayerRegistered {
            display_name,
            hidden,
            early_by,
        })) => {
            player_use = PlayerUse::Required;
            let early_by_ms = duration_from_proto(
                early_by.unwrap_or_default(),
                format_args!("{path}.player_registered.early_by"),
                faults,
            );
            EventKind::PlayerRegistered {
                display_name,
                hidden,
                early_by_ms,
            }
        }
        Some(Kind::PlayerWithdrawn(v1::PlayerWithdrawn {})) => {
            player_use = PlayerUse::Required;
            EventKind::PlayerWithdrawn
        }
        Some(Kind::PlayerDisqualified(v1::PlayerDisqualified { reason })) => {
            player_use = PlayerUse::Required;
            EventKind::PlayerDisqualified { reason }
        }
        Some(Kind::ClueAttempted(v1::ClueAttempted { clue, answer })) => {
            player_use = PlayerUse::Required;
            faults.id(&clue, format_args!("{path}.clue_attempted.clue"));
            EventKind::ClueAttempted { clue, answer }
        }
        Some(Kind::TreasureClaimed(v1::TreasureClaimed { treasure })) => {
            player_use = PlayerUse::Required;
            faults.id(&treasure, format_args!("{path}.treasure_claimed.treasure"));
            EventKind::TreasureClaimed { treasure }
        }
        Some(Kind::HintTaken(v1::HintTaken { clue, hint })) => {
            player_use = PlayerUse::Required;
            faults.id(&clue, format_args!("{path}.hint_taken.clue"));
            faults.id(&hint, format_args!("{path}.hint_taken.hint"));
            EventKind::HintTaken { clue, hint }
        }
        Some(Kind::Custom(v1::Custom { r#type, payload })) => {
            player_use = PlayerUse::Optional;
            faults.id(&r#type, format_args!("{path}.custom.type"));
            EventKind::Custom {
                type_name: r#type,
                payload,
            }
        }
        Some(Kind::Announced(v1::Announced { clue, text })) => {
            faults.optional_id(&clue, format_args!("{path}.announced.clue"));
            if text.is_empty() || text.len() > limits::ANNOUNCEMENT_BYTES_MAX {
                faults.add(
                    format_args!("{path}.announced.text"),
                    format!(
                        "it has {} bytes, 1 to {} are allowed",
                        text.len(),
                        limits::ANNOUNCEMENT_BYTES_MAX
                    ),
                );
            }
            EventKind::Announced { clue, text }
        }
        Some(kind) => {
            let (ruling, has_player) = ruling_from_proto(&event.hunt, kind, path, faults)?;
            if has_player {
                player_use = PlayerUse::Required;
            }
            EventKind::Ruling(Box::new(ruling))
        }
    };
    // Check the player, depending on whether this kind of event has one.
    match player_use {
        PlayerUse::Required => faults.id(&event.player, format_args!("{path}.player")),
        PlayerUse::Optional => faults.optional_id(&event.player, format_args!("{path}.player")),
        PlayerUse::None if event.player.is_empty() => {}
        PlayerUse::None => faults.add(
            format_args!("{path}.player"),
            "this kind of event concerns no player, leave it empty",
        ),
    }
    Some(Event {
        hunt: event.hunt,
        player: event.player,
        occurred_at,
        kind,
    })
}

#[cfg(test)]
#[path = "batch_tests.rs"]
mod tests;
