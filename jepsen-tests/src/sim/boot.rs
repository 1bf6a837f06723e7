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
    /// Whether the record was stored in this boot.
    has_stored: bool,
}

impl Boot {
    /// Boots the machine, unless it is on.
    pub(super) fn power_on(&self) {
        let uptime_ms = (BOOT_CLOCK_DELAY - WAIT_LEFT).as_secs() * 1_000;
        (self.0.lock().at_ms).get_or_insert(true_time_ms() - uptime_ms);
    }

    pub(super) fn power_off(&self) {
        let mut state = self.0.lock();
        state.number += 1;
        state.at_ms = None;
        state.has_stored = false;
    }

    /// Keeps the boot-time clock from counting a `time` that has passed.
    pub(super) fn miss(&self, time: Duration) {
        if let Some(at_ms) = &mut self.0.lock().at_ms {
            *at_ms += 1_000 * time.as_secs();
        }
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
        state.record = Some(record.to_vec());
        state.has_stored = true;
    }

    pub(super) fn has_stored(&self) -> bool {
        self.0.lock().has_stored
    }
}
