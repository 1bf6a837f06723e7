//! The state that all clients of a run share.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use huntlog_client::proto::ErrorReason;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::{AppendError, CallError, Cause, Client, ClientOptions, ConfigError};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::interceptor::{InterceptedService, Interceptor};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::finding::Finding;
use super::plan::Plan;
use super::target::Target;
use crate::answers::{fault_of_append, fault_of_call, fault_of_status};
use crate::history::Recorder;
use crate::secrets::dial_tls;

/// The time-out of an append, including retries. It outlasts every fault that leaves the quorum
/// intact, so that most retried appends get an answer.
const APPEND_TIMEOUT: Duration = Duration::from_secs(15);
/// The time-out for a request to a single node. A dead or unreachable node holds up a
/// worker for this long.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of contract violations to record. The first ones are enough to find
/// the cause.
const FAULTS: usize = 20;

/// The connections to a single node, for requests that this node itself has to answer.
#[derive(Debug)]
pub(crate) struct NodeClient {
    pub(crate) id: u64,
    /// The client library, which uses only this node.
    pub(crate) client: Client,
    channel: Channel,
    authorization: Option<AsciiMetadataValue>,
}

impl NodeClient {
    pub(crate) fn new(id: u64, address: &str, target: &Target) -> Result<Self, ConfigError> {
        let options = ClientOptions {
            timeout: NODE_TIMEOUT,
            connect_timeout: Duration::from_secs(1),
            answer_timeout: NODE_TIMEOUT,
            follow_leader: false,
            ..target.options.clone()
        };
        let client = Client::connect([address], options)?;
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .expect("the client has taken it as an address")
            .connect_timeout(Duration::from_secs(1))
            .timeout(NODE_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(1))
            .keep_alive_timeout(Duration::from_secs(2));
        let channel = match target.connector.clone() {
            Some(connector) => {
                endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| {
                    dial_tls(uri, connector.clone())
                }))
            }
            None => endpoint.connect_lazy(),
        };
        Ok(Self {
            id,
            client,
            channel,
            authorization: target.authorization.clone(),
        })
    }

    /// The node's event service, without the library's retries.
    pub(crate) fn events(
        &self,
    ) -> EventServiceClient<InterceptedService<Channel, impl Interceptor>> {
        EventServiceClient::with_interceptor(self.channel.clone(), |mut request: Request<()>| {
            if let Some(token) = self.authorization.clone() {
                request.metadata_mut().insert("authorization", token);
            }
            Ok(request)
        })
    }
}

/// The recorder, the connections and the signal to stop.
#[derive(Debug)]
pub(crate) struct Stage {
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) client: Client,
    pub(crate) plan: Plan,
    pub(crate) target: Target,
    nodes: RwLock<Vec<Arc<NodeClient>>>,
    next_value: AtomicU64,
    /// The distinct contract violations found in answers.
    faults: Mutex<BTreeSet<String>>,
    stop: watch::Sender<bool>,
}

impl Stage {
    pub(crate) fn new(
        plan: Plan,
        target: Target,
        started: Instant,
    ) -> Result<Arc<Self>, ConfigError> {
        let options = ClientOptions {
            timeout: APPEND_TIMEOUT,
            answer_timeout: Duration::from_secs(2),
            ..target.options.clone()
        };
        let nodes = &target.nodes;
        Ok(Arc::new(Self {
            recorder: Recorder::new(move || {
                u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX)
            }),
            client: Client::connect(nodes.iter().map(|(_, address)| address), options)?,
            plan,
            nodes: RwLock::new(
                nodes
                    .iter()
                    .map(|(id, address)| NodeClient::new(*id, address, &target).map(Arc::new))
                    .collect::<Result<_, _>>()?,
            ),
            target,
            next_value: AtomicU64::new(1),
            faults: Mutex::default(),
            stop: watch::Sender::new(false),
        }))
    }

    /// Returns a new unique value.
    pub(crate) fn value(&self) -> u64 {
        self.next_value.fetch_add(1, Ordering::Relaxed)
    }

    /// The number of operations to prepare for, at `rate` operations per second. It includes a
    /// margin of 50%, because the load runs longer than the plan's time.
    pub(crate) fn enough_ops(&self, rate: u32) -> u64 {
        let ops = u64::from(rate) * self.plan.time.as_secs().max(1);
        ops + ops / 2
    }

    pub(crate) fn node(&self, random: &mut SmallRng) -> Arc<NodeClient> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(&nodes[random.random_range(0..nodes.len())])
    }

    pub(crate) fn nodes(&self) -> Vec<Arc<NodeClient>> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes.clone()
    }

    /// Checks the status of a write for contract violations, and returns the answer
    /// unchanged.
    pub(crate) fn heard_status<T>(&self, answer: Result<T, Status>) -> Result<T, Status> {
        answer.inspect_err(|status| self.note(fault_of_status(status)))
    }

    /// Checks the client library's answer to an append, and returns it unchanged. An
    /// error that violates the contract is recorded.
    pub(crate) fn heard_append<T>(&self, answer: Result<T, AppendError>) -> Result<T, AppendError> {
        answer.inspect_err(|error| match error.cause() {
            // No workload sends a batch to the wrong partition on purpose.
            Cause::Refused(refusal) if refusal.reason == ErrorReason::NotHere => {
                self.note(Some(format!(
                    "a batch went to the wrong partition: {refusal}"
                )));
            }
            _ => self.note(fault_of_append(error)),
        })
    }

    /// Does the same as [`Self::heard_append`] for the library's other calls.
    pub(crate) fn heard_call<T>(&self, answer: Result<T, CallError>) -> Result<T, CallError> {
        answer.inspect_err(|error| self.note(fault_of_call(error)))
    }

    /// Records a contract violation, if there is one.
    pub(crate) fn note(&self, fault: Option<String>) {
        let mut faults = self.faults.lock().unwrap_or_else(PoisonError::into_inner);
        if faults.len() < FAULTS {
            faults.extend(fault);
        }
    }

    /// The contract violations found in answers so far.
    pub(crate) fn wrong_answers(&self) -> Vec<Finding> {
        let faults = self.faults.lock().unwrap_or_else(PoisonError::into_inner);
        faults.iter().cloned().map(Finding::Answer).collect()
    }

    pub(crate) fn replace_node(&self, old: u64, new: NodeClient) {
        let mut nodes = self.nodes.write().unwrap_or_else(PoisonError::into_inner);
        nodes.retain(|node| node.id != old);
        nodes.push(Arc::new(new));
    }

    /// Returns a random number generator for the worker `name`, determined by the run's seed
    /// and the name.
    pub(crate) fn random(&self, name: &str) -> SmallRng {
        // Hash the name with FNV-1a, so that each worker gets its own random sequence.
        let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        SmallRng::seed_from_u64(self.plan.seed ^ hash)
    }

    /// Tells the workers to end their open operations and begin no more.
    pub(crate) fn stop(&self) {
        self.stop.send_replace(true);
    }

    pub(crate) fn stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Waits until the workers are told to stop.
    pub(crate) async fn until_stopped(&self) {
        let mut stop = self.stop.subscribe();
        // This cannot fail, because the sender lives as long as `self`.
        let _ = stop.wait_for(|stopped| *stopped).await;
    }
}

/// A rate limiter that holds one worker to its share of the total rate. A worker that falls
/// behind, for example during a fault, does not catch up.
pub(crate) struct Pace(tokio::time::Interval);

impl Pace {
    pub(crate) fn new(rate: u32, workers: u32) -> Self {
        let period = Duration::from_secs(1) * workers / rate.max(1);
        let mut interval = interval(period.max(Duration::from_micros(100)));
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self(interval)
    }

    /// Accounts for a turn that did `ops` operations, by making the next pause `ops` times as
    /// long.
    pub(crate) fn took(&mut self, ops: usize) {
        let ops = u32::try_from(ops).unwrap_or(u32::MAX);
        if ops > 1 {
            self.0.reset_after(self.0.period() * ops);
        }
    }

    /// Waits for the next turn; false once the run has stopped.
    pub(crate) async fn next(&mut self, stage: &Stage) -> bool {
        tokio::select! {
            biased;
            () = stage.until_stopped() => false,
            _ = self.0.tick() => true,
        }
    }
}
