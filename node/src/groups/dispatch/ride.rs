//! Rides: the host's reports, which go into log entries that are proposed anyway.
//!
//! One ride is under way at a time, and whatever happens meanwhile merges into the next. A delivery
//! that came and went between two rides is not written at all: only the floor moves.

use std::sync::Arc;

use huntlog_machine::RELEASE_0_7;
use huntlog_machine::groups::{Failure, Key, KeyProgress, Settle, Stopping};
use huntlog_machine::limits::SHARES;

use super::seats::{Seat, Stage};
use super::{Dispatcher, ReplayStage};
use crate::limits;

/// A report under way, with what follows from it once it is in the log.
pub(in crate::groups) struct Ride {
    pub(in crate::groups) settle: Settle,
    /// Whether the report changes anything that a worker waits for.
    pub(in crate::groups) is_needed: bool,
    /// Whether the report should not wait for an entry.
    pub(in crate::groups) is_urgent: bool,
    /// The lanes that were looked at, each with the failure that it had.
    lanes: Vec<(Key, Option<(u64, u32)>)>,
    /// `None` if lanes were left out for lack of room, so that the report confirms nothing.
    seats: Option<Vec<SeatThen>>,
}

/// A seat at the start of a ride: its name, its stage, and its stream's number and settlements.
type SeatThen = (Arc<str>, Stage, Option<(u64, u64)>);

impl Dispatcher {
    /// Whether a ride would have anything to look at, other than the floor.
    pub(in crate::groups) fn has_news(&self) -> bool {
        let seats = || self.seats.values();
        !self.dirty.is_empty()
            || self.earliest.is_some()
            || self.next_stopping().is_some()
            || seats().any(|seat| seat.stage != Stage::Member)
            || seats()
                .filter_map(|seat| seat.stream.as_ref())
                .any(|it| it.confirmed < it.received)
            || self
                .replays
                .values()
                .any(|it| matches!(it.stage, ReplayStage::Settled(_)))
    }

    /// Makes the next report. [`Self::end_ride`] has to follow before the next call.
    pub(in crate::groups) fn begin_ride(&mut self, term: u64) -> Ride {
        let floor = self.read_to;
        let mut settle = Settle {
            term,
            version: self.state.version,
            floor,
            ..Settle::default()
        };
        let (mut lanes, mut optional, mut is_settled) = (Vec::new(), Vec::new(), false);

        // The floor must not pass a key that is not listed, so such keys always go along.
        for key in std::mem::take(&mut self.dirty) {
            let Some(lane) = self.lanes.get_mut(&key) else {
                continue;
            };
            lane.is_dirty = false;
            let (next_offset, listed) = (lane.position(floor), self.state.key(&key));
            let attempts = listed
                .filter(|it| it.next_offset == next_offset)
                .map_or(0, |it| it.attempts);
            let failure = lane.failure.as_ref().map(|(_, failure)| failure);
            let failure = failure
                .filter(|it| [attempts.saturating_add(1), Failure::UNCOUNTED].contains(&it.attempt))
                .cloned();
            let differs = match listed {
                Some(it) => {
                    next_offset > it.next_offset || it.next_offset == floor && !it.is_troubled()
                }
                None => {
                    next_offset != floor
                        && !(planted!(FloorPassesWaitingKey) && lane.hand.is_none())
                }
            };
            is_settled |= listed.is_none() && next_offset >= floor;
            if differs || failure.is_some() {
                let list = if listed.is_none() && next_offset < floor {
                    &mut settle.keys
                } else {
                    &mut optional
                };
                list.push(KeyProgress {
                    key: key.clone(),
                    next_offset,
                    failure,
                });
            }
            lanes.push((
                key,
                lane.failure
                    .as_ref()
                    .map(|(offset, failure)| (*offset, failure.attempt)),
            ));
        }
        let room = limits::RIDE_KEYS_MAX.saturating_sub(settle.keys.len());
        let is_whole = settle.keys.len() + optional.len() <= limits::RIDE_KEYS_MAX;
        if settle.keys.len() > limits::RIDE_KEYS_MAX {
            // Refused rides have left too many keys. The floor waits until all are listed.
            settle.keys.truncate(limits::RIDE_KEYS_MAX);
            settle.floor = self.state.floor;
        }
        settle.keys.extend(optional.into_iter().take(room));

        let mut ride = Ride {
            settle,
            is_needed: false,
            is_urgent: false,
            lanes,
            seats: None,
        };
        if is_whole {
            self.add_seats(&mut ride);
        }
        let Settle {
            keys,
            replayed,
            earliest,
            ..
        } = &ride.settle;
        let moves_shares = ride.settle.moves_shares();
        ride.is_urgent |= moves_shares || ride.lanes.len() >= limits::RIDE_KEYS_MAX / 2;
        ride.is_needed = moves_shares
            || earliest.is_some()
            || !keys.is_empty()
            || !replayed.is_empty()
            || is_settled && floor > self.state.floor;
        ride
    }

    /// Adds the parts that are only true together with the progress of all keys.
    fn add_seats(&self, ride: &mut Ride) {
        let settle = &mut ride.settle;
        settle.earliest = self.earliest;
        for replay in self.replays.values() {
            if let ReplayStage::Settled(replayed) = &replay.stage
                && settle.replayed.len() < limits::GROUP_REPLAYS_MAX * 4
            {
                settle.replayed.push(replayed.clone());
            }
        }
        settle.drained = self.drained_shares();
        settle.stopping = self.next_stopping();
        let mut seats = Vec::new();
        for (name, seat) in &self.seats {
            match seat.stage {
                Stage::Joining(_) => settle.joined.push((name.to_string(), seat.nonce)),
                Stage::Leaving { .. } => settle.left.push(name.to_string()),
                Stage::Member => {}
            }
            let stream = seat.stream.as_ref();
            ride.is_urgent |= stream
                .is_some_and(|it| it.received - it.confirmed >= limits::UNCONFIRMED_MAX as u64 / 2);
            seats.push((
                name.clone(),
                seat.stage,
                stream.map(|it| (it.number, it.received)),
            ));
        }
        ride.seats = Some(seats);
    }

    /// Returns a stopping worker that has keys to give up, with those that it still needs.
    fn next_stopping(&self) -> Option<Stopping> {
        let shares = &self.state.shares;
        let is_running = |key: &Key| self.lanes.get(key).is_some_and(|lane| lane.hand.is_some());
        let has_more = |name: &Arc<str>| {
            let mut retained = shares.retained.iter();
            !shares.stopping.contains(name)
                || retained.any(|(key, it)| it.worker == *name && !is_running(key))
        };
        let (name, _) = self.seats.iter().find(|(name, seat)| {
            seat.is_stopping
                && self.level >= RELEASE_0_7
                && seat.is_proven()
                && shares.can_retain(name, seat.in_hand)
                && has_more(name)
        })?;
        let hands = self.lanes.values().filter_map(|lane| lane.hand.as_ref());
        let own = hands.filter(|hand| hand.worker == *name);
        let mut running = Vec::from_iter(own.map(|hand| hand.receipt.key.clone()));
        running.sort_unstable();
        Some(Stopping {
            worker: name.to_string(),
            running,
        })
    }

    /// Returns the draining shares of which the owner is known to have nothing in hand.
    pub(in crate::groups) fn drained_shares(&self) -> Vec<u8> {
        let shares = &self.state.shares.list;
        if !shares.iter().any(|share| share.draining) {
            return Vec::new();
        }
        let mut is_busy = [false; SHARES];
        self.lanes
            .values()
            .for_each(|lane| is_busy[lane.share] |= lane.hand.is_some());
        let is_proven = |owner: &Arc<str>| self.seats.get(owner).is_some_and(Seat::is_proven);
        let shares = (0..=u8::MAX).zip(shares).zip(is_busy);
        shares
            .filter(|((_, share), is_busy)| {
                share.draining && !is_busy && share.owner.as_ref().is_some_and(is_proven)
            })
            .map(|((number, _), _)| number)
            .collect()
    }

    /// Ends a ride. If it `is_applied`, or was not needed, the state that was last observed has
    /// everything that it reported.
    pub(in crate::groups) fn end_ride(&mut self, ride: Ride, is_applied: bool) {
        let Some(seats) = ride.seats.filter(|_| is_applied) else {
            // The review drops what the state has now, so the next ride has room for the rest.
            for (key, _) in &ride.lanes {
                self.touch(key);
                self.review(key);
            }
            return;
        };

        // Workers learn what is in the log before they get what follows from it.
        let mut has_joined = false;
        for (name, stage, stream) in seats {
            let Some(seat) = self.seats.get_mut(&name) else {
                continue;
            };
            if let Some((now, (_, received))) = seat
                .stream
                .as_mut()
                .zip(stream)
                .filter(|(now, then)| now.number == then.0)
            {
                now.confirmed = now.confirmed.max(received);
            }
            seat.wake();
            match stage {
                _ if seat.stage != stage => {}
                Stage::Joining(_) => (seat.stage, has_joined) = (Stage::Member, true),
                Stage::Leaving { .. } => drop(self.seats.remove(&name)),
                Stage::Member => {}
            }
        }
        if has_joined {
            self.review_all();
        }
        self.earliest
            .take_if(|earliest| Some(*earliest) == ride.settle.earliest);
        if !ride.settle.replayed.is_empty() {
            ride.settle
                .replayed
                .iter()
                .for_each(|replayed| _ = self.replays.remove(&replayed.offset));
            self.admit_replays();
        }
        for (key, failure) in ride.lanes {
            self.end_lanes_ride(key, failure);
        }
    }

    /// Lets a lane go on after its failure, or forgets it if the floor says all there is to say.
    fn end_lanes_ride(&mut self, key: Key, reported: Option<(u64, u32)>) {
        let Some(lane) = self.lanes.get_mut(&key) else {
            return;
        };
        lane.failure
            .take_if(|(offset, failure)| Some((*offset, failure.attempt)) == reported);
        if reported.is_some() {
            // A wait without a further attempt cannot be told from the one before.
            lane.retry = Default::default();
            self.review(&key);
        }
        let (lane, floor) = (&self.lanes[&key], self.state.floor);
        let (position, listed) = (lane.position(self.read_to), self.state.key(&key));
        let has_replay = || self.replays.values().any(|replay| replay.key == key);
        match listed {
            _ if lane.is_dirty => {}
            None if lane.is_idle(floor) && !has_replay() => drop(self.lanes.remove(&key)),
            // Apply has moved the key on, by parking an event.
            Some(listed) if position > listed.next_offset && !listed.held => _ = self.touch(&key),
            // After a change of hosts, this can be a key whose event has failed.
            _ if position >= self.read_to && !listed.is_some_and(|it| it.held) => {
                self.ahead.insert(key);
            }
            _ => {}
        }
    }
}
