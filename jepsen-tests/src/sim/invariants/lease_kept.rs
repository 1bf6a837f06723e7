//! I40: an election disregards a lease only if the leader's port has refused a quorum.

use std::net::SocketAddr;
use std::time::Duration;

use crate::sim::node::peer_address;

/// The age up to which a refusal can explain an election. The candidate may be paused in between.
pub(in crate::sim) const REFUSAL_COUNTS: Duration = Duration::from_secs(15);

/// Checks the log `line` of such an election against the number of hosts that the network has seen
/// `refused` at an address.
pub(in crate::sim) fn lease_kept(
    line: &str,
    refused: impl Fn(SocketAddr) -> usize,
) -> Result<(), String> {
    let field = |name: &str| {
        let value = line.split(' ').find_map(|word| word.strip_prefix(name));
        value.expect("the node logs this field")
    };
    let leader = field("leader=").parse().expect("a node id");
    let voters: usize = field("voters=").parse().expect("a count");
    match refused(peer_address(leader).parse().expect("an address")) {
        hosts if 2 * hosts > voters => Ok(()),
        hosts => Err(format!(
            "I40: the lease of node {leader} is cut short, but its port has refused only {hosts} of {voters} voters"
        )),
    }
}
