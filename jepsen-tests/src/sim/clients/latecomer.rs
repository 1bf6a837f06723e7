//! A client that comes back late: with a copy of a refused attempt (I55), with a copy of a superseded
//! opening (I4), or to repeat a load (I58).
//!
//! It sends the copies through the generated stub, since the library would make each a new request.
//! A probe that a fault interrupts proves nothing, and is dropped.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{self, Batch};
use huntlog_client::{Client, SessionOptions, event};
use parking_lot::Mutex;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{Phase, Program, Shared};
use crate::sim::random::Random;
use crate::values::definition;

type Stub = EventServiceClient<Channel>;

pub(in crate::sim) struct Latecomer {
    /// Whether the tables of keys have their usual size and lifetime.
    uses_keys: bool,
    random: Mutex<Random>,
    /// The number of the load's batches that are acknowledged.
    loaded: AtomicU64,
    is_busy: AtomicBool,
}

impl Latecomer {
    pub(in crate::sim) fn new(uses_keys: bool, random: Random) -> Self {
        Self {
            uses_keys,
            random: Mutex::new(random),
            loaded: AtomicU64::new(0),
            is_busy: AtomicBool::new(false),
        }
    }

    fn draw(&self) -> u64 {
        self.random.lock().next()
    }

    /// Has an attempt refused, removes the cause, and sends the same bytes again.
    async fn copy_attempt(&self, shared: &Shared, client: &Client, mut stub: Stub) -> Option<()> {
        let number = self.draw();
        let hunt = shared.hunt_here(&format!("late-{number}"));
        // Either the hunt is missing, or the expected revision is still ahead.
        let is_guarded = number.is_multiple_of(2);
        let expected = is_guarded.then(|| event::expect_revision(&hunt, 1));
        let mut is_applied = async |attempt| {
            let batch = Batch {
                idempotency_key: hunt.clone(),
                events: vec![event::custom(&hunt, "", "late", "")],
                expected_revisions: expected.clone().into_iter().collect(),
                atomic: (!is_guarded).then_some(true),
                attempt,
                ..Batch::default()
            };
            let request = proto::AppendRequest {
                partition: shared.partition,
                batch: Some(batch),
            };
            match stub.append(request).await {
                Ok(response) => Some(response.into_inner().rejection.is_none()),
                Err(status) => is_decided(&status).then_some(false),
            }
        };

        let first = is_applied(1).await?;
        let creation = vec![event::hunt_created(&hunt, definition())];
        client
            .append_keyed(&format!("create/{hunt}"), creation)
            .await
            .ok()?;
        if first || is_applied(1).await? {
            shared.violation(format!(
                "I55: an attempt for {hunt} was applied after its refusal"
            ));
        } else if !is_applied(2).await? {
            shared.violation(format!(
                "I55: a new attempt for {hunt} was refused without a cause"
            ));
        }
        Some(())
    }

    /// Opens a session twice, and repeats the first opening.
    async fn copy_opening(&self, shared: &Shared, mut stub: Stub) -> Option<()> {
        let mut open = async |nonce: u64| {
            let request = proto::OpenSessionRequest {
                partition: shared.partition,
                session: "latecomer".to_owned(),
                nonce: nonce.to_le_bytes().to_vec().into(),
                ..Default::default()
            };
            stub.open_session(request)
                .await
                .map(|it| it.into_inner().epoch)
        };
        let first = self.draw();
        open(first).await.ok()?;
        let current = open(self.draw()).await.ok()?;
        match open(first).await {
            Ok(epoch) => shared.violation(format!(
                "I4: a late opening got epoch {epoch}, after {current}"
            )),
            Err(status) if is_decided(&status) => {}
            Err(_) => return None,
        }
        Some(())
    }

    /// Repeats the load, and adds a batch. The rules reject the one event of each.
    async fn repeat_load(&self, shared: &Shared, client: &Client) -> Option<()> {
        let options = SessionOptions {
            fingerprint: 1,
            ..SessionOptions::default()
        };
        let client = client.at(shared.partition);
        let producer = client.session_with("load", options).await.ok()?;
        let last = producer.last_sequence();
        let loaded = self.loaded.load(Relaxed);
        let rejected = producer.rejected_before().map(u64::from);
        if last < loaded || rejected != Some(last) {
            shared.violation(format!(
                "I58: a load of {loaded} rejected events has {last} batches, and counts {rejected:?}"
            ));
        }
        let events = vec![event::custom(&shared.hunt_here("unknown"), "", "late", "")];
        let ticket = producer
            .append_at(last + 1, events, Vec::new())
            .await
            .ok()?;
        ticket.await.ok()?;
        self.loaded.store(last + 1, Relaxed);
        Some(())
    }
}

/// Whether the state machine has refused the request. A node's other refusals have a retry delay.
fn is_decided(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition
}

impl Program for Latecomer {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // A session that expires between two requests would begin anew, and rightly so.
            let forgets = shared.forgotten.is_some();
            let pause_ms_max = if forgets { 9_000 } else { 1_500 };
            self.is_busy.store(false, Relaxed);
            while shared.phase() == Phase::Chaos {
                self.is_busy.store(true, Relaxed);
                let client = shared.connect(ip, None, &mut self.random.lock());
                let stub = Stub::new(shared.channel(ip));
                let judged = match self.draw() % 3 {
                    0 if self.uses_keys => self.copy_attempt(&shared, &client, stub).await,
                    1 if !forgets => self.copy_opening(&shared, stub).await,
                    _ => self.repeat_load(&shared, &client).await,
                };
                shared.coverage.lock().late_requests += u64::from(judged.is_some());
                drop(client);
                self.is_busy.store(false, Relaxed);
                shared
                    .pause(Duration::from_millis(self.draw() % pause_ms_max))
                    .await;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn quiet(&self) -> bool {
        !self.is_busy.load(Relaxed)
    }

    fn name(&self) -> String {
        "latecomer".to_owned()
    }
}
