//! The invariants that every simulated world must hold, in addition to the checks on the
//! clients' history ([`crate::check`]). Each invariant has its own file, which cites its
//! source.

mod bounded;
mod converged;
mod damage_reported;
mod deletions;
mod durable;
mod erased;
mod fits;
mod history_kept;
mod isolated;
mod keys_kept;
mod leaders_rise;
mod lease_kept;
mod levels_rise;
mod never_back;
mod no_early_healing;
mod not_needed;
mod old_enough;
mod oldest_first;
mod one_home;
mod refused_when_full;
mod remembered;
mod replicated;
mod retained;
mod same_state;
mod served_level;
mod stamped_entry;
mod steps_ignored;
mod true_stamps;

pub(super) use bounded::{bounded, streams_bounded};
pub(super) use converged::{Histories, Standing, converged};
pub(super) use damage_reported::{Explained, Known, damage_reported};
pub(super) use deletions::{Deletions, times_of};
pub(super) use durable::{Held, durable};
pub(super) use erased::{Erased, marker, markers_in};
pub(super) use fits::fits;
pub(super) use history_kept::{keeps_as_long, keeps_whole_log};
pub(super) use isolated::{CUT_LASTS, in_time, unheard};
pub(super) use keys_kept::KeysKept;
pub(super) use leaders_rise::LeadersRise;
pub(super) use lease_kept::{REFUSAL_COUNTS, lease_kept};
pub(super) use levels_rise::LevelsRise;
pub(super) use never_back::NeverBack;
pub(super) use no_early_healing::no_early_healing;
pub(super) use not_needed::not_needed;
pub(super) use one_home::OneHome;
pub(super) use refused_when_full::{Shortages, Write};
pub(super) use remembered::Remembered;
pub(super) use replicated::{REPLICAS, replicated};
pub(super) use retained::{Kept, NodeHistory, covered, longest_retained, retained, unpinned};
pub(super) use same_state::SameState;
pub(super) use served_level::ServedLevel;
pub(super) use steps_ignored::{MachineClock, Steps};
pub(super) use true_stamps::{NewEntry, TrueStamps};

/// A node's report of its own state.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeReport {
    pub(super) node: u64,
    pub(super) term: u64,
    /// The leader it knows of, perhaps itself; 0 for none.
    pub(super) leader: u64,
    /// The last log index that has a digest, and the digest; 0 and empty when
    /// nothing is applied.
    pub(super) applied: u64,
    pub(super) digest: Vec<u8>,
    /// The feature level in force at `applied`.
    pub(super) level: u32,
}
