//! Appending in a closed or an open loop, over any number of sessions or with idempotency keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt};
use huntlog_client::{AppendError, Appended, Client, EventAppended, Producer, Ticket, proto};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::args::{LoadArguments, Protocol};
use super::guarded::GuardedCaller;
use super::http::HttpCaller;
use super::payload::Payloads;
use super::recorder::Recorder;
use super::schedule::Schedule;
use super::target::Target;
use crate::failure::Failure;

/// The maximum number of sessions to open at once.
const OPENINGS: usize = 256;

/// The pause after a failed append. The client library has already waited and tried again;
/// the pause keeps a caller from spinning when its session can no longer append.
pub(super) const AFTER_FAILURE: Duration = Duration::from_millis(50);

/// The grace period after the measurement window, in which an open loop still submits overdue
/// requests. Such requests remain if the cluster stalls near the window's end.
const OVERTIME: Duration = Duration::from_secs(10);

const TASK: &str = "a part of the benchmark";

#[derive(Debug)]
pub(super) struct Load {
    /// The producers, pinned to the partitions of the load in turn; none with keys.
    pub producers: Arc<[Producer]>,
    /// The number of producers per session. A session's producers share one in-flight limit, so
    /// the total in flight does not depend on the number of partitions.
    spread: usize,
    arguments: LoadArguments,
    /// The events per second of an open loop.
    pub rate: Option<f64>,
    client: Client,
    /// The leader of each partition of the load, if it goes over HTTP.
    leaders: Vec<String>,
}

/// The way in which one caller of a closed loop appends.
enum Caller {
    Sessions(Arc<[Producer]>),
    Keyed(Client),
    Guarded(GuardedCaller),
    Http(HttpCaller),
}

impl Caller {
    async fn append(
        &mut self,
        session: usize,
        events: Vec<proto::Event>,
    ) -> Result<Appended, AppendError> {
        let key = || format!("{:032x}", rand::random::<u128>());
        match self {
            Self::Sessions(producers) => producers[session].append_batch(events).await?.await,
            Self::Keyed(client) => client.append_keyed(&key(), events).await,
            Self::Guarded(caller) => caller.append(&key(), events).await,
            Self::Http(caller) => caller.append(&key(), events).await,
        }
    }
}

struct LoadRun {
    /// The events for each partition of the load.
    payloads: Vec<Payloads>,
    recorder: Arc<Recorder>,
}

impl LoadRun {
    fn batch(&self, request: u64, session: usize, due: Instant) -> Vec<proto::Event> {
        let payloads = &self.payloads[session % self.payloads.len()];
        payloads.batch(request, session, due - self.recorder.window.origin)
    }
}

impl Load {
    /// Opens the sessions, whose names begin with `prefix`.
    pub(super) async fn open(
        target: &Target,
        prefix: &str,
        arguments: &LoadArguments,
    ) -> Result<Self, Failure> {
        let client = target.client()?;
        let (sessions, partitions) = (arguments.sessions as usize, target.partitions.len());
        let spread = if sessions < partitions { partitions } else { 1 };
        let count = arguments.keys.map_or(sessions * spread, |_| 0);
        let places = (0..count).zip(target.partitions.iter().copied().cycle());
        let openings = places.map(|(session, partition)| {
            let (client, name) = (client.at(partition), format!("{prefix}-{session}"));
            async move { client.session(&name).await }
        });
        let producers: Vec<Producer> = futures::stream::iter(openings)
            .buffered(OPENINGS)
            .try_collect()
            .await?;
        let leaders = match arguments.keys {
            Some(Protocol::Http) => target.leaders().await?,
            _ => Vec::new(),
        };
        Ok(Self {
            producers: producers.into(),
            spread,
            arguments: arguments.clone(),
            rate: arguments.rate.map(|it| it as f64),
            client,
            leaders,
        })
    }

    /// Appends from the run's origin to the end of its window, and waits for
    /// the last answers.
    pub(super) async fn run(
        &self,
        payloads: Vec<Payloads>,
        recorder: Arc<Recorder>,
    ) -> Result<(), Failure> {
        let run = Arc::new(LoadRun { payloads, recorder });
        let mut tasks = match self.rate {
            Some(rate) => self.run_open(run, rate).await?,
            None => self.start_callers(&run),
        };
        while let Some(ended) = tasks.join_next().await {
            ended.map_err(Failure::task(TASK))?;
        }
        Ok(())
    }

    fn start_callers(&self, run: &Arc<LoadRun>) -> JoinSet<()> {
        let mut callers = JoinSet::new();
        let spread = self.spread;
        let hunts = Vec::from_iter(run.payloads.iter().flat_map(Payloads::hunts));
        let is_short = self.arguments.short_window;
        let client = match is_short {
            true => self.client.with_short_keys(),
            false => self.client.clone(),
        };
        for first in (0..self.arguments.sessions as usize * spread).step_by(spread) {
            for _ in 0..self.arguments.in_flight() {
                // Callers begin in different partitions.
                let turns = (first as u64..)
                    .flat_map(move |request| (first..first + spread).map(move |it| (request, it)))
                    .skip(callers.len() % spread);
                let caller = match self.arguments.keys {
                    None => Caller::Sessions(Arc::clone(&self.producers)),
                    Some(Protocol::Grpc) if self.arguments.guarded => {
                        let hunt = hunts[callers.len() % hunts.len()].clone();
                        Caller::Guarded(GuardedCaller::new(client.clone(), hunt))
                    }
                    Some(Protocol::Grpc) => Caller::Keyed(client.clone()),
                    Some(Protocol::Http) => {
                        let leader = self.leaders[first % self.leaders.len()].clone();
                        Caller::Http(HttpCaller::new(leader, self.client.timeout(), is_short))
                    }
                };
                callers.spawn(call_in_turn(caller, turns, Arc::clone(run)));
            }
        }
        callers
    }

    async fn run_open(&self, run: Arc<LoadRun>, rate: f64) -> Result<JoinSet<()>, Failure> {
        let schedule = Schedule::new(run.recorder.window.origin, rate, self.arguments.batch);
        // Dropping the receiver stops the submitting thread, even if `run_open` is cancelled.
        let (stop, _running) = oneshot::channel();
        let (producers, runtime) = (Arc::clone(&self.producers), Handle::current());
        let is_shared = self.arguments.shared_producer;
        let submitting = tokio::task::spawn_blocking(move || {
            submit_on_time(&runtime, &producers, &run, schedule, is_shared, &stop)
        });
        submitting.await.map_err(Failure::task(TASK))
    }
}

/// Runs one caller of a closed loop, which sends the next request when the last is
/// answered. Each of its `turns` is a request's number and its session.
async fn call_in_turn(
    mut caller: Caller,
    turns: impl Iterator<Item = (u64, usize)>,
    run: Arc<LoadRun>,
) {
    for (request, session) in turns {
        let began = Instant::now();
        if began >= run.recorder.window.end {
            return;
        }
        let events = run.batch(request, session, began);
        let result = caller.append(session, events).await;
        run.recorder.answered(session, began, &result);
        if result.is_err() {
            tokio::time::sleep(AFTER_FAILURE).await;
        }
    }
}

/// The ticket of an open loop's request.
enum Submitted {
    Batch(Ticket<Appended>),
    Event(Ticket<EventAppended>),
}

impl Submitted {
    async fn result(self, due: Instant) -> Result<Appended, AppendError> {
        match self {
            Self::Batch(ticket) => ticket.await,
            Self::Event(ticket) => ticket.await.map(|event| Appended {
                partition: event.partition,
                sequence: event.sequence,
                duplicate: event.duplicate,
                log_index: event.log_index,
                committed_at: None,
                outcomes: event.outcome.map(|outcome| vec![outcome]),
                attempts: event.attempts,
                sent_at: due,
            }),
        }
    }
}

/// Runs the thread of an open loop. The thread submits each request when it is due, to the
/// sessions in turn. One task for each session waits for the answers.
fn submit_on_time(
    runtime: &Handle,
    producers: &Arc<[Producer]>,
    run: &Arc<LoadRun>,
    schedule: Schedule,
    is_shared: bool,
    stop: &oneshot::Sender<()>,
) -> JoinSet<()> {
    let mut waiting = JoinSet::new();
    let submitted: Vec<_> = (0..producers.len())
        .map(|session| {
            let (sender, submitted) = mpsc::unbounded_channel();
            waiting.spawn_on(await_in_turn(submitted, session, Arc::clone(run)), runtime);
            sender
        })
        .collect();
    let end = run.recorder.window.end;
    for request in 0.. {
        let due = schedule.due(request);
        if due >= end || stop.is_closed() {
            break;
        }
        Schedule::wait(due);
        if Instant::now() > end + OVERTIME {
            let left = (request..).take_while(|r| schedule.due(*r) < end);
            run.recorder.unsent(left.count() as u64);
            break;
        }
        let session = usize::try_from(request % producers.len() as u64).expect("below a length");
        let round = request / run.payloads.len() as u64;
        // The rounds alone choose the player, so that with as many sessions, each has its own.
        let mut events = run.batch(round, session % run.payloads.len(), due);
        // This waits while the library's buffer is full. The next requests are then late,
        // and their latencies show it.
        let producer = &producers[session];
        let ticket = if is_shared {
            runtime
                .block_on(producer.append(events.remove(0)))
                .map(Submitted::Event)
        } else {
            runtime
                .block_on(producer.append_batch(events))
                .map(Submitted::Batch)
        };
        match ticket {
            // Sending fails only if the receiving task has panicked, and joining that task
            // reports the panic.
            Ok(ticket) => drop(submitted[session].send((due, ticket))),
            Err(error) => run.recorder.answered(session, due, &Err(error)),
        }
    }
    waiting
}

/// Waits for a session's answers, which arrive in request order. Spawning a task per request
/// would cost more than the request itself.
async fn await_in_turn(
    mut submitted: mpsc::UnboundedReceiver<(Instant, Submitted)>,
    session: usize,
    run: Arc<LoadRun>,
) {
    while let Some((due, ticket)) = submitted.recv().await {
        run.recorder
            .answered(session, due, &ticket.result(due).await);
    }
}
