//! Progress and notices while a tool runs.

use indicatif::ProgressBar;

/// The caller's functions for showing progress and notices.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Feedback {
    /// Creates the progress bar of a phase, from its number of steps and its name.
    pub bar: fn(u64, &'static str) -> ProgressBar,
    /// Receives a notice, such as a skipped line of input or a node that cannot be measured.
    pub notice: fn(&str),
}
