//! A removed node exits only once no group needs its vote (Raft dissertation, section 4.1: a server
//! may be shut down when the membership without it is committed).

use huntlog_proto::peer::Membership;

/// Checks that `node`, which has exited, is not a voter in the newest membership of a group's most
/// up-to-date log. That log has every committed entry, so it has the removal too.
pub(in crate::sim) fn not_needed(node: u64, newest: &Membership) -> Result<(), String> {
    if newest
        .configs
        .iter()
        .any(|voters| voters.node_ids.contains(&node))
    {
        return Err(format!(
            "still needed: node {node} has ended for good, and is a voter"
        ));
    }
    Ok(())
}
