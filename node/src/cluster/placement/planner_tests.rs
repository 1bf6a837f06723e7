use std::time::Duration;

use huntlog_ids::Pool;
use huntlog_raft::Assignment;
use proptest::prelude::*;

use super::*;

/// A cluster whose moves finish whenever it is told so.
struct Model {
    table: Table,
    facts: Facts,
}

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
                ..Assignment::default()
            };
            (NodeId(id), row)
        };
        let rows: BTreeMap<_, _> = (1..).zip(zones).map(row).collect();
        let facts = Facts {
            standings: rows.keys().map(|id| (*id, Standing::Ready)).collect(),
            holders: BTreeMap::new(),
            layout,
        };
        let table = Table {
            replicas: 3,
            heal_after: Duration::ZERO,
            rows,
        };
        let mut model = Self { table, facts };
        model.finish_moves();
        model
    }

    fn finish_moves(&mut self) {
        let all = (0..self.facts.layout.total()).map(PartitionId);
        self.facts.holders = all.map(|id| (id, self.table.hosts(id))).collect();
    }

    fn plan(&mut self) -> Vec<Decision> {
        plan(&mut self.table, &self.facts)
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
        self.facts.standings.insert(NodeId(node), standing);
    }

    fn counts(&self) -> Vec<usize> {
        self.table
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
        Standing::Unready,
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
fn a_move_to_a_node_that_fails_is_given_up() {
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
    model.table.row_mut(NodeId(1)).leaving = true;
    model.plan();
    model.facts.holders = [(PartitionId(0), [1, 2, 3, 4].map(NodeId).into())].into();
    model.set(4, Standing::Missing);
    assert_eq!(model.settle(), [Reason::Retarget]);
    assert_eq!(model.counts(), [0, 1, 1, 0, 1]);
}

#[test]
fn a_dead_voter_is_replaced_while_a_move_waits_for_it() {
    let mut model = Model::new(&[""; 5], Layout::new(1));
    // Node 3 has yet to be demoted in favour of node 4, and node 5 is to replace node 1.
    model.facts.holders = [(PartitionId(0), [1, 2, 3, 4].map(NodeId).into())].into();
    for (from, to) in [(3, 4), (1, 5)] {
        model.table.row_mut(NodeId(from)).partitions.clear();
        model.table.row_mut(NodeId(to)).partitions = [PartitionId(0)].into();
    }
    model.table.row_mut(NodeId(1)).leaving = true;
    model.set(4, Standing::Dead);
    assert_eq!(model.settle(), [Reason::Retarget]);
    assert_eq!(model.counts(), [0, 1, 1, 0, 1]);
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
        model.table.row_mut(NodeId(id)).pools = vec!["gps".to_owned()];
    }
    model.settle();
    assert_eq!(model.counts(), [2, 2, 2, 4, 4, 4]);
    assert_eq!(
        model.table.hosts(PartitionId(5)),
        [4, 5, 6].map(NodeId).into()
    );
    model.set(6, Standing::Dead);
    model.settle();
    assert_eq!(
        model.table.hosts(PartitionId(5)).len(),
        3,
        "the number comes first"
    );
}

proptest! {
    /// I28.
    #[test]
    fn moves_cease_with_zones_spread_and_counts_even(
        zones in prop::collection::vec(prop::sample::select(&["", "a", "b", "c"][..]), 5..10),
        partitions in 1..20_u32,
        replicas in prop::sample::select(&[3_u32, 5][..]),
        gone in 1..=5_u64,
        is_dead: bool,
    ) {
        let mut model = Model::new(&zones, Layout::new(partitions));
        model.table.replicas = replicas;
        model.settle();
        prop_assume!(zones.len() > replicas as usize);
        match is_dead {
            true => model.set(gone, Standing::Dead),
            false => model.table.row_mut(NodeId(gone)).leaving = true,
        }
        model.settle();
        let mut rows = model.table.rows.clone();
        prop_assert!(rows.remove(&NodeId(gone)).expect("a member").partitions.is_empty());
        let zone_of = |id: &NodeId| match rows[id].zone.as_str() {
            "" => id.to_string(),
            zone => zone.to_owned(),
        };
        let available = BTreeSet::from_iter(rows.keys().map(zone_of)).len();
        for hosts in model.facts.holders.values() {
            prop_assert_eq!(hosts.len(), replicas as usize);
            prop_assert_eq!(BTreeSet::from_iter(hosts.iter().map(zone_of)).len(), available.min(hosts.len()));
        }
        for (one, other) in rows.values().flat_map(|one| rows.values().map(move |other| (one, other))) {
            prop_assert!(one.zone != other.zone || one.partitions.len() <= other.partitions.len() + 1);
        }
    }
}
