//! Time of this node's last contact with its leader.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Time for which the last contact reported by Raft's core is cached.
const CONTACT_REUSED: Duration = Duration::from_millis(20);
/// Deadline for an answer of Raft's core, which may be busy.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(100);

/// The last known contact with a leader.
pub(super) struct LeaderContact {
    started: Instant,
    last: Mutex<Option<Asked>>,
    silent: AtomicBool,
}

#[derive(Clone, Copy)]
struct Asked {
    at: Instant,
    contact: Option<Instant>,
}

impl LeaderContact {
    /// Creates the record, with no contact so far.
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            last: Mutex::default(),
            silent: AtomicBool::new(false),
        }
    }

    /// Returns the time since the last contact, from the cache or else from `ask`. `None` if
    /// there was no contact since the start. The result may be an overestimate, but never an
    /// underestimate.
    pub(super) async fn since(
        &self,
        ask: impl Future<Output = Option<Duration>>,
    ) -> Option<Duration> {
        let last = *self.last.lock();
        let now = Instant::now();
        let contact = match last {
            Some(asked) if now.duration_since(asked.at) < CONTACT_REUSED => asked.contact,
            _ => {
                let contact = match tokio::time::timeout(CONTACT_TIMEOUT, ask).await {
                    Ok(Some(age)) => now.checked_sub(age),
                    _ => last.and_then(|asked| asked.contact),
                };
                *self.last.lock() = Some(Asked { at: now, contact });
                contact
            }
        };
        contact.map(|contact| Instant::now().saturating_duration_since(contact))
    }

    /// Returns whether the leader had been silent for too long at the last
    /// [`Self::update_silence`].
    pub(super) fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    /// Records whether the leader is silent, which means that `since` exceeds `silence_max`.
    /// Returns the new value, or `None` if it is unchanged.
    pub(super) fn update_silence(
        &self,
        since: Option<Duration>,
        silence_max: Duration,
    ) -> Option<bool> {
        let silent = since.unwrap_or_else(|| self.started.elapsed()) > silence_max;
        let was = self.silent.swap(silent, Ordering::Relaxed);
        (was != silent).then_some(silent)
    }
}
