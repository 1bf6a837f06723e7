//! History: the events that readers get from entries and records.

use crate::model;
use crate::support::{Logged, Replica, batch, create, custom, event, small_definition};
use crate::text;
use huntlog_machine::committed::{self, CommittedEvent, Filter};
use huntlog_machine::record::RecordHeader;
use huntlog_machine::{EffectType, EventKind, EventType, encode_batch, encode_open_session};
use proptest::prelude::*;
use proptest::sample::subsequence;
use std::collections::BTreeSet;

fn all(log: &[Logged]) -> Vec<CommittedEvent<'_>> {
    read(log, 0, &MATCH_ALL)
}

static MATCH_ALL: Filter = Filter {
    hunts: Vec::new(),
    players: Vec::new(),
    types: Vec::new(),
    effects: Vec::new(),
    hunt_prefixes: Vec::new(),
    custom_types: BTreeSet::new(),
};

fn read<'a>(log: &'a [Logged], from: u64, filter: &'a Filter) -> Vec<CommittedEvent<'a>> {
    log.iter()
        .filter_map(|logged| Some((logged.entry.as_ref()?, &logged.record)))
        .flat_map(|(entry, record)| {
            committed::events_from(entry, record, from, filter).expect("sound")
        })
        .map(|event| event.expect("sound"))
        .collect()
}

fn any_filter() -> impl Strategy<Value = Filter> {
    let names = |names: &[&str]| -> Vec<String> { names.iter().map(|&n| n.into()).collect() };
    let some = move |all: &[&str]| {
        let all = names(all);
        prop_oneof![Just(Vec::new()), subsequence(all.clone(), 0..=all.len())]
    };
    let types = prop_oneof![
        Just(Vec::new()),
        subsequence(EventType::ALL.to_vec(), 1..EventType::ALL.len()),
    ];
    let effects = prop_oneof![
        Just(Vec::new()),
        subsequence(EffectType::ALL.to_vec(), 1..3)
    ];
    (
        some(&["g", "h", "nowhere"]),
        some(&["p", "q"]),
        types,
        effects,
    )
        .prop_map(|(hunts, players, types, effects)| Filter {
            hunts,
            players,
            types,
            effects,
            ..Filter::default()
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// A filtered read returns exactly the matching events of a full read, although it skips
    /// some commands without decoding them. Offsets and revisions have no gaps (I5).
    #[test]
    fn a_filtered_read_equals_the_matching_events_of_a_full_read(
        entries in model::any_entries(),
        filters in prop::collection::vec((any_filter(), 0.0..1.1), 8),
    ) {
        let replica = model::run(entries);
        let everything = all(&replica.log);
        for (offset, event) in everything.iter().enumerate() {
            prop_assert_eq!(event.offset, offset as u64, "I5");
        }
        prop_assert_eq!(everything.len() as u64, replica.machine.view().end_offset());
        for hunt in replica.machine.view().hunts(None, 10) {
            let of_hunt = everything.iter().filter(|event| event.event.hunt == hunt.id());
            let revisions: Vec<_> = of_hunt.map(|event| event.revision).collect();
            prop_assert!(revisions.iter().copied().eq(1..=hunt.revision()), "I5");
        }
        for (filter, part) in filters {
            let from = (everything.len() as f64 * part) as u64;
            let expected: Vec<_> = everything
                .iter()
                .filter(|event| event.offset >= from && filter.matches(event))
                .collect();
            let read = read(&replica.log, from, &filter);
            prop_assert_eq!(
                read.iter().map(text::committed).collect::<Vec<_>>(),
                expected.into_iter().map(text::committed).collect::<Vec<_>>()
            );
            // A reader that follows the indexes gets the same events.
            let view = replica.machine.view();
            let (mut next, mut followed) = (0, Vec::new());
            while let Some(index) = view.next_concerned(&filter, next) {
                let Some(logged) = replica.log.get(index as usize) else { break };
                let events = self::read(std::slice::from_ref(logged), from, &filter);
                followed.extend(events.iter().map(text::committed));
                next = index + 1;
            }
            prop_assert_eq!(followed, read.iter().map(text::committed).collect::<Vec<_>>());
        }
        // The entries listed in a hunt's entry index contain all of the hunt's events.
        for hunt in ["g", "h"] {
            let filter = Filter { hunts: vec![hunt.into()], ..Filter::default() };
            let Some(entries) = replica.machine.view().hunt(hunt).map(|it| it.entries()) else { continue };
            let found: Vec<_> = entries
                .iter_from(0)
                .map(|index| &replica.log[usize::try_from(index).expect("small")])
                .flat_map(|logged| {
                    let entry = logged.entry.as_ref().expect("not a blank");
                    committed::events_from(entry, &logged.record, 0, &filter).expect("sound")
                })
                .map(|event| text::committed(&event.expect("sound")))
                .collect();
            let expected: Vec<_> = read(&replica.log, 0, &filter).iter().map(text::committed).collect();
            prop_assert_eq!(found, expected);
        }
    }

    /// Records and entries may be damaged: a reader gets an error or events, and never a
    /// panic.
    #[test]
    fn damaged_records_never_panic(
        entries in model::any_entries(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), any::<bool>()), 1..40),
    ) {
        let replica = model::run(entries);
        let log: Vec<_> = replica.log.iter().filter(|logged| logged.entry.is_some()).collect();
        prop_assume!(!log.is_empty());
        for (position, byte, cut) in damage {
            let logged = position.get(&log);
            let entry = logged.entry.as_ref().expect("filtered").to_vec();
            for which in [true, false] {
                let (mut entry, mut record) = (entry.clone(), logged.record.to_vec());
                let target = if which { &mut entry } else { &mut record };
                let at = position.index(target.len());
                if cut {
                    target.truncate(at);
                } else {
                    target[at] ^= byte;
                }
                if let Ok(events) = committed::events(&entry, &record) {
                    events.take(10_000).for_each(drop);
                }
                let _ = RecordHeader::decode(&record);
            }
        }
    }
}

fn entry_of(commands: usize, events: usize, hunts: usize) -> (Replica, usize) {
    let mut replica = Replica::new();
    let names: Vec<_> = (0..commands.max(1))
        .map(|session| format!("s{session}"))
        .collect();
    let opens: Vec<_> = names
        .iter()
        .map(|name| encode_open_session(name, b"nonce"))
        .collect();
    replica.apply(1_700_000_000_000, &opens);
    let epoch = replica.machine.view().session("s0").expect("opened").epoch;
    let hunt_names: Vec<_> = (0..hunts).map(|hunt| format!("hunt-{hunt}")).collect();
    let setup = hunt_names
        .iter()
        .map(|hunt| create(hunt, small_definition()))
        .collect();
    replica.append(1_700_000_000_000, &batch("s0", epoch, 1, setup));
    let batches: Vec<_> = names
        .iter()
        .enumerate()
        .map(|(position, name)| {
            let events = (0..events)
                .map(|number| custom(&hunt_names[(position + number) % hunts], &[0; 256]))
                .collect();
            encode_batch(&batch(name, epoch, 1 + u64::from(position == 0), events))
        })
        .collect();
    let applied = replica.apply(1_700_000_000_500, &batches);
    assert_eq!(applied.accepted, (commands * events) as u64);
    let len = applied.record.len();
    (replica, len)
}

/// An entry with thousands of position reports has a record of only tens of bytes. This holds
/// for any batch size, and when reports of several hunts are interleaved.
#[test]
fn records_are_compact() {
    for (commands, events, hunts, most) in [
        (1, 4_096, 1, 48),
        (32, 128, 1, 48),
        (4_096, 1, 1, 48),
        (32, 128, 10, 64),
        (4_096, 1, 10, 64),
    ] {
        let (replica, len) = entry_of(commands, events, hunts);
        assert!(
            len <= most,
            "{commands} x {events}, {hunts} hunts: {len} bytes"
        );
        assert_eq!(all(&replica.log).len(), hunts + commands * events);
    }
}

#[test]
fn a_record_header_decodes_without_its_entry() {
    let (replica, _) = entry_of(2, 3, 1);
    let headers: Vec<_> = replica
        .log
        .iter()
        .map(|logged| RecordHeader::decode(&logged.record).expect("sound"))
        .collect();
    let numbers: Vec<_> = headers
        .iter()
        .map(|h| (h.first_offset, h.accepted))
        .collect();
    assert_eq!(numbers, [(0, 0), (0, 1), (1, 6)]);
    assert_eq!(headers[2].time_ms, 1_700_000_000_500);
}

/// Reading an entry with the record of another entry gives an error.
#[test]
fn a_record_of_another_entry_is_rejected() {
    let mut replica = Replica::new();
    let epoch = replica.epoch("s", "nonce");
    let opened = event("h", "", EventKind::HuntOpened);
    replica.append(
        0,
        &batch("s", epoch, 1, vec![create("h", small_definition()), opened]),
    );
    replica.append(0, &batch("s", epoch, 2, vec![custom("h", b"one")]));
    let entry = replica.log[2].entry.as_ref().expect("not a blank");
    let events = committed::events(entry, &replica.log[0].record);
    assert!(events.is_err(), "another number of hunts");
    let mut events = committed::events(entry, &replica.log[1].record).expect("the heads agree");
    assert!(
        events.any(|event| event.is_err()),
        "other outcomes than events"
    );
}
