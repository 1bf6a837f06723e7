//! The Rust library, the notifier and the load tools on clusters with pools and placement.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_client::proto::{self, Filter};
use huntlog_client::{
    Client, ClientOptions, Delivery, Done, Producer, StartAll, WorkerOptions, event,
};
use huntlog_jepsen::{Cluster, binary};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

use super::{start_placed, start_unplaced};
use crate::support::{created, long_timeout_client, no_node_panicked, run, run_text, succeed};

async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_mins(2), future)
        .await
        .expect(what)
}

async fn create_hunt(producer: &Producer, hunt: &str) -> u32 {
    let ticket = producer.append(created(hunt)).await;
    let created = ticket.expect("valid").await.expect("appended");
    assert!(created.offset().is_some(), "{created:?}");
    created.partition
}

/// Starts a notifier that posts all events to `sink`.
async fn start_notifier(cluster: &Cluster, sink: &TcpListener) -> Child {
    let (nodes, sink) = (cluster.endpoints(), sink.local_addr().expect("bound"));
    let (ip, file) = (sink.ip(), cluster.dir().join("notifier.toml"));
    let text = format!(
        "[cluster]\nnodes = {nodes:?}\n[admin]\nlisten = '{ip}:7700'\n[[endpoint]]\nname = 'all'\n\
         url = 'http://{sink}/'\nsecret = 'whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYX'\n\
         allow_http = true\nallow_private = true\n"
    );
    std::fs::write(&file, text).expect("written");
    let command = |verb: &str| {
        let mut command = Command::new(binary("huntlog-notifier").expect("it is built"));
        command
            .args([verb, "--config"])
            .arg(&file)
            .kill_on_drop(true);
        command
    };
    succeed(command("init")).await;
    command("run").spawn().expect("it starts")
}

/// Accepts the notifier's requests until one is about `hunt`.
async fn notified(sink: &TcpListener, hunt: &str) {
    loop {
        let (mut stream, _) = sink.accept().await.expect("a connection");
        let response = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        let mut request = Vec::new();
        // The body is a JSON object, and no header ends as one does.
        while !request.ends_with(b"}") && stream.read_buf(&mut request).await.expect("read") > 0 {}
        stream.write_all(response).await.expect("written");
        if String::from_utf8_lossy(&request).contains(&format!("{hunt:?}")) {
            return;
        }
    }
}

async fn consumers_see_a_new_pool(cluster: Cluster, follow_leader: bool) {
    let options = ClientOptions {
        timeout: Duration::from_mins(2),
        follow_leader,
        ..ClientOptions::default()
    };
    let connect = || Client::connect(cluster.endpoints(), options.clone()).expect("addresses");
    let operator = long_timeout_client(&cluster);
    let group = proto::CreateGroupRequest {
        group: "all".to_owned(),
        policy: Some(proto::GroupPolicy::default()),
        ..Default::default()
    };
    operator.create_group(group).await.expect("created");

    // Each has a client of its own, and so has to find the pool by itself.
    let producer = connect().session("game").await.expect("opened");
    let mut all = connect()
        .subscribe_all(StartAll::End, None)
        .await
        .expect("started");
    let (sender, mut handled) = mpsc::unbounded_channel();
    let worker = connect().worker("all", WorkerOptions::default());
    let worker = tokio::spawn(worker.run(move |delivery: Delivery| {
        let _ = sender.send(delivery.receipt.hunt);
        async { Ok(Done::default()) }
    }));
    let sink = TcpListener::bind((cluster.nodes()[0].spec().ip.as_str(), 0))
        .await
        .expect("bound");
    let _notifier = start_notifier(&cluster, &sink).await;
    let mut all_see = async |hunt: &str| {
        let partition = create_hunt(&producer, hunt).await;
        let seen = in_time("the subscriber's event", all.next())
            .await
            .expect("an event");
        assert_eq!(seen.event.expect("set").hunt, hunt);
        assert_eq!(
            in_time("the worker's event", handled.recv())
                .await
                .as_deref(),
            Some(hunt)
        );
        in_time("the notifier's event", notified(&sink, hunt)).await;
        partition
    };
    all_see("pier").await;
    let added = operator
        .add_pool("next", 2, false)
        .await
        .expect("no consumer is an old one");
    let first = added.response.pool.expect("set").first_partition;
    let homes = [all_see("@next/reef#0").await, all_see("@next/reef#1").await];
    assert!(
        homes == [first, first + 1] || homes == [first + 1, first],
        "{homes:?}"
    );
    worker.abort();
    no_node_panicked(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_consumers_see_a_pool_of_a_cluster_with_one_partition() {
    consumers_see_a_new_pool(start_unplaced(1, 1, &[]).await, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn running_consumers_see_a_pool_of_a_placed_cluster() {
    consumers_see_a_new_pool(start_placed(5, 3, &[]).await, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_track_keeps_each_player_s_order_and_can_be_measured() {
    let cluster = start_unplaced(1, 1, &[]).await;
    let client = long_timeout_client(&cluster);
    let producer = client.session("game").await.expect("opened");
    create_hunt(&producer, "pier").await;
    client.add_pool("gps", 3, false).await.expect("added");
    let track = client
        .create_track("gps", "pier", 3)
        .await
        .expect("created");
    let mut sent = BTreeMap::<String, Vec<proto::Event>>::new();
    for number in 0..400 {
        let player = format!("player-{}", number % 20);
        let fix = event::custom(track.hunt_of(&player), &player, "fix", number.to_string());
        drop(producer.append(fix.clone()).await.expect("valid"));
        sent.entry(player).or_default().push(fix);
    }

    let reader = long_timeout_client(&cluster);
    let hunts = reader
        .track("gps", "pier")
        .await
        .expect("found")
        .hunts()
        .to_vec();
    let filter = Filter {
        hunts,
        types: vec![proto::EventType::Custom.into()],
        ..Filter::default()
    };
    let mut all = reader
        .subscribe_all(StartAll::Beginning, Some(filter))
        .await
        .expect("started");
    let mut seen = BTreeMap::<String, Vec<proto::Event>>::new();
    for _ in 0..400 {
        let fix = in_time("a fix", all.next())
            .await
            .expect("read")
            .event
            .expect("set");
        seen.entry(fix.player.clone()).or_default().push(fix);
    }
    assert_eq!(seen, sent);
    let shards = sent.keys().map(|player| track.hunt_of(player).to_owned());
    assert_eq!(BTreeSet::from_iter(shards).len(), track.hunts().len());

    for load in ["--pool gps", "--pool gps --shards 2"] {
        let bench =
            "bench append --verify --warm-up 0s --duration 300ms --assert errors=0,rejected=0";
        run_text(&cluster, &format!("{bench} {load}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_played_hunt_is_verified_on_its_replicas() {
    let cluster = start_placed(4, 2, &[]).await;
    long_timeout_client(&cluster)
        .add_pool("next", 2, false)
        .await
        .expect("added");
    run(
        &cluster,
        "play --hunt @next/pier --events 500 --ledger ledger",
    )
    .await
    .done();
    let report = run(&cluster, "verify --ledger ledger").await.done();
    assert_eq!(
        report["nodes"].as_array().map(Vec::len),
        Some(3),
        "{report}"
    );
}
