//! Members with host names, while look-ups are slow, fail, or lead to the wrong node.

use std::time::Duration;

use huntlog_jepsen::Cluster;
use tokio::time::Instant;

use super::{probe, roles};
use crate::support::{
    NameServers, ask, ask_text, assert_contains, bring_up, direct_client, host_name, prepare, run,
    start_cluster, start_nodes, start_waiting, until, with_name_servers,
};

async fn start_named(servers: &NameServers) -> Cluster {
    let mut cluster = prepare(3, 1, "");
    servers.name_members(&cluster);
    start_nodes(&mut cluster).await;
    cluster
}

fn ips(cluster: &Cluster) -> Vec<String> {
    cluster
        .nodes()
        .iter()
        .map(|node| node.spec().ip.clone())
        .collect()
}

fn endpoint(ip: &str) -> String {
    format!("{}:7650", host_name("client", ip))
}

/// The client knows only the leader at first, and the followers have never replicated to each other.
#[test]
fn a_failover_needs_no_name_server() {
    with_name_servers(async |servers| {
        let mut cluster = start_named(servers).await;
        let (leader, _) = roles(&cluster).await;
        let first = endpoint(&cluster.node(leader).spec().ip);
        let client = huntlog_client::Client::connect([first], Default::default()).expect("valid");
        client.session("before").await.expect("a session");

        servers.silence(2);
        cluster.node(leader).kill().await.expect("killed");
        until(&cluster, "a write", async || {
            client.session("after").await.ok()
        })
        .await;
    });
}

#[test]
#[ignore = "scripts/test --all networks"]
fn slow_lookups_only_delay_formation_restarts_commands_and_new_members() {
    with_name_servers(async |servers| {
        servers.silence(1);
        let mut cluster = start_named(servers).await;
        let mut probe = probe(&cluster).await;
        let (leader, _) = roles(&cluster).await;
        cluster.node(leader).kill().await.expect("killed");
        probe
            .require_progress(Instant::now())
            .await
            .expect("progress");
        bring_up(&mut cluster, leader).await;

        let one = [endpoint(&ips(&cluster)[0])];
        ask(&one, "--timeout 30s hunt list").await.done();
        ask(&one, "cluster health").await.done();
        let (_, report) = ask_text(&one, "doctor --fast").await;
        assert_contains!(report, "dns_failing", "the DNS look-up of peer-");
        assert!(!report.contains("node_down"), "{report}");
        ask(&one, "--timeout 1s hunt list")
            .await
            .unavailable("DNS look-up");

        let new = start_waiting(&mut cluster, 4).await;
        let name = host_name("node", &new.ip);
        servers.set(&name, &new.ip);
        let line = format!(
            "--timeout 30s member add 4 --peer-address {name}:7651 --client-address {name}:7650"
        );
        run(&cluster, &line).await.done();
    });
}

#[test]
#[ignore = "scripts/test --all networks"]
fn failing_lookups_are_named_and_back_off() {
    with_name_servers(async |servers| {
        let mut cluster = prepare(3, 1, "");
        servers.name_members(&cluster);
        servers.forget_all();
        let started = Instant::now();
        cluster.start_all().expect("started");
        let warning = until(&cluster, "a warning", async || {
            let log = cluster.nodes()[0].log();
            log.lines()
                .find(|line| line.contains("is not formed yet"))
                .map(str::to_owned)
        })
        .await;
        assert_contains!(warning, "the DNS look-up of peer-", "has failed");
        // Each node looks up two names: five times at first, and then every other second. The
        // resolver asks twice for a name that does not exist.
        let (lookups, seconds) = (servers.lookups() as u64, started.elapsed().as_secs());
        assert!(
            lookups <= 2 * 6 * (5 + seconds / 2),
            "{lookups} in {seconds} s"
        );
        let one = [endpoint(&ips(&cluster)[0])];
        ask(&one, "cluster status").await.unavailable("DNS look-up");

        servers.name_members(&cluster);
        cluster.wait_ready().await.expect("formed");
        let mut probe = probe(&cluster).await;
        servers.forget_all();
        let (leader, _) = roles(&cluster).await;
        cluster.node(leader).kill().await.expect("killed");
        let progress = probe.require_progress(Instant::now() + Duration::from_secs(3));
        progress.await.expect("progress");
    });
}

#[test]
fn nodes_with_each_others_addresses_recover_once_the_names_are_right() {
    with_name_servers(async |servers| {
        let mut cluster = start_named(servers).await;
        let mut probe = probe(&cluster).await;
        let (old, mut new) = (ips(&cluster), ips(&cluster));
        new.rotate_left(1);
        for (node, ip) in cluster.nodes_mut().iter_mut().zip(&new) {
            node.kill().await.expect("killed");
            node.set_env("HUNTLOG_LISTEN__PEER", &format!("{ip}:7651"));
        }
        cluster.start_all().expect("started");
        until(&cluster, "refusals", async || {
            let mut logs = cluster.nodes().iter().map(|node| node.log());
            logs.all(|log| log.contains("a peer refuses this node"))
                .then_some(())
        })
        .await;

        for (old, new) in old.iter().zip(&new) {
            servers.set(&host_name("peer", old), new);
        }
        cluster.wait_ready().await.expect("ready again");
        probe
            .require_progress(Instant::now())
            .await
            .expect("progress");
    });
}

#[test]
#[ignore = "scripts/test --all networks"]
fn a_client_leaves_the_wrong_node_once_the_name_is_right() {
    with_name_servers(async |servers| {
        let (mut cluster, other) = (start_named(servers).await, start_cluster(1, "").await);
        let own = ips(&cluster);
        let (name, client) = (
            host_name("client", &own[0]),
            direct_client(&endpoint(&own[0])),
        );
        let reaches = async |id| (client.status().await.ok()?.node_id == id).then_some(());
        servers.set(&name, &own[1]);
        until(&cluster, "another member", async || reaches(2).await).await;
        servers.set(&name, &own[0]);
        until(&cluster, "the right member", async || reaches(1).await).await;

        servers.set(&name, &ips(&other)[0]);
        cluster.node(1).kill().await.expect("killed");
        let error = client
            .status()
            .await
            .expect_err("another cluster")
            .to_string();
        assert_contains!(error, "WRONG_CLUSTER");
        bring_up(&mut cluster, 1).await;
        servers.set(&name, &own[0]);
        until(&cluster, "the right cluster", async || reaches(1).await).await;
    });
}
