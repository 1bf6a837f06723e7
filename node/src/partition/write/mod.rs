//! Writing to the log: commands, and the empty entries that move time.

mod append_budget;
mod error;
mod proposer;
mod ticks;

pub(crate) use append_budget::{AppendBudget, AppendRoom};
pub(crate) use error::WriteError;
pub(crate) use proposer::{Committed, HeldAppends, WriteResult};
pub(super) use proposer::{Proposer, ProposerParts};
pub(super) use ticks::{accept_time, propose_ticks};
