//! Whichever way leadership moves, an unfit node is the last resort.

use huntlog_conditions::Condition;

use super::*;
use crate::cluster::{drain_partitions, transfer_leader};
use crate::partition::AdminError;

/// Lets `id` report that its disk hangs, and waits until the other nodes know.
async fn impair(nodes: &Nodes, id: NodeId) {
    let health = nodes.running[&id].context.health();
    health.warn(Condition::DiskHangs, "a test says so");
    let known = async {
        for other in nodes.running.keys() {
            while nodes.partition(*other).lead().fitness_of(id).can_lead {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, known).await.expect("a hello");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_a_drain_and_a_stop_pass_over_a_node_that_cannot_lead() {
    let mut nodes = Nodes::start(3).await;
    // Among equals, the highest id is chosen.
    let unfit = nodes.followers().into_iter().max().expect("two");
    impair(&nodes, unfit).await;
    for way in ["transfer", "drain", "stop"] {
        let leader = nodes.leader();
        let fit = nodes.followers().into_iter().find(|id| *id != unfit);
        let fit = fit.expect("two");
        let context = nodes.running[&leader].context.clone();
        let partition = nodes.partition(leader);
        match way {
            "transfer" => {
                let named = transfer_leader(&partition, context.peers(), Some(unfit)).await;
                assert!(
                    matches!(named, Err(AdminError::NoSuccessor(_))),
                    "{named:?}"
                );
                let moved = transfer_leader(&partition, context.peers(), None).await;
                moved.expect("handed over");
            }
            "drain" => {
                let drained = drain_partitions(context.partitions(), context.peers()).await;
                drained.expect("handed over");
                partition.lead().undrain();
            }
            _ => {
                drop((partition, context));
                nodes.stop(leader).await;
            }
        }
        nodes.ready(fit).await;
        nodes.write(opening(way)).await.expect("committed");
        assert_eq!(nodes.leader(), fit, "{way}");
    }
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_has_to_go_takes_an_unfit_successor_if_there_is_no_other() {
    let nodes = Nodes::start(2).await;
    let unfit = nodes.followers()[0];
    impair(&nodes, unfit).await;
    let leader = nodes.partition(nodes.leader());
    assert!(!leader.lead().is_fit_successor(unfit));
    assert_eq!(leader.lead().give_up().await.expect("handed over"), unfit);
    drop(leader);
    nodes.stop_all().await;
}
