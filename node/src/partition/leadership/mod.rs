//! Leadership of the partition's Raft group.

mod digest_mismatch;
mod drain;
mod fast_failover;
mod freshness;
mod priority;
mod stalls;
mod state;
mod successor;
mod transfer;
mod uncallable;

pub(super) use digest_mismatch::DigestMismatches;
pub(crate) use digest_mismatch::{DigestMismatch, QuorumDisagrees};
pub(crate) use priority::election_priority;
pub(crate) use state::LeaderState;
pub(crate) use uncallable::test_call;
