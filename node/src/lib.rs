//! huntlog's server: a Raft-replicated event log for treasure hunts.
//!
//! `docs/internals/architecture.md` has the map of these modules, with the direction of their
//! dependencies.

/// Whether the fault-injection harness has planted a bug. Without the feature it is `false`.
macro_rules! planted {
    ($bug:ident) => {
        cfg_select! {
            feature = "planted-bugs" => huntlog_planted::is_planted(huntlog_planted::Bug::$bug),
            _ => false,
        }
    };
}

mod admin_http;
mod answers;
mod api;
pub mod cli;
pub mod cluster;
pub mod config;
mod gate;
mod groups;
pub mod host;
pub mod limits;
pub mod node;
mod partition;
mod partitions;
mod peer_port;
pub mod signals;
pub mod telemetry;
pub mod wire;
