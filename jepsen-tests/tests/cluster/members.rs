//! Members come and go under load, and changes that would lose data or the quorum are
//! refused.

use std::fs;
use std::time::Duration;

use huntlog_client::proto::Role;
use huntlog_client::{Client, ClientOptions};
use huntlog_jepsen::{Cluster, NodeSpec};
use serde_json::Value;

use crate::support::{
    Load, Random, as_member, ask, assert_contains, check_all_nodes, edit_file, endpoints_of,
    ends_removed, ends_saying, get, huntctl, init_line, run, setting, start_waiting, term_on,
    until, waits, with_node,
};

async fn voters(endpoints: &[String]) -> Vec<u64> {
    let list = ask(endpoints, "member list").await.done();
    let members = list["members"].as_array().expect("members");
    members
        .iter()
        .filter(|member| member["voter"] == true)
        .map(|member| member["node_id"].as_u64().expect("an id"))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_cluster_grows_and_shrinks_under_load() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    load.progress(&cluster, 100).await;
    for id in [4, 5] {
        let node = start_waiting(&mut cluster, id).await;
        // Any node accepts the command. This one need not be the leader.
        let endpoints = endpoints_of(&cluster, &[id - 2]);
        let added = with_node(&endpoints, "member add", &node).await.done();
        assert_eq!(added["already_done"], false);
        let again = with_node(&endpoints, "member add", &node).await.done();
        assert_eq!(again["already_done"], true);
        let promoted = ask(&endpoints, &format!("member promote {id}"))
            .await
            .done();
        assert_eq!(promoted["already_done"], false);
        load.progress(&cluster, 50).await;
    }
    cluster.wait_ready().await.expect("all serve");
    assert_eq!(voters(&cluster.endpoints()).await, [1, 2, 3, 4, 5]);

    // The leader is removed first, then another node. Both end by themselves.
    let leader = cluster.leader().await.expect("a leader");
    let other = leader % 5 + 1;
    for id in [leader, other] {
        // If the leader exits before its answer arrives, huntctl repeats the command.
        run(&cluster, &format!("member remove {id}")).await.done();
        ends_removed(&mut cluster, id).await;
        load.progress(&cluster, 50).await;
    }
    // A removed node disappears from the metrics after the next round of hellos.
    let now = cluster.leader().await.expect("a leader");
    let admin_address = cluster.node(now).spec().admin_address();
    until(&cluster, "metrics without the removed nodes", async || {
        let metrics = get(&admin_address, "/metrics").await;
        let named = |id| metrics.contains(&format!("peer=\"{id}\""));
        (!named(leader) && !named(other)).then_some(())
    })
    .await;
    let rest: Vec<u64> = (1..=5).filter(|id| ![leader, other].contains(id)).collect();
    let endpoints = endpoints_of(&cluster, &rest);
    assert_eq!(voters(&endpoints).await, rest);
    let again = ask(&endpoints, &format!("member remove {leader}"))
        .await
        .done();
    assert_eq!(again["already_done"], true);

    // A removed node stays out when it is restarted, with its data or without.
    cluster.node(other).start().expect("started");
    ends_removed(&mut cluster, other).await;
    let data_dir = cluster.node(leader).spec().data_dir();
    fs::remove_dir_all(&data_dir).expect("emptied");
    rewrite_without_members(&mut cluster, leader);
    cluster.node(leader).start().expect("started");
    waits(&cluster, leader).await;
    let spec = cluster.node(leader).spec().clone();
    let refused = with_node(&endpoints, "member add", &spec).await;
    refused.refused("ID_RETIRED");
    cluster.node(leader).stop().await.expect("stopped");

    // The members come from the log, whatever the configurations say.
    load.progress(&cluster, 50).await;
    for id in &rest {
        cluster.node(*id).kill().await.expect("killed");
    }
    for id in &rest {
        cluster.node(*id).start().expect("started again");
    }
    cluster.wait_ready().await.expect("all come back");
    assert_eq!(voters(&endpoints).await, rest);
    load.progress(&cluster, 50).await;
    load.check(&cluster).await;
}

/// Rewrites a node's configuration so that it waits to be given a cluster.
fn rewrite_without_members(cluster: &mut Cluster, id: u64) {
    edit_file(cluster.node(id).spec().config_file(), |text| {
        let members = text.find("[[cluster.initial_members]]");
        text[..members.unwrap_or(text.len())].to_owned()
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_is_replaced_under_a_new_id() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    load.progress(&cluster, 100).await;
    let dead = cluster.leader().await.expect("a leader");
    cluster.node(dead).kill().await.expect("killed");
    load.progress(&cluster, 20).await;
    let node = start_waiting(&mut cluster, 4).await;
    let alive: Vec<u64> = (1..=3).filter(|id| *id != dead).collect();
    let endpoints = endpoints_of(&cluster, &alive);
    let words = format!("member replace {dead}");
    let replaced = with_node(&endpoints, &words, &node).await;
    replaced.done_saying("cluster.initial_members");
    let again = with_node(&endpoints, &words, &node).await.done();
    assert_eq!(again["already_done"], true);
    load.progress(&cluster, 50).await;
    let members = [alive, vec![4]].concat();
    assert_eq!(voters(&endpoints).await, members);

    // The dead node comes back, learns that it was removed, and disturbs no other node.
    let term = term_on(&cluster, members[0]).await;
    cluster.node(dead).start().expect("started");
    ends_removed(&mut cluster, dead).await;
    load.progress(&cluster, 50).await;
    let now = term_on(&cluster, members[0]).await;
    assert_eq!(term, now, "no election was held");

    // A node that lost its data is refused, even though its id belongs to a member.
    cluster.node(4).kill().await.expect("killed");
    fs::remove_dir_all(node.data_dir()).expect("emptied");
    cluster.node(4).start().expect("started");
    ends_saying(cluster.node(4), 4, &["an id never used before"]).await;
    load.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_loses_the_quorum_is_refused_unless_forced() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    let [silent, live] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    cluster.node(silent).pause().expect("paused");
    let endpoints = endpoints_of(&cluster, &[leader, live]);
    let error = ask(&endpoints, &format!("member remove {live}"))
        .await
        .refused("QUORUM_AT_RISK");
    assert_contains!(
        error,
        "this request was not applied",
        "only 1 would be reachable and 2 are needed"
    );
    assert_eq!(voters(&endpoints).await, [1, 2, 3]);
    load.progress(&cluster, 20).await;

    // With `--force`, the removal is written to the log. It is finished only when the
    // silent node answers again.
    let forced = ask(&endpoints, &format!("member remove {live} --force")).await;
    assert_contains!(forced.error, "--force overrides this check: QUORUM_AT_RISK");
    forced.unavailable("CHANGE_UNFINISHED");
    // Only one change can be in progress.
    ask(&endpoints, &format!("member remove {silent}"))
        .await
        .refused("CHANGE_IN_PROGRESS");
    cluster.node(silent).resume().expect("resumed");
    ends_removed(&mut cluster, live).await;
    load.progress(&cluster, 20).await;
    let left = endpoints_of(&cluster, &[leader, silent]);
    let mut rest = vec![leader, silent];
    rest.sort_unstable();
    assert_eq!(voters(&left).await, rest);

    // Two members are left. One can be removed while both answer, but the last one
    // cannot.
    let acknowledged = load.finish().await;
    check_all_nodes(&cluster, &acknowledged).await;
    ask(&left, &format!("member remove {}", rest[0]))
        .await
        .done();
    ends_removed(&mut cluster, rest[0]).await;
    let last = endpoints_of(&cluster, &rest[1..]);
    ask(&last, &format!("member remove {}", rest[1]))
        .await
        .refused("LAST_VOTER");
    check_all_nodes(&cluster, &acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_add_reports_why_a_node_is_refused() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let endpoints = cluster.endpoints();
    let known = cluster.nodes()[1].spec().clone();

    let node = start_waiting(&mut cluster, 4).await;
    let as_known = NodeSpec {
        id: 2,
        ..node.clone()
    };
    with_node(&endpoints, "member add", &as_known)
        .await
        .refused("MEMBER_EXISTS");
    let at_known = NodeSpec {
        id: 4,
        ..known.clone()
    };
    with_node(&endpoints, "member add", &at_known)
        .await
        .refused("ADDRESS_TAKEN");
    let (peer, client) = (node.peer_address(), node.client_address());
    let swapped = format!("member add 4 --peer-address {client} --client-address {peer}");
    let error = ask(&endpoints, &swapped).await.refused("WRONG_NODE");
    assert_contains!(error, "may be swapped");
    let another_id = NodeSpec {
        id: 7,
        ..node.clone()
    };
    let error = with_node(&endpoints, "member add", &another_id)
        .await
        .refused("WRONG_NODE");
    assert_contains!(error, "is node 4, not node 7");
    ask(&endpoints, "member promote 4")
        .await
        .refused("NOT_FOUND");
    ask(&endpoints, "member remove 4")
        .await
        .refused("NOT_FOUND");

    // An address without a node, and a node of another cluster, are refused.
    let absent = cluster.prepare_node(5, "").expect("files").clone();
    with_node(&endpoints, "member add", &absent)
        .await
        .refused("NODE_UNREACHABLE");
    let mut other = Cluster::prepare_waiting(0).expect("files");
    let foreign = start_waiting(&mut other, 6).await;
    run(&other, &init_line(&other)).await.done();
    let error = with_node(&endpoints, "member add", &foreign)
        .await
        .refused("WRONG_NODE");
    assert_contains!(error, "belongs to cluster");

    // A learner that dies is not promoted, and can be removed.
    with_node(&endpoints, "member add", &node).await.done();
    cluster.node(4).kill().await.expect("killed");
    ask(&endpoints, "member promote 4")
        .await
        .refused("NODE_SILENT");
    ask(&endpoints, "member remove 4").await.done();
    assert_eq!(voters(&endpoints).await, [1, 2, 3]);
    cluster.node(4).start().expect("started");
    ends_removed(&mut cluster, 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_init_forms_a_cluster_only_once() {
    let mut cluster = Cluster::prepare_waiting(3).expect("files");
    cluster.start_all().expect("started");
    for id in 1..=3 {
        waits(&cluster, id).await;
    }
    // A waiting node is alive but not ready, and says why.
    let admin_address = cluster.nodes()[0].spec().admin_address();
    let probe = get(&admin_address, "/livez").await;
    assert!(probe.starts_with("HTTP/1.1 200"), "{probe}");
    let probe = get(&admin_address, "/readyz").await;
    assert!(probe.starts_with("HTTP/1.1 503"), "{probe}");
    assert_contains!(probe, "huntctl cluster init");
    let health = run(&cluster, "cluster health").await.text();
    assert_contains!(health, "waiting for `huntctl cluster init`");
    let init = init_line(&cluster);

    // No cluster is formed while a member is missing.
    cluster.node(3).kill().await.expect("killed");
    let briefly = format!("{init} --timeout 2s");
    let error = ask(&endpoints_of(&cluster, &[1]), &briefly).await;
    assert_ne!(error.status, 0);
    assert_contains!(error.error, "NODE_UNREACHABLE");
    waits(&cluster, 1).await;
    cluster.node(3).start().expect("started");
    waits(&cluster, 3).await;

    // The command goes to a node other than the coordinator, and the client moves on to the
    // coordinator.
    let second = endpoints_of(&cluster, &[2]);
    let formed = ask(&second, &init).await.done();
    assert_eq!(formed["already_formed"], false);
    cluster.wait_ready().await.expect("all serve");
    let cluster_id = formed["cluster_id"].clone();
    for id in 1..=3 {
        let again = ask(&endpoints_of(&cluster, &[id]), &init).await.done();
        assert_eq!(again["already_formed"], true);
        assert_eq!(again["cluster_id"], cluster_id);
    }
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    load.check(&cluster).await;

    // A cluster formed by its nodes' configurations counts as formed.
    let configured = Cluster::start(1).await.expect("a cluster of one");
    let there = run(&configured, "cluster init").await.done();
    assert_eq!(there["already_formed"], true);
}

/// A request gets "already done" only if it exactly matches the request that was carried out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn already_done_is_returned_only_for_an_identical_request() {
    let mut cluster = Cluster::prepare_waiting(2).expect("files");
    cluster.start_all().expect("started");
    for id in [1, 2] {
        waits(&cluster, id).await;
    }
    let first = endpoints_of(&cluster, &[1]);
    // A waiting node says what it waits for.
    let waiting = ask(&first, "hunt list --timeout 1s").await.error;
    assert_contains!(waiting, "huntctl cluster init");
    let init = init_line(&cluster);
    let formed = ask(&first, &init).await.done();
    assert_eq!(formed["already_formed"], false);
    assert_eq!(formed["warnings"], serde_json::json!([]));
    assert_eq!(ask(&first, &init).await.done()["already_formed"], true);

    // Every node refuses to form the cluster with three members, because it was already
    // formed with two.
    let third = start_waiting(&mut cluster, 3).await;
    let more: Vec<String> = cluster.nodes().iter().map(as_member).collect();
    for id in [1, 2, 3] {
        let error = ask(&endpoints_of(&cluster, &[id]), &init_line(&cluster))
            .await
            .refused("MEMBERS_DIFFER");
        for listed in &more {
            let listed = listed.trim_start_matches("--member=");
            assert!(error.contains(listed), "{listed}: {error}");
        }
        assert_contains!(error, "this request was not applied");
    }
    // Another address for the second member is refused too.
    let unused = cluster.prepare_node(4, "").expect("files").clone();
    let client = cluster.nodes()[1].spec().client_address();
    let moved = init.replace(&client, &unused.client_address());
    let error = ask(&first, &moved).await.refused("MEMBERS_DIFFER");
    assert_contains!(error, &client, &unused.client_address());

    // The addresses of an added member are checked too. Its client address must not be
    // that of another node. An address at which no node answers is accepted only with
    // `--force`.
    let peer = third.peer_address();
    let add_at = async |client_address: &str| {
        let line = format!("member add 3 --peer-address {peer} --client-address {client_address}");
        ask(&first, &line).await
    };
    let mut other = Cluster::start(1).await.expect("another cluster");
    let elsewhere = other.nodes()[0].spec().client_address();
    add_at(&elsewhere).await.refused("WRONG_NODE");
    other.node(1).kill().await.expect("killed");
    let error = add_at(&elsewhere).await.refused("NODE_SILENT");
    assert_contains!(error, &elsewhere);
    let list = ask(&first, "member list").await.done();
    assert_eq!(
        list["members"].as_array().map(Vec::len),
        Some(2),
        "{list:#}"
    );
    let replace = format!("member replace 2 3 --peer-address {peer} --client-address {elsewhere}");
    ask(&first, &replace).await.refused("NODE_SILENT");
    let replaced = ask(&first, &format!("{replace} --force")).await;
    assert_eq!(replaced.done_saying("warning")["already_done"], false);
    assert_eq!(add_at(&elsewhere).await.done()["already_done"], true);
    let error = add_at(&third.client_address())
        .await
        .refused("MEMBER_EXISTS");
    assert_contains!(error, &elsewhere, &third.client_address());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_to_the_named_node() {
    let cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    for round in 0..3 {
        load.progress(&cluster, 50).await;
        let leader = cluster.leader().await.expect("a leader");
        let to = if round % 2 == 0 {
            leader % 3 + 1
        } else {
            (leader + 1) % 3 + 1
        };
        let answer = run(&cluster, &format!("leader transfer --to {to}")).await;
        assert_eq!(answer.done()["leader_id"], to);
        assert_eq!(cluster.leader().await.expect("a leader"), to);
    }
    let endpoints = cluster.endpoints();
    ask(&endpoints, "leader transfer --to 9")
        .await
        .refused("INVALID");
    load.progress(&cluster, 50).await;
    load.check(&cluster).await;
}

/// A change of the members has two steps (joint consensus). The leader dies when the
/// first step is in its log but not committed. The next leader finishes the change, even
/// if it is the node to be removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_finishes_an_interrupted_member_change() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    let [silent, live] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    cluster.node(silent).pause().expect("paused");
    let endpoints = endpoints_of(&cluster, &[leader]);
    let briefly = format!("member remove {live} --force --timeout 2s");
    let forced = ask(&endpoints, &briefly).await;
    assert_eq!(forced.status, 4, "{}", forced.error);
    let list = ask(&endpoints, "member list").await.done();
    assert_eq!(list["change_in_progress"], true, "{list:#}");

    cluster.node(leader).kill().await.expect("killed");
    cluster.node(silent).resume().expect("resumed");
    cluster.node(leader).start().expect("started again");
    ends_removed(&mut cluster, live).await;
    let left = endpoints_of(&cluster, &[leader, silent]);
    let mut rest = vec![leader, silent];
    rest.sort_unstable();
    assert_eq!(voters(&left).await, rest);
    load.progress(&cluster, 20).await;
    load.check(&cluster).await;
}

/// The coordinator dies as soon as it has chosen the cluster's id. Repeating the same
/// command finishes the formation of the cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_init_survives_the_death_of_its_coordinator() {
    let mut cluster = Cluster::prepare_waiting(3).expect("files");
    cluster.start_all().expect("started");
    for id in 1..=3 {
        waits(&cluster, id).await;
    }
    let init = init_line(&cluster);
    let endpoints = endpoints_of(&cluster, &[1]);
    let mut command = huntctl(&endpoints);
    let mut first = command
        .args(init.split(' '))
        .spawn()
        .expect("huntctl starts");
    let chosen = until(&cluster, "the cluster's id", async || {
        let status = cluster.status(1).await?;
        (!status.cluster_id.is_empty()).then_some(status.cluster_id)
    })
    .await;
    cluster.node(1).kill().await.expect("killed");
    first.kill().await.expect("killed");
    cluster.node(1).start().expect("started again");
    let formed = ask(&endpoints, &init).await.done();
    assert_eq!(formed["cluster_id"], chosen.as_str());
    cluster.wait_ready().await.expect("all serve");
    assert_eq!(voters(&endpoints).await, [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_node_does_not_lead_until_it_is_undrained() {
    let cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    load.progress(&cluster, 50).await;
    // Two of three nodes are drained, each while it leads, so that the third ends up as
    // leader.
    let mut drained = Vec::new();
    for _ in 0..2 {
        let leader = cluster.leader().await.expect("a leader");
        assert!(!drained.contains(&leader), "a drained node leads");
        let by_id = format!("node drain --node {leader}");
        let answer = run(&cluster, &by_id).await.done();
        assert_eq!(answer["node_id"], leader);
        assert_eq!(answer["draining"], true);
        drained.push(leader);
        until(&cluster, "a leader that is in service", async || {
            let now = cluster.leader().await.ok()?;
            (!drained.contains(&now)).then_some(())
        })
        .await;
        load.progress(&cluster, 50).await;
    }
    let away = endpoints_of(&cluster, &drained[..1]);
    // A drained node accepts no writes, and a client that knows only this node finds
    // another one.
    let options = ClientOptions {
        timeout: Duration::from_secs(1),
        follow_leader: false,
        ..ClientOptions::default()
    };
    let alone = Client::connect(&away, options).expect("an address");
    let refused = alone.session("s").await.expect_err("drained").to_string();
    assert_contains!(refused, "DRAINING", "an operator has drained this node");
    let event = r#"{"hunt":"pier","custom":{"type":"position","text":"here"}}"#;
    ask(&away, &format!("event append {event}")).await.done();
    let health = run(&cluster, "cluster health").await;
    assert_eq!(health.json()["healthy"], false, "{:#}", health.json());

    let transfer = format!("leader transfer --to {}", drained[0]);
    run(&cluster, &transfer).await.refused("NODE_DRAINED");
    let answer = ask(&away, "node undrain").await.done();
    assert_eq!(answer["draining"], false);
    let answer = run(&cluster, &transfer).await.done();
    assert_eq!(answer["leader_id"], drained[0]);
    load.progress(&cluster, 50).await;
    load.check(&cluster).await;
}

fn drained_of(list: &Value) -> Vec<u64> {
    let members = list["members"].as_array().expect("members").iter();
    members
        .filter(|member| member["draining"] == true)
        .map(|member| member["node_id"].as_u64().expect("an id"))
        .collect()
}

/// Draining takes several steps. A concurrent undrain must leave the node either fully drained
/// or fully in service.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_drain_and_undrain_leave_a_consistent_state() {
    let cluster = Cluster::start(3).await.expect("a cluster");
    for _ in 0..6 {
        let leader = cluster.leader().await.expect("a leader");
        let there = endpoints_of(&cluster, &[leader]);
        let (drain, undrain) = tokio::join!(ask(&there, "node drain"), ask(&there, "node undrain"));
        drain.done();
        undrain.done();
        // Wait, because the leader learns the node's drain state only from the next hello.
        until(&cluster, "one state of the node", async || {
            let list = ask(&there, "member list").await.done();
            let health = ask(&there, "cluster health").await;
            (health.json()["healthy"] == drained_of(&list).is_empty()).then_some(())
        })
        .await;
        ask(&there, "node undrain").await.done();
    }
}

/// The last node in service cannot be drained. While it is down, a drained node leads and
/// accepts writes, and leadership does not flap.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_nodes_lead_only_if_no_other_node_can() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    let last = cluster.leader().await.expect("a leader");
    let mut drained = vec![last % 3 + 1, (last + 1) % 3 + 1];
    drained.sort_unstable();
    for id in &drained {
        let there = endpoints_of(&cluster, &[*id]);
        ask(&there, "node drain").await.done();
    }
    // A drained node can be drained again.
    let again = endpoints_of(&cluster, &drained[..1]);
    ask(&again, "node drain").await.done();
    let there = endpoints_of(&cluster, &[last]);
    let error = ask(&there, "node drain").await.refused("LAST_IN_SERVICE");
    assert_contains!(
        error,
        "this request was not applied",
        &format!("node {} is drained", drained[0])
    );
    let list = ask(&there, "member list").await.done();
    assert_eq!(drained_of(&list), drained, "{list:#}");
    let status = ask(&there, "cluster status").await.done();
    for node in status.as_array().expect("nodes") {
        let serves = node["node_id"] == last;
        assert_eq!(node["draining"], !serves, "{node:#}");
        assert_eq!(node["partitions"][0]["ready"], serves, "{node:#}");
    }
    load.progress(&cluster, 20).await;
    assert_eq!(cluster.leader().await.expect("a leader"), last);

    cluster.node(last).kill().await.expect("killed");
    load.progress(&cluster, 50).await;
    let leader = cluster.leader().await.expect("a leader");
    assert!(drained.contains(&leader));
    let before = term_on(&cluster, leader).await;
    load.progress(&cluster, 300).await;
    assert_eq!(term_on(&cluster, leader).await, before, "leadership stays");

    cluster.node(last).start().expect("started again");
    until(&cluster, "leadership of the node in service", async || {
        let leader = cluster.leader().await.ok()?;
        (leader == last).then_some(())
    })
    .await;
    load.progress(&cluster, 20).await;
    load.check(&cluster).await;
}

/// A leader without a successor keeps its leadership and says so.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_transferred_to_an_unresponsive_node() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    load.progress(&cluster, 50).await;
    let leader = cluster.leader().await.expect("a leader");
    let [silent, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let endpoints = endpoints_of(&cluster, &[leader]);
    let leads = async |cluster: &Cluster| {
        let status = cluster.status(leader).await.expect("it answers");
        let partition = &status.partitions[0];
        (partition.role(), partition.term)
    };
    let before = leads(&cluster).await;
    assert_eq!(before.0, Role::Leader);

    cluster.node(silent).pause().expect("paused");
    let transfer = format!("leader transfer --to {silent}");
    let error = ask(&endpoints, &transfer).await.refused("NODE_SILENT");
    assert_contains!(error, "this request was not applied");
    load.progress(&cluster, 20).await;
    assert_eq!(leads(&cluster).await, before);

    // Without a quorum there is no successor, whether one is named or not.
    cluster.node(other).pause().expect("paused");
    ask(&endpoints, &transfer).await.refused("NODE_SILENT");
    let error = ask(&endpoints, "leader transfer")
        .await
        .refused("NO_SUCCESSOR");
    assert_contains!(error, &format!("node {other} is not reachable"));
    assert_eq!(leads(&cluster).await, before);
    // The status agrees with the readiness probe.
    let admin_address = cluster.node(leader).spec().admin_address();
    until(&cluster, "a leader that is not ready", async || {
        let status = cluster.status(leader).await?;
        (!status.partitions[0].ready).then_some(())
    })
    .await;
    let probe = get(&admin_address, "/readyz").await;
    assert!(probe.starts_with("HTTP/1.1 503"), "{probe}");

    cluster.node(silent).resume().expect("resumed");
    cluster.node(other).resume().expect("resumed");
    cluster.wait_ready().await.expect("all serve");
    load.progress(&cluster, 20).await;
    load.check(&cluster).await;
}

/// Repeats a change until it is done. An operator may do so, whatever the outcome of
/// the first attempt.
async fn until_done(cluster: &Cluster, members: &[u64], line: &str) {
    let mut last = String::new();
    let done = cluster.wait_for("a change of the members", async || {
        let answer = ask(&endpoints_of(cluster, members), line).await;
        last = answer.error;
        (answer.status == 0).then_some(())
    });
    let done = done.await;
    done.unwrap_or_else(|error| panic!("{line}: {last}\n{error}"));
}

/// Waits for a leader among `members`. Other nodes are not asked, because a node that
/// waits to be given a cluster knows no leader.
async fn leader_among(cluster: &Cluster, members: &[u64]) -> u64 {
    until(cluster, "a leader among the members", async || {
        for id in members {
            let status = cluster.status(*id).await?;
            if status.partitions.first()?.role() == Role::Leader {
                return Some(*id);
            }
        }
        None
    })
    .await
}

/// Adds and removes random nodes for HUNTLOG_MEMBER_SECONDS (10 when not set), and kills
/// the leader in the middle of about half of the changes. HUNTLOG_MEMBER_SEED repeats
/// the random choices.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn random_changes_with_leader_kills_lose_and_duplicate_nothing() {
    let seconds = setting("HUNTLOG_MEMBER_SECONDS", 10);
    let mut random = Random::seeded_by("HUNTLOG_MEMBER_SEED");
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    let mut members = vec![1, 2, 3];
    let mut next_id = 4;
    let end = tokio::time::Instant::now() + Duration::from_secs(seconds);
    while tokio::time::Instant::now() < end || next_id == 4 {
        let grows = match members.len() {
            ..=3 => true,
            4 => random.below(2) == 0,
            _ => false,
        };
        let kills = random.below(2) == 0;

        // The first member stays, because the clients were given its address.
        let place = 1 + random.below(members.len() as u64 - 1);
        let leaves = members[usize::try_from(place).expect("small")];
        let commands = if grows {
            let node = start_waiting(&mut cluster, next_id).await;
            let add = format!(
                "member add {next_id} --peer-address {} --client-address {}",
                node.peer_address(),
                node.client_address()
            );
            vec![add, format!("member promote {next_id}")]
        } else {
            vec![format!("member remove {leaves}")]
        };
        for command in &commands {
            if kills {
                let leader = leader_among(&cluster, &members).await;
                let endpoints = endpoints_of(&cluster, &members);
                let mut first = huntctl(&endpoints);
                let mut first = first
                    .args(command.split(' '))
                    .spawn()
                    .expect("huntctl starts");
                load.progress(&cluster, random.below(4)).await;
                cluster.node(leader).kill().await.expect("killed");
                cluster.node(leader).start().expect("started again");
                // The outcome does not matter, because the change is repeated below
                // until it is done.
                let _ = first.wait().await.expect("a child of ours");
            }
            until_done(&cluster, &members, command).await;
        }
        if grows {
            members.push(next_id);
            next_id += 1;
        } else {
            members.retain(|id| *id != leaves);
            ends_removed(&mut cluster, leaves).await;
        }
        load.progress(&cluster, 20).await;
    }
    cluster.wait_ready().await.expect("all serve");
    assert_eq!(voters(&endpoints_of(&cluster, &members)).await, members);
    load.check(&cluster).await;
}
