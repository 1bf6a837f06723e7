//! Decides which requests the middlebox repeats, delays or drops.
//!
//! TCP and HTTP/2 deliver the messages of one stream in order and unchanged, so the middlebox
//! forwards streams as they are. A message on a stream arrives twice only if a client resends
//! it over a new connection while the old connection's bytes are still in flight
//! ([`super::net::Net::sever`]). Separate requests have no such guarantee: a vote, an append or
//! a session opening can arrive twice, or seconds after its sender has given up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::DuplexStream;

use super::net::Socket;
use super::random::Random;
use crate::middlebox::{Fate, Middlebox};

pub(super) const LATE: std::ops::Range<Duration> = Duration::from_millis(5)..Duration::from_secs(4);

/// The chances that something happens to a request, per thousand requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Mischief {
    /// The request is sent again later, and the second answer is dropped.
    pub(super) repeat_per_mille: u64,
    /// The request is delayed.
    pub(super) delay_per_mille: u64,
    /// The request is never forwarded.
    pub(super) lose_per_mille: u64,
}

/// Counts of the requests that were tampered with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Done {
    pub(super) repeated: u64,
    pub(super) delayed: u64,
    pub(super) lost: u64,
}

/// The middlebox that all connections of a world pass through, with its [`Mischief`] settings.
/// Clones share the same middlebox.
#[derive(Clone)]
pub(super) struct RequestFaultInjector {
    pub(super) middlebox: Middlebox,
    state: Arc<Mutex<State>>,
}

struct State {
    random: Random,
    mischief: Mischief,
    done: Done,
}

impl RequestFaultInjector {
    /// Returns an injector that causes no faults yet.
    pub(super) fn new(random: Random) -> Self {
        let state = Arc::new(Mutex::new(State {
            random,
            mischief: Mischief::default(),
            done: Done::default(),
        }));
        let drawing = state.clone();
        let middlebox = Middlebox::with_fates(move || Self::draw_fate(&mut drawing.lock()));
        Self { middlebox, state }
    }

    pub(super) fn set_mischief(&self, mischief: Mischief) {
        self.state.lock().mischief = mischief;
    }

    pub(super) fn done(&self) -> Done {
        self.state.lock().done
    }

    fn draw_fate(state: &mut State) -> Fate {
        let Mischief {
            repeat_per_mille,
            delay_per_mille,
            lose_per_mille,
        } = state.mischief;
        let lost = state.random.per_mille(lose_per_mille);
        let mut late = |chance| {
            let late = state.random.per_mille(chance);
            late.then(|| state.random.within(&LATE))
        };
        let fate = Fate {
            lost,
            delay: late(delay_per_mille),
            again: late(repeat_per_mille),
        };
        state.done.lost += u64::from(fate.lost);
        state.done.delayed += u64::from(fate.delay.is_some());
        state.done.repeated += u64::from(fate.again.is_some());
        fate
    }

    /// Returns a connection through the middlebox, over `socket`. Must be called within
    /// the runtime of the machine that dials.
    pub(super) fn stand_between(&self, socket: Socket) -> DuplexStream {
        let (near, ours) = tokio::io::duplex(64 << 10);
        let middle = self.middlebox.clone();
        tokio::spawn(async move {
            if let Err(error) = middle.forward(ours, socket).await {
                tracing::debug!(%error, "a connection through the middle ended");
            }
        });
        near
    }
}
