//! Commands that make a request and print the response.

pub(crate) mod args;
pub(crate) mod backup;
pub(crate) mod cluster;
mod erasure;
pub(crate) mod event;
mod event_file;
mod event_rounds;
mod event_spool;
mod export;
mod guesses;
pub(crate) mod hunt;
pub(crate) mod leader;
pub(crate) mod member;
pub(crate) mod node;
pub(crate) mod partitions;
pub(crate) mod placement;
pub(crate) mod player;
pub(crate) mod pool;
pub(crate) mod scoreboard;
mod selection;
pub(crate) mod session;
pub(crate) mod snapshot;
mod upgrade;
