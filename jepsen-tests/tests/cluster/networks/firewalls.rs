//! A leader that reaches its followers, but cannot be called (I31).

use std::time::Duration;

use huntlog_client::event;
use tokio::time::Instant;

use super::{probe, ready_among, roles};
use crate::http;
use crate::support::{
    HUNT, LONG_TIMERS, append, assert_contains, get, long_timeout_client, on_network, open_hunt,
    run, spec_of, until,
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

#[test]
#[ignore = "scripts/test --all networks"]
fn two_uncallable_nodes_do_not_pass_leadership_back_and_forth() {
    on_network(5, "", async |network, cluster| {
        // Each then has open connections to all others.
        for line in ["leader transfer --to 4", "leader transfer --to 5"] {
            let is_done = async || (run(cluster, line).await.status == 0).then_some(());
            until(cluster, line, is_done).await;
        }
        for id in [4, 5] {
            network
                .set_firewall(id, "tcp flags syn drop")
                .expect("a rule");
        }
        let successor = until(cluster, "another leader", async || {
            let leader = cluster.replica(1, 0).await?.leader_id;
            (1..=4).contains(&leader).then_some(leader)
        });
        assert_ne!(successor.await, 4);
        open_hunt(&long_timeout_client(cluster)).await;
    });
}

#[test]
#[ignore = "scripts/test --all networks"]
fn a_follower_that_can_connect_to_nobody_is_ready_while_it_can_forward() {
    let settings = format!("{LONG_TIMERS}[http]\nanonymous = true\n");
    on_network(3, &settings, async |network, cluster| {
        let (_, followers) = roles(cluster).await;
        // Only the first follower opens a connection for forwarding.
        http::append(cluster, followers[0], "a", &http::running_hunt("h", &[])).await;
        for id in 1..=3 {
            let rule = "tcp dport 7651 tcp flags syn reject with tcp reset";
            network.set_firewall(id, rule).expect("a rule");
        }
        let only_first = async || ready_among(cluster, &followers).await == followers[..1];
        until(cluster, "an unready follower", async || {
            only_first().await.then_some(())
        })
        .await;
        // The followers test their calls at different times.
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(only_first().await);
        http::append(cluster, followers[0], "b", &http::note("h", "b")).await;
    });
}
