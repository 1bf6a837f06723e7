//! The task of a worker in one partition. It alone knows what the worker has in hand there.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::StreamExt as _;
use huntlog_proto::v1::{self, SettlementOutcome};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::effects::{EffectWriter, Fate, Handled, next_batch};
use super::handler::{Delivery, Done, NotDone, handle};
use super::line::Line;
use super::{Notice, Shared};
use crate::backoff::Backoff;
use crate::error::{CallError, Refusal};
use crate::limits;
use crate::status::{is_transient, transport_refusal};

/// A delivery that is not settled yet.
struct Hand {
    receipt: v1::Receipt,
    task: AbortHandle,
}

/// A delivery's number, and its handler's result; `None` if the handler was not started.
type Finished = (u64, Option<Result<Done, NotDone>>);

pub(super) struct Attendant {
    shared: Arc<Shared>,
    partition: u32,
    line: Option<Line>,
    /// The time of the next attempt to attach.
    attach_at: Instant,
    backoff: Backoff,
    /// The time after which a stream that another node relays is replaced by a direct one.
    relay_patience: Duration,
    /// The time at which the worker gives up: until it has attached once, and while it leaves.
    deadline: Option<Instant>,
    attempts: u32,
    epoch: u64,
    lease: Duration,
    /// The end of the lease, while there is one.
    lease_end: watch::Sender<Option<Instant>>,
    /// The last number given to a renewal or a delivery.
    numbers: u64,
    hands: BTreeMap<u64, Hand>,
    handlers: JoinSet<Finished>,
    /// The settlements that are not confirmed, oldest first, and how many of them are not sent.
    unconfirmed: VecDeque<(v1::Settlement, IsRefused)>,
    unsent: usize,
    writer: Arc<EffectWriter>,
    effects: VecDeque<Handled>,
    appends: JoinSet<Vec<(u64, Fate)>>,
    /// The length and the end of the last rest that an unavailable handler has caused.
    rest: Option<(Duration, Instant)>,
    has_asked_to_leave: bool,
}

type IsRefused = bool;

impl Attendant {
    pub(super) fn new(shared: Arc<Shared>, partition: u32) -> Self {
        let (client, now) = (&shared.client, Instant::now());
        let session = format!("group/{}/{}", shared.group, shared.name);
        Self {
            partition,
            line: None,
            attach_at: now,
            backoff: client.cluster().backoff(),
            relay_patience: Duration::ZERO,
            deadline: Some(now + client.timeout()),
            attempts: 0,
            epoch: 0,
            lease: limits::STREAM_SILENCE_MIN * 2,
            lease_end: watch::Sender::new(None),
            numbers: 0,
            hands: BTreeMap::new(),
            handlers: JoinSet::new(),
            unconfirmed: VecDeque::new(),
            unsent: 0,
            writer: Arc::new(EffectWriter::new(client.at(partition), session)),
            effects: VecDeque::new(),
            appends: JoinSet::new(),
            rest: None,
            has_asked_to_leave: false,
            shared,
        }
    }

    /// Works until the worker has left the group, or is refused for good.
    pub(super) async fn run(mut self) -> Result<(), CallError> {
        let mut stopping = self.shared.stopping.subscribe();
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
            let line = self.line.as_mut();
            let response = async { line?.responses.next().await };
            tokio::select! {
                biased;
                () = &mut timer => {}
                Some(finished) = self.handlers.join_next() => {
                    // Other handlers end at about this moment, and their settlements share a message.
                    let mut finished = Some(finished);
                    tokio::task::yield_now().await;
                    while let Some(joined) = finished.take().or_else(|| self.handlers.try_join_next()) {
                        joined.into_iter().for_each(|(number, result)| self.end_handler(number, result));
                    }
                }
                Some(fates) = self.appends.join_next() => {
                    fates.into_iter().flatten().for_each(|(number, fate)| self.end_append(number, fate));
                }
                response = response, if self.attach_at <= Instant::now() => match response {
                    Some(Ok(response)) => self.take_response(response),
                    Some(Err(refusal)) => self.lose_line(refusal)?,
                    None if self.line.is_none() => {}
                    None if self.has_asked_to_leave => {
                        self.confirm(self.unconfirmed.len());
                        return Ok(());
                    }
                    None => self.lose_line(transport_refusal("the node has ended the stream"))?,
                },
                _ = stopping.changed() => {}
            }
            self.flush();
        }
    }

    fn is_leaving(&self) -> bool {
        *self.shared.stopping.borrow() && self.hands.is_empty()
    }

    fn notify(&self, notice: Notice<'_>) {
        (self.shared.observer)(self.partition, notice);
    }

    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Does what is due: ends the lease, replaces the stream, renews the lease. Returns the next
    /// moment at which something can be due.
    fn attend_to_time(&mut self) -> Result<Instant, CallError> {
        let now = Instant::now();
        if self.lease_end.borrow().is_some_and(|end| end <= now) {
            self.lose_lease();
        }
        if self
            .line
            .as_ref()
            .and_then(|line| line.given_up_at(self.lease))
            .is_some_and(|at| at <= now)
        {
            self.lose_line(transport_refusal("the node did not answer in time"))?;
        }
        if self
            .line
            .as_ref()
            .is_some_and(|line| line.is_attached && line.renewal_due(self.lease) <= now)
        {
            self.renew();
        }
        if self.line.is_none() && self.attach_at <= now {
            self.attach();
        }
        let of_line = match &self.line {
            Some(line) => [
                line.given_up_at(self.lease),
                line.is_attached.then(|| line.renewal_due(self.lease)),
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
                .hands
                .values()
                .map(|hand| hand.receipt.clone())
                .collect(),
        };
        let first = v1::WorkRequest {
            attach: Some(attach),
            settlements: self
                .unconfirmed
                .iter()
                .map(|(settlement, _)| settlement.clone())
                .collect(),
            alive: self.next_number(),
            leave: false,
        };
        (self.unsent, self.has_asked_to_leave) = (0, false);
        self.attempts += 1;
        self.line = Some(Line::open(
            self.shared.client.cluster(),
            self.partition,
            first,
        ));
    }

    /// Asks for a renewal of the lease. If the leader is known to be another node, attaches there.
    fn renew(&mut self) {
        let alive = self.next_number();
        let leader = self.shared.client.cluster().leader(self.partition);
        let Some(line) = &mut self.line else {
            return;
        };
        let is_relayed = leader.is_some_and(|leader| leader != line.address);
        if is_relayed && line.opened.elapsed() >= self.relay_patience && !self.has_asked_to_leave {
            // Clients may be unable to reach the leader, so each attempt comes later.
            self.relay_patience =
                (self.relay_patience * 2).clamp(limits::RENEWAL_INTERVAL_MAX, limits::FOREIGN);
            self.line = None;
            return;
        }
        if !is_relayed && line.opened.elapsed() >= limits::WATCH_STABLE {
            self.relay_patience = Duration::ZERO;
        }
        line.send(v1::WorkRequest {
            alive,
            ..Default::default()
        });
    }

    fn lose_line(&mut self, refusal: Refusal) -> Result<(), CallError> {
        let Some(line) = self.line.take() else {
            return Ok(());
        };
        let (cluster, now) = (self.shared.client.cluster(), Instant::now());
        cluster.judge_failure(self.partition, &line.address, &refusal);
        if !is_transient(&refusal) || cluster.is_final(&refusal, self.attempts) {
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
        tracing::debug!(node = %line.address, partition = self.partition, %refusal, "a worker attaches again");
        // A node keeps a new stream waiting during an election, so the first attempt is made at once.
        self.attach_at =
            match line.is_attached && line.opened.elapsed() >= limits::UNAVAILABLE_BACKOFF_MAX {
                true => now,
                false => now + self.backoff.next(refusal.retry_after),
            };
        Ok(())
    }

    /// Cancels every handler: other workers may have their keys by now.
    fn lose_lease(&mut self) {
        self.lease_end.send_replace(None);
        std::mem::take(&mut self.hands)
            .into_values()
            .for_each(|hand| hand.task.abort());
        self.effects.clear();
        // The next stream tells the leader that nothing is in hand.
        self.line = None;
        self.notify(Notice::LeaseLost);
    }

    fn take_response(&mut self, response: v1::WorkResponse) {
        let Some(line) = &mut self.line else {
            return;
        };
        let renewed = line.note_response(&response);
        let confirmed = response.confirmed.saturating_sub(line.confirmed);
        line.confirmed += confirmed;
        line.is_attached |= response.attached.is_some();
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
        }
        if let Some(asked) = renewed {
            self.lease_end.send_replace(Some(asked + self.lease));
        }
        for void in response.refused {
            self.drop_void(&void.receipt.unwrap_or_default(), &void.why);
        }
        self.confirm(usize::try_from(confirmed).unwrap_or(usize::MAX));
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

    fn drop_void(&mut self, receipt: &v1::Receipt, why: &str) {
        self.hands
            .extract_if(.., |_, hand| hand.receipt == *receipt)
            .for_each(|(_, hand)| hand.task.abort());
        for (settlement, is_refused) in &mut self.unconfirmed {
            *is_refused |= settlement.receipt.as_ref() == Some(receipt);
        }
        self.notify(Notice::Refused(receipt, why));
    }

    fn start_handler(&mut self, delivery: v1::Delivery) {
        let (number, receipt) = (self.next_number(), delivery.receipt.unwrap_or_default());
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
        let task = self.handlers.spawn(async move {
            let _place = shared.places.acquire().await;
            // After a pause of this process, the attendant may not have seen the lease end yet.
            let is_leased = lease_end.borrow().is_some_and(|end| Instant::now() < end);
            match is_leased && !*shared.stopping.borrow() {
                true => (number, Some(handle(&shared, partition, delivery).await)),
                false => (number, None),
            }
        });
        self.hands.insert(number, Hand { receipt, task });
    }

    fn end_handler(&mut self, number: u64, result: Option<Result<Done, NotDone>>) {
        match result {
            Some(Ok(Done { effects })) if !effects.is_empty() => {
                let receipt = self.hands.get(&number).map(|hand| hand.receipt.clone());
                self.effects.extend(receipt.map(|receipt| Handled {
                    number,
                    receipt,
                    effects,
                }));
            }
            Some(result) => self.settle(number, result.map(drop)),
            // The delivery goes back when the worker leaves, or when it attaches again.
            None => drop(self.hands.remove(&number)),
        }
    }

    fn end_append(&mut self, number: u64, fate: Fate) {
        let Some(Hand { receipt, .. }) = self.hands.get(&number) else {
            return;
        };
        match fate {
            Fate::Appended(rejected) => {
                rejected
                    .into_iter()
                    .for_each(|reason| self.notify(Notice::Rejected(receipt, reason)));
                self.settle(number, Ok(()));
            }
            Fate::Hindered(why, rest) => {
                self.notify(Notice::Hindered(receipt, &why));
                self.settle(number, Err(NotDone::Unavailable(rest)));
            }
            Fate::Failed(failure) => self.settle(number, Err(failure)),
            Fate::Void(why) => {
                self.notify(Notice::Refused(receipt, &why));
                // The leader's state says whether anything of the delivery is left to do.
                self.settle(number, Err(NotDone::Unavailable(Some(Duration::ZERO))));
            }
        }
    }

    fn settle(&mut self, number: u64, result: Result<(), NotDone>) {
        let Some(hand) = self.hands.remove(&number) else {
            return;
        };
        let (outcome, mut reason, delay) = match result {
            Ok(()) => {
                self.rest = None;
                (SettlementOutcome::Done, String::new(), None)
            }
            Err(NotDone::Retry { reason, delay }) => (SettlementOutcome::Retry, reason, delay),
            Err(NotDone::Park(reason)) => (SettlementOutcome::Park, reason, None),
            Err(NotDone::Unavailable(delay)) => (
                SettlementOutcome::Unavailable,
                String::new(),
                Some(delay.unwrap_or_else(|| self.next_rest())),
            ),
        };
        reason.truncate(reason.floor_char_boundary(limits::REASON_BYTES));
        let delay = delay.and_then(|delay| delay.min(limits::DELAY).try_into().ok());
        let settlement = v1::Settlement {
            receipt: Some(hand.receipt),
            outcome: outcome.into(),
            reason,
            delay,
        };
        self.unconfirmed.push_back((settlement, false));
        self.unsent += 1;
    }

    /// Returns the time to take nothing. It doubles with each rest, not with each delivery.
    fn next_rest(&mut self) -> Duration {
        let (now, (first, longest)) = (Instant::now(), limits::REST);
        let length = match self.rest {
            Some((_, end)) if now < end => return end - now,
            Some((length, _)) => (length * 2).min(longest),
            None => first,
        };
        self.rest = Some((length, now + length));
        length
    }

    /// Sends the effects and the settlements that wait, and at last the wish to leave.
    fn flush(&mut self) {
        while !self.effects.is_empty() && self.appends.len() < limits::EFFECT_BATCHES_IN_FLIGHT {
            let (writer, batch) = (self.writer.clone(), next_batch(&mut self.effects));
            self.appends
                .spawn(async move { writer.append(batch).await });
        }
        let leave = self.is_leaving() && !self.has_asked_to_leave;
        if leave {
            self.deadline
                .get_or_insert(Instant::now() + self.shared.client.timeout());
        }
        if let Some(line) = self.line.as_mut().filter(|_| self.unsent > 0 || leave) {
            let unsent = self
                .unconfirmed
                .range(self.unconfirmed.len() - self.unsent..);
            let settlements = unsent.map(|(settlement, _)| settlement.clone()).collect();
            line.send(v1::WorkRequest {
                settlements,
                leave,
                ..Default::default()
            });
            (self.unsent, self.has_asked_to_leave) = (0, self.has_asked_to_leave || leave);
        }
    }
}
