//! I15: partitions are isolated. A partition with a quorum acknowledges appends in bounded time,
//! even while another has no quorum. A partition without a quorum does not count the answers that
//! other partitions get as its own.
//!
//! No bound holds under arbitrary faults, so this is judged while a cut of one partition is the
//! only fault ([`crate::sim::clients::Prober`]).

use std::time::Duration;

use huntlog_client::proto::{PartitionStatus, Role};
use huntlog_node::limits::LEADER_SILENCE_MAX;

/// The time for which the partition is cut.
pub(in crate::sim) const CUT_LASTS: Duration = Duration::from_millis(1_500);
/// The time limit for an append to a partition that is not cut. It leaves time for an election, but
/// not for waiting until the cut partition's leader abandons its batches.
const BOUND: Duration = LEADER_SILENCE_MAX.saturating_sub(Duration::from_millis(100));

/// Checks an append to a partition that has its quorum.
pub(in crate::sim) fn in_time(acknowledged: bool, took: Duration) -> Result<(), String> {
    let fate = match acknowledged {
        true if took <= BOUND => return Ok(()),
        true => "is acknowledged",
        false => "fails",
    };
    Err(format!(
        "I15: an append {fate} after {took:?}, while only another partition is cut"
    ))
}

/// Checks a node's status of the cut partition, at the end of the cut.
pub(in crate::sim) fn unheard(node: u64, status: &PartitionStatus) -> Result<(), String> {
    let others = status
        .members
        .iter()
        .filter(|member| member.node_id != node);
    let mut silences = others.filter_map(|member| Duration::try_from(member.since_contact?).ok());
    if status.role() == Role::Leader && silences.any(|silence| silence < CUT_LASTS / 2) {
        return Err(format!(
            "I15: leader {node} counts answers to messages that were dropped"
        ));
    }
    Ok(())
}
