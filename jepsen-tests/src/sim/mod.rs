//! The simulation runs whole clusters of huntlog's own nodes and clients in one thread,
//! over a simulated network and simulated disks, in simulated time. One seed decides
//! everything, so a run can be repeated byte for byte.
//!
//! Only three parts are replaced: sockets ([`net`]), files and sled ([`disk`]), clocks
//! and randomness ([`interpose`]). Everything else is production code: tonic, hyper,
//! openraft, the node, the client library. Each process has its own runtime ([`host`]),
//! so it can be killed and paused, and has its own clock.
//!
//! A run is judged by the clients' history ([`crate::check`]), by what nodes report and
//! store ([`invariants`]), and by its recovery: once every fault is healed, the cluster has
//! to answer all pending requests, and all nodes have to reach the same state.

mod boot;
mod clients;
mod compact;
mod coverage;
mod disk;
mod faults;
mod host;
mod interpose;
mod invariants;
mod kind;
mod nemesis;
mod net;
mod node;
mod random;
mod request_faults;
mod restore;
mod run;
mod scarcity;
mod thresholds;
mod trace;
mod world;

pub use faults::Fault;
pub use kind::WorldKind;
pub use run::{Outcome, Plan, run};
pub(crate) use thresholds::CROSSED;
