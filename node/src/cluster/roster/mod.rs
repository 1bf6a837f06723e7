//! The cluster's members and its placement table, as the membership of partition 0 carries them.
//! This module is pure.

pub(super) mod committed;
pub(super) mod quorum;
pub(super) mod table;
