//! The warnings of a worker, for its operator.

use std::fmt;

use huntlog_proto::v1::{self, SettlementOutcome};

use crate::error::Refusal;

/// Something that has gone wrong for a worker in one partition, or is right again.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Warning<'a> {
    /// An attempt has not succeeded, and is settled so.
    Failed(&'a v1::Settlement),
    /// Retention has deleted events that the group had not finished with. This is the whole loss
    /// that no operator has acknowledged.
    Lost(v1::GroupLoss),
    /// The worker cannot attach, for this reason. It keeps trying.
    Disconnected(&'a Refusal),
    /// The worker is attached again.
    Reconnected,
}

impl fmt::Display for Warning<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(settlement) => {
                let receipt = settlement.receipt.clone().unwrap_or_default();
                let (offset, hunt, attempt) = (receipt.first_offset, receipt.hunt, receipt.attempt);
                let fate = match settlement.outcome() {
                    SettlementOutcome::Park => "parks it",
                    SettlementOutcome::Unavailable => "is not counted",
                    _ => "has failed",
                };
                write!(
                    f,
                    "offset {offset} of {hunt}, attempt {attempt} {fate}: {}",
                    settlement.reason
                )
            }
            Self::Lost(v1::GroupLoss {
                offsets,
                parked_events,
            }) => write!(
                f,
                "retention has deleted events before the group had finished with them (offsets: {offsets}, parked events: {parked_events})"
            ),
            Self::Disconnected(refusal) => {
                write!(f, "the worker cannot attach, and keeps trying: {refusal}")
            }
            Self::Reconnected => f.write_str("the worker is attached again"),
        }
    }
}

/// Logs a warning. The handler knows of its own failures, and the worker waits out any outage, so
/// only a loss needs attention.
pub(super) fn log_warning(partition: u32, warning: Warning<'_>) {
    match warning {
        Warning::Lost(_) => tracing::warn!(partition, "{warning}"),
        _ => tracing::debug!(partition, "{warning}"),
    }
}
