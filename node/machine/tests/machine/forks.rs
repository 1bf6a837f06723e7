//! Forks: the epochs of an earlier cluster are refused with its cut, and new ones exceed them (I24).

use huntlog_machine::{
    BatchResult, CommandResult, Cut, Fork, LATEST_LEVEL, Machine, Refusal, SessionRefusal,
    encode_backup_time, encode_fork, encode_raise_level, encode_reopen_session,
};

use crate::support::{Replica, batch, create, custom, small_definition};

/// Ends the log as a restore does, and returns the cut.
pub(crate) fn fork(replica: &mut Replica, parent: &str, token_floor: u64) -> Cut {
    let cut = Cut {
        log_index: replica.log.len() as u64 - 1,
        offset: replica.machine.view().end_offset(),
    };
    replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    let fork = Fork {
        parent_cluster_id: parent.into(),
        cut,
        token_floor,
    };
    replica.apply(0, &[encode_fork(&fork)]);
    cut
}

pub(crate) fn through_a_snapshot(replica: &mut Replica) {
    let mut snapshot = Vec::new();
    replica.machine.view().write_to(&mut snapshot).unwrap();
    let limits = replica.machine.view().limits().clone();
    replica.machine = Machine::restore(snapshot.as_slice(), limits).unwrap();
}

#[test]
fn an_old_epoch_is_refused_with_the_first_cut_after_it() {
    let mut replica = Replica::new();
    replica.blank();
    let first = replica.epoch("s", "first");
    replica.append(
        1,
        &batch("s", first, 1, vec![create("h", small_definition())]),
    );
    let first_cut = fork(&mut replica, "a", 1_000);
    let second = replica.epoch("s", "second");
    assert!(second > 1_000);
    let applied = replica.append(2, &batch("s", second, 2, vec![custom("h", b"x")]));
    assert!(matches!(applied, BatchResult::Applied(_)), "{applied:?}");
    let second_cut = fork(&mut replica, "b", 2_000);
    through_a_snapshot(&mut replica);

    // The session `lost` was opened after the cut.
    for (session, epoch, cut) in [
        ("s", first, first_cut),
        ("lost", 999, first_cut),
        ("s", second, second_cut),
    ] {
        let refused = replica.append(3, &batch(session, epoch, 3, vec![custom("h", b"y")]));
        assert!(matches!(refused, BatchResult::Refused(Refusal::Forked(it)) if it.cut == cut));
        let reopened = replica.apply(3, &[encode_reopen_session(session, b"third", epoch)]);
        assert!(matches!(
            reopened.results[..],
            [CommandResult::SessionRefused(SessionRefusal::Forked(it))] if it.cut == cut
        ));
    }
    let view = replica.machine.view();
    assert_eq!(view.end_offset(), 2);
    assert_eq!(
        ["a", "b", "c"].map(|id| view.cut_of(id)),
        [Some(first_cut), Some(second_cut), None]
    );
    assert!(matches!(
        replica.open(4, "s", "third"),
        CommandResult::SessionOpened {
            epoch: 2_001..,
            last_sequence: 2,
            fresh: false,
            rejected: None
        }
    ));
}

#[test]
fn the_time_of_the_last_backup_is_kept_until_it_is_forgotten() {
    let mut replica = Replica::new();
    replica.apply(1, &[encode_raise_level(LATEST_LEVEL)]);
    for (is_forgotten, expected) in [(false, Some(7)), (true, None)] {
        replica.apply(7, &[encode_backup_time(is_forgotten)]);
        through_a_snapshot(&mut replica);
        assert_eq!(replica.machine.view().backup_time_ms(), expected);
    }
}
