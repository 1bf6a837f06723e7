//! The congestion window: the number of batches that each connection of a client can have in
//! flight. It adapts as in TCP, by slow start, additive increase and multiplicative decrease
//! (RFC 5681).
//!
//! Without a window, the clients of an overloaded cluster send everything they have. The
//! cluster is then always full, and sessions race for each free slot: most batches are refused,
//! sent again, and refused again.
//!
//! All connections of a client to one node share one window size, and the limit applies to each
//! connection separately. With different sizes, the sessions of one connection would wait longer
//! than those of another.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::sequencer::Moment;
use crate::cluster::Cluster;
use crate::limits;

/// The factor by which a refusal shrinks the window.
const DECREASE: f64 = 0.5;

/// The congestion windows of a client, by node.
#[derive(Debug, Default)]
pub(super) struct Windows(Mutex<BTreeMap<Option<Arc<str>>, Arc<CongestionWindow>>>);

impl Windows {
    pub(super) fn of_node(&self, cluster: &Cluster, address: &Arc<str>) -> Arc<CongestionWindow> {
        let known = cluster.addresses();
        let mut windows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        windows.retain(|node, _| node.as_ref().is_none_or(|node| known.contains(node)));
        // With one partition, the whole load moves to the next leader, and the window with it.
        let node = cluster.is_partitioned().then(|| Arc::clone(address));
        let new = || Arc::new(CongestionWindow::new(cluster.options.connections));
        Arc::clone(windows.entry(node).or_insert_with(new))
    }
}

/// The congestion window of a client's connections.
#[derive(Debug)]
pub(crate) struct CongestionWindow {
    connections: usize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The window of each connection, in batches.
    batches: f64,
    slow_start: bool,
    /// The shortest round trip of a batch so far.
    round_trip_min: Duration,
    /// The round trip of the last acknowledged batch.
    round_trip: Duration,
    /// Refusals of batches sent before this time do not shrink the window again: they belong to
    /// the overload that caused the last decrease.
    decreased_until: Moment,
}

impl CongestionWindow {
    /// Creates the window of a client with this many connections.
    pub(crate) fn new(connections: usize) -> Self {
        Self {
            connections,
            state: Mutex::new(State {
                batches: threshold!(INITIAL_WINDOW_BATCHES) as f64,
                slow_start: true,
                round_trip_min: Duration::MAX,
                round_trip: Duration::ZERO,
                decreased_until: Moment::ZERO,
            }),
        }
    }

    /// Returns the number of batches that each connection may have in flight, at least one.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "no more than there are batches"
    )]
    pub(super) fn limit(&self) -> usize {
        self.state().batches as usize
    }

    /// Records that a batch was acknowledged after `round_trip`. `others` is the number of
    /// batches still in flight on its connection.
    pub(super) fn acknowledged(&self, others: usize, round_trip: Duration) {
        let mut state = self.state();
        state.round_trip = round_trip;
        state.round_trip_min = state.round_trip_min.min(round_trip);
        // While less than half of the window is used, responses do not show whether the
        // cluster has room for more (RFC 7661), and a slow response does not mean that the
        // cluster is full.
        if ((others + 1) as f64) < state.batches / 2.0 {
            return;
        }
        crossed!(INITIAL_WINDOW_BATCHES if (others + 1) as f64 >= state.batches);
        state.slow_start &= round_trip - state.round_trip_min < limits::SLOW_START_DELAY_MAX;
        let growth = if state.slow_start {
            1.0
        } else {
            // Additive increase: the window grows by one batch per round trip, however many
            // connections there are. A busy cluster has long round trips, so growth is slow
            // then.
            state.batches.recip()
        };
        state.batches += growth / self.connections as f64;
    }

    /// Records that the batch sent at `sent` was refused for lack of room.
    pub(super) fn refused(&self, sent: Moment, now: Moment) {
        let mut state = self.state();
        if sent < state.decreased_until {
            return;
        }
        state.slow_start = false;
        state.batches = (state.batches * DECREASE).max(1.0);
        // Shrink at most once per round trip: the batches already in flight take that long
        // to leave the cluster.
        state.decreased_until = now + state.round_trip;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(1);
    const LONG: Duration = Duration::from_secs(1);

    /// Fills the window of every connection, and acknowledges all its batches.
    fn full_round_trip(window: &CongestionWindow, time: Duration) {
        let under_way = window.limit();
        for _ in 0..under_way * window.connections {
            window.acknowledged(under_way - 1, time);
        }
    }

    #[test]
    fn the_window_doubles_until_responses_slow_down_or_are_refused() {
        for refused in [false, true] {
            let window = CongestionWindow::new(4);
            full_round_trip(&window, LONG);
            assert_eq!(window.limit(), 512, "a long way, and nothing waits");
            full_round_trip(&window, LONG);
            assert_eq!(window.limit(), 1024);
            let mut rest = 1024;
            if refused {
                window.refused(SHORT, LONG);
                rest = 512;
            } else {
                window.acknowledged(1023, LONG + limits::SLOW_START_DELAY_MAX);
            }
            for _ in 0..10 {
                full_round_trip(&window, LONG);
            }
            let limit = window.limit();
            assert!((rest + 9..=rest + 10).contains(&limit), "{limit}");
        }
    }

    #[test]
    fn an_underused_window_does_not_change() {
        let window = CongestionWindow::new(1);
        for _ in 0..10_000 {
            window.acknowledged(100, SHORT);
        }
        assert_eq!(window.limit(), 256);
        // One slow response does not mean that the cluster is full.
        window.acknowledged(0, LONG);
        full_round_trip(&window, SHORT);
        assert_eq!(window.limit(), 512);
    }

    #[test]
    fn the_window_halves_at_most_once_per_round_trip() {
        let window = CongestionWindow::new(2);
        window.acknowledged(0, LONG);
        let at = |milliseconds| Duration::from_millis(milliseconds);
        window.refused(at(500), at(1_000));
        assert_eq!(window.limit(), 128);
        for sent in [500, 999, 1_000, 1_999] {
            window.refused(at(sent), at(sent + 1_000));
        }
        assert_eq!(window.limit(), 128);
        window.refused(at(2_000), at(3_000));
        assert_eq!(window.limit(), 64);
    }

    #[test]
    fn the_window_stays_at_least_one_and_grows_again() {
        let window = CongestionWindow::new(3);
        for second in 0..20 {
            let sent = Duration::from_secs(second);
            window.refused(sent, sent);
        }
        assert_eq!(window.limit(), 1);
        for _ in 0..10 {
            full_round_trip(&window, SHORT);
        }
        assert!(window.limit() > 5, "{}", window.limit());
    }

    #[test]
    fn clients_share_capacity_fairly_with_few_refusals() {
        const ROOM: usize = 3200;
        const ROUND_TRIPS: u32 = 5000;
        // All clients fill their windows; the first half started earlier.
        let clients: Vec<_> = (0..8).map(|_| CongestionWindow::new(4)).collect();
        for client in &clients[..4] {
            full_round_trip(client, SHORT);
        }
        let (mut taken, mut refused) = (vec![0; clients.len()], 0);
        for round in 0..ROUND_TRIPS {
            let mut free = ROOM;
            let sent = LONG * round;
            for turn in 0..clients.len() * 4 {
                // Each round begins with another client. Otherwise the same clients would
                // always come last, and find no room.
                let client = (round as usize * 7 + turn) % clients.len();
                let window = &clients[client];
                let under_way = window.limit();
                for _ in 0..under_way {
                    if free > 0 {
                        free -= 1;
                        taken[client] += 1;
                        window.acknowledged(under_way - 1, LONG);
                    } else {
                        refused += 1;
                        window.refused(sent, sent + LONG);
                    }
                }
            }
        }
        let all: usize = taken.iter().sum();
        assert!(refused * 50 < all, "{refused} refused, {all} taken");
        assert!(all * 2 > ROUND_TRIPS as usize * ROOM, "{all} taken");
        let least = taken.iter().min().expect("there are clients");
        let most = taken.iter().max().expect("there are clients");
        assert!(most * 2 < least * 3, "{taken:?}");
    }
}
