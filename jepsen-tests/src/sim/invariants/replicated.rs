//! I27: no membership has fewer voters than the replication factor.
//!
//! The check covers every membership that a leader appends, because any of them may be committed.

use huntlog_proto::peer::Membership;

/// The replication factor of placed worlds.
pub(in crate::sim) const REPLICAS: usize = 3;

/// Checks the membership at `index`. In a joint one, each set of voters counts by itself.
pub(in crate::sim) fn replicated(index: u64, membership: &Membership) -> Result<(), String> {
    let mut sets = membership.configs.iter().map(|set| &set.node_ids);
    match sets.find(|voters| voters.len() < REPLICAS) {
        Some(voters) => Err(format!(
            "I27: the membership at log index {index} has only the voters {voters:?}"
        )),
        None => Ok(()),
    }
}
