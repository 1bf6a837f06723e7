//! Real records, from a state machine that plays a hunt.

use std::error::Error;

use bytes::Bytes;
use huntlog_machine::{
    Applied, Batch, Clue, CommandResult, EncodedCommand, EntryBuilder, Event, EventKind,
    HuntDefinition, LATEST_LEVEL, Limits, LogId, Machine, NodeId, PartitionId, answer_hash,
    encode_batch, encode_open_session, encode_raise_level,
};

const ENTRIES: u64 = 500;
const TIME_MS: u64 = 1_800_000_000_000;
const SESSION: &str = "game-server";
const CLUE: &str = "lighthouse";

fn apply(machine: &mut Machine, command: &EncodedCommand) -> Result<Applied, Box<dyn Error>> {
    let index = machine.view().last_applied().map_or(0, |id| id.index + 1);
    let mut entry = EntryBuilder::new(TIME_MS + index * 1_000, machine.view().digest());
    entry.push(command);
    let id = LogId {
        term: 1,
        node_id: NodeId(1),
        index,
    };
    Ok(machine.apply(id, &entry.finish())?)
}

fn event(player: Option<usize>, kind: EventKind) -> Event {
    Event {
        hunt: "harbour-2031".into(),
        player: player.map_or(String::new(), |number| format!("player-{number:05}")),
        occurred_at: None,
        kind,
        metadata: Default::default(),
    }
}

/// Returns the records of entries that each have so many wrong guesses and positions. The payload of
/// a guess, which is its clue and its answer, has 60 bytes. That of a position has 100.
pub(crate) fn records(guesses: usize, positions: usize) -> Result<Vec<Bytes>, Box<dyn Error>> {
    let mut machine = Machine::new(PartitionId(0), Limits::default());
    apply(&mut machine, &encode_raise_level(LATEST_LEVEL))?;
    let opened = apply(&mut machine, &encode_open_session(SESSION, b"nonce"))?;
    let [CommandResult::SessionOpened { epoch, .. }] = opened.results[..] else {
        return Err("the session was refused".into());
    };
    let mut append = |sequence, events: Vec<Event>| -> Result<Bytes, Box<dyn Error>> {
        let count = events.len() as u64;
        let batch = Batch {
            session: SESSION.into(),
            epoch,
            sequence,
            expected: Vec::new(),
            events,
        };
        let applied = apply(&mut machine, &encode_batch(&batch))?;
        assert_eq!(applied.accepted, count, "{:?}", applied.results);
        Ok(applied.record)
    };

    let clue = Clue {
        id: CLUE.into(),
        answer_hashes: vec![answer_hash(b"", "never")],
        ..Clue::default()
    };
    let definition = HuntDefinition {
        clues: vec![clue],
        ..HuntDefinition::default()
    };
    let registered = EventKind::PlayerRegistered {
        display_name: String::new(),
        hidden: false,
        early_by_ms: 0,
    };
    let mut setup = vec![
        event(None, EventKind::HuntCreated(Box::new(definition))),
        event(None, EventKind::HuntOpened),
    ];
    setup.extend((0..guesses + positions).map(|player| event(Some(player), registered.clone())));
    setup.push(event(None, EventKind::HuntStarted));
    append(1, setup)?;

    let records = (2..ENTRIES).map(|sequence| {
        let kind = |player| match player < guesses {
            true => EventKind::ClueAttempted {
                clue: CLUE.into(),
                answer: format!("{sequence:050}"),
            },
            false => EventKind::Custom {
                type_name: "position".into(),
                payload: Bytes::from_static(&[7; 100]),
            },
        };
        let events = (0..guesses + positions).map(|player| event(Some(player), kind(player)));
        append(sequence, events.collect())
    });
    records.collect()
}
