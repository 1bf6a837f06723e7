//! Deliveries: how they are handed to a worker, restored after a failover, settled and taken back.

use std::sync::Arc;

use huntlog_machine::groups::{Failure, Key, OnRejected, Parked, Replayed, Stale};
use huntlog_proto::encoded::{Events, WorkPage};
use huntlog_proto::v1;

use super::lane::{Hand, is_small};
use super::seats::{Link, Stage, Stream};
use super::{Dispatcher, Replay, ReplayStage};
use crate::answers::ApiError;
use crate::limits;
use crate::wire::{Outcome, Receipt, duration_to_proto, receipt_to_proto, stale_name};

impl Dispatcher {
    /// Takes deliveries back from a worker. With a `reason`, the worker has died, and each delivery
    /// whose handler had started counts as a failed attempt.
    pub(super) fn take_hands(
        &mut self,
        worker: &str,
        is_taken: impl Fn(&Hand) -> bool,
        reason: Option<&str>,
    ) {
        let hands = self.lanes.values().filter_map(|lane| lane.hand.as_ref());
        let hands = hands.filter(|hand| *hand.worker == *worker && is_taken(hand));
        let mut taken = Vec::from_iter(hands.map(|hand| (hand.receipt.clone(), hand.is_started)));
        taken.sort_unstable_by_key(|(receipt, _)| receipt.first_offset);
        for (receipt, is_started) in taken {
            self.end_delivery(&receipt, false);
            self.touch(&receipt.key).is_suspect |= reason.is_some();
            if let Some(reason) = reason.filter(|_| is_started) {
                self.note_failure(&receipt, false, None, reason.to_owned());
            }
            self.review(&receipt.key);
        }
    }

    /// Notes that the handler of a delivery in hand has started.
    pub(super) fn note_start(&mut self, link: &Link, receipt: &Receipt) {
        let lane = self.lanes.get_mut(&receipt.key);
        if let Some(hand) = lane.and_then(|lane| lane.hand.as_mut()) {
            hand.is_started |= hand.receipt == *receipt && hand.worker == link.worker;
        }
    }

    /// Checks that the worker of `link` has the receipt's key under the receipt's fence (I19).
    pub(super) fn check_receipt(&self, link: &Link, receipt: &Receipt) -> Result<(), Stale> {
        let (owner, fence) = self.state.shares.grant_of(&receipt.key);
        let is_member = self
            .seats
            .get(&link.worker)
            .is_some_and(|seat| seat.stage == Stage::Member);
        if !is_member || owner != Some(&link.worker) || receipt.fence < fence {
            return Err(Stale::Fenced);
        }
        let is_replaying = |parked: &Parked| parked.replaying && parked.key == receipt.key;
        if receipt.replay
            && !self
                .state
                .parked_at(receipt.first_offset)
                .is_some_and(is_replaying)
            && !self.is_in_hand(receipt)
        {
            return Err(Stale::Done);
        }
        let has_room =
            self.lanes.len() < self.keys_hard_max || self.lanes.contains_key(&receipt.key);
        match receipt.fence == fence && receipt.last_offset < self.end_offset && has_room {
            true => Ok(()),
            false => Err(Stale::NotDelivered),
        }
    }

    fn is_in_hand(&self, receipt: &Receipt) -> bool {
        let hand = self
            .lanes
            .get(&receipt.key)
            .and_then(|lane| lane.hand.as_ref());
        hand.is_some_and(|hand| hand.receipt == *receipt)
    }

    fn stream_mut(&mut self, link: &Link) -> Option<&mut Stream> {
        self.seats.get_mut(&link.worker)?.stream.as_mut()
    }

    pub(super) fn refuse(&mut self, link: &Link, receipt: &Receipt, why: Stale) {
        let stream = self.stream_mut(link);
        if let Some(stream) = stream.filter(|it| it.refused.len() < limits::SETTLEMENTS_MAX) {
            let (receipt, why) = (Some(receipt_to_proto(receipt)), stale_name(why).to_owned());
            stream.refused.push(v1::VoidReceipt { receipt, why });
        }
    }

    /// Records that a worker has a delivery, which another host may have made.
    pub(super) fn restore_hand(&mut self, worker: &Arc<str>, receipt: Receipt) {
        let read_to = self.read_to;
        let lane = self.touch(&receipt.key);
        match lane.hand.as_ref().map(|hand| hand.receipt.clone()) {
            Some(known) if known == receipt => return,
            Some(known) => self.end_delivery(&known, false),
            None => {}
        }
        if receipt.replay {
            let replay = Replay {
                key: receipt.key.clone(),
                stage: ReplayStage::Delivered,
            };
            self.replays.insert(receipt.first_offset, replay);
        } else {
            self.window.bytes -= self
                .touch(&receipt.key)
                .skip_to(receipt.first_offset, read_to);
        }
        self.seats
            .entry(worker.clone())
            .and_modify(|seat| seat.in_hand += 1);
        let key = receipt.key.clone();
        self.touch(&key).hand = Some(Hand {
            worker: worker.clone(),
            receipt,
            kept: None,
            is_started: false,
        });
    }

    /// Applies a settlement. One that `is_repeated` may name a delivery of another host.
    pub(super) fn settle(
        &mut self,
        link: &Link,
        receipt: Receipt,
        outcome: Outcome,
        is_repeated: bool,
    ) {
        if let Some(stream) = self.stream_mut(link) {
            stream.received += 1;
            if planted!(ConfirmBeforeCommit) {
                stream.confirmed = stream.received;
            }
        }
        let is_in_hand = self.is_in_hand(&receipt);
        let checked =
            self.check_receipt(link, &receipt)
                .and_then(|()| match is_in_hand || is_repeated {
                    true => Ok(()),
                    false if receipt.last_offset < self.state.next_offset(&receipt.key) => {
                        Err(Stale::Done)
                    }
                    false => Err(Stale::NotDelivered),
                });
        if let Err(why) = checked {
            return self.refuse(link, &receipt, why);
        }

        self.end_delivery(&receipt, outcome == Outcome::Done);
        self.touch(&receipt.key).is_suspect = false;
        if !matches!(outcome, Outcome::Unavailable { .. }) {
            self.note_available(link, &receipt.key);
        }
        match outcome {
            Outcome::Done => {}
            // The event at fault is found by delivering each of them alone.
            Outcome::Failed { .. } if receipt.first_offset < receipt.last_offset => {
                self.touch(&receipt.key).alone_to = receipt.last_offset + 1;
            }
            Outcome::Failed {
                park,
                delay_ms,
                reason,
            } => self.note_failure(&receipt, park, delay_ms, reason),
            Outcome::Unavailable { delay_ms, reason } => {
                // This also follows a refused acknowledgement, which counts for a single event only.
                if self.state.policy.on_rejected != OnRejected::Done
                    && receipt.first_offset < receipt.last_offset
                {
                    self.touch(&receipt.key).alone_to = receipt.last_offset + 1;
                }
                self.note_unavailable(link, &receipt, delay_ms, reason);
            }
        }
        self.review(&receipt.key);
    }

    /// Ends a delivery, whether this host knows of it or not. Unless it `is_done`, its events are
    /// due again.
    fn end_delivery(&mut self, receipt: &Receipt, is_done: bool) {
        let (read_to, offset) = (self.read_to, receipt.first_offset);
        // A parked event can be discarded or acknowledged while its replay is in hand.
        let is_wanted = self
            .state
            .parked_at(offset)
            .is_some_and(|parked| parked.replaying);
        let lane = self.touch(&receipt.key);
        let hand = lane.hand.take_if(|hand| hand.receipt == *receipt);
        let worker = hand.as_ref().map(|hand| hand.worker.clone());
        if receipt.replay && !is_wanted {
            self.replays.remove(&offset);
            self.admit_replays();
        } else if receipt.replay {
            let stage = match is_done {
                true => ReplayStage::Settled(Replayed {
                    offset,
                    failure: None,
                }),
                false => ReplayStage::Unread,
            };
            self.replays.insert(
                offset,
                Replay {
                    key: receipt.key.clone(),
                    stage,
                },
            );
        } else {
            let freed = lane.skip_to(
                if is_done {
                    receipt.last_offset + 1
                } else {
                    offset
                },
                read_to,
            );
            self.window.bytes -= freed + hand.map_or(0, |hand| lane.take_back(hand, read_to));
        }
        if let Some(seat) = worker.and_then(|worker| self.seats.get_mut(&worker)) {
            seat.in_hand -= 1;
        }
    }

    fn note_failure(
        &mut self,
        receipt: &Receipt,
        park: bool,
        delay_ms: Option<u64>,
        reason: String,
    ) {
        let (offset, read_to) = (receipt.first_offset, self.read_to);
        let failure = Failure {
            attempt: receipt.attempt,
            park,
            delay_ms,
            reason,
        };
        if receipt.replay {
            let stage = ReplayStage::Settled(Replayed {
                offset,
                failure: Some(failure),
            });
            self.replays.insert(
                offset,
                Replay {
                    key: receipt.key.clone(),
                    stage,
                },
            );
        } else if let lane = self.touch(&receipt.key)
            && lane.position(read_to) == offset
        {
            lane.failure = Some((offset, failure));
        }
    }

    /// Returns the next message for a worker, if there is anything to tell or to deliver.
    pub(in crate::groups) fn next_page(
        &mut self,
        link: &Link,
    ) -> Result<Option<WorkPage>, ApiError> {
        let epoch = self
            .state
            .shares
            .workers
            .get(&link.worker)
            .map(|worker| worker.epoch);
        let (rests, credit_max) = (self.now_ms, self.state.policy.max_in_flight);
        let loss = v1::GroupLoss {
            offsets: self.loss.offsets.max(self.state.lost_offsets()),
            ..self.loss
        };
        let seat = self.seat_of(link)?;
        let (Some(stream), Stage::Member, Some(epoch)) = (&mut seat.stream, seat.stage, epoch)
        else {
            return Ok(None);
        };
        // The policy may have been updated.
        stream.credit = stream.asked_credit.min(credit_max) as usize;
        let mut page = WorkPage::default();
        if !std::mem::replace(&mut stream.is_greeted, true) {
            let credit = u32::try_from(stream.credit).expect("it came from a u32");
            page.head.attached = Some(v1::Attached {
                epoch,
                lease: Some(duration_to_proto(seat.lease_ms)),
                credit,
            });
        }
        if std::mem::replace(&mut stream.told, stream.confirmed) < stream.confirmed {
            page.head.confirmed = stream.confirmed;
        }
        let told = std::mem::replace(&mut stream.told_loss, loss);
        if loss.offsets > told.offsets || loss.parked_events > told.parked_events {
            page.head.loss = Some(loss);
        }
        let told_now = stream.refused.len().min(limits::WORKER_CREDIT_MAX as usize);
        page.head.refused = stream.refused.drain(..told_now).collect();

        // A worker has to remember what is not confirmed, so that is limited too.
        let unconfirmed = stream.received - stream.confirmed;
        let is_open = seat.rests_until_ms <= rests && unconfirmed < limits::UNCONFIRMED_MAX as u64;
        let mut credit = if is_open {
            stream.credit.saturating_sub(seat.in_hand)
        } else {
            0
        };
        let announces_starts = stream.announces_starts;
        while credit > 0 && page.deliveries_bytes() < limits::READ_MESSAGE_BYTES_TARGET {
            let Some(key) = self.seat_of(link)?.ready.pop_front() else {
                break;
            };
            if self.deliver(link, key, announces_starts, &mut page) {
                credit -= 1;
                self.seat_of(link)?.in_hand += 1;
            }
        }
        Ok((page != WorkPage::default()).then_some(page))
    }

    /// Adds the next delivery of `key` to `page`. Returns whether there was one.
    fn deliver(
        &mut self,
        link: &Link,
        key: Key,
        announces_starts: bool,
        page: &mut WorkPage,
    ) -> bool {
        // The lane still counts as queued, so the review only brings it up to date.
        self.review(&key);
        let Some(lane) = self.lanes.get_mut(&key) else {
            return false;
        };
        lane.is_ready = false;
        let (share, listed) = (&self.state.shares.list[lane.share], self.state.key(&key));
        let is_stopped = self.state.paused.is_some() || listed.is_some_and(|listed| listed.held);
        if is_stopped
            || share.draining
            || self.state.shares.retained.contains_key(&key)
            || lane.hand.is_some()
            || share.owner.as_ref() != Some(&link.worker)
        {
            return false;
        }

        let mut events: Vec<(u64, Events)> = Vec::new();
        let replay = self
            .replays
            .iter_mut()
            .find(|(_, it)| it.key == key && matches!(it.stage, ReplayStage::Read(_)));
        let (is_replay, before) = (replay.is_some(), lane.bytes);
        let mut attempts = 0;
        if let Some((offset, replay)) = replay {
            if let ReplayStage::Read(event) =
                std::mem::replace(&mut replay.stage, ReplayStage::Delivered)
            {
                events.push((*offset, event));
            }
            attempts = self
                .state
                .parked_at(*offset)
                .map_or(0, |parked| parked.attempts);
        } else if lane.has_next() {
            let position = lane.position(self.read_to);
            attempts = listed
                .filter(|listed| listed.next_offset == position)
                .map_or(0, |listed| listed.attempts);
            if planted!(AttemptsForgotten) && lane.alone_to == 0 && attempts > 1 {
                (attempts, lane.alone_to) = (0, position + 1);
            }
            let is_alone = attempts > 0 || position < lane.alone_to;
            let count = if is_alone {
                1
            } else {
                self.state.policy.key_batch as usize
            };
            while events.len() < count
                && before - lane.bytes < limits::READ_MESSAGE_BYTES_TARGET
                && let Some(queued) = lane.pop()
            {
                events.push((queued.offset, queued.event));
            }
        }
        self.window.bytes -= before - lane.bytes;
        let (Some(first), Some(last)) = (events.first(), events.last()) else {
            return false;
        };

        let receipt = Receipt {
            key: key.clone(),
            first_offset: first.0,
            last_offset: last.0,
            fence: share.fence,
            attempt: attempts.saturating_add(1),
            replay: is_replay,
        };
        page.add_delivery(
            &receipt_to_proto(&receipt),
            events.iter().map(|(_, event)| event),
            lane.is_suspect && announces_starts,
        );
        let kept = events
            .pop()
            .filter(|(_, event)| events.is_empty() && is_small(event));
        lane.hand = Some(Hand {
            worker: link.worker.clone(),
            receipt,
            kept: kept.map(|(_, event)| event),
            is_started: !announces_starts,
        });
        if let Some(offset) = lane.lacks() {
            self.hungry.insert((offset, key));
        }
        true
    }
}
