use proptest::prelude::*;

use super::*;

const HOUR_MS: i64 = 3_600_000;
const START_MS: i64 = 1_000 * HOUR_MS;

/// Node 1 of a cluster, which has just started, with the true time beside it.
struct Node {
    clocks: VoterClocks,
    at: Instant,
    true_ms: i64,
    own_error_ms: i64,
    is_credible: bool,
}

impl Node {
    fn of(voters: u64) -> Self {
        let mut clocks = VoterClocks::new(NodeId(1));
        clocks.voters = (1..=voters).map(NodeId).collect();
        Self {
            clocks,
            at: Instant::now(),
            true_ms: START_MS,
            own_error_ms: 0,
            is_credible: true,
        }
    }

    fn now(&self) -> Moment {
        Moment {
            at: self.at,
            wall_ms: self.true_ms + self.own_error_ms,
            step_ms: self.is_credible.then_some(0),
        }
    }

    fn wait(&mut self, time: Duration) {
        self.at += time;
        self.true_ms += whole_ms(time);
    }

    fn hear(&mut self, peer: u64, error_ms: i64) {
        self.hear_agreed(peer, error_ms, None);
    }

    fn hear_agreed(&mut self, peer: u64, error_ms: i64, agreed_error_ms: Option<i64>) {
        let response = HelloResponse {
            clock_unix_ms: self.true_ms + error_ms,
            agreed_unix_ms: agreed_error_ms.map(|error_ms| self.true_ms + error_ms),
            ..HelloResponse::default()
        };
        (self.clocks).observe(NodeId(peer), &response, self.now(), self.now());
    }

    /// Returns the error of the clocks' time, if that time is known.
    fn error_ms(&mut self) -> Option<i64> {
        Some(self.clocks.read(self.now(), BTreeSet::new)? - self.true_ms)
    }
}

#[test]
fn the_time_is_unknown_until_a_quorum_agrees() {
    for (error_ms, alone) in [
        (2_000, Some(0)),
        (2_001, None),
        (-2_001, None),
        (-HOUR_MS, None),
    ] {
        let mut node = Node::of(3);
        node.clocks.note_stamp(START_MS.unsigned_abs() - 7_200_000);
        assert_eq!(node.error_ms(), None);
        node.hear(2, error_ms);
        assert_eq!(node.error_ms(), alone);
        node.hear(3, 0);
        assert_eq!(node.error_ms(), Some(0));
    }
}

#[test]
fn a_restarted_node_takes_the_time_from_a_peer_once_it_has_asked_all() {
    for (own_error_ms, peer_error_ms) in [(0, 3_000), (-3_000, 0), (HOUR_MS, 0)] {
        let mut node = Node::of(3);
        node.own_error_ms = own_error_ms;
        node.hear_agreed(2, peer_error_ms, Some(0));
        assert_eq!(node.error_ms(), None);
        node.clocks.probed = Some(node.now());
        assert_eq!(node.error_ms(), Some(0));
    }
}

#[test]
fn a_quorum_overrules_the_time_that_a_peer_knows() {
    let mut node = Node::of(3);
    node.hear_agreed(2, -HOUR_MS, Some(-HOUR_MS));
    node.hear(3, 0);
    node.clocks.probed = Some(node.now());
    assert_eq!(node.error_ms(), Some(0));
}

#[test]
fn a_node_whose_clock_is_not_credible_only_takes_the_time_over() {
    let mut node = Node::of(3);
    node.is_credible = false;
    node.hear(2, 0);
    node.hear(3, 0);
    node.clocks.probed = Some(node.now());
    assert_eq!(node.error_ms(), None);
    node.hear_agreed(3, 0, Some(0));
    assert_eq!(node.error_ms(), Some(0));
}

#[test]
fn clocks_that_their_own_nodes_doubt_count_only_if_they_agree_with_this_one() {
    for (error_ms, expected) in [(1_000, Some(1_000)), (1_001, None), (HOUR_MS, None)] {
        let mut node = Node::of(3);
        let response = HelloResponse {
            clock_unix_ms: START_MS + error_ms,
            is_clock_in_doubt: true,
            ..HelloResponse::default()
        };
        for peer in [2, 3] {
            (node.clocks).observe(NodeId(peer), &response, node.now(), node.now());
        }
        assert_eq!(node.error_ms(), expected);
    }
}

#[test]
fn of_two_voters_the_clock_nearer_to_the_log_counts() {
    for error_ms in [-HOUR_MS, HOUR_MS] {
        let mut node = Node::of(2);
        node.clocks.note_stamp(START_MS.unsigned_abs() - 5_000);
        node.hear(2, error_ms);
        assert_eq!(node.error_ms(), Some(0));
    }
}

#[test]
fn without_fresh_clocks_the_agreed_time_goes_on() {
    let mut node = Node::of(3);
    node.own_error_ms = HOUR_MS;
    node.hear(2, 0);
    node.hear(3, 0);
    assert_eq!(node.error_ms(), Some(0));
    assert_eq!(node.clocks.own_lead_ms(node.now()), HOUR_MS);
    node.wait(limits::CLOCK_FRESH + Duration::from_millis(1));
    assert_eq!(node.clocks.own_lead_ms(node.now()), 0);
    assert_eq!(node.error_ms(), Some(0));
}

#[test]
fn readings_do_not_outlast_a_suspension() {
    let mut node = Node::of(3);
    node.hear(2, 0);
    assert_eq!(node.error_ms(), Some(0));
    node.true_ms += HOUR_MS;
    assert_eq!(node.error_ms(), None);
    node.hear(2, 0);
    assert_eq!(node.error_ms(), Some(0));
}

#[test]
fn after_a_step_of_the_own_clock_two_clocks_decide_only_once_the_third_was_asked() {
    for was_suspended in [false, true] {
        let mut node = Node::of(3);
        node.hear(2, 0);
        assert_eq!(node.error_ms(), Some(0));
        // Both cases look the same: this node's clock has jumped, and that of node 2 has not.
        if was_suspended {
            node.true_ms += HOUR_MS;
            node.hear(2, -HOUR_MS);
            assert_eq!(node.error_ms(), None);
            node.hear(3, 0);
        } else {
            node.own_error_ms = HOUR_MS;
            node.hear(2, 0);
            assert_eq!(node.error_ms(), None);
            node.clocks.probed = Some(node.now());
        }
        assert_eq!(node.error_ms(), Some(0));
    }
}

#[test]
fn a_response_that_has_waited_through_a_pause_is_ignored() {
    let mut node = Node::of(3);
    let asked = node.now();
    node.wait(Duration::from_hours(1));
    let response = HelloResponse {
        clock_unix_ms: START_MS,
        ..HelloResponse::default()
    };
    for peer in [2, 3] {
        (node.clocks).observe(NodeId(peer), &response, asked, node.now());
    }
    assert_eq!(node.error_ms(), None);
}

#[test]
fn a_partitions_voters_stand_in_for_those_of_the_cluster() {
    for hears_wrong_clock in [false, true] {
        let mut node = Node::of(3);
        if hears_wrong_clock {
            node.hear(2, -HOUR_MS);
        }
        node.hear(4, 0);
        assert_eq!(node.error_ms(), None);
        let voters = || [1, 4, 5].map(NodeId).into();
        assert_eq!(node.clocks.read(node.now(), voters), Some(START_MS));
    }
}

#[test]
fn a_clock_that_creeps_ahead_of_the_only_other_does_not_take_the_time_along() {
    let mut node = Node::of(3);
    for _ in 0..20 {
        node.hear(2, 0);
        assert_eq!(node.error_ms(), Some(0));
        node.own_error_ms += 500;
    }
}

proptest! {
    /// Each step sets the error of the faulty nodes' clocks, and lets node 1 hear one peer.
    #[test]
    fn a_minority_of_wrong_clocks_never_misleads(
        voters in 3..=7_u64,
        is_own_faulty: bool,
        steps in prop::collection::vec((-3..=3_i64, 2..=7_u64, 0..12_u64), 1..40),
    ) {
        let mut node = Node::of(voters);
        let first_faulty = if is_own_faulty { 1 } else { 2 };
        let faulty = first_faulty..first_faulty + (voters - 1) / 2;
        for (error_hours, peer, seconds) in steps {
            let error_of = |id| i64::from(faulty.contains(&id)) * error_hours * HOUR_MS;
            node.wait(Duration::from_secs(seconds));
            node.own_error_ms = error_of(1);
            node.hear(peer, error_of(peer));
            node.clocks.probed = Some(node.now());
            prop_assert_eq!(node.error_ms().unwrap_or(0), 0, "I49");
        }
    }
}
