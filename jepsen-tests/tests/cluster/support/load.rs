//! Appends in the background, and records what was acknowledged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use huntlog_client::event;
use huntlog_jepsen::Cluster;
use huntlog_jepsen::history::producer_name;
use tokio::task::JoinSet;

use super::{
    check_all_nodes, hunt_of_each, long_timeout_client, no_node_panicked, offsets_of, open_hunts,
    until,
};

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
        Self::with_payloads(cluster, sessions, |_| 64).await
    }

    /// Starts a load whose events have `payload_bytes`, given the rounds of all sessions so far.
    pub(crate) async fn with_payloads(
        cluster: &Cluster,
        sessions: u32,
        payload_bytes: fn(u64) -> usize,
    ) -> Self {
        let client = long_timeout_client(cluster);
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
                        let payload = vec![7; payload_bytes(acknowledged.load(Ordering::Relaxed))];
                        let position = event::custom(hunt.as_str(), "", "position", payload);
                        let batch = vec![position.clone(), position];
                        tickets.push(producer.append_batch(batch).await.expect("room"));
                    }
                    for (partition, ticket) in (0..).zip(tickets) {
                        let appended = ticket
                            .await
                            .expect("acknowledged within a minute, whoever dies");
                        let batch = (producer_name(&name, partition), appended.sequence);
                        batches.insert(batch, offsets_of(&appended));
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
        until(cluster, "further acknowledged batches", async || {
            (self.acknowledged.load(Ordering::Relaxed) >= wanted).then_some(())
        })
        .await;
    }

    pub(crate) async fn finish(mut self) -> Acknowledged {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Acknowledged::new();
        while let Some(batches) = self.tasks.join_next().await {
            all.extend(batches.expect("no producer panicked"));
        }
        all
    }

    /// Stops the load, and checks that every node has all acknowledged events and has not panicked.
    pub(crate) async fn check(self, cluster: &Cluster) {
        check_all_nodes(cluster, &self.finish().await).await;
        no_node_panicked(cluster);
    }
}
