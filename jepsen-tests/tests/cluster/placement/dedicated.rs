//! Pools on dedicated nodes.

use std::time::Duration;

use huntlog_client::event;
use huntlog_jepsen::Cluster;
use serde_json::json;

use super::observe::{decided_since, decisions, direct_moves, share, shown_so, voters};
use super::{HEAL_AFTER, POOLS, Settings, ZONE, place, settled_so, start_placed};
use crate::support::{ask, each_event, long_timeout_client, no_node_panicked, open_hunts};

const GENERAL: [u64; 3] = [1, 2, 3];
const DEDICATED: [u64; 3] = [4, 5, 6];

async fn kill(cluster: &mut Cluster, ids: &[u64]) {
    for id in ids {
        cluster.node(*id).kill().await.expect("killed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn replicas_use_another_kind_of_node_only_while_their_own_is_dead() {
    let dedicated: Settings<'_> = &[(POOLS, "pos")];
    let settings: [Settings<'_>; 6] = [&[], &[], &[], dedicated, dedicated, dedicated];
    let mut cluster = start_placed(6, 1, &settings).await;
    let added = long_timeout_client(&cluster)
        .add_pool("pos", 3, false)
        .await;
    added.expect("added");
    let before = settled_so(&cluster, |it| it.partitions.len() == 4).await;
    assert_eq!(voters(&before), [GENERAL, DEDICATED, DEDICATED, DEDICATED]);
    place(&cluster, Some(HEAL_AFTER)).await;

    // General nodes fill up for node 6, and a dedicated one is the last resort for node 3.
    for dead in [6, 3] {
        let earlier = decisions(&cluster);
        kill(&mut cluster, &[dead]).await;
        let healed = settled_so(&cluster, |it| share(it, dead) == 0).await;
        let moves = direct_moves(&before, &healed);
        assert_eq!(moves.len(), share(&before, dead));
        assert_eq!(decided_since(&cluster, &earlier), moves);

        let earlier = decisions(&cluster);
        cluster.node(dead).start().expect("started again");
        settled_so(&cluster, |it| voters(it) == voters(&before)).await;
        assert_eq!(
            decided_since(&cluster, &earlier),
            direct_moves(&healed, &before)
        );
    }
    no_node_panicked(&cluster);
}

/// Starts general nodes in three zones, with one partition, and dedicated ones in a single zone.
async fn start_with_dedicated_zone() -> Cluster {
    let dedicated: Settings<'_> = &[(POOLS, "pos"), (ZONE, "a")];
    let [a, b, c] = ["a", "b", "c"].map(|zone| [(ZONE, zone)]);
    start_placed(6, 1, &[&a, &b, &c, dedicated, dedicated, dedicated]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_single_zone_pool_warns_and_accepts_appends_without_partition_0() {
    let mut cluster = start_with_dedicated_zone().await;
    let all = cluster.endpoints();
    let shown = ask(&all, "placement show").await.done();
    assert!(!shown["warnings"].to_string().contains("zone"), "{shown:#}");
    ask(&all, "pool add pos --partitions 1")
        .await
        .done_saying("zone");
    settled_so(&cluster, |it| voters(it) == [GENERAL, DEDICATED]).await;
    for words in ["placement show", "placement set --heal-after 30m"] {
        ask(&all, words).await.done_saying("zone");
    }

    open_hunts(&long_timeout_client(&cluster), &["@pos/a".to_owned()]).await;
    kill(&mut cluster, &[1, 2]).await;
    let fix = json!({"hunt": "@pos/a", "custom": {"type": "fix", "text": "x"}});
    ask(&all, &format!("event append {fix}")).await.done();
    let client = long_timeout_client(&cluster);
    let appended = async {
        let producer = client.session("game").await.expect("a session");
        let ticket = producer
            .append(event::custom("@pos/a", "", "fix", "y"))
            .await;
        ticket.expect("room").await.expect("appended")
    };
    let appended = tokio::time::timeout(Duration::from_secs(30), appended).await;
    assert_eq!(appended.expect("in time").offset(), Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_partition_without_a_leader_shows_its_copies_and_serves_stale_reads() {
    let mut cluster = start_with_dedicated_zone().await;
    let (client, all) = (long_timeout_client(&cluster), cluster.endpoints());
    client.add_pool("pos", 1, false).await.expect("added");
    settled_so(&cluster, |it| voters(it) == [GENERAL, DEDICATED]).await;
    open_hunts(&client, &["@pos/a".to_owned()]).await;
    // The snapshot lets node 4 know without a leader that the hunt's events are committed.
    each_event(&cluster, 4, 1, 0..2, drop)
        .await
        .expect("applied");
    ask(&all[3..4], "snapshot --partition 1").await.done();

    // After the restart, no node has a leader's report of the pool's partition.
    kill(&mut cluster, &[GENERAL, DEDICATED].concat()).await;
    for id in 1..=4 {
        cluster.node(id).start().expect("started again");
    }
    for id in [1, 4] {
        // Node 4 responds a moment before it serves its copy.
        let shown = shown_so(&cluster, id, "a lost quorum with all copies", |it| {
            it.partitions
                .get(1)
                .is_some_and(|it| it.blocked == "it has no quorum" && it.voter_ids == DEDICATED)
        })
        .await;
        let pool = &shown.partitions[1];
        assert_eq!((pool.leader_id, pool.copied_log_index), (0, None));
    }
    let read = async || {
        let mut offsets = Vec::new();
        let read = each_event(&cluster, 1, 1, 0..2, |event| offsets.push(event.offset));
        read.await.ok()?;
        Some(offsets)
    };
    let offsets = cluster.wait_for("a stale read through node 1", read).await;
    assert_eq!(offsets.expect("forwarded"), [0, 1]);
}
