//! The commands about a hunt's past: moments, the scoreboard's history, what-if and amend.

mod amend;
pub(crate) mod args;
pub(crate) mod frames;
mod history;
pub(crate) mod moment;
mod plot;
mod reopen;
pub(crate) mod what_if;

pub(crate) use amend::amend;
pub(crate) use history::history;
pub(crate) use moment::resolve;
pub(crate) use reopen::reopen;
pub(crate) use what_if::what_if;
