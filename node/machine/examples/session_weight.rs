//! The size of a million sessions, in memory and in a snapshot: `cargo run --release -p
//! huntlog-machine --example session_weight`. With the argument `keys`, it prints the bytes of
//! memory that each of a million idempotency keys takes.
#![expect(clippy::print_stdout, reason = "it is there to print")]

#[path = "../benches/fed/mod.rs"]
mod fed;

use std::time::{Duration, Instant};

use fed::{Fed, batch, event, names, report, resident_bytes};
use huntlog_machine::{
    EncodedCommand, EventKind, KeyWindow, LEVEL_KEYS, Limits, Machine, encode_batch,
    encode_raise_level, key_session,
};

/// The number of sessions. With the organiser's session, the total equals the session limit.
const SESSIONS: usize = 999_999;

/// The number of batches in an entry, each of a single event.
const EVENTS_PER_ENTRY: usize = 512;

fn main() {
    match std::env::args().nth(1).as_deref() {
        Some("keys") => weigh_keys(),
        _ => weigh_sessions(),
    }
}

/// Uses each key for a wrong guess, whose outcome has an effect and so is on the heap.
fn weigh_keys() {
    let mut fed = Fed::new();
    fed.apply(&fed.entry(&[encode_raise_level(LEVEL_KEYS)]));
    fed.start_hunts(1);
    let keyed = |key: usize, kind| {
        let session = key_session("game", &key.to_string());
        encode_batch(&batch(&session, 0, 0, vec![event(0, "ada", kind)]))
            .with_key("game", KeyWindow::Day)
    };
    let registered = EventKind::PlayerRegistered {
        display_name: String::new(),
        hidden: false,
        early_by_ms: 0,
    };
    fed.apply(&fed.entry(&[keyed(0, registered)]));
    let (before, count) = (
        resident_bytes(),
        Limits::DEFAULT.keys_per_identity_max as usize,
    );
    let wrong = EventKind::ClueAttempted {
        clue: "c".into(),
        answer: "wrong".into(),
    };
    for first in (1..count).step_by(EVENTS_PER_ENTRY) {
        let keys = first..count.min(first + EVENTS_PER_ENTRY);
        let commands = Vec::from_iter(keys.map(|key| keyed(key, wrong.clone())));
        assert_eq!(
            fed.apply(&fed.entry(&commands)).accepted,
            commands.len() as u64
        );
    }
    println!("{}", (resident_bytes() - before) / count);
}

fn weigh_sessions() {
    let before = resident_bytes();
    let mut fed = Fed::new();
    fed.start_hunts(1);
    let names = names(SESSIONS);
    let with_names = resident_bytes();
    let start = Instant::now();
    let epochs = fed.open(&names);
    println!(
        "opening 999,999 sessions: {:.0} ns each, {} resident bytes each, names of {} bytes included",
        start.elapsed().as_secs_f64() * 1e3,
        (resident_bytes() - with_names) / SESSIONS,
        names.iter().map(String::len).sum::<usize>() / names.len(),
    );
    println!("  (the process before: {} MB)", before >> 20);
    let mut sent = 0;
    // Visits all sessions, with consecutive ones far apart in memory.
    let mut round = || -> Vec<EncodedCommand> {
        let commands = (sent..sent + EVENTS_PER_ENTRY).map(|number| {
            let session = number * 7_919 % SESSIONS;
            let sequence = 1 + (number / SESSIONS) as u64;
            let events = vec![report(0, "player-123")];
            encode_batch(&batch(&names[session], epochs[session], sequence, events))
        });
        let commands = commands.collect();
        sent += EVENTS_PER_ENTRY;
        commands
    };
    apply("single events of all of them", &mut fed, 2_000, &mut round);
    println!(
        "  {} resident bytes each, results included",
        (resident_bytes() - with_names) / SESSIONS
    );

    let start = Instant::now();
    let view = fed.machine.view().clone();
    println!(
        "taking a view: {:.1} us",
        start.elapsed().as_secs_f64() * 1e6
    );
    let what = "  the same while the view is held, and what changes is copied";
    apply(what, &mut fed, 400, &mut round);
    let start = Instant::now();
    let mut snapshot = Vec::new();
    let hash = view.write_to(&mut snapshot).expect("a Vec takes all");
    println!(
        "writing a snapshot of {} MB: {:.2} s",
        snapshot.len() >> 20,
        start.elapsed().as_secs_f64()
    );
    let start = Instant::now();
    let restored = Machine::restore(snapshot.as_slice(), Limits::default()).expect("sound");
    println!("restoring it: {:.2} s", start.elapsed().as_secs_f64());
    assert_eq!(restored.view().state_hash(), hash);
}

fn apply(what: &str, fed: &mut Fed, entries: u32, round: &mut impl FnMut() -> Vec<EncodedCommand>) {
    let mut took = Duration::ZERO;
    let mut events = 0;
    for _ in 0..entries {
        let entry = fed.entry(&round());
        let start = Instant::now();
        events += fed.apply(&entry).accepted;
        took += start.elapsed();
    }
    let rate = events as f64 / took.as_secs_f64();
    println!("{what}: {rate:.0} events/s");
}
