//! huntlog's server: a Raft-replicated event log for treasure hunts.
//!
//! `docs/internals/architecture.md` has the map of these modules, with the direction of their
//! dependencies.

// The hooks of the fault-injection harness.
#[macro_use(crossed, measured, planted, threshold)]
extern crate huntlog_ids;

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
