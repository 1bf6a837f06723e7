//! The worker of one endpoint. It gives an event that has failed back to its group with a delay,
//! so delays and counted attempts survive a restart.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{
    CallError, Client, Delivery, Done, HandlerError, NotDone, Notice, Warning, WorkerOptions,
};
use huntlog_util::time::{ns_of, wall_ns};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{debug, error, info, warn};

use super::breaker::{Breaker, Verdict};
use super::message::{Message, id_of};
use super::sender::{Cause, Failed, Sender};
use super::throttle::{Permit, Throttle};
use super::{chat, compose};
use crate::config::{Endpoint, Format};
use crate::metrics::EndpointMetrics;
use crate::{groups, limits, public_view};

pub(crate) struct Worker {
    endpoint: Endpoint,
    client: Client,
    sender: Sender,
    breaker: Mutex<Breaker>,
    throttle: Throttle,
    metrics: EndpointMetrics,
    /// One bit for each partition in which the worker is not attached.
    detached: AtomicU64,
    is_paused: AtomicBool,
    /// The time until which events are read again before they are sent.
    reread_until: Mutex<Instant>,
    stopping: watch::Sender<bool>,
}

impl Worker {
    pub(crate) fn new(endpoint: Endpoint, client: Client, metrics: EndpointMetrics) -> Self {
        Self {
            client,
            sender: Sender::new(&endpoint),
            breaker: Mutex::new(Breaker::new(endpoint.retry)),
            throttle: Throttle::new(&endpoint),
            metrics,
            detached: AtomicU64::new(u64::MAX),
            is_paused: AtomicBool::new(false),
            reread_until: Mutex::new(Instant::now()),
            stopping: watch::Sender::new(false),
            endpoint,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.endpoint.name
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Relaxed)
    }

    /// Whether the worker should get events from its group, and cannot.
    pub(crate) fn is_detached(&self) -> bool {
        self.detached.load(Relaxed) != 0 && !self.is_paused()
    }

    /// Whether the circuit holds events back. If a trial is long overdue, none is left here: another
    /// instance or an operator has settled them.
    pub(crate) fn is_circuit_open(&self) -> bool {
        let Endpoint { retry, timeout, .. } = self.endpoint;
        let until = self.breaker.lock().open().map(|it| it.until);
        until.is_some_and(|it| it.elapsed() < 2 * (retry.backoff_max + timeout))
            && !self.is_paused()
    }

    /// Makes [`Self::run`] finish the requests in flight, and leave the group.
    pub(crate) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut stopping = self.stopping.subscribe();
        async move { drop(stopping.wait_for(|it| *it).await) }
    }

    /// Works until it is stopped or paused. A missing group or right may be added at any time.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::select! {
            () = self.keep_working() => {}
            () = super::address::keep_resolved(&self.endpoint) => {}
        }
    }

    async fn keep_working(self: &Arc<Self>) {
        let (group, mut last_logged) = (groups::name(&self.endpoint), None);
        while let Err(error) = self.work(&group).await {
            let was_attached = self.detached.swap(u64::MAX, Relaxed) == 0;
            let what = match &error {
                CallError::Refused(it) if it.reason == ErrorReason::GroupUnknown => {
                    "the group is missing; run `huntlog-notifier init`"
                }
                CallError::Refused(_) => "the cluster refuses the worker, which keeps trying",
                _ => "the cluster is unavailable, and the worker keeps trying",
            };
            if last_logged.replace(what) != Some(what) || was_attached {
                error!(endpoint = self.name(), group, %error, "{what}");
            }
            tokio::select! {
                () = tokio::time::sleep(limits::ATTACH_INTERVAL) => {}
                () = self.stopped() => return,
            }
        }
    }

    async fn work(self: &Arc<Self>, group: &str) -> Result<(), CallError> {
        let partitions = tokio::select! {
            layout = self.client.layout() => layout?.total(),
            () = self.stopped() => return Ok(()),
        };
        self.detached.store(u64::MAX >> (64 - partitions), Relaxed);
        let options = WorkerOptions {
            concurrency: self.endpoint.concurrency as usize,
            // Every request has a time limit of its own.
            handler_timeout: huntlog_client::limits::DELAY,
            ..WorkerOptions::default()
        };
        let [observed, warned, handling] = [(); 3].map(|()| self.clone());
        (self.client.worker(group, options))
            .until(self.stopped())
            .observe(move |partition, notice| observed.observe(partition, notice))
            .on_warning(move |partition, warning| warned.log(partition, warning))
            .run_with_reasons(move |delivery| handling.clone().handle(delivery))
            .await
    }

    fn observe(&self, partition: u32, notice: Notice<'_>) {
        if let Notice::Attached(_) = notice
            && self.detached.fetch_and(!(1 << partition), Relaxed) == 1 << partition
        {
            info!(endpoint = self.name(), "attached to the group");
        }
    }

    fn log(&self, partition: u32, warning: Warning<'_>) {
        if let Warning::Disconnected(_) = warning {
            self.detached.fetch_or(1 << partition, Relaxed);
        }
        if let Warning::Disconnected(_) | Warning::Lost(_) = warning {
            warn!(endpoint = self.name(), partition, "{warning}");
        }
    }

    async fn handle(self: Arc<Self>, delivery: Delivery) -> Result<Done, HandlerError> {
        for event in delivery.events {
            let began = Instant::now();
            let delivered = self.deliver(event, delivery.attempt).await;
            self.note_delay(began);
            delivered?;
        }
        Ok(Done::default())
    }

    fn note_delay(&self, began: Instant) {
        if began.elapsed() > limits::SLOW_DELIVERY {
            *self.reread_until.lock() = Instant::now() + limits::REREAD_PERIOD;
        }
    }

    /// Reads an event again, since its texts can have been erased. Returns `None` if the view lacks it.
    async fn read_again(
        &self,
        committed: &proto::CommittedEvent,
        is_public: bool,
    ) -> Result<Option<proto::CommittedEvent>, CallError> {
        let request = proto::ReadRequest {
            from_offset: committed.offset,
            until_offset: Some(committed.offset + 1),
            max_events: 1,
            // An identity with scopes may read only its own hunts.
            filter: committed.event.as_ref().map(|it| proto::Filter {
                hunts: vec![it.hunt.clone()],
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut reader = self.client.at(committed.partition).read(request);
        if is_public {
            reader = reader.public_view();
        }
        let present = reader.next().await?;
        Ok(present.filter(|it| it.offset == committed.offset))
    }

    async fn read_context(
        &self,
        committed: &proto::CommittedEvent,
    ) -> Result<chat::Context, CallError> {
        match (self.endpoint.format, &committed.event) {
            (Format::CloudEvents, _) | (_, None) => Ok(chat::Context::default()),
            (_, Some(event)) => {
                chat::Context::read(&self.client, event, self.endpoint.is_public).await
            }
        }
    }

    /// Returns the message for an event, unless the endpoint may not see it.
    async fn prepare(
        &self,
        committed: &proto::CommittedEvent,
    ) -> Result<Option<Message>, CallError> {
        let is_public = self.endpoint.is_public;
        let is_chat = self.endpoint.format != Format::CloudEvents;
        let is_public_notice = is_public && is_chat && public_view::is_notice(committed);
        let may_have_waited = Instant::now() < *self.reread_until.lock();

        // Get the event as the endpoint may see it now.
        let is_withheld = public_view::lacks(committed)
            || (is_chat && public_view::changes_visibility(committed));
        let event = if is_public && is_withheld {
            None
        } else if is_public_notice {
            self.read_again(committed, false).await?
        } else if is_public {
            self.read_again(committed, true).await?
        } else if may_have_waited {
            let present = self.read_again(committed, false).await?;
            present.or_else(|| Some(committed.clone()))
        } else {
            Some(committed.clone())
        };
        let Some(event) = event else {
            return Ok(None);
        };

        // Only the delivered event has the player's id, which the public view replaces.
        let context = self.read_context(committed).await?;

        // Write the message. No node has reduced a notice to the public view.
        let event = match is_public_notice {
            true if context.is_hunt_deleted => None,
            true => public_view::redact_notice(event, &context.definition),
            false => Some(event),
        };
        let id = id_of(committed);
        Ok(event.map(|event| compose(&self.endpoint, id, event, &context)))
    }

    /// Reports a failure of [`Self::prepare`], which does not count against the event.
    fn postpone(&self, error: &CallError) -> HandlerError {
        let reason = format!("reading the event or its names: {error}");
        self.metrics.failed.inc();
        warn!(
            endpoint = self.name(),
            reason, "a message cannot be written"
        );
        HandlerError::Unavailable {
            reason,
            delay: None,
        }
    }

    /// Waits for the event's turn. Fails if the worker stops, or if an open circuit allows no trial.
    async fn admit(&self, id: &str, number: u32) -> Result<Permit<'_>, HandlerError> {
        let is_alone = self.breaker.lock().is_last(id, number);
        let permit = tokio::select! {
            biased;
            () = self.stopped() => return Err(HandlerError::Unavailable {
                reason: "the worker has stopped".to_owned(),
                delay: Some(Duration::from_millis(1)),
            }),
            permit = self.throttle.acquire(is_alone) => permit,
        };
        let (now, breaker) = (Instant::now(), self.breaker.lock());
        match breaker.open() {
            Some(open) if now < open.until => Err(HandlerError::Unavailable {
                reason: format!("circuit open: {}", open.failed.reason),
                delay: breaker.pause(now),
            }),
            _ => Ok(permit),
        }
    }

    async fn deliver(&self, event: proto::CommittedEvent, number: u32) -> Result<(), HandlerError> {
        // An event that the public view lacks must not wait for a turn, nor use one up.
        let mut message = None;
        if self.endpoint.is_public {
            let prepared = self.prepare(&event).await;
            message = prepared.map_err(|error| self.postpone(&error))?;
            if message.is_none() {
                return Ok(());
            }
        }

        // During the wait, a text can be erased or a player hidden.
        let id = id_of(&event);
        let began = Instant::now();
        let permit = self.admit(&id, number).await?;
        self.note_delay(began);
        if message.is_none() || began.elapsed() > limits::SLOW_DELIVERY {
            let prepared = self.prepare(&event).await;
            message = prepared.map_err(|error| self.postpone(&error))?;
        }
        let Some(message) = message else {
            return Ok(());
        };

        let pinged = self.ping_if_needed(&message.id).await;
        let attempt = (self.breaker.lock()).start(&message.id, number, Instant::now());
        let sent = match pinged {
            Ok(()) => self.send(&message).await,
            refused => refused,
        };
        let Err(failed) = sent else {
            permit.note_success();
            self.update_breaker(|it| it.note_delivery(&attempt));
            let committed_ns = ns_of(event.committed_at.unwrap_or_default());
            let seconds = (i128::from(wall_ns()) - committed_ns).max(0) as f64 / 1e9;
            self.metrics.delivery_age_seconds.observe(seconds);
            return Ok(());
        };
        // A bad event fails at any load, so its retries say nothing about the load.
        if !attempt.is_retry && matches!(failed.cause, Cause::Unavailable | Cause::Unknown) {
            permit.note_failure();
        }
        let verdict = self.update_breaker(|it| it.note_failure(&attempt, &failed, Instant::now()));
        Err(self.settle(&message.id, failed, verdict))
    }

    /// Fails only if the response forbids sending the event too. A receiver may not know pings.
    async fn ping_if_needed(&self, id: &str) -> Result<(), Failed> {
        if self.endpoint.format != Format::CloudEvents || !self.breaker.lock().needs_ping(id) {
            return Ok(());
        }
        let started = Instant::now();
        match self.sender.send(&Message::ping()).await {
            Ok(_) => self.update_breaker(|it| it.note_success(started)),
            Err(failed) if failed.retry_after.is_some() || failed.cause == Cause::Gone => {
                self.metrics.failed.inc();
                return Err(failed);
            }
            Err(_) => {}
        }
        Ok(())
    }

    async fn send(&self, message: &Message) -> Result<(), Failed> {
        let started = Instant::now();
        let sent = self.sender.send(message).await;
        let seconds = started.elapsed().as_secs_f64();
        self.metrics.request_seconds.observe(seconds);
        match sent {
            Ok(_) => self.metrics.delivered.inc(),
            Err(_) => self.metrics.failed.inc(),
        };
        if let Some(wait) = sent?.1 {
            debug!(endpoint = self.name(), ?wait, "the rate limit is used up");
            self.throttle.pause(wait);
        }
        Ok(())
    }

    /// Applies `update` to the breaker, and logs when the circuit opens or closes. An opening also
    /// lowers the concurrency to 1, so that trial requests run one at a time.
    fn update_breaker<T>(&self, update: impl FnOnce(&mut Breaker) -> T) -> T {
        let (endpoint, mut breaker) = (self.name(), self.breaker.lock());
        let was_open = breaker.open().is_some();
        let result = update(&mut breaker);
        match breaker.open() {
            Some(open) if !was_open => {
                self.throttle.restart();
                warn!(
                    endpoint,
                    reason = open.failed.in_full(),
                    "the circuit is open"
                );
            }
            None if was_open => info!(endpoint, "the circuit is closed"),
            _ => {}
        }
        result
    }

    fn settle(&self, id: &str, failed: Failed, verdict: Verdict) -> HandlerError {
        let (endpoint, reason) = (self.name(), failed.in_full());
        debug!(endpoint, id, reason, ?verdict, "an attempt has failed");
        if let Some(wait) = failed.retry_after {
            info!(endpoint, reason, ?wait, "the endpoint asks for a pause");
            self.throttle.pause(wait);
        }
        // A worker may not pause its group, so it leaves it. The events wait there.
        if failed.cause == Cause::Gone && !self.is_paused.swap(true, Relaxed) {
            error!(
                endpoint,
                reason, "the endpoint is gone, and is paused until a reload"
            );
            self.stop();
        }
        let stored = failed.reason;
        match verdict {
            Verdict::Wait(delay) => HandlerError::Unavailable {
                reason: stored,
                delay: Some(delay),
            },
            Verdict::Retry(delay) => HandlerError::NotDone(NotDone::Retry {
                reason: stored,
                delay: Some(delay),
            }),
            Verdict::Park => {
                self.metrics.parked.inc();
                warn!(
                    endpoint,
                    id, reason, "an event keeps failing, and is parked"
                );
                NotDone::Park(stored).into()
            }
        }
    }
}
