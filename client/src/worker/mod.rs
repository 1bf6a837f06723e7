//! Workers of durable groups.
//!
//! A worker has one task for each partition. The task keeps a stream to the partition's leader,
//! starts a handler for each delivery, and settles it. Handlers outlive streams: after a failure
//! the task attaches again with what it has in flight, and nothing is delivered twice.
//!
//! | module | content |
//! |---|---|
//! | `handler` | what a handler gets and returns, and running one |
//! | `blocking` | calls of a handler that blocks |
//! | `partition_worker` | the task of one partition |
//! | `starts` | announcing the handlers that start |
//! | `stream` | one stream, and the lease that it renews |
//! | `effects` | appending the handlers' events together with their acknowledgements |
//! | `warning` | the warnings for an operator |

mod blocking;
mod effects;
mod handler;
mod partition_worker;
mod starts;
mod stream;
mod warning;

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::{FutureExt as _, TryFutureExt as _};
use huntlog_proto::v1;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tonic::Code;

pub use handler::{Delivery, Done, HandlerError, NotDone};
pub use warning::Warning;

use crate::Client;
use crate::error::CallError;
use crate::status::own_refusal;
use blocking::call_on_thread;
use handler::Handler;
use partition_worker::PartitionWorker;

/// Settings of a [`Worker`].
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    /// The worker's name in its group; by default a random one. A process that starts under the
    /// name of another gets that one's keys at once, and fences it.
    pub name: Option<String>,
    /// The most handlers that run at a time, over all partitions.
    pub concurrency: usize,
    /// The most deliveries to have in flight in each partition, 1 to 4,096; by default twice
    /// `concurrency`. Those that wait for a handler do not time out.
    pub credit: Option<u32>,
    /// The time after which a handler is cancelled, and its attempt has failed; above 0.
    pub handler_timeout: Duration,
}

impl Default for WorkerOptions {
    fn default() -> Self {
        Self {
            name: None,
            concurrency: 64,
            credit: None,
            handler_timeout: Duration::from_secs(60),
        }
    }
}

/// Something that has happened to a worker in one partition.
#[derive(Debug, Clone, Copy)]
pub enum Notice<'a> {
    /// The worker is attached, under this epoch.
    Attached(u64),
    /// A settlement is in the log.
    Confirmed(&'a v1::Settlement),
    /// A delivery is stale, for this reason: another process has its key, or it is settled already.
    Refused(&'a v1::Receipt, &'a str),
    /// A rule of its hunt has rejected an effect of this delivery, in a group whose `on_rejected`
    /// is `done`: the delivery is done, and its other effects are in the log. With `retry`, or the
    /// default `park`, the attempt fails instead, without this notice.
    Rejected(&'a v1::Receipt, v1::RejectReason),
    /// A delivery's effects could not be appended, for this reason. It comes again, uncounted.
    Hindered(&'a v1::Receipt, &'a str),
    /// The lease has ended, and the handlers have been cancelled.
    LeaseLost,
}

type Observer = Box<dyn Fn(u32, Notice<'_>) + Send + Sync>;
type WarningSink = Box<dyn Fn(u32, Warning<'_>) + Send + Sync>;

/// A worker of a group, before it runs.
///
/// ```no_run
/// # async fn example(client: huntlog_client::Client) -> Result<(), huntlog_client::CallError> {
/// use huntlog_client::{Delivery, Done, WorkerOptions, event};
///
/// let worker = client.worker("badges", WorkerOptions::default());
/// worker
///     .run(async |delivery: Delivery| {
///         let won = delivery.events[0].event.clone().unwrap_or_default();
///         // The badge is logged with the acknowledgement, or not at all.
///         Ok(Done::appending([event::custom(&won.hunt, &won.player, "badge", "gold")]))
///     })
///     .await
/// # }
/// ```
#[must_use = "a worker does nothing until it runs"]
pub struct Worker {
    client: Client,
    group: String,
    options: WorkerOptions,
    observer: Observer,
    warn: WarningSink,
    stop: futures::future::BoxFuture<'static, ()>,
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Worker({}, {:?})", self.group, self.options)
    }
}

/// The state that the tasks of one worker share.
struct Shared {
    client: Client,
    group: String,
    name: String,
    nonce: [u8; 8],
    credit: u32,
    /// The number of partitions that were known at the start.
    partitions_at_start: u32,
    handler: Handler,
    handler_timeout: Duration,
    /// One permit for each handler that may run.
    places: Semaphore,
    observer: Observer,
    warn: WarningSink,
    stopping: watch::Sender<bool>,
    /// Whether the worker has attached in any partition.
    has_attached: AtomicBool,
}

impl Client {
    /// Returns a worker of `group`: for all partitions, those that are added while it runs
    /// included, unless the client is from [`Self::at`].
    pub fn worker(&self, group: &str, options: WorkerOptions) -> Worker {
        Worker {
            client: self.clone(),
            group: group.to_owned(),
            options,
            observer: Box::new(|_, _| {}),
            warn: Box::new(warning::log_warning),
            stop: std::future::pending().boxed(),
        }
    }
}

impl Worker {
    /// Makes the worker stop once `stop` is ready. It then starts no further handler, and gives up
    /// every key whose handler does not run. It leaves the group once the last handler has ended.
    pub fn until(self, stop: impl Future<Output = ()> + Send + 'static) -> Self {
        Self {
            stop: stop.boxed(),
            ..self
        }
    }

    /// Calls `observer` with the partition of each [`Notice`]. It must not block.
    pub fn observe(self, observer: impl Fn(u32, Notice<'_>) + Send + Sync + 'static) -> Self {
        Self {
            observer: Box::new(observer),
            ..self
        }
    }

    /// Calls `warn` with the partition of each [`Warning`], instead of logging it. It must not
    /// block.
    pub fn on_warning(self, warn: impl Fn(u32, Warning<'_>) + Send + Sync + 'static) -> Self {
        Self {
            warn: Box::new(warn),
            ..self
        }
    }

    /// Runs `handler` for each delivery, as tasks on all of the runtime's threads. A panic or a
    /// time-out is a failed attempt. Once it has attached, the worker waits out any outage.
    ///
    /// Dropping the future cancels the handlers. Their keys then wait for the end of the lease.
    ///
    /// # Errors
    /// GROUP_UNKNOWN; WORKER_FENCED; a refusal of the options or of the caller's rights; no
    /// response in time at the start.
    pub async fn run<F>(
        self,
        handler: impl Fn(Delivery) -> F + Send + Sync + 'static,
    ) -> Result<(), CallError>
    where
        F: Future<Output = Result<Done, NotDone>> + Send + 'static,
    {
        self.run_with_reasons(move |delivery| handler(delivery).err_into())
            .await
    }

    /// Runs a `handler` that can say why it is unavailable.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub async fn run_with_reasons<F>(
        self,
        handler: impl Fn(Delivery) -> F + Send + Sync + 'static,
    ) -> Result<(), CallError>
    where
        F: Future<Output = Result<Done, HandlerError>> + Send + 'static,
    {
        let Self {
            client,
            group,
            options,
            observer,
            warn,
            stop,
        } = self;
        if options.handler_timeout.is_zero() {
            let message = "handler_timeout is 0, so every attempt would fail";
            let refusal = own_refusal(Code::InvalidArgument, v1::ErrorReason::Invalid, message);
            return Err(CallError::Refused(refusal.into()));
        }
        client.partitions().await?;
        let (cluster, pin) = (Arc::clone(client.cluster()), client.pin());
        let mut covered = cluster.total();
        if pin.is_none() {
            cluster.poll_status();
            cluster.note_covers_pools();
        }
        cluster.watch_leaders();
        let twice = u32::try_from(options.concurrency.saturating_mul(2)).unwrap_or(u32::MAX);
        let shared = Arc::new(Shared {
            group,
            name: options
                .name
                .unwrap_or_else(|| format!("worker-{:016x}", cluster.next_seed())),
            nonce: cluster.next_seed().to_le_bytes(),
            credit: options
                .credit
                .unwrap_or(twice.min(crate::limits::WORKER_CREDIT)),
            partitions_at_start: covered,
            handler: Box::new(move |delivery| handler(delivery).boxed()),
            handler_timeout: options.handler_timeout,
            places: Semaphore::new(options.concurrency.clamp(1, Semaphore::MAX_PERMITS)),
            observer,
            warn,
            stopping: watch::Sender::new(false),
            has_attached: AtomicBool::new(false),
            client,
        });

        let mut attendants = JoinSet::new();
        for partition in pin.map_or(0..covered, |pin| pin..pin + 1) {
            attendants.spawn(PartitionWorker::new(shared.clone(), partition).run());
        }
        let mut stop = stop.fuse();
        loop {
            tokio::select! {
                () = &mut stop => {
                    shared.stopping.send_modify(|stopping| *stopping = true);
                    // This ends the tasks that wait for a place.
                    shared.places.close();
                }
                () = cluster.grown_beyond(covered), if pin.is_none() && !shared.places.is_closed() => {
                    cluster.watch_leaders();
                    let total = cluster.total();
                    for partition in std::mem::replace(&mut covered, total)..total {
                        attendants.spawn(PartitionWorker::new(shared.clone(), partition).run());
                    }
                }
                ended = attendants.join_next() => match ended.map(|it| it.map_err(|error| error.try_into_panic())) {
                    None => return Ok(()),
                    Some(Ok(ended)) => ended?,
                    Some(Err(Ok(panic))) => std::panic::resume_unwind(panic),
                    Some(Err(Err(_))) => return Err(CallError::Closed),
                },
            }
        }
    }

    /// Runs a `handler` that blocks, each call on a thread of its own. Such a call cannot be
    /// cancelled. While one runs on after its time-out, the next call for its key waits. A call
    /// that gets none of the runtime's blocking threads within half of that time is unavailable.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub async fn run_blocking(
        self,
        handler: impl Fn(Delivery) -> Result<Done, NotDone> + Send + Sync + 'static,
    ) -> Result<(), CallError> {
        let (handler, turns) = (Arc::new(handler), Turns::default());
        let start_timeout = self.options.handler_timeout / 2;
        self.run_with_reasons(move |delivery: Delivery| {
            let (handler, turn) = (handler.clone(), turns.of(&delivery.receipt));
            async move {
                let turn = turn.lock_owned().await;
                call_on_thread(start_timeout, move || (handler(delivery), turn).0).await
            }
        })
        .await
    }
}

type Turn = tokio::sync::Mutex<()>;

/// A lock for each key that has a blocking call.
#[derive(Default)]
struct Turns(Mutex<HashMap<(String, String), Weak<Turn>>>);

impl Turns {
    fn of(&self, receipt: &v1::Receipt) -> Arc<Turn> {
        let mut turns = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if turns.len() == turns.capacity() {
            turns.retain(|_, turn| turn.strong_count() > 0);
        }
        let known = turns
            .entry((receipt.hunt.clone(), receipt.player.clone()))
            .or_default();
        let turn = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&turn);
        turn
    }
}
