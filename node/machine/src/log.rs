//! The clients' time, and its conversion to the log's time.

/// A client's time, since 1970-01-01T00:00:00Z. It is recorded and decides nothing,
/// except for a hunt's `starts_at` and `ends_at`, which are compared with the log's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp {
    /// Whole seconds, negative before 1970.
    pub seconds: i64,
    /// Nanoseconds after `seconds`, below 1,000,000,000.
    pub nanos: u32,
}

impl Timestamp {
    /// Converts this time to log time (milliseconds since 1970), rounding up.
    ///
    /// The result saturates: times before 1970 give 0, and times that overflow give `u64::MAX`.
    #[must_use]
    pub fn due_ms(self) -> u64 {
        let millis = i128::from(self.seconds) * 1_000 + i128::from(self.nanos.div_ceil(1_000_000));
        u64::try_from(millis.max(0)).unwrap_or(u64::MAX)
    }
}
