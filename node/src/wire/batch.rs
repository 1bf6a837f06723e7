//! The conversion of a client's batch to the command that goes into the log.

use std::collections::BTreeSet;

use huntlog_machine::{
    Batch, EncodedCommand, ExpectedRevision, encode_batch, events_hash, normalise,
};
use huntlog_proto::v1;
use prost::Message as _;

use super::event::{check_event_bytes, event_from_proto};
use super::faults::{Faults, InvalidRequest};
use super::session::check_session;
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
    /// The hash of the events alone, if the batch has a key and expected revisions.
    pub(super) events_hash: Option<u64>,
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

/// Labels the command with the session, epoch and sequence of the batch that was `requested`. Fails
/// if the command is too large.
pub(super) fn named(
    requested: Batch,
    command: EncodedCommand,
) -> Result<NamedCommand, InvalidRequest> {
    let has_key = requested.sequence == 0;
    let is_guarded = !requested.expected.is_empty();
    Ok(NamedCommand {
        events_hash: (has_key && is_guarded).then(|| events_hash(&requested)),
        session: requested.session,
        epoch: requested.epoch,
        sequence: requested.sequence,
        command: within_limit(command)?,
    })
}

pub(super) fn within_limit(command: EncodedCommand) -> Result<EncodedCommand, InvalidRequest> {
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
        check_event_bytes(
            event_bytes,
            format_args!("batch.events[{position}]"),
            faults,
        );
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
    if batch.atomic() && !batch.acks.is_empty() {
        faults.add(
            "batch.atomic",
            "with `acks`, the group's `on_rejected` decides; leave it out",
        );
    }
    if batch.attempt != 0 && batch.idempotency_key.is_empty() {
        faults.add(
            "batch.attempt",
            "only a batch with an idempotency key has attempts",
        );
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

#[cfg(test)]
#[path = "batch_tests.rs"]
mod tests;
