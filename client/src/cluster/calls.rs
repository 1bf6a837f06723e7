//! Calls that are retried until they get a response.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use huntlog_proto::resolver;
use huntlog_proto::v1::ErrorReason;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use super::{Attempt, Cluster};
use crate::error::{CallError, Disposition, Refusal};
use crate::limits;
use crate::status::{Handling, handling, is_transient, transport_refusal};

/// The rule for repeating a call when an attempt may have had an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// The call changes nothing, and may be repeated.
    Read,
    /// The call is an idempotent write, and may be repeated.
    Idempotent,
    /// The call may be repeated, but not while an attempt may still be at work: it changes the node
    /// that gets it, or a second attempt would be refused meanwhile.
    AfterFailure,
    /// The call may be repeated only after an attempt that certainly had no effect.
    OnlyIfNotApplied,
}

impl Cluster {
    /// Returns the time limit of the next attempt, after one that `began` earlier has failed. An
    /// attempt that outlasts the keepalive had a live node, which may have been receiving a large
    /// request, or relaying a large response. So the next one gets longer.
    pub(crate) fn next_attempt_timeout(
        &self,
        attempt_timeout: Duration,
        began: Duration,
    ) -> Duration {
        match self.now() - began > limits::CONNECTION_SILENCE {
            true => (2 * attempt_timeout).min(limits::TIMEOUT),
            false => attempt_timeout,
        }
    }

    /// Repeats a call until its response is final or `timeout` has passed. Each attempt goes
    /// to the leader of `partition` if it is known, and otherwise to the next node.
    pub(crate) async fn call<T, F>(
        &self,
        partition: u32,
        timeout: Duration,
        repeat: Repeat,
        make: impl Fn(Attempt) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.continue_call(partition, timeout, repeat, &mut false, make)
            .await
    }

    /// Does the same as [`Self::call`], for a write that has other attempts besides this call's.
    /// `is_in_doubt` says whether any attempt so far has an unknown outcome.
    pub(crate) async fn continue_call<T, F>(
        &self,
        partition: u32,
        timeout: Duration,
        repeat: Repeat,
        is_in_doubt: &mut bool,
        make: impl Fn(Attempt) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut deadline = self.now() + timeout;
        let (mut replaying, mut replay) = (None, ReplayProgress::default());
        let mut backoff = self.backoff();
        let mut attempts = 0;
        let mut earlier = EarlierFailures::default();
        let mut attempt_timeout = self.options.answer_timeout;
        loop {
            // Make one attempt, at the node that is most likely to lead.
            attempts += 1;
            let began = self.now();
            let limit = deadline.saturating_sub(began).min(attempt_timeout);
            let address = replaying.take().unwrap_or_else(|| self.target(partition));
            let refusal_of = |status| self.refusal_of(&address, &status);
            let mut is_sent = false;
            let made = async {
                let introduced = self.introduce(&address, limit).map_err(refusal_of);
                self.unless_replaced(partition, &address, Instant::now(), introduced)
                    .await?;
                is_sent = true;
                let response = make(self.attempt(&address, limit)).map_err(refusal_of);
                if matches!(repeat, Repeat::AfterFailure | Repeat::OnlyIfNotApplied) {
                    return response.await;
                }
                self.unless_replaced(partition, &address, Instant::now(), response)
                    .await
            };
            let activity = self.attempt(&address, limit).activity;
            let made = activity.unless_silent(limit, Box::pin(made));
            let made = tokio::time::timeout_at(self.at(deadline), made).await;
            let mut refusal = match made.ok().flatten() {
                Some(Ok(response)) => match self.check_headers(&address, response.metadata()) {
                    Ok(()) => {
                        self.succeeded(&address);
                        self.note_headers(partition, response.metadata());
                        return Ok(response.into_inner());
                    }
                    Err(foreign) => Refusal {
                        disposition: Disposition::Unknown,
                        ..*foreign
                    },
                },
                Some(Err(mut refusal)) => {
                    // A transport error does not name the address, which may be the mistake.
                    if !refusal.has_reason() && refusal.code == Code::Unavailable {
                        refusal.message = format!("{address}: {}", refusal.message);
                    }
                    refusal
                }
                None => {
                    self.failed(&address);
                    transport_refusal(format!("{address} did not respond in time"))
                }
            };

            if !refusal.has_reason() {
                refusal.message = resolver::explain(&address, &refusal.message);
            }
            attempt_timeout = self.next_attempt_timeout(attempt_timeout, began);

            // Only this node can continue its replay. The timeout counts from the last progress.
            if let Some(ppm) = refusal.number("progress_ppm")
                && replay.goes_on(ppm)
            {
                self.report_replay(ppm);
                (replaying, deadline) = (Some(address.clone()), self.now() + timeout);
                continue;
            }

            // Give up if the failure is final, or if no time is left.
            if !is_sent || refusal.code == Code::Unimplemented {
                refusal.disposition = Disposition::NotApplied;
            }
            *is_in_doubt &= !planted!(CallForgetsUnknown);
            let was_in_doubt = *is_in_doubt;
            *is_in_doubt |= repeat != Repeat::Read && refusal.disposition == Disposition::Unknown;
            self.judge_failure(partition, &address, &refusal);
            let repeatable = repeat != Repeat::OnlyIfNotApplied
                || refusal.disposition == Disposition::NotApplied;
            if !is_transient(&refusal) || !repeatable || self.is_final(&refusal, attempts) {
                // A node's own words are right if its attempt is the only one in doubt.
                let needs_words = was_in_doubt || *is_in_doubt && !refusal.has_reason();
                let refusal = earlier.add_to(refusal);
                return Err(CallError::Refused(Arc::new(refusal)).with_doubt(needs_words));
            }
            let delay = backoff.next(refusal.retry_after);
            if self.now() + delay >= deadline {
                let error = CallError::Unavailable {
                    timeout,
                    attempts,
                    last: self.last_word(earlier.add_to(refusal)),
                };
                return Err(error.with_doubt(*is_in_doubt));
            }
            tracing::debug!(node = %address, %refusal, ?delay, attempts, "retrying a call");
            let awaits_leader = handling(&refusal) == Handling::Unavailable;
            earlier.note(refusal);

            // Back off, but no longer than until a leader is reported.
            let mut reports = self.leader_reports();
            let elected = async {
                while reports.changed().await.is_ok()
                    && !(awaits_leader && self.leader(partition).is_some())
                {}
            };
            let _ = tokio::time::timeout(delay, elected).await;
        }
    }
}

/// The reports without progress that a replay may have. A what-if of a past moment counts from 0 twice.
const REPLAY_SETBACKS_MAX: u32 = 3;

#[derive(Default)]
struct ReplayProgress {
    ppm: u64,
    setbacks: u32,
}

impl ReplayProgress {
    fn goes_on(&mut self, ppm: u64) -> bool {
        self.setbacks += u32::from(ppm <= self.ppm);
        self.ppm = ppm;
        self.setbacks <= REPLAY_SETBACKS_MAX
    }
}

/// Maximum number of earlier transport failures that an error quotes.
const QUOTED_FAILURES_MAX: usize = 4;

/// The failures of a call's earlier attempts. The deadline often cuts the last attempt short, so
/// that attempt alone would not show the cause.
#[derive(Default)]
struct EarlierFailures {
    /// The latest refusal with a reason, which says more than any transport failure.
    with_reason: Option<Refusal>,
    /// The distinct transport failures. Each endpoint can fail in its own way, and a dying node
    /// resets connections before it refuses them.
    transport: Vec<Refusal>,
}

impl EarlierFailures {
    fn note(&mut self, refusal: Refusal) {
        if refusal.reason == ErrorReason::WrongCluster || refusal.reason == ErrorReason::Deadline {
            return;
        }
        if refusal.reason == ErrorReason::LeadershipLost {
            // The client reports this itself for a silent node, so it must not hide a live node's refusal.
            self.with_reason.get_or_insert(refusal);
        } else if refusal.has_reason() {
            self.with_reason = Some(refusal);
        } else if self.transport.len() < QUOTED_FAILURES_MAX
            && self
                .transport
                .iter()
                .all(|known| known.message != refusal.message)
        {
            self.transport.push(refusal);
        }
    }

    /// Returns the last attempt's refusal. If that attempt got no response or was cut short,
    /// appends the earlier failures to the message.
    fn add_to(self, mut last: Refusal) -> Refusal {
        let is_cut_short =
            last.reason == ErrorReason::Deadline || last.reason == ErrorReason::LeadershipLost;
        if last.has_reason() && !is_cut_short {
            return last;
        }
        let (verb, mut quoted) = match self.with_reason {
            Some(refusal) => ("returned", vec![refusal]),
            None => ("failed", self.transport),
        };
        quoted.retain(|earlier| earlier.message != last.message);
        for earlier in quoted.iter().map(Refusal::without_disposition) {
            last.message = format!("{}; an earlier attempt {verb}: {earlier}", last.message);
        }
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::own_refusal;

    #[test]
    fn a_silent_node_does_not_hide_the_refusal_of_a_live_one() {
        let refusal = |reason, message| own_refusal(Code::Unavailable, reason, message);
        let silence = refusal(ErrorReason::LeadershipLost, "node 3 is silent");
        for last in [silence.clone(), transport_refusal("a timeout")] {
            let mut earlier = EarlierFailures::default();
            earlier.note(refusal(ErrorReason::Overloaded, "the disk is full"));
            earlier.note(silence.clone());
            let message = earlier.add_to(last).message;
            assert!(message.ends_with("the disk is full"), "{message}");
        }
    }
}
