//! I11 on real nodes: a small legal request that expands into a large result costs
//! bounded memory, is answered by every node, and delays other clients only while it is
//! applied.

use std::time::Duration;

use huntlog_client::proto::{
    AppendRequest, AppendResponse, Batch, Clue, EventOutcome, HuntDefinition, ReadRequest,
    append_stream_response::Result as Answer,
};
use huntlog_client::{Client, Producer, event};
use huntlog_jepsen::Cluster;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Code;

use crate::support::{
    Acknowledged, StoredCluster, accepted_offset, append_batch, assert_contains, bring_up,
    check_all_nodes, events_at, fixture, from_offset, hunt_of, long_timeout_client, offsets_of,
    player_request, resident_bytes, run, start_cluster, start_nodes, until,
};

const HUNT: &str = "fan";
const SESSION: &str = "players";
const CLUES: usize = 4_096;
/// The number of players is limited by what a debug build can handle in time.
const PLAYERS: usize = 400;
const MIB: u64 = 1 << 20;
/// The limit of a node's resident memory after such a request.
const MEMORY_LIMIT: u64 = 512 * MIB;

fn clue(number: usize) -> String {
    match number {
        0 => "root".to_owned(),
        _ => format!("{number:0>128}"),
    }
}

/// A hunt in which one clue unlocks all others.
fn definition() -> HuntDefinition {
    let clue = |number| Clue {
        id: clue(number),
        answers: vec!["a".to_owned()],
        requires: (number > 0).then(|| clue(0)).into_iter().collect(),
        ..Clue::default()
    };
    hunt_of((0..CLUES).map(clue))
}

fn offsets(outcomes: &[EventOutcome]) -> Vec<u64> {
    outcomes.iter().map(accepted_offset).collect()
}

/// Sends a batch to each node again, as a single request and in a stream.
async fn repeat(cluster: &Cluster, request: &AppendRequest, expected: &[u64]) {
    let check = |answer: AppendResponse| {
        assert!(answer.duplicate);
        assert_eq!(offsets(&answer.outcomes), expected);
    };
    for id in 1..=3 {
        let mut client = events_at(cluster, id).await;
        let again = async || match client.append(request.clone()).await {
            Err(status) if status.code() == Code::Unavailable => None,
            answered => Some(answered),
        };
        let again = until(cluster, "a leader", again).await;
        check(again.expect("answered again").into_inner());
        let stream = client.append_stream(tokio_stream::iter([request.clone()]));
        let mut answers = stream.await.expect("opened").into_inner();
        let again = answers.message().await.expect("it goes on").expect("one");
        match again.result {
            Some(Answer::Appended(again)) => check(again),
            other => panic!("{other:?}"),
        }
    }
}

/// Reads everything from each node, and subscribes to each.
async fn read_all(cluster: &Cluster, last: u64) {
    for id in 1..=3 {
        let mut client = events_at(cluster, id).await;
        let read = client.read(ReadRequest::default()).await;
        let mut read = read.expect("readable").into_inner();
        let mut next = 0;
        while let Some(page) = read.message().await.expect("every event can be sent") {
            next += page.events.len() as u64;
        }
        assert!(next > last, "{next} events of {last}");
        let request = from_offset(0);
        let subscribed = client.subscribe(request).await;
        let mut subscribed = subscribed.expect("opened").into_inner();
        let followed = async {
            let mut next = 0;
            while next <= last {
                let page = subscribed.message().await.expect("it goes on");
                next += page.expect("it does not end").events.len() as u64;
            }
        };
        let followed = timeout(Duration::from_secs(60), followed).await;
        followed.expect("all of it arrives");
    }
}

/// Another client, which appends one event after another.
struct Bystander {
    stop: watch::Sender<bool>,
    appending: JoinHandle<Acknowledged>,
}

impl Bystander {
    async fn start(client: &Client, session: &str) -> Self {
        let producer = client.session(session).await.expect("a session");
        let (stop, stopped) = watch::channel(false);
        let appending = tokio::spawn(stand_by(producer, stopped));
        Self { stop, appending }
    }

    /// Returns the acknowledged events.
    async fn end(self) -> Acknowledged {
        self.stop.send(true).expect("it goes on until now");
        self.appending.await.expect("no panic")
    }
}

async fn stand_by(producer: Producer, stop: watch::Receiver<bool>) -> Acknowledged {
    let mut acknowledged = Acknowledged::new();
    while !*stop.borrow() {
        let chat = event::custom(HUNT, "", "chat", vec![7; 10_000]);
        let appended = append_batch(&producer, vec![chat]).await;
        let batch = (producer.session().to_owned(), appended.sequence);
        acknowledged.insert(batch, offsets_of(&appended));
    }
    acknowledged
}

fn player(number: usize) -> String {
    format!("p{number}")
}

/// Creates and starts the hunt, with `players` players in it.
async fn set_up(client: &Client, players: usize) -> Producer {
    let producer = client.session(SESSION).await.expect("a session");
    let mut events = vec![
        event::hunt_created(HUNT, definition()),
        event::hunt_opened(HUNT),
        event::hunt_started(HUNT),
    ];
    events.extend((0..players).map(|number| event::player_registered(HUNT, &player(number), "")));
    append_batch(&producer, events).await;
    producer
}

/// The session's second batch, in which every player solves the first clue.
fn solving(epoch: u64, players: usize) -> AppendRequest {
    let solved = |number| event::clue_attempted(HUNT, &player(number), &clue(0), "a");
    let batch = Batch {
        session: SESSION.to_owned(),
        epoch,
        sequence: 2,
        events: (0..players).map(solved).collect(),
        ..Default::default()
    };
    AppendRequest {
        partition: 0,
        batch: Some(batch),
    }
}

fn memory_is_bounded(cluster: &Cluster) {
    for node in cluster.nodes() {
        let bytes = resident_bytes(node);
        let id = node.spec().id;
        assert!(bytes < MEMORY_LIMIT, "node {id} holds {} MiB", bytes / MIB);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn unlocking_all_clues_for_all_players_does_not_affect_other_clients() {
    let config = "[snapshot]\nevery_bytes = 1048576\n";
    let mut cluster = start_cluster(3, config).await;
    let client = long_timeout_client(&cluster);
    let players = set_up(&client, PLAYERS).await;

    let bystander = Bystander::start(&client, "bystander").await;
    let request = solving(players.epoch(), PLAYERS);
    let events = request.batch.clone().expect("it has one").events;
    let first = offsets_of(&append_batch(&players, events).await);
    repeat(&cluster, &request, &first).await;
    read_all(&cluster, *first.last().expect("it has events")).await;
    let player = player_request(HUNT, &player(0));
    let player = client.player(player).await.expect("known").player;
    assert_eq!(player.expect("one").open_clues.len(), CLUES - 1);
    memory_is_bounded(&cluster);
    let mut acknowledged = bystander.end().await;
    assert!(!acknowledged.is_empty());

    // Each node can start again, from the entry itself or from a snapshot that covers it.
    let bystander = Bystander::start(&client, "bystander-2").await;
    for id in 1..=3 {
        cluster.node(id).kill().await.expect("killed");
        bring_up(&mut cluster, id).await;
    }
    acknowledged.extend(bystander.end().await);
    acknowledged.insert((players.session().to_owned(), 2), first);
    check_all_nodes(&cluster, &acknowledged).await;
}

/// Three nodes of 0.1.0 have applied an entry like that of the previous test, which their huntctl
/// sent. Their record of the entry has the names of all unlocked clues, 13 MB, which made the answer
/// to the append too large to send. `tests/data/v1/oversized-record.tar.xz` has their directories.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgraded_cluster_survives_an_oversized_unlock_record() {
    const PLAYERS: usize = 24;
    const EPOCH: u64 = 4;
    let mut stored = StoredCluster::unpack(&fixture(1, "oversized-record.tar.xz"), 1, 3, 1).await;
    let cluster = &mut stored.cluster;
    start_nodes(cluster).await;
    run(cluster, "cluster finalize").await.done();
    let request = solving(EPOCH, PLAYERS);
    // Three events set the hunt up, and then each player is registered.
    let first: Vec<u64> = (3 + PLAYERS as u64..).take(PLAYERS).collect();
    repeat(cluster, &request, &first).await;
    read_all(cluster, *first.last().expect("it has events")).await;
    memory_is_bounded(cluster);
    for node in cluster.nodes() {
        let log = node.log();
        assert_contains!(log, "unlocked more clues than its apply record can hold");
    }
    let acknowledged = [((SESSION.to_owned(), 2), first)];
    check_all_nodes(cluster, &acknowledged.into()).await;
}
