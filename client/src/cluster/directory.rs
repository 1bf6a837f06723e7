//! Selection of the node to talk to, based on the configured and discovered nodes, the known
//! leader, and recent failures. There is no clock here: the caller passes the current time.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::limits;

#[derive(Debug)]
struct Node {
    address: Arc<str>,
    /// Whether the node is one of the endpoints that the user gave. These are never
    /// removed.
    given: bool,
    /// Consecutive failures.
    strikes: u32,
    /// The time until which the node is avoided, if another can be tried.
    suspect_until: Duration,
    /// Whether the node belongs to another cluster, according to its last response.
    foreign: bool,
    /// Raised to replace the connections that have been made so far.
    generation: u64,
    /// The earliest time for the next [`Directory::redial`].
    redial_at: Duration,
}

/// The nodes to prefer for one partition.
#[derive(Debug, Default)]
struct Preference {
    leader: Option<Arc<str>>,
    /// The node to try first when no leader is known.
    next: Option<Arc<str>>,
    /// The highest (term, node id) that has been reported as the leader's.
    leadership: (u64, u64),
    /// The nodes that have a replica, once the watch has reported them; empty if all have.
    replicas: Option<Vec<Arc<str>>>,
}

#[derive(Debug)]
pub(crate) struct Directory {
    /// All known nodes. Learned nodes are ordered by when a member list last included them,
    /// oldest first.
    nodes: Vec<Node>,
    partitions: BTreeMap<u32, Preference>,
    follow_leader: bool,
}

impl Directory {
    pub(crate) fn new(addresses: Vec<Arc<str>>, follow_leader: bool) -> Self {
        let mut directory = Self {
            nodes: Vec::new(),
            partitions: BTreeMap::new(),
            follow_leader,
        };
        for address in addresses {
            let index = directory.add(&address);
            directory.nodes[index].given = true;
        }
        directory
    }

    /// Returns the index of a node, which is added if it was not known.
    fn add(&mut self, address: &str) -> usize {
        if let Some(index) = self.find(address) {
            return index;
        }
        let learned = |node: &Node| !node.given;
        if self.nodes.iter().filter(|node| learned(node)).count() >= limits::LEARNED_NODES
            && let Some(longest_unnamed) = self.nodes.iter().position(learned)
        {
            self.nodes.remove(longest_unnamed);
        }
        self.nodes.push(Node {
            address: address.into(),
            given: false,
            strikes: 0,
            suspect_until: Duration::ZERO,
            foreign: false,
            generation: 0,
            redial_at: Duration::ZERO,
        });
        self.nodes.len() - 1
    }

    fn find(&self, address: &str) -> Option<usize> {
        self.nodes.iter().position(|node| &*node.address == address)
    }

    fn preference(&mut self, partition: u32) -> &mut Preference {
        self.partitions.entry(partition).or_default()
    }

    pub(crate) fn leader(&self, partition: u32) -> Option<Arc<str>> {
        self.partitions.get(&partition)?.leader.clone()
    }

    /// Returns whether `address` is known to lead both `partition` and a lower one.
    pub(crate) fn also_leads_lower(&self, partition: u32, address: &str) -> bool {
        let leads = |it: &Preference| it.leader.as_deref() == Some(address);
        self.partitions.get(&partition).is_some_and(leads)
            && self.partitions.range(..partition).any(|(_, it)| leads(it))
    }

    /// Records a reported leader's (term, node id), and compares it with the highest before.
    pub(crate) fn note_leadership(&mut self, partition: u32, leadership: (u64, u64)) -> Ordering {
        let known = &mut self.preference(partition).leadership;
        let order = leadership.cmp(known);
        *known = leadership.max(*known);
        order
    }

    pub(crate) fn note_replicas(&mut self, partition: u32, replicas: Vec<Arc<str>>) {
        self.preference(partition).replicas = Some(replicas);
    }

    /// Returns whether the watch has reported a partition.
    pub(crate) fn is_reported(&self, partition: u32) -> bool {
        self.partitions
            .get(&partition)
            .is_some_and(|it| it.replicas.is_some())
    }

    /// Chooses the node to try. Prefers the known leader, then the replicas, then the other nodes,
    /// each in turn, and skips nodes that are suspect after a failure. If all are suspect, returns the
    /// node that is cleared first.
    pub(crate) fn choose(&mut self, partition: u32, now: Duration) -> Arc<str> {
        let next = self.preference(partition).next.clone();
        let next = next.and_then(|next| self.find(&next)).unwrap_or(0);
        let leader = self.leader(partition).and_then(|leader| self.find(&leader));
        let in_turn = (0..self.nodes.len()).map(|step| (next + step) % self.nodes.len());
        let replicas = self.partitions[&partition]
            .replicas
            .as_deref()
            .unwrap_or_default();
        let has_replica = |index: &usize| replicas.contains(&self.nodes[*index].address);
        let index = leader
            .into_iter()
            .chain(in_turn.clone().filter(has_replica))
            .chain(in_turn.clone())
            .find(|index| self.nodes[*index].suspect_until <= now)
            .or_else(|| in_turn.min_by_key(|index| self.nodes[*index].suspect_until))
            .expect("a client has at least one endpoint");
        Arc::clone(&self.nodes[index].address)
    }

    /// Records that a node could not be reached, or that its connection broke.
    pub(crate) fn failed(&mut self, address: &str, now: Duration) {
        if let Some(index) = self.find(address) {
            let (min, max) = limits::SUSPECT;
            let node = &mut self.nodes[index];
            let suspicion = min.saturating_mul(1 << node.strikes.min(16)).min(max);
            node.strikes += 1;
            node.suspect_until = node.suspect_until.max(now + suspicion);
        }
        self.pass_over_everywhere(address);
    }

    /// Records that a node belongs to another cluster.
    pub(crate) fn note_foreign(&mut self, address: &str, now: Duration) {
        if let Some(index) = self.find(address) {
            self.nodes[index].foreign = true;
            self.nodes[index].suspect_until = now + limits::FOREIGN;
        }
        self.reconnect(address);
        self.pass_over_everywhere(address);
    }

    /// Makes the next call to `address` resolve the name and connect again.
    pub(crate) fn reconnect(&mut self, address: &str) {
        if let Some(index) = self.find(address) {
            self.nodes[index].generation += 1;
        }
    }

    /// Replaces the connections to an endpoint whose node cannot serve. It may be a load balancer,
    /// which then chooses another node.
    pub(crate) fn redial(&mut self, address: &str, now: Duration) {
        if let Some(index) = self.find(address)
            && self.nodes[index].given
            && self.nodes[index].redial_at <= now
        {
            self.nodes[index].redial_at = now + limits::REDIAL_INTERVAL;
            self.reconnect(address);
        }
    }

    pub(crate) fn generation(&self, address: &str) -> u64 {
        self.find(address)
            .map_or(0, |index| self.nodes[index].generation)
    }

    /// Returns the nodes that belong to another cluster, and whether all known nodes do.
    pub(crate) fn foreigners(&self) -> (Vec<Arc<str>>, bool) {
        let foreign: Vec<_> = self
            .nodes
            .iter()
            .filter(|node| node.foreign)
            .map(|node| Arc::clone(&node.address))
            .collect();
        let all = foreign.len() == self.nodes.len();
        (foreign, all)
    }

    /// Moves on to the next node, and stops treating `address` as the leader.
    pub(crate) fn pass_over(&mut self, partition: u32, address: &str) {
        self.preference(partition)
            .leader
            .take_if(|leader| **leader == *address);
        if let Some(index) = self.find(address) {
            let next = Arc::clone(&self.nodes[(index + 1) % self.nodes.len()].address);
            self.preference(partition).next = Some(next);
        }
    }

    /// Moves on from a node that cannot serve the partition. If that is the supposed leader, the
    /// turn passes on from the node that named it, which could otherwise name it again for ever.
    pub(crate) fn refused(&mut self, partition: u32, address: &str) {
        let first = Arc::clone(&self.nodes[0].address);
        let preference = self.preference(partition);
        if preference.leader.take_if(|it| **it == *address).is_some() {
            let next = preference.next.clone().unwrap_or(first);
            self.pass_over(partition, &next);
            if self.preference(partition).next.as_deref() != Some(address) {
                return;
            }
        }
        self.pass_over(partition, address);
    }

    fn pass_over_everywhere(&mut self, address: &str) {
        let partitions: Vec<u32> = self.partitions.keys().copied().collect();
        for partition in partitions {
            self.pass_over(partition, address);
        }
    }

    pub(crate) fn succeeded(&mut self, address: &str) {
        if let Some(index) = self.find(address) {
            self.nodes[index].strikes = 0;
            self.nodes[index].suspect_until = Duration::ZERO;
            self.nodes[index].foreign = false;
        }
    }

    /// Records the leader that a node names, unless that leader has just failed. The client
    /// can notice the failure before the other nodes do, because its connections break.
    pub(crate) fn note_leader(&mut self, partition: u32, address: &str, now: Duration) {
        if !self.follow_leader || address.is_empty() {
            return;
        }
        let index = self.add(address);
        if self.nodes[index].suspect_until <= now {
            self.preference(partition).leader = Some(Arc::clone(&self.nodes[index].address));
        }
    }

    /// Records the member list that a node reports. If that node `leads` and is in touch with a
    /// quorum, the list is authoritative, and learned nodes missing from it are removed. Any
    /// other node's list may be stale, so unlisted nodes stay until they are evicted to make
    /// room.
    pub(crate) fn learn_members(&mut self, members: &[String], leads: bool) {
        if !self.follow_leader {
            return;
        }
        let is_named = |node: &Node| members.iter().any(|member| **member == *node.address);
        if leads {
            self.nodes.retain(|node| node.given || is_named(node));
        }
        // Move the listed nodes to the end, because `add` evicts the first learned node. The
        // sort is stable, so each group keeps its order.
        self.nodes.sort_by_key(is_named);
        for address in members {
            self.add(address);
        }
    }

    pub(crate) fn knows(&self, address: &str) -> bool {
        self.find(address).is_some()
    }

    pub(crate) fn addresses(&self) -> Vec<Arc<str>> {
        self.nodes
            .iter()
            .map(|node| Arc::clone(&node.address))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn directory(follow: bool) -> Directory {
        Directory::new(vec!["a:1".into(), "b:1".into(), "c:1".into()], follow)
    }

    #[test]
    fn only_a_leaders_first_partition_has_no_lower_one() {
        let mut nodes = directory(true);
        for (partition, leader) in (0..).zip(["b:1", "a:1", "a:1", "b:1"]) {
            nodes.note_leader(partition, leader, MS);
        }
        let found = [1, 2, 3].map(|partition| nodes.also_leads_lower(partition, "a:1"));
        assert_eq!(found, [false, true, false]);
    }

    #[test]
    fn a_known_leader_comes_first_until_it_fails() {
        let mut nodes = directory(true);
        assert_eq!(&*nodes.choose(0, MS), "a:1");
        nodes.note_leader(0, "c:1", MS);
        assert_eq!(&*nodes.choose(0, MS), "c:1");
        nodes.failed("c:1", MS);
        assert_eq!(&*nodes.choose(0, MS), "a:1");
        // A follower that has not noticed yet still names the dead leader.
        nodes.note_leader(0, "c:1", 2 * MS);
        assert_eq!(&*nodes.choose(0, 2 * MS), "a:1");
        nodes.note_leader(0, "c:1", 300 * MS);
        assert_eq!(&*nodes.choose(0, 300 * MS), "c:1");
    }

    #[test]
    fn nodes_without_a_leader_are_tried_in_turn() {
        let mut nodes = directory(true);
        nodes.pass_over(0, "a:1");
        assert_eq!(&*nodes.choose(0, MS), "b:1");
        nodes.pass_over(0, "b:1");
        nodes.failed("c:1", MS);
        assert_eq!(&*nodes.choose(0, MS), "a:1");
    }

    /// Two nodes are cut off from the third: an old leader, and a follower that still names it.
    #[test]
    fn a_follower_that_names_a_refusing_leader_does_not_hide_the_other_nodes() {
        for (follower, leader) in [("b:1", "a:1"), ("a:1", "b:1"), ("a:1", "c:1")] {
            let mut nodes = directory(true);
            let mut tried = Vec::new();
            while let node = nodes.choose(0, MS)
                && [follower, leader].contains(&&*node)
            {
                assert!(tried.len() < 3, "{tried:?}");
                match *node == *follower {
                    true => nodes.note_leader(0, leader, MS),
                    false => nodes.refused(0, leader),
                }
                tried.push(node);
            }
        }
    }

    #[test]
    fn replicas_are_tried_in_turn_and_other_nodes_once_they_fail() {
        let mut nodes = directory(true);
        nodes.note_replicas(1, vec!["b:1".into(), "c:1".into()]);
        for replica in ["b:1", "c:1", "b:1"] {
            assert_eq!(&*nodes.choose(1, MS), replica);
            nodes.pass_over(1, replica);
        }
        nodes.failed("b:1", MS);
        nodes.failed("c:1", MS);
        assert_eq!(&*nodes.choose(1, MS), "a:1");
    }

    #[test]
    fn if_all_nodes_fail_the_earliest_failure_is_retried_first() {
        let mut nodes = directory(true);
        nodes.failed("b:1", MS);
        nodes.failed("c:1", 2 * MS);
        nodes.failed("a:1", 3 * MS);
        assert_eq!(&*nodes.choose(0, 4 * MS), "b:1");
    }

    #[test]
    fn a_failing_node_is_preferred_to_one_of_another_cluster() {
        let mut nodes = directory(true);
        nodes.note_foreign("a:1", MS);
        assert_eq!(&*nodes.choose(0, 2 * MS), "b:1");
        // A failure of the foreign node does not shorten the time it is avoided.
        nodes.failed("a:1", 2 * MS);
        for dead in ["b:1", "c:1"] {
            for _ in 0..9 {
                nodes.failed(dead, 3 * MS);
            }
        }
        assert_ne!(&*nodes.choose(0, 4 * MS), "a:1");
        nodes.note_leader(0, "a:1", 4 * MS);
        assert_ne!(&*nodes.choose(0, 4 * MS), "a:1");
        assert_eq!(nodes.foreigners(), (vec!["a:1".into()], false));
        nodes.succeeded("a:1");
        assert_eq!(nodes.foreigners(), (Vec::new(), false));
    }

    fn named<const N: usize>(members: [&str; N]) -> Vec<String> {
        members.map(str::to_owned).to_vec()
    }

    /// A stale member list does not make the client forget the current members, even if they
    /// have all been down for a while. Node `a` missed the replacement of the other members,
    /// and still lists the old ones.
    #[test]
    fn a_stale_member_list_does_not_evict_current_members() {
        let mut nodes = Directory::new(vec!["a:1".into()], true);
        nodes.learn_members(&named(["a:1", "d:1", "e:1"]), true);
        for _ in 0..20 {
            for dead in ["d:1", "e:1"] {
                nodes.failed(dead, MS);
            }
        }
        nodes.learn_members(&named(["a:1", "b:1", "c:1"]), false);
        for dead in ["a:1", "b:1", "c:1"] {
            nodes.failed(dead, limits::SUSPECT.1 * 2);
        }
        assert_eq!(&*nodes.choose(0, limits::SUSPECT.1 * 2), "d:1");
        assert!(nodes.knows("e:1"));
    }

    #[test]
    fn learned_nodes_are_limited_and_the_most_recent_are_kept() {
        let given = (0..2 * limits::LEARNED_NODES).map(|n| format!("a{n}:1").into());
        let mut nodes = Directory::new(given.collect(), true);
        for round in 0..2 * limits::LEARNED_NODES {
            let members = [0, 1, 2].map(|n| format!("m{}:1", round + n));
            nodes.learn_members(&members, false);
            // A node that was away still names the first members.
            nodes.learn_members(&named(["m0:1", "m1:1"]), false);
            assert!(nodes.addresses().len() <= 3 * limits::LEARNED_NODES);
            assert!(members.iter().all(|member| nodes.knows(member)));
            assert!(nodes.knows("a0:1") && nodes.knows("m0:1"));
        }
    }

    #[test]
    fn evicting_a_learned_node_does_not_disturb_the_rotation() {
        let mut nodes = Directory::new(vec!["a:1".into()], true);
        for n in 0..limits::LEARNED_NODES {
            nodes.note_leader(0, &format!("m{n}:1"), MS);
        }
        nodes.pass_over(0, "m4:1");
        let leader = format!("m{}:1", limits::LEARNED_NODES - 1);
        nodes.failed(&leader, MS);
        nodes.pass_over(0, "m4:1");
        assert_eq!(&*nodes.choose(0, MS), "m5:1");
        nodes.note_leader(0, "new:1", MS);
        assert!(!nodes.knows("m0:1"));
        nodes.note_foreign("new:1", MS);
        nodes.pass_over(0, "m4:1");
        assert_eq!(&*nodes.choose(0, MS), "m5:1");
    }

    #[test]
    fn learned_members_change_and_configured_endpoints_stay() {
        let mut nodes = directory(true);
        nodes.note_leader(0, "d:1", MS);
        nodes.learn_members(&named(["c:1", "d:1", "e:1"]), true);
        let known: Vec<String> = nodes.addresses().iter().map(ToString::to_string).collect();
        assert_eq!(known, ["a:1", "b:1", "c:1", "d:1", "e:1"]);
        assert_eq!(&*nodes.choose(0, MS), "d:1", "the leader stays the leader");
        nodes.failed("d:1", MS);
        nodes.learn_members(&named(["c:1", "e:1"]), true);
        assert!(!nodes.knows("d:1"), "it was not given, nor is it a member");
        assert_eq!(&*nodes.choose(0, MS), "e:1", "it goes on with the next one");
        for dead in ["a:1", "b:1", "c:1"] {
            nodes.failed(dead, MS);
        }
        assert_eq!(&*nodes.choose(0, 2 * MS), "e:1");
        let mut pinned = Directory::new(vec!["a:1".into()], false);
        pinned.learn_members(&named(["b:1"]), true);
        assert_eq!(pinned.addresses().len(), 1);
    }

    #[test]
    fn a_pinned_directory_ignores_hints() {
        let mut nodes = Directory::new(vec!["a:1".into()], false);
        nodes.note_leader(0, "b:1", MS);
        nodes.failed("a:1", MS);
        assert_eq!(&*nodes.choose(0, MS), "a:1");
        assert_eq!(nodes.addresses().len(), 1);
    }
}
