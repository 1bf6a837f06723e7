//! Forming a cluster, and joining one with the right data directory.

pub(super) mod adoption;
pub(super) mod error;
pub(super) mod first_nodes;
pub(super) mod formation;
pub(super) mod init;
pub(super) mod stale_directory;
