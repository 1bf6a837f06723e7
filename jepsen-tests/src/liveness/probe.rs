//! A client that requires progress of one partition, through the client library.

use std::time::{Duration, SystemTime};

use futures::future::{join_all, try_join_all};
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{Event, Filter, GetHuntRequest};
use huntlog_client::{
    Appended, CallError, Client, ClientOptions, Producer, Start, Subscription, event,
};
use huntlog_node::limits::EVENT_BYTES_MAX;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::values::definition;

/// The time limit for an append and the linearizable read after it, with the default timers (I31).
const QUORUM_LIMIT: Duration = Duration::from_secs(5);
/// The time limit for an acknowledged event to reach every subscriber, and for every node to have
/// it or be unready (I33).
const CURRENT_LIMIT: Duration = Duration::from_secs(10);
/// The limits for a change of the leader, with the default timers and syncs of 400 ms (I41).
const ELECTION_LIMIT: Duration = Duration::from_secs(10);
const ELECTION_TERMS_MAX: u64 = 5;
/// The library's time-out. It exceeds every limit, so that the library never gives up first.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(120);
const STATUS_LIMIT: Duration = Duration::from_secs(1);
/// The pause between two rounds, and between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// A large batch, and the slow links on its way.
#[derive(Debug, Clone, Copy)]
pub struct Transfer {
    pub bytes: usize,
    /// The bandwidth of each slow link.
    pub bits_per_second: u64,
    /// The number of slow links that the batch crosses one after the other.
    pub crossings: u32,
    /// The only node that the client uses; `None` for all.
    pub through: Option<u64>,
}

impl Transfer {
    /// Returns a batch that takes `millis` to cross one link.
    #[must_use]
    pub fn lasting(millis: u64, bits_per_second: u64) -> Self {
        Self {
            bytes: usize::try_from(bits_per_second / 8 * millis / 1000).unwrap_or(usize::MAX),
            bits_per_second,
            crossings: 1,
            through: None,
        }
    }

    /// Returns the time that the batch needs on links that carry nothing else.
    fn least(&self) -> Duration {
        Duration::from_millis(self.bytes as u64 * 8_000 / self.bits_per_second) * self.crossings
    }
}

/// A writer that knows all nodes, and a subscriber that starts on each node. They use a hunt of
/// their own, which no history records.
#[derive(Debug)]
pub struct Probe {
    hunt: String,
    client: Client,
    /// The open session; `None` after an error.
    producer: Option<Producer>,
    nodes: Vec<Node>,
    /// The factor for all time limits, for nodes with slower timers than the defaults.
    pub slack: f64,
}

/// The clients that belong to one node.
#[derive(Debug)]
struct Node {
    id: u64,
    /// A client that uses only this node.
    alone: Client,
    /// A client that knows all nodes, and tries this one first. It does not look for the leader,
    /// which would hide a node that fails to end its subscriptions.
    subscriber: Client,
    subscription: Subscription,
}

/// The position of an acknowledged event.
#[derive(Debug, Clone, Copy)]
struct Written {
    log_index: u64,
    offset: u64,
    revision: u64,
    time: SystemTime,
}

impl Written {
    /// Returns the position of a batch's last event, if it is known to be accepted.
    fn of(appended: &Appended) -> Option<Self> {
        match appended.outcomes.as_ref()?.last()?.outcome.as_ref()? {
            Outcome::Accepted(accepted) => Some(Self {
                log_index: appended.log_index,
                offset: accepted.offset,
                revision: accepted.revision,
                time: appended.committed_at?.try_into().ok()?,
            }),
            Outcome::Rejected(_) => None,
        }
    }
}

impl Probe {
    /// Creates `hunt` and subscribes to it, which has to happen before the fault. `nodes` are the ids
    /// and client addresses. `options` is called for each client, and names the hunt's partition.
    ///
    /// # Errors
    /// When the partition makes no progress even now.
    ///
    /// # Panics
    /// When an address or the options are not valid.
    pub async fn open(
        nodes: &[(u64, String)],
        hunt: String,
        mut options: impl FnMut() -> ClientOptions,
    ) -> Result<Self, String> {
        let mut connect = |first: usize, count: usize, follow_leader: bool| {
            let options = ClientOptions {
                timeout: CLIENT_TIMEOUT,
                follow_leader,
                ..options()
            };
            let partition = options.partition;
            let known = nodes.iter().cycle().skip(first).take(count);
            let client = Client::connect(known.map(|(_, address)| address), options);
            client.expect("valid addresses and options").at(partition)
        };
        let client = connect(0, nodes.len(), true);
        let mut of_nodes = Vec::new();
        for (at, (id, _)) in nodes.iter().enumerate() {
            let subscriber = connect(at, nodes.len(), false);
            of_nodes.push(Node {
                id: *id,
                alone: connect(at, 1, false),
                subscription: subscribe(&subscriber, &hunt),
                subscriber,
            });
        }
        let mut probe = Self {
            hunt,
            client: client.clone(),
            producer: None,
            nodes: of_nodes,
            slack: 1.0,
        };
        // A repeated creation is rejected, so the outcome is that of the event after it.
        let mut events = vec![event::hunt_created(&probe.hunt, definition())];
        events.extend(probe.events(1));
        let written = probe.append(&client, &events, CURRENT_LIMIT).await?;
        probe.spread(written).await?;
        Ok(probe)
    }

    /// Requires appends, linearizable reads and subscriptions to make progress, in rounds until
    /// `until`. The last round may end later. A quorum has to be connected.
    ///
    /// # Errors
    /// With the first violation.
    pub async fn require_progress(&mut self, until: Instant) -> Result<(), String> {
        let (client, events) = (self.client.clone(), self.events(1));
        let limit = QUORUM_LIMIT.mul_f64(self.slack);
        loop {
            let deadline = Instant::now() + limit;
            let written = self.append(&client, &events, limit).await;
            let written = written.map_err(|why| format!("I31: {why}"))?;
            self.read(written, deadline).await?;
            self.spread(written).await?;
            if Instant::now() >= until {
                return Ok(());
            }
            sleep(PAUSE).await;
        }
    }

    /// Requires a large batch to be acknowledged, and then one round of progress. The batch may take
    /// twice the time that the links need, because they also carry other messages.
    ///
    /// # Errors
    /// With the first violation.
    pub async fn require_transfer(&mut self, transfer: Transfer) -> Result<(), String> {
        let only = self.nodes.iter().find(|it| Some(it.id) == transfer.through);
        let client = only.map_or(&self.client, |node| &node.alone).clone();
        let limit = 2 * transfer.least() + QUORUM_LIMIT.mul_f64(self.slack);
        // A session belongs to the client that has opened it.
        self.producer = None;
        let events = self.events(transfer.bytes);
        let written = self.append(&client, &events, limit).await;
        self.producer = None;
        written.map_err(|why| format!("I32: {why}"))?;
        self.require_progress(Instant::now()).await
    }

    /// Returns the client that knows all nodes.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Requires an append before `depose`, and another one soon after it, in one of the next terms.
    ///
    /// # Errors
    /// With the first violation.
    pub async fn require_election(
        &mut self,
        depose: impl Future<Output = ()>,
    ) -> Result<(), String> {
        let (client, events) = (self.client.clone(), self.events(1));
        let limit = ELECTION_LIMIT.mul_f64(self.slack);
        let violation = |why| format!("I41: {why}");
        self.append(&client, &events, limit)
            .await
            .map_err(violation)?;
        let (before, started) = (self.newest_term().await, Instant::now());
        depose.await;
        let left = limit.saturating_sub(started.elapsed());
        self.append(&client, &events, left)
            .await
            .map_err(violation)?;
        match self.newest_term().await.saturating_sub(before) {
            1..=ELECTION_TERMS_MAX => Ok(()),
            terms => Err(violation(format!(
                "a change of the leader takes {terms} terms"
            ))),
        }
    }

    async fn newest_term(&self) -> u64 {
        let statuses = self
            .nodes
            .iter()
            .map(|node| timeout(STATUS_LIMIT, node.alone.status()));
        let statuses = join_all(statuses).await.into_iter().flatten().flatten();
        let replicas = statuses.flat_map(|status| status.partitions);
        let own = replicas.filter(|replica| replica.partition == self.client.partition());
        own.map(|replica| replica.term).max().unwrap_or(0)
    }

    /// Requires the log's time to advance at this `speed` or faster between two appends.
    ///
    /// # Errors
    /// With the first violation.
    pub async fn require_time_to_pass(&mut self, speed: f64) -> Result<(), String> {
        let (client, events) = (self.client.clone(), self.events(1));
        let (limit, pause) = (QUORUM_LIMIT.mul_f64(self.slack), Duration::from_secs(2));
        let violation = |why| format!("I42: {why}");
        let first = self
            .append(&client, &events, limit)
            .await
            .map_err(violation)?;
        sleep(pause).await;
        let second = self
            .append(&client, &events, limit)
            .await
            .map_err(violation)?;
        let passed = second.time.duration_since(first.time).unwrap_or_default();
        if passed < pause.mul_f64(0.9 * speed) {
            return Err(violation(format!(
                "the log's time advances by {passed:?} in {pause:?}"
            )));
        }
        Ok(())
    }

    /// Returns events with this many bytes of payload in all.
    fn events(&self, bytes: usize) -> Vec<Event> {
        let payload = vec![b'.'; bytes];
        let event = |part: &[u8]| event::custom(&self.hunt, "", "probe", part.to_vec());
        payload.chunks(EVENT_BYTES_MAX / 2).map(event).collect()
    }

    /// Appends until a batch is acknowledged. After an error, such as an expired session, it opens
    /// the session again.
    async fn append(
        &mut self,
        client: &Client,
        events: &[Event],
        limit: Duration,
    ) -> Result<Written, String> {
        let mut last = "no response".to_owned();
        let attempts = async {
            loop {
                match self.append_once(client, events.to_vec()).await {
                    Ok(written) => return written,
                    Err(error) => last = error.to_string(),
                }
                sleep(PAUSE).await;
            }
        };
        let written = timeout(limit, attempts).await;
        written.map_err(|_| format!("no append is acknowledged within {limit:.1?}: {last}"))
    }

    async fn append_once(
        &mut self,
        client: &Client,
        events: Vec<Event>,
    ) -> Result<Written, Box<dyn std::error::Error + Send + Sync>> {
        let producer = match self.producer.take() {
            Some(producer) => producer,
            None => client.session(&self.hunt).await?,
        };
        let appended = producer.append_batch(events).await?.await?;
        self.producer = Some(producer);
        Ok(Written::of(&appended).ok_or_else(|| format!("the outcome is {appended:?}"))?)
    }

    async fn read(&self, written: Written, deadline: Instant) -> Result<(), String> {
        let request = GetHuntRequest {
            hunt: self.hunt.clone(),
            ..GetHuntRequest::default()
        };
        let read = timeout_at(deadline, self.client.hunt(request)).await;
        let read = read.map_err(|_| "I31: a linearizable read gets no response in time")?;
        let read = read.map_err(|error| format!("I31: a linearizable read fails: {error}"))?;
        match read.hunt.map_or(0, |hunt| hunt.revision) >= written.revision {
            true => Ok(()),
            false => Err(format!("I6: a linearizable read misses {written:?}")),
        }
    }

    /// Requires every subscriber to get the event, and every node to have it or be unready.
    async fn spread(&mut self, written: Written) -> Result<(), String> {
        let limit = CURRENT_LIMIT.mul_f64(self.slack);
        let (hunt, deadline) = (&self.hunt, Instant::now() + limit);
        let checks = self.nodes.iter_mut().map(|node| async move {
            let id = node.id;
            let received = timeout_at(deadline, node.receive(hunt, written)).await;
            let what = format!("I33: a subscriber that started on node {id}");
            received
                .map_err(|_| format!("{what} lacks an event {limit:?} after its commit"))?
                .map_err(|error| format!("{what} fails: {error}"))?;
            while node.is_ready_without(written).await {
                if Instant::now() >= deadline {
                    return Err(format!(
                        "I33: node {id} is ready, but lacks an entry {limit:?} after its commit"
                    ));
                }
                sleep(PAUSE).await;
            }
            Ok(())
        });
        try_join_all(checks).await.map(drop)
    }
}

impl Node {
    /// Waits until the subscription is past the event.
    async fn receive(&mut self, hunt: &str, written: Written) -> Result<(), CallError> {
        while self.subscription.next_offset() <= Some(written.offset) {
            match self.subscription.next_page().await {
                // Retention has deleted events while the subscriber was held up.
                Err(CallError::Refused(refusal)) if refusal.metadata.contains_key("earliest") => {
                    self.subscription = subscribe(&self.subscriber, hunt);
                }
                page => drop(page?),
            }
        }
        Ok(())
    }

    /// Returns whether the node reports its replica as ready, although it lacks the event.
    async fn is_ready_without(&self, written: Written) -> bool {
        let Ok(Ok(status)) = timeout(STATUS_LIMIT, self.alone.status()).await else {
            return false;
        };
        status.partitions.iter().any(|replica| {
            replica.partition == self.alone.partition()
                && replica.ready
                && replica.applied_log_index < written.log_index
        })
    }
}

fn subscribe(client: &Client, hunt: &str) -> Subscription {
    let filter = Filter {
        hunts: vec![hunt.to_owned()],
        ..Filter::default()
    };
    client.subscribe(Start::End, Some(filter))
}
