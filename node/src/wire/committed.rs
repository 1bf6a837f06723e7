//! Events as readers and subscribers see them.
//!
//! Events are encoded straight from the log. Building messages first would allocate and
//! free several strings for each event. Field numbers are those of
//! `huntlog/v1/event.proto`; the tests read the result with the generated messages.

use huntlog_machine::committed::{CommittedEvent, Origin};
use huntlog_machine::{DecodeError, EventRef, KindRef, MetadataRef};
use huntlog_proto::encoded::{Events, put_message};
use huntlog_proto::v1::{self, event::Kind};
use huntlog_raft::PartitionId;
use prost::encoding::{WireType, encode_key, encode_varint, message, uint64};

use super::definition::{beginning, definition_to_proto, has_long_title};
use super::outcome::effect_to_proto;
use super::ruling::ruling_to_proto;
use super::time::{duration_if_any, timestamp_of_ms, timestamp_to_proto};
use crate::limits;

/// Encodes an accepted event as a [`v1::CommittedEvent`] and appends it to `events`.
/// `log_index` identifies the entry that holds the event.
///
/// # Errors
/// When the definition of a created hunt does not decode, which means that the log is damaged.
/// Nothing is added then.
pub(crate) fn encode_committed(
    partition: PartitionId,
    log_index: u64,
    committed: &CommittedEvent<'_>,
    events: &mut Events,
) -> Result<(), DecodeError> {
    // Rare kinds with many fields are converted to their messages.
    let (converted, texts_cut) = match committed.event.kind {
        KindRef::HuntCreated(definition) => {
            let definition = definition.decode()?;
            let created = v1::HuntCreated {
                definition: Some(definition_to_proto(&definition)),
            };
            (
                Some(Kind::HuntCreated(created)),
                has_long_title(&definition),
            )
        }
        KindRef::Ruling(ruling) => (Some(ruling_to_proto(ruling.decode()?)), false),
        KindRef::PlayerRegistered {
            display_name,
            hidden,
            early_by_ms,
        } if hidden || early_by_ms > 0 => {
            let (display_name, early_by) = (display_name.to_owned(), duration_if_any(early_by_ms));
            (
                Some(Kind::PlayerRegistered(v1::PlayerRegistered {
                    display_name,
                    hidden,
                    early_by,
                    visible: !hidden,
                })),
                false,
            )
        }
        KindRef::HuntCancelled { reason: text }
        | KindRef::PlayerRegistered {
            display_name: text, ..
        }
        | KindRef::PlayerDisqualified { reason: text } => {
            (None, text.len() > limits::TEXT_BYTES_MAX)
        }
        _ => (None, false),
    };
    let (origin, session, sequence) = match committed.origin {
        Origin::Client { session, sequence } => (v1::Origin::Client, session, sequence),
        Origin::Clock => (v1::Origin::Clock, "", 0),
    };
    events.add(|out| {
        put_number(1, partition.0.into(), out);
        put_number(2, committed.offset, out);
        put_number(3, committed.revision, out);
        put_number(4, log_index, out);
        message::encode(5, &timestamp_of_ms(committed.time_ms), out);
        put_number(6, origin as u64, out);
        put_bytes(7, session.as_bytes(), out);
        put_number(8, sequence, out);
        put_message(9, out, |out| put_event(&committed.event, converted, out));
        for effect in committed.effects {
            message::encode(10, &effect_to_proto(effect), out);
        }
        put_number(11, texts_cut.into(), out);
        put_number(13, committed.event.is_erased.into(), out);
    });
    Ok(())
}

/// Writes the fields of a [`v1::Event`]. `converted` is its kind, if that has a message already.
fn put_event(event: &EventRef<'_>, converted: Option<Kind>, out: &mut Vec<u8>) {
    put_bytes(1, event.hunt.as_bytes(), out);
    put_bytes(2, event.player.as_bytes(), out);
    if let Some(occurred_at) = event.occurred_at {
        message::encode(3, &timestamp_to_proto(occurred_at), out);
    }
    for (key, value) in event.metadata.into_iter().flat_map(MetadataRef::entries) {
        put_message(4, out, |out| {
            put_bytes(1, key.as_bytes(), out);
            put_bytes(2, value.as_bytes(), out);
        });
    }
    if let Some(kind) = converted {
        return kind.encode(out);
    }
    // All other kinds have at most two fields, with the numbers 1 and 2.
    let (tag, first, second): (u32, &str, &[u8]) = match event.kind {
        KindRef::HuntCreated(_) | KindRef::Ruling(_) => unreachable!("these are converted"),
        KindRef::HuntOpened => (11, "", b""),
        KindRef::HuntStarted => (12, "", b""),
        KindRef::HuntPaused => (13, "", b""),
        KindRef::HuntResumed => (14, "", b""),
        KindRef::HuntFinished => (15, "", b""),
        KindRef::HuntCancelled { reason } => (16, beginning(reason), b""),
        KindRef::PlayerRegistered { display_name, .. } => (20, beginning(display_name), b""),
        KindRef::PlayerWithdrawn => (21, "", b""),
        KindRef::PlayerDisqualified { reason } => (22, beginning(reason), b""),
        KindRef::ClueAttempted { clue, answer, .. } => (23, clue, answer.as_bytes()),
        KindRef::TreasureClaimed { treasure } => (24, treasure, b""),
        KindRef::HintTaken { clue, hint } => (25, clue, hint.as_bytes()),
        KindRef::Custom { type_name, payload } => (30, type_name, payload),
        KindRef::Announced { clue, text } => (31, clue, text.as_bytes()),
    };
    put_message(tag, out, |out| {
        put_bytes(1, first.as_bytes(), out);
        put_bytes(2, second, out);
    });
}

/// Writes a number, unless it is 0, which proto3 leaves out.
fn put_number(tag: u32, value: u64, out: &mut Vec<u8>) {
    if value != 0 {
        uint64::encode(tag, &value, out);
    }
}

/// Writes a string or bytes, unless they are empty.
fn put_bytes(tag: u32, bytes: &[u8], out: &mut Vec<u8>) {
    if !bytes.is_empty() {
        encode_key(tag, WireType::LengthDelimited, out);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }
}

#[cfg(test)]
#[path = "committed_tests.rs"]
mod tests;
