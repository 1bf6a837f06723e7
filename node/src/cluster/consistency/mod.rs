//! Checks that replicas agree: in their digests, and in their committed entries.

pub(super) mod digests;
pub(super) mod fork;
