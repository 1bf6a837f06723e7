//! Leadership of the partition's group.

mod contradiction;
mod drain;
mod drained;
mod leader_contact;
mod state;
mod succession;
mod transfer;
mod turns;

pub(super) use contradiction::Contradictions;
pub(crate) use contradiction::{Contradiction, QuorumContradicts};
pub(crate) use state::Lead;
pub(crate) use turns::turn_of;
