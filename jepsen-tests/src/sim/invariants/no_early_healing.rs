//! I30: an outage that is shorter than the healing delay moves nothing.
//!
//! The placement table is part of partition 0's membership, so a decision that never led to a move
//! counts too.

use std::collections::BTreeMap;

use huntlog_ids::LogId;

/// Checks that each partition's newest membership is the same entry as `before`. `invariant` names
/// the reason to expect that.
pub(in crate::sim) fn no_early_healing(
    invariant: &str,
    before: &BTreeMap<u32, LogId>,
    now: &BTreeMap<u32, LogId>,
) -> Result<(), String> {
    match now
        .iter()
        .find(|(partition, id)| before.get(partition) != Some(id))
    {
        Some((partition, id)) => Err(format!(
            "{invariant}: the members of partition {partition} have changed without cause, at {id}"
        )),
        None => Ok(()),
    }
}
