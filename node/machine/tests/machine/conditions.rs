//! Conditional writes: a key names a request (I55), and an atomic batch is applied whole or not at all (I56).

use huntlog_machine::{
    Batch, BatchOutcome, BatchResult, Conditions, EncodedCommand, Event, EventKind, EventOutcome,
    ExpectedRevision, HuntDefinition, KeyWindow, LEVEL_CONDITIONS, Limits, Lockout, Refusal,
    RejectReason, Ruling, RulingKind, encode_batch, encode_raise_level, events_hash, key_session,
};

use crate::forks::through_a_snapshot;
use crate::keys::{applied, assert_repeats, refusal, send};
use crate::past::erasure::blanked;
use crate::support::{
    Replica, attempt, batch, claim, create, custom, event, register, small_definition,
};

fn stream(id: &str) -> Event {
    let definition = HuntDefinition {
        has_no_clues: true,
        ..HuntDefinition::default()
    };
    create(id, definition)
}

/// Returns a replica at `level` with the streams `a`, `b` and `c`, at the revisions 1, 2 and 3.
fn bank(level: u32) -> Replica {
    let mut replica = Replica::new();
    replica.apply(0, &[encode_raise_level(level)]);
    let mut events = Vec::from(["a", "b", "c"].map(stream));
    events.extend(["b", "c", "c"].map(|hunt| custom(hunt, b"")));
    append(&mut replica, events);
    replica
}

/// Appends `events` under a new key.
fn append(replica: &mut Replica, events: Vec<Event>) {
    let count = events.len() as u64;
    let command = Attempt::of(events)
        .under(&replica.log.len().to_string())
        .before_level_14();
    assert_eq!(applied(send(replica, 0, &command)).accepted(), count);
}

#[derive(Clone)]
struct Attempt {
    batch: Batch,
    is_atomic: bool,
    id: u64,
}

impl Attempt {
    fn of(events: Vec<Event>) -> Self {
        Self {
            batch: batch(&key_session("teller", "k"), 0, 0, events),
            is_atomic: false,
            id: 0,
        }
    }

    fn transfer(target: &str) -> Self {
        Self::of(vec![custom("a", b"-5"), custom(target, b"5")]).atomic()
    }

    fn under(mut self, key: &str) -> Self {
        self.batch.session = key_session("teller", key);
        self
    }

    fn expecting(mut self, revisions: &[(&str, u64)]) -> Self {
        let expected = revisions
            .iter()
            .map(|(hunt, it)| ((*hunt).to_owned(), ExpectedRevision::Exactly(*it)));
        self.batch.expected = expected.collect();
        self
    }

    fn atomic(self) -> Self {
        Self {
            is_atomic: true,
            ..self
        }
    }

    fn numbered(self, id: u64) -> Self {
        Self { id, ..self }
    }

    fn before_level_14(&self) -> EncodedCommand {
        encode_batch(&self.batch).with_key("teller", KeyWindow::Day)
    }

    fn command(&self) -> EncodedCommand {
        let is_guarded = !self.batch.expected.is_empty();
        self.before_level_14().with_conditions(Conditions {
            is_atomic: self.is_atomic,
            events_hash: is_guarded.then(|| events_hash(&self.batch)),
            attempt: self.id,
            quoted_key: None,
        })
    }

    fn send(&self, replica: &mut Replica) -> BatchResult {
        send(replica, 0, &self.command())
    }
}

/// Returns the position and the reason of the event that has kept a batch from being applied.
#[track_caller]
fn rejected(result: &BatchResult) -> (u32, RejectReason) {
    let (BatchResult::Applied(outcome) | BatchResult::Duplicate(outcome)) = result else {
        panic!("{result:?}");
    };
    assert_eq!(outcome.accepted(), 0);
    let (event, _) = outcome.rejected_event().expect("it is rejected");
    (event.position, event.reason)
}

fn revisions(outcome: &BatchOutcome) -> Vec<u64> {
    let revision = |outcome| match outcome {
        EventOutcome::Accepted { revision, .. } => revision,
        other => panic!("{other:?}"),
    };
    outcome.iter().map(revision).collect()
}

#[test]
fn a_repeat_is_a_duplicate_whatever_revisions_it_expects() {
    let guards: [&[(&str, u64)]; 4] = [
        &[],
        &[("a", 1)],
        &[("b", 2), ("a", 1)],
        &[("c", 3), ("b", 2)],
    ];
    for events in [
        vec![custom("a", b"")],
        vec![custom("a", b""), custom("b", b"")],
    ] {
        for first_guard in guards {
            let mut replica = bank(LEVEL_CONDITIONS);
            let request = Attempt::of(events.clone());
            let first = applied(request.clone().expecting(first_guard).send(&mut replica));
            assert_eq!(revisions(&first), [2, 3][..events.len()]);
            through_a_snapshot(&mut replica);
            for guard in guards
                .into_iter()
                .chain([&[("a", 2)][..], &[("nowhere", 9)]])
            {
                assert_repeats(
                    request
                        .clone()
                        .expecting(guard)
                        .numbered(7)
                        .send(&mut replica),
                    &first,
                );
            }
            let other = Attempt::of(vec![custom("a", b"other")]).expecting(&[("a", 2)]);
            let Refusal::KeyReused(earlier) = refusal(other.send(&mut replica)) else {
                panic!("the key was applied");
            };
            assert_eq!(
                (earlier.log_index, earlier.first_offset),
                (first.log_index, Some(6))
            );
        }
    }
}

#[test]
fn a_large_outcome_is_found_in_the_log_by_a_repeat_with_other_revisions() {
    let mut replica = bank(LEVEL_CONDITIONS);
    let pair = [custom("a", b""), custom("nowhere", b"")];
    let large = Attempt::of(pair.iter().cycle().take(200).cloned().collect());
    let first = applied(large.clone().expecting(&[("b", 2)]).send(&mut replica));
    let repeat = large.expecting(&[("a", 101)]);
    let BatchResult::DuplicateDropped {
        log_index: Some(index),
    } = repeat.send(&mut replica)
    else {
        panic!("it is in memory");
    };
    let again = replica.recorded(index, &repeat.command()).unwrap();
    assert_repeats(BatchResult::Duplicate(again), &first);
}

#[test]
fn a_key_whose_events_were_all_rejected_is_not_called_applied() {
    let mut replica = bank(LEVEL_CONDITIONS);
    applied(Attempt::of(vec![custom("nowhere", b"")]).send(&mut replica));
    let corrected = Attempt::of(vec![custom("a", b"")]);
    assert_eq!(refusal(corrected.send(&mut replica)), Refusal::KeyUsedUp);
}

#[test]
fn a_lost_race_takes_no_key_and_the_request_goes_on() {
    let mut replica = bank(LEVEL_CONDITIONS);
    let keys = replica.machine.view().key_count();
    let late = Attempt::transfer("b").expecting(&[("b", 1)]);
    for _ in 0..2 {
        let refused = refusal(late.send(&mut replica));
        assert!(matches!(
            refused,
            Refusal::RevisionMismatch { actual: 2, .. }
        ));
    }
    assert_eq!(replica.machine.view().key_count(), keys);
    let declined = Attempt::of(vec![custom("a", b"declined")]).expecting(&[("a", 1)]);
    applied(declined.send(&mut replica));
    assert!(matches!(
        refusal(late.send(&mut replica)),
        Refusal::KeyReused(_)
    ));
}

#[test]
fn no_copy_of_any_refused_attempt_applies_once_its_cause_is_gone() {
    let mut replica = bank(LEVEL_CONDITIONS);
    let ahead = Attempt::transfer("b").expecting(&[("b", 3)]);
    let misdirected = [0, 1, 2].map(|id| Attempt::transfer("d").numbered(id));
    let mismatch = refusal(ahead.send(&mut replica));
    for attempt in &misdirected {
        assert_eq!(
            rejected(&attempt.send(&mut replica)),
            (1, RejectReason::HuntUnknown)
        );
    }

    append(&mut replica, vec![custom("b", b""), stream("d")]);
    through_a_snapshot(&mut replica);
    assert_eq!(refusal(ahead.send(&mut replica)), mismatch);
    for attempt in &misdirected {
        assert_eq!(
            rejected(&attempt.send(&mut replica)),
            (1, RejectReason::HuntUnknown)
        );
    }
    assert_eq!(replica.machine.view().revision_of("a"), 1);

    let first = applied(Attempt::transfer("d").numbered(3).send(&mut replica));
    assert_eq!(first.accepted(), 2);
    assert_repeats(misdirected[0].send(&mut replica), &first);
}

#[test]
fn a_rejected_batch_can_be_sent_again_without_being_atomic() {
    let mut replica = bank(LEVEL_CONDITIONS);
    let atomic = Attempt::transfer("d");
    rejected(&atomic.send(&mut replica));
    let separate = Attempt {
        is_atomic: false,
        ..atomic
    };
    assert_eq!(applied(separate.send(&mut replica)).accepted(), 1);
}

#[test]
fn keys_from_before_level_14_match_identical_batches() {
    let mut replica = bank(LEVEL_CONDITIONS - 1);
    let booked = Attempt::transfer("b").expecting(&[("b", 2), ("a", 1)]);
    let first = applied(send(&mut replica, 0, &booked.before_level_14()));
    let ahead = Attempt::transfer("b").under("ahead").expecting(&[("c", 4)]);
    let mismatch = refusal(send(&mut replica, 0, &ahead.before_level_14()));
    let quoted = Attempt::of(vec![custom("c", b"")]).under("\"q\"");
    let in_quotes = applied(send(&mut replica, 0, &quoted.before_level_14()));

    replica.apply(0, &[encode_raise_level(LEVEL_CONDITIONS)]);
    assert_repeats(booked.numbered(1).send(&mut replica), &first);
    assert_eq!(
        refusal(ahead.clone().numbered(1).send(&mut replica)),
        mismatch
    );
    assert_eq!(
        refusal(ahead.expecting(&[("c", 9)]).send(&mut replica)),
        Refusal::KeyUsedUp
    );
    let unquoted = quoted.clone().under("q").before_level_14();
    let unquoted = unquoted.with_conditions(Conditions {
        quoted_key: Some(&quoted.batch.session),
        ..Conditions::default()
    });
    assert_repeats(send(&mut replica, 0, &unquoted), &in_quotes);
}

#[test]
fn a_rejected_batch_uses_its_sequence_and_has_an_outcome_for_each_event() {
    let mut replica = bank(LEVEL_CONDITIONS);
    let epoch = replica.epoch("s", "nonce");
    let atomic = |sequence, events| {
        let conditions = Conditions {
            is_atomic: true,
            ..Conditions::default()
        };
        encode_batch(&batch("s", epoch, sequence, events)).with_conditions(conditions)
    };
    let refused = atomic(1, vec![stream("d"), stream("d"), custom("nowhere", b"")]);
    let first = applied(send(&mut replica, 0, &refused));
    let reasons = [
        RejectReason::BatchRejected,
        RejectReason::HuntExists,
        RejectReason::BatchRejected,
    ];
    assert!(first.iter().eq(reasons.map(EventOutcome::Rejected)));
    through_a_snapshot(&mut replica);
    assert_repeats(send(&mut replica, 0, &refused), &first);

    // Each event sees the effects of those before it.
    let opened = atomic(2, vec![stream("d"), custom("d", b"")]);
    assert_eq!(revisions(&applied(send(&mut replica, 0, &opened))), [1, 2]);
    let deleted = ruling("d", "", RulingKind::HuntDeleted);
    let gone = send(&mut replica, 0, &atomic(3, vec![deleted, custom("d", b"")]));
    assert_eq!(rejected(&gone), (1, RejectReason::HuntDeleted));
    assert_eq!(replica.machine.view().revision_of("d"), 2);
}

fn ruling(hunt: &str, player: &str, kind: RulingKind) -> Event {
    event(
        hunt,
        player,
        EventKind::Ruling(Box::new(Ruling::new("", kind))),
    )
}

/// I37: the right answers of a rejected batch are blanked, so another trial would stop earlier.
#[test]
fn a_blanked_batch_is_rejected_as_the_original_was() {
    let mut replica = bank(LEVEL_CONDITIONS);
    let mut definition = small_definition();
    definition.clues[1].lockout = Some(Lockout {
        after: 1,
        initial_ms: 60_000,
        factor: 1,
        max_ms: 60_000,
    });
    let started = event("h", "", EventKind::HuntStarted);
    append(
        &mut replica,
        vec![create("h", definition), started, register("h", "ada")],
    );

    let guess = |clue, answer| attempt("h", "ada", clue, answer);
    let events = vec![
        guess("a", "a"),
        claim("h", "ada", "gold"),
        guess("b", "wrong"),
        guess("b", "b"),
    ];
    let result = Attempt::of(events).atomic().send(&mut replica);
    assert_eq!(rejected(&result), (3, RejectReason::LockedOut));
    assert_eq!(
        applied(result).iter().last(),
        Some(EventOutcome::LockedOut { until_ms: 60_000 })
    );

    append(
        &mut replica,
        vec![ruling("h", "ada", RulingKind::PlayerErased)],
    );
    let copy = blanked(&replica, |_| true);
    let has_answer = |replica: &Replica| {
        let mut entries = replica.log.iter().filter_map(|it| it.entry.as_ref());
        entries.any(|entry| entry.windows(5).any(|it| it == b"wrong"))
    };
    assert!(has_answer(&replica) && !has_answer(&copy));
}

/// I43: any producer may create a stream, so that must leave the organisers' keys alone.
#[test]
fn streams_take_only_the_players_part_of_the_reserve() {
    let mut replica = Replica::with_limits(Limits {
        keys_per_identity_max: 20,
        ..Limits::default()
    });
    replica.apply(0, &[encode_raise_level(LEVEL_CONDITIONS)]);
    let mut create_with = |key: &str, event| Attempt::of(vec![event]).under(key).send(&mut replica);
    for id in (0..24).map(|number| number.to_string()) {
        applied(create_with(&id, stream(&id)));
    }
    assert_eq!(
        refusal(create_with("more", stream("more"))),
        Refusal::KeysFull { limit: 24 }
    );
    applied(create_with("game", create("game", small_definition())));
}
