//! The commands about a hunt's past: moments, the scoreboard's history, what-if and amend.

pub(crate) mod args;
mod history;
mod moment;
mod plot;
mod what_if;

pub(crate) use history::history;
pub(crate) use moment::{At, resolve};
pub(crate) use what_if::{amend, what_if};
