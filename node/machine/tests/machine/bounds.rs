//! I11: tables have size limits. A full table refuses new items and keeps the existing ones.

use huntlog_machine::{BatchResult, EventOutcome, Limits, RejectReason};

use crate::support::{Replica, batch, create, register, small_definition};

#[test]
fn the_number_of_hunts_is_limited() {
    let limits = Limits {
        hunts_max: 2,
        ..Limits::default()
    };
    let mut replica = Replica::with_limits(limits);
    let epoch = replica.epoch("s", "first");
    let hunts = ["a", "b", "c", "a"]
        .map(|hunt| create(hunt, small_definition()))
        .into();
    let BatchResult::Applied(outcome) = replica.append(1_000, &batch("s", epoch, 1, hunts)) else {
        panic!("its sequence is the next");
    };
    let rejected: Vec<_> = outcome
        .iter()
        .map(|outcome| match outcome {
            EventOutcome::Accepted { .. } => None,
            EventOutcome::Rejected(reason) => Some(reason),
            EventOutcome::LockedOut { .. } => Some(RejectReason::LockedOut),
        })
        .collect();
    assert_eq!(
        rejected,
        [
            None,
            None,
            Some(RejectReason::HuntsFull),
            Some(RejectReason::HuntExists)
        ]
    );
    assert_eq!(replica.machine.view().hunt_count(), 2);
}

#[test]
fn a_scoreboard_with_the_maximum_skip_is_empty() {
    let mut replica = Replica::new();
    let epoch = replica.epoch("s", "nonce");
    let events = vec![create("h", small_definition()), register("h", "ada")];
    replica.append(1, &batch("s", epoch, 1, events));
    let hunt = replica.machine.view().hunt("h").unwrap();
    assert!(hunt.scoreboard(u64::MAX, 1).rows.is_empty());
}
