//! Writing to the log: commands, their time stamps, and the empty entries that move time.

mod append_budget;
mod clock;
mod error;
mod own_clock;
mod proposer;
mod ticks;
mod voter_clocks;

pub(crate) use append_budget::{AppendBudget, AppendRoom};
pub(super) use clock::Stamp;
pub(crate) use clock::{LogClock, TimeJump, time_in_words};
pub(crate) use error::WriteError;
pub(crate) use own_clock::ClockRecord;
pub(crate) use proposer::{Committed, HeldAppends, WriteResult};
pub(super) use proposer::{Proposer, ProposerParts};
pub(super) use ticks::{accept_time, propose_ticks};
pub(crate) use voter_clocks::wall_clock_ms;
