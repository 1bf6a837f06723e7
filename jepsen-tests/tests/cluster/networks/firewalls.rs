//! A leader that reaches its followers, but cannot be called (I31).

use std::time::Duration;

use huntlog_client::event;
use tokio::time::Instant;

use super::{probe, ready_among, roles};
use crate::support::{
    HUNT, append, assert_contains, get, long_timeout_client, on_network, open_hunt, spec_of, until,
};

fn a_leader_gives_way_behind(action: &str) {
    on_network(3, "", async |network, cluster| {
        let mut probe = probe(cluster).await;
        let (leader, followers) = roles(cluster).await;
        network.set_firewall(leader, action).expect("a rule");

        let progress = probe.require_progress(Instant::now() + Duration::from_secs(2));
        progress.await.expect("progress");
        // This client has no connection from before the fault.
        open_hunt(&long_timeout_client(cluster)).await;
        until(cluster, "only the followers being ready", async || {
            (ready_among(cluster, &[1, 2, 3]).await == followers).then_some(())
        })
        .await;

        network.set_firewall(leader, "accept").expect("a rule");
        cluster.wait_ready().await.expect("ready again");
    });
}

#[test]
fn a_leader_gives_way_behind_a_firewall_that_drops() {
    a_leader_gives_way_behind("drop");
}

#[test]
#[ignore = "scripts/test --all networks"]
fn a_leader_gives_way_behind_a_firewall_that_rejects() {
    a_leader_gives_way_behind("reject with tcp reset");
}

#[test]
#[ignore = "scripts/test --all networks"]
fn a_leader_gives_way_behind_a_firewall_that_drops_only_new_connections() {
    a_leader_gives_way_behind("tcp flags syn drop");
}

#[test]
#[ignore = "scripts/test --all networks"]
fn a_leader_that_gets_no_large_packets_gives_way() {
    on_network(3, "", async |network, cluster| {
        let client = long_timeout_client(cluster);
        open_hunt(&client).await;
        let (leader, followers) = roles(cluster).await;
        network
            .set_firewall(leader, "meta length > 1400 drop")
            .expect("a rule");
        append(
            &client,
            vec![event::custom(HUNT, "", "map", vec![7; 1_500])],
        )
        .await;
        let replica = cluster.replica(followers[0], 0).await.expect("it responds");
        assert_ne!(replica.leader_id, leader);
    });
}

#[test]
#[ignore = "scripts/test --all networks"]
fn one_follower_that_cannot_call_the_leader_is_unready_and_deposes_nobody() {
    on_network(3, "", async |network, cluster| {
        let mut probe = probe(cluster).await;
        let (leader, followers) = roles(cluster).await;
        let blocked = spec_of(cluster, followers[0]);
        network
            .set_firewall(leader, &format!("ip saddr {} drop", blocked.ip))
            .expect("a rule");
        let response = until(cluster, "an unready follower", async || {
            let response = get(&blocked.admin_address(), "/readyz").await;
            response.starts_with("HTTP/1.1 503").then_some(response)
        })
        .await;
        assert_contains!(response, "cannot call it", "firewall");
        let progress = probe.require_progress(Instant::now() + Duration::from_secs(3));
        progress.await.expect("progress");
        assert!(!cluster.node(leader).log().contains("a quorum cannot call"));
    });
}
