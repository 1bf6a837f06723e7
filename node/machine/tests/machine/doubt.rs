//! Commands while the time is only known to lie in an interval (I59).

use huntlog_machine::{
    ApplyError, CommandRef, EntryBuilder, EntryRef, Event, EventKind, HuntDefinition, InDoubt,
    LATEST_LEVEL, Lockout, Timestamp, encode_batch, encode_raise_level,
};

use crate::forks::through_a_snapshot;
use crate::support::{Replica, attempt, batch, clue, create, custom, event, register};

const NOW_MS: u64 = 10_000;

fn at_second(seconds: i64) -> Option<Timestamp> {
    Some(Timestamp { seconds, nanos: 0 })
}

fn definition(change: impl FnOnce(&mut HuntDefinition)) -> HuntDefinition {
    let mut definition = HuntDefinition {
        clues: vec![clue("a", &[]), clue("b", &[])],
        ..HuntDefinition::default()
    };
    change(&mut definition);
    definition
}

fn guess(clue: &str) -> Event {
    attempt("h", "ann", clue, "wrong")
}

fn start() -> Event {
    event("h", "", EventKind::HuntStarted)
}

struct Leader {
    replica: Replica,
    epoch: u64,
}

impl Leader {
    /// Applies `events` at [`NOW_MS`], as the batch with the sequence 1.
    fn after(events: Vec<Event>) -> Self {
        let mut replica = Replica::new();
        replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
        let epoch = replica.epoch("s", "n");
        replica.append(NOW_MS, &batch("s", epoch, 1, events));
        Self { replica, epoch }
    }

    fn running(change: impl FnOnce(&mut HuntDefinition)) -> Self {
        let created = create("h", definition(change));
        Self::after(vec![created, start(), register("h", "ann"), guess("a")])
    }

    fn judge(&self, sequence: u64, events: Vec<Event>, times_ms: [u64; 2]) -> InDoubt {
        let command = encode_batch(&batch("s", self.epoch, sequence, events));
        let command = CommandRef::decode(command.bytes()).unwrap();
        let machine = &self.replica.machine;
        machine.judge_in_doubt(&command, &(times_ms[0]..=times_ms[1]))
    }

    fn waits(&self, event: Event, times_ms: [u64; 2]) -> bool {
        matches!(self.judge(2, vec![event], times_ms), InDoubt::Wait { .. })
    }
}

#[test]
fn play_waits_only_if_a_time_of_its_hunt_lies_in_the_interval() {
    let changes: [fn(&mut HuntDefinition); 3] = [
        |it| it.ends_at = at_second(20),
        |it| it.freeze_at = at_second(20),
        |it| it.clues[1].unlock_after_ms = Some(10_000),
    ];
    for change in changes {
        let leader = Leader::running(change);
        assert!(!leader.waits(guess("a"), [NOW_MS, 19_999]));
        assert!(leader.waits(guess("a"), [NOW_MS, 20_000]));
        assert!(!leader.waits(guess("a"), [20_000, 90_000]));
        for other in [custom("h", b""), register("h", "bo")] {
            assert_eq!(
                leader.judge(2, vec![other], [NOW_MS, 90_000]),
                InDoubt::Proceed
            );
        }
        let repeat = leader.judge(1, vec![guess("a")], [NOW_MS, 90_000]);
        assert_eq!(repeat, InDoubt::Proceed);
    }
}

#[test]
fn a_start_that_is_due_reveals_the_end_behind_it() {
    let scheduled = definition(|it| {
        it.starts_at = at_second(20);
        it.ends_at = at_second(40);
    });
    let leader = Leader::after(vec![create("h", scheduled)]);
    assert!(!leader.waits(guess("a"), [NOW_MS, 19_999]));
    assert!(leader.waits(guess("a"), [NOW_MS, 20_000]));
    assert!(!leader.waits(guess("a"), [20_000, 39_999]));
    assert!(leader.waits(guess("a"), [20_000, 40_000]));
}

#[test]
fn a_lockout_that_may_be_over_holds_up_only_its_clue() {
    let leader = Leader::running(|it| {
        it.clues[0].lockout = Some(Lockout {
            after: 1,
            initial_ms: 10_000,
            factor: 1,
            max_ms: 10_000,
        });
    });
    assert!(!leader.waits(guess("a"), [NOW_MS, 19_999]));
    assert!(leader.waits(guess("a"), [NOW_MS, 20_000]));
    assert!(!leader.waits(guess("b"), [NOW_MS, 20_000]));
}

#[test]
fn play_is_judged_by_the_hunt_that_its_own_batch_creates() {
    let leader = Leader::after(vec![custom("other", b"")]);
    let judge = |latest_ms| {
        let created = create("h", definition(|it| it.ends_at = at_second(20)));
        let events = vec![created, start(), register("h", "ann"), guess("a")];
        leader.judge(2, events, [NOW_MS, latest_ms])
    };
    assert_eq!(judge(19_999), InDoubt::ProceedLast);
    assert_eq!(judge(20_000), InDoubt::Wait { hunt: "h".into() });
}

#[test]
fn a_start_by_hand_waits_only_if_clues_count_from_it() {
    for after_ms in [None, Some(500_000)] {
        let timed = definition(|it| it.clues[1].unlock_after_ms = after_ms);
        let leader = Leader::after(vec![create("h", timed)]);
        assert_eq!(leader.waits(start(), [NOW_MS, 90_000]), after_ms.is_some());
        assert!(!leader.waits(start(), [NOW_MS, 70_000]));
    }
}

#[test]
fn a_doubt_needs_level_14_and_lasts_until_the_next_certain_stamp() {
    let entry = |latest_ms| EntryBuilder::with_latest_time(NOW_MS, latest_ms, None).finish();
    let doubtful = entry(Some(90_000));
    assert_eq!(
        EntryRef::decode(&doubtful).unwrap().latest_ms(),
        Some(90_000)
    );

    let mut replica = Replica::new();
    replica.apply(0, &[encode_raise_level(13)]);
    let refused = replica.apply_entry(doubtful.clone());
    assert!(matches!(refused, Err(ApplyError::AboveLevel { .. })));

    replica.apply(0, &[encode_raise_level(14)]);
    replica.apply_entry(doubtful).unwrap();
    replica.blank();
    through_a_snapshot(&mut replica);
    assert!(replica.machine.view().is_time_in_doubt());
    assert_eq!(replica.machine.view().time_ms(), NOW_MS);
    replica.apply_entry(entry(None)).unwrap();
    assert!(!replica.machine.view().is_time_in_doubt());
}
