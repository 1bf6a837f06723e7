//! No move shortens a partition's history (I34).

use huntlog_client::proto::{PlacementState, ReadRequest};

use super::observe::{blocked_by, decided_since, decisions, shown_so, silence, voters};
use super::{
    BALANCE_OFF, HEAL_AFTER, MAX_AGE, POOLS, RETENTION, SETTLES_WITHIN, Settings, add_node,
    fill_hunts, persist, place, settled_so, start_node, start_placed, start_remove_command,
};
use crate::support::{
    address_of, ask, hunt_of_each, long_timeout_client, no_node_panicked, run, until_within,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_shorter_retention_is_accepted_of_a_returning_dedicated_node_but_not_a_new_one() {
    let dedicated: Settings<'_> = &[(POOLS, "pos"), (MAX_AGE, "86400")];
    let mut cluster = start_placed(6, 1, &[&[], &[], &[], dedicated, dedicated, dedicated]).await;
    let added = long_timeout_client(&cluster)
        .add_pool("pos", 1, false)
        .await;
    added.expect("added");
    settled_so(&cluster, |shown| voters(shown) == [[1, 2, 3], [4, 5, 6]]).await;
    place(&cluster, Some(HEAL_AFTER)).await;
    cluster.node(6).kill().await.expect("killed");
    settled_so(&cluster, |shown| !voters(shown)[1].contains(&6)).await;

    add_node(&mut cluster, 7, dedicated).await;
    blocked_by(&cluster, 1, "node 7 keeps less history").await;
    cluster.node(6).start().expect("started again");
    settled_so(&cluster, |shown| voters(shown)[1] == [4, 5, 6]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_node_with_a_shorter_retention_gets_no_replica_by_removal_or_healing() {
    let dedicated: Settings<'_> = &[(POOLS, "pos"), (MAX_AGE, "86400")];
    let mut cluster = start_placed(4, 2, &[&[], &[], &[], dedicated]).await;
    let (all, earlier) = (cluster.endpoints(), decisions(&cluster));
    let wait = "placement show --wait --timeout 1m";

    let removal = start_remove_command(&cluster, 3).await;
    for partition in 0..2 {
        blocked_by(&cluster, partition, "dedicated").await;
    }
    ask(&all, wait).await.failed(3, "dedicated");
    removal.abort();
    let cancelled = long_timeout_client(&cluster).cancel_removal(3).await;
    assert!(!cancelled.expect("cancelled").response.already_done);
    settled_so(&cluster, |it| voters(it) == [[1, 2, 3]; 2]).await;

    // The planner knows the retention of a dead node too.
    place(&cluster, Some(HEAL_AFTER)).await;
    cluster.node(3).kill().await.expect("killed");
    shown_so(&cluster, 1, "the healing delay", |it| {
        silence(it, 3) > Some(HEAL_AFTER)
    })
    .await;
    for partition in 0..2 {
        blocked_by(&cluster, partition, "history").await;
    }
    ask(&all, wait).await.failed(3, "history");
    let decided = decided_since(&cluster, &earlier);
    assert!(decided.is_empty(), "{decided:#?}");

    add_node(&mut cluster, 5, &[]).await;
    settled_so(&cluster, |it| voters(it) == [[1, 2, 5]; 2]).await;
    ask(&all, wait).await.done();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn the_only_complete_history_survives_the_replacement_of_its_node() {
    let short = [RETENTION, &[BALANCE_OFF]].concat();
    let mut cluster = start_placed(3, 2, &[&[BALANCE_OFF], &short, &short]).await;
    let client = long_timeout_client(&cluster);
    run(&cluster, "leader transfer --to 2").await.done();
    fill_hunts(&cluster, &hunt_of_each(2), 72).await;
    for (id, partition) in [(2, 0), (2, 1), (3, 0), (3, 1)] {
        let deleted =
            async || (cluster.replica(id, partition).await?.first_log_index > 1).then_some(());
        until_within(&cluster, SETTLES_WITHIN, "retention", deleted).await;
    }

    let new = address_of(&start_node(&mut cluster, 4, &[BALANCE_OFF]).await);
    let replaced = persist(|| client.replace_member(1, new.clone(), false)).await;
    replaced.expect("begun");
    // A node gets its copy of partition 0 when it joins. If that copy is short, the move is blocked.
    shown_so(&cluster, 2, "the end of the moves", |it| {
        let is_held =
            it.state() == PlacementState::Blocked && it.partitions[0].blocked.contains("history");
        voters(it)[1] == [2, 3, 4] && (is_held || it.nodes.len() == 3)
    })
    .await;

    for partition in 0..2 {
        // The node that forwards the read learns of the longer history with a delay.
        let first = async || {
            let mut reader = client.at(partition).read(ReadRequest::default());
            reader.next().await.ok()?
        };
        let first = cluster.wait_for("the first event", first).await;
        assert_eq!(first.expect("retained").offset, 0);
    }
    no_node_panicked(&cluster);
}
