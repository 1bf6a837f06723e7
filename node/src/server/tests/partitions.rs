//! Nodes with two partitions: trouble in one does not affect the other.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use huntlog_storage::NodeId;
use tokio::task::JoinSet;

use super::snapshots::purge;
use super::transfer::{Responses, produce};
use super::*;

/// Configures two partitions, whose leaders stay where a test puts them.
fn two_partitions(config: &mut Config) {
    config.cluster.partitions = 2;
    config.cluster.balance_after_seconds = 0;
}

const PARTITIONS: [u32; 2] = [0, 1];

impl Nodes {
    fn replica_of(&self, number: u32, id: NodeId) -> Arc<Partition> {
        let partitions = self.running[&id].cluster.partitions();
        partitions.get(PartitionId(number)).expect("it runs")
    }

    pub(super) async fn have_lead(&self, number: u32, to: NodeId) {
        let led = async {
            while !self.replica_of(number, to).raft().state().leads() {
                for id in self.running.keys() {
                    // A transfer is refused while the node does not lead, or during an
                    // election.
                    let lead = self.replica_of(number, *id);
                    let _ = lead.lead().transfer(&BTreeSet::from([to])).await;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let led = tokio::time::timeout(TIMEOUT, led).await;
        led.unwrap_or_else(|_| panic!("node {to} does not lead partition {number}"));
    }

    /// Waits until all nodes have applied the same entries and have the same digest.
    async fn agree_on(&self, number: u32) {
        let digests = || -> BTreeSet<_> {
            let replicas = self.running.keys().map(|id| self.replica_of(number, *id));
            let checks = replicas.map(|partition| partition.replica().digest_check());
            checks
                .map(|check| check.map(|check| (check.index, check.digest.0)))
                .collect()
        };
        let agreed = async {
            while digests().len() > 1 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let agreed = tokio::time::timeout(TIMEOUT, agreed).await;
        agreed.unwrap_or_else(|_| panic!("partition {number}: {:?}", digests()));
        assert!(
            digests().iter().all(Option::is_some),
            "something is applied"
        );
    }
}

/// Waits until `more` further appends are applied.
async fn goes_on(answers: &Responses, more: u64) {
    let before = answers.applied.load(Ordering::Relaxed);
    let going = async {
        while answers.applied.load(Ordering::Relaxed) < before + more {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let going = tokio::time::timeout(TIMEOUT, going).await;
    going.expect("appends go on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_partitions_progress_independently() {
    let mut nodes = Nodes::start_with(3, two_partitions).await;
    nodes.have_lead(0, NodeId(1)).await;
    nodes.have_lead(1, NodeId(2)).await;

    // Both partitions have a session of the same name, but the sessions are independent.
    let stop = Arc::<AtomicBool>::default();
    let answers = PARTITIONS.map(|_| Arc::<Responses>::default());
    let mut producers = JoinSet::new();
    for number in PARTITIONS {
        let replicas: Vec<_> = (1..=3)
            .map(|id| nodes.replica_of(number, NodeId(id)))
            .collect();
        let opened = replicas[number as usize].submit(opening("s"));
        let opened = opened.expect("it leads").await.expect("an answer");
        let CommandResult::SessionOpened { epoch, fresh, .. } = opened.expect("applied").result
        else {
            panic!("an opening is answered as such");
        };
        assert!(fresh, "partition {number} has its own sessions");
        let answers = answers[number as usize].clone();
        producers.spawn(produce(
            replicas,
            "s".to_owned(),
            epoch,
            answers,
            stop.clone(),
        ));
    }
    goes_on(&answers[0], 20).await;
    goes_on(&answers[1], 20).await;

    // Pause the appends of partition 0. Partition 1 must keep going.
    let leader = nodes.replica_of(0, NodeId(1));
    let held = leader.lead().hold_appends().await;
    let held = held.expect("what is in flight is applied");
    let applied = answers[0].applied.load(Ordering::Relaxed);
    goes_on(&answers[1], 20).await;
    // One more answer may have been on its way.
    assert!(answers[0].applied.load(Ordering::Relaxed) <= applied + 1);
    drop(held);
    goes_on(&answers[0], 20).await;

    // Node 2 is the leader of partition 1 and a follower in partition 0.
    nodes.stop(NodeId(2)).await;
    let term = nodes.replica_of(0, NodeId(1)).raft().state().vote;
    goes_on(&answers[0], 20).await;
    goes_on(&answers[1], 20).await;
    assert_eq!(nodes.replica_of(0, NodeId(1)).raft().state().vote, term);

    // Partition 0 takes a snapshot and purges its log, so node 2 needs the snapshot to catch up
    // in that partition.
    for id in [1, 3] {
        purge(&nodes, NodeId(id)).await;
    }
    goes_on(&answers[1], 20).await;
    nodes.start_node(NodeId(2), 3).await;
    nodes.ready(NodeId(2)).await;
    goes_on(&answers[0], 20).await;
    goes_on(&answers[1], 20).await;

    stop.store(true, Ordering::Relaxed);
    while let Some(ended) = producers.join_next().await {
        ended.expect("a producer ends by itself");
    }
    for number in PARTITIONS {
        nodes.agree_on(number).await;
    }
    assert!(
        nodes
            .replica_of(1, NodeId(2))
            .replica()
            .log()
            .last_purged()
            .is_none()
    );
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_removed_from_one_raft_group_keeps_running_for_the_other() {
    let mut nodes = Nodes::start_with(2, two_partitions).await;
    let (staying, leaving) = (NodeId(1), NodeId(2));
    nodes.have_lead(0, staying).await;
    nodes.have_lead(1, leaving).await;

    // Both nodes must keep running until partition 1 has transferred its leadership and removed the
    // leaving node.
    let changer = MemberChanger::new(nodes.running[&staying].cluster.clone());
    let first = nodes.partition(staying);
    let removing = tokio::spawn(async move { changer.remove(&first, leaving, false).await });
    let error = nodes.failure(leaving).await;
    assert!(matches!(error, NodeError::Removed(_)), "{error}");
    let second = nodes.replica_of(1, staying);
    assert!(
        second
            .raft()
            .state()
            .committed_members()
            .has_removed(leaving)
    );
    removing.abort();

    nodes.stop(leaving).await;
    let opened = second.submit(opening("s")).expect("it leads");
    opened.await.expect("an answer").expect("it is applied");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_exits_only_when_its_last_partition_diverges() {
    let mut nodes = Nodes::start_with(3, two_partitions).await;
    let wrong = NodeId(3);
    nodes.have_lead(0, NodeId(1)).await;
    nodes.have_lead(1, wrong).await;
    nodes.partition(wrong).replica().replace_machine(diverged);
    let partitions = nodes.running[&wrong].cluster.partitions().clone();
    let quarantined = partitions.until_quarantined(PartitionId(0));
    tokio::time::timeout(TIMEOUT, quarantined)
        .await
        .expect("it is noticed");

    for (number, leader) in [(0, NodeId(1)), (1, wrong)] {
        let opened = nodes
            .replica_of(number, leader)
            .submit(opening("s"))
            .expect("it leads");
        opened.await.expect("an answer").expect("it is applied");
    }
    nodes.have_lead(1, NodeId(2)).await;
    nodes
        .replica_of(1, wrong)
        .replica()
        .replace_machine(diverged);
    let error = nodes.failure(wrong).await;
    assert!(error.is_of_one_replica(), "{error}");
    nodes.stop_all().await;
}
