//! huntlog's server: a Raft-replicated event log for treasure hunts.
//!
//! `docs/internals/architecture.md` has the map of these modules, with the direction of their
//! dependencies.

/// Whether the fault-injection harness has planted a bug. Without the feature it is `false`.
macro_rules! planted {
    ($bug:ident) => {
        cfg_select! {
            feature = "planted-bugs" => huntlog_planted::KnownBug::$bug.is_planted(),
            _ => false,
        }
    };
}

mod admin_http;
mod admission;
mod api;
mod auth;
pub mod cli;
pub mod cluster;
pub mod compact;
pub mod config;
mod consumer;
mod errors;
mod http_api;
pub mod limits;
mod partition;
mod peer;
pub mod platform;
pub mod restore;
mod routing;
pub mod server;
pub mod signals;
pub mod supervisor;
pub mod telemetry;
mod transport;
pub mod wire;
