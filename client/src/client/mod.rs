//! The client: the entry point to sessions, reads, and the state of hunts.

mod admin;
mod backup;
mod erasure;
mod hunts;
mod placement;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use huntlog_ids::Layout;
use huntlog_proto::v1;
use tonic::{Request, Response, Status};

use crate::append::{self, Buffer, Commands, KeyedStreams, Producer};
use crate::cluster::{Attempt, Cluster, Repeat};
use crate::error::{CallError, ConfigError};
use crate::options::{ClientOptions, SessionOptions};
use crate::read::{Pages, Reader, ReaderAll, Start, StartAll, Subscription, SubscriptionAll};

pub use erasure::ErasureError;

/// The result of a call that changes the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written<T> {
    /// The response to the last attempt.
    pub response: T,
    /// Whether an earlier attempt has an unknown outcome. The response then leaves out what that
    /// attempt changed, and may say that the work was already done.
    pub was_repeated: bool,
}

/// A client of one cluster. Cloning it is cheap and shares its connections.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) cluster: Arc<Cluster>,
    connections: Arc<[Commands]>,
    buffer: Arc<Buffer>,
    pub(crate) keyed: Arc<KeyedStreams>,
    /// The partition given to [`Self::at`].
    pin: Option<u32>,
    /// The consistency of the reads whose requests name none.
    consistency: Option<v1::Consistency>,
    pub(crate) key_window: v1::IdempotencyWindow,
}

impl Client {
    /// Creates a client of the cluster that has nodes at `endpoints`, each given as
    /// `host:port`. The client connects on first use, to any node that responds, and learns
    /// the leader and the other members from that node. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// When an endpoint is not an address, or an option cannot work.
    pub fn connect(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        options: ClientOptions,
    ) -> Result<Self, ConfigError> {
        let cluster = Cluster::new(endpoints, options)?;
        let connections = append::connect(&cluster);
        if cluster.options.follow_leader {
            cluster.poll_status();
        }
        let buffer = Arc::new(Buffer::new(cluster.options.max_buffered_bytes));
        Ok(Self {
            cluster,
            connections,
            buffer,
            keyed: Arc::default(),
            pin: None,
            consistency: None,
            key_window: v1::IdempotencyWindow::Unspecified,
        })
    }

    /// Returns a client of one partition, over the same connections. Its sessions, reads,
    /// subscriptions and lists are that partition's. Nodes refuse them as UNKNOWN_PARTITION if
    /// there is no such partition.
    #[must_use]
    pub fn at(&self, partition: u32) -> Self {
        Self {
            pin: Some(partition),
            ..self.clone()
        }
    }

    /// Returns a client whose idempotency keys are remembered for ten minutes instead of 24 hours,
    /// over the same connections. A partition takes 1,500 such keys a second indefinitely, so use it
    /// for frequent events, such as positions.
    #[must_use]
    pub fn with_short_keys(&self) -> Self {
        Self {
            key_window: v1::IdempotencyWindow::Short,
            ..self.clone()
        }
    }

    /// Returns a client whose reads are stale, unless their requests say otherwise: a node responds
    /// from its own copy, which can be out of date, and needs no quorum. Both clients share their
    /// connections.
    #[must_use]
    pub fn stale(&self) -> Self {
        let level = Some(v1::consistency::Level::Stale(v1::Stale::default()));
        Self {
            consistency: Some(v1::Consistency { level }),
            ..self.clone()
        }
    }

    /// Returns a client of all partitions, even if this one is from [`Self::at`].
    pub(crate) fn unpinned(&self) -> Self {
        Self {
            pin: None,
            ..self.clone()
        }
    }

    /// Whether this client is from [`Self::stale`].
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.consistency.is_some()
    }

    /// Gives a request the client's consistency, unless it has its own.
    pub(crate) fn fill_consistency(&self, of_request: &mut Option<v1::Consistency>) {
        *of_request = of_request.or(self.consistency);
    }

    /// Returns the number of partitions that the cluster was formed with, which is what
    /// [`partition_of`](crate::partition_of) takes. It is cached once a member has reported it.
    /// The partitions of pools are not counted: to visit all partitions, use [`Self::layout`].
    ///
    /// # Errors
    ///
    /// Refused, or no response in time.
    pub async fn partitions(&self) -> Result<u32, CallError> {
        self.cluster.partitions(self.timeout()).await
    }

    /// Asks a node for the cluster's partitions, those of pools included.
    ///
    /// # Errors
    /// As [`Self::partitions`].
    pub async fn layout(&self) -> Result<Layout, CallError> {
        self.cluster.note_covers_pools();
        self.cluster.refresh_layout(self.timeout()).await
    }

    /// Returns the partition of a hunt, whether the hunt exists or not. For an id that is not
    /// ASCII it asks a node, and uses [`partition_of`](crate::partition_of) if none tells it.
    /// It also asks if the id names a pool that the client does not know.
    ///
    /// # Errors
    /// As [`Self::partitions`].
    pub async fn locate(&self, hunt: &str) -> Result<u32, CallError> {
        if self.cluster.is_undecided(hunt) {
            self.cluster.refresh_layout(self.timeout()).await?;
        }
        self.likely_partition(hunt).await
    }

    /// Locates a hunt by the known pools. That is enough for a query, which any node routes.
    pub(crate) async fn likely_partition(&self, hunt: &str) -> Result<u32, CallError> {
        self.partitions().await?;
        Ok(self.cluster.locate(hunt).await)
    }

    /// Asks a node for the partition of a hunt. Unlike [`Self::locate`], this checks the id.
    ///
    /// # Errors
    /// INVALID, or no response in time.
    pub async fn locate_hunt(&self, hunt: String) -> Result<v1::LocateHuntResponse, CallError> {
        let request = v1::LocateHuntRequest { hunt };
        self.ask(Repeat::Read, request, rpc!(hunts.locate_hunt))
            .await
    }

    /// Returns the producer of a named session. Opening the session in a partition fences every
    /// earlier producer of it there, in any process. With one original partition, or a client
    /// from [`Self::at`], this call opens it there. Otherwise this call fences nobody: the session is opened
    /// in each partition when it is first needed there, unless
    /// [`SessionOptions::open_all_partitions`] is set. See [`Producer`].
    ///
    /// In a cluster with one original partition and with pools, the call waits for that partition
    /// for only 3 s, or half of the time-out if that is less, so that the pools stay usable while it
    /// has no quorum. The producer is then as in a cluster with several partitions: its
    /// [`epoch`](Producer::epoch) is 0, and [`Producer::append_at`] is refused. A client from
    /// [`Self::at`], or `open_all_partitions`, waits for the whole time-out instead.
    ///
    /// # Errors
    /// When no node opens the session in time, its name is refused, the cluster has no room for it,
    /// or this client has it open already.
    pub async fn session(&self, name: &str) -> Result<Producer, CallError> {
        self.session_with(name, SessionOptions::default()).await
    }

    /// Opens a named session, as [`Self::session`] does, with the given options.
    ///
    /// # Errors
    /// As [`Self::session`].
    pub async fn session_with(
        &self,
        name: &str,
        options: SessionOptions,
    ) -> Result<Producer, CallError> {
        let timeout = options
            .timeout
            .unwrap_or(self.timeout())
            .min(crate::limits::TIMEOUT);
        let partitions = self.cluster.partitions(timeout).await?;
        self.cluster.watch_leaders();
        let home = self.pin.or((partitions == 1).then(|| self.partition()));
        let commands = self.connection_of(name).clone();
        let (cluster, buffer) = (Arc::clone(&self.cluster), Arc::clone(&self.buffer));
        Producer::start(
            cluster,
            name.into(),
            options,
            self.pin,
            home,
            commands,
            buffer,
        )
        .await
    }

    fn connection_of(&self, session: &str) -> &Commands {
        let mut hasher = DefaultHasher::new();
        session.hash(&mut hasher);
        let index = hasher.finish() % self.connections.len() as u64;
        &self.connections[usize::try_from(index).expect("below their number")]
    }

    /// Reads history from `request.from_offset` on. If a node fails, the read continues at
    /// another. Unless the client is from [`Self::at`], a filter's hunts choose the partition;
    /// hunts of several partitions are refused as SPANS_PARTITIONS. An empty list in a filter
    /// matches every event, so check a computed list before you use it.
    #[must_use]
    pub fn read(&self, mut request: v1::ReadRequest) -> Reader {
        self.fill_consistency(&mut request.consistency);
        Reader::new(self.pages(), request)
    }

    /// Follows the log. If a node fails, the subscription continues at another, without a
    /// gap or a duplicate. The partition is chosen as for [`Self::read`]. If the filter's hunts
    /// turn out to be in a pool that is added later, the subscription moves there, to offset 0.
    #[must_use]
    pub fn subscribe(&self, start: Start, filter: Option<v1::Filter>) -> Subscription {
        Subscription::new(self.pages(), start, filter)
    }

    /// Reads the history of all partitions, one after the other. If a node fails, the read continues at
    /// another.
    #[must_use]
    pub fn read_all(&self, mut request: v1::ReadAllRequest) -> ReaderAll {
        self.fill_consistency(&mut request.consistency);
        ReaderAll::new(self.pages(), request)
    }

    /// Follows the logs of all partitions. Each counts as a subscription in a quota. Partitions that
    /// are added later, or were added after the cursor was taken, are followed from their beginning.
    ///
    /// # Errors
    /// As [`ReaderAll::next_page`].
    pub async fn subscribe_all(
        &self,
        from: StartAll,
        filter: Option<v1::Filter>,
    ) -> Result<SubscriptionAll, CallError> {
        let request = v1::SubscribeAllRequest {
            filter,
            ..from.into_request()
        };
        self.subscribe_all_with(request).await
    }

    /// Follows the logs as [`Self::subscribe_all`] does, with any field of the request.
    ///
    /// # Errors
    /// As [`ReaderAll::next_page`].
    pub async fn subscribe_all_with(
        &self,
        mut request: v1::SubscribeAllRequest,
    ) -> Result<SubscriptionAll, CallError> {
        self.fill_consistency(&mut request.consistency);
        self.cluster.note_covers_pools();
        SubscriptionAll::start(self.pages(), request).await
    }

    pub(crate) fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    pub(crate) fn pin(&self) -> Option<u32> {
        self.pin
    }

    fn pages<M>(&self) -> Pages<M> {
        Pages::new(
            Arc::clone(&self.cluster),
            self.partition(),
            self.pin.is_some(),
        )
    }

    /// Returns the configured nodes and those discovered so far, as `host:port`.
    #[must_use]
    pub fn known_nodes(&self) -> Vec<String> {
        let addresses = self.cluster.addresses();
        addresses.iter().map(ToString::to_string).collect()
    }

    /// Returns the partition of the calls that name no hunt.
    #[must_use]
    pub fn partition(&self) -> u32 {
        self.pin.unwrap_or(self.cluster.options.partition)
    }

    /// Returns the time limit of a call or a batch, all attempts included.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.cluster.options.timeout
    }

    /// Sends `message` until a node responds, within the client's time-out.
    pub(crate) async fn ask<Q, A, F>(
        &self,
        repeat: Repeat,
        message: Q,
        send: impl Fn(Attempt, Request<Q>) -> F,
    ) -> Result<A, CallError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        Ok(self.write(repeat, message, send).await?.response)
    }

    /// Does the same as [`Self::ask`], for a call whose response says what it has changed.
    pub(crate) async fn write<Q, A, F>(
        &self,
        repeat: Repeat,
        message: Q,
        send: impl Fn(Attempt, Request<Q>) -> F,
    ) -> Result<Written<A>, CallError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let (cluster, mut was_repeated) = (&self.cluster, false);
        let make = |attempt: Attempt| {
            let request = attempt.request(message.clone());
            send(attempt, request)
        };
        let (partition, timeout) = (self.partition(), self.timeout());
        let call = cluster.continue_call(partition, timeout, repeat, &mut was_repeated, make);
        Ok(Written {
            response: call.await?,
            was_repeated,
        })
    }
}
