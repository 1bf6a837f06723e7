//! Links that drop all frames, or only the large ones.

use std::collections::BTreeSet;
use std::time::Duration;

use huntlog_client::event;
use huntlog_jepsen::{Cluster, Rule};
use serde_json::Value;
use tokio::time::Instant;

use super::{probe, ready_among, roles};
use crate::support::{
    HUNT, assert_contains, long_timeout_client, on_network, open_hunt, run, until,
};

/// The time for which progress is required.
const CUT_LASTS: Duration = Duration::from_secs(2);

/// Waits until `/readyz` succeeds on all of `quorum`, and on none of `others`.
async fn only_the_quorum_is_ready(cluster: &Cluster, quorum: &[u64], others: &[u64]) {
    let all = [quorum, others].concat();
    let is_so = async || (ready_among(cluster, &all).await == quorum).then_some(());
    let waited = cluster.wait_for("only the quorum being ready", is_so).await;
    waited.expect("I33");
}

/// I31: the leader's heartbeats must not keep its one follower from voting.
#[test]
fn three_of_five_elect_a_leader_while_the_old_one_reaches_one_of_them() {
    on_network(5, "", async |network, cluster| {
        let mut probe = probe(cluster).await;
        let (leader, followers) = roles(cluster).await;
        let (stopped, quorum) = followers.split_first().expect("four");
        cluster.node(*stopped).stop().await.expect("stopped");
        let rules = Rule::between(&[leader], &quorum[1..]);
        network.set_rules(&rules).expect("cut");

        let progress = probe.require_progress(Instant::now() + CUT_LASTS).await;
        progress.expect("progress");
        // The old leader is current again if the one node that it reaches has won.
        let elected = cluster.replica(quorum[0], 0).await.expect("it responds");
        let cut_off = Vec::from_iter((elected.leader_id != quorum[0]).then_some(leader));
        only_the_quorum_is_ready(cluster, quorum, &cut_off).await;
    });
}

/// I33: the probe has a subscriber on each node, and so on the follower that still hears the old
/// leader.
#[test]
fn a_follower_cut_off_with_the_leader_turns_unready_and_its_subscriber_moves_on() {
    on_network(5, "", async |network, cluster| {
        let mut probe = probe(cluster).await;
        let (leader, followers) = roles(cluster).await;
        let (minority, quorum) = ([leader, followers[0]], &followers[1..]);
        let rules = Rule::between(&minority, quorum);
        network.set_rules(&rules).expect("cut");

        let progress = probe.require_progress(Instant::now() + CUT_LASTS).await;
        progress.expect("progress");
        only_the_quorum_is_ready(cluster, quorum, &minority).await;

        network.set_rules(&[]).expect("healed");
        cluster.wait_ready().await.expect("ready again");
    });
}

/// Returns the ids that `text` names in phrases such as "node 2" and "nodes 1, 2 and 3".
fn nodes_named(text: &str) -> BTreeSet<u64> {
    let (mut ids, mut listing) = (BTreeSet::new(), false);
    let words = text.split(|it: char| !it.is_alphanumeric());
    for word in words.filter(|word| !matches!(*word, "" | "and" | "or")) {
        match word.parse() {
            Ok(id) => ids.extend(listing.then_some::<u64>(id)),
            Err(_) => listing = matches!(word, "node" | "nodes" | "node_id"),
        }
    }
    ids
}

async fn doctor(cluster: &Cluster) -> Vec<Value> {
    let report = run(cluster, "doctor --interval=1s").await;
    let findings = report.json()["findings"].as_array();
    findings.expect("a report").clone()
}

#[test]
#[ignore = "scripts/test --all networks"]
fn health_and_the_doctor_name_the_followers_that_get_heartbeats_but_no_entries() {
    on_network(3, "", async |network, cluster| {
        let client = long_timeout_client(cluster);
        open_hunt(&client).await;
        let producer = client.session("large").await.expect("a session");
        let usual = doctor(cluster).await;
        // Every link drops them, so that an election changes nothing.
        for rule in Rule::between(&[1], &[2, 3])
            .into_iter()
            .chain(Rule::between(&[2], &[3]))
        {
            let dropping = network.drop_large_frames(rule.from, rule.to, 1_000);
            dropping.expect("a rule");
        }
        let large = event::custom(HUNT, "", "map", vec![7; 100_000]);
        let ticket = producer.append(large).await.expect("room");

        let names_followers = async |text: String| {
            let (_, followers) = roles(cluster).await;
            let named = nodes_named(&text);
            followers.iter().all(|id| named.contains(id)).then_some(())
        };
        until(cluster, "health naming both followers", async || {
            let health = run(cluster, "cluster health").await;
            names_followers(health.json()["faults"].to_string()).await?;
            Some(health)
        })
        .await
        .unavailable("fault");
        until(cluster, "the doctor naming both followers", async || {
            let mut findings = doctor(cluster).await;
            findings.retain(|found| usual.iter().all(|it| it["id"] != found["id"]));
            let evidence = findings.iter().map(|found| found["evidence"].to_string());
            names_followers(evidence.collect()).await
        })
        .await;

        network.set_rules(&[]).expect("healed");
        ticket.await.expect("acknowledged");
        until(cluster, "health", async || {
            let health = run(cluster, "cluster health").await;
            (health.json()["healthy"] == true).then_some(())
        })
        .await;
    });
}

/// I31 and I33. The large event stops one follower, and then the leader's quorum.
#[test]
#[ignore = "scripts/test --all networks"]
fn a_wrong_mtu_stalls_one_replica_and_on_both_links_moves_the_leader() {
    on_network(3, "", async |network, cluster| {
        let client = long_timeout_client(cluster);
        open_hunt(&client).await;
        let producer = client.session("large").await.expect("a session");
        let (leader, followers) = roles(cluster).await;
        let append_past = async |follower| {
            let dropping = network.drop_large_frames(leader, follower, 1_000);
            dropping.expect("a rule");
            let large = event::custom(HUNT, "", "map", vec![7; 100_000]);
            let ticket = producer.append(large).await.expect("room");
            ticket.await.expect("acknowledged");
        };

        append_past(followers[0]).await;
        only_the_quorum_is_ready(cluster, &[leader, followers[1]], &followers[..1]).await;
        let health = run(cluster, "cluster health").await;
        let faults = health.json()["faults"].to_string();
        let link = format!("the link from node {leader}");
        assert_contains!(faults, &link);

        append_past(followers[1]).await;
        assert_eq!(cluster.leader().await.expect("a leader"), followers[1]);
        cluster.wait_ready().await.expect("all are current again");
    });
}
