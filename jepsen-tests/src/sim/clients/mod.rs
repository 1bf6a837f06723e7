//! The clients of the simulated cluster. They use huntlog's own client library, in
//! processes that can crash, and keep state on disks of their own.

mod archiver;
mod claimer;
mod collector;
mod deadlines;
mod eraser;
mod exporter;
mod filler;
mod game;
mod grouped;
mod historian;
mod kept;
mod keyed;
mod latecomer;
mod liveness;
mod operator;
mod prober;
mod producer;
mod reader;
mod room;
mod router;
mod straggler;
mod stray;
mod subscriber;
mod tellers;
mod unlocker;
mod watcher;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use huntlog_client::proto::{CommittedEvent, ErrorReason};
use huntlog_client::{
    AppendError, Appended, ByteStream, CallError, Cause, Client, ClientOptions, Dialer, Dialing,
    Refusal,
};
use huntlog_ids::Layout;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};

pub(super) use archiver::Archiver;
pub(super) use claimer::{Claimer, Disk as ClaimerDisk};
pub(super) use collector::Collector;
pub(super) use deadlines::DeadlinePlayer;
pub(super) use eraser::Eraser;
pub(super) use exporter::Exporter;
pub(super) use filler::Filler;
pub(super) use game::{Game, WorkProbe};
pub(super) use grouped::{GroupRole, Grouped};
pub(super) use historian::Historian;
pub(super) use keyed::Keyed;
pub(super) use latecomer::Latecomer;
pub(super) use liveness::{Frozen, Liveness, MachineChange};
pub(super) use operator::{Operator, Order, State as OperatorState};
pub(super) use prober::Prober;
pub(super) use producer::{Disk as ProducerDisk, Producer, TIMEOUTS as PRODUCER_TIMEOUTS};
pub(super) use reader::{Disk as ReaderDisk, Reader};
pub(super) use room::RoomCheck;
pub(super) use router::Router;
pub(super) use straggler::{HeldLeader, Straggler};
pub(super) use stray::Stray;
pub(super) use subscriber::{Disk as SubscriberDisk, Subscriber};
pub(super) use tellers::Tellers;
pub(super) use unlocker::{Disk as UnlockerDisk, Unlocker};
pub(super) use watcher::{Seen, Watcher};
pub(super) use writer::Writer;

use super::coverage::Coverage;
use super::faults::Fault;
use super::invariants::{Erased, Shortages, Write};
use super::kind::WorldKind;
use super::node::{Dialed, Route, client_address};
use super::random::Random;
use crate::answers::{fault_of_append, fault_of_call};
use crate::history::{self, Phase as FaultPhase, Recorder};
use crate::names::name_of;
use crate::values::{hunts_by, values};

/// The time-out of most clients.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Faults happen.
    Chaos,
    /// The faults are over, and every request has to be answered.
    Healed,
    /// Nothing new is appended, and every log is read to its end.
    Draining,
}

/// The state shared by all clients of a partition.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) partition: u32,
    pub(super) kind: WorldKind,
    /// The world's partitions, with the pool that is added during the run.
    pub(super) layout: Layout,
    /// Whether the partition is an original one, or has been added and has its first hunts.
    pub(super) is_open: Arc<AtomicBool>,
    pub(super) way: Route,
    pub(super) recorder: Arc<Recorder>,
    pub(super) phase: watch::Receiver<Phase>,
    pub(super) coverage: Arc<Mutex<Coverage>>,
    pub(super) members: Arc<Mutex<Vec<u64>>>,
    pub(super) seen: Arc<Mutex<Seen>>,
    /// The highest log index acknowledged to a client.
    pub(super) acknowledged: Arc<AtomicU64>,
    /// The node hit by the last fault; 0 before the first.
    pub(super) hit: Arc<AtomicU64>,
    /// The leader whose links were last held.
    pub(super) held: watch::Sender<Option<HeldLeader>>,
    /// The size of the next batch of any producer, if a fault has asked for a large one; else 0.
    pub(super) large: Arc<AtomicUsize>,
    /// Whether retention deletes history in this world.
    pub(super) gives_up: bool,
    /// The number of times that each session expired and was opened again; `None` in worlds
    /// where sessions do not expire within a run.
    pub(super) forgotten: Option<Arc<Mutex<BTreeMap<String, u64>>>>,
    /// Values that must not be in the log (I9).
    pub(super) never: Arc<Mutex<BTreeSet<u64>>>,
    pub(super) erased: Arc<Mutex<Erased>>,
    pub(super) shortages: Arc<Mutex<Shortages>>,
    /// The sessions opened so far, by their names in the history.
    pub(super) opened: Arc<Mutex<BTreeSet<String>>>,
}

impl Shared {
    /// Returns the shared state for the clients of another partition. Sessions and observations
    /// are tracked separately for each partition.
    pub(super) fn of_partition(&self, partition: u32) -> Self {
        Self {
            partition,
            is_open: Arc::new((partition < self.layout.original).into()),
            seen: Arc::default(),
            acknowledged: Arc::default(),
            forgotten: self.forgotten.as_ref().map(|_| Arc::default()),
            opened: Arc::default(),
            ..self.clone()
        }
    }

    pub(super) fn is_in_pool(&self) -> bool {
        self.partition >= self.layout.original
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// Returns a hunt id that begins with `stem` and belongs to this partition.
    fn hunt_here(&self, stem: &str) -> String {
        hunts_by(&self.layout, stem, self.partition)
            .next()
            .expect("every partition has slots")
    }

    /// Returns the name of a hunt that producers append to. It is unique across partitions.
    fn log_key(&self, index: u64) -> String {
        self.hunt_here(&format!("log-{}-{index}", self.partition))
    }

    /// Returns the name of a hunt with one treasure to claim.
    fn claim_key(&self, index: u64) -> String {
        self.hunt_here(&format!("claim-{}-{index}", self.partition))
    }

    fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    fn note_acknowledged(&self, session: &str, appended: &Appended) {
        let index = appended.log_index;
        if index == 0 {
            // The batch was applied so long ago that its log index is no longer stored.
            return;
        }
        self.acknowledged.fetch_max(index, Ordering::Relaxed);
        let sessions = &mut self.seen.lock().sessions;
        sessions.applied(session, index);
        if let Some(time) = &appended.committed_at {
            sessions.time(index, millis(time));
        }
    }

    /// Records that the log has an announcement at `index`, in a batch that needs `level`.
    fn note_announced(&self, level: u32, index: u64) {
        self.coverage.lock().announced += 1;
        if index == 0 {
            // The log index is no longer stored.
            return;
        }
        let mut seen = self.seen.lock();
        let judged = seen.levels.needed(level, index);
        seen.violations.extend(judged.err());
    }

    /// Records that a fault has taken effect on these nodes, or has ended.
    pub(super) fn fault(&self, fault: Fault, phase: FaultPhase, nodes: &[u64]) {
        if phase == FaultPhase::Start {
            *self.coverage.lock().faults.entry(fault).or_default() += 1;
        }
        self.record(name_of(&fault), phase, nodes);
    }

    /// Records that every fault has ended.
    pub(super) fn all_healed(&self) {
        self.record("all".to_owned(), FaultPhase::Stop, &[]);
    }

    fn record(&self, name: String, phase: FaultPhase, nodes: &[u64]) {
        self.recorder.fault(history::Fault {
            name,
            phase,
            nodes: nodes.to_vec(),
            detail: None,
        });
    }

    fn violation(&self, what: impl Into<String>) {
        self.seen.lock().violations.push(what.into());
    }

    /// Records the violation that a check has found, if any.
    pub(super) fn judged(&self, result: Result<(), String>) {
        self.seen.lock().violations.extend(result.err());
    }

    /// Returns an (offset, value) pair for each event that carries a value. The offset is the
    /// position within the event's hunt.
    fn entries_of(&self, events: &[CommittedEvent]) -> Vec<(u64, u64)> {
        let entries = values(events);
        let never = self.never.lock();
        for (offset, value) in entries.iter().filter(|(_, value)| never.contains(value)) {
            self.violation(format!(
                "I9: {value}, at offset {offset}, is of a batch that expected another revision"
            ));
        }
        drop(never);
        entries
    }

    /// Checks that the error of an append gives its reason correctly (I10, I54).
    fn judge_append(&self, error: &AppendError) {
        self.seen.lock().violations.extend(fault_of_append(error));
        if let Cause::Refused(refusal) = error.cause() {
            self.judge_room(refusal);
        }
    }

    /// Checks the error of a call other than an append (I10, I54).
    fn judge_call(&self, error: &CallError) {
        self.seen.lock().violations.extend(fault_of_call(error));
        if let CallError::Refused(refusal) = error {
            self.judge_room(refusal);
        }
    }

    fn judge_room(&self, refusal: &Refusal) {
        self.coverage.lock().no_room += u64::from(refusal.reason == ErrorReason::NoRoom);
        let judged = self.shortages.lock().judge_refusal(refusal, self.now());
        self.judged(judged);
    }

    /// Checks that there was room for a write that `began` at that time, and has just been
    /// acknowledged (I54).
    fn judge_admitted(&self, write: Write, began: Duration) {
        let nodes = self.members.lock().clone();
        let judged = (self.shortages.lock()).judge_acknowledged(write, &nodes, began);
        self.judged(judged);
    }

    /// Returns the world's time.
    fn now(&self) -> Duration {
        Duration::from_nanos(self.recorder.now_ns())
    }

    /// Records that a node has deleted the history before some offset. That is a
    /// violation in a world without retention.
    fn note_given_up(&self, error: &CallError) {
        self.coverage.lock().given_up += 1;
        if !self.gives_up {
            self.violation(format!("everything is to be kept, and it is not: {error}"));
        }
    }

    /// Returns the name under which the history records a session. The name differs for each
    /// partition, and changes whenever the session expires and is opened again.
    fn historic(&self, session: &str) -> String {
        let times = self.forgotten.as_ref().map_or(0, |forgotten| {
            forgotten.lock().get(session).copied().unwrap_or_default()
        });
        history::producer_name(&format!("{session}.{times}"), self.partition)
    }

    /// Sleeps for `time`, but not beyond the end of the phase.
    async fn pause(&self, time: Duration) {
        let mut phase = self.phase.clone();
        let now = *phase.borrow_and_update();
        // Ignore the result: `wait_for` fails only if the sender is dropped. The world owns the
        // sender and outlives its clients.
        let _ = tokio::time::timeout(time, phase.wait_for(|phase| *phase != now)).await;
    }

    /// Returns a client of this partition on the machine `ip` that connects to all members, or
    /// only to `node`.
    fn connect(&self, ip: IpAddr, node: Option<u64>, random: &mut Random) -> Client {
        self.connect_for(TIMEOUT, ip, node, random)
    }

    /// Does the same as [`Self::connect`], with a time-out other than the usual one.
    fn connect_for(
        &self,
        timeout: Duration,
        ip: IpAddr,
        node: Option<u64>,
        random: &mut Random,
    ) -> Client {
        let client = self.connect_routing(timeout, ip, node, random);
        match self.layout.total() {
            // With a single partition, a client that is unaware of partitions has to work.
            1 => client,
            _ => client.at(self.partition),
        }
    }

    /// Does the same as [`Self::connect_for`], for a client of all partitions.
    fn connect_routing(
        &self,
        timeout: Duration,
        ip: IpAddr,
        node: Option<u64>,
        random: &mut Random,
    ) -> Client {
        self.connect_with(node, self.options(timeout, ip, node.is_none(), random))
    }

    /// Returns a client with these options that connects to all members, or only to `node`.
    pub(super) fn connect_with(&self, node: Option<u64>, options: ClientOptions) -> Client {
        let nodes = match node {
            Some(node) => vec![node],
            None => self.members.lock().clone(),
        };
        let endpoints: Vec<String> = nodes.into_iter().map(client_address).collect();
        Client::connect(endpoints, options).expect("sound options")
    }

    /// Returns a connection from the machine `ip` to the last member, for generated stubs.
    pub(super) fn channel(&self, ip: IpAddr) -> Channel {
        let member = self.members.lock().last().copied().expect("a member");
        self.channel_to(ip, member, None)
    }

    /// Does the same as [`Self::channel`] for any member, with a flow-control window for each stream.
    fn channel_to(&self, ip: IpAddr, member: u64, window_bytes: Option<u32>) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{}", client_address(member)));
        let way = self.way.clone();
        let connect = tower::service_fn(move |uri| dial(&way, ip, &uri).map_ok(TokioIo::new));
        // The time-out of a request does not cover dialling a machine that is off.
        let endpoint = endpoint.expect("an address").connect_timeout(TIMEOUT);
        endpoint
            .timeout(TIMEOUT)
            .initial_stream_window_size(window_bytes)
            .connect_with_connector_lazy(connect)
    }

    pub(super) fn options(
        &self,
        timeout: Duration,
        ip: IpAddr,
        follow_leader: bool,
        random: &mut Random,
    ) -> ClientOptions {
        let way = self.way.clone();
        let dialer = Dialer::new(move |uri| dial(&way, ip, &uri));
        // With a short time-out, a client can reach the new leader before the old leader learns
        // that it was deposed.
        let answer_timeout = match follow_leader && random.one_in(2) {
            true => Duration::from_millis(60 + random.below(300)),
            false => Duration::from_secs(2).min(timeout),
        };
        ClientOptions {
            partition: self.partition,
            timeout,
            answer_timeout,
            follow_leader,
            seed: Some(random.next()),
            dialer: Some(dialer),
            ..ClientOptions::default()
        }
    }
}

fn dial(way: &Route, ip: IpAddr, uri: &http::Uri) -> Dialing {
    let dialed = way.dial(ip, uri);
    Box::pin(async move {
        Ok(match dialed.await? {
            Dialed::Straight(socket) => Box::new(socket) as Box<dyn ByteStream>,
            Dialed::Through(stream) => Box::new(stream),
        })
    })
}

/// A client's program and the state on its disk. It can run again after its process has
/// died.
pub(super) trait Program: Send + Sync + 'static {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()>;
    fn done(&self, phase: Phase) -> bool;
    /// Returns whether the program has nothing in flight that could still be applied.
    fn quiet(&self) -> bool {
        true
    }
    /// Returns whether the program is part of the workload, unlike a watcher or an operator.
    fn is_workload(&self) -> bool {
        true
    }
    /// Asks whether the process may be stopped for a while, and tells the program that it will be.
    fn agrees_to_stand_still(&self) -> bool {
        false
    }

    fn name(&self) -> String;
}

fn is_refused(error: &AppendError, reason: ErrorReason) -> bool {
    matches!(error.cause(), Cause::Refused(refusal) if refusal.reason == reason)
}

fn only(key: &str) -> Option<huntlog_client::proto::Filter> {
    Some(huntlog_client::proto::Filter {
        hunts: vec![key.to_owned()],
        ..huntlog_client::proto::Filter::default()
    })
}

/// A reader's position in a key: the offset from which the next read starts, and the number
/// of entries before it.
#[derive(Debug, Clone, Copy, Default)]
struct ReaderPosition {
    offset: u64,
    entries: u64,
}

type ReaderPositions = BTreeMap<String, ReaderPosition>;

pub(super) fn millis(time: &prost_types::Timestamp) -> u64 {
    u64::try_from(time.seconds * 1_000 + i64::from(time.nanos) / 1_000_000).unwrap_or(0)
}

/// Returns the earliest retained offset, if the call failed because it asked for an
/// earlier one.
fn earliest_kept(error: &CallError) -> Option<u64> {
    let CallError::Refused(refusal) = error else {
        return None;
    };
    refusal.metadata.get("earliest")?.parse().ok()
}
