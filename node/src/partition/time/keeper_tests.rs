use proptest::prelude::*;

use super::*;

const HOUR_MS: i64 = 3_600_000;
const BOOT_MS: i64 = 1_000 * HOUR_MS;
const RIGHT: Option<[i64; 2]> = Some([0, 0]);

/// Node 1 of a cluster, with the true time beside it. Times are given as their errors.
struct Node {
    keeper: Timekeeper,
    uptime_ms: i64,
    true_ms: i64,
    own_error_ms: i64,
}

impl Node {
    /// Returns a node that has just started, and believes a clock with this error.
    fn of(voters: u64, own_error_ms: i64) -> Self {
        let own = OwnClock::believing(BOOT_MS + own_error_ms);
        let mut node = Self {
            keeper: Timekeeper::new(NodeId(1), own),
            uptime_ms: 0,
            true_ms: BOOT_MS,
            own_error_ms,
        };
        let voters = (1..=voters).map(NodeId).collect();
        node.keeper.set_voters(voters, node.now());
        node
    }

    fn now(&self) -> HostTime {
        HostTime {
            uptime_ms: self.uptime_ms,
            wall_ms: self.true_ms + self.own_error_ms,
        }
    }

    fn wait(&mut self, time_ms: i64) {
        self.uptime_ms += time_ms;
        self.true_ms += time_ms;
    }

    fn hear(&mut self, peer: u64, error_ms: i64) {
        self.hear_report(peer, [error_ms; 2], None);
    }

    fn hear_report(&mut self, peer: u64, own: [i64; 2], agreed_ms: Option<i64>) {
        let [earliest_ms, latest_ms] = own.map(|error_ms| self.true_ms + error_ms);
        let report = ClockReport {
            own: Interval {
                earliest_ms,
                latest_ms,
            },
            agreed_ms: agreed_ms.map(|error_ms| self.true_ms + error_ms),
        };
        let now = self.now();
        self.keeper.observe_peer(NodeId(peer), report, now, now);
    }

    fn end_round(&mut self) {
        self.keeper.end_round(self.now(), self.now());
    }

    fn errors(&self) -> Option<[i64; 2]> {
        let present = self.keeper.present(self.now(), BTreeSet::new)?;
        Some([present.earliest_ms, present.latest_ms].map(|it| it - self.true_ms))
    }
}

#[test]
fn two_clocks_of_three_give_an_interval_unless_they_agree() {
    for (error_ms, of_two) in [
        (2_000, [0, 0]),
        (2_001, [0, 2_001]),
        (-HOUR_MS, [-HOUR_MS, 0]),
    ] {
        let mut node = Node::of(3, 0);
        assert_eq!(node.errors(), None);
        node.hear(2, error_ms);
        node.end_round();
        assert_eq!(node.errors(), Some(of_two));
        node.hear(3, 0);
        assert_eq!(node.errors(), RIGHT);
    }
}

#[test]
fn the_own_clock_gives_the_point_only_if_it_agrees_with_the_others() {
    for (own_error_ms, expected_ms) in [(900, 900), (-900, -900), (1_001, 0), (-HOUR_MS, 0)] {
        let mut node = Node::of(3, own_error_ms);
        node.hear(2, 0);
        node.hear(3, 0);
        assert_eq!(node.errors(), Some([expected_ms; 2]));
    }
}

#[test]
fn a_step_of_one_clock_leaves_a_point_and_a_step_of_two_does_not() {
    let mut node = Node::of(3, 0);
    node.own_error_ms = HOUR_MS;
    node.hear(2, 0);
    node.hear(3, 0);
    assert_eq!(node.errors(), RIGHT);
    node.hear_report(3, [0, HOUR_MS], None);
    assert_eq!(node.errors(), Some([0, HOUR_MS]));
}

#[test]
fn readings_from_before_the_machine_stood_still_do_not_outvote_its_step() {
    let mut node = Node::of(3, 0);
    node.hear(2, 0);
    node.hear(3, 0);
    node.end_round();
    node.true_ms += HOUR_MS;
    assert_eq!(node.errors(), Some([-HOUR_MS, 0]));
    assert!(!node.keeper.has_probed(node.now()));

    // One peer that shows the new time confirms the step.
    node.hear(2, 0);
    assert_eq!(node.errors(), RIGHT);
}

#[test]
fn a_restarted_node_takes_the_agreed_time_from_a_peer_once_it_has_asked_all() {
    for (own_error_ms, peer_error_ms) in [(0, 3_000), (-3_000, 0), (HOUR_MS, 0)] {
        let mut node = Node::of(3, own_error_ms);
        node.hear_report(2, [peer_error_ms; 2], Some(0));
        assert_ne!(node.errors(), RIGHT);
        node.end_round();
        assert_eq!(node.errors(), RIGHT);
    }
}

#[test]
fn a_quorum_overrules_the_time_that_a_peer_knows() {
    let mut node = Node::of(3, 0);
    node.hear_report(2, [-HOUR_MS; 2], Some(-HOUR_MS));
    node.hear(3, 0);
    node.end_round();
    assert_eq!(node.errors(), RIGHT);
}

#[test]
fn two_nodes_that_know_different_agreed_times_are_in_doubt() {
    let mut node = Node::of(3, 0);
    node.hear(2, 0);
    node.end_round();
    // This machine has stood still, and its clock has not been set since.
    node.true_ms += HOUR_MS;
    node.own_error_ms = -HOUR_MS;
    node.hear_report(2, [0, 0], Some(0));
    assert_eq!(node.errors(), Some([-HOUR_MS, 0]));
}

#[test]
fn a_lasting_step_does_not_take_the_time_along_while_a_voter_is_down() {
    for step_ms in [HOUR_MS, -HOUR_MS] {
        let mut node = Node::of(3, 0);
        node.hear(2, 0);
        node.own_error_ms = step_ms;
        for second in 0..200 {
            node.hear_report(2, [0, 0], Some(0));
            node.end_round();
            let latest_ms = if second < 180 { step_ms.max(0) } else { 0 };
            assert_eq!(node.errors(), Some([0, latest_ms]), "{second} s");
            node.wait(1_000);
        }
    }
}

#[test]
fn a_clock_that_creeps_ahead_of_the_only_other_does_not_take_the_time_along() {
    let mut node = Node::of(3, 0);
    for _ in 0..20 {
        node.hear(2, 0);
        node.end_round();
        let [earliest_ms, latest_ms] = node.errors().unwrap();
        assert!(earliest_ms == latest_ms && (0..=1_000).contains(&earliest_ms));
        node.own_error_ms += 500;
    }
}

#[test]
fn without_fresh_clocks_the_last_time_goes_on() {
    let mut node = Node::of(3, HOUR_MS);
    node.hear(2, 0);
    node.hear(3, 0);
    node.wait(HOUR_MS);
    node.end_round();
    assert_eq!(node.errors(), RIGHT);
}

#[test]
fn a_response_that_has_waited_through_a_pause_is_ignored() {
    let mut node = Node::of(3, 0);
    let asked = node.now();
    let report = node.keeper.report(asked);
    node.wait(HOUR_MS);
    for peer in [2, 3] {
        let now = node.now();
        node.keeper.observe_peer(NodeId(peer), report, asked, now);
    }
    assert_eq!(node.errors(), None);
}

#[test]
fn a_partitions_voters_stand_in_for_those_of_the_cluster() {
    for hears_wrong_clock in [false, true] {
        let mut node = Node::of(3, 0);
        if hears_wrong_clock {
            node.hear(2, -HOUR_MS);
        }
        node.hear(4, 0);
        assert_ne!(node.errors(), RIGHT);
        let voters = || [1, 4, 5].map(NodeId).into();
        let present = node.keeper.present(node.now(), voters);
        assert_eq!(present, Some(Interval::point(BOOT_MS)));
    }
}

#[test]
fn an_operator_ends_the_wait_for_a_step() {
    let mut node = Node::of(1, 0);
    node.true_ms += HOUR_MS;
    assert_eq!(node.errors(), Some([-HOUR_MS, 0]));
    node.keeper.accept(node.now());
    assert_eq!(node.errors(), RIGHT);
}

proptest! {
    /// Each step sets the error of the faulty nodes' clocks, and lets node 1 hear one peer.
    #[test]
    fn a_minority_of_wrong_clocks_never_misleads(
        voters in 3..=7_u64,
        is_own_faulty: bool,
        steps in prop::collection::vec((-3..=3_i64, 2..=7_u64, 0..12_i64), 1..60),
    ) {
        let mut node = Node::of(voters, 0);
        let first_faulty = if is_own_faulty { 1 } else { 2 };
        let faulty = first_faulty..first_faulty + (voters - 1) / 2;
        for (error_hours, peer, seconds) in steps {
            let error_of = |id| i64::from(faulty.contains(&id)) * error_hours * HOUR_MS;
            node.wait(1_000 * seconds);
            node.own_error_ms = error_of(1);
            node.hear(peer, error_of(peer));
            node.end_round();
            let [earliest_ms, latest_ms] = node.errors().unwrap_or_default();
            prop_assert!((earliest_ms..=latest_ms).contains(&0), "I49");
        }
        for peer in 2..=voters {
            node.hear(peer, i64::from(faulty.contains(&peer)) * HOUR_MS);
        }
        prop_assert_eq!(node.errors(), RIGHT);
    }
}
