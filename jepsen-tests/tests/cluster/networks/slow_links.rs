//! I32: transfers to followers finish on links of 2 Mbit/s.

use std::fs;
use std::time::Duration;

use huntlog_client::proto::{Event, PartitionStatus};
use huntlog_client::{Producer, event};
use huntlog_jepsen::liveness::Transfer;
use huntlog_jepsen::{Cluster, Network};
use huntlog_node::limits::BATCH_BYTES_MAX;
use tokio::time::sleep;

use super::{probe, ready_among, roles};
use crate::support::{
    HUNT, append_batch, ask, long_timeout_client, on_network, open_hunt, run, until_within,
};

const BITS_PER_SECOND: u64 = 2_000_000;
/// The time limit for catching up: several times what the link needs.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(90);

async fn status(cluster: &Cluster, id: u64) -> PartitionStatus {
    cluster.replica(id, 0).await.expect("it responds")
}

fn kilobytes(count: usize) -> Vec<Event> {
    vec![event::custom(HUNT, "", "position", vec![7; 1_000]); count]
}

#[test]
#[ignore = "scripts/test --all networks"]
fn the_largest_batch_commits_on_slow_links_while_the_cluster_stays_healthy() {
    on_network(3, "", async |network, cluster| {
        let mut probe = probe(cluster).await;
        let (leader, followers) = roles(cluster).await;
        let term = status(cluster, leader).await.term;
        for id in followers {
            let limited = network.limit_bandwidth(id, BITS_PER_SECOND);
            limited.expect("limited");
        }

        let transfer = Transfer {
            // The rest is for the events' other fields.
            bytes: BATCH_BYTES_MAX - 1_000,
            bits_per_second: BITS_PER_SECOND,
            crossings: 1,
            through: None,
        };
        let stays_healthy = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                assert_eq!(ready_among(cluster, &[1, 2, 3]).await, [1, 2, 3]);
                let health = run(cluster, "cluster health").await;
                assert_eq!(health.json()["healthy"], true, "{}", health.json());
            }
        };
        tokio::select! {
            committed = probe.require_transfer(transfer) => committed.expect("committed"),
            () = stays_healthy => {}
        }
        for id in 1..=3 {
            assert_eq!(status(cluster, id).await.term, term, "an election");
        }
    });
}

/// Stops a follower. Returns the leader, that follower, and a session that may append to [`HUNT`].
async fn stop_a_follower(cluster: &mut Cluster) -> (u64, u64, Producer) {
    let client = long_timeout_client(cluster);
    open_hunt(&client).await;
    let producer = client.session("writer").await.expect("a session");
    let (leader, followers) = roles(cluster).await;
    cluster.node(followers[0]).stop().await.expect("stopped");
    (leader, followers[0], producer)
}

/// Starts `follower` behind a slow link, and requires that it catches up with at most 1.3 times the
/// bytes that it lacks.
async fn catch_up(network: &Network, cluster: &mut Cluster, follower: u64, lacks: u64) {
    assert!(lacks > 2_000_000, "the link carries {lacks} bytes too soon");
    let leader = cluster.leader().await.expect("a leader");
    let end = status(cluster, leader).await.last_log_index;
    let limited = network.limit_bandwidth(follower, BITS_PER_SECOND);
    limited.expect("limited");
    cluster.node(follower).start().expect("started");

    until_within(cluster, CATCH_UP_LIMIT, "catching up", async || {
        sleep(Duration::from_millis(200)).await;
        let received = network.limited_bytes(follower).expect("counted");
        let received = received.expect("limited");
        assert!(
            received * 10 <= lacks * 13,
            "it lacked {lacks} bytes, and was sent {received}"
        );
        let members = cluster.replica(leader, 0).await?.members;
        let member = members.iter().find(|it| it.node_id == follower)?;
        (member.matched_log_index >= Some(end)).then_some(())
    })
    .await;
    cluster.wait_ready().await.expect("ready");
}

#[test]
#[ignore = "scripts/test --all networks"]
fn a_follower_on_a_slow_link_gets_the_log_once() {
    on_network(3, "", async |network, cluster| {
        let (leader, follower, producer) = stop_a_follower(cluster).await;
        let before = status(cluster, leader).await.bytes_since_snapshot;
        for _ in 0..40 {
            append_batch(&producer, kilobytes(100)).await;
        }
        let lacks = status(cluster, leader).await.bytes_since_snapshot - before;
        catch_up(network, cluster, follower, lacks).await;
    });
}

#[test]
#[ignore = "scripts/test --all networks"]
fn a_follower_on_a_slow_link_gets_a_snapshot_once() {
    // Only the test takes snapshots, and no election separates the leader from them.
    const SETTINGS: &str = "[retention]\nmax_age_seconds = 1\n\
        [snapshot]\nevery_bytes = 1000000000\n\
        [raft]\nheartbeat_ms = 100\nelection_min_ms = 700\nelection_max_ms = 1000\n";
    on_network(3, SETTINGS, async |network, cluster| {
        let (leader, follower, producer) = stop_a_follower(cluster).await;
        for batch in 0..10 {
            let register = |number| {
                let id = format!("player-{batch}-{number:04}");
                event::player_registered(HUNT, &id, &id)
            };
            append_batch(&producer, (0..4_096).map(register).collect()).await;
        }

        // Retention deletes whole segments, up to a snapshot. So fill the first segment, with
        // snapshots towards its end, and note the bytes that a follower needs from each one on.
        let spec = cluster.node(leader).spec().clone();
        let segments = || fs::read_dir(spec.data_dir().join("segments")).map(Iterator::count);
        let (mut needs, mut written): (Vec<(u64, u64)>, _) = (Vec::new(), 0);
        let first = segments().expect("readable");
        while segments().expect("readable") == first {
            let megabyte = event::custom(HUNT, "", "map", vec![7; 1_000_000]);
            append_batch(&producer, vec![megabyte]).await;
            needs.iter_mut().for_each(|(_, bytes)| *bytes += 1_000_000);
            written += 1;
            if written > 50 {
                let taken = ask(&[spec.client_address()], "snapshot").await.done();
                let number = |name| taken[name].as_u64().expect("a number");
                needs.push((number("log_index"), number("size_bytes")));
            }
        }
        let purged = cluster.wait_for("a purged log", async || {
            // The log's time advances only with its entries.
            append_batch(&producer, vec![event::custom(HUNT, "", "tick", vec![])]).await;
            sleep(Duration::from_millis(500)).await;
            let first = status(cluster, leader).await.first_log_index;
            needs.iter().find(|(index, _)| index + 1 == first).copied()
        });
        let (base, lacks) = purged.await.expect("purged up to a snapshot");

        catch_up(network, cluster, follower, lacks).await;
        let first = status(cluster, follower).await.first_log_index;
        assert!(first > base, "it was sent the log, from {first} on");
    });
}
