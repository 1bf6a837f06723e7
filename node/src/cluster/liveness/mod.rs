//! Heartbeats and hellos between two nodes, shared by all their partitions.

mod heartbeats;
mod probes;
mod view;

pub use heartbeats::pace_heartbeats;
pub use probes::probe_members;
pub(crate) use view::{Liveness, NodeReport};
