//! Checks of the keys' values against each other. A conflict between two values is reported at
//! whichever comes later in this order: defaults, file, environment, flags. Defaults come first
//! because they have no line to point to.

use super::fault::Findings;
use super::keys::Settings;

/// Checks that no two listeners share a port, unless on different addresses.
pub(super) fn check_listeners(settings: &Settings, findings: &mut Findings) {
    let client = ("listen.client", settings.listen.client);
    let peer = ("listen.peer", settings.listen.peer);
    let admin = ("listen.admin", settings.listen.admin);
    for ((key, one), (other_key, other)) in [(peer, client), (admin, client), (admin, peer)] {
        let (Some((a, at)), Some((b, other_at))) = (one, other) else {
            continue;
        };
        let overlap = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
        if a.port() == b.port() && a.port() != 0 && overlap {
            let text = format!("{key} and {other_key} are both {a}; give each its own port");
            findings.error(at.max(other_at), text);
        }
    }
}

pub(super) fn check_timers(settings: &Settings, findings: &mut Findings) {
    let Some((min, min_at)) = settings.raft.election_min_ms else {
        return;
    };
    if let Some((max, max_at)) = settings.raft.election_max_ms
        && min >= max
    {
        let text = format!(
            "raft.election_min_ms ({min}) must be below raft.election_max_ms ({max}): the draw \
             between them keeps candidates apart"
        );
        findings.error(min_at.max(max_at), text);
    }
    if let Some((heartbeat, heartbeat_at)) = settings.raft.heartbeat_ms
        && min < 2 * heartbeat
    {
        let text = format!(
            "raft.election_min_ms ({min}) must be at least twice raft.heartbeat_ms \
             ({heartbeat}), or one late heartbeat starts an election; use {} or more",
            2 * heartbeat
        );
        findings.error(min_at.max(heartbeat_at), text);
    }
}

/// Checks that this node is one of the initial members. Warns if it does not seem to listen on
/// the addresses that the member list gives for it.
pub(super) fn check_membership(settings: &Settings, findings: &mut Findings) {
    let (Some((id, id_at)), Some((members, _))) =
        (settings.node.id, &settings.cluster.initial_members)
    else {
        return;
    };
    let Some(this) = members.iter().find(|member| member.id == id) else {
        // The list is empty if it was not configured. The node then waits for a cluster. A
        // configured empty list has already been reported.
        if !members.is_empty() {
            let ids: Vec<_> = members.iter().map(|member| member.id.to_string()).collect();
            let text = format!(
                "node.id is {id}, but cluster.initial_members has {}; set node.id to one of \
                 them, add the node to a cluster that is still to be formed, or leave \
                 cluster.initial_members out for a node that `huntctl member add` adds",
                ids.join(", ")
            );
            findings.error(id_at, text);
        }
        return;
    };
    for (key, listen, told) in [
        (
            "listen.client",
            settings.listen.client,
            &this.client_address,
        ),
        ("listen.peer", settings.listen.peer, &this.peer_address),
    ] {
        let Some((address, at)) = listen else {
            continue;
        };
        if address.ip().is_loopback() && !told.is_loopback() {
            let text = format!(
                "{key} is {address}, which only this machine reaches, but other machines are \
                 told {told}: listen on that address, or on 0.0.0.0"
            );
            findings.warn(at, text);
        } else if address.port() != 0 && address.port() != told.port() {
            let text = format!(
                "{key} is {address}, but other machines are told {told}: right only if \
                 something forwards that port"
            );
            findings.warn(at, text);
        }
    }
}
