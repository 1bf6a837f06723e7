//! The cost of hunts without clues: `cargo run --release -p huntlog-machine --example stream_weight
//! -- WHAT`. Each measurement needs a process of its own, because freed memory stays resident.
//!
//! | `WHAT` | measures |
//! |---|---|
//! | `drafts` | a million streams with a title and two events each, their snapshot, and its restore |
//! | `started` | the same, for streams that are started |
//! | `scheduled` | the same, for streams with an end time |
//! | `events` | events that lie 65,536 entries apart in their streams |
//! | `deleted` | a million deleted streams |
//! | `deletion` | the time to delete a stream, while groups hold 120,000 keys of other hunts |
#![expect(clippy::print_stdout, reason = "it is there to print")]

#[path = "../benches/fed/mod.rs"]
mod fed;

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fed::{Fed, batch, event, resident_bytes};
use huntlog_machine::groups::{Control, GroupChange, GroupCommand, Key, Policy};
use huntlog_machine::{
    EncodedCommand, Event, EventKind, HuntDefinition, LATEST_LEVEL, Limits, Machine, Ruling,
    RulingKind, Timestamp, encode_batch, encode_group_command, encode_raise_level,
};

const STREAMS: usize = 1_000_000;
const EVENTS_PER_ENTRY: usize = 500;

fn main() {
    let mut streams = Streams::new();
    match std::env::args().nth(1).as_deref() {
        Some("drafts") => streams.weigh(None, false),
        Some("started") => streams.weigh(None, true),
        Some("scheduled") => {
            let ends_at = Timestamp {
                seconds: 4_000_000_000,
                nanos: 0,
            };
            streams.weigh(Some(ends_at), true);
        }
        Some("events") => streams.weigh_events(),
        Some("deleted") => streams.weigh_deleted(),
        Some("deletion") => streams.time_deletion(),
        _ => println!("name one of: drafts, started, scheduled, events, deleted, deletion"),
    }
}

/// A machine with one session, which appends to streams.
struct Streams {
    fed: Fed,
    epoch: u64,
    sequence: u64,
}

impl Streams {
    fn new() -> Self {
        let mut fed = Fed::new();
        fed.apply(&fed.entry(&[encode_raise_level(LATEST_LEVEL)]));
        let epoch = fed.open(&["bank".into()])[0];
        Self {
            fed,
            epoch,
            sequence: 0,
        }
    }

    /// Appends an event to each of `streams`, and returns the time that apply took.
    fn append(&mut self, streams: Range<usize>, kind: impl Fn(usize) -> EventKind) -> Duration {
        let mut took = Duration::ZERO;
        for first in streams.clone().step_by(EVENTS_PER_ENTRY) {
            let numbers = first..streams.end.min(first + EVENTS_PER_ENTRY);
            let events = numbers.clone().map(|number| Event {
                hunt: id(number),
                ..event(0, "", kind(number))
            });
            self.sequence += 1;
            let batch = batch("bank", self.epoch, self.sequence, events.collect());
            let entry = self.fed.entry(&[encode_batch(&batch)]);
            let start = Instant::now();
            assert_eq!(self.fed.apply(&entry).accepted, numbers.len() as u64);
            took += start.elapsed();
        }
        took
    }

    fn weigh(&mut self, ends_at: Option<Timestamp>, are_started: bool) {
        let took = self.append(0..STREAMS, |number| created(number, ends_at));
        println!("creating a million streams: {took:.2?}");
        if are_started {
            self.append(0..STREAMS, |_| EventKind::HuntStarted);
        }
        self.append(0..STREAMS, deposit);
        let took = self.append(0..STREAMS, deposit);
        println!("an event for each: {took:.2?}");
        println!("resident: {} MB", resident_bytes() / 1_000_000);

        // A snapshot holds a view, so every stream that changes meanwhile is copied.
        let view = self.fed.machine.view().clone();
        for tenths in [0..1, 1..10] {
            let changed = tenths.start * STREAMS / 10..tenths.end * STREAMS / 10;
            self.append(changed.clone(), deposit);
            let resident_mb = resident_bytes() / 1_000_000;
            println!(
                "  with a view, and {} changed: {resident_mb} MB",
                changed.end
            );
        }

        let start = Instant::now();
        let mut snapshot = Vec::new();
        let hash = view.write_to(&mut snapshot).expect("a Vec takes all");
        let snapshot_mb = snapshot.len() / 1_000_000;
        println!(
            "writing a snapshot of {snapshot_mb} MB: {:.2?}",
            start.elapsed()
        );
        let before = resident_bytes();
        let start = Instant::now();
        let restored = Machine::restore(snapshot.as_slice(), Limits::default()).expect("sound");
        let restored_mb = resident_bytes().saturating_sub(before) / 1_000_000;
        println!("restoring it: {:.2?}, {restored_mb} MB", start.elapsed());
        assert_eq!(restored.view().state_hash(), hash);
    }

    fn weigh_events(&mut self) {
        const COUNT: usize = 50_000;
        const GAP: u64 = 65_536;
        self.append(0..COUNT, |number| created(number, None));
        // The list of digests reaches its full size before the measurement.
        self.fed.skip(2 * GAP);
        let before = resident_bytes();
        for events in 1..=200 {
            self.append(0..COUNT, deposit);
            self.fed.skip(GAP);
            if [3, 8, 20, 50, 200].contains(&events) {
                let grown = resident_bytes().saturating_sub(before);
                let each = grown as f64 / (events * COUNT) as f64;
                println!("{events} events in each stream: {each:.1} bytes for each event");
            }
        }
    }

    fn weigh_deleted(&mut self) {
        let before = resident_bytes();
        for first in (0..STREAMS).step_by(EVENTS_PER_ENTRY) {
            let streams = first..first + EVENTS_PER_ENTRY;
            self.append(streams.clone(), |number| created(number, None));
            self.append(streams, deleted);
        }
        let each = (resident_bytes() - before) / STREAMS;
        println!("a deleted stream: {each} bytes");
    }

    fn time_deletion(&mut self) {
        self.append(0..200, |number| created(number, None));
        let took = self.delete_singly(0..100);
        println!("a deletion without groups: {took:.1?}");
        for group in ["first", "second"] {
            let create = GroupChange::Create {
                policy: Policy::default(),
                start: None,
            };
            let holds = (1_000..61_000).map(|number| GroupChange::Control {
                request: 0,
                control: Control::Hold(Key::new(&id(number), ""), "it fails".into()),
            });
            for change in [create].into_iter().chain(holds) {
                let entry = self.fed.entry(&[group_command(group, change)]);
                self.fed.apply(&entry);
            }
        }
        let took = self.delete_singly(100..200);
        println!("a deletion beside 120,000 held keys: {took:.1?}");
    }

    /// Deletes each of 100 streams in an entry of its own, and returns the mean time.
    fn delete_singly(&mut self, streams: Range<usize>) -> Duration {
        let times = streams.map(|number| self.append(number..number + 1, deleted));
        times.sum::<Duration>() / 100
    }
}

/// Returns an id of 24 bytes. Consecutive numbers are far apart in the order of ids.
fn id(number: usize) -> String {
    let scattered = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    format!("account-{scattered:016x}")
}

fn created(number: usize, ends_at: Option<Timestamp>) -> EventKind {
    EventKind::HuntCreated(Box::new(HuntDefinition {
        title: format!("Account {number}"),
        has_no_clues: true,
        ends_at,
        ..HuntDefinition::default()
    }))
}

fn deposit(_: usize) -> EventKind {
    EventKind::Custom {
        type_name: "deposit".into(),
        payload: Bytes::from_static(br#"{"cents": 500}"#),
    }
}

fn deleted(_: usize) -> EventKind {
    EventKind::Ruling(Box::new(Ruling::new("", RulingKind::HuntDeleted)))
}

fn group_command(group: &str, change: GroupChange) -> EncodedCommand {
    encode_group_command(&GroupCommand {
        group: group.into(),
        change,
    })
}
