use super::*;
use crate::partition::wall_clock_ms;
use crate::platform::OsPlatform;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: i64 = 86_400_000;
const WALL_MS: u64 = 10 * HOUR_MS;

fn new_clock() -> LogClock {
    LogClock::new(NodeId(1), Arc::new(OsPlatform::default()), None)
}

fn hear(clock: &LogClock, peer: u64, clock_unix_ms: i64) {
    let response = HelloResponse {
        clock_unix_ms,
        ..HelloResponse::default()
    };
    clock.observe(NodeId(peer), &response, clock.moment());
}

/// Returns the moment `at`, when the voters' clocks show `clocks_ms` and this node's `wall_ms`.
fn present(at: Instant, wall_ms: u64, clocks_ms: u64) -> Present {
    let wall_ms = wall_ms.cast_signed();
    Present {
        moment: Moment {
            at,
            wall_ms,
            step_ms: Some(0),
        },
        clocks_ms: Some(clocks_ms),
    }
}

#[test]
fn a_leaders_own_clock_moves_a_stamp_by_at_most_a_second() {
    let stamp = |wall_ms| present(Instant::now(), wall_ms, WALL_MS).reading(None);
    assert_eq!(stamp(WALL_MS + 5), WALL_MS + 5);
    assert_eq!(stamp(WALL_MS + HOUR_MS), WALL_MS + 1_000);
    assert_eq!(stamp(WALL_MS - HOUR_MS), WALL_MS - 1_000);
}

/// Returns the stamp of an entry `days` after the last one, when all clocks are right.
fn after(days: u64) -> Result<Stamp, TimeJump> {
    let (now, now_ms) = (Instant::now(), WALL_MS + days * 24 * HOUR_MS);
    let last = Some((WALL_MS, now));
    let time_ms = present(now, now_ms, now_ms).checked(last)?;
    Ok(Stamp::new(last, now, time_ms))
}

#[test]
fn a_large_time_step_is_reported_and_an_excessive_one_refused() {
    let stamp = |days: u64, from_ms| Stamp {
        time_ms: WALL_MS + days * 24 * HOUR_MS,
        from_ms,
    };
    assert_eq!(after(1), Ok(stamp(1, None)));
    assert_eq!(after(31), Ok(stamp(31, Some(WALL_MS))));
    assert_eq!(after(400), Ok(stamp(400, Some(WALL_MS))));
    let refused = after(401).expect_err("too far");
    assert_eq!(
        refused.to_string(),
        "the nodes' clocks say 1971-02-06T10:00:00Z, and the log's time is 1970-01-01T10:00:00Z"
    );
    // Before the log's first stamp, any time up to `LOG_TIME_MAX_MS` is accepted.
    let now = Instant::now();
    let checked = |last, now_ms| present(now, now_ms, now_ms).checked(last);
    assert_eq!(checked(None, WALL_MS), Ok(WALL_MS));
    let late_ms = limits::LOG_TIME_MAX_MS + 1;
    assert_eq!(
        checked(None, late_ms),
        Err(TimeJump {
            log_ms: 0,
            clock_ms: late_ms
        })
    );
    assert!(checked(Some((late_ms - 1, now)), late_ms).is_err());
    assert_eq!(checked(Some((late_ms, now)), late_ms + 1), Ok(late_ms + 1));
}

#[test]
fn an_accepted_time_takes_effect_once_its_entry_is_applied() {
    const LOG: PartitionId = PartitionId(0);
    const OTHER: PartitionId = PartitionId(1);
    let clock = new_clock();
    let log_ms = wall_clock_ms();
    clock.note_applied(LOG, log_ms as u64);
    clock.note_applied(OTHER, log_ms as u64);
    clock.set_voters([NodeId(7)].into());
    hear(&clock, 7, log_ms + 800 * DAY_MS);
    let present = clock.state.lock().present(BTreeSet::new);
    let until_ms = |days: i64| (log_ms + days * DAY_MS) as u64;
    assert!(clock.accept(LOG, present, until_ms(700)).is_err());
    let accepted = clock
        .accept(LOG, present, until_ms(801))
        .expect("the clocks are before it");
    assert!(
        clock.now_ms(LOG).is_err(),
        "its entry may never be committed"
    );
    clock.note_applied(LOG, accepted.time_ms);
    assert!(clock.now_ms(LOG).expect("no step") >= accepted.time_ms);
    assert!(clock.now_ms(OTHER).is_err(), "it was accepted for one log");
    assert_eq!(clock.too_far_ahead().map(|(id, _)| id), Some(OTHER));
    clock.forget_partition(OTHER);
    assert_eq!(clock.too_far_ahead(), None);
}

/// Time that passes without writes on a running node is not a jump.
#[test]
fn a_long_idle_period_is_not_a_time_jump() {
    let start = Instant::now();
    let (now, now_ms) = (
        start + Duration::from_hours(20_000),
        WALL_MS + 20_000 * HOUR_MS,
    );
    let stamp = present(now, now_ms, now_ms).checked(Some((WALL_MS, start)));
    assert_eq!(stamp, Ok(now_ms));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_asks_for_the_clocks_and_stamps_nothing_without_them() {
    const LOG: PartitionId = PartitionId(0);
    let clock = new_clock();
    clock.set_voters([1, 2, 3].map(NodeId).into());
    clock.note_applied(LOG, WALL_MS);
    let asked = tokio::time::Instant::now();
    assert!(clock.present(BTreeSet::new).await.is_none(), "I49");
    assert_eq!(asked.elapsed(), limits::HELLO_TIMEOUT);

    let probe = async {
        clock.until_wanted().await;
        hear(&clock, 2, wall_clock_ms());
    };
    let before_ms = wall_clock_ms().unsigned_abs();
    let (present, ()) = tokio::join!(clock.present(BTreeSet::new), probe);
    assert_eq!(asked.elapsed(), limits::HELLO_TIMEOUT);
    assert!(present.expect("known").reading(clock.last_of(LOG)) >= before_ms);
}

#[test]
fn a_log_that_is_ahead_goes_on_at_half_speed_until_the_clocks_reach_it() {
    const LOG: PartitionId = PartitionId(0);
    let (mut state, start) = (new_clock().state.into_inner(), Instant::now());
    state.advance(LOG, WALL_MS + 10_000, start);
    // Several entries in each millisecond must not round the progress away.
    for micros in (0..30_000_000).step_by(400) {
        let (now, elapsed_ms) = (start + Duration::from_micros(micros), micros / 1_000);
        let now_ms = WALL_MS + elapsed_ms;
        let stamp = present(now, now_ms, now_ms).reading(Some(state.last[&LOG]));
        assert_eq!(stamp, WALL_MS + elapsed_ms.max(10_000 + elapsed_ms / 2));
        state.advance(LOG, stamp, now);
    }
}

/// Returns the clock of a node of three, whose wall clock has just stepped forward by a day.
fn stepped_clock() -> LogClock {
    let clock = new_clock();
    let mut record = clock.record().expect("it is confirmed");
    record.time.wall_ms -= DAY_MS;
    clock.state.lock().own = OwnClock::Confirmed(record.time);
    clock.set_voters([1, 2, 3].map(NodeId).into());
    clock
}

#[test]
fn a_step_is_confirmed_by_a_peer_that_shows_the_new_time() {
    let clock = stepped_clock();
    hear(&clock, 2, wall_clock_ms() - DAY_MS);
    assert!(clock.step_ms() > DAY_MS - 1_000);
    hear(&clock, 3, wall_clock_ms());
    assert_eq!(clock.step_ms(), 0);
}

#[test]
fn an_operator_accepts_a_step_only_up_to_the_named_time() {
    let (clock, now_ms) = (stepped_clock(), wall_clock_ms().unsigned_abs());
    assert!(clock.accept_step(now_ms - HOUR_MS).is_err());
    assert_ne!(clock.step_ms(), 0);
    assert_eq!(clock.accept_step(now_ms + HOUR_MS), Ok(()));
    assert_eq!(clock.step_ms(), 0);
}
