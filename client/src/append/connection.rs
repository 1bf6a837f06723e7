//! One connection's task: it owns its sessions, feeds their batches into the append
//! streams, and hands the responses back. All state is this task's own; producers talk to
//! it over a channel.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures::future::{Abortable, BoxFuture, FutureExt, abortable};
use futures::stream::{FuturesUnordered, StreamExt};
use huntlog_proto::v1;
use tokio::sync::{mpsc, oneshot};

use super::congestion::Windows;
use super::sequencer::{Advice, Moment};
use super::session::{OpenSession, Opened, Owner, ProducerId, SessionId, Work};
use super::stream_pool::{PoolEvent, StreamPool};
use crate::cluster::Cluster;
use crate::error::CallError;
use crate::status::{handling, refusal_of_failure};

#[derive(Debug)]
pub(crate) enum Command {
    /// Reserves a name for a new producer: in one partition, or in all.
    Claim {
        claim: Claim,
        owner: Owner,
        reply: oneshot::Sender<Result<(), CallError>>,
    },
    /// Work for a session. The first such command creates the session.
    Work(SessionId, Work),
    /// Flushes the sessions of a claim. The reply has one receiver for each.
    Flush(Claim, oneshot::Sender<Vec<oneshot::Receiver<()>>>),
    /// Ends all sessions of a producer.
    Close(ProducerId),
}

/// The sessions of a producer: in the pinned partition, or else in all.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    pub(super) producer: ProducerId,
    pub(super) pin: Option<u32>,
}

impl Claim {
    fn covers(self, partition: u32) -> bool {
        self.pin.is_none_or(|pin| pin == partition)
    }

    pub(super) fn session(self, partition: u32) -> SessionId {
        SessionId {
            producer: self.producer,
            partition,
        }
    }

    fn sessions(self) -> RangeInclusive<SessionId> {
        self.session(self.pin.unwrap_or(0))..=self.session(self.pin.unwrap_or(u32::MAX))
    }
}

/// The channel from producers to a connection. It needs no bound of its own: each event in
/// it holds a share of the client's bounded buffer, and almost every other command has a
/// caller that waits for it.
pub(crate) type Commands = mpsc::UnboundedSender<Command>;

/// Starts the connections of a client.
pub(crate) fn connect(cluster: &Arc<Cluster>) -> Arc<[Commands]> {
    let connections = cluster.options.connections;
    let windows = Arc::new(Windows::default());
    let spawn = |_| {
        let (sender, commands) = mpsc::unbounded_channel();
        let connection = Connection {
            cluster: Arc::clone(cluster),
            sessions: BTreeMap::new(),
            by_name: HashMap::new(),
            owners: BTreeMap::new(),
            timers: BTreeSet::new(),
            openings: FuturesUnordered::new(),
            streams: StreamPool::new(Arc::clone(cluster), Arc::clone(&windows)),
        };
        tokio::spawn(connection.run(commands));
        sender
    };
    (0..connections).map(spawn).collect()
}

struct Connection {
    cluster: Arc<Cluster>,
    /// Ordered, so that simulations are reproducible.
    sessions: BTreeMap<SessionId, OpenSession>,
    /// The claims to each name. A claim lasts until its producer and its sessions are gone.
    by_name: HashMap<Arc<str>, Vec<Claim>>,
    /// The producers that are not closed.
    owners: BTreeMap<ProducerId, Arc<Owner>>,
    timers: BTreeSet<(Moment, SessionId)>,
    openings: FuturesUnordered<Abortable<BoxFuture<'static, (SessionId, Opened)>>>,
    streams: StreamPool,
}

/// The maximum number of times that the task yields to collect more commands before it sends.
pub(super) const GATHERINGS_MAX: usize = 4;

impl Connection {
    /// Runs until all producers and the client are gone, and everything they submitted is
    /// resolved.
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let mut is_orphaned = false;
        while !(is_orphaned && self.sessions.is_empty()) {
            self.gather(&mut commands).await;
            let event = self.streams.suspect_silent_nodes();
            self.on_pool_event(event);
            self.streams.connect_routes();
            for partition in self.streams.waiting_partitions() {
                self.send_batches(partition);
            }
            let streams = self.streams.next_timer();
            let session = self.timers.first().map(|(moment, _)| *moment);
            let wake = streams.into_iter().chain(session).min();
            tokio::select! {
                event = self.streams.next() => self.on_pool_event(event),
                command = commands.recv(), if !is_orphaned => match command {
                    Some(command) => self.on_command(command),
                    None => is_orphaned = true,
                },
                Some(ended) = self.openings.next() => {
                    if let Ok((id, result)) = ended && let Some(session) = self.sessions.get_mut(&id) {
                        session.opened(result);
                        self.attend(id);
                    }
                }
                () = tokio::time::sleep_until(self.cluster.at(wake.unwrap_or_default())),
                    if wake.is_some() => self.on_timers(),
            }
        }
    }

    /// Collects commands while more keep arriving. Yields first, so that callers that were just
    /// resolved can submit their next events: batches that are sent together share a log entry.
    async fn gather(&mut self, commands: &mut mpsc::UnboundedReceiver<Command>) {
        for _ in 0..GATHERINGS_MAX {
            tokio::task::yield_now().await;
            let waiting = commands.len();
            for _ in 0..waiting {
                if let Ok(command) = commands.try_recv() {
                    self.on_command(command);
                }
            }
            // No more commands are on the way, or every session has work.
            if waiting == 0 || self.streams.queued_sessions() == self.sessions.len() {
                break;
            }
        }
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Claim {
                claim,
                owner,
                reply,
            } => {
                let claims = self.by_name.entry(Arc::clone(&owner.name)).or_default();
                if claims
                    .iter()
                    .any(|other| claim.pin.is_none_or(|pin| other.covers(pin)))
                {
                    let _ = reply.send(Err(CallError::AlreadyOpen(owner.name.to_string())));
                    return;
                }
                claims.push(claim);
                self.owners.insert(claim.producer, Arc::new(owner));
                let _ = reply.send(Ok(()));
            }
            Command::Work(id, work) => self.on_work(id, work),
            Command::Flush(claim, reply) => {
                let flushes = self.sessions_of(claim).into_iter().map(|id| {
                    let (done, flushed) = oneshot::channel();
                    self.on_work(id, Work::Flush(done));
                    flushed
                });
                let _ = reply.send(flushes.collect());
            }
            Command::Close(producer) => {
                for id in self.sessions_of(Claim {
                    producer,
                    pin: None,
                }) {
                    self.on_work(id, Work::Close);
                }
                if let Some(owner) = self.owners.remove(&producer) {
                    self.release_name(&owner.name);
                }
            }
        }
    }

    fn on_work(&mut self, id: SessionId, work: Work) {
        let session = self.sessions.entry(id).or_insert_with(|| {
            let owner = self
                .owners
                .get(&id.producer)
                .expect("work comes between claim and close");
            // A cluster that was formed with one partition may have got more.
            self.cluster.watch_leaders();
            OpenSession::new(&self.cluster, Arc::clone(owner), id.partition)
        });
        session.take_work(work);
        self.attend(id);
    }

    fn sessions_of(&self, claim: Claim) -> Vec<SessionId> {
        self.sessions
            .range(claim.sessions())
            .map(|(id, _)| *id)
            .collect()
    }

    /// Drops the claims to `name` that have neither a producer nor a session.
    fn release_name(&mut self, name: &str) {
        let Some(claims) = self.by_name.get_mut(name) else {
            return;
        };
        claims.retain(|claim| {
            self.owners.contains_key(&claim.producer)
                || self.sessions.range(claim.sessions()).next().is_some()
        });
        if claims.is_empty() {
            self.by_name.remove(name);
        }
    }

    fn on_pool_event(&mut self, event: PoolEvent) {
        match event {
            PoolEvent::Responses(link, responses) => {
                for response in responses {
                    match response {
                        Ok(response) if self.streams.is_routed_over(response.partition, link) => {
                            self.on_response(response)
                        }
                        // Ignore the response: the partition has abandoned this stream, and resends
                        // its batches.
                        Ok(_) => {}
                        Err(why) => {
                            let partitions = self.streams.lose_link(link, &why);
                            self.on_pool_event(PoolEvent::Lost(partitions, None));
                        }
                    }
                }
            }
            PoolEvent::Lost(partitions, refusal) => {
                let ids = self
                    .sessions
                    .keys()
                    .filter(|id| partitions.contains(&id.partition));
                let ids: Vec<SessionId> = ids.copied().collect();
                for id in ids {
                    if let Some(session) = self.sessions.get_mut(&id) {
                        if let Some(refusal) = &refusal {
                            session.stream_refused(Arc::clone(refusal));
                        }
                        session.stream_lost();
                        self.attend(id);
                    }
                }
            }
            PoolEvent::Other => {}
        }
    }

    fn lose_route(&mut self, partition: u32, why: &str) {
        let event = self.streams.lose_route(partition, why);
        self.on_pool_event(event);
    }

    fn session_of(&self, response: &v1::AppendStreamResponse) -> Option<SessionId> {
        let claims = self.by_name.get(response.session.as_str())?;
        let claim = claims
            .iter()
            .find(|claim| claim.covers(response.partition))?;
        Some(claim.session(response.partition))
    }

    fn on_response(&mut self, mut response: v1::AppendStreamResponse) {
        if planted!(AnswerCreditedByName) {
            self.planted_credit_by_name(&mut response);
        }
        let partition = response.partition;
        let id = self.session_of(&response);
        let Some((id, session)) = id.and_then(|id| Some((id, self.sessions.get_mut(&id)?))) else {
            return;
        };
        let result = match response.result {
            Some(v1::append_stream_response::Result::Appended(appended)) => Ok(appended),
            Some(v1::append_stream_response::Result::Failure(failure)) => {
                let refusal = self.cluster.retry_if_lagging(refusal_of_failure(failure));
                self.streams.heed_quota(partition, &refusal);
                Err(refusal)
            }
            None => return self.lose_route(partition, "a response has no result"),
        };
        let refused_as = result.as_ref().err().map(handling);
        let (sent, advice) = session.answered(response.epoch, response.sequence, result);
        self.streams.answered(partition, sent, refused_as);
        match advice {
            Advice::Continue => {}
            Advice::Unavailable(refusal) => self.streams.pause(partition, &refusal),
            Advice::BreakStream => {
                self.lose_route(partition, "a response does not match the request")
            }
        }
        self.attend(id);
    }

    /// Sends as many batches as allowed, round-robin over a partition's sessions.
    fn send_batches(&mut self, partition: u32) {
        while let Some(id) = self.streams.dequeue(partition) {
            let Some(session) = self.sessions.get_mut(&id) else {
                continue;
            };
            if self.cluster.is_partitioned() && self.streams.defer_batch(id, session.next_bytes()) {
                break;
            }
            session.queued = false;
            if let Some((request, events)) = session.next_request() {
                self.streams.send(request, events);
                self.attend(id);
            }
        }
    }

    fn on_timers(&mut self) {
        let now = self.cluster.now();
        while let Some(&(moment, id)) = self.timers.first()
            && moment <= now
        {
            self.timers.pop_first();
            let Some(session) = self.sessions.get_mut(&id) else {
                continue;
            };
            session.timer = None;
            if session.tick(self.streams.is_loaded(id.partition)) {
                self.lose_route(id.partition, "no response in time");
            }
            self.attend(id);
        }
    }

    /// Ends all sessions of a producer that is fenced in one partition.
    fn fence_producer(&mut self, producer: ProducerId) {
        for id in self.sessions_of(Claim {
            producer,
            pin: None,
        }) {
            self.on_work(id, Work::Fence);
        }
    }

    /// Updates the connection's queue, timers and openings after a change to a session.
    fn attend(&mut self, id: SessionId) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        if session.is_fenced() && !session.owner.fenced.send_replace(true) {
            return self.fence_producer(id.producer);
        }
        if session.is_done() {
            // If the opening continued, it would fence the next producer of this name.
            if let Some(opening) = &session.opening {
                opening.abort();
            }
            if let Some(set) = session.timer {
                self.timers.remove(&(set, id));
            }
            let name = Arc::clone(&session.owner.name);
            self.sessions.remove(&id);
            self.release_name(&name);
            return;
        }
        if session.wants_opening() {
            let (opening, handle) =
                abortable(session.open().map(move |result| (id, result)).boxed());
            session.opening = Some(handle);
            self.openings.push(opening);
        }
        if !session.queued && session.has_work() {
            session.queued = true;
            self.streams.enqueue(id);
        }
        // Only ever move the timer earlier. Firing too soon just causes an extra check, which
        // is cheaper than resetting the timer on every response.
        if let Some(wanted) = session.next_timer()
            && session.timer.is_none_or(|set| wanted < set)
        {
            if let Some(set) = session.timer.replace(wanted) {
                self.timers.remove(&(set, id));
            }
            self.timers.insert((wanted, id));
        }
    }

    fn planted_credit_by_name(&self, response: &mut v1::AppendStreamResponse) -> Option<()> {
        let claims = self.by_name.get(response.session.as_str())?.iter();
        let mut named = claims.flat_map(|claim| self.sessions.range(claim.sessions()));
        let first = named.find_map(|(id, session)| Some((id.partition, session.awaited()?)))?;
        (response.partition, (response.epoch, response.sequence)) = first;
        Some(())
    }
}
