//! Replicas move, and are rebuilt, under load (I26 to I30).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use huntlog_client::event;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::hunt_service_client::HuntServiceClient;
use huntlog_client::proto::subscribe_request::Start;
use huntlog_client::proto::{
    AppendRequest, Batch, GetPlacementResponse, GetScoreboardRequest, OpenSessionRequest,
    PartitionStatus, ReadRequest, Role, SubscribeRequest,
};
use huntlog_jepsen::{Cluster, LoopDisk};
use serde_json::Value;
use tokio::time::sleep;

use super::observe::{decisions, share, shown_so, voters};
use super::{
    HEAL_AFTER, RETENTION, SETTLES_WITHIN, ZONE, add_node, check_load, fill_hunts, forget_removed,
    place, settled, settled_so, start_placed, start_removal, start_unplaced,
};
use crate::support::{
    HUNT, LONG_TIMERS, Load, bring_up, channel_to, check_all_nodes_from_each, end_offset_of, fill,
    hunt_of_each, long_timeout_client, no_node_logged_an_error, open_hunts, require,
    start_waiting_with, until_within, with_node,
};

/// Waits until these are the members, and their shares differ by at most one.
async fn even_among(cluster: &Cluster, ids: &[u64]) -> GetPlacementResponse {
    settled_so(cluster, |placement| {
        let shares = ids.iter().map(|id| share(placement, *id));
        placement.nodes.iter().map(|it| &it.node_id).eq(ids)
            && shares.clone().max() <= shares.min().map(|least| least + 1)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_cluster_grows_and_shrinks_with_all_retained_history() {
    let mut cluster = start_placed(3, 4, &[RETENTION; 3]).await;
    let client = long_timeout_client(&cluster);

    // Retention deletes the first segment. All that follows stays in the open one.
    open_hunts(&client, &hunt_of_each(4)).await;
    fill(&cluster, 70, |_| {
        vec![event::custom(HUNT, "", "filler", vec![0; 1_000_000])]
    })
    .await;
    let filled = client.locate(HUNT).await.expect("a partition");
    for id in 1..=3 {
        let deleted =
            async || (cluster.replica(id, filled).await?.first_log_index > 1).then_some(());
        until_within(&cluster, SETTLES_WITHIN, "retention", deleted).await;
    }
    let mut starts = Vec::new();
    for partition in 0..4 {
        starts.push(end_offset_of(&cluster, partition).await);
    }
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    // A replica that began at the newest snapshot would lack those rounds.
    for partition in 0..4 {
        client
            .at(partition)
            .take_snapshot()
            .await
            .expect("a snapshot");
    }

    for id in [4, 5] {
        add_node(&mut cluster, id, RETENTION).await;
    }
    even_among(&cluster, &[1, 2, 3, 4, 5]).await;
    load.progress(&cluster, 20).await;
    let planner = cluster.leader().await.expect("a leader");
    let leaving = if planner <= 3 { planner } else { 1 };
    start_removal(&cluster, leaving).await.expect("removed");
    forget_removed(&mut cluster, leaving).await;
    even_among(
        &cluster,
        &Vec::from_iter((1..=5).filter(|id| *id != leaving)),
    )
    .await;

    load.progress(&cluster, 4).await;
    check_all_nodes_from_each(&cluster, &starts, &load.finish().await).await;
    no_node_logged_an_error(&cluster);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Added,
    Promoted,
    Demoted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    /// The target of the move, or after the demotion its source.
    Concerned,
    Leader,
    Planner,
}

/// Returns the step that a leader's status shows, and the node that it concerns. `before` are the
/// partition's members when it last had three.
fn step_of(status: &PartitionStatus, before: &mut BTreeSet<u64>) -> Option<(Step, u64)> {
    let mut members = status.members.iter();
    if members.len() == 3 {
        *before = members.map(|it| it.node_id).collect();
        return None;
    }
    before.first()?;
    match members.clone().find(|it| !it.voter).map(|it| it.node_id) {
        Some(learner) if before.contains(&learner) => Some((Step::Demoted, learner)),
        Some(learner) => Some((Step::Added, learner)),
        None => Some((
            Step::Promoted,
            members.find(|it| !before.contains(&it.node_id))?.node_id,
        )),
    }
}

/// Polls the nodes, and kills one whenever a leader shows a step of `cases`. Each kill uses its case
/// up. Returns when the node `leaving` has exited.
async fn kill_at_steps(cluster: &mut Cluster, leaving: u64, cases: &mut Vec<(Step, Victim)>) {
    let deadline = tokio::time::Instant::now() + SETTLES_WITHIN;
    let mut before = BTreeMap::new();
    while !cluster.node(leaving).has_exited() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "{}",
            cluster.last_lines()
        );
        let statuses = cluster
            .nodes()
            .iter()
            .map(|node| cluster.status(node.spec().id));
        let replicas = join_all(statuses)
            .await
            .into_iter()
            .flatten()
            .flat_map(|it| it.partitions);
        let leaders = Vec::from_iter(replicas.filter(|it| it.role() == Role::Leader));
        let planner = leaders
            .iter()
            .find(|it| it.partition == 0)
            .map(|it| it.leader_id);
        let due = leaders
            .iter()
            .filter(|it| it.partition > 0)
            .find_map(|status| {
                let (step, concerned) =
                    step_of(status, before.entry(status.partition).or_default())?;
                let at = cases.iter().position(|case| case.0 == step)?;
                let victim = match cases[at].1 {
                    Victim::Concerned => concerned,
                    Victim::Leader => status.leader_id,
                    Victim::Planner => planner?,
                };
                cases.remove(at);
                Some(victim)
            });
        if let Some(victim) = due {
            cluster.node(victim).kill().await.expect("killed");
            sleep(Duration::from_secs(1)).await;
            cluster.node(victim).start().expect("started again");
        }
        if cases.is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_kill_at_any_step_of_a_move_loses_nothing() {
    let mut cases = Vec::new();
    for step in [Step::Added, Step::Promoted, Step::Demoted] {
        cases.extend([Victim::Concerned, Victim::Leader, Victim::Planner].map(|it| (step, it)));
    }
    let mut cluster = start_placed(3, 6, &[]).await;
    let load = Load::start(&cluster, 1).await;
    // A step can pass unseen, so the oldest node is replaced until every case has occurred.
    for leaving in 1.. {
        assert!(leaving <= 10, "never seen: {cases:?}");
        add_node(&mut cluster, leaving + 3, &[]).await;
        let removal = start_removal(&cluster, leaving);
        kill_at_steps(&mut cluster, leaving, &mut cases).await;
        removal.await.expect("removed");
        forget_removed(&mut cluster, leaving).await;
        load.progress(&cluster, 4).await;
        if cases.is_empty() {
            break;
        }
    }
    settled(&cluster).await;
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_dead_node_is_healed_and_refilled_when_it_returns() {
    let zones = ["a", "b", "c", "a", "b"].map(|zone| [(ZONE, zone)]);
    let mut cluster = start_placed(5, 4, &zones.each_ref().map(|it| &it[..])).await;
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    place(&cluster, Some(HEAL_AFTER)).await;

    // Node 3 is the only one in its zone, so it has every partition.
    assert_eq!(share(&settled(&cluster).await, 3), 4);
    cluster.node(3).kill().await.expect("killed");
    let healed = settled_so(&cluster, |placement| share(placement, 3) == 0).await;
    assert_eq!(healed.nodes.len(), 5, "healing removes no member");
    let decisions = decisions(&cluster);
    for partition in 0..4 {
        let moved = format!("partition {partition}: move a replica from node 3 to");
        let is_it = |line: &Value| {
            line["arguments"].to_string().contains(&moved)
                && line["reason"].to_string().contains("heal")
        };
        assert!(decisions.iter().any(is_it), "{decisions:#?}");
    }

    // Redundancy is whole again: the cluster survives a second loss.
    cluster.node(1).kill().await.expect("killed");
    load.progress(&cluster, 20).await;
    cluster.start_all().expect("started again");
    settled_so(&cluster, |placement| share(placement, 3) == 4).await;
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn restarts_and_pauses_shorter_than_the_delay_move_nothing() {
    let mut cluster = start_unplaced(4, 3, &[]).await;
    place(&cluster, Some(Duration::from_secs(30))).await;
    let before = settled(&cluster).await;
    let decided = decisions(&cluster);
    let load = Load::start(&cluster, 1).await;

    for id in 1..=4 {
        cluster.node(id).stop().await.expect("stopped");
        sleep(Duration::from_secs(3)).await;
        bring_up(&mut cluster, id).await;
    }
    // This pause outlasts the time for which a move waits for its target.
    let planner = cluster.leader().await.expect("a leader");
    cluster.node(planner).pause().expect("paused");
    sleep(Duration::from_secs(13)).await;
    cluster.node(planner).resume().expect("resumed");

    assert_eq!(voters(&settled(&cluster).await), voters(&before));
    assert_eq!(decisions(&cluster), decided);
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_move_is_abandoned_if_its_target_dies() {
    let mut cluster = start_placed(3, 2, &[]).await;
    // The copies take long enough for the kill to come in between.
    fill_hunts(&cluster, &hunt_of_each(2), 40).await;
    let load = Load::start(&cluster, 1).await;

    // A learner of partition 0 has its log already, so only partition 1 is copied.
    add_node(&mut cluster, 4, &[]).await;
    let removal = start_removal(&cluster, 1);
    let copying = async || {
        let leader = cluster.leader_of(1).await.ok()?;
        let members = cluster.replica(leader, 1).await?.members;
        members
            .iter()
            .any(|it| it.node_id == 4 && !it.voter)
            .then_some(())
    };
    until_within(&cluster, SETTLES_WITHIN, "a copy to node 4", copying).await;
    cluster.node(4).kill().await.expect("killed");

    add_node(&mut cluster, 5, &[]).await;
    removal.await.expect("removed");
    forget_removed(&mut cluster, 1).await;
    shown_so(&cluster, 2, "the replica on node 5", |it| {
        voters(it)[1] == [2, 3, 5]
    })
    .await;
    // The planner is not done while a silent node has a replica, as node 4 may have of partition 0.
    start_removal(&cluster, 4).await.expect("removed");
    settled(&cluster).await;
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_node_with_a_full_disk_gets_replicas_only_once_there_is_room() {
    require(LoopDisk::unavailable());
    let mut cluster = start_placed(3, 2, &[]).await;
    let load = Load::start(&cluster, 1).await;
    cluster.prepare_node(4, LONG_TIMERS).expect("files");
    cluster.add_disk(4, 2 << 30).expect("a disk");
    let filling = cluster.disk(4).fill(500 << 20).expect("filled");
    add_node(&mut cluster, 4, &[]).await;

    let removal = start_removal(&cluster, 1);
    let blocked = shown_so(&cluster, 2, "a blocked removal", |placement| {
        placement
            .partitions
            .iter()
            .all(|it| it.blocked.contains("disk"))
    })
    .await;
    assert_eq!(voters(&blocked), [[1, 2, 3]; 2]);
    load.progress(&cluster, 4).await;

    std::fs::remove_file(filling).expect("removed");
    removal.await.expect("removed");
    forget_removed(&mut cluster, 1).await;
    even_among(&cluster, &[2, 3, 4]).await;
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn member_replace_rebuilds_a_dead_node_without_waiting_for_the_delay() {
    let mut cluster = start_placed(3, 3, &[]).await;
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    let dead = cluster.leader().await.expect("a leader");
    cluster.remove(dead).await.expect("killed");

    let endpoints = cluster.endpoints();
    let node = start_waiting_with(&mut cluster, 4, LONG_TIMERS).await;
    let words = format!("--timeout 120s member replace {dead}");
    with_node(&endpoints, &words, &node).await.done();
    even_among(&cluster, &Vec::from_iter((1..=4).filter(|id| *id != dead))).await;

    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_generated_stub_works_through_a_node_without_the_replica() {
    const PARTITION: u32 = 1;
    let cluster = start_placed(4, 2, &[]).await;
    let hunt = hunt_of_each(2).swap_remove(1);
    open_hunts(&long_timeout_client(&cluster), std::slice::from_ref(&hunt)).await;
    let placement = settled(&cluster).await;
    let other = (1..=4).find(|id| !voters(&placement)[1].contains(id));
    let channel = channel_to(&cluster, other.expect("a fourth node")).await;
    let mut events = EventServiceClient::new(channel.clone());

    let subscribe = SubscribeRequest {
        partition: PARTITION,
        start: Some(Start::FromOffset(2)),
        ..Default::default()
    };
    let mut subscription = events
        .subscribe(subscribe)
        .await
        .expect("subscribed")
        .into_inner();
    let open = OpenSessionRequest {
        partition: PARTITION,
        session: "stub".to_owned(),
        nonce: vec![1; 8].into(),
        ..OpenSessionRequest::default()
    };
    let epoch = events
        .open_session(open)
        .await
        .expect("opened")
        .into_inner()
        .epoch;
    let registered = event::player_registered(&hunt, "ada", "Ada");
    let batch = Batch {
        session: "stub".to_owned(),
        epoch,
        sequence: 1,
        events: vec![registered.clone()],
        ..Batch::default()
    };
    let append = AppendRequest {
        partition: PARTITION,
        batch: Some(batch),
    };
    events.append(append).await.expect("appended");

    let read = ReadRequest {
        partition: PARTITION,
        from_offset: 2,
        ..ReadRequest::default()
    };
    let mut pages = events.read(read).await.expect("read").into_inner();
    let page = pages.message().await.expect("read").expect("a page");
    assert_eq!(page.events[0].event, Some(registered));
    let delivered = loop {
        let next = subscription
            .message()
            .await
            .expect("it goes on")
            .expect("it has no end");
        if !next.events.is_empty() {
            break next.events;
        }
    };
    assert_eq!(delivered, page.events);
    let scoreboard = GetScoreboardRequest {
        partition: PARTITION,
        hunt,
        ..GetScoreboardRequest::default()
    };
    let scoreboard = HuntServiceClient::new(channel)
        .get_scoreboard(scoreboard)
        .await;
    assert_eq!(scoreboard.expect("a scoreboard").into_inner().total, 1);
    no_node_logged_an_error(&cluster);
}
