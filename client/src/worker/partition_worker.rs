//! The task of a worker in one partition. It alone knows what the worker has in flight there.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use huntlog_proto::v1::{self, SettlementOutcome};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::effects::{EffectWriter, Fate, Handled, next_batch};
use super::handler::{Delivery, Done, HandlerError, NotDone, handle};
use super::starts::{Start, Starts};
use super::stream::WorkerStream;
use super::{Notice, Shared, Turn, Warning};
use crate::backoff::Backoff;
use crate::error::{CallError, Refusal};
use crate::limits;
use crate::status::{Handling, handling, is_transient, transport_refusal};

/// A delivery that is not settled yet.
struct InFlightDelivery {
    receipt: v1::Receipt,
    task: AbortHandle,
    /// The task holds this lock until its handler has been dropped.
    turn: Arc<Turn>,
    is_started: bool,
}

/// A delivery's number, and its handler's result; `None` if the handler was not started.
type Finished = (u64, Option<Result<Done, HandlerError>>);

pub(super) struct PartitionWorker {
    shared: Arc<Shared>,
    partition: u32,
    stream: Option<WorkerStream>,
    /// The time of the next attempt to attach.
    attach_at: Instant,
    backoff: Backoff,
    /// The time after which a stream that another node relays is replaced by a direct one.
    relay_timeout: Duration,
    /// The time at which the worker gives up: until it has attached once, and while it leaves.
    deadline: Option<Instant>,
    attempts: u32,
    epoch: u64,
    lease: Duration,
    /// The end of the lease, while there is one.
    lease_end: watch::Sender<Option<Instant>>,
    /// The last number given to a renewal or a delivery.
    numbers: u64,
    deliveries: BTreeMap<u64, InFlightDelivery>,
    /// The deliveries whose tasks are aborted, but may still be running on another thread.
    cancelled: Vec<InFlightDelivery>,
    handlers: JoinSet<Finished>,
    starts: Starts,
    /// The settlements that are not confirmed, oldest first, and how many of them are not sent.
    unconfirmed: VecDeque<(v1::Settlement, IsRefused)>,
    unsent: usize,
    writer: Arc<EffectWriter>,
    effects: VecDeque<Handled>,
    appends: JoinSet<Vec<(u64, Fate)>>,
    /// The loss that was last warned of, which each new stream repeats.
    loss: Option<v1::GroupLoss>,
    is_disconnected: bool,
    has_asked_to_leave: bool,
}

type IsRefused = bool;

impl PartitionWorker {
    pub(super) fn new(shared: Arc<Shared>, partition: u32) -> Self {
        let (client, now) = (&shared.client, Instant::now());
        let session = format!("group/{}/{}", shared.group, shared.name);
        Self {
            partition,
            stream: None,
            attach_at: now,
            backoff: client.cluster().backoff(),
            relay_timeout: Duration::ZERO,
            deadline: Some(now + client.timeout()),
            attempts: 0,
            epoch: 0,
            lease: limits::STREAM_SILENCE_MIN * 2,
            lease_end: watch::Sender::new(None),
            numbers: 0,
            deliveries: BTreeMap::new(),
            cancelled: Vec::new(),
            handlers: JoinSet::new(),
            unconfirmed: VecDeque::new(),
            unsent: 0,
            writer: Arc::new(EffectWriter::new(client.at(partition), session)),
            effects: VecDeque::new(),
            appends: JoinSet::new(),
            starts: Starts::new(),
            loss: None,
            is_disconnected: false,
            has_asked_to_leave: false,
            shared,
        }
    }

    /// Works until the worker has left the group, or is refused for good.
    pub(super) async fn run(mut self) -> Result<(), CallError> {
        let mut stopping = self.shared.stopping.subscribe();
        let mut leader_reports = self.shared.client.cluster().leader_reports();
        let mut timer = std::pin::pin!(sleep_until(Instant::now()));
        loop {
            let wake_at = self.attend_to_time()?;
            if self
                .deadline
                .is_some_and(|deadline| Instant::now() >= deadline)
                && self.is_leaving()
            {
                // The end of the lease does the rest.
                return Ok(());
            }
            // Setting a timer is dear, so one that is too early is left to fire.
            if wake_at < timer.deadline() || timer.is_elapsed() {
                timer.as_mut().reset(wake_at);
            }
            let (stream, cluster) = (self.stream.as_mut(), self.shared.client.cluster());
            let response = async { stream?.next(cluster, self.partition).await.transpose() };
            tokio::select! {
                biased;
                () = &mut timer => {}
                Some(finished) = self.handlers.join_next() => self.take_progress(None, finished.ok()).await,
                Some(start) = self.starts.received.recv() => self.take_progress(Some(start), None).await,
                Some(fates) = self.appends.join_next() => {
                    fates.into_iter().flatten().for_each(|(number, fate)| self.end_append(number, fate));
                }
                response = response, if self.attach_at <= Instant::now() => match response {
                    Some(Ok(response)) => self.take_response(response),
                    Some(Err(refusal)) => self.lose_line(refusal)?,
                    None if self.stream.is_none() => {}
                    None if self.has_asked_to_leave => return Ok(()),
                    None => self.lose_line(transport_refusal("the node closed the stream"))?,
                },
                _ = stopping.changed() => {}
                _ = leader_reports.changed() => {}
            }
            self.flush();
        }
    }

    /// Takes in the handlers that have started or ended.
    async fn take_progress(&mut self, mut start: Option<Start>, finished: Option<Finished>) {
        // Other handlers start and end at about this moment, and share a message.
        tokio::task::yield_now().await;
        let joined = std::iter::from_fn(|| self.handlers.try_join_next()).flatten();
        let finished = Vec::from_iter(finished.into_iter().chain(joined));
        while let Some(start) = start
            .take()
            .or_else(|| self.starts.received.try_recv().ok())
        {
            if let Some(in_flight) = self.deliveries.get_mut(&start.0) {
                in_flight.is_started = true;
                self.starts.add(start, self.numbers);
            }
        }
        for (number, result) in finished {
            self.end_handler(number, result);
        }
    }

    /// Whether the worker stops, and every delivery in flight has been announced as started.
    fn can_give_up_keys(&self) -> bool {
        *self.shared.stopping.borrow()
            && self
                .deliveries
                .values()
                .all(|in_flight| in_flight.is_started)
    }

    fn is_leaving(&self) -> bool {
        *self.shared.stopping.borrow() && self.deliveries.is_empty()
    }

    fn notify(&self, notice: Notice<'_>) {
        (self.shared.observer)(self.partition, notice);
    }

    fn warn(&self, warning: Warning<'_>) {
        (self.shared.warn)(self.partition, warning);
    }

    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Does what is due: ends the lease, replaces the stream, renews the lease. Returns the next
    /// moment at which something can be due.
    fn attend_to_time(&mut self) -> Result<Instant, CallError> {
        let now = Instant::now();
        let (cluster, is_pinned) = (
            self.shared.client.cluster(),
            self.shared.client.pin().is_some(),
        );
        let is_probing = (self.stream.as_ref())
            .is_some_and(|it| cluster.needs_probing(self.partition, &it.address, is_pinned));
        if self.lease_end.borrow().is_some_and(|end| end <= now) {
            self.lose_lease();
        }
        if self
            .stream
            .as_ref()
            .and_then(|stream| stream.given_up_at(self.lease))
            .is_some_and(|at| at <= now)
        {
            self.lose_line(transport_refusal("the node did not respond in time"))?;
        }
        if self.stream.as_ref().is_some_and(|stream| {
            stream.is_attached && stream.renewal_due(self.lease, is_probing) <= now
        }) {
            self.renew();
        }
        if self.stream.is_none() && self.attach_at <= now {
            self.attach();
        }
        let of_line = match &self.stream {
            Some(stream) => [
                stream.given_up_at(self.lease),
                stream
                    .is_attached
                    .then(|| stream.renewal_due(self.lease, is_probing)),
            ],
            None => [Some(self.attach_at), None],
        };
        let times = of_line.into_iter().chain([
            *self.lease_end.borrow(),
            self.deadline.filter(|it| *it > now),
        ]);
        Ok(times
            .flatten()
            .min()
            .unwrap_or(now + limits::RENEWAL_INTERVAL_MAX))
    }

    fn attach(&mut self) {
        let attach = v1::Attach {
            group: self.shared.group.clone(),
            partition: self.partition,
            worker: self.shared.name.clone(),
            nonce: self.shared.nonce.to_vec().into(),
            epoch: self.epoch,
            credit: self.shared.credit,
            in_hand: self
                .deliveries
                .values()
                .map(|in_flight| in_flight.receipt.clone())
                .collect(),
            announces_starts: true,
        };
        let started = self
            .deliveries
            .values()
            .filter(|in_flight| in_flight.is_started);
        let first = v1::WorkRequest {
            attach: Some(attach),
            settlements: self
                .unconfirmed
                .iter()
                .map(|(settlement, _)| settlement.clone())
                .collect(),
            started: started.map(|in_flight| in_flight.receipt.clone()).collect(),
            stopping: self.can_give_up_keys(),
            alive: self.next_number(),
            leave: false,
        };
        (self.unsent, self.has_asked_to_leave) = (0, false);
        self.attempts += 1;
        self.stream = Some(WorkerStream::open(
            self.shared.client.cluster(),
            self.partition,
            first,
        ));
    }

    /// Asks for a renewal of the lease. If the leader is known to be another node, attaches there.
    fn renew(&mut self) {
        let alive = self.next_number();
        let leader = self.shared.client.cluster().leader(self.partition);
        let Some(stream) = &mut self.stream else {
            return;
        };
        let is_relayed = leader.is_some_and(|leader| leader != stream.address);
        if is_relayed && stream.opened.elapsed() >= self.relay_timeout && !self.has_asked_to_leave {
            // Clients may be unable to reach the leader, so each attempt comes later.
            self.relay_timeout =
                (self.relay_timeout * 2).clamp(limits::RENEWAL_INTERVAL_MAX, limits::FOREIGN);
            self.stream = None;
            return;
        }
        if !is_relayed && stream.opened.elapsed() >= limits::WATCH_STABLE {
            self.relay_timeout = Duration::ZERO;
        }
        stream.send(v1::WorkRequest {
            alive,
            ..Default::default()
        });
    }

    fn lose_line(&mut self, refusal: Refusal) -> Result<(), CallError> {
        let Some(stream) = self.stream.take() else {
            return Ok(());
        };
        let (cluster, now) = (self.shared.client.cluster(), Instant::now());
        cluster.judge_failure(self.partition, &stream.address, &refusal);
        // A group that was created while a pool was being added can reach the pool a little later.
        let awaits_group = refusal.reason == v1::ErrorReason::GroupUnknown
            && self.partition >= self.shared.partitions_at_start
            && self.deadline.is_some_and(|deadline| now < deadline);
        // A worker has no caller who could try again, so it waits for room as for the end of an outage.
        let awaits_room = handling(&refusal) == Handling::Full;
        let can_succeed = is_transient(&refusal) || awaits_group || awaits_room;
        if !can_succeed || cluster.is_final(&refusal, self.attempts) {
            return Err(CallError::Refused(Arc::new(refusal)));
        }
        if !self.shared.has_attached.load(Relaxed)
            && self.deadline.is_some_and(|deadline| deadline <= now)
        {
            let (timeout, attempts) = (self.shared.client.timeout(), self.attempts);
            return Err(CallError::Unavailable {
                timeout,
                attempts,
                last: cluster.last_word(refusal),
            });
        }
        tracing::debug!(node = %stream.address, partition = self.partition, %refusal, "a worker is reattaching");
        if !stream.is_attached && !std::mem::replace(&mut self.is_disconnected, true) {
            self.warn(Warning::Disconnected(&refusal));
        }
        // A node keeps a new stream waiting during an election, so the first attempt is made at
        // once.
        self.attach_at = match stream.is_attached
            && stream.opened.elapsed() >= limits::UNAVAILABLE_BACKOFF_MAX
        {
            true => now,
            false => now + self.backoff.next(refusal.retry_after),
        };
        Ok(())
    }

    /// Cancels every handler: other workers may have their keys by now.
    fn lose_lease(&mut self) {
        self.lease_end.send_replace(None);
        self.cancel(|_| true);
        self.effects.clear();
        // The next stream tells the leader that nothing is in flight.
        self.stream = None;
        self.notify(Notice::LeaseLost);
    }

    fn cancel(&mut self, is_chosen: impl Fn(&v1::Receipt) -> bool) {
        let deliveries = &mut self.deliveries;
        for (_, in_flight) in deliveries.extract_if(.., |_, it| is_chosen(&it.receipt)) {
            in_flight.task.abort();
            self.cancelled.push(in_flight);
        }
    }

    /// Returns the lock for a new handler: that of the key's cancelled handler, if there is one,
    /// so that the two do not overlap (I18).
    fn turn_of(&self, receipt: &v1::Receipt) -> Arc<Turn> {
        self.cancelled
            .iter()
            .find(|it| it.receipt.hunt == receipt.hunt && it.receipt.player == receipt.player)
            .map_or_else(Arc::default, |it| it.turn.clone())
    }

    fn take_response(&mut self, response: v1::WorkResponse) {
        let Some(stream) = &mut self.stream else {
            return;
        };
        let renewed = stream.note_response(&response);
        let confirmed = response.confirmed.saturating_sub(stream.confirmed);
        stream.confirmed += confirmed;
        stream.is_attached |= response.attached.is_some();
        if let Some(attached) = response.attached {
            self.epoch = attached.epoch;
            self.shared.has_attached.store(true, Relaxed);
            self.lease = attached
                .lease
                .and_then(|lease| lease.try_into().ok())
                .unwrap_or(self.lease);
            self.deadline.take_if(|_| !*self.shared.stopping.borrow());
            self.backoff.reset();
            self.notify(Notice::Attached(attached.epoch));
            if std::mem::take(&mut self.is_disconnected) {
                self.warn(Warning::Reconnected);
            }
        }
        if let Some(loss) = response
            .loss
            .filter(|it| self.loss.replace(*it) != Some(*it))
        {
            self.warn(Warning::Lost(loss));
        }
        for stale in response.refused {
            self.drop_stale(&stale.receipt.unwrap_or_default(), &stale.why);
        }
        if let Some((number, asked)) = renewed {
            self.lease_end.send_replace(Some(asked + self.lease));
            self.starts.note_renewal(number);
        }
        self.confirm(usize::try_from(confirmed).unwrap_or(usize::MAX));
        self.cancelled.retain(|it| !it.task.is_finished());
        if !*self.shared.stopping.borrow() {
            response
                .deliveries
                .into_iter()
                .for_each(|delivery| self.start_handler(delivery));
        }
        if response.attached.is_some() {
            self.renew();
        }
    }

    fn confirm(&mut self, count: usize) {
        for _ in 0..count.min(self.unconfirmed.len() - self.unsent) {
            if let Some((settlement, false)) = self.unconfirmed.pop_front() {
                self.notify(Notice::Confirmed(&settlement));
            }
        }
    }

    fn drop_stale(&mut self, receipt: &v1::Receipt, why: &str) {
        self.cancel(|it| it == receipt);
        for (settlement, is_refused) in &mut self.unconfirmed {
            *is_refused |= settlement.receipt.as_ref() == Some(receipt);
        }
        self.notify(Notice::Refused(receipt, why));
    }

    fn start_handler(&mut self, delivery: v1::Delivery) {
        let (number, receipt) = (self.next_number(), delivery.receipt.unwrap_or_default());
        let (announcer, announce_first) = (self.starts.announcer.clone(), delivery.announce_first);
        let delivery = Delivery {
            events: delivery.events,
            fence: receipt.fence,
            attempt: receipt.attempt,
            receipt: receipt.clone(),
        };
        let (shared, partition, lease_end) = (
            self.shared.clone(),
            self.partition,
            self.lease_end.subscribe(),
        );
        let turn = self.turn_of(&receipt);
        let taken_turn = turn.clone().lock_owned();
        let task = self.handlers.spawn(async move {
            let _turn = taken_turn.await;
            let _place = shared.places.acquire().await;
            // After a pause of this process, the partition worker may not have seen the lease end
            // yet.
            let is_leased = || lease_end.borrow().is_some_and(|end| Instant::now() < end);
            let may_start = || is_leased() && !*shared.stopping.borrow();
            if !may_start() {
                return (number, None);
            }
            announcer.announce(number, announce_first).await;
            match !announce_first || may_start() {
                true => (number, Some(handle(&shared, partition, delivery).await)),
                false => (number, None),
            }
        });
        let is_started = false;
        self.deliveries.insert(
            number,
            InFlightDelivery {
                receipt,
                task,
                turn,
                is_started,
            },
        );
    }

    fn end_handler(&mut self, number: u64, result: Option<Result<Done, HandlerError>>) {
        match result {
            Some(Ok(Done { effects })) if !effects.is_empty() => {
                let receipt = self
                    .deliveries
                    .get(&number)
                    .map(|in_flight| in_flight.receipt.clone());
                self.effects.extend(receipt.map(|receipt| Handled {
                    number,
                    receipt,
                    effects,
                }));
            }
            Some(result) => self.settle(number, result.map(drop)),
            None if self
                .deliveries
                .get(&number)
                .is_some_and(|in_flight| in_flight.is_started) =>
            {
                self.hand_back(number);
            }
            // The delivery goes back when the worker says that it stops, or attaches again.
            None => drop(self.deliveries.remove(&number)),
        }
    }

    fn end_append(&mut self, number: u64, fate: Fate) {
        let Some(InFlightDelivery { receipt, .. }) = self.deliveries.get(&number) else {
            return;
        };
        match fate {
            Fate::Appended(rejected) => {
                rejected
                    .into_iter()
                    .for_each(|reason| self.notify(Notice::Rejected(receipt, reason)));
                self.settle(number, Ok(()));
            }
            Fate::Hindered(why, delay) => {
                self.notify(Notice::Hindered(receipt, &why));
                let reason = format!("its effects may not have been appended: {why}");
                self.settle(number, Err(HandlerError::Unavailable { reason, delay }));
            }
            Fate::Failed(failure) => self.settle(number, Err(failure)),
            Fate::Stale(why) => {
                self.notify(Notice::Refused(receipt, &why));
                // The leader's state says whether anything of the delivery is left to do.
                self.hand_back(number);
            }
        }
    }

    /// Settles a delivery so that it comes again at once, uncounted.
    fn hand_back(&mut self, number: u64) {
        self.settle(
            number,
            Err(NotDone::Unavailable(Some(Duration::ZERO)).into()),
        );
    }

    fn settle(&mut self, number: u64, result: Result<(), HandlerError>) {
        let Some(in_flight) = self.deliveries.remove(&number) else {
            return;
        };
        let has_failed = result
            .as_ref()
            .is_err_and(|error| *error != NotDone::Unavailable(Some(Duration::ZERO)).into());
        let mut settlement = match result {
            Ok(()) => v1::Settlement {
                outcome: SettlementOutcome::Done.into(),
                ..Default::default()
            },
            Err(error) => error.into_settlement(&self.shared.name),
        };
        settlement.receipt = Some(in_flight.receipt);
        if has_failed {
            self.warn(Warning::Failed(&settlement));
        }
        self.unconfirmed.push_back((settlement, false));
        self.unsent += 1;
    }

    /// Sends the effects, settlements and starts that wait, and at last the wish to stop and to
    /// leave.
    fn flush(&mut self) {
        while !self.effects.is_empty() && self.appends.len() < limits::EFFECT_BATCHES_IN_FLIGHT {
            let (writer, batch) = (self.writer.clone(), next_batch(&mut self.effects));
            self.appends
                .spawn(async move { writer.append(batch).await });
        }
        // A node reports nothing to a worker that has asked to leave, not even a refusal.
        let leave = self.is_leaving() && self.unconfirmed.is_empty() && !self.has_asked_to_leave;
        if self.is_leaving() {
            self.deadline
                .get_or_insert(Instant::now() + self.shared.client.timeout());
        }
        // Without a stream, the next one's first message says all of this.
        let (started, needs_renewal) = self.starts.take_unsent();
        let alive = if needs_renewal { self.next_number() } else { 0 };
        let can_give_up_keys = self.can_give_up_keys();
        let Some(stream) = &mut self.stream else {
            return;
        };
        let unsent = self
            .unconfirmed
            .range(self.unconfirmed.len() - self.unsent..);
        let started = started
            .iter()
            .filter_map(|number| self.deliveries.get(number));
        let request = v1::WorkRequest {
            attach: None,
            settlements: unsent.map(|(settlement, _)| settlement.clone()).collect(),
            started: started.map(|in_flight| in_flight.receipt.clone()).collect(),
            stopping: can_give_up_keys && !stream.is_stopping,
            alive,
            leave,
        };
        if request != v1::WorkRequest::default() {
            stream.send(request);
            (self.unsent, self.has_asked_to_leave) = (0, self.has_asked_to_leave || leave);
        }
    }
}
