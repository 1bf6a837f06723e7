//! The workers of a group as their coordinator sees them: attaching, stopping, leaving, and leases.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use huntlog_machine::groups::{Key, Worker};
use huntlog_machine::limits::SHARDS;
use huntlog_proto::v1;
use tokio::sync::Notify;

use super::Dispatcher;
use crate::errors::{ApiError, Resource};
use crate::wire::{Attach, Receipt, WorkerMessage};

/// Identifies one stream of a worker in calls to the dispatcher.
#[derive(Debug, Clone)]
pub(crate) struct StreamHandle {
    pub(super) worker: Arc<str>,
    nonce: u64,
    number: u64,
    /// Notified when the stream may have something to send, or has to end.
    pub(crate) wake: Arc<Notify>,
}

/// The step that a worker's membership is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The worker is to be added to the state, by the commit that knows it under this number.
    Joining(u64),
    Member,
    /// The worker is to be removed from the state, because it asked or because its lease ended.
    Leaving {
        asked: bool,
    },
}

/// The coordinator's view of one worker. It outlives the worker's streams until the lease ends.
pub(super) struct WorkerState {
    pub(super) nonce: u64,
    pub(super) stage: Stage,
    pub(super) lease_ms: u64,
    silent_ms: u64,
    /// The highest number of a renewal.
    alive: u64,
    pub(super) stream: Option<StreamState>,
    pub(super) in_flight: usize,
    /// The ready list: its keys that have something to deliver.
    pub(super) ready: VecDeque<Key>,
    /// Whether the worker starts no further handler.
    pub(super) is_stopping: bool,
    /// The log time until which the worker gets nothing, because its handlers are unavailable.
    pub(super) backoff_until_ms: u64,
    /// The keys that have become unavailable since a handler last came to a result, and the
    /// backoffs since then.
    pub(super) unavailable_keys: u32,
    pub(super) backoffs: u32,
}

pub(super) struct StreamState {
    pub(super) number: u64,
    wake: Arc<Notify>,
    /// The credit that the worker has asked for, and the part of it that the policy allows.
    pub(super) asked_credit: u32,
    pub(super) credit: usize,
    pub(super) announces_starts: bool,
    pub(super) has_sent_attached: bool,
    /// Whether the worker has sent a second message. Until then, its `Attach` could be an old one
    /// that was delayed, and does not prove what it has in flight.
    pub(super) is_proven: bool,
    /// The numbers of settlements that were received, that are in the log, and that the worker
    /// knows to be there.
    pub(super) received: u64,
    pub(super) confirmed: u64,
    pub(super) sent: u64,
    pub(super) refused: Vec<v1::VoidReceipt>,
    pub(super) sent_loss: v1::GroupLoss,
}

impl WorkerState {
    /// Creates the state of a worker that has not attached to this coordinator. It gets a whole
    /// lease.
    pub(super) fn of(worker: &Worker) -> Self {
        Self {
            nonce: worker.nonce,
            stage: Stage::Member,
            lease_ms: worker.lease_ms.into(),
            silent_ms: 0,
            alive: 0,
            stream: None,
            in_flight: 0,
            ready: VecDeque::new(),
            is_stopping: false,
            backoff_until_ms: 0,
            unavailable_keys: 0,
            backoffs: 0,
        }
    }

    pub(super) fn is_working(&self) -> bool {
        self.stage == Stage::Member && self.stream.is_some() && !self.is_stopping
    }

    /// Whether the coordinator knows all that the worker has in flight.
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
                .is_some_and(|it| self.in_flight < it.credit)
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
    pub(in crate::consumer) fn attach(
        &mut self,
        attach: Attach,
        first: WorkerMessage,
    ) -> Result<StreamHandle, ApiError> {
        let alive = first.alive;
        self.streams_opened += 1;
        let handle = StreamHandle {
            worker: attach.worker.as_str().into(),
            nonce: attach.nonce,
            number: self.streams_opened,
            wake: Arc::default(),
        };
        self.admit_worker(&handle, attach.epoch, alive)?;
        let worker = self
            .workers
            .get_mut(&handle.worker)
            .expect("it has just been taken");
        worker.wake();
        (worker.alive, worker.silent_ms) = (alive, 0);
        worker.stream = Some(StreamState {
            number: handle.number,
            wake: handle.wake.clone(),
            asked_credit: attach.credit,
            credit: attach.credit.min(self.state.policy.max_in_flight) as usize,
            announces_starts: attach.announces_starts,
            has_sent_attached: false,
            is_proven: false,
            received: 0,
            confirmed: 0,
            sent: 0,
            refused: Vec::new(),
            sent_loss: v1::GroupLoss::default(),
        });

        // The worker's list replaces the coordinator's memory, which a new coordinator does not
        // have.
        for (receipt, outcome) in first.settlements {
            self.settle(&handle, receipt, outcome, true);
        }
        let mut claimed = HashSet::new();
        for receipt in attach
            .in_flight
            .into_iter()
            .filter(|_| !planted!(InHandIgnored))
        {
            match self.check_receipt(&handle, &receipt) {
                Ok(()) => {
                    claimed.insert(receipt.key.clone());
                    self.restore_delivery(&handle.worker, receipt.clone());
                    if !attach.announces_starts {
                        self.note_start(&handle, &receipt);
                    }
                }
                Err(why) => self.refuse(&handle, &receipt, why),
            }
        }
        // The other deliveries were lost on their way to the worker.
        self.take_back_deliveries(
            &handle.worker,
            |delivery| !claimed.contains(&delivery.receipt.key),
            None,
        );
        self.note_starts(&handle, &first.started, first.stopping);
        self.reschedule_all();
        Ok(handle)
    }

    /// Notes the handlers that have started. If the worker `is_stopping`, no other ever will.
    fn note_starts(&mut self, handle: &StreamHandle, started: &[Receipt], is_stopping: bool) {
        started.iter().for_each(|it| self.note_start(handle, it));
        if let Some(worker) = self.workers.get_mut(&handle.worker).filter(|_| is_stopping) {
            worker.is_stopping = true;
            self.take_back_deliveries(&handle.worker, |delivery| !delivery.is_started, None);
            self.reschedule_all();
        }
    }

    /// Finds or creates the worker's state for a new stream.
    fn admit_worker(
        &mut self,
        handle: &StreamHandle,
        epoch: u64,
        alive: u64,
    ) -> Result<(), ApiError> {
        match self.workers.get(&handle.worker) {
            Some(worker) if worker.nonce == handle.nonce && alive <= worker.alive => {
                return Err(ApiError::WorkerDetached);
            }
            Some(worker)
                if worker.nonce == handle.nonce
                    && !matches!(worker.stage, Stage::Leaving { .. }) =>
            {
                return Ok(());
            }
            Some(worker) if worker.nonce != handle.nonce && epoch != 0 => {
                return Err(self.fenced(handle));
            }
            None if self.workers.len() >= SHARDS => {
                return Err(ApiError::TooMuch {
                    resource: Resource::GroupWorkers,
                });
            }
            _ => {}
        }
        self.take_back_deliveries(
            &handle.worker,
            |_| true,
            Some("another process has taken the worker's name"),
        );
        let worker = Worker {
            nonce: handle.nonce,
            epoch: 0,
            lease_ms: self.state.policy.lease_ms,
        };
        let worker = WorkerState {
            stage: Stage::Joining(handle.number),
            ..WorkerState::of(&worker)
        };
        self.workers
            .insert(handle.worker.clone(), worker)
            .inspect(WorkerState::wake);
        Ok(())
    }

    fn fenced(&self, handle: &StreamHandle) -> ApiError {
        ApiError::WorkerFenced {
            group: self.state.name.to_string(),
            worker: handle.worker.to_string(),
        }
    }

    /// Returns the worker of `handle`, or the reason why the stream has to end.
    pub(super) fn worker_of(
        &mut self,
        handle: &StreamHandle,
    ) -> Result<&mut WorkerState, ApiError> {
        let worker = self
            .workers
            .get(&handle.worker)
            .ok_or(ApiError::WorkerDetached)?;
        if worker.nonce != handle.nonce {
            return Err(self.fenced(handle));
        }
        let is_current = |worker: &&mut WorkerState| {
            worker
                .stream
                .as_ref()
                .is_some_and(|it| it.number == handle.number)
        };
        self.workers
            .get_mut(&handle.worker)
            .filter(is_current)
            .ok_or(ApiError::WorkerDetached)
    }

    /// Forgets a stream that has ended. The worker keeps what it has until its lease ends.
    pub(in crate::consumer) fn detach(&mut self, handle: &StreamHandle) {
        if let Ok(worker) = self.worker_of(handle) {
            worker.stream = None;
        }
    }

    pub(in crate::consumer) fn receive(
        &mut self,
        handle: &StreamHandle,
        message: WorkerMessage,
    ) -> Result<(), ApiError> {
        let worker = self.worker_of(handle)?;
        (worker.alive, worker.silent_ms) = (worker.alive.max(message.alive), 0);
        if let Some(stream) = &mut worker.stream {
            stream.is_proven = true;
        }
        for (receipt, outcome) in message.settlements {
            self.settle(handle, receipt, outcome, false);
        }
        self.note_starts(handle, &message.started, message.stopping);
        if message.leave {
            self.worker_of(handle)?.stage = Stage::Leaving { asked: true };
            self.take_back_deliveries(&handle.worker, |_| true, None);
        }
        Ok(())
    }

    /// Whether the worker of `handle` is no longer in the group.
    pub(in crate::consumer) fn has_left(&self, handle: &StreamHandle) -> bool {
        !self.workers.contains_key(&handle.worker)
    }

    /// Counts `elapsed_ms` against every lease, and ends those that are over. The coordinator waits
    /// a quarter and a second longer than the worker, whose clock may run slower.
    pub(in crate::consumer) fn elapse(&mut self, elapsed_ms: u64) -> Vec<Arc<str>> {
        let mut ended = Vec::new();
        for (name, worker) in &mut self.workers {
            worker.silent_ms += elapsed_ms;
            if worker.stage == Stage::Member
                && worker.silent_ms > worker.lease_ms + worker.lease_ms / 4 + 1_000
            {
                worker.wake();
                (worker.stage, worker.stream) = (Stage::Leaving { asked: false }, None);
                ended.push(name.clone());
            } else if !worker.ready.is_empty() {
                // Its backoff may be over.
                worker.wake();
            }
        }
        for name in &ended {
            self.take_back_deliveries(name, |_| true, Some("the worker's lease has ended"));
        }
        ended
    }
}
