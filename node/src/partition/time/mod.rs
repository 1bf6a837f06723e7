//! The time of a node: the earliest and the latest time that the present can be.
//!
//! Apply reads no clock. Hunts start and end by the stamps in the log, and the log's time never goes
//! back. So a stamp must not be too late, and play must not be judged by one that is too early.
//!
//! For example, a hunt ends at 13:00, and the clock of its only node jumps from 12:00 to 14:00. Either
//! the clock is wrong now, or the machine has stood still for two hours and the clock is right again.
//!
//! ```text
//! clock   the present      stamp   a custom event   a guess in that hunt
//! 12:00   12:00            12:00   accepted         accepted
//! 14:00   12:00 to 14:00   12:00   accepted         refused, to be repeated
//! 14:02   12:02 to 14:02   12:02   accepted         refused, to be repeated
//! 14:03   14:03            14:03   accepted         rejected: the hunt is over
//! ```
//!
//! After three minutes the node believes the new time. Had the clock been set back before, the interval
//! would have become a point again, and the hunt would have gone on. A guess in a hunt that ends at 18:00
//! has the same outcome in both cases, so it is accepted throughout.
//!
//! | module | content |
//! |---|---|
//! | `own_clock` | the interval by this machine's clocks (I52) |
//! | `keeper` | the interval by a quorum of the voters, which a wrong minority cannot move (I49) |
//! | `stamp` | the stamp of an entry, from that interval and the log's time (I42) |
//! | `clock` | the lock around them, the host's clocks, and the wait for the peers' readings |
//!
//! The first three are pure. The proposer refuses what depends on the time (I59). Retention counts an
//! entry's age from its latest time up to the earliest that the present has lately been (I50).

mod clock;
mod interval;
mod keeper;
mod own_clock;
mod stamp;

pub(crate) use clock::{LogClock, wall_clock_ms};
pub(crate) use interval::time_in_words;
pub(crate) use own_clock::ClockRecord;
pub(super) use stamp::Stamp;
pub(crate) use stamp::TimeJump;
