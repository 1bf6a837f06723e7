//! The network: byte streams between hosts, with the faults that programs notice through
//! TCP.
//!
//! Data that is lost, or sent over a cut link, is retransmitted once the link works, as in
//! TCP. So a connection stalls and then continues, unless the waiting side closes it first.
//! A cut in one direction soon stalls both, because acknowledgements are lost.
//! A connection can also break at one end only: the side that opened it gets an error, but
//! the last bytes that it sent still reach the other side later. A machine without power
//! does not answer at all. If only the process is dead, its machine refuses or resets
//! connections.

mod bandwidth;
mod link;
mod socket;
mod state;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;

pub(super) use bandwidth::LOW_BANDWIDTHS;
use link::Links;
pub(super) use link::{Effect, Impairment, LinkQuality, Pair, pairs};
pub(super) use socket::{Dial, Port, Socket};
pub(super) use state::PipeId;
use state::{Event, Hold, Listener, State};

use super::random::Random;

/// The network; clones are handles to the same one.
#[derive(Clone)]
pub(super) struct Net(Arc<Mutex<State>>);

/// Counts of what happened on the network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) connections: u64,
    pub(super) segments: u64,
    pub(super) lost: u64,
    pub(super) stalled: u64,
    pub(super) reset: u64,
    /// Segments that arrived after their sender had lost the connection.
    pub(super) late: u64,
}

impl Net {
    pub(super) fn new(random: Random, usual: LinkQuality) -> Self {
        Self(Arc::new(Mutex::new(State {
            now: Duration::ZERO,
            random,
            dark: BTreeSet::new(),
            links: Links::new(usual),
            holds: Vec::new(),
            busy: BTreeMap::new(),
            listeners: BTreeMap::new(),
            refusals: BTreeMap::new(),
            pipes: BTreeMap::new(),
            dials: BTreeMap::new(),
            events: BinaryHeap::new(),
            counter: 0,
            counts: Counts::default(),
        })))
    }

    /// Advances the network's time to `now`, and delivers what is due.
    pub(super) fn advance(&self, now: Duration) {
        let mut wakers = Vec::new();
        {
            let mut state = self.0.lock();
            state.now = now;
            while let Some(Reverse((at, _, _))) = state.events.peek()
                && *at <= now
            {
                let Some(Reverse((at, _, event))) = state.events.pop() else {
                    break;
                };
                match event {
                    Event::Deliver(pipe) => state.deliver(pipe, &mut wakers),
                    Event::Transmit(pair) => state.transmit(pair, at),
                    Event::Open(dial) => state.open(self, dial, &mut wakers),
                    Event::Opened(dial) => state.opened(dial, &mut wakers),
                }
            }
        }
        // The lock must be free here: a waker can drop a task and with it a socket, which
        // takes the lock.
        for waker in wakers {
            waker.wake();
        }
    }

    /// Applies `effect` to the links of `pairs`, until it is lifted.
    pub(super) fn impair(&self, pairs: &[Pair], effect: &Effect) -> Impairment {
        self.0.lock().links.impair(pairs, effect)
    }

    /// Ends one impairment. Others on the same links remain.
    pub(super) fn lift(&self, impairment: Impairment) {
        let mut state = self.0.lock();
        let pairs = state.links.lift(impairment);
        state.resume(|pipe| {
            pairs.contains(&(pipe.from, pipe.to)) || pairs.contains(&(pipe.to, pipe.from))
        });
    }

    /// Holds back one direction of the connections that `dialer` opens to `listener`, for the time
    /// `during` from now. The data then arrives at once and in order.
    pub(super) fn hold(&self, (dialer, listener): Pair, responses: bool, during: &Range<Duration>) {
        let mut state = self.0.lock();
        let now = state.now;
        state.holds.retain(|hold| hold.during.end > now);
        state.holds.push(Hold {
            pair: match responses {
                true => (listener, dialer),
                false => (dialer, listener),
            },
            dialed: !responses,
            during: now + during.start..now + during.end,
        });
    }

    /// Picks connections at random, each with the given chance, holds back their new data, and
    /// returns them. For each pair `(from, to)`, the candidates are the connections that `from`
    /// opened to `to`.
    pub(super) fn hold_some(&self, pairs: &[Pair], chance_per_mille: u64) -> Vec<PipeId> {
        let mut state = self.0.lock();
        let made: Vec<PipeId> = state
            .pipes
            .iter()
            .filter(|(_, pipe)| pipe.dialed && !pipe.held && !pipe.severed && !pipe.reset)
            .filter(|(_, pipe)| pairs.contains(&(pipe.from, pipe.to)))
            .map(|(id, _)| *id)
            .collect();
        let held = made.into_iter().filter(|id| {
            let held = state.random.per_mille(chance_per_mille);
            if held && let Some(pipe) = state.pipes.get_mut(id) {
                pipe.held = true;
            }
            held
        });
        held.collect()
    }

    /// Breaks held connections for the side that opened them. The data held back still
    /// arrives, after a delay drawn from `late`, because bytes handed to the network cannot
    /// be recalled. Returns the hosts that receive such data.
    pub(super) fn sever(&self, held: &[PipeId], late: &Range<Duration>) -> BTreeSet<IpAddr> {
        let mut wakers = Vec::new();
        let mut state = self.0.lock();
        let arrives = held
            .iter()
            .filter_map(|id| state.sever(*id, late, &mut wakers))
            .collect();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        arrives
    }

    /// Cuts a machine's power. Must be called before its processes are dropped.
    pub(super) fn darken(&self, ip: IpAddr) {
        let mut state = self.0.lock();
        state.dark.insert(ip);
        for pipe in state.pipes.values_mut().filter(|pipe| pipe.from == ip) {
            pipe.unsent.clear();
            pipe.in_flight.clear();
        }
    }

    /// Restores a machine's power. The machine no longer knows its earlier connections.
    pub(super) fn light_up(&self, ip: IpAddr) {
        let mut state = self.0.lock();
        state.dark.remove(&ip);
        state.resume(|pipe| pipe.to == ip);
    }

    /// Resets each connection between the two hosts with the given chance, and returns
    /// the number of resets.
    pub(super) fn reset_some(&self, a: IpAddr, b: IpAddr, chance_per_mille: u64) -> u64 {
        let mut wakers = Vec::new();
        let mut count = 0;
        {
            let mut state = self.0.lock();
            let between: Vec<PipeId> = state
                .pipes
                .iter()
                .filter(|(_, pipe)| pipe.from == a && pipe.to == b)
                .map(|(id, _)| *id)
                .collect();
            for id in between {
                if state.random.per_mille(chance_per_mille) {
                    state.reset(id, &mut wakers);
                    count += 1;
                }
            }
        }
        wakers.into_iter().for_each(Waker::wake);
        count
    }

    /// Returns the number of hosts that `address` has refused within `age`.
    pub(super) fn refused_at(&self, address: SocketAddr, age: Duration) -> usize {
        let state = self.0.lock();
        let refusals = state.refusals.iter();
        refusals
            .filter(|((to, _), at)| *to == address && **at + age >= state.now)
            .count()
    }

    pub(super) fn counts(&self) -> Counts {
        self.0.lock().counts
    }

    /// Listens on `address`, in place of an earlier listener.
    pub(super) fn listen(&self, address: SocketAddr) -> Port {
        let mut state = self.0.lock();
        let id = state.number();
        let listener = Listener {
            id,
            queue: VecDeque::new(),
            waker: None,
        };
        let before = state.listeners.insert(address, listener);
        drop(state);
        drop(before);
        Port {
            net: self.clone(),
            address,
            id,
        }
    }

    pub(super) fn dial(&self, from: IpAddr, to: SocketAddr) -> Dial {
        Dial {
            net: self.clone(),
            from,
            to,
            id: None,
        }
    }
}
