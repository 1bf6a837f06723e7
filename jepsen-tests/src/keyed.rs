//! Appends with idempotency keys, in real and simulated runs.
//!
//! The history records a key as a producer with a single batch, so the checkers of sessions apply.
//! That requires that no key expires during the run.

use std::sync::Arc;

use futures::future::join_all;
use huntlog_client::proto::ErrorReason;
use huntlog_client::{AppendError, Appended, Cause, Client, Refusal, event};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::history::{Append, KEYED_PREFIX, Op, Recorder};
use crate::values::{PendingBatch, value_event};

/// The refusals that hold for every copy of a request, however late it arrives.
const FINAL: [ErrorReason; 3] = [
    ErrorReason::KeyReused,
    ErrorReason::KeysFull,
    ErrorReason::RevisionMismatch,
];

type Response = Result<Appended, AppendError>;

/// A finished call of the client library.
pub(crate) struct Call {
    pub(crate) response: Response,
    /// A violation that the history does not show.
    pub(crate) violation: Option<String>,
}

/// An appender that uses new keys, repeats old ones, and sends other events under them.
pub(crate) struct KeyedAppender {
    state: Mutex<State>,
    /// The prefix of the keys, in a cluster that other clients use too; otherwise empty.
    pub(crate) prefix: String,
}

struct State {
    random: SmallRng,
    /// The first batch of each key, oldest first.
    batches: Vec<Batch>,
}

#[derive(Clone)]
struct Batch {
    idempotency_key: String,
    hunt: String,
    values: Vec<u64>,
    /// Whether the batch expects an empty hunt. No hunt is empty, so it must be refused.
    expects_empty_hunt: bool,
    is_repeat: bool,
}

impl KeyedAppender {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            state: Mutex::new(State {
                random: SmallRng::seed_from_u64(seed),
                batches: Vec::new(),
            }),
            prefix: String::new(),
        }
    }

    /// Sends a batch with one of the `clients`, or with both at once. A new key's batch goes to
    /// `hunt`. `value` returns a unique value each time.
    pub(crate) async fn take_turn(
        &self,
        recorder: &Arc<Recorder>,
        mut clients: [&Client; 2],
        hunt: &str,
        value: impl Fn() -> u64,
    ) -> Vec<Call> {
        let batches = {
            let mut state = self.state.lock();
            clients.rotate_left(state.random.random_range(0..2));
            state.draw(hunt, value)
        };
        let mut calls = Vec::new();
        for (batch, client) in batches.into_iter().zip(clients) {
            calls.push(self.send(recorder, client, batch));
        }
        join_all(calls).await
    }

    async fn send(&self, recorder: &Arc<Recorder>, client: &Client, batch: Batch) -> Call {
        let appends = batch.appends();
        let events = Vec::from_iter(appends.iter().map(|append| value_event(append, 0)));
        let mut recordings = Vec::from_iter(appends.iter().map(|_| recorder.client()));
        let op = match batch.is_repeat {
            true => Op::Resend,
            false => Op::Append,
        };
        let pending = PendingBatch::invoke(&mut recordings, appends, op);
        let key = format!("{}{}", self.prefix, batch.idempotency_key);
        let response = if batch.expects_empty_hunt {
            let expected = vec![event::expect_no_event(&batch.hunt)];
            client.append_keyed_expecting(&key, events, expected).await
        } else {
            client.append_keyed(&key, events).await
        };
        let is_full = |refusal: &Refusal| refusal.reason == ErrorReason::KeysFull;
        match &response {
            Ok(appended) => {
                let pending = pending.with_duplicate(appended.duplicate);
                drop(pending.answered(appended.outcomes.as_ref()));
            }
            // Other clients' keys can expire, and so make room for a repeat.
            Err(error) if !self.prefix.is_empty() && refusal_of(error).is_some_and(is_full) => {
                pending.unknown(error);
            }
            Err(error) if is_final(error) => pending.not_applied(error),
            Err(error) => pending.unknown(error),
        }
        let violation = batch.judge(&response);
        Call {
            response,
            violation,
        }
    }
}

impl State {
    /// Draws the batches of a turn, which are sent at once.
    fn draw(&mut self, hunt: &str, value: impl Fn() -> u64) -> Vec<Batch> {
        let turn = self.random.random_range(0..10);
        if turn < 5 || self.batches.is_empty() {
            let count = self
                .random
                .random_range(0..6_usize)
                .saturating_sub(2)
                .max(1);
            let values = Vec::from_iter((0..count).map(|_| value()));
            let first = Batch {
                idempotency_key: values[0].to_string(),
                hunt: hunt.to_owned(),
                values,
                expects_empty_hunt: self.random.random_ratio(1, 8),
                is_repeat: false,
            };
            self.batches.push(first.clone());
            let concurrent = (turn < 2).then(|| first.repeated());
            return [first].into_iter().chain(concurrent).collect();
        }
        // Prefer old keys: they have seen more faults, and a full table holds no others.
        let newest = self.random.random_range(0..self.batches.len());
        let used = &self.batches[self.random.random_range(0..=newest)];
        if turn < 9 {
            return vec![used.repeated()];
        }
        // With a single value, the checkers cannot take this batch for a part of the first.
        vec![Batch {
            values: vec![value()],
            expects_empty_hunt: false,
            ..used.clone()
        }]
    }
}

impl Batch {
    /// Judges the reasons of refusals, which a history does not record.
    fn judge(&self, response: &Response) -> Option<String> {
        let key = &self.idempotency_key;
        let refusal = match response {
            Ok(_) => {
                let what = format!(
                    "I3: a batch with key {key} is applied, although its condition cannot hold"
                );
                return self.expects_empty_hunt.then_some(what);
            }
            Err(error) => refusal_of(error)?,
        };
        if refusal.reason == ErrorReason::Invalid {
            return Some(format!("I10: a valid keyed batch is refused: {refusal}"));
        }
        let is_unfounded =
            refusal.reason == ErrorReason::RevisionMismatch && !self.expects_empty_hunt;
        is_unfounded.then(|| format!("I3: key {key} has the refusal of another batch: {refusal}"))
    }

    fn repeated(&self) -> Self {
        Self {
            is_repeat: true,
            ..self.clone()
        }
    }

    fn appends(&self) -> Vec<Append> {
        let count = self.values.len() as u64;
        let append = |v: &u64| Append {
            key: self.hunt.clone(),
            producer: format!("{KEYED_PREFIX}{}", self.idempotency_key),
            v: *v,
            batch: (count > 1).then_some(count),
            ..Append::default()
        };
        self.values.iter().map(append).collect()
    }
}

fn refusal_of(error: &AppendError) -> Option<&Refusal> {
    match error.cause() {
        Cause::Refused(refusal) => Some(refusal.as_ref()),
        _ => None,
    }
}

/// Returns whether the state machine has refused the batch, for as long as no key expires.
pub(crate) fn is_final(error: &AppendError) -> bool {
    refusal_of(error).is_some_and(|refusal| FINAL.into_iter().any(|it| refusal.reason == it))
}

#[cfg(test)]
mod tests {
    use huntlog_client::Disposition;
    use tonic::Code;

    use super::*;

    fn refused(reason: ErrorReason) -> Response {
        let cause = Cause::Refused(Arc::new(Refusal {
            code: Code::FailedPrecondition,
            reason: reason.into(),
            message: "no".to_owned(),
            advice: String::new(),
            shows_disposition: false,
            disposition: Disposition::NotApplied,
            retry_after: None,
            metadata: Default::default(),
            violations: Vec::new(),
        }));
        Err(AppendError::NotApplied { cause })
    }

    fn applied() -> Response {
        Ok(Appended {
            partition: 0,
            sequence: 0,
            duplicate: false,
            log_index: 7,
            committed_at: None,
            outcomes: Some(Vec::new()),
            attempts: 1,
            sent_at: std::time::Instant::now(),
        })
    }

    #[test]
    fn only_a_batch_whose_condition_cannot_hold_has_a_revision_mismatch() {
        for (expects_empty_hunt, response, is_violation) in [
            (false, applied(), false),
            (true, applied(), true),
            (true, refused(ErrorReason::RevisionMismatch), false),
            (false, refused(ErrorReason::RevisionMismatch), true),
            (false, refused(ErrorReason::KeyReused), false),
            (false, refused(ErrorReason::Invalid), true),
        ] {
            let batch = Batch {
                idempotency_key: "k".to_owned(),
                hunt: "h".to_owned(),
                values: vec![17],
                expects_empty_hunt,
                is_repeat: false,
            };
            assert_eq!(
                batch.judge(&response).is_some(),
                is_violation,
                "{response:?}"
            );
        }
    }
}
