//! Deliveries: how they are handed to a worker, restored after a failover, settled and taken back.

use std::sync::Arc;

use huntlog_machine::groups::{Failure, Key, KeyState, OnRejected, Parked, Replayed, Stale};
use huntlog_proto::encoded::{Events, WorkPage};
use huntlog_proto::v1;

use super::key_queue::{InFlightDelivery, is_small};
use super::workers::{Stage, StreamHandle, StreamState};
use super::{Dispatcher, Replay, ReplayStage};
use crate::errors::ApiError;
use crate::limits;
use crate::wire::{Outcome, Receipt, duration_to_proto, receipt_to_proto, stale_name};

impl Dispatcher {
    /// Takes deliveries back from a worker. With a `reason`, the worker has died, and each delivery
    /// whose handler had started counts as a failed attempt.
    pub(super) fn take_back_deliveries(
        &mut self,
        worker: &str,
        is_taken: impl Fn(&InFlightDelivery) -> bool,
        reason: Option<&str>,
    ) {
        let deliveries = self
            .queues
            .values()
            .filter_map(|queue| queue.in_flight.as_ref());
        let deliveries =
            deliveries.filter(|delivery| *delivery.worker == *worker && is_taken(delivery));
        let mut taken = Vec::from_iter(
            deliveries.map(|delivery| (delivery.receipt.clone(), delivery.is_started)),
        );
        taken.sort_unstable_by_key(|(receipt, _)| receipt.first_offset);
        for (receipt, is_started) in taken {
            self.end_delivery(&receipt, false);
            self.mark_dirty(&receipt.key).is_suspect |= reason.is_some();
            if let Some(reason) = reason.filter(|_| is_started) {
                self.note_failure(&receipt, false, None, reason.to_owned());
            }
            self.reschedule(&receipt.key);
        }
    }

    pub(super) fn note_start(&mut self, handle: &StreamHandle, receipt: &Receipt) {
        let queue = self.queues.get_mut(&receipt.key);
        if let Some(delivery) = queue.and_then(|queue| queue.in_flight.as_mut()) {
            delivery.is_started |= delivery.receipt == *receipt && delivery.worker == handle.worker;
        }
    }

    /// Checks that the worker of `handle` has the receipt's key under the receipt's fence (I19).
    pub(super) fn check_receipt(
        &self,
        handle: &StreamHandle,
        receipt: &Receipt,
    ) -> Result<(), Stale> {
        let (owner, fence) = self.state.shards.grant_of(&receipt.key);
        let is_member = self
            .workers
            .get(&handle.worker)
            .is_some_and(|worker| worker.stage == Stage::Member);
        if !is_member || owner != Some(&handle.worker) || receipt.fence < fence {
            return Err(Stale::Fenced);
        }
        let is_replaying = |parked: &Parked| parked.replaying && parked.key == receipt.key;
        if receipt.replay
            && !self
                .state
                .parked_at(receipt.first_offset)
                .is_some_and(is_replaying)
            && !self.is_in_flight(receipt)
        {
            return Err(Stale::Done);
        }
        let has_room =
            self.queues.len() < self.keys_hard_max || self.queues.contains_key(&receipt.key);
        match receipt.fence == fence && receipt.last_offset < self.end_offset && has_room {
            true => Ok(()),
            false => Err(Stale::NotDelivered),
        }
    }

    fn is_in_flight(&self, receipt: &Receipt) -> bool {
        let delivery = self
            .queues
            .get(&receipt.key)
            .and_then(|queue| queue.in_flight.as_ref());
        delivery.is_some_and(|delivery| delivery.receipt == *receipt)
    }

    fn stream_mut(&mut self, handle: &StreamHandle) -> Option<&mut StreamState> {
        self.workers.get_mut(&handle.worker)?.stream.as_mut()
    }

    pub(super) fn refuse(&mut self, handle: &StreamHandle, receipt: &Receipt, why: Stale) {
        let stream = self.stream_mut(handle);
        if let Some(stream) = stream.filter(|it| it.refused.len() < limits::SETTLEMENTS_MAX) {
            let (receipt, why) = (Some(receipt_to_proto(receipt)), stale_name(why).to_owned());
            stream.refused.push(v1::VoidReceipt { receipt, why });
        }
    }

    /// Records that a worker has a delivery, which another coordinator may have made.
    pub(super) fn restore_delivery(&mut self, worker: &Arc<str>, receipt: Receipt) {
        let read_to = self.read_to;
        let queue = self.mark_dirty(&receipt.key);
        match queue
            .in_flight
            .as_ref()
            .map(|delivery| delivery.receipt.clone())
        {
            Some(known) if known == receipt => return,
            Some(known) => self.end_delivery(&known, false),
            None => {}
        }
        if receipt.replay {
            self.set_replay(&receipt, ReplayStage::Delivered);
        } else {
            self.window.bytes -= self
                .mark_dirty(&receipt.key)
                .skip_to(receipt.first_offset, read_to);
        }
        self.workers
            .entry(worker.clone())
            .and_modify(|worker| worker.in_flight += 1);
        let key = receipt.key.clone();
        self.mark_dirty(&key).in_flight = Some(InFlightDelivery {
            worker: worker.clone(),
            receipt,
            kept: None,
            is_started: false,
        });
    }

    /// Applies a settlement. One that `is_repeated` may name a delivery of another coordinator.
    pub(super) fn settle(
        &mut self,
        handle: &StreamHandle,
        receipt: Receipt,
        outcome: Outcome,
        is_repeated: bool,
    ) {
        if let Some(stream) = self.stream_mut(handle) {
            stream.received += 1;
            if planted!(ConfirmBeforeCommit) {
                stream.confirmed = stream.received;
            }
        }
        let is_in_flight = self.is_in_flight(&receipt);
        let checked =
            self.check_receipt(handle, &receipt)
                .and_then(|()| match is_in_flight || is_repeated {
                    true => Ok(()),
                    false if receipt.last_offset < self.state.next_offset(&receipt.key) => {
                        Err(Stale::Done)
                    }
                    false => Err(Stale::NotDelivered),
                });
        if let Err(why) = checked {
            return self.refuse(handle, &receipt, why);
        }

        self.end_delivery(&receipt, outcome == Outcome::Done);
        self.mark_dirty(&receipt.key).is_suspect = false;
        if !matches!(outcome, Outcome::Unavailable { .. }) {
            self.note_available(handle, &receipt.key);
        }
        match outcome {
            Outcome::Done => {}
            // The event at fault is found by delivering each of them alone.
            Outcome::Failed { .. } if receipt.first_offset < receipt.last_offset => {
                self.mark_dirty(&receipt.key).alone_to = receipt.last_offset + 1;
            }
            Outcome::Failed {
                park,
                delay_ms,
                reason,
            } => self.note_failure(&receipt, park, delay_ms, reason),
            Outcome::Unavailable { delay_ms, reason } => {
                // This also follows a refused acknowledgement, which counts for a single event
                // only.
                if self.state.policy.on_rejected != OnRejected::Done
                    && receipt.first_offset < receipt.last_offset
                {
                    self.mark_dirty(&receipt.key).alone_to = receipt.last_offset + 1;
                }
                self.note_unavailable(handle, &receipt, delay_ms, reason);
            }
        }
        self.reschedule(&receipt.key);
    }

    /// Ends a delivery, whether this coordinator knows of it or not. Unless it `is_done`, its
    /// events are due again.
    fn end_delivery(&mut self, receipt: &Receipt, is_done: bool) {
        let (read_to, offset) = (self.read_to, receipt.first_offset);
        // A parked event can be discarded or acknowledged while its replay is in flight.
        let is_wanted = self
            .state
            .parked_at(offset)
            .is_some_and(|parked| parked.replaying);
        let queue = self.mark_dirty(&receipt.key);
        let delivery = queue
            .in_flight
            .take_if(|delivery| delivery.receipt == *receipt);
        let worker = delivery.as_ref().map(|delivery| delivery.worker.clone());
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
            self.set_replay(receipt, stage);
        } else {
            let freed = queue.skip_to(
                if is_done {
                    receipt.last_offset + 1
                } else {
                    offset
                },
                read_to,
            );
            self.window.bytes -=
                freed + delivery.map_or(0, |delivery| queue.take_back(delivery, read_to));
        }
        if let Some(worker) = worker.and_then(|worker| self.workers.get_mut(&worker)) {
            worker.in_flight -= 1;
        }
    }

    fn set_replay(&mut self, receipt: &Receipt, stage: ReplayStage) {
        let key = receipt.key.clone();
        self.replays
            .insert(receipt.first_offset, Replay { key, stage });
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
            self.set_replay(receipt, stage);
        } else if let queue = self.mark_dirty(&receipt.key)
            && queue.position(read_to) == offset
        {
            queue.failure = Some((offset, failure));
        }
    }

    /// Returns the next message for a worker, if there is anything to tell or to deliver.
    pub(in crate::consumer) fn next_page(
        &mut self,
        handle: &StreamHandle,
    ) -> Result<Option<WorkPage>, ApiError> {
        let epoch = self
            .state
            .shards
            .workers
            .get(&handle.worker)
            .map(|worker| worker.epoch);
        let (now_ms, credit_max) = (self.now_ms, self.state.policy.max_in_flight);
        let loss = v1::GroupLoss {
            offsets: self.loss.offsets.max(self.state.lost_offsets()),
            ..self.loss
        };
        let worker = self.worker_of(handle)?;
        let (Some(stream), Stage::Member, Some(epoch)) = (&mut worker.stream, worker.stage, epoch)
        else {
            return Ok(None);
        };
        // The policy may have been updated.
        stream.credit = stream.asked_credit.min(credit_max) as usize;
        let mut page = WorkPage::default();
        if !std::mem::replace(&mut stream.has_sent_attached, true) {
            let credit = u32::try_from(stream.credit).expect("it came from a u32");
            page.head.attached = Some(v1::Attached {
                epoch,
                lease: Some(duration_to_proto(worker.lease_ms)),
                credit,
            });
        }
        if std::mem::replace(&mut stream.sent, stream.confirmed) < stream.confirmed {
            page.head.confirmed = stream.confirmed;
        }
        let sent = std::mem::replace(&mut stream.sent_loss, loss);
        if loss.offsets > sent.offsets || loss.parked_events > sent.parked_events {
            page.head.loss = Some(loss);
        }
        let count = stream.refused.len().min(limits::WORKER_CREDIT_MAX as usize);
        page.head.refused = stream.refused.drain(..count).collect();

        // A worker has to remember what is not confirmed, so that is limited too.
        let unconfirmed = stream.received - stream.confirmed;
        let is_open =
            worker.backoff_until_ms <= now_ms && unconfirmed < threshold!(UNCONFIRMED_MAX) as u64;
        crossed!(UNCONFIRMED_MAX if !is_open && worker.backoff_until_ms <= now_ms);
        let mut credit = if is_open {
            stream.credit.saturating_sub(worker.in_flight)
        } else {
            0
        };
        let announces_starts = stream.announces_starts;
        while credit > 0 && page.deliveries_bytes() < threshold!(READ_MESSAGE_BYTES_TARGET) {
            let Some(key) = self.worker_of(handle)?.ready.pop_front() else {
                break;
            };
            if self.deliver(handle, key, announces_starts, &mut page) {
                credit -= 1;
                self.worker_of(handle)?.in_flight += 1;
            }
        }
        Ok((page != WorkPage::default()).then_some(page))
    }

    /// Adds the next delivery of `key` to `page`. Returns whether there was one.
    fn deliver(
        &mut self,
        handle: &StreamHandle,
        key: Key,
        announces_starts: bool,
        page: &mut WorkPage,
    ) -> bool {
        // The key still counts as ready, so this only brings its queue up to date.
        self.reschedule(&key);
        let Some(queue) = self.queues.get_mut(&key) else {
            return false;
        };
        queue.is_ready = false;
        let (shard, listed) = (&self.state.shards.list[queue.shard], self.state.key(&key));
        let is_stopped = self.state.paused.is_some() || listed.is_some_and(|listed| listed.held);
        // A retry adds nothing to the state, and frees its key if it succeeds.
        let has_room = self.has_room || listed.is_some_and(KeyState::is_troubled);
        if is_stopped
            || !has_room
            || shard.draining
            || self.state.shards.retained.contains_key(&key)
            || queue.in_flight.is_some()
            || shard.owner.as_ref() != Some(&handle.worker)
        {
            return false;
        }

        let mut events: Vec<(u64, Events)> = Vec::new();
        let replay = self
            .replays
            .iter_mut()
            .find(|(_, it)| it.key == key && matches!(it.stage, ReplayStage::Read(_)));
        let (is_replay, before) = (replay.is_some(), queue.bytes);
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
        } else if queue.has_next() {
            let position = queue.position(self.read_to);
            attempts = listed
                .filter(|listed| listed.next_offset == position)
                .map_or(0, |listed| listed.attempts);
            if planted!(AttemptsForgotten) && queue.alone_to == 0 && attempts > 1 {
                (attempts, queue.alone_to) = (0, position + 1);
            }
            let is_alone = attempts > 0 || position < queue.alone_to;
            let count = if is_alone {
                1
            } else {
                self.state.policy.key_batch as usize
            };
            while events.len() < count
                && before - queue.bytes < threshold!(READ_MESSAGE_BYTES_TARGET)
                && let Some(queued) = queue.pop()
            {
                events.push((queued.offset, queued.event));
            }
        }
        self.window.bytes -= before - queue.bytes;
        let (Some(first), Some(last)) = (events.first(), events.last()) else {
            return false;
        };

        let receipt = Receipt {
            key: key.clone(),
            first_offset: first.0,
            last_offset: last.0,
            fence: shard.fence,
            attempt: attempts.saturating_add(1),
            replay: is_replay,
        };
        page.add_delivery(
            &receipt_to_proto(&receipt),
            events.iter().map(|(_, event)| event),
            queue.is_suspect && announces_starts,
        );
        let kept = events
            .pop()
            .filter(|(_, event)| events.is_empty() && is_small(event));
        queue.in_flight = Some(InFlightDelivery {
            worker: handle.worker.clone(),
            receipt,
            kept: kept.map(|(_, event)| event),
            is_started: !announces_starts,
        });
        if let Some(offset) = queue.reread_from() {
            self.rereads.insert((offset, key));
        }
        true
    }
}
