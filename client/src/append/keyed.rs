//! Appends that carry an idempotency key in place of a session.
//!
//! The first attempt goes over a stream that all callers share, which costs less than a call for
//! each. Retries are unary calls: the key makes them safe in any order and on any node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use huntlog_proto::v1::{self, ErrorReason};
use prost::Message as _;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::appended::Appended;
use super::conditions::{Conditions, unless_rejected};
use super::producer::{check_batch_bytes, check_events};
use crate::Client;
use crate::cluster::Repeat;
use crate::error::{AppendError, CallError, Cause, Disposition};
use crate::limits;
use crate::status::{is_transient, own_refusal};

/// Converts the error of a batch that may have been sent.
fn append_error(error: CallError) -> AppendError {
    match error {
        CallError::Refused(refusal) => {
            AppendError::new(refusal.disposition, Cause::Refused(refusal))
        }
        CallError::Unavailable { last, .. } => AppendError::new(
            last.disposition,
            Cause::DeadlineExceeded { last: Some(last) },
        ),
        _ => AppendError::new(Disposition::NotApplied, Cause::Closed),
    }
}

/// Converts the failure of a call that precedes the sending of a batch.
pub(super) fn unsent(error: CallError) -> AppendError {
    let cause = append_error(error).cause().clone();
    AppendError::new(Disposition::NotApplied, cause)
}

impl Client {
    /// Appends one batch under an idempotency key, without a session. For at least 24 hours,
    /// a repeat from any process of the same identity gets the first outcome, marked as a
    /// [`duplicate`](Appended::duplicate). Concurrent calls have no order. The batch goes to the
    /// partition of its hunts, even if the client is from [`Self::at`]. For frequent events, see
    /// [`Self::with_short_keys`].
    ///
    /// # Errors
    /// INVALID for a key that is empty, has control characters or exceeds [`limits::KEY_BYTES`], and
    /// for hunts of several partitions; KEY_REUSED; KEYS_FULL; NO_ROOM; a batch that is empty or too
    /// large; no response in time. After [`AppendError::Unknown`], repeat the call.
    pub async fn append_keyed(
        &self,
        key: &str,
        events: Vec<v1::Event>,
    ) -> Result<Appended, AppendError> {
        self.append_keyed_expecting(key, events, Vec::new()).await
    }

    /// Appends as [`Self::append_keyed`] does, on `conditions` such as expected revisions.
    ///
    /// Each call is one attempt at the request that `key` names. After a refusal, decide again, and
    /// call this with the same key. Once a batch is applied, a call with the same events is a
    /// duplicate, whatever revisions it expects.
    ///
    /// # Errors
    /// As [`Self::append_keyed`]; REVISION_MISMATCH; BATCH_REJECTED.
    pub async fn append_keyed_expecting(
        &self,
        key: &str,
        events: Vec<v1::Event>,
        conditions: impl Into<Conditions>,
    ) -> Result<Appended, AppendError> {
        check_key(key)?;
        check_events(&events)?;
        let count = events.len();
        let conditions = conditions.into();
        let is_conditional = conditions != Conditions::default();
        let mut batch = conditions.into_batch(events);
        check_batch_bytes(batch.encoded_len())?;
        batch.idempotency_key = key.to_owned();
        batch.set_idempotency_window(self.key_window);
        if is_conditional {
            batch.attempt = self.cluster.next_seed();
        }

        let deadline = Instant::now() + self.timeout();
        let checked = self.cluster.check_nodes_understand(&batch).await;
        checked.map_err(unsent)?;
        // The partition only chooses the node. Any node routes the batch by its hunts.
        let partition = self.likely_partition(&batch.events[0].hunt).await;
        let partition = partition.map_err(unsent)?;
        let attempts = AtomicU32::new(0);
        let sent = self.send_keyed(batch, partition, deadline, &attempts).await;
        let (response, sent_at) = sent.map_err(append_error)?;
        let response = unless_rejected(response)?;
        let are_kept = !response.outcomes_dropped && response.outcomes.len() == count;
        Ok(Appended {
            partition: response.partition,
            sequence: response.sequence,
            duplicate: response.duplicate,
            log_index: response.log_index,
            committed_at: response.committed_at,
            outcomes: are_kept.then_some(response.outcomes),
            attempts: attempts.into_inner(),
            sent_at: sent_at.into_std(),
        })
    }

    /// Returns the response, and the time at which its attempt was sent.
    async fn send_keyed(
        &self,
        batch: v1::Batch,
        partition: u32,
        deadline: Instant,
        attempts: &AtomicU32,
    ) -> Result<(v1::AppendResponse, Instant), CallError> {
        let (cluster, timeout) = (&self.cluster, self.timeout());
        let left = || deadline.saturating_duration_since(Instant::now());
        cluster.watch_leaders();

        // Try the shared stream.
        let (sent_at, attempt_timeout) =
            (Instant::now(), left().min(cluster.options.answer_timeout));
        let streamed = self
            .keyed
            .append(cluster, partition, &batch, attempt_timeout);
        let mut is_in_doubt = false;
        if let Some(result) = streamed.await {
            attempts.fetch_add(1, Relaxed);
            let refusal = match result {
                Ok(response) => return Ok((response, sent_at)),
                Err(refusal) => refusal,
            };
            is_in_doubt = refusal.disposition == Disposition::Unknown;
            if !is_transient(&refusal) {
                return Err(CallError::Refused(Arc::new(refusal)));
            }
            let delay = refusal.retry_after.unwrap_or_default();
            if delay >= left() {
                return Err(CallError::Unavailable {
                    timeout,
                    attempts: 1,
                    last: cluster.last_word(refusal),
                });
            }
            sleep(delay).await;
        }

        // Go on with unary calls.
        let request = &v1::AppendRequest {
            partition,
            batch: Some(batch),
        };
        let calls = cluster.continue_call(
            partition,
            left(),
            Repeat::Idempotent,
            &mut is_in_doubt,
            |attempt| async move {
                attempts.fetch_add(1, Relaxed);
                let (sent_at, request) = (Instant::now(), attempt.request(request.clone()));
                let result = attempt.events().append(request).await;
                result.map(|response| response.map(|appended| (appended, sent_at)))
            },
        );
        // The box keeps these rare calls out of the futures of all callers.
        Box::pin(calls).await
    }
}

fn check_key(key: &str) -> Result<(), AppendError> {
    let max = limits::KEY_BYTES;
    if (1..=max).contains(&key.len()) && !key.contains(char::is_control) {
        return Ok(());
    }
    let message = format!("an idempotency key has 1 to {max} bytes, and no control characters");
    let refusal = own_refusal(Code::InvalidArgument, ErrorReason::Invalid, message);
    Err(AppendError::NotApplied {
        cause: Cause::Refused(refusal.into()),
    })
}
