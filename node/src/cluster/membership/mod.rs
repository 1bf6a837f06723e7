//! Adding, promoting and removing members, in all partitions, and moving replicas between them.

pub(super) mod changer;
pub(super) mod checks;
mod driver;
pub(super) mod error;
pub(super) mod follow;
pub(super) mod reconcile;
mod removal;
mod steps;
