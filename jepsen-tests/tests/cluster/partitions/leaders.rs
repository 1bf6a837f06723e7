//! Leaders are spread over the nodes, and even out after a death or a drain.

use std::collections::BTreeSet;

use huntlog_jepsen::Cluster;

use super::{ROUNDS, SESSIONS, check_load, start_three, with_4_and_12};
use crate::support::{Load, ask, client_of, get, run, start_nodes, until};

const ALL: [u64; 3] = [1, 2, 3];

/// Waits until only the nodes `ids` lead, and the numbers of partitions that they lead differ by at
/// most `slack`. Returns the leader of each partition.
async fn led_by(cluster: &Cluster, ids: &[u64], slack: usize) -> Vec<u64> {
    let spread = async || {
        let replicas = cluster.status(ids[0]).await?.partitions;
        let leaders = Vec::from_iter(replicas.iter().map(|it| it.leader_id));
        let counts = Vec::from_iter(ids.iter().map(|id| count_led(&leaders, *id)));
        let all_are_led = counts.iter().sum::<usize>() == cluster.partitions() as usize;
        (all_are_led && counts.iter().max()? - counts.iter().min()? <= slack).then_some(leaders)
    };
    let what = format!("leaders on {ids:?} whose counts differ by {slack} at most");
    until(cluster, &what, spread).await
}

fn count_led(leaders: &[u64], id: u64) -> usize {
    leaders.iter().filter(|leader| **leader == id).count()
}

/// Returns the number of leadership transfers that the running nodes made to balance the leaders.
async fn count_balanced(cluster: &Cluster) -> u32 {
    let mut count = 0;
    for node in cluster.nodes().iter().filter(|node| node.runs()) {
        let metrics = get(&node.spec().admin_address(), "/metrics").await;
        for line in metrics
            .lines()
            .filter(|it| it.starts_with("huntlog_leaders_balanced_total"))
        {
            let (_, value) = line.rsplit_once(' ').expect("a value");
            count += value.parse::<u32>().expect("a count");
        }
    }
    count
}

/// Kills the node that leads most, and starts it again.
async fn kill_and_return(cluster: &mut Cluster, load: &Load) {
    let before = led_by(cluster, &ALL, 1).await;
    let mut ids = ALL;
    ids.sort_by_key(|id| count_led(&before, *id));
    let [survivors @ .., dead] = ids;
    cluster.node(dead).kill().await.expect("killed");
    let after = led_by(cluster, &survivors, usize::MAX).await;
    // Two elections can have the same winner by chance.
    if count_led(&before, dead) > 2 {
        let inherited = before.iter().zip(&after).filter(|(old, _)| **old == dead);
        let heirs = BTreeSet::from_iter(inherited.map(|(_, new)| new));
        assert_eq!(heirs.len(), 2, "{before:?} became {after:?}");
    }
    led_by(cluster, &survivors, 1).await;
    load.progress(cluster, ROUNDS).await;

    let earlier = count_balanced(cluster).await;
    start_nodes(cluster).await;
    led_by(cluster, &ALL, 1).await;
    load.progress(cluster, ROUNDS).await;
    let counted = async || Some(count_balanced(cluster).await - earlier).filter(|it| *it > 0);
    let transfers = until(cluster, "counted transfers", counted).await;
    // A third of the partitions has to move.
    assert!(
        transfers <= cluster.partitions() / 2 + 1,
        "{transfers} transfers"
    );
}

with_4_and_12!(leaders_even_out_after_a_death_and_a_drain);
async fn leaders_even_out_after_a_death_and_a_drain(partitions: u32) {
    let mut cluster = start_three(partitions, 1).await;
    let load = Load::start(&cluster, SESSIONS).await;
    load.progress(&cluster, ROUNDS).await;
    kill_and_return(&mut cluster, &load).await;

    let endpoints = cluster.endpoints();
    ask(&endpoints, &format!("node drain --node {}", endpoints[0]))
        .await
        .done();
    let replicas = cluster.status(1).await.expect("it answers").partitions;
    assert!(replicas.iter().all(|it| it.leader_id != 1), "{replicas:?}");
    led_by(&cluster, &[2, 3], 1).await;
    load.progress(&cluster, ROUNDS).await;
    ask(&endpoints, &format!("node undrain --node {}", endpoints[0]))
        .await
        .done();
    led_by(&cluster, &ALL, 1).await;
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all partitions"]
async fn the_maximum_partition_count_survives_300_transfers_and_a_kill() {
    let mut cluster = start_three(64, 2).await;
    let load = Load::start(&cluster, SESSIONS).await;
    let client = client_of(&cluster);
    let mut missed = Vec::new();
    for partition in (0..64).cycle().take(300) {
        let to = cluster.leader_of(partition).await.expect("a leader") % 3 + 1;
        match client.at(partition).transfer_leader(to).await {
            Ok(answer) if answer.leader_id == to => {}
            other => missed.push((partition, to, other)),
        }
    }
    // The nodes also transfer leadership by themselves, sometimes in the same partition as the
    // test.
    assert!(missed.len() <= 15, "{missed:?}");
    kill_and_return(&mut cluster, &load).await;
    check_load(&cluster, load).await;

    let file = cluster.dir().join("bundle.tar.gz").display().to_string();
    let manifest = run(&cluster, &format!("debug bundle {file}")).await.done();
    assert_eq!(manifest["errors"], serde_json::json!([]));
}
