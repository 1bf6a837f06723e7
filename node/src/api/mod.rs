//! The handlers of the public gRPC services.
//!
//! Any node takes any request. It forwards a write to the leader, in one hop. It serves a read
//! itself, or relays it if it has no replica. A node with a replica forwards a read if only another
//! one still has the events.

mod admin;
mod amendment;
mod amendment_service;
mod append;
mod append_stream;
mod debug_service;
mod definitions;
mod event_service;
mod forward_read;
mod group_queries;
mod group_service;
mod health_service;
mod hunt_list;
mod hunt_service;
mod kept_views;
mod open_stream;
mod page_sender;
mod past;
mod public_cursor;
mod read_range;
mod reading;
mod scoreboard_history;
mod work_stream;

pub(crate) use admin::AdminApi;
pub(crate) use amendment::finish_amendments;
pub(crate) use amendment_service::AmendmentApi;
pub(crate) use debug_service::DebugApi;
pub(crate) use event_service::EventApi;
pub(crate) use group_service::GroupApi;
pub(crate) use health_service::HealthApi;
pub(crate) use hunt_service::HuntApi;

#[cfg(test)]
mod service_tests;
