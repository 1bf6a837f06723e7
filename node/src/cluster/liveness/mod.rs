//! The signs of life between two nodes, which all their partitions share.

mod beats;
mod hellos;
mod view;

pub use beats::pace_beats;
pub use hellos::exchange_hellos;
pub(crate) use view::Liveness;
