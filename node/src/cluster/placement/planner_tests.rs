use std::collections::BTreeMap;
use std::time::Duration;

use huntlog_ids::Layout;
use huntlog_proto::peer;
use huntlog_proto::v1::PlacementState::{self, Blocked, Done, Working};
use huntlog_raft::Assignment;
use proptest::prelude::*;

use super::super::survey::{Node, State};
use super::*;
use crate::cluster::roster::table::Table;

const GIB: u64 = 1 << 30;

/// A cluster whose moves finish whenever it is told so.
struct Model(Survey);

impl Model {
    /// Starts with all partitions on the first three nodes, of which there is one for each zone.
    fn new(zones: &[&str], layout: Layout) -> Self {
        let row = |(id, zone): (u64, &&str)| {
            let row = Assignment {
                partitions: (0..layout.total())
                    .filter(|_| id <= 3)
                    .map(PartitionId)
                    .collect(),
                zone: (*zone).to_owned(),
                retention: Some(peer::Retention::default()),
                ..Assignment::default()
            };
            (NodeId(id), row)
        };
        let rows: BTreeMap<_, _> = (1..).zip(zones).map(row).collect();
        let history = |partition| peer::History {
            partition,
            stored_offset: Some(0),
            ..peer::History::default()
        };
        let replica = |partition| peer::StoredReplica {
            partition,
            ..peer::StoredReplica::default()
        };
        let node = Node {
            responds: true,
            disk: Some(peer::DiskReport {
                free_bytes: 100 * GIB,
                replicas: (0..layout.total()).map(replica).collect(),
            }),
            histories: Some((0..layout.total()).map(history).collect()),
            ..Node::default()
        };
        let mut model = Self(Survey {
            nodes: rows.keys().map(|id| (*id, node.clone())).collect(),
            table: Table {
                replicas: 3,
                heal_after: Duration::from_secs(600),
                rows,
            },
            layout,
            voters: BTreeMap::new(),
        });
        model.finish_moves();
        model
    }

    fn finish_moves(&mut self) {
        let all = self.0.partitions();
        self.0.voters = all.map(|id| (id, self.0.table.hosts(id))).collect();
    }

    fn plan(&mut self) -> Vec<Decision> {
        let decisions = self.0.plan();
        let mut further = self.0.plan();
        further.truncate(8);
        assert_eq!(further, [], "the decisions do not cease");
        decisions
    }

    /// Returns why an old voter of `partition` cannot go, although it waits for no other node.
    fn stuck_voter(&self, partition: PartitionId) -> Option<String> {
        let (hosts, voters) = (self.0.table.hosts(partition), self.0.voters_of(partition));
        let is_ready = |id: &NodeId| voters.contains(id) && self.0.nodes[id].responds;
        if !self.0.has_quorum(partition) || !hosts.iter().all(is_ready) {
            return None;
        }
        let responds = |id: &&NodeId| self.0.nodes[id].responds;
        let mut outgoing = voters.difference(&hosts).filter(responds);
        outgoing.find_map(|id| self.0.demotion_obstacle(partition, *id))
    }

    /// Plans and moves until nothing is left, and returns the reasons.
    fn settle(&mut self) -> Vec<Reason> {
        let mut reasons = Vec::new();
        for _ in 0..500 {
            let decisions = self.plan();
            if decisions.is_empty() {
                return reasons;
            }
            reasons.extend(decisions.iter().map(|it| it.reason));
            self.finish_moves();
        }
        panic!("the moves do not cease");
    }

    fn set(&mut self, node: u64, standing: Standing) {
        let cause = format!("node {node} is {standing:?}");
        self.node(node).state = State { standing, cause };
        self.node(node).responds = standing < Standing::Silent;
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.0.nodes.get_mut(&NodeId(id)).expect("a member")
    }

    fn row(&mut self, id: u64) -> &mut Assignment {
        self.0.table.row_mut(NodeId(id))
    }

    fn retain(&mut self, id: u64, max_age_seconds: u64, max_bytes: u64) {
        self.row(id).retention = Some(peer::Retention {
            max_age_seconds,
            max_bytes,
        });
    }

    fn history(&mut self, id: u64, partition: usize) -> &mut peer::History {
        &mut self.node(id).histories.as_mut().expect("reported")[partition]
    }

    fn disk(&mut self, id: u64) -> &mut peer::DiskReport {
        self.node(id).disk.as_mut().expect("measured")
    }

    fn stall(&mut self, id: u64, partition: u32) {
        let state = State {
            standing: Standing::Dead,
            cause: "a link is cut".to_owned(),
        };
        self.node(id).stalls.insert(PartitionId(partition), state);
    }

    fn hosts(&self, partition: u32) -> Vec<u64> {
        let hosts = self.0.table.hosts(PartitionId(partition));
        hosts.iter().map(|id| id.0).collect()
    }

    #[track_caller]
    fn assert_outlook(&self, partition: u32, state: PlacementState, cause: &str) {
        let (found, obstacle) = self.0.outlook(PartitionId(partition));
        let obstacle = obstacle.unwrap_or_default();
        assert!(
            found == state && obstacle.contains(cause),
            "{found:?}: {obstacle}"
        );
    }

    fn counts(&self) -> Vec<usize> {
        self.0
            .table
            .rows
            .values()
            .map(|row| row.partitions.len())
            .collect()
    }
}

#[test]
fn three_new_nodes_get_half_of_the_replicas_one_copy_at_a_time() {
    let mut model = Model::new(&[""; 6], Layout::new(12));
    assert_eq!(model.plan().len(), 3);
    assert_eq!(model.plan(), []);
    model.finish_moves();
    assert_eq!(model.settle().len(), 15);
    assert_eq!(model.counts(), [6; 6]);
}

#[test]
fn only_the_healing_delay_moves_the_replicas_of_a_silent_node() {
    let mut model = Model::new(&[""; 4], Layout::new(4));
    model.settle();
    for standing in [
        Standing::Starting,
        Standing::Full,
        Standing::Silent,
        Standing::Missing,
    ] {
        model.set(2, standing);
        assert_eq!(model.settle(), [], "{standing:?}");
    }
    model.set(2, Standing::Dead);
    assert_eq!(model.settle(), [Reason::Heal; 3]);
    assert_eq!(model.counts(), [4, 0, 4, 4]);
    model.set(3, Standing::Dead);
    assert_eq!(model.settle(), [], "no node is left to take them");
}

#[test]
fn a_move_is_abandoned_if_its_target_fails() {
    for (standing, is_given_up) in [
        (Standing::Silent, false),
        (Standing::Missing, true),
        (Standing::Full, true),
    ] {
        let mut model = Model::new(&[""; 4], Layout::new(4));
        model.plan();
        model.set(4, standing);
        model.plan();
        assert_eq!(model.counts() == [4, 4, 4, 0], is_given_up, "{standing:?}");
    }
}

#[test]
fn a_move_whose_target_fails_after_its_promotion_goes_to_another_node() {
    let mut model = Model::new(&[""; 5], Layout::new(1));
    model.row(1).leaving = true;
    model.plan();
    model.0.voters = [(PartitionId(0), [1, 2, 3, 4].map(NodeId).into())].into();
    model.set(4, Standing::Missing);
    assert_eq!(model.settle(), [Reason::Retarget]);
    assert_eq!(model.counts(), [0, 1, 1, 0, 1]);
}

#[test]
fn a_dead_voter_is_replaced_while_a_move_waits_for_it() {
    let mut model = Model::new(&[""; 5], Layout::new(1));
    // Node 3 has yet to be demoted in favour of node 4, and node 5 is to replace node 1.
    model.0.voters = [(PartitionId(0), [1, 2, 3, 4].map(NodeId).into())].into();
    for (from, to) in [(3, 4), (1, 5)] {
        model.row(from).partitions.clear();
        model.row(to).partitions = [PartitionId(0)].into();
    }
    model.row(1).leaving = true;
    model.set(4, Standing::Dead);
    assert_eq!(model.settle(), [Reason::Retarget]);
    assert_eq!(model.counts(), [0, 1, 1, 0, 1]);
}

#[test]
fn a_move_is_not_turned_to_a_dead_voter_whose_retention_its_target_lacks() {
    let mut model = Model::new(&[""; 4], Layout::new(1));
    model.retain(2, 0, GIB);
    model.retain(4, 0, GIB);
    model.row(2).leaving = true;
    model.set(3, Standing::Dead);
    model.plan();
    assert_eq!(model.hosts(0), [1, 3, 4]);
}

#[test]
fn an_old_voter_moves_again_if_its_successor_is_replaced_by_a_shorter_retention() {
    let mut model = Model::new(&[""; 6], Layout::new(1));
    for id in [2, 3, 4] {
        model.retain(id, 0, GIB);
    }
    // Node 5 has taken the place of node 1, and node 4 that of node 3. Both old nodes still vote.
    model.row(1).leaving = true;
    model.row(5).partitions = std::mem::take(&mut model.row(1).partitions);
    model.row(4).partitions = std::mem::take(&mut model.row(3).partitions);
    let voters = (1..=5).map(NodeId).collect();
    model.0.voters.insert(PartitionId(0), voters);
    model.set(5, Standing::Silent);
    assert_eq!(model.plan(), []);
    model.set(5, Standing::Dead);
    model.plan();
    assert!(model.hosts(0).contains(&6), "{:?}", model.hosts(0));
}

#[test]
fn a_restart_does_not_cost_an_old_voter_the_history_that_it_alone_has() {
    let mut model = Model::new(&[""; 4], Layout::new(1));
    model.retain(2, 0, GIB);
    model.retain(3, 0, GIB);
    model.row(4).partitions = std::mem::take(&mut model.row(1).partitions);
    for (standing, stays) in [(Standing::Silent, true), (Standing::Missing, false)] {
        model.set(1, standing);
        let obstacle = model.0.demotion_obstacle(PartitionId(0), NodeId(1));
        assert_eq!(obstacle.is_some(), stays, "{standing:?}");
    }
}

#[test]
fn fewer_replicas_move_to_a_new_node_if_no_old_one_has_the_history_of_another() {
    let mut model = Model::new(&[""; 4], Layout::new(1));
    for id in 1..=3 {
        model.retain(id, 10 - id, id * GIB);
    }
    model.0.table.replicas = 2;
    model.row(1).leaving = true;
    model.settle();
    assert!(matches!(model.hosts(0)[..], [2 | 3, 4]));
}

#[test]
fn dedicated_nodes_get_their_pool_and_nothing_else() {
    let pools = vec![Pool {
        name: "gps".to_owned(),
        first: 2,
        count: 4,
    }];
    let mut model = Model::new(&[""; 6], Layout { original: 2, pools });
    for id in 4..=6 {
        model.row(id).pools = vec!["gps".to_owned()];
    }
    model.settle();
    assert_eq!(model.counts(), [2, 2, 2, 4, 4, 4]);
    assert_eq!(
        model.0.table.hosts(PartitionId(5)),
        [4, 5, 6].map(NodeId).into()
    );
    model.set(6, Standing::Dead);
    assert_eq!(model.settle(), [Reason::Heal; 4]);
    assert_eq!(model.counts()[3..], [4, 4, 0], "general nodes only fill up");
    model.set(6, Standing::Ready);
    assert_eq!(model.settle(), [Reason::Pool; 4]);
}

#[test]
fn a_shorter_retention_blocks_a_pools_first_move_but_not_a_return() {
    let pools = vec![Pool {
        name: "gps".to_owned(),
        first: 1,
        count: 1,
    }];
    let mut model = Model::new(&[""; 6], Layout { original: 1, pools });
    let retain = |model: &mut Model, seconds| (4..=6).for_each(|id| model.retain(id, seconds, 0));
    for id in 4..=6 {
        model.row(id).pools = vec!["gps".to_owned()];
    }
    retain(&mut model, 60);
    assert_eq!(model.settle(), []);
    retain(&mut model, 0);
    model.settle();

    retain(&mut model, 60);
    model.set(6, Standing::Dead);
    assert_eq!(model.settle(), [Reason::Heal]);
    model.set(6, Standing::Ready);
    // A node without a dormant replica is new to the partition.
    assert_eq!(model.settle(), []);
    model.assert_outlook(1, Blocked, "less history");
    model.disk(6).replicas[1].log_bytes = 1;
    model.retain(6, 59, 0);
    model.assert_outlook(1, Blocked, "less history");
    model.retain(6, 60, 0);
    assert_eq!(model.settle(), [Reason::Pool]);
    assert_eq!(model.hosts(1), [4, 5, 6]);
}

#[test]
fn a_dedicated_node_hosts_a_foreign_replica_only_temporarily_to_heal() {
    let mut model = Model::new(&[""; 4], Layout::new(1));
    model.row(4).pools = vec!["gps".to_owned()];
    model.row(3).leaving = true;
    assert_eq!(model.settle(), []);
    model.assert_outlook(0, Blocked, "no other node");
    model.row(3).leaving = false;
    model.set(3, Standing::Dead);
    assert_eq!(model.settle(), [Reason::Heal]);
    model.set(3, Standing::Ready);
    assert_eq!(model.settle(), [Reason::Pool]);
}

#[test]
fn a_replica_moves_only_to_a_node_with_equal_or_longer_retention() {
    for (age, bytes, moves) in [
        (60, 100, true),
        (0, 0, true),
        (59, 0, false),
        (0, 99, false),
    ] {
        let mut model = Model::new(&[""; 4], Layout::new(1));
        model.retain(3, 60, 100);
        model.retain(4, age, bytes);
        model.set(3, Standing::Dead);
        assert_eq!(model.settle().len(), usize::from(moves), "{age} {bytes}");
        if !moves {
            model.assert_outlook(0, Blocked, "less history");
        }
    }
}

#[test]
fn a_move_is_undone_if_its_copy_lacks_history_that_no_retention_has_deleted() {
    for is_trimmed in [false, true] {
        let mut model = Model::new(&[""; 4], Layout::new(1));
        model.row(3).leaving = true;
        model.plan();
        model.history(4, 0).stored_offset = Some(7);
        model.history(4, 0).is_trimmed = is_trimmed;
        model.plan();
        assert_eq!(model.hosts(0) == [1, 2, 4], is_trimmed);
        assert_eq!(
            model.0.progress(),
            if is_trimmed { Working } else { Blocked }
        );
    }
}

#[test]
fn the_longest_history_is_the_source_and_stays_if_it_cannot_lead() {
    let mut model = Model::new(&[""; 4], Layout::new(2));
    for id in [1, 2] {
        model.retain(id, 60, 0);
        model.history(id, 1).stored_offset = Some(7);
        model.history(id, 1).is_trimmed = true;
    }
    assert_eq!(model.0.source(PartitionId(1), NodeId(1)), NodeId(3));
    model.row(3).leaving = true;
    model.set(3, Standing::Drained);
    model.settle();
    model.assert_outlook(1, Blocked, "only node 3 has the history");
}

#[test]
fn fewer_replicas_keep_the_longest_retention() {
    let mut model = Model::new(&[""; 5], Layout::new(4));
    model.0.table.replicas = 5;
    model.settle();
    for id in 1..=4 {
        model.retain(id, 60, 0);
    }
    model.0.table.replicas = 3;
    model.settle();
    assert_eq!(model.counts(), [2, 2, 2, 2, 4]);
}

#[test]
fn a_copy_starts_only_if_it_fits_and_stops_when_space_runs_out() {
    let mut model = Model::new(&[""; 4], Layout::new(2));
    model.disk(1).replicas[1].log_bytes = 4 * GIB;
    model.disk(4).free_bytes = 6 * GIB - 1;
    model.set(3, Standing::Dead);
    model.settle();
    model.assert_outlook(1, Blocked, "the disk of node 4");

    model.disk(4).free_bytes = 6 * GIB;
    model.plan();
    model.disk(4).free_bytes = 4 * GIB;
    model.disk(4).replicas[1].log_bytes = 2 * GIB;
    assert_eq!(model.plan(), [], "the copy's own bytes do not stop it");
    model.disk(4).free_bytes = 3 * GIB;
    model.plan();
    assert_eq!(model.hosts(1), [1, 2, 3]);
}

#[test]
fn a_dormant_replicas_snapshot_makes_no_room_for_entries() {
    let mut model = Model::new(&[""; 4], Layout::new(2));
    model.disk(1).replicas[1].log_bytes = 4 * GIB;
    model.disk(4).replicas[1].snapshot_bytes = GIB;
    assert_eq!(model.0.copy_bytes(PartitionId(1), NodeId(4)), Some(5 * GIB));
}

#[test]
fn a_finished_copy_reserves_space_until_it_is_measured() {
    let mut model = Model::new(&[""; 4], Layout::new(3));
    for partition in [1, 2] {
        model.disk(1).replicas[partition].log_bytes = 4 * GIB;
        model.disk(4).replicas[partition].is_dormant = true;
    }
    model.disk(4).free_bytes = 10 * GIB;
    model.set(3, Standing::Dead);
    model.settle();
    assert_eq!(model.counts()[3], 2);
}

#[test]
fn a_stalled_voter_is_healed_and_a_stalled_move_retargeted_or_reported() {
    let mut model = Model::new(&[""; 5], Layout::new(2));
    for id in [4, 5] {
        // Keeps the balance out of this.
        model.row(id).pools = vec!["gps".to_owned()];
    }
    model.stall(3, 1);
    for (target, next) in [(4, 5), (5, 5)] {
        model.plan();
        model.assert_outlook(1, Working, "");
        model.stall(target, 1);
        model.plan();
        assert_eq!(model.hosts(1), [1, 2, next]);
    }
    model.assert_outlook(1, Blocked, "a link is cut");
    assert_eq!(model.hosts(0), [1, 2, 3]);
}

#[test]
fn a_stalled_balancing_move_stays_and_is_reported() {
    let mut model = Model::new(&[""; 6], Layout::new(2));
    model.row(6).pools = vec!["gps".to_owned()];
    model.plan();
    let (target, hosts) = (model.hosts(1)[2], model.hosts(1));
    assert!(target > 3);
    model.stall(target, 1);
    assert_eq!((model.plan(), model.hosts(1)), (vec![], hosts));
    model.assert_outlook(1, Blocked, "a link is cut");
}

#[test]
fn a_running_copy_is_not_shown_as_blocked_by_a_second_failure() {
    let mut model = Model::new(&[""; 6], Layout::new(1));
    model.0.table.replicas = 5;
    model.settle();
    model.set(1, Standing::Dead);
    model.set(2, Standing::Dead);
    model.plan();
    assert_eq!(model.0.outlook(PartitionId(0)), (Working, None));
}

#[test]
fn a_leader_gives_up_history_only_if_the_planner_misses_its_node_too() {
    let mut model = Model::new(&[""; 4], Layout::new(2));
    model.history(4, 1).stored_offset = Some(7);
    model.set(3, Standing::Dead);
    model.settle();
    let (id, voters) = (PartitionId(1), [1, 2, 3].map(NodeId).into());
    let obstacle = |survey: Survey| {
        survey
            .for_leader(id, &voters)
            .promotion_obstacle(id, NodeId(4))
    };
    assert!(obstacle(model.0.clone()).is_some());
    model.stall(3, 0);
    assert_eq!(obstacle(model.0.clone()), None);
}

#[test]
fn a_removal_waits_for_a_better_node_that_is_starting_and_healing_does_not() {
    for (standing, hosts) in [(Standing::Ready, [1, 2, 3]), (Standing::Dead, [1, 2, 4])] {
        let mut model = Model::new(&["a", "b", "c", "a", "c"], Layout::new(1));
        model.set(5, Standing::Starting);
        model.row(3).leaving = standing == Standing::Ready;
        model.set(3, standing);
        model.plan();
        assert_eq!(model.hosts(0), hosts);
        assert_eq!(model.0.progress(), Working);
    }
}

#[test]
fn a_successor_gets_every_replica_once() {
    let mut model = Model::new(&[""; 6], Layout::new(10));
    model.set(6, Standing::Missing);
    model.settle();
    let replicas = model.row(3).partitions.clone();
    (model.row(3).leaving, model.row(3).successor) = (true, Some(NodeId(6)));
    model.set(6, Standing::Ready);
    assert_eq!(model.settle(), [Reason::Leave; 6]);
    assert_eq!(model.row(6).partitions, replicas);
}

#[test]
fn a_leaving_node_takes_a_replica_to_heal() {
    let mut model = Model::new(&[""; 4], Layout::new(1));
    model.row(4).leaving = true;
    model.set(1, Standing::Dead);
    assert_eq!(model.settle(), [Reason::Heal]);
    assert_eq!(model.hosts(0), [2, 3, 4]);
}

#[test]
fn an_impossible_balance_is_only_a_warning() {
    let mut model = Model::new(&[""; 4], Layout::new(4));
    model.retain(4, 60, 0);
    assert_eq!(model.settle(), []);
    assert_eq!(model.0.progress(), Done);
    assert!(model.0.warnings()[0].contains("unevenly"));
}

#[test]
fn only_a_majority_in_one_zone_is_a_warning() {
    for (zones, warns) in [
        (["a", "b", "c", "a", "b"], false),
        (["a", "b", "c", "a", "a"], true),
    ] {
        let mut model = Model::new(&zones, Layout::new(2));
        model.0.table.replicas = 5;
        model.settle();
        assert_eq!(model.0.warnings().len(), usize::from(warns));
    }
}

proptest! {
    // A case takes a tenth of a second in a debug build, and each run draws new ones.
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// I28.
    #[test]
    fn moves_converge_with_zones_spread_and_counts_even(
        zones in prop::collection::vec(prop::sample::select(&["", "a", "b", "c"][..]), 5..10),
        partitions in 1..20_u32,
        replicas in prop::sample::select(&[3_u32, 5][..]),
        gone in 1..=5_u64,
        is_dead: bool,
    ) {
        let mut model = Model::new(&zones, Layout::new(partitions));
        model.0.table.replicas = replicas;
        model.settle();
        prop_assume!(zones.len() > replicas as usize);
        match is_dead {
            true => model.set(gone, Standing::Dead),
            false => model.row(gone).leaving = true,
        }
        model.settle();
        let mut rows = model.0.table.rows.clone();
        prop_assert!(rows.remove(&NodeId(gone)).expect("a member").partitions.is_empty());
        let zone_of = |id: &NodeId| match rows[id].zone.as_str() {
            "" => id.to_string(),
            zone => zone.to_owned(),
        };
        let available = BTreeSet::from_iter(rows.keys().map(zone_of)).len();
        for hosts in model.0.voters.values() {
            prop_assert_eq!(hosts.len(), replicas as usize);
            prop_assert_eq!(BTreeSet::from_iter(hosts.iter().map(zone_of)).len(), available.min(hosts.len()));
        }
        for (one, other) in rows.values().flat_map(|one| rows.values().map(move |other| (one, other))) {
            prop_assert!(one.zone != other.zone || one.partitions.len() <= other.partitions.len() + 1);
        }
    }
}

/// Returns the state of a node: its standing, whether it responds although it is stalled, whether it
/// is leaving, its retention in seconds and GiB, and the start of its history.
fn any_node() -> impl Strategy<Value = (Standing, bool, bool, (u64, u64), u64)> {
    use Standing::{Dead, Drained, Full, Missing, Ready, Silent, Stalled, Starting};
    let troubled = vec![
        Starting, Drained, Full, Silent, Stalled, Missing, Dead, Dead,
    ];
    let standing = prop_oneof![2 => Just(Ready), 1 => prop::sample::select(troubled)];
    let (is_leaving, retention) = (prop::bool::weighted(0.25), (0..2_u64, 0..3_u64));
    (standing, any::<bool>(), is_leaving, retention, 0..2_u64)
}

proptest! {
    /// I28: a move would never finish if the planner undid its own decisions, or forgot an old voter
    /// that has to stay.
    #[test]
    fn decisions_cease_whatever_goes_wrong_during_a_move(
        nodes in prop::collection::vec(any_node(), 6),
        zones in prop::collection::vec(prop::sample::select(&["", "", "a", "b"][..]), 6),
        moves in 0..=2_u64,
        promotions in 0..=2_u64,
        replicas in prop::sample::select(&[1, 2, 3, 3, 3, 4][..]),
    ) {
        let mut model = Model::new(&zones, Layout::new(2));
        for id in 1..=moves {
            model.row(id + 3).partitions = std::mem::take(&mut model.row(id).partitions);
        }
        for voters in model.0.voters.values_mut() {
            voters.extend((1..=moves.min(promotions)).map(|id| NodeId(id + 3)));
        }
        model.0.table.replicas = replicas;
        for (id, (standing, responds, is_leaving, retention, offset)) in (1..).zip(nodes) {
            model.set(id, standing);
            if matches!(standing, Standing::Stalled | Standing::Dead) {
                model.node(id).responds = responds;
            }
            model.row(id).leaving = is_leaving;
            model.retain(id, retention.0, retention.1 * GIB);
            model.history(id, 1).stored_offset = Some(offset);
        }
        model.plan();
        for partition in model.0.partitions() {
            prop_assert_eq!(model.stuck_voter(partition), None);
        }
        model.settle();
    }
}
