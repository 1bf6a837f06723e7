//! The client that judges I54 while a shortage is the only fault, and the workload goes on.
//!
//! In each episode it fills some machines, and waits until the leader must know. It then tries one
//! write of each kind, and requires a refusal for exactly those for which no majority has room. Once
//! the machines have room again, the refused writes must succeed.

mod episode;
mod writes;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::{Client, ClientOptions};
use huntlog_validation::room::Shortage;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{MachineChange, Phase, Program, Shared};
use crate::sim::random::Random;
use crate::sim::scarcity::Resource;
use episode::{Episode, Outage};
use writes::{Answer, Request, Writes};

/// The time in which a node measures a new level, and its leader learns of it.
const KNOWN_WITHIN: Duration = Duration::from_secs(3);
/// The time limit of each request. It allows for a change of the leader.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which an exhausted minority stays behind, so that it is offered a snapshot.
const BEHIND_FOR: Duration = Duration::from_secs(6);
const PACE: Duration = Duration::from_millis(250);

pub(in crate::sim) struct RoomCheck {
    /// The resource of each episode.
    pub(in crate::sim) resources: Vec<Resource>,
    /// Whether the table of idempotency keys has room for this client's too.
    pub(in crate::sim) uses_keys: bool,
    pub(in crate::sim) random: Random,
    pub(in crate::sim) has_ended: AtomicBool,
    /// The changes that the world has yet to make, each with its node.
    pub(in crate::sim) changes: Mutex<Vec<(u64, MachineChange)>>,
}

/// An episode that is about to begin.
struct Check<'a> {
    shared: &'a Shared,
    changes: &'a Mutex<Vec<(u64, MachineChange)>>,
    episode: Episode,
    writes: Writes,
    /// A client for each voter that uses only that node.
    pinned: Vec<(u64, Client)>,
}

impl RoomCheck {
    async fn check(&self, shared: &Shared, ip: IpAddr) -> Result<(), String> {
        let mut random = self.random.clone();
        let voters = shared.members.lock().clone();
        for (number, resource) in self.resources.iter().enumerate() {
            let options = ClientOptions {
                answer_timeout: ClientOptions::default().answer_timeout,
                ..shared.options(TIMEOUT, ip, true, &mut random)
            };
            let client = shared.connect_with(None, options).at(shared.partition);
            let earlier = shared.connect_for(TIMEOUT, ip, None, &mut random);
            let writes = Writes::prepare(shared, client, earlier, number, self.uses_keys).await;
            let writes = writes.map_err(|why| format!("liveness: without a fault, {why}"))?;

            sleep(PACE).await;
            let leader = shared.seen.lock().leader;
            let leader =
                leader.ok_or("liveness: without a fault, no node reports that it leads")?;
            let episode = Episode::draw(*resource, &voters, leader, &mut random);
            tracing::info!(?episode, leader, "room is checked");

            let connect = |id: &u64| (*id, shared.connect_for(TIMEOUT, ip, Some(*id), &mut random));
            let mut check = Check {
                shared,
                changes: &self.changes,
                episode,
                writes,
                pinned: voters.iter().map(connect).collect(),
            };
            let judged = check.run().await;
            judged
                .map_err(|what| format!("I54: {what}; node {leader} led, {:?}", check.episode))?;
        }
        Ok(())
    }
}

impl Check<'_> {
    async fn run(&mut self) -> Result<(), String> {
        self.fill().await;
        let refused = self.judge_while_full().await;
        self.change(&self.episode.voters, MachineChange::Repair);
        sleep(KNOWN_WITHIN).await;

        // A refusal has used up neither the sequence nor the key.
        for request in refused? {
            let judged = self.require(request, Answer::Done).await;
            judged.map_err(|what| format!("with room again, {what}"))?;
        }
        self.require(Request::Custom, Answer::Done).await?;
        for (id, client) in &self.pinned {
            let read = self.writes.read(client).await;
            read.map_err(|why| format!("with room again, on node {id} {why}"))?;
        }
        self.shared.coverage.lock().shortages_judged += 1;
        Ok(())
    }

    async fn fill(&self) {
        let Episode {
            scarcity,
            full,
            outage,
            ..
        } = &self.episode;
        if let Outage::Down(id) = outage {
            self.change(&[*id], MachineChange::Kill);
            // An exhausted node could not fetch entries that were committed with that node's help.
            sleep(2 * PACE).await;
        }
        self.change(full, MachineChange::Fill(*scarcity));
        if *outage == Outage::Restart {
            sleep(KNOWN_WITHIN).await;
            self.change(full, MachineChange::Kill);
            sleep(PACE).await;
            self.change(full, MachineChange::Start);
        }
        sleep(KNOWN_WITHIN).await;
    }

    /// Judges each write, and the reads. Returns the writes that were rightly refused.
    async fn judge_while_full(&mut self) -> Result<Vec<Request>, String> {
        let mut refused = Vec::new();
        for request in self.writes.requests() {
            if self.episode.has_room_for(request.kind()) {
                self.require(request, Answer::Done).await?;
            } else {
                self.require(request, Answer::NoRoom).await?;
                refused.push(request);
            }
        }

        self.writes.read(self.writes.client()).await?;
        for (id, client) in &self.pinned {
            if self.episode.keeps_up(*id) {
                let read = self.writes.read(client).await;
                read.map_err(|why| format!("on node {id} {why}"))?;
            }
        }

        if self.episode.scarcity.level == Shortage::Exhausted && self.episode.is_quorum_spared() {
            self.leave_full_nodes_behind().await?;
        }
        Ok(refused)
    }

    /// Goes on writing, after the nodes with room have taken snapshots that they can offer.
    async fn leave_full_nodes_behind(&mut self) -> Result<(), String> {
        for (id, client) in &self.pinned {
            if self.episode.keeps_up(*id) {
                let taken = client.take_snapshot().await;
                taken.map_err(|error| format!("node {id} takes no snapshot: {error}"))?;
            }
        }
        let until = Instant::now() + BEHIND_FOR;
        while Instant::now() < until {
            self.require(Request::Custom, Answer::Done).await?;
            sleep(PACE).await;
        }
        Ok(())
    }

    async fn require(&mut self, request: Request, due: Answer) -> Result<(), String> {
        let answer = self.writes.send(self.shared, request).await;
        if answer != due {
            return Err(format!("{request:?} gets {answer:?} instead of {due:?}"));
        }
        Ok(())
    }

    fn change(&self, nodes: &[u64], change: MachineChange) {
        let changes = nodes.iter().map(|id| (*id, change));
        self.changes.lock().extend(changes);
    }
}

impl Program for RoomCheck {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            shared.judged(self.check(&shared, ip).await);
            self.has_ended.store(true, Relaxed);
        })
    }

    fn done(&self, _: Phase) -> bool {
        self.has_ended.load(Relaxed)
    }

    fn name(&self) -> String {
        "check of full nodes".to_owned()
    }
}
