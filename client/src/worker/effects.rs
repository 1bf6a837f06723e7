//! Acknowledge and append: the handlers' events go into the log together with their receipts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use huntlog_proto::v1::{self, ErrorReason};
use prost::Message as _;
use tokio::sync::Mutex;

use super::handler::{HandlerError, NotDone};
use crate::error::{AppendError, CallError, Cause};
use crate::{Client, Producer, limits};

/// A delivery whose handler has succeeded with effects.
pub(super) struct Handled {
    /// The number under which the partition worker knows the delivery.
    pub(super) number: u64,
    pub(super) receipt: v1::Receipt,
    pub(super) effects: Vec<v1::Event>,
}

/// The fate of a delivery with effects.
pub(super) enum Fate {
    /// It is acknowledged. The rules of their hunts have rejected effects for these reasons.
    Appended(Vec<v1::RejectReason>),
    /// Its effects have met an obstacle that is not their fault. It comes again after this time.
    Hindered(String, Option<Duration>),
    /// The acknowledgement is stale, for this reason.
    Stale(String),
    Failed(HandlerError),
}

/// Takes as many deliveries from the front of `waiting` as fit into one batch, at least one.
pub(super) fn next_batch(waiting: &mut VecDeque<Handled>) -> Vec<Handled> {
    let (mut events, mut bytes) = (0, 0);
    let fitting = waiting
        .iter()
        .take(threshold!(ACKS_PER_BATCH))
        .take_while(|handled| {
            events += handled.effects.len();
            bytes += handled
                .effects
                .iter()
                .map(|event| event.encoded_len())
                .sum::<usize>();
            events <= limits::BATCH_EVENTS && bytes <= limits::EVENT_BYTES
        });
    let count = fitting.count().max(1);
    crossed!(ACKS_PER_BATCH if count < waiting.len());
    waiting.drain(..count).collect()
}

/// A worker's session in one partition. It is opened when the first effect needs it.
pub(super) struct EffectWriter {
    client: Client,
    session: String,
    producer: Mutex<Option<Arc<Producer>>>,
}

impl EffectWriter {
    pub(super) fn new(client: Client, session: String) -> Self {
        Self {
            client,
            session,
            producer: Mutex::default(),
        }
    }

    async fn producer(&self) -> Result<Arc<Producer>, CallError> {
        let mut producer = self.producer.lock().await;
        Ok(match &*producer {
            Some(producer) => producer.clone(),
            None => producer
                .insert(Arc::new(self.client.session(&self.session).await?))
                .clone(),
        })
    }

    /// Appends the effects of `batch`, and returns the fate of each delivery.
    pub(super) async fn append(&self, batch: Vec<Handled>) -> Vec<(u64, Fate)> {
        let (mut fates, mut batches) = (Vec::new(), vec![batch]);
        while let Some(mut batch) = batches.pop().filter(|batch| !batch.is_empty()) {
            let cause = match self.append_once(&batch).await {
                Ok(Some(outcomes)) => {
                    let mut outcomes = outcomes.into_iter();
                    for handled in &batch {
                        let own = outcomes.by_ref().take(handled.effects.len());
                        let rejected = own.filter_map(|it| match it.outcome? {
                            v1::event_outcome::Outcome::Rejected(rejected) => {
                                Some(rejected.reason())
                            }
                            v1::event_outcome::Outcome::Accepted(_) => None,
                        });
                        fates.push((handled.number, Fate::Appended(rejected.collect())));
                    }
                    continue;
                }
                Ok(None) => None,
                Err(cause) => Some(cause),
            };
            let refusal = match &cause {
                Some(Cause::Refused(refusal)) => Some(refusal),
                _ => None,
            };
            let is = |reason: ErrorReason| refusal.is_some_and(|it| it.reason == reason);
            let stale = refusal.and_then(|it| {
                Some((
                    usize::try_from(it.number("ack")?).ok()?,
                    it.metadata.get("why")?,
                ))
            });
            let rejected = refusal.and_then(|it| it.metadata.get("reject_reason"));
            let stale = stale.filter(|_| rejected.is_none());
            // A missing permission or feature level is not the handler's fault, so it costs no attempt.
            let is_of_setup = is(ErrorReason::Forbidden) || is(ErrorReason::FeatureLevel);
            let is_effects_fault = matches!(cause, Some(Cause::Invalid(_)))
                || rejected.is_some()
                || is(ErrorReason::Invalid)
                || is_of_setup;
            if let Some((position, why)) = stale.filter(|(position, _)| *position < batch.len()) {
                fates.push((batch.remove(position).number, Fate::Stale(why.clone())));
                batches.extend(Some(batch).filter(|rest| !rest.is_empty()));
            } else if is_effects_fault && batch.len() > 1 {
                // Halving finds the delivery at fault, and the others go through.
                batches.extend([batch.split_off(batch.len() / 2), batch]);
            } else if let Some(cause) = cause.as_ref().filter(|_| is_effects_fault) {
                let reason = match rejected {
                    Some(reason) => format!("an effect was rejected: {reason}"),
                    None => format!("its effects were refused: {cause}"),
                };
                let failure = match is_of_setup {
                    true => HandlerError::Unavailable {
                        reason,
                        delay: None,
                    },
                    false => NotDone::retry(reason).into(),
                };
                fates.push((batch[0].number, Fate::Failed(failure)));
            } else {
                // The batch may be applied yet. The deliveries come again unless it is, and only
                // one acknowledgement of each can succeed.
                let why = cause
                    .as_ref()
                    .map_or("the outcome is unknown".to_owned(), Cause::to_string);
                let rest = refusal.is_none().then_some(Duration::from_millis(100));
                let again = || Fate::Hindered(why.clone(), rest);
                fates.extend(batch.iter().map(|it| (it.number, again())));
            }
        }
        fates
    }

    /// Sends one batch. Returns its outcomes, if it is known to be applied.
    async fn append_once(&self, batch: &[Handled]) -> Result<Option<Vec<v1::EventOutcome>>, Cause> {
        let producer = self.producer().await.map_err(|error| match error {
            CallError::Refused(refusal) => Cause::Refused(refusal),
            _ => Cause::Closed,
        })?;
        let events = batch
            .iter()
            .flat_map(|it| it.effects.iter().cloned())
            .collect();
        let acks = batch.iter().map(|it| it.receipt.clone()).collect();
        let error = match async {
            producer
                .append_acknowledging(events, Vec::new(), acks)
                .await?
                .await
        }
        .await
        {
            // Without its outcomes, a duplicate could also have been refused.
            Ok(appended) => return Ok(appended.outcomes),
            Err(error) => error,
        };
        if matches!(
            error.cause(),
            Cause::Fenced | Cause::Closed | Cause::SequenceRegressed { .. }
        ) {
            // The group's fences decide which process may write, so the session is taken back.
            self.producer
                .lock()
                .await
                .take_if(|known| Arc::ptr_eq(known, &producer));
        }
        match error {
            AppendError::NotApplied { cause } => Err(cause),
            AppendError::Unknown { .. } => Ok(None),
        }
    }
}
