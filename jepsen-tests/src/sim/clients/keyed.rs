//! A client that appends with idempotency keys. Each turn has new connections, as if another
//! process took it.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::proto::ErrorReason;
use huntlog_client::{AppendError, Appended, Client, event};
use huntlog_machine::{LEVEL_KEYS, Limits};
use parking_lot::Mutex;

use super::{Phase, Program, Shared, is_refused, millis};
use crate::keyed::{Call, KeyedAppender, is_final};
use crate::sim::invariants::KeysKept;
use crate::sim::random::Random;
use crate::values::definition;

/// A short time-out, so that a fault leaves keys of unknown outcome and time for other turns.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// The first value. No other client's values come near it.
const VALUES_FROM: u64 = 90_000_000;
/// The number of keys that are used again and again where keys expire.
const EXPIRING_KEYS: u64 = 16;

pub(in crate::sim) struct Keyed {
    /// The time for which a key is kept, if keys expire within the run.
    kept_ms: Option<u64>,
    short_kept_ms: u64,
    /// Whether the pause that the reserve must admit has been sent.
    has_tried_reserve: AtomicBool,
    random: Mutex<Random>,
    appender: KeyedAppender,
    next_value: AtomicU64,
    expiring: Mutex<KeysKept>,
    /// Whether a call has had a decision since the healing, which ends the client's work.
    finished: AtomicBool,
}

impl Keyed {
    pub(in crate::sim) fn new(limits: &Limits, mut random: Random) -> Self {
        let expires = limits.key_kept_ms < Limits::default().key_kept_ms;
        Self {
            kept_ms: expires.then_some(limits.key_kept_ms),
            short_kept_ms: limits.short_key_kept_ms(),
            has_tried_reserve: AtomicBool::new(false),
            appender: KeyedAppender::new(random.next()),
            random: Mutex::new(random),
            next_value: AtomicU64::new(VALUES_FROM),
            expiring: Mutex::default(),
            finished: AtomicBool::new(false),
        }
    }

    async fn take_turn(&self, shared: &Shared, ip: IpAddr, random: &mut Random) -> Vec<Call> {
        let node = *random.pick(&shared.members.lock());
        let routing = shared.connect_routing(TIMEOUT, ip, None, random);
        let pinned = shared.connect_routing(TIMEOUT, ip, Some(node), random);
        let clients = [&routing, &pinned];
        if let Some(kept_ms) = self.kept_ms {
            let (client, number) = (*random.pick(&clients), random.below(EXPIRING_KEYS));
            // Each call with an odd key names either window, so only the short one is certain.
            let kept_ms = if number % 2 == 1 {
                self.short_kept_ms
            } else {
                kept_ms
            };
            let is_short = number % 2 == 1 && random.one_in(2);
            let client = if is_short {
                &client.with_short_keys()
            } else {
                client
            };
            return vec![self.send_expiring(shared, client, number, kept_ms).await];
        }
        let hunt = shared.log_key(0);
        let value = || self.next_value.fetch_add(1, Ordering::Relaxed);
        let mut calls = self
            .appender
            .take_turn(&shared.recorder, clients, &hunt, value)
            .await;
        let is_full = calls.iter().any(|call| is_keys_full(&call.response));
        if is_full && !self.has_tried_reserve.swap(true, Ordering::Relaxed) {
            calls.extend(try_reserve(shared, &routing).await);
        }
        calls
    }

    /// Sends an event without a value, because a history has no place for a value that is rightly
    /// applied twice.
    async fn send_expiring(
        &self,
        shared: &Shared,
        client: &Client,
        number: u64,
        kept_ms: u64,
    ) -> Call {
        let key = format!("expiring-{number}");
        let created = event::hunt_created(&shared.hunt_here(&key), definition());
        let response = client.append_keyed(&key, vec![created]).await;
        let mut violation = None;
        // A response whose outcomes were dropped may not say where the batch is.
        if let Ok(appended) = &response
            && let (Some(_), Some(time)) = (&appended.outcomes, &appended.committed_at)
        {
            let place = (appended.log_index, millis(time));
            let judged = self.expiring.lock().see(&key, place, kept_ms);
            shared.coverage.lock().keys_expired += u64::from(judged == Ok(true));
            violation = judged.err();
        }
        Call {
            response,
            violation,
        }
    }
}

fn is_keys_full(response: &Result<Appended, AppendError>) -> bool {
    response
        .as_ref()
        .is_err_and(|error| is_refused(error, ErrorReason::KeysFull))
}

/// I43: after custom events have filled the table, an organiser's event still gets a key. I3: a repeat
/// that names the other window is recognised.
async fn try_reserve(shared: &Shared, client: &Client) -> Option<Call> {
    let pause = || vec![event::hunt_paused(&shared.hunt_here("reserve"))];
    let short = client.with_short_keys();
    let response = client.append_keyed("reserve", pause()).await;
    let mut violation = is_keys_full(&response)
        .then(|| "I43: custom events have taken the key of a pause".to_owned());
    if response.is_ok() && !short.append_keyed("reserve", pause()).await.ok()?.duplicate {
        violation = Some("I3: a key was applied once in each window".to_owned());
    }
    Some(Call {
        response,
        violation,
    })
}

/// Judges and counts a call. Returns whether the cluster has applied or refused the batch.
fn note(shared: &Shared, call: Call) -> bool {
    shared.seen.lock().violations.extend(call.violation);
    match &call.response {
        Ok(appended) => {
            shared.note_acknowledged("keyed", appended);
            if appended.log_index > 0 {
                let judged = shared
                    .seen
                    .lock()
                    .levels
                    .needed(LEVEL_KEYS, appended.log_index);
                shared.judged(judged);
            }
            let mut coverage = shared.coverage.lock();
            coverage.keyed_appends += 1;
            coverage.keyed_duplicates += u64::from(appended.duplicate);
            true
        }
        Err(error) => {
            shared.judge_append(error);
            let mut coverage = shared.coverage.lock();
            coverage.keys_reused += u64::from(is_refused(error, ErrorReason::KeyReused));
            coverage.keys_full += u64::from(is_refused(error, ErrorReason::KeysFull));
            is_final(error)
        }
    }
}

impl Program for Keyed {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut random = Random::new(self.random.lock().next(), 0);
            while !self.quiet() {
                let pause = Duration::from_millis(20 + random.below(200));
                shared.pause(pause).await;
                let is_healed = shared.phase() != Phase::Chaos;
                for call in self.take_turn(&shared, ip, &mut random).await {
                    if note(&shared, call) && is_healed {
                        self.finished.store(true, Ordering::Relaxed);
                    }
                }
            }
        })
    }

    fn done(&self, phase: Phase) -> bool {
        phase == Phase::Chaos || self.quiet()
    }

    fn quiet(&self) -> bool {
        self.finished.load(Ordering::Relaxed)
    }

    fn name(&self) -> String {
        "keyed appender".to_owned()
    }
}
