//! Full nodes keep serving (I54): small nodes are filled at full speed, with restarts.

mod disks;
mod growth;
mod partitions;
mod requests;
mod states;
mod uneven;

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use huntlog_client::proto::{ErrorReason, Event};
use huntlog_client::{Client, Disposition, Producer, Refusal, event};
use huntlog_jepsen::Cluster;
use tokio::time::Instant;

use crate::support::{
    Acknowledged, HUNT, MemoryGroup, append_batch, assert_contains, channel_to, check_all_nodes,
    end_offset, get, limit_memory, long_timeout_client, no_node_panicked, offsets_of, open_hunt,
    prepare, run, start_nodes, until, until_within,
};
use growth::{Growth, refusal_of};

/// The longest time that a fill or a remedy may take.
const PATIENCE: Duration = Duration::from_secs(400);

/// A cluster with the hunt [`HUNT`], and with what has been written to it.
struct Small {
    // The nodes end before their groups.
    cluster: Cluster,
    _groups: Vec<MemoryGroup>,
    client: Client,
    /// A session from before the cluster was full.
    old_session: Producer,
    /// The number of steps of growth that have been tried.
    steps: u64,
    acknowledged: Acknowledged,
}

fn position() -> Vec<Event> {
    vec![event::custom(HUNT, "", "position", vec![7; 64])]
}

fn registration(player: &str) -> Vec<Event> {
    vec![event::player_registered(HUNT, player, "")]
}

impl Small {
    async fn with_memory(limits_mib: [u64; 3]) -> Self {
        let mut cluster = prepare(3, 1, "");
        let groups = limit_memory(&mut cluster, &limits_mib);
        Self::start(cluster, groups).await
    }

    async fn start(mut cluster: Cluster, groups: Vec<MemoryGroup>) -> Self {
        start_nodes(&mut cluster).await;
        let client = long_timeout_client(&cluster);
        open_hunt(&client).await;
        let keyed = client.append_keyed("before", registration("first")).await;
        keyed.expect("there is room");
        Self {
            old_session: client.session("old").await.expect("there is room"),
            cluster,
            _groups: groups,
            client,
            steps: 0,
            acknowledged: Acknowledged::new(),
        }
    }

    /// Grows the cluster until it refuses, or for `steps_max` steps. Meanwhile the nodes in
    /// `restarted` are killed and started in turn.
    async fn grow(&mut self, growth: Growth, steps_max: u64, restarted: &[u64]) -> Option<Refusal> {
        let first_offset = end_offset(&self.cluster).await;
        let leader = self.cluster.leader().await.expect("a leader");
        let channel = channel_to(&self.cluster, leader).await;
        let next_step = Cell::new(self.steps);
        let steps = self.steps.saturating_add(steps_max);
        let writers = (0..growth.writers()).map(|number| {
            let take_step =
                || Some(next_step.replace(next_step.get() + 1)).filter(|it| *it < steps);
            growth.write(&self.client, &channel, number, take_step)
        });
        let written = tokio::select! {
            written = tokio::time::timeout(PATIENCE, join_all(writers)) => written,
            () = restart_in_turn(&mut self.cluster, restarted) => unreachable!(),
        };
        assert_alive(&self.cluster);
        let written = written.expect("I54: the cluster neither refuses nor responds");
        self.steps = next_step.get();
        for id in restarted {
            if !self.cluster.node(*id).runs() {
                self.cluster.node(*id).start().expect("started");
            }
        }

        // A refused batch is not applied, so the log has exactly the acknowledged events.
        let events: u64 = written.iter().map(|it| it.events).sum();
        assert_eq!(end_offset(&self.cluster).await, first_offset + events);
        let mut refusal = None;
        for writer in written {
            self.acknowledged.extend(writer.batches);
            refusal = refusal.or(writer.refusal);
        }
        println!("{growth:?}: {} steps, {events} more events", self.steps);
        refusal
    }

    /// Fills the cluster, restarts all nodes at once, and fills what that has freed.
    async fn fill(&mut self, growth: Growth) -> Refusal {
        self.grow(growth, u64::MAX, &[1, 2, 3]).await;
        self.restart_all().await;
        let refusal = self.grow(growth, u64::MAX, &[]).await;
        check_all_nodes(&self.cluster, &self.acknowledged).await;
        self.print_peaks();
        refusal.expect("only a refusal ends the growth")
    }

    async fn restart_all(&mut self) {
        assert_alive(&self.cluster);
        self.print_peaks();
        for node in self.cluster.nodes_mut() {
            node.kill().await.expect("killed");
        }
        self.cluster.start_all().expect("started");
        let ready = self.cluster.wait_ready_within(PATIENCE).await;
        ready.expect("I54: a full node starts");
    }

    fn print_peaks(&self) {
        let peaks = self
            .cluster
            .nodes()
            .iter()
            .filter_map(|it| it.peak_bytes().ok());
        println!("peaks: {:?} MiB", Vec::from_iter(peaks.map(|it| it >> 20)));
    }

    /// Checks the refusal, the warnings, and the requests that need no room.
    async fn check_full(&self, refusal: &Refusal, resource: &str, remedy: &str) {
        assert_eq!(refusal.reason, ErrorReason::NoRoom, "{refusal}");
        assert_eq!(refusal.disposition, Disposition::NotApplied);
        assert_eq!(refusal.metadata["resource"], resource);
        let node = format!("node {}", refusal.metadata["node_id"]);
        assert_contains!(refusal.to_string(), &node, resource, remedy);

        let nodes = self.cluster.nodes();
        let is_reported = async || {
            let addresses = nodes.iter().map(|it| it.spec().admin_address());
            let pages = join_all(addresses.map(async |it| get(&it, "/readyz").await)).await;
            pages
                .iter()
                .any(|it| it.contains("node_full"))
                .then_some(())
        };
        until(&self.cluster, "a warning in /readyz", is_reported).await;
        self.cluster
            .wait_ready()
            .await
            .expect("full nodes are ready");
        assert_contains!(
            run(&self.cluster, "doctor --fast").await.text(),
            "node_full"
        );

        let repeat = self.client.append_keyed("before", registration("first"));
        assert!(repeat.await.expect("a repeat needs no room").duplicate);
        run(&self.cluster, &format!("hunt scoreboard {HUNT}"))
            .await
            .done();
        let backup = format!("backup backup-{}", self.steps);
        run(&self.cluster, &backup).await.done();
        let erased = format!("player erase {HUNT} first --yes");
        run(&self.cluster, &erased).await.done();
    }

    /// Checks that events without state go on, and that a registration does not.
    async fn check_only_memory_is_short(&self) {
        offsets_of(&append_batch(&self.old_session, position()).await);
        let ticket = self.old_session.append_batch(registration("late")).await;
        let error = ticket.expect("room").await.expect_err("it adds state");
        assert_eq!(refusal_of(&error).reason, ErrorReason::NoRoom);
        offsets_of(&append_batch(&self.old_session, position()).await);
    }

    /// Waits until the cluster accepts growth again, and all nodes agree.
    async fn check_recovery(&mut self) {
        let began = Instant::now();
        let register = async || {
            let appended = self.client.append_keyed("after", registration("second"));
            appended.await.ok()
        };
        let appended = until_within(&self.cluster, PATIENCE, "room for growth", register).await;
        offsets_of(&appended);
        println!("writes are back after {:.1?}", began.elapsed());

        for node in self.cluster.nodes_mut().iter_mut().filter(|it| !it.runs()) {
            node.start().expect("started");
        }
        let settled = self.cluster.settled_digests_within(PATIENCE / 4).await;
        let (_, digests) = settled.expect("all nodes catch up");
        assert!(digests.windows(2).all(|pair| pair[0] == pair[1]));
        assert_alive(&self.cluster);
        self.print_peaks();
    }
}

/// Kills and starts the nodes `ids` one after the other, for ever. It also notices a node that dies.
async fn restart_in_turn(cluster: &mut Cluster, ids: &[u64]) {
    let mut turns = ids.iter().cycle();
    loop {
        tokio::time::sleep(Duration::from_millis(700)).await;
        assert_alive(cluster);
        let Some(&id) = turns.next() else { continue };
        cluster.node(id).kill().await.expect("killed");
        cluster.node(id).start().expect("started");
        let ready = cluster.wait_ready_within(PATIENCE).await;
        ready.expect("I54: no node dies");
    }
}

fn assert_alive(cluster: &Cluster) {
    for node in cluster.nodes().iter().filter(|node| node.runs()) {
        let id = node.spec().id;
        let lines = cluster.last_lines();
        assert!(!node.has_exited(), "I54: node {id} has died\n{lines}");
    }
    no_node_panicked(cluster);
}
