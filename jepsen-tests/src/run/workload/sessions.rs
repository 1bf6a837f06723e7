//! Workload `sessions`: several programs take over one session from each other, crash
//! in the middle of an append, and continue under fenced epochs. They use the wire
//! protocol directly, because the client library would prevent this.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use huntlog_client::proto::{AppendRequest, AppendResponse, Batch, OpenSessionRequest};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::super::error::SetupError;
use super::super::stage::{Pace, Stage};
use super::answers::accepted;
use super::clients::{Clients, random_timeout, workers};
use super::key::{Key, PADDING_BYTES};
use super::keys::{Keys, Lane};
use super::reading;
use crate::changes::says_not_applied;
use crate::history::{Append, Client, Op, Open, producer_name};
use crate::values::{EntryPosition, value_event};

const LANES: u32 = 4;
const CONTENDERS: u32 = 2;
const APPENDS_PER_OPENING: u32 = 40;
/// The time for which a program retries one append or one opening.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Sessions {
    pub(super) keys: Keys,
    rate: u32,
}

impl Sessions {
    pub(super) fn new(stage: &Stage, rate: u32) -> Self {
        Self {
            keys: Keys::new("s", LANES, &stage.target, stage.enough_ops(rate)),
            rate,
        }
    }

    pub(super) async fn start(
        &self,
        stage: &Arc<Stage>,
        clients: &mut Clients,
    ) -> Result<(), SetupError> {
        self.keys.start(stage, clients).await?;
        // Each session name is used in every partition, and each partition must treat it as a
        // separate session.
        let per_name = CONTENDERS * stage.plan.partitions;
        let programs = workers(self.rate).next_multiple_of(per_name);
        for number in 0..programs {
            // All contenders for a session use the same lane, so that they append to the same
            // keys.
            let lane = self.keys.lane(number / CONTENDERS);
            let program = Program {
                stage: Arc::clone(stage),
                client: stage.recorder.client(),
                random: stage.random(&format!("session-{number}")),
                session: format!("{}shared-{}", stage.target.prefix, number / per_name),
                partition: lane.partition,
            };
            let name = format!("program {number} of {}", program.session);
            clients.spawn(name, program.run(lane, Pace::new(self.rate, programs)));
        }
        Ok(())
    }
}

struct Program {
    stage: Arc<Stage>,
    client: Client,
    random: SmallRng,
    session: String,
    partition: u32,
}

/// The outcome of a batch over all attempts.
enum Sent {
    Answered(AppendResponse),
    /// The batch was refused, and no earlier attempt can have been applied.
    NotApplied(Status),
    Unknown(String),
}

impl Program {
    async fn run(mut self, lane: Arc<Lane>, mut pace: Pace) {
        while pace.next(&self.stage).await {
            let Some((epoch, mut last)) = self.open().await else {
                continue;
            };
            for _ in 0..self.random.random_range(1..=APPENDS_PER_OPENING) {
                let key = match lane.next(1) {
                    Some(key) if pace.next(&self.stage).await => key,
                    _ => return,
                };
                let Self {
                    stage,
                    random,
                    client,
                    ..
                } = &mut self;
                match random.random_range(0..10) {
                    0 => reading::read(stage, random, client, &key).await,
                    1 => reading::stale_read(stage, random, client, &key).await,
                    _ => {}
                }
                if !self.append(&key, epoch, last + 1).await {
                    break;
                }
                last += 1;
            }
        }
    }

    async fn open(&mut self) -> Option<(u64, u64)> {
        let request = OpenSessionRequest {
            partition: self.partition,
            session: self.session.clone(),
            nonce: Bytes::from(self.random.random::<[u8; 16]>().to_vec()),
            epoch: 0,
            fingerprint: 0,
        };
        let mut open = Open {
            producer: producer_name(&self.session, self.partition),
            ..Open::default()
        };
        let invoked = self.client.invoke(Op::Open(open.clone()));
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let node = self.stage.node(&mut self.random);
            let answer = node.events().open_session(request.clone()).await;
            match self.stage.heard_status(answer) {
                Ok(response) => {
                    let opened = response.into_inner();
                    open.epoch = Some(opened.epoch);
                    open.last = Some(opened.last_sequence);
                    open.fresh = Some(opened.fresh);
                    invoked.ok(Op::Open(open));
                    return Some((opened.epoch, opened.last_sequence));
                }
                Err(status) if Instant::now() < deadline && is_transient(&status) => {
                    sleep(Duration::from_millis(self.random.random_range(10..100))).await;
                }
                Err(status) => {
                    invoked.info(status);
                    return None;
                }
            }
        }
    }

    /// Appends a new value under this sequence; false when the program has to reopen
    /// its session.
    async fn append(&mut self, key: &Key, epoch: u64, seq: u64) -> bool {
        let mut append = Append {
            key: key.name.clone(),
            producer: producer_name(&self.session, self.partition),
            seq,
            v: self.stage.value(),
            epoch: Some(epoch),
            batch: None,
            ..Append::default()
        };
        let batch = Batch {
            session: self.session.clone(),
            epoch,
            sequence: seq,
            events: vec![value_event(&append, PADDING_BYTES)],
            ..Batch::default()
        };
        let call_timeout = random_timeout(&mut self.random, TIMEOUT);
        let open = self.client.invoke(Op::Append(append.clone()));
        let sent = timeout(
            call_timeout,
            send(&self.stage, &mut self.random, self.partition, batch),
        );
        match sent.await {
            Ok(Sent::Answered(response)) => {
                match accepted(Some(&response.outcomes))
                    .and_then(|accepted| EntryPosition::new(accepted.revision, accepted.offset))
                {
                    Some(place) => {
                        append.offset = Some(place.in_key);
                        open.ok(Op::Append(append));
                        key.note(place);
                        return true;
                    }
                    None => open.info(format!("answered {response:?}")),
                }
            }
            Ok(Sent::NotApplied(status)) => open.fail(status),
            Ok(Sent::Unknown(why)) => open.info(why),
            Err(_) => open.info("crashed"),
        }
        false
    }
}

/// Sends a batch until it gets a final answer, for at most [`TIMEOUT`].
async fn send(stage: &Stage, random: &mut SmallRng, partition: u32, batch: Batch) -> Sent {
    let deadline = Instant::now() + TIMEOUT;
    let mut unknown = false;
    loop {
        let request = AppendRequest {
            partition,
            batch: Some(batch.clone()),
        };
        let node = stage.node(random);
        let answer = node.events().append(request).await;
        let status = match stage.heard_status(answer) {
            Ok(response) => return Sent::Answered(response.into_inner()),
            Err(status) => status,
        };
        // Once unknown, the outcome stays unknown: a refusal says nothing about earlier
        // attempts. A time-out, on the client or on the node, always counts as unknown.
        unknown |= !says_not_applied(&status) || status.code() == Code::DeadlineExceeded;
        if !is_transient(&status) || Instant::now() > deadline {
            return if unknown {
                Sent::Unknown(status.to_string())
            } else {
                Sent::NotApplied(status)
            };
        }
        sleep(Duration::from_millis(random.random_range(10..100))).await;
    }
}

fn is_transient(status: &Status) -> bool {
    !matches!(
        status.code(),
        Code::FailedPrecondition | Code::InvalidArgument | Code::NotFound | Code::OutOfRange
    )
}
