//! Heartbeats and hellos between two nodes, shared by all their partitions.

mod beats;
mod hellos;
mod view;

pub use beats::pace_beats;
pub use hellos::exchange_hellos;
pub(crate) use view::Liveness;
