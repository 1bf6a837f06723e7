//! The workers of a group as their host sees them: attaching, stopping, leaving, and leases.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use huntlog_machine::groups::{Key, Worker};
use huntlog_machine::limits::SHARES;
use huntlog_proto::v1;
use tokio::sync::Notify;

use super::Dispatcher;
use crate::answers::{ApiError, Resource};
use crate::wire::{Attach, Receipt, WorkerMessage};

/// A worker's stream, as a dispatcher knows it.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(super) worker: Arc<str>,
    nonce: u64,
    number: u64,
    /// Notified when the stream may have something to send, or has to end.
    pub(crate) wake: Arc<Notify>,
}

/// The step that a worker's membership is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The worker is to be added to the state, by the ride that knows it under this number.
    Joining(u64),
    Member,
    /// The worker is to be removed from the state, because it asked or because its lease ended.
    Leaving {
        asked: bool,
    },
}

pub(super) struct Seat {
    pub(super) nonce: u64,
    pub(super) stage: Stage,
    pub(super) lease_ms: u64,
    silent_ms: u64,
    /// The highest number of a renewal.
    alive: u64,
    pub(super) stream: Option<Stream>,
    pub(super) in_hand: usize,
    /// The lanes that have something to deliver.
    pub(super) ready: VecDeque<Key>,
    /// Whether the worker starts no further handler.
    pub(super) is_stopping: bool,
    /// The log time until which the worker gets nothing, because its handlers are unavailable.
    pub(super) rests_until_ms: u64,
    /// The keys that have become unavailable since a handler last came to a result, and the rests.
    pub(super) unavailable_keys: u32,
    pub(super) rests: u32,
}

/// The state of a worker's current stream.
pub(super) struct Stream {
    pub(super) number: u64,
    wake: Arc<Notify>,
    /// The credit that the worker has asked for, and the part of it that the policy allows.
    pub(super) asked_credit: u32,
    pub(super) credit: usize,
    pub(super) announces_starts: bool,
    pub(super) is_greeted: bool,
    /// Whether the worker has sent a second message. Until then, its `Attach` could be an old one
    /// that was delayed, and does not prove what it has in hand.
    pub(super) is_proven: bool,
    /// The numbers of settlements that were received, that are in the log, and that the worker
    /// knows to be there.
    pub(super) received: u64,
    pub(super) confirmed: u64,
    pub(super) told: u64,
    pub(super) refused: Vec<v1::VoidReceipt>,
    pub(super) told_loss: v1::GroupLoss,
}

impl Seat {
    /// Creates the seat of a worker that has not attached to this host. It gets a whole lease.
    pub(super) fn of(worker: &Worker) -> Self {
        Self {
            nonce: worker.nonce,
            stage: Stage::Member,
            lease_ms: worker.lease_ms.into(),
            silent_ms: 0,
            alive: 0,
            stream: None,
            in_hand: 0,
            ready: VecDeque::new(),
            is_stopping: false,
            rests_until_ms: 0,
            unavailable_keys: 0,
            rests: 0,
        }
    }

    pub(super) fn is_working(&self) -> bool {
        self.stage == Stage::Member && self.stream.is_some() && !self.is_stopping
    }

    /// Whether the host knows all that the worker has in hand.
    pub(super) fn is_proven(&self) -> bool {
        self.stage == Stage::Member && self.stream.as_ref().is_some_and(|it| it.is_proven)
    }

    /// Whether the worker could take a delivery, and there is none.
    pub(super) fn is_starving(&self) -> bool {
        self.ready.is_empty()
            && !self.is_stopping
            && self
                .stream
                .as_ref()
                .is_some_and(|it| self.in_hand < it.credit)
    }

    pub(super) fn wake(&self) {
        if let Some(stream) = &self.stream {
            stream.wake.notify_one();
        }
    }
}

impl Dispatcher {
    /// Attaches a worker's stream, in place of any earlier one. `first` is the rest of the stream's
    /// first message.
    pub(in crate::groups) fn attach(
        &mut self,
        attach: Attach,
        first: WorkerMessage,
    ) -> Result<Link, ApiError> {
        let alive = first.alive;
        self.links += 1;
        let link = Link {
            worker: attach.worker.as_str().into(),
            nonce: attach.nonce,
            number: self.links,
            wake: Arc::default(),
        };
        self.take_seat(&link, attach.epoch, alive)?;
        let seat = self
            .seats
            .get_mut(&link.worker)
            .expect("it has just been taken");
        seat.wake();
        (seat.alive, seat.silent_ms) = (alive, 0);
        seat.stream = Some(Stream {
            number: link.number,
            wake: link.wake.clone(),
            asked_credit: attach.credit,
            credit: attach.credit.min(self.state.policy.max_in_flight) as usize,
            announces_starts: attach.announces_starts,
            is_greeted: false,
            is_proven: false,
            received: 0,
            confirmed: 0,
            told: 0,
            refused: Vec::new(),
            told_loss: v1::GroupLoss::default(),
        });

        // The worker's word replaces the host's memory, which a new host does not have.
        for (receipt, outcome) in first.settlements {
            self.settle(&link, receipt, outcome, true);
        }
        let mut claimed = HashSet::new();
        for receipt in attach
            .in_hand
            .into_iter()
            .filter(|_| !planted!(InHandIgnored))
        {
            match self.check_receipt(&link, &receipt) {
                Ok(()) => {
                    claimed.insert(receipt.key.clone());
                    self.restore_hand(&link.worker, receipt.clone());
                    if !attach.announces_starts {
                        self.note_start(&link, &receipt);
                    }
                }
                Err(why) => self.refuse(&link, &receipt, why),
            }
        }
        // The other deliveries were lost on their way to the worker.
        self.take_hands(
            &link.worker,
            |hand| !claimed.contains(&hand.receipt.key),
            None,
        );
        self.note_starts(&link, &first.started, first.stopping);
        self.review_all();
        Ok(link)
    }

    /// Notes the handlers that have started. If the worker `is_stopping`, no other ever will.
    fn note_starts(&mut self, link: &Link, started: &[Receipt], is_stopping: bool) {
        started.iter().for_each(|it| self.note_start(link, it));
        if let Some(seat) = self.seats.get_mut(&link.worker).filter(|_| is_stopping) {
            seat.is_stopping = true;
            self.take_hands(&link.worker, |hand| !hand.is_started, None);
            self.review_all();
        }
    }

    /// Finds or makes the seat for a new stream.
    fn take_seat(&mut self, link: &Link, epoch: u64, alive: u64) -> Result<(), ApiError> {
        match self.seats.get(&link.worker) {
            Some(seat) if seat.nonce == link.nonce && alive <= seat.alive => {
                return Err(ApiError::WorkerDetached);
            }
            Some(seat)
                if seat.nonce == link.nonce && !matches!(seat.stage, Stage::Leaving { .. }) =>
            {
                return Ok(());
            }
            Some(seat) if seat.nonce != link.nonce && epoch != 0 => return Err(self.fenced(link)),
            None if self.seats.len() >= SHARES => {
                return Err(ApiError::TooMuch {
                    resource: Resource::GroupWorkers,
                });
            }
            _ => {}
        }
        self.take_hands(
            &link.worker,
            |_| true,
            Some("another process has taken the worker's name"),
        );
        let worker = Worker {
            nonce: link.nonce,
            epoch: 0,
            lease_ms: self.state.policy.lease_ms,
        };
        let seat = Seat {
            stage: Stage::Joining(link.number),
            ..Seat::of(&worker)
        };
        self.seats
            .insert(link.worker.clone(), seat)
            .inspect(Seat::wake);
        Ok(())
    }

    fn fenced(&self, link: &Link) -> ApiError {
        ApiError::WorkerFenced {
            group: self.state.name.to_string(),
            worker: link.worker.to_string(),
        }
    }

    /// Returns the seat of `link`, or the reason why the stream has to end.
    pub(super) fn seat_of(&mut self, link: &Link) -> Result<&mut Seat, ApiError> {
        let seat = self
            .seats
            .get(&link.worker)
            .ok_or(ApiError::WorkerDetached)?;
        if seat.nonce != link.nonce {
            return Err(self.fenced(link));
        }
        let is_current = |seat: &&mut Seat| {
            seat.stream
                .as_ref()
                .is_some_and(|it| it.number == link.number)
        };
        self.seats
            .get_mut(&link.worker)
            .filter(is_current)
            .ok_or(ApiError::WorkerDetached)
    }

    /// Forgets a stream that has ended. The worker keeps what it has until its lease ends.
    pub(in crate::groups) fn detach(&mut self, link: &Link) {
        if let Ok(seat) = self.seat_of(link) {
            seat.stream = None;
        }
    }

    /// Takes in a worker's later message.
    pub(in crate::groups) fn receive(
        &mut self,
        link: &Link,
        message: WorkerMessage,
    ) -> Result<(), ApiError> {
        let seat = self.seat_of(link)?;
        (seat.alive, seat.silent_ms) = (seat.alive.max(message.alive), 0);
        if let Some(stream) = &mut seat.stream {
            stream.is_proven = true;
        }
        for (receipt, outcome) in message.settlements {
            self.settle(link, receipt, outcome, false);
        }
        self.note_starts(link, &message.started, message.stopping);
        if message.leave {
            self.seat_of(link)?.stage = Stage::Leaving { asked: true };
            self.take_hands(&link.worker, |_| true, None);
        }
        Ok(())
    }

    /// Whether the worker of `link` is no longer in the group.
    pub(in crate::groups) fn has_left(&self, link: &Link) -> bool {
        !self.seats.contains_key(&link.worker)
    }

    /// Counts `elapsed_ms` against every lease, and ends those that are over. The host waits a
    /// quarter and a second longer than the worker, whose clock may run slower.
    pub(in crate::groups) fn elapse(&mut self, elapsed_ms: u64) -> Vec<Arc<str>> {
        let mut ended = Vec::new();
        for (name, seat) in &mut self.seats {
            seat.silent_ms += elapsed_ms;
            if seat.stage == Stage::Member
                && seat.silent_ms > seat.lease_ms + seat.lease_ms / 4 + 1_000
            {
                seat.wake();
                (seat.stage, seat.stream) = (Stage::Leaving { asked: false }, None);
                ended.push(name.clone());
            } else if !seat.ready.is_empty() {
                // Its rest may be over.
                seat.wake();
            }
        }
        for name in &ended {
            self.take_hands(name, |_| true, Some("the worker's lease has ended"));
        }
        ended
    }
}
