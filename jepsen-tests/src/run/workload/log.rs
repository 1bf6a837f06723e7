//! Workload `log`: producers append through the client library, some batches are sent
//! again without the library's knowledge, and every node is read. Other appenders use idempotency
//! keys.
//!
//! Each worker writes to one partition. In `log` it has a session of its own, pinned there. In
//! `spread` a group of workers, one per partition, shares a routing producer, so that one session
//! name has batches in flight in all partitions.

use std::collections::VecDeque;
use std::sync::Arc;

use huntlog_client::Producer;
use huntlog_client::proto::{self, AppendRequest};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::super::error::SetupError;
use super::super::plan::Workload;
use super::super::stage::{Pace, Stage};
use super::answers::is_not_applied;
use super::clients::{Clients, LIBRARYS, random_timeout, workers};
use super::key::{Key, PADDING_BYTES};
use super::keys::{Keys, Lane};
use super::{keyed, reading};
use crate::history::{Append, Client, Op, producer_name};
use crate::values::{PendingBatch, value_event};

/// The least number of keys in use at once.
const LANES: u32 = 4;
const BATCH_MAX: usize = 16;
/// Resends are picked from this many of a producer's latest acknowledged batches. The cluster
/// remembers the outcomes of more batches than that.
const RESENT_AMONG: usize = 16;

#[derive(Debug)]
pub(super) struct Log {
    pub(super) keys: Keys,
    rate: u32,
}

impl Log {
    pub(super) fn new(stage: &Stage, rate: u32) -> Self {
        Self {
            keys: Keys::new("h", LANES, &stage.target, stage.enough_ops(rate)),
            rate,
        }
    }

    pub(super) async fn start(
        &self,
        stage: &Arc<Stage>,
        clients: &mut Clients,
    ) -> Result<(), SetupError> {
        self.keys.start(stage, clients).await?;
        let workers = workers(self.rate).next_multiple_of(stage.plan.partitions);
        let routes = stage.plan.workload == Workload::Spread;
        let mut newest = Arc::default();
        for number in 0..workers {
            let lane = self.keys.lane(number);
            if !routes || lane.partition == 0 {
                newest = Arc::default();
            }
            let worker = Worker {
                stage: Arc::clone(stage),
                clients: (0..BATCH_MAX).map(|_| stage.recorder.client()).collect(),
                random: stage.random(&format!("log-{number}")),
                name: format!("{}p{number}", stage.target.prefix),
                partition: lane.partition,
                routes,
                newest: Arc::clone(&newest),
                openings: 0,
                session: None,
            };
            let pace = Pace::new(self.rate, workers);
            let name = worker.name.clone();
            clients.spawn(name, worker.run(lane, pace));
        }
        let appenders = LANES.next_multiple_of(stage.plan.partitions);
        for number in 0..appenders {
            let (name, lane) = (format!("keyed-{number}"), self.keys.lane(number));
            let pace = Pace::new(self.rate / 10, appenders);
            clients.spawn(
                name.clone(),
                keyed::run(Arc::clone(stage), name, lane, pace),
            );
        }
        Ok(())
    }
}

/// The events that carry the values of `appends`.
fn events(appends: &[Append]) -> Vec<proto::Event> {
    let event = |append| value_event(append, PADDING_BYTES);
    appends.iter().map(event).collect()
}

struct Worker {
    stage: Arc<Stage>,
    /// The worker's clients in the history. Each value of a batch is recorded under a separate
    /// client. The first client also records the reads.
    clients: Vec<Client>,
    random: SmallRng,
    name: String,
    partition: u32,
    /// Whether the library routes and numbers the batches.
    routes: bool,
    /// The current producer, shared by all workers that use the same session.
    newest: Arc<Mutex<Option<Arc<Producer>>>>,
    openings: u32,
    session: Option<Session>,
}

/// A producer and its last acknowledged batches.
struct Session {
    producer: Arc<Producer>,
    acknowledged: VecDeque<Vec<Append>>,
    last: u64,
}

impl Worker {
    async fn run(mut self, lane: Arc<Lane>, mut pace: Pace) {
        while pace.next(&self.stage).await {
            let turn = self.random.random_range(0..100);
            let count = match turn {
                35.. => self.batch_size(),
                _ => 1,
            };
            let Some(key) = lane.next(count) else {
                return;
            };
            match turn {
                0..15 => {
                    let client = &mut self.clients[0];
                    reading::read(&self.stage, &mut self.random, client, &key).await;
                }
                15..25 => {
                    let client = &mut self.clients[0];
                    reading::stale_read(&self.stage, &mut self.random, client, &key).await;
                }
                // A resend needs the epoch, which only a pinned producer exposes.
                25..35 if !self.routes => self.resend(&mut pace).await,
                _ => {
                    self.append(&key, count).await;
                    pace.took(count);
                }
            }
        }
    }

    /// Draws a batch size. Most batches have one value, so that appends are not always held up
    /// by large batches.
    fn batch_size(&mut self) -> usize {
        match self.random.random_range(0..4) {
            0 => self.random.random_range(2..=BATCH_MAX),
            _ => 1,
        }
    }

    /// Returns the session. A new one with a new name is opened after a batch has
    /// failed or its outcome is unknown.
    async fn session(&mut self) -> Option<&mut Session> {
        let mut newest = self.newest.lock().await;
        if newest.is_none() {
            let name = format!("{}-{}", self.name, self.openings);
            self.openings += 1;
            let opened = match self.routes {
                true => self.stage.client.session(&name).await,
                false => self.stage.client.at(self.partition).session(&name).await,
            };
            *newest = self.stage.heard_call(opened).ok().map(Arc::new);
        }
        let producer = newest.clone()?;
        if self
            .session
            .as_ref()
            .is_none_or(|own| !Arc::ptr_eq(&own.producer, &producer))
        {
            self.session = Some(Session {
                producer,
                acknowledged: VecDeque::new(),
                last: 0,
            });
        }
        self.session.as_mut()
    }

    async fn abandon_session(&mut self) {
        self.session = None;
        *self.newest.lock().await = None;
    }

    /// Appends a batch of `count` new values.
    async fn append(&mut self, key: &Key, count: usize) {
        if self.session().await.is_none() {
            return;
        }
        let call_timeout = random_timeout(&mut self.random, LIBRARYS);
        let session = self.session.as_mut().expect("just opened");
        let seq = session.last + 1;
        let append = |_| Append {
            key: key.name.clone(),
            producer: producer_name(session.producer.session(), self.partition),
            seq,
            v: self.stage.value(),
            epoch: None,
            batch: (count > 1).then_some(count as u64),
            ..Append::default()
        };
        let appends: Vec<Append> = (0..count).map(append).collect();
        let events = events(&appends);
        let batch = PendingBatch::invoke(&mut self.clients, appends, Op::Append);
        let appending = async {
            match self.routes {
                true => session.producer.append_batch(events).await?.await,
                false => {
                    session
                        .producer
                        .append_at(seq, events, Vec::new())
                        .await?
                        .await
                }
            }
        };
        let answered = timeout(call_timeout, appending).await;
        let Ok(answer) = answered else {
            batch.unknown("given up");
            self.abandon_session().await;
            return;
        };
        match self.stage.heard_append(answer) {
            Ok(appended) => {
                let Some((appends, last)) = batch.answered(appended.outcomes.as_ref()) else {
                    self.abandon_session().await;
                    return;
                };
                session.last = seq;
                session.acknowledged.push_back(appends);
                if session.acknowledged.len() > RESENT_AMONG {
                    session.acknowledged.pop_front();
                }
                key.note(last);
            }
            Err(error) => {
                match is_not_applied(&error) {
                    true => batch.not_applied(&error),
                    false => batch.unknown(&error),
                }
                self.abandon_session().await;
            }
        }
    }

    /// Sends an acknowledged batch again, to any node, like a network that delivers a
    /// message twice.
    async fn resend(&mut self, pace: &mut Pace) {
        let Some(session) = &self.session else {
            return;
        };
        if session.acknowledged.is_empty() {
            return;
        }
        let chosen = self.random.random_range(0..session.acknowledged.len());
        let mut appends = session.acknowledged[chosen].clone();
        for append in &mut appends {
            append.offset = None;
        }
        pace.took(appends.len());
        let request = AppendRequest {
            partition: self.partition,
            batch: Some(proto::Batch {
                session: session.producer.session().to_owned(),
                epoch: session.producer.epoch(),
                sequence: appends[0].seq,
                events: events(&appends),
                ..proto::Batch::default()
            }),
        };
        let node = self.stage.node(&mut self.random);
        let batch = PendingBatch::invoke(&mut self.clients, appends, Op::Resend);
        let answer = node.events().append(request).await;
        match self.stage.heard_status(answer) {
            // The answer only needs to be recorded in the history.
            Ok(response) => drop(batch.answered(Some(&response.into_inner().outcomes))),
            Err(status) => batch.unknown(status),
        }
    }
}
