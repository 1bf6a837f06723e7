//! Rate limiting for one repeated warning.

use std::time::{Duration, Instant};

/// The minimum interval between repeated warnings, because clients can cause them at any
/// rate.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The time of the last warning.
#[derive(Debug, Default)]
pub(crate) struct Warned(Option<Instant>);

impl Warned {
    /// Returns whether another warning is due. If so, the next one is due after
    /// [`WARNING_INTERVAL`].
    pub(crate) fn is_due(&mut self) -> bool {
        let due = self.0.is_none_or(|at| at.elapsed() > WARNING_INTERVAL);
        if due {
            self.0 = Some(Instant::now());
        }
        due
    }
}
