//! The memory of an append whose decoded form is far larger than its message.
//!
//! A batch of 800 KB with 65,000 clues takes 29 MB once it is decoded, and twice that while it is
//! converted. The budgets for appends count only the 800 KB. So such batches take turns, and reserve
//! their memory, which would otherwise count as state.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::OwnedSemaphorePermit;

use super::Room;

/// A turn to decode and convert one such request.
pub(crate) struct Expansion {
    room: Arc<Room>,
    pub(super) bytes: u64,
    _turn: OwnedSemaphorePermit,
}

impl Room {
    /// Waits for a turn, and reserves `bytes` for it.
    pub(crate) async fn reserve_expansion(self: &Arc<Self>, bytes: usize) -> Expansion {
        let turn = self.expansion_turns.clone().acquire_owned().await;
        let bytes = bytes as u64;
        self.expansion_bytes.fetch_add(bytes, Relaxed);
        Expansion {
            room: self.clone(),
            bytes,
            _turn: turn.expect("it is never closed"),
        }
    }
}

impl Drop for Expansion {
    fn drop(&mut self) {
        self.room.expansion_bytes.fetch_sub(self.bytes, Relaxed);
        // A reservation that is not used up hides growth of the state, so measure between two turns.
        self.room.measure();
    }
}
