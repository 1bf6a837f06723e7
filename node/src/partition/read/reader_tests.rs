use huntlog_machine::limits::{CLUES_MAX, ID_BYTES_MAX};
use huntlog_machine::{
    Applied, Batch, Clue, Event, EventKind, HuntDefinition, answer_hash, encode_batch,
    encode_open_session,
};
use prost::encoding::encode_varint;

use super::*;
use crate::partition::read::recorded::tests::OnDisk;

fn event(player: usize, kind: EventKind) -> Event {
    let player = match kind {
        EventKind::PlayerRegistered { .. } | EventKind::ClueAttempted { .. } => player.to_string(),
        _ => String::new(),
    };
    Event {
        hunt: "h".to_owned(),
        player,
        occurred_at: None,
        kind,
        metadata: Default::default(),
    }
}

/// Returns a hunt whose first clue unlocks all others, with the longest ids.
fn definition() -> HuntDefinition {
    let id = |number| format!("{number:0>ID_BYTES_MAX$}");
    let clue = |number| Clue {
        id: id(number),
        requires: (number > 0).then(|| id(0)).into_iter().collect(),
        answer_hashes: vec![answer_hash(b"", "a")],
        ..Clue::default()
    };
    HuntDefinition {
        clues: (0..CLUES_MAX).map(clue).collect(),
        ..HuntDefinition::default()
    }
}

/// Writes a log in which `players` players solve the first clue of a hunt, `per_entry` of
/// them in each entry. Returns the log, how far it is applied, and the last applied entry.
fn solved(players: usize, per_entry: usize) -> (OnDisk, AppliedMark, Applied) {
    let mut disk = OnDisk::new();
    let mut applied = disk.apply(&[encode_open_session("s", b"a nonce")]);
    let definition = Box::new(definition());
    let clue = definition.clues[0].id.clone();
    let mut events = vec![
        event(0, EventKind::HuntCreated(definition)),
        event(0, EventKind::HuntOpened),
        event(0, EventKind::HuntStarted),
    ];
    let display_name = String::new();
    let registered = EventKind::PlayerRegistered {
        display_name,
        hidden: false,
        early_by_ms: 0,
    };
    events.extend((0..players).map(|player| event(player, registered.clone())));
    let answer = "a".to_owned();
    let attempted = EventKind::ClueAttempted { clue, answer };
    let attempts: Vec<_> = (0..players)
        .map(|player| event(player, attempted.clone()))
        .collect();
    let batches = std::iter::once(events.as_slice()).chain(attempts.chunks(per_entry));
    for (sequence, events) in (1..).zip(batches) {
        applied = disk.apply(&[encode_batch(&Batch {
            session: "s".to_owned(),
            epoch: 0,
            sequence,
            expected: Vec::new(),
            events: events.to_vec(),
        })]);
    }
    let end = AppliedMark {
        next_index: applied.log_id.index + 1,
        end_offset: applied.first_offset + applied.accepted,
        time_ms: applied.time_ms,
    };
    disk.replica.tail().reset(end);
    (disk, end, applied)
}

/// Reads the last `events` events before `end`, and returns the number of chunks.
async fn read_last(disk: &OnDisk, end: AppliedMark, events: usize) -> usize {
    let first = end.end_offset - events as u64;
    let mut reader = EventReader::new(disk.replica.clone(), first, Filter::default())
        .await
        .expect("it is kept");
    let (mut read, mut steps) = (0, 0);
    loop {
        steps += 1;
        let count = |_: u64, _: &CommittedEvent<'_>| {
            read += 1;
            Flow::More
        };
        if reader
            .next_chunk(end, Step::Long, count)
            .await
            .expect("it is whole")
        {
            break;
        }
    }
    assert_eq!(read, events);
    steps
}

/// I11: each entry has a hundred bytes, but its record has half a megabyte.
#[tokio::test]
async fn the_read_batch_size_is_limited_by_record_bytes() {
    const PLAYERS: usize = 12;
    let (disk, end, _) = solved(PLAYERS, 1);
    assert!(
        read_last(&disk, end, PLAYERS).await > 1,
        "all records at once"
    );
}

/// I11: releases before 0.3.0 stored the name of every unlocked clue, so their records can
/// be too large. Such a record is derived again when it is read.
#[tokio::test]
async fn an_oversized_record_is_derived_again_and_replaced() {
    const PLAYERS: u8 = 20;
    let (disk, end, applied) = solved(PLAYERS.into(), PLAYERS.into());
    let (index, record) = (applied.log_id.index, applied.record);
    let runs = |names: &[u8]| {
        let mut runs = Vec::new();
        for player in 0..PLAYERS {
            // A run of one event, then the length of its effects in bytes.
            runs.push(4 + 2);
            encode_varint(3 + names.len() as u64, &mut runs);
            // The effect: a solved clue, the player's rank, and no points.
            runs.extend([2, player + 1, 0]);
            runs.extend(names);
        }
        runs
    };
    let mut names = Vec::new();
    for clue in &definition().clues[1..] {
        names.push(3);
        encode_varint(clue.id.len() as u64, &mut names);
        names.extend(clue.id.as_bytes());
    }
    let cut = runs(&[]);
    let at = record.windows(cut.len()).position(|part| part == cut);
    let at = at.expect("it has no names");
    let older = [&record[..at], &runs(&names), &record[at + cut.len()..]].concat();
    let log = disk.replica.log();
    log.put_records(vec![(index, older.into())])
        .expect("the disk works");
    read_last(&disk, end, PLAYERS.into()).await;
    assert_eq!(log.record(index).expect("readable"), Some(record));
}

/// The entry is larger than a message, and is read once for all its messages.
#[tokio::test]
async fn an_entry_larger_than_a_message_is_read_only_once() {
    const PLAYERS: usize = 12;
    let (disk, end, _) = solved(PLAYERS, PLAYERS);
    let first = end.end_offset - PLAYERS as u64;
    let mut reader = EventReader::new(disk.replica.clone(), first, Filter::default())
        .await
        .expect("it is kept");
    let full = |_: u64, _: &CommittedEvent<'_>| Flow::Full;
    assert!(
        !reader
            .next_chunk(end, Step::Long, full)
            .await
            .expect("it is whole")
    );
    // From now on no reader gets a permit to read the disk.
    let mut places = Vec::new();
    for _ in 0..limits::DISK_READS_MAX {
        places.push(disk.replica.place_to_read().await);
    }
    for read in 1..=PLAYERS as u64 {
        assert_eq!(reader.next_offset(), first + read);
        let step = tokio::time::timeout(
            limits::READER_STALL_MAX,
            reader.next_chunk(end, Step::Long, full),
        )
        .await;
        let reached = step
            .expect("the disk is not waited for")
            .expect("it is whole");
        assert_eq!(reached, read == PLAYERS as u64);
    }
    let all = disk.replica.room_to_keep(limits::ENTRIES_KEPT_BYTES_MAX);
    assert!(all.is_some(), "it is given back");
}
