//! The state of the network, and its events as they come due.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;

use super::link::{Links, Pair};
use super::{Counts, Net, Socket};
use crate::sim::random::Random;

/// A link that is sending. It has one pending [`Event::Transmit`].
#[derive(Default)]
pub(super) struct Busy {
    /// The pipes with unsent data, as (has a backlog, arrival number, pipe).
    pub(super) turns: BTreeSet<(bool, u64, PipeId)>,
}

/// The size of the buffer for one direction of a connection, in bytes. The writer waits
/// while the buffer is full.
pub(super) const PIPE_BYTES: usize = 256 * 1024;
/// The retransmission timeout. This is Linux's minimum; RFC 6298 specifies one second.
const RETRANSMIT: Duration = Duration::from_millis(200);
/// The delay before a lost connection attempt is repeated.
const RETRANSMIT_OPENING: Duration = Duration::from_secs(1);
/// The delay between delivering a severed connection's last bytes and telling the receiver that
/// the connection is closed.
const LATE_END: Duration = Duration::from_millis(500);

/// The id of one direction of a connection.
pub(in crate::sim) type PipeId = u64;
pub(super) type DialId = u64;

pub(super) struct State {
    pub(super) now: Duration,
    pub(super) random: Random,
    /// Machines without power.
    pub(super) dark: BTreeSet<IpAddr>,
    pub(super) links: Links,
    pub(super) holds: Vec<Hold>,
    pub(super) busy: BTreeMap<Pair, Busy>,
    pub(super) listeners: BTreeMap<SocketAddr, Listener>,
    /// The last time that each address refused a connection from each host.
    pub(super) refusals: BTreeMap<(SocketAddr, IpAddr), Duration>,
    pub(super) pipes: BTreeMap<PipeId, Pipe>,
    pub(super) dials: BTreeMap<DialId, Dialing>,
    pub(super) events: BinaryHeap<Reverse<(Duration, u64, Event)>>,
    pub(super) counter: u64,
    pub(super) counts: Counts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    Deliver(PipeId),
    /// A link with limited bandwidth is free for its next packet.
    Transmit(Pair),
    Open(DialId),
    Opened(DialId),
}

/// A time for which some pipes deliver nothing.
pub(super) struct Hold {
    pub(super) pair: Pair,
    /// The value of [`Pipe::dialed`] in those pipes.
    pub(super) dialed: bool,
    pub(super) during: Range<Duration>,
}

pub(super) struct Listener {
    pub(super) id: u64,
    pub(super) queue: VecDeque<Socket>,
    pub(super) waker: Option<Waker>,
}

pub(super) struct Dialing {
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
    pub(super) outcome: Option<io::Result<Socket>>,
    pub(super) waker: Option<Waker>,
}

pub(super) struct Pipe {
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
    /// The other direction.
    pub(super) back: PipeId,
    /// Data that waits for a link with limited bandwidth.
    pub(super) unsent: VecDeque<Segment>,
    pub(super) in_flight: VecDeque<(Duration, Segment)>,
    /// Bytes that have arrived, and are not read yet.
    pub(super) ready: VecDeque<Bytes>,
    pub(super) bytes: usize,
    pub(super) ended: bool,
    pub(super) reset: bool,
    /// The reading end is closed.
    pub(super) deaf: bool,
    /// The data in flight waits until the link works again.
    pub(super) stalled: bool,
    /// The arrival of the first data whose acknowledgement is lost to a cut.
    pub(super) unacknowledged_since: Option<Duration>,
    /// The sender is the side that opened the connection.
    pub(super) dialed: bool,
    /// Data is held back until the connection is severed.
    pub(super) held: bool,
    /// The side that opened the connection has lost it; the other end does not know.
    pub(super) severed: bool,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Pipe {
    pub(super) fn is_lost_to_reader(&self) -> bool {
        self.reset || (self.severed && !self.dialed)
    }

    /// Returns whether the writer has lost the connection. If only the reader has lost it,
    /// the writer does not notice: it keeps writing, and the data is dropped.
    pub(super) fn is_lost_to_writer(&self) -> bool {
        self.reset || (self.severed && self.dialed)
    }
}

pub(super) enum Segment {
    Bytes(Bytes),
    End,
}

impl State {
    pub(super) fn number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub(super) fn at(&mut self, moment: Duration, event: Event) {
        let number = self.number();
        self.events.push(Reverse((moment, number, event)));
    }

    /// Returns whether data can pass from one host to another.
    pub(super) fn passes(&self, from: IpAddr, to: IpAddr) -> bool {
        !self.links.of(from, to).cut && !self.dark.contains(&to) && !self.dark.contains(&from)
    }

    /// Returns the arrival time of data sent now, if the link holds.
    pub(super) fn arrival(&mut self, from: IpAddr, to: IpAddr) -> Duration {
        let link = self.links.of(from, to);
        let mut arrival = self.now + self.random.within(&link.latency);
        if link.loss_per_mille > 0 && self.random.per_mille(link.loss_per_mille) {
            self.counts.lost += 1;
            arrival += RETRANSMIT;
        }
        arrival
    }

    pub(super) fn deliver(&mut self, id: PipeId, wakers: &mut Vec<Waker>) {
        let Some(pipe) = self.pipes.get(&id) else {
            return;
        };
        let (from, to) = (pipe.from, pipe.to);
        let Some((due, _)) = pipe.in_flight.front() else {
            return;
        };
        if *due > self.now || pipe.stalled || pipe.held {
            return;
        }
        let held = self.holds.iter().find(|hold| {
            (hold.pair, hold.dialed) == ((from, to), pipe.dialed) && hold.during.contains(&self.now)
        });
        if let Some(until) = held.map(|hold| hold.during.end) {
            self.at(until, Event::Deliver(id));
            return;
        }
        let (dialer, listener) = if pipe.dialed { (from, to) } else { (to, from) };
        let is_blocked = self.links.of(dialer, listener).has_firewall;
        if is_blocked || !self.passes(from, to) || self.awaits_acknowledgement(id) {
            self.counts.stalled += 1;
            self.pipes.get_mut(&id).expect("looked up").stalled = true;
            return;
        }
        if self.pipes[&id].deaf {
            self.reset(id, wakers);
            return;
        }
        let now = self.now;
        let pipe = self.pipes.get_mut(&id).expect("looked up");
        while let Some((due, _)) = pipe.in_flight.front()
            && *due <= now
        {
            match pipe.in_flight.pop_front() {
                Some((_, Segment::Bytes(bytes))) => {
                    self.counts.late += u64::from(pipe.severed);
                    pipe.ready.push_back(bytes);
                }
                _ => pipe.ended = true,
            }
            self.counts.segments += 1;
        }
        wakers.extend(pipe.reader.take());
    }

    /// Returns whether a pipe is stalled by a cut in the other direction. Its data still arrives
    /// until the retransmission timeout, after which TCP only repeats the first lost segment. A
    /// closed socket's reset is lost too.
    fn awaits_acknowledgement(&mut self, id: PipeId) -> bool {
        let pipe = self.pipes.get_mut(&id).expect("looked up");
        if !self.links.of(pipe.to, pipe.from).cut {
            pipe.unacknowledged_since = None;
            return false;
        }
        pipe.deaf || self.now > *pipe.unacknowledged_since.get_or_insert(self.now) + RETRANSMIT
    }

    pub(super) fn reset(&mut self, id: PipeId, wakers: &mut Vec<Waker>) {
        let Some(back) = self.pipes.get(&id).map(|pipe| pipe.back) else {
            return;
        };
        self.counts.reset += 1;
        for id in [id, back] {
            if let Some(pipe) = self.pipes.get_mut(&id) {
                pipe.reset = true;
                pipe.unsent.clear();
                pipe.in_flight.clear();
                pipe.ready.clear();
                wakers.extend(pipe.reader.take());
                wakers.extend(pipe.writer.take());
            }
        }
    }

    /// Severs a held connection. Its data in flight still arrives, but nothing sent later
    /// does. Returns the receiving host, if any data was in flight.
    pub(super) fn sever(
        &mut self,
        id: PipeId,
        late: &Range<Duration>,
        wakers: &mut Vec<Waker>,
    ) -> Option<IpAddr> {
        let pipe = self.pipes.get_mut(&id)?;
        pipe.held = false;
        let unsent = pipe.unsent.drain(..);
        pipe.in_flight.extend(unsent.map(|it| (self.now, it)));
        let is_late = |(_, segment): &(Duration, Segment)| matches!(segment, Segment::Bytes(_));
        if pipe.reset || !pipe.in_flight.iter().any(is_late) {
            self.reset(id, wakers);
            return None;
        }
        let due = self.now + self.random.within(late);
        pipe.severed = true;
        pipe.in_flight.retain(is_late);
        for (at, _) in &mut pipe.in_flight {
            *at = due;
        }
        pipe.in_flight.push_back((due + LATE_END, Segment::End));
        wakers.extend(pipe.writer.take());
        let (to, back) = (pipe.to, pipe.back);
        if let Some(back) = self.pipes.get_mut(&back) {
            back.severed = true;
            back.unsent.clear();
            back.in_flight.clear();
            back.ready.clear();
            back.bytes = 0;
            wakers.extend(back.reader.take());
            wakers.extend(back.writer.take());
        }
        self.at(due, Event::Deliver(id));
        self.at(due + LATE_END, Event::Deliver(id));
        Some(to)
    }

    /// Retransmits the stalled data of the selected pipes.
    pub(super) fn resume(&mut self, which: impl Fn(&Pipe) -> bool) {
        let stalled: Vec<PipeId> = self
            .pipes
            .iter()
            .filter(|(_, pipe)| pipe.stalled && which(pipe))
            .map(|(id, _)| *id)
            .collect();
        for id in stalled {
            let again = self
                .random
                .within(&(Duration::from_millis(1)..RETRANSMIT * 2));
            let now = self.now + again;
            let pipe = self.pipes.get_mut(&id).expect("looked up");
            pipe.stalled = false;
            for (due, _) in &mut pipe.in_flight {
                *due = (*due).max(now);
            }
            self.at(now, Event::Deliver(id));
        }
    }

    pub(super) fn open(&mut self, net: &Net, id: DialId, wakers: &mut Vec<Waker>) {
        let Some(dial) = self.dials.get(&id) else {
            return;
        };
        let (from, to) = (dial.from, dial.to);
        let link = self.links.of(from.ip(), to.ip());
        let is_dropped = link.has_firewall && !link.refuses;
        // A listener learns of a connection only once the handshake is complete.
        if is_dropped || !self.passes(from.ip(), to.ip()) || !self.passes(to.ip(), from.ip()) {
            self.at(self.now + RETRANSMIT_OPENING, Event::Open(id));
            return;
        }
        let outcome = if self.listeners.contains_key(&to) && !link.refuses {
            self.counts.connections += 1;
            let (near, far) = self.connect(net, from, to);
            let listener = self.listeners.get_mut(&to).expect("looked up");
            listener.queue.push_back(far);
            wakers.extend(listener.waker.take());
            Ok(near)
        } else {
            self.refusals.insert((to, from.ip()), self.now);
            Err(io::ErrorKind::ConnectionRefused.into())
        };
        self.dials.get_mut(&id).expect("looked up").outcome = Some(outcome);
        let back = self.arrival(to.ip(), from.ip());
        self.at(back, Event::Opened(id));
    }

    pub(super) fn opened(&mut self, id: DialId, wakers: &mut Vec<Waker>) {
        let Some(dial) = self.dials.get_mut(&id) else {
            return;
        };
        let (from, to) = (dial.from.ip(), dial.to.ip());
        if self.passes(to, from) {
            let dial = self.dials.get_mut(&id).expect("looked up");
            wakers.extend(dial.waker.take());
        } else {
            self.at(self.now + RETRANSMIT_OPENING, Event::Opened(id));
        }
    }

    pub(super) fn connect(
        &mut self,
        net: &Net,
        from: SocketAddr,
        to: SocketAddr,
    ) -> (Socket, Socket) {
        let (there, back) = (self.number(), self.number());
        for (id, from, to, back, dialed) in [
            (there, from, to, back, true),
            (back, to, from, there, false),
        ] {
            self.pipes.insert(
                id,
                Pipe {
                    from: from.ip(),
                    to: to.ip(),
                    back,
                    unsent: VecDeque::new(),
                    in_flight: VecDeque::new(),
                    ready: VecDeque::new(),
                    bytes: 0,
                    ended: false,
                    reset: false,
                    deaf: false,
                    stalled: false,
                    unacknowledged_since: None,
                    dialed,
                    held: false,
                    severed: false,
                    reader: None,
                    writer: None,
                },
            );
        }
        let socket = |write, read, peer| Socket {
            net: net.clone(),
            write,
            read,
            peer,
            ended: false,
        };
        (socket(there, back, to), socket(back, there, from))
    }

    pub(super) fn send(&mut self, id: PipeId, segment: Segment) {
        let Some(pipe) = self.pipes.get_mut(&id) else {
            return;
        };
        if self.dark.contains(&pipe.from) || pipe.severed {
            return;
        }
        if let Segment::Bytes(bytes) = &segment {
            pipe.bytes += bytes.len();
        }
        if pipe.unsent.is_empty() && self.links.of(pipe.from, pipe.to).bits_per_second.is_none() {
            self.launch(id, segment, Duration::ZERO);
        } else {
            self.enqueue(id, segment);
        }
    }

    /// Puts a segment in flight. `sending` is the time until its last byte has left.
    pub(super) fn launch(&mut self, id: PipeId, segment: Segment, sending: Duration) {
        let pipe = &self.pipes[&id];
        let mut due = self.arrival(pipe.from, pipe.to) + sending;
        let pipe = self.pipes.get_mut(&id).expect("looked up");
        if let Some((last, _)) = pipe.in_flight.back() {
            due = due.max(*last);
        }
        pipe.in_flight.push_back((due, segment));
        self.at(due, Event::Deliver(id));
    }

    /// Forgets a connection that both ends have closed.
    pub(super) fn forget(&mut self, id: PipeId) {
        let Some(pipe) = self.pipes.get(&id) else {
            return;
        };
        let back = pipe.back;
        let deaf = |state: &Self, id| state.pipes.get(&id).is_none_or(|pipe| pipe.deaf);
        if deaf(self, id) && deaf(self, back) {
            self.pipes.remove(&id);
            self.pipes.remove(&back);
        }
    }
}
