//! A handler's input and results, and running one.

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use huntlog_proto::v1;

use super::Shared;
use crate::limits;

pub(super) type Handler =
    Box<dyn Fn(Delivery) -> BoxFuture<'static, Result<Done, HandlerError>> + Send + Sync>;

/// Consecutive events of one key. No other handler has events of that key meanwhile.
#[derive(Debug, Clone, PartialEq)]
pub struct Delivery {
    /// The events, in order: one, unless the group's `key_batch` is larger.
    pub events: Vec<v1::CommittedEvent>,
    /// A number that rises whenever the key goes to another process. A handler that stood still
    /// can outlive its lease, so its database should keep the fence with the key's row, and refuse
    /// a write with a lower one (`WHERE fence <= $1`).
    pub fence: u64,
    /// The attempt at the first event, from 1.
    pub attempt: u32,
    /// The delivery's name, with its key.
    pub receipt: v1::Receipt,
}

/// The result of a handler that has succeeded.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Done {
    /// Events to append together with the acknowledgement, so that they are in the log exactly
    /// once. Their hunts have to be in the delivery's partition.
    ///
    /// If a rule of its hunt rejects one, the group's `on_rejected` decides. With `park`, the
    /// default, none is appended, and the delivered event is parked. With `retry`, none is
    /// appended, and the attempt has failed. With `done`, the others are appended, and the worker
    /// reports [`Notice::Rejected`](crate::Notice::Rejected).
    pub effects: Vec<v1::Event>,
}

impl Done {
    /// Returns a success with these effects.
    pub fn appending(effects: impl IntoIterator<Item = v1::Event>) -> Self {
        Self {
            effects: effects.into_iter().collect(),
        }
    }
}

/// The result of a handler that has not succeeded. If a delivery of several events fails, they are
/// delivered again one by one, and only then is a failure counted.
///
/// A reason is written to the cluster's log, where no erasure removes it. Give a fixed text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotDone {
    /// The attempt has failed. The key waits for the next one; other keys go on.
    #[error("retry: {reason}")]
    Retry {
        /// The cause, for operators.
        reason: String,
        /// A delay in place of the group's backoff.
        delay: Option<Duration>,
    },
    /// Something that the handler needs is down. The attempt is not counted, and the key waits for
    /// this time: by default 1 s, doubling up to 1 min. Once three keys in a row are unavailable,
    /// the worker takes nothing from the partition meanwhile.
    #[error("unavailable")]
    Unavailable(Option<Duration>),
    /// The event can never be handled, for this reason. It is parked, and its key goes on.
    #[error("park: {0}")]
    Park(String),
}

impl NotDone {
    /// Returns a failed attempt with the group's backoff.
    pub fn retry(reason: impl Display) -> Self {
        Self::Retry {
            reason: reason.to_string(),
            delay: None,
        }
    }

    /// The panic's message can have personal text, so it is left to the panic hook.
    pub(super) fn panicked() -> Self {
        Self::retry("the handler panicked")
    }
}

/// A [`NotDone`], or an unavailable handler with its reason. See
/// [`Worker::run_with_reasons`](crate::Worker::run_with_reasons).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandlerError {
    /// As the handler of [`Worker::run`](crate::Worker::run) returns it.
    #[error(transparent)]
    NotDone(#[from] NotDone),
    /// As [`NotDone::Unavailable`].
    #[error("unavailable: {reason}")]
    Unavailable {
        /// The cause, which operators see with the key.
        reason: String,
        /// The time to wait.
        delay: Option<Duration>,
    },
}

impl HandlerError {
    /// Returns the settlement of a delivery by `worker` that has ended so, without its receipt.
    pub(super) fn into_settlement(self, worker: &str) -> v1::Settlement {
        use v1::SettlementOutcome::{Park, Retry, Unavailable};
        let (outcome, reason, delay) = match self {
            Self::NotDone(NotDone::Retry { reason, delay }) => (Retry, reason, delay),
            Self::NotDone(NotDone::Park(reason)) => (Park, reason, None),
            Self::NotDone(NotDone::Unavailable(delay)) => {
                (Unavailable, format!("unavailable on {worker}"), delay)
            }
            Self::Unavailable { reason, delay } => (
                Unavailable,
                format!("unavailable on {worker}: {reason}"),
                delay,
            ),
        };
        v1::Settlement {
            receipt: None,
            outcome: outcome.into(),
            reason: shorten_reason(reason),
            delay: delay.and_then(|delay| delay.min(limits::DELAY).try_into().ok()),
        }
    }
}

/// Takes the middle out of a reason that is too long: its start says what failed, and its end why.
fn shorten_reason(reason: String) -> String {
    if reason.len() <= limits::REASON_BYTES {
        return reason;
    }
    let head = &reason[..reason.floor_char_boundary(limits::REASON_BYTES / 2)];
    let room = limits::REASON_BYTES - head.len() - "...".len();
    let tail = &reason[reason.ceil_char_boundary(reason.len() - room)..];
    format!("{head}...{tail}")
}

/// Runs the handler for a delivery of `partition`.
pub(super) async fn handle(
    shared: &Shared,
    partition: u32,
    delivery: Delivery,
) -> Result<Done, HandlerError> {
    let handled = AssertUnwindSafe(async { (shared.handler)(delivery).await }).catch_unwind();
    let timeout = shared.handler_timeout;
    let done = match tokio::time::timeout(timeout, handled).await {
        Ok(Ok(result)) => result?,
        Ok(Err(_)) => return Err(NotDone::panicked().into()),
        Err(_) => {
            return Err(
                NotDone::retry(format_args!("the handler took longer than {timeout:?}")).into(),
            );
        }
    };
    let cluster = &shared.client.cluster;
    if cluster.is_partitioned() {
        for v1::Event { hunt, .. } in &done.effects {
            let home = cluster.locate(hunt).await;
            if home != partition {
                return Err(NotDone::retry(format_args!(
                    "{}: the event is in partition {partition}, and an effect for hunt {hunt:?} in {home}",
                    v1::ErrorReason::SpansPartitions.name(),
                ))
                .into());
            }
        }
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_truncated_in_the_middle_at_char_boundaries() {
        for padding in 0..4 {
            let reason = format!("START{}{}THE END", "x".repeat(padding), "🦆".repeat(100));
            let short = shorten_reason(reason);
            assert!(short.len() <= limits::REASON_BYTES, "{short}");
            assert!(
                short.starts_with("START")
                    && short.contains("🦆...🦆")
                    && short.ends_with("THE END")
            );
        }
    }
}
