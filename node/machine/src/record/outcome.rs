//! The outcome of one batch, read again from the log.
//!
//! Sessions keep results for retries in memory, within a budget. Even the result of a
//! session's last batch can be dropped. The batch's log index is retained, so the outcome
//! can be read from the record of the entry at that index.

use bytes::Bytes;

use super::{RecordRef, RecordedResult};
use crate::codec::batch::{BatchRef, Body, CommandRef};
use crate::codec::entry::EntryRef;
use crate::codec::runs::{Run, RunReader, RunWriter};
use crate::committed::advance;
use crate::outcome::StoredOutcome;
use crate::sessions::Key;
use crate::{BatchOutcome, DecodeError, EncodedCommand};

/// Returns the original outcome of the retried batch `command`, read from the entry at
/// `log_index` and its record. Returns `None` when the batch was not applied in that entry.
///
/// # Errors
/// When the entry or the record is damaged, or they do not belong together.
pub fn batch_outcome(
    log_index: u64,
    entry: &Bytes,
    record: &[u8],
    command: &EncodedCommand,
) -> Result<Option<BatchOutcome>, DecodeError> {
    let CommandRef::Batch(asked) = CommandRef::decode(command.bytes())? else {
        return Ok(None);
    };
    let decoded = EntryRef::decode(entry)?;
    let mut record = RecordRef::decode(record)?;
    let mut revisions = record.base_revisions;
    if revisions.len() != decoded.hunts().len() {
        return Err(DecodeError::Contradiction { what: "record" });
    }
    let mut offset = record.header.first_offset;
    while record.clock.next()?.is_some() {
        advance(&mut offset, 1)?;
    }
    let mut hunts = Vec::new();
    for command in decoded.commands() {
        let RecordedResult::Applied { runs, accepted } = record.results.next()? else {
            continue;
        };
        hunts.clear();
        let mut indexes = command.hunts;
        while let Some(index) = indexes.next()? {
            hunts.push(index);
        }
        let CommandRef::Batch(batch) = command.decode()? else {
            return Err(DecodeError::Contradiction { what: "record" });
        };
        let body = Body::decode(batch.body)?;
        if body.hunts.len() != hunts.len() {
            return Err(DecodeError::Contradiction { what: "directory" });
        }
        if is_same(&batch, &asked) {
            let bases: Vec<u64> = hunts.iter().map(|&hunt| revisions[hunt]).collect();
            let mut again = repeat_outcomes(body, runs)?;
            return Ok(Some(BatchOutcome {
                log_index,
                time_ms: record.header.time_ms,
                kept: StoredOutcome::Outcomes(again.positioned(offset, &bases).into()),
                body: entry.slice_ref(batch.body),
            }));
        }
        advance_revisions(body, runs, &hunts, &mut revisions)?;
        advance(&mut offset, accepted)?;
    }
    Ok(None)
}

/// Returns whether two batches are the same. Epochs do not matter: a session's sequence
/// identifies one batch for ever.
fn is_same(batch: &BatchRef<'_>, asked: &BatchRef<'_>) -> bool {
    let has_same_name = (batch.session, batch.sequence) == (asked.session, asked.sequence)
        || asked.quoted_key() == Some(Key::id_of(batch.session));
    let hashes = [asked.request_hash(), asked.payload_hash()];
    has_same_name && hashes.contains(&batch.request_hash())
}

/// Re-encodes the outcomes of `body`'s events in the form that the session originally stored.
fn repeat_outcomes(body: Body<'_>, mut runs: RunReader<'_>) -> Result<RunWriter, DecodeError> {
    let mut again = RunWriter::default();
    for event in body.events {
        event?;
        match runs.next()? {
            Run::Plain => again.plain(),
            Run::Rejected(reason) => again.rejected(reason),
            Run::Effects(effects) => again.accepted(effects),
        }
    }
    runs.finish()?;
    Ok(again)
}

/// Advances the revisions over the events of another batch.
fn advance_revisions(
    body: Body<'_>,
    mut runs: RunReader<'_>,
    hunts: &[usize],
    revisions: &mut [u64],
) -> Result<(), DecodeError> {
    for event in body.events {
        let hunt = hunts[event?.hunt_index];
        if !matches!(runs.next()?, Run::Rejected(_)) {
            advance(&mut revisions[hunt], 1)?;
        }
    }
    runs.finish()
}
