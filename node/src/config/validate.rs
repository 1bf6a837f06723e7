//! Checks of the keys' values against each other. A conflict between two values is reported at
//! whichever comes later in this order: defaults, file, environment, flags. Defaults come first
//! because they have no line to point to.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::fault::{Findings, Location};
use super::keys::Settings;
use super::security::{ClientProof, TlsMode, is_set};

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
            "raft.election_min_ms ({min}) must be below raft.election_max_ms ({max}), because \
             a random timeout between them avoids split votes"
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
                 them, add this node to the list if the cluster is not formed yet, or remove \
                 the list and join with `huntctl member add`",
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
                "{key} is {address}, a loopback address, but the advertised address is \
                 {told}; listen on that address, or on 0.0.0.0"
            );
            findings.warn(at, text);
        } else if address.port() != 0 && address.port() != told.port() {
            let text = format!(
                "{key} is {address}, but the advertised address is {told}; use the same \
                 port unless it is forwarded"
            );
            findings.warn(at, text);
        }
    }
}

/// Checks that TLS has the files that it needs, and that no plaintext port is exposed to other
/// machines by accident. The files themselves are read later.
pub(super) fn check_security(settings: &Settings, findings: &mut Findings) {
    let Settings { tls, security, .. } = settings;
    let (Some((mode, mode_at)), Some((insecure, _))) = (tls.mode, security.insecure) else {
        return;
    };
    let mode = mode.resolve(has_tls_files(settings));
    for (key, file, needed) in [
        ("tls.cert", &tls.cert, true),
        ("tls.key", &tls.key, true),
        ("tls.ca", &tls.ca, true),
        ("tls.peer_cert", &tls.peer_cert, has(&tls.peer_key)),
        ("tls.peer_key", &tls.peer_key, has(&tls.peer_cert)),
        ("security.access_file", &security.access_file, true),
    ] {
        if mode != TlsMode::Off && needed && !has(file) {
            let text = format!(
                "{key} is not set, but TLS needs it; set it to a file, which `huntctl cert init` can create"
            );
            findings.error(mode_at, text);
        }
    }
    if let Some((ClientProof::Certificate, at)) = security.clients
        && mode != TlsMode::Required
    {
        let text = "security.clients is not enforced on plaintext connections; set tls.mode = \"required\"";
        findings.warn(at, text);
    }
    if mode == TlsMode::Required || insecure {
        return;
    }
    if let Some((key, address, at)) = exposed_listener(settings) {
        let text = format!(
            "listen.{key} is {address}, so other machines could connect without TLS; either create \
             certificates with `huntctl cert init` and set tls.mode = \"required\", or set \
             security.insecure = true on a private network"
        );
        findings.error(at, text);
    }
}

/// Whether an optional file is set. A faulty value counts as set: its fault is already reported.
fn has(file: &Option<(PathBuf, Location)>) -> bool {
    file.as_ref().is_none_or(|(it, _)| is_set(it))
}

fn has_tls_files(Settings { tls, .. }: &Settings) -> bool {
    let files = [
        &tls.cert,
        &tls.key,
        &tls.ca,
        &tls.peer_cert,
        &tls.peer_key,
        &tls.peer_ca,
    ];
    files.into_iter().any(has)
}

/// Returns the first listener that other machines can reach, with its key in `[listen]`.
fn exposed_listener(
    Settings { listen, .. }: &Settings,
) -> Option<(&'static str, SocketAddr, Location)> {
    let listeners = [
        ("client", listen.client),
        ("peer", listen.peer),
        ("admin", listen.admin),
    ];
    listeners.into_iter().find_map(|(key, value)| {
        let (address, at) = value.filter(|(address, _)| !address.ip().is_loopback())?;
        Some((key, address, at))
    })
}
