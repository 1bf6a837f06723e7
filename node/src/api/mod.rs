//! The handlers of the public gRPC services.
//!
//! Any node takes any request. It forwards a write to the leader, in one hop. It serves a read
//! itself, or relays it if it has no replica. A node with a replica forwards a read if only another
//! one still has the events.
//!
//! `append` and `read` are the log's two paths, behind `event_service`. `groups` and `hunts` build
//! on them.

mod admin;
mod append;
mod debug_service;
mod event_service;
mod groups;
mod health_service;
mod hunts;
mod read;

pub(crate) use admin::AdminApi;
pub(crate) use debug_service::DebugApi;
pub(crate) use event_service::EventApi;
pub(crate) use groups::GroupApi;
pub(crate) use health_service::HealthApi;
pub(crate) use hunts::HuntApi;
pub(crate) use hunts::amendment::{AmendmentApi, finish_amendments};

#[cfg(test)]
mod service_tests;
