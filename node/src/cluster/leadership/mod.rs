//! Moving leaders between nodes: on request, to balance the load, and away from a full node.

pub(super) mod balance;
pub(super) mod room;
mod spread;
pub(super) mod transfer;
