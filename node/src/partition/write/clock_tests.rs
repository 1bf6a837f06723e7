use super::*;

const HOUR_MS: i64 = 3_600_000;

const WALL_MS: i64 = 10 * HOUR_MS;

/// Creates a state in which each peer's clock is the given number of milliseconds ahead of
/// [`WALL_MS`].
fn state(own_id: NodeId, ahead: &[(NodeId, i64)]) -> (State, Instant) {
    let now = Instant::now();
    let clock = |(id, ahead): &(NodeId, i64)| (*id, (WALL_MS + ahead, now));
    let state = State {
        partitions: BTreeSet::new(),
        voters: [1, 2, 3].map(NodeId).into(),
        own_id,
        clocks_ms: ahead.iter().map(clock).collect(),
        last: BTreeMap::new(),
    };
    (state, now)
}

#[test]
fn a_leader_an_hour_ahead_stamps_within_a_second_of_the_median() {
    let (state, now) = state(NodeId(1), &[(NodeId(2), -HOUR_MS), (NodeId(3), -HOUR_MS)]);
    let stamp = state.reading(None, now, WALL_MS);
    assert_eq!(stamp, 9 * HOUR_MS as u64 + 1_000);
}

#[test]
fn a_leader_an_hour_behind_does_not_freeze_time() {
    let (state, now) = state(NodeId(1), &[(NodeId(2), HOUR_MS), (NodeId(3), HOUR_MS)]);
    let stamp = state.reading(None, now, WALL_MS);
    assert_eq!(stamp, 11 * HOUR_MS as u64 - 1_000);
}

#[test]
fn one_skewed_peer_clock_has_no_effect() {
    let (state, now) = state(NodeId(1), &[(NodeId(2), HOUR_MS), (NodeId(3), 5)]);
    assert_eq!(state.reading(None, now, WALL_MS), 10 * HOUR_MS as u64);
}

#[test]
fn a_local_clock_jump_moves_a_stamp_by_at_most_a_second() {
    let (state, now) = state(NodeId(1), &[(NodeId(2), 0), (NodeId(3), 0)]);
    let later = now + Duration::from_millis(250);
    for jump in [HOUR_MS, -HOUR_MS] {
        let stamp = state.reading(None, later, WALL_MS + 250 + jump);
        let expected = WALL_MS + 250 + jump.clamp(-1_000, 1_000);
        assert_eq!(stamp, expected as u64);
    }
}

#[test]
fn without_a_clock_quorum_time_advances_by_the_elapsed_time() {
    let (state, now) = state(NodeId(1), &[]);
    let later = now + Duration::from_millis(250);
    assert_eq!(state.reading(Some((5_000, now)), later, WALL_MS), 5_250);
}

#[test]
fn stale_clock_readings_are_ignored() {
    let (state, now) = state(NodeId(1), &[(NodeId(2), -HOUR_MS), (NodeId(3), -HOUR_MS)]);
    let later = now + limits::CLOCK_FRESH + Duration::from_millis(1);
    assert_eq!(state.reading(Some((7, later)), later, WALL_MS), 7);
}

const DAY_MS: i64 = 24 * HOUR_MS;

/// Returns the stamp of an entry `days` after the last one, when all clocks are right.
fn after(days: i64) -> Result<Stamp, TimeJump> {
    let (state, now) = state(
        NodeId(1),
        &[(NodeId(2), days * DAY_MS), (NodeId(3), days * DAY_MS)],
    );
    let last = Some((WALL_MS as u64, now));
    let time_ms = state.checked(last, now, WALL_MS + days * DAY_MS)?;
    Ok(Stamp::new(last, now, time_ms))
}

#[test]
fn a_large_time_step_is_reported_and_an_excessive_one_refused() {
    let stamp = |days, from_ms| Stamp {
        time_ms: (WALL_MS + days * DAY_MS) as u64,
        from_ms,
    };
    let last = Some(WALL_MS as u64);
    assert_eq!(after(1), Ok(stamp(1, None)));
    assert_eq!(after(31), Ok(stamp(31, last)));
    assert_eq!(after(400), Ok(stamp(400, last)));
    let refused = after(401).expect_err("too far");
    assert_eq!(
        refused.to_string(),
        "the nodes' clocks say 1971-02-06T10:00:00Z, and the log's time is 1970-01-01T10:00:00Z"
    );
    // Before the log's first stamp, any time up to `LOG_TIME_MAX_MS` is accepted.
    let (mut state, now) = state(NodeId(1), &[(NodeId(2), 0), (NodeId(3), 0)]);
    assert_eq!(state.checked(None, now, WALL_MS), Ok(WALL_MS as u64));
    let late_ms = limits::LOG_TIME_MAX_MS + 1;
    state.voters = [NodeId(1)].into();
    let refused = state.checked(None, now, late_ms as i64);
    assert_eq!(
        refused,
        Err(TimeJump {
            log_ms: 0,
            clock_ms: late_ms
        })
    );
    let before = Some((late_ms - 1, now));
    assert!(state.checked(before, now, late_ms as i64).is_err());
    let beyond = Some((late_ms, now));
    assert_eq!(
        state.checked(beyond, now, late_ms as i64 + 1),
        Ok(late_ms + 1)
    );
}

#[test]
fn an_accepted_time_takes_effect_once_its_entry_is_applied() {
    const LOG: PartitionId = PartitionId(0);
    const OTHER: PartitionId = PartitionId(1);
    let clock = LogClock::new(NodeId(1));
    let log_ms = wall_clock_ms();
    clock.note_applied(LOG, log_ms as u64);
    clock.note_applied(OTHER, log_ms as u64);
    clock.set_voters([NodeId(7)].into());
    clock.observe(NodeId(7), log_ms + 800 * DAY_MS, Duration::ZERO);
    let until_ms = |days: i64| (log_ms + days * DAY_MS) as u64;
    assert!(clock.accept(LOG, until_ms(700)).is_err());
    let accepted = clock
        .accept(LOG, until_ms(801))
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
    let (mut state, now) = state(NodeId(1), &[]);
    state.voters = [NodeId(1)].into();
    let last = Some((WALL_MS as u64, now));
    let silence = limits::TIME_STEP_MAX * 2;
    let wall_ms = WALL_MS + whole_ms(silence);
    let stamp = state.checked(last, now + silence, wall_ms);
    assert_eq!(stamp, Ok(wall_ms as u64));
}

#[tokio::test(start_paused = true)]
async fn a_new_log_waits_for_the_clocks_of_others() {
    let clock = LogClock::new(NodeId(1));
    clock.set_voters([1, 2, 3].map(NodeId).into());
    let others = async {
        tokio::task::yield_now().await;
        clock.observe(NodeId(2), 5 * HOUR_MS, Duration::ZERO);
    };
    let asked = tokio::time::Instant::now();
    tokio::join!(clock.known(PartitionId(0)), others);
    assert_eq!(asked.elapsed(), Duration::ZERO);
    let first_ms = clock.now_ms(PartitionId(0)).expect("the first");
    assert!(
        first_ms < 6 * HOUR_MS as u64,
        "by the earlier of two clocks"
    );
    LogClock::new(NodeId(1)).known(PartitionId(0)).await;
    assert_eq!(asked.elapsed(), limits::HELLO_TIMEOUT);
}

#[test]
fn of_two_clocks_the_one_nearer_to_the_log_counts() {
    for error_ms in [-HOUR_MS, HOUR_MS] {
        let (state, now) = state(NodeId(1), &[(NodeId(2), error_ms)]);
        let after = |log_ms: i64| state.reading(Some((log_ms as u64 - 5_000, now)), now, WALL_MS);
        assert_eq!(after(WALL_MS), WALL_MS as u64);
        // This node's own clock is the wrong one.
        let right_ms = WALL_MS + error_ms;
        assert_eq!(after(right_ms).abs_diff(right_ms as u64), 1_000);
    }
}

#[test]
fn a_log_that_is_ahead_goes_on_at_half_speed_until_the_clocks_reach_it() {
    const LOG: PartitionId = PartitionId(0);
    let (mut state, start) = state(NodeId(1), &[]);
    state.voters = [NodeId(1)].into();
    state.advance(LOG, WALL_MS as u64 + 10_000, start);
    // Several entries in each millisecond must not round the progress away.
    for micros in (0..30_000_000).step_by(400) {
        let (now, elapsed_ms) = (start + Duration::from_micros(micros), micros / 1_000);
        let stamp = state.reading(Some(state.last[&LOG]), now, WALL_MS + elapsed_ms as i64);
        assert_eq!(
            stamp,
            WALL_MS as u64 + elapsed_ms.max(10_000 + elapsed_ms / 2)
        );
        state.advance(LOG, stamp, now);
    }
}

#[test]
fn an_idle_log_does_not_regain_its_lead_when_the_other_clocks_are_lost() {
    const LOG: PartitionId = PartitionId(0);
    let (mut state, start) = state(NodeId(1), &[(NodeId(2), 0)]);
    state.advance(LOG, WALL_MS as u64 + 9_000, start);
    let (now, wall_ms) = (start + Duration::from_secs(8), WALL_MS + 8_000);
    assert_eq!(state.review_lead(LOG, now, wall_ms), Some(5_000));
    state.clocks_ms.clear();
    let stamp = state.reading(Some(state.last[&LOG]), now, wall_ms);
    assert_eq!(stamp, wall_ms as u64 + 5_000);
}

#[test]
fn a_leader_whose_clock_creeps_ahead_of_the_only_other_does_not_take_the_log_along() {
    let (state, now) = state(NodeId(1), &[(NodeId(2), 0)]);
    let stamp = |log_ms, step: i64| state.reading(Some((log_ms, now)), now, WALL_MS + 500 * step);
    assert_eq!((1..=20).fold(WALL_MS as u64, stamp), WALL_MS as u64 + 1_000);
}
