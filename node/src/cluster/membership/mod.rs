//! Adding, promoting and removing members, in all partitions.

pub(super) mod changer;
pub(super) mod checks;
pub(super) mod committed;
pub(super) mod error;
pub(super) mod follow;
pub(super) mod quorum;
pub(super) mod reconcile;
