//! Links with limited bandwidth.
//!
//! Such a link sends one packet at a time, and the connections between its two hosts take turns. As
//! in Linux's fq_codel, a connection that was idle goes before those with a backlog. So a small
//! message waits for at most one packet of a large transfer, while the rest of that transfer waits
//! in its own send buffer.

use std::time::Duration;

use super::link::Pair;
use super::state::{Event, PipeId, Segment, State};

/// The payload of a full TCP segment on Ethernet.
const PACKET_BYTES: usize = 1_448;
/// The bandwidths of faults, in bits per second. They are low, so that a small batch takes seconds,
/// but a packet still takes less than 50 ms.
pub(in crate::sim) const LOW_BANDWIDTHS: [u64; 2] = [256_000, 384_000];

impl State {
    /// Puts a segment into a pipe's send buffer, where it waits for the link.
    pub(super) fn enqueue(&mut self, id: PipeId, segment: Segment) {
        let number = self.number();
        let pipe = self.pipes.get_mut(&id).expect("looked up");
        pipe.unsent.push_back(segment);
        if pipe.unsent.len() > 1 {
            return;
        }
        let pair = (pipe.from, pipe.to);
        if !self.busy.contains_key(&pair) {
            self.at(self.now, Event::Transmit(pair));
        }
        let busy = self.busy.entry(pair).or_default();
        busy.turns.insert((false, number, id));
    }

    /// Sends the link's next packet, starting at `start`.
    pub(super) fn transmit(&mut self, pair: Pair, start: Duration) {
        let busy = self.busy.get_mut(&pair).expect("it has this event");
        let Some((_, _, id)) = busy.turns.pop_first() else {
            self.busy.remove(&pair);
            return;
        };
        let (packet, bytes) = self.take_packet(id);
        // If the limit has been lifted, the backlog leaves at once.
        let limit = self.links.of(pair.0, pair.1).bits_per_second;
        let end = start + Duration::from_micros(limit.map_or(0, |bits| bytes * 8_000_000 / bits));
        for segment in packet {
            self.launch(id, segment, end.saturating_sub(self.now));
        }
        if self.pipes.get(&id).is_some_and(|it| !it.unsent.is_empty()) {
            let turn = (true, self.number(), id);
            self.busy.entry(pair).or_default().turns.insert(turn);
        }
        self.at(end, Event::Transmit(pair));
    }

    /// Takes up to a packet from a pipe's send buffer, and returns it with its size.
    fn take_packet(&mut self, id: PipeId) -> (Vec<Segment>, u64) {
        let (mut packet, mut room) = (Vec::new(), PACKET_BYTES);
        while room > 0
            && let Some(pipe) = self.pipes.get_mut(&id)
            && let Some(mut segment) = pipe.unsent.pop_front()
        {
            if let Segment::Bytes(bytes) = &mut segment {
                if bytes.len() > room {
                    pipe.unsent
                        .push_front(Segment::Bytes(bytes.split_off(room)));
                }
                room -= bytes.len();
            }
            packet.push(segment);
        }
        (packet, (PACKET_BYTES - room) as u64)
    }
}
