//! The switch of openraft's ticks, which drive its timers.

use std::pin::pin;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::core_queries::CoreQueries;
use super::state_machine::Raft;
use crate::limits;

/// The ticks of one group. They are on while they are wanted and Raft's core takes them.
#[derive(Clone)]
pub(crate) struct Ticks {
    raft: Raft,
    state: Arc<Mutex<State>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct State {
    wanted: bool,
    stalled: bool,
}

impl Ticks {
    /// Takes over the ticks of `raft`, which starts with them on.
    pub(crate) fn new(raft: Raft) -> Self {
        let state = State {
            wanted: true,
            stalled: false,
        };
        Self {
            raft,
            state: Arc::new(Mutex::new(state)),
        }
    }

    pub(crate) fn set_wanted(&self, wanted: bool) {
        self.update(|state| state.wanted = wanted);
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let before = *state;
        change(&mut state);
        if *state != before {
            let on = state.wanted && !state.stalled;
            self.raft.runtime_config().tick(on);
        }
    }

    /// Turns the ticks off while Raft's core waits for a hung disk. They would otherwise fill the
    /// core's queue of notifications. The core sends to that queue itself, so it would deadlock
    /// once the disk recovers.
    pub(crate) async fn suspend_while_stalled(self, core: CoreQueries) {
        loop {
            sleep(limits::CORE_STALL_MAX).await;
            let mut probe = pin!(core.ask(|_| ()));
            let response = match timeout(limits::CORE_STALL_MAX, &mut probe).await {
                Ok(response) => response,
                Err(_) => {
                    self.update(|state| state.stalled = true);
                    probe.await
                }
            };
            if response.is_none() {
                return;
            }
            self.update(|state| state.stalled = false);
        }
    }
}
