//! Appends continue while leaders die.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{Clue, EventOutcome, HuntDefinition};
use huntlog_client::{Client, event, partition_of};
use huntlog_jepsen::Cluster;
use huntlog_jepsen::history::producer_name;
use tokio::task::JoinSet;

use crate::support::{check_all_nodes, patient_client};

pub(crate) const HUNT: &str = "pier";

pub(crate) type Acknowledged = BTreeMap<(String, u64), Vec<u64>>;

/// The rounds for which a load stays at full speed after those that a test has waited for.
const FULL_SPEED_ROUNDS: u64 = 50;
/// The pause between a session's later rounds.
const TRICKLE: Duration = Duration::from_millis(100);

/// Several sessions that append until told to stop, in rounds of one batch for each partition. A
/// fault right after [`Self::progress`] meets them at full speed. Later they slow down, so that a
/// test that waits for a timer leaves the CPU to other tests.
pub(crate) struct Load {
    tasks: JoinSet<Acknowledged>,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    awaited: Arc<AtomicU64>,
}

impl Load {
    pub(crate) async fn start(cluster: &Cluster, sessions: u32) -> Self {
        let client = patient_client(cluster);
        let hunts = hunt_of_each(cluster.partitions());
        open_hunts(&client, &hunts).await;
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let awaited = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        for number in 0..sessions {
            let client = client.clone();
            let hunts = hunts.clone();
            let stop = stop.clone();
            let (acknowledged, awaited) = (acknowledged.clone(), awaited.clone());
            tasks.spawn(async move {
                let name = format!("server-{number}");
                let producer = client.session(&name).await.expect("a session");
                let mut batches = Acknowledged::new();
                while !stop.load(Ordering::Relaxed) {
                    let mut tickets = Vec::new();
                    for hunt in &hunts {
                        let position = event::custom(hunt.as_str(), "", "position", vec![7; 64]);
                        let batch = vec![position.clone(), position];
                        tickets.push(producer.append_batch(batch).await.expect("room"));
                    }
                    for (partition, ticket) in (0..).zip(tickets) {
                        let appended = ticket
                            .await
                            .expect("acknowledged within a minute, whoever dies");
                        let outcomes = appended.outcomes.expect("a fresh outcome is kept");
                        let offsets = outcomes.iter().map(accepted_offset).collect();
                        batches.insert(
                            (producer_name(&name, partition), appended.sequence),
                            offsets,
                        );
                    }
                    let rounds = acknowledged.fetch_add(1, Ordering::Relaxed);
                    if rounds > awaited.load(Ordering::Relaxed) + FULL_SPEED_ROUNDS {
                        tokio::time::sleep(TRICKLE).await;
                    }
                }
                batches
            });
        }
        Self {
            tasks,
            stop,
            acknowledged,
            awaited,
        }
    }

    /// Waits until `more` further rounds are acknowledged.
    pub(crate) async fn progress(&self, cluster: &Cluster, more: u64) {
        let wanted = self.acknowledged.load(Ordering::Relaxed) + more;
        self.awaited.fetch_max(wanted, Ordering::Relaxed);
        cluster
            .wait_for("further acknowledged batches", async || {
                (self.acknowledged.load(Ordering::Relaxed) >= wanted).then_some(())
            })
            .await
            .expect("appends go on");
    }

    pub(crate) async fn finish(mut self) -> Acknowledged {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Acknowledged::new();
        while let Some(batches) = self.tasks.join_next().await {
            all.extend(batches.expect("no producer panicked"));
        }
        all
    }
}

/// Creates the hunt that all appends go to, unless it exists.
pub(crate) async fn open_hunt(client: &Client) {
    open_hunts(client, &hunt_of_each(1)).await;
}

/// Returns the id of one hunt in each partition. [`HUNT`] is among them.
pub(crate) fn hunt_of_each(partitions: u32) -> Vec<String> {
    let hunt_in = |partition| {
        let numbered = (1..u32::MAX).map(|number| format!("{HUNT}-{number}"));
        let mut ids = std::iter::once(HUNT.to_owned()).chain(numbered);
        ids.find(|id| partition_of(id, partitions) == partition)
            .expect("each partition has slots")
    };
    (0..partitions).map(hunt_in).collect()
}

/// Creates these hunts, unless they exist.
pub(crate) async fn open_hunts(client: &Client, hunts: &[String]) {
    let setup = client.session("setup").await.expect("a session");
    for hunt in hunts.iter().map(String::as_str) {
        let batch = vec![
            event::hunt_created(hunt, definition()),
            event::hunt_opened(hunt),
        ];
        let ticket = setup.append_batch(batch).await.expect("room");
        ticket.await.expect("the hunt is created");
    }
    setup.close().await.expect("nothing is open");
}

pub(crate) fn accepted_offset(outcome: &EventOutcome) -> u64 {
    match &outcome.outcome {
        Some(Outcome::Accepted(accepted)) => accepted.offset,
        other => panic!("position reports are accepted, not {other:?}"),
    }
}

fn definition() -> HuntDefinition {
    HuntDefinition {
        title: "Along the pier".into(),
        clues: vec![Clue {
            id: "bollard".into(),
            answers: vec!["seven".into()],
            points: 1,
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leaders_lose_and_repeat_nothing() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 8).await;
    for _ in 0..3 {
        load.progress(&cluster, 200).await;
        let leader = cluster.leader().await.expect("a leader");
        cluster.node(leader).kill().await.expect("killed");
        load.progress(&cluster, 200).await;
        let next = cluster.leader().await.expect("another leader");
        assert_ne!(leader, next);
        cluster.node(leader).start().expect("started again");
        cluster.wait_ready().await.expect("it catches up");
    }
    let acknowledged = load.finish().await;
    check_all_nodes(&cluster, &acknowledged).await;
}

/// When the connection to a killed leader breaks, a follower asks for votes early. By its
/// timer alone, it would wait until the lease and the minimum election timeout had passed
/// without a heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_connection_ends_the_wait_for_a_killed_leader() {
    const HEARTBEAT: Duration = Duration::from_millis(100);
    const ELECTION_MIN: Duration = Duration::from_millis(3000);
    const LEASE: Duration = Duration::from_millis(3001);
    let timers = format!(
        "[raft]\nheartbeat_ms = {}\nelection_min_ms = {}\nelection_max_ms = {}\n",
        HEARTBEAT.as_millis(),
        ELECTION_MIN.as_millis(),
        LEASE.as_millis(),
    );
    let mut cluster = Cluster::prepare(3, &timers).expect("files");
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("a cluster");
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 10).await;
    let leader = cluster.leader().await.expect("a leader");
    let killed = Instant::now();
    cluster.node(leader).kill().await.expect("killed");
    load.progress(&cluster, 10).await;
    let took = killed.elapsed();
    // The last heartbeat may have arrived some heartbeat intervals before the kill.
    let by_timer = LEASE + ELECTION_MIN - 5 * HEARTBEAT;
    assert!(took < by_timer, "{took:?} after the kill");
    let next = cluster.leader().await.expect("another leader");
    let log = cluster.node(next).log();
    assert!(log.contains("asking for votes"), "{log}");
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_cluster_that_is_killed_comes_back_with_everything() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 8).await;
    for _ in 0..2 {
        load.progress(&cluster, 200).await;
        for id in 1..=3 {
            cluster.node(id).kill().await.expect("killed");
        }
        cluster.start_all().expect("started again");
        cluster.wait_ready().await.expect("all come back");
    }
    load.progress(&cluster, 200).await;
    let acknowledged = load.finish().await;
    check_all_nodes(&cluster, &acknowledged).await;
}

/// Kills one or two random nodes and starts them again, repeatedly for
/// HUNTLOG_KILL_SECONDS (10 when not set). HUNTLOG_KILL_SEED repeats the random choices.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_kills_lose_and_repeat_nothing() {
    let setting = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let seconds = setting("HUNTLOG_KILL_SECONDS", 10);
    let mut random = setting("HUNTLOG_KILL_SEED", u64::from(std::process::id()));
    println!("repeat with HUNTLOG_KILL_SEED={random}");
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 8).await;
    let end = tokio::time::Instant::now() + Duration::from_secs(seconds);
    let mut rounds = 0;
    while tokio::time::Instant::now() < end || rounds == 0 {
        // xorshift64: any generator that repeats its sequence for a seed will do.
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        let first = random % 3 + 1;
        cluster.node(first).kill().await.expect("killed");
        if random & 8 == 0 {
            cluster.node(first % 3 + 1).kill().await.expect("killed");
        } else {
            load.progress(&cluster, random % 200).await;
        }
        cluster.start_all().expect("started again");
        load.progress(&cluster, random % 100 + 1).await;
        rounds += 1;
    }
    cluster.wait_ready().await.expect("all come back");
    let acknowledged = load.finish().await;
    check_all_nodes(&cluster, &acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_leader_hands_over_first() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    load.progress(&cluster, 100).await;
    let leader = cluster.leader().await.expect("a leader");
    let status = cluster.node(leader).stop().await.expect("stopped");
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
    let log = cluster.node(leader).log();
    assert!(log.contains("leadership handed over"), "{log}");
    load.progress(&cluster, 100).await;
    cluster.node(leader).start().expect("started again");
    cluster.wait_ready().await.expect("it catches up");
    let acknowledged = load.finish().await;
    check_all_nodes(&cluster, &acknowledged).await;
}
