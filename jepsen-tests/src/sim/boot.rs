//! The boots of a simulated machine, and the reading of the clocks that its node stores.

use std::sync::Arc;
use std::time::Duration;

use huntlog_node::limits::BOOT_CLOCK_DELAY;
use parking_lot::Mutex;

use super::interpose::{true_time_ms, unset_wall_ms};

/// The part of a node's wait after a boot that is left when its process starts.
const WAIT_LEFT: Duration = Duration::from_secs(2);

/// Clones share the same machine.
#[derive(Clone, Default)]
pub(super) struct Boot(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    number: u64,
    /// The true time of the boot; `None` while the machine is off.
    at_ms: Option<u64>,
    record: Option<Vec<u8>>,
    /// The true time at which the record was last stored in this boot.
    stored_ms: Option<u64>,
}

impl Boot {
    /// Boots the machine, unless it is on.
    pub(super) fn power_on(&self) {
        let uptime_ms = (BOOT_CLOCK_DELAY - WAIT_LEFT).as_secs() * 1_000;
        (self.0.lock().at_ms).get_or_insert(true_time_ms() - uptime_ms);
    }

    pub(super) fn power_off(&self) {
        let mut state = self.0.lock();
        (state.number, state.at_ms, state.stored_ms) = (state.number + 1, None, None);
    }

    pub(super) fn id(&self) -> String {
        self.0.lock().number.to_string()
    }

    /// Reads the boot-time clock, which drifts with the other clocks of the running host.
    pub(super) fn uptime(&self) -> Duration {
        let at_ms = self.0.lock().at_ms.expect("a process runs");
        Duration::from_millis(unset_wall_ms().saturating_sub(at_ms))
    }

    pub(super) fn load(&self) -> Option<Vec<u8>> {
        self.0.lock().record.clone()
    }

    pub(super) fn store(&self, record: &[u8]) {
        let mut state = self.0.lock();
        (state.record, state.stored_ms) = (Some(record.to_vec()), Some(true_time_ms()));
    }

    pub(super) fn stored_ms(&self) -> Option<u64> {
        self.0.lock().stored_ms
    }
}
