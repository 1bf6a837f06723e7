//! The largest requests within the limits of `docs/reference/limits.md`, which must all be decoded.

use std::fmt::Debug;

use prost::Message;

use super::receive;
use crate::codec::DECODED_BYTES_MAX;
use crate::encoded::EncodedAppend;
use crate::v1::event::Kind;
use crate::{peer, v1};

const EVENT_BYTES_MAX: usize = 1 << 20;
const BATCH_BYTES_MAX: usize = 4 << 20;
const BATCH_EVENTS_MAX: usize = 4_096;
const CLUES_MAX: usize = 4_096;
const ID_BYTES_MAX: usize = 128;

fn assert_decodes<M: Message + Default + PartialEq + Debug + 'static>(request: &M) {
    let (result, peak) = receive::<M>(&request.encode_to_vec());
    let decoded = result.unwrap();
    assert!(decoded == *request);
    assert!(peak <= DECODED_BYTES_MAX, "{peak}");
}

/// Returns different ids, the shortest first.
fn ids() -> impl Iterator<Item = String> {
    let letters = || ('!'..='~').map(String::from);
    let pairs =
        letters().flat_map(move |first| letters().map(move |second| first.clone() + &second));
    letters().chain(pairs)
}

fn long_id() -> String {
    "x".repeat(ID_BYTES_MAX)
}

fn receipt() -> v1::Receipt {
    v1::Receipt {
        hunt: long_id(),
        player: long_id(),
        ..Default::default()
    }
}

fn event(kind: Kind) -> v1::Event {
    v1::Event {
        hunt: "h".to_owned(),
        kind: Some(kind),
        ..Default::default()
    }
}

fn clue(id: String) -> v1::Clue {
    v1::Clue {
        id,
        answers: vec!["x".to_owned()],
        ..Default::default()
    }
}

fn created(clues: impl Iterator<Item = v1::Clue>) -> v1::Event {
    let definition = Some(v1::HuntDefinition {
        clues: clues.collect(),
        ..Default::default()
    });
    event(Kind::HuntCreated(v1::HuntCreated { definition }))
}

/// Returns an append of `count` such events, with the most expected revisions and acknowledgements.
fn append(event: v1::Event, count: usize) -> v1::AppendRequest {
    assert!(event.encoded_len() <= EVENT_BYTES_MAX);
    assert!(event.encoded_len() * count <= BATCH_BYTES_MAX);
    let expected = v1::ExpectedRevision {
        hunt: long_id(),
        ..Default::default()
    };
    let batch = v1::Batch {
        events: vec![event; count],
        expected_revisions: vec![expected; BATCH_EVENTS_MAX],
        acks: vec![receipt(); 256],
        ..Default::default()
    };
    v1::AppendRequest {
        partition: 0,
        batch: Some(batch),
    }
}

#[test]
fn a_full_batch_with_the_most_metadata() {
    let mut event = event(Kind::Custom(v1::Custom::default()));
    event.metadata = ids().take(16).map(|key| (key, "x".repeat(56))).collect();
    assert_decodes(&append(event, BATCH_EVENTS_MAX));
}

#[test]
fn a_batch_has_no_spare_capacity() {
    let request = append(v1::Event::default(), 100);
    let decoded = EncodedAppend::from(request).decode().unwrap();
    assert_eq!(decoded.batch.unwrap().events.capacity(), 100);
}

#[test]
fn a_full_batch_of_new_hunts() {
    let event = created(ids().take(16).map(clue));
    assert_decodes(&append(event, BATCH_EVENTS_MAX));
}

#[test]
fn a_batch_of_definitions_with_the_most_clues() {
    let event = created(ids().take(CLUES_MAX).map(clue));
    assert_decodes(&append(event, 16));
}

/// The lists have just outgrown a capacity, and the definition fills an event.
#[test]
fn the_definition_with_the_most_hints() {
    let hints = ids().take(65).map(|id| v1::Hint { id, cost: 0 });
    let hints = Vec::from_iter(hints);
    let with_hints = |id| v1::Clue {
        hints: hints.clone(),
        ..clue(id)
    };
    assert_decodes(&append(created(ids().take(3_120).map(with_hints)), 1));
}

#[test]
fn the_definition_with_the_most_prerequisites() {
    let requires = Vec::from_iter(ids().take(65));
    let with_prerequisites = |id| v1::Clue {
        requires: requires.clone(),
        ..clue(id)
    };
    let first = ids().take(65).map(clue);
    let later = ids().take(CLUES_MAX).skip(65).map(with_prerequisites);
    let mut event = created(first.chain(later));
    let treasure = |id| v1::Treasure {
        id,
        limit: 1,
        requires: requires.clone(),
        ..Default::default()
    };
    if let Some(Kind::HuntCreated(created)) = &mut event.kind {
        let definition = created.definition.as_mut().unwrap();
        definition.treasures = ids().take(1_070).map(treasure).collect();
    }
    assert_decodes(&append(event, 1));
}

#[test]
fn the_most_settlements() {
    let settlement = v1::Settlement {
        receipt: Some(receipt()),
        reason: "x".repeat(200),
        ..Default::default()
    };
    let attach = v1::Attach {
        in_hand: vec![receipt(); 4_096],
        ..Default::default()
    };
    assert_decodes(&v1::WorkRequest {
        attach: Some(attach),
        settlements: vec![settlement; 12_288],
        started: vec![receipt(); 4_096],
        ..Default::default()
    });
}

#[test]
fn the_most_entries_for_a_follower() {
    let entry = peer::Entry {
        log_id: Some(peer::LogId::default()),
        payload: vec![7; 4_096].into(),
    };
    assert_decodes(&peer::AppendEntriesRequest {
        entries: vec![entry; 4_096],
        ..Default::default()
    });
}

/// Validation then refuses it, with the limit that it exceeds.
#[test]
fn a_batch_with_many_times_too_many_events() {
    let event = event(Kind::Custom(v1::Custom::default()));
    assert_decodes(&append(event, 16 * BATCH_EVENTS_MAX));
}
