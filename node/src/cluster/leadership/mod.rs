//! Moving leaders between nodes: on request, and to balance the load.

pub(super) mod balance;
mod spread;
pub(super) mod transfer;
