//! The number and the pace of the requests to one endpoint.
//!
//! The concurrency adapts like a TCP congestion window: it starts low, doubles with each round trip
//! until failures show overload, halves on those, and then rises slowly. It stops rising once
//! responses slow down, because a request that times out in a receiver's queue is still served.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::config::{Endpoint, Format};
use crate::limits;

pub(super) struct Throttle {
    concurrency_max: u32,
    timeout: Duration,
    is_slack: bool,
    /// The queue of requests. It is fair, so a request that must run alone does not starve.
    turn: tokio::sync::Mutex<()>,
    released: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    concurrency: u32,
    in_flight: u32,
    /// Whether the latest request must run alone.
    is_alone: bool,
    /// The successes that count towards the next rise.
    successes: u32,
    /// The failures since the last success or decrease.
    failures: u32,
    /// The failures under load among those `successes`, whether in a row or not.
    scattered_failures: u32,
    lowered_at: Option<Instant>,
    /// The duration of the last request that had none ahead of it.
    unloaded_latency: Duration,
    not_before: Option<Instant>,
}

/// The right to have one request in flight.
pub(super) struct Permit<'a> {
    throttle: &'a Throttle,
    /// The requests in flight at the start, this one included.
    load: u32,
    /// The concurrency at the start. It can double before a failure shows that it was too high.
    concurrency: u32,
    started: Instant,
}

impl Throttle {
    pub(super) fn new(endpoint: &Endpoint) -> Self {
        Self {
            concurrency_max: endpoint.concurrency,
            timeout: endpoint.timeout,
            is_slack: endpoint.format == Format::Slack,
            turn: tokio::sync::Mutex::new(()),
            released: Notify::new(),
            state: Mutex::new(State {
                concurrency: endpoint.concurrency.min(limits::FIRST_CONCURRENCY),
                ..State::default()
            }),
        }
    }

    pub(super) async fn acquire(&self, is_alone: bool) -> Permit<'_> {
        let _turn = self.turn.lock().await;
        loop {
            let pause = {
                let (mut state, started) = (self.state.lock(), Instant::now());
                let pause = state.not_before.filter(|it| started < *it);
                let has_room = !is_alone && !state.is_alone && state.in_flight < state.concurrency;
                if pause.is_none() && (has_room || state.in_flight == 0) {
                    state.in_flight += 1;
                    state.is_alone = is_alone;
                    state.not_before = self.is_slack.then(|| started + limits::SLACK_INTERVAL);
                    return Permit {
                        throttle: self,
                        load: state.in_flight,
                        concurrency: state.concurrency,
                        started,
                    };
                }
                pause
            };
            match pause {
                Some(end) => sleep_until(end).await,
                None => self.released.notified().await,
            }
        }
    }

    /// Starts no request for `time`. The circuit breaker serves the rest of a long pause.
    pub(super) fn pause(&self, time: Duration) {
        let mut state = self.state.lock();
        let end = Instant::now() + time.min(limits::PAUSE_MAX);
        state.not_before = state.not_before.max(Some(end));
    }

    /// Goes back to one request at a time.
    pub(super) fn restart(&self) {
        self.state.lock().lower_to(1);
    }
}

impl State {
    fn lower_to(&mut self, concurrency: u32) {
        self.concurrency = concurrency;
        (self.successes, self.failures, self.scattered_failures) = (0, 0, 0);
        self.lowered_at = Some(Instant::now());
    }
}

impl Permit<'_> {
    pub(super) fn note_success(&self) {
        let (mut state, latency) = (self.throttle.state.lock(), self.started.elapsed());
        state.failures = 0;
        if self.load == 1 {
            state.unloaded_latency = latency;
        }
        // The concurrency can double before a slow response shows it, hence only a quarter.
        let headroom = self.throttle.timeout.saturating_sub(state.unloaded_latency);
        let is_quick = latency <= state.unloaded_latency + headroom / 4;
        // Light traffic does not show that the receiver would take a burst.
        if is_quick && 2 * self.load > state.concurrency {
            state.successes += 1;
            let is_due = state.successes >= limits::SUCCESSES_TO_RISE;
            if is_due {
                (state.successes, state.scattered_failures) = (0, 0);
            }
            if is_due || (state.lowered_at.is_none() && state.scattered_failures == 0) {
                state.concurrency = (state.concurrency + 1).min(self.throttle.concurrency_max);
            }
        }
    }

    /// Notes a failure that load may have caused. A timeout or two failures in a row halve the
    /// concurrency, once for requests that fail together. Receivers also fail at random.
    pub(super) fn note_failure(&self) {
        let mut state = self.throttle.state.lock();
        // Requests that start later can reach the receiver first.
        let load = self.load.max(state.in_flight);
        let is_counted = load > 1 && state.lowered_at < Some(self.started);
        state.failures += u32::from(is_counted);
        state.scattered_failures += u32::from(is_counted && 2 * load > self.concurrency);
        if is_counted && (state.failures > 1 || self.started.elapsed() >= self.throttle.timeout) {
            state.lower_to(self.concurrency.div_ceil(2));
        } else if state.scattered_failures >= limits::FAILURES_TO_FALL {
            // With only one request too many, successes can separate all the failures.
            let lower = match state.lowered_at {
                Some(_) => self.concurrency - 1,
                None => self.concurrency.div_ceil(2),
            };
            state.lower_to(lower);
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.throttle.state.lock().in_flight -= 1;
        self.throttle.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt as _;
    use futures::future::join_all;
    use tokio::time::{sleep, timeout_at};

    use super::*;
    use crate::config::tests::endpoint;

    const SECOND: Duration = Duration::from_secs(1);

    /// Delivers ten events for each of 30 keys. Returns the number of requests.
    async fn drain(throttle: &Throttle, receiver: impl AsyncFn() -> bool) -> u32 {
        let requests = Cell::new(0);
        let key = |_| async {
            let mut left = 10;
            while left > 0 {
                let permit = throttle.acquire(false).await;
                requests.set(requests.get() + 1);
                if receiver().await {
                    permit.note_success();
                    left -= 1;
                } else {
                    permit.note_failure();
                }
            }
        };
        join_all((0..30).map(key)).await;
        requests.get()
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_with_one_worker_and_a_queue_gets_few_repeats() {
        for service in [SECOND / 2, 2 * SECOND, 4 * SECOND] {
            let free_at = Cell::new(Instant::now());
            let receiver = async || {
                free_at.set(free_at.get().max(Instant::now()) + service);
                let deadline = Instant::now() + 10 * SECOND;
                timeout_at(deadline, sleep_until(free_at.get()))
                    .await
                    .is_ok()
            };
            let requests = drain(&Throttle::new(&endpoint("")), receiver).await;
            assert!(requests <= 360, "{service:?}: {requests}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_gateway_that_refuses_excess_requests_gets_few_repeats() {
        for places in [1, 2, 8] {
            let places = tokio::sync::Semaphore::new(places);
            let receiver = async || {
                let place = places.try_acquire();
                sleep(if place.is_ok() { SECOND } else { SECOND / 99 }).await;
                place.is_ok()
            };
            let requests = drain(&Throttle::new(&endpoint("")), receiver).await;
            assert!((301..=360).contains(&requests), "{places:?}: {requests}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_gateway_whose_refusals_alternate_with_successes_gets_few_repeats() {
        for places in [1, 2, 3] {
            let places = tokio::sync::Semaphore::new(places);
            // A refusal takes as long as a success, so each round trip has both.
            let receiver = async || {
                let place = places.try_acquire();
                sleep(SECOND).await;
                place.is_ok()
            };
            let requests = drain(&Throttle::new(&endpoint("")), receiver).await;
            assert!((301..=360).contains(&requests), "{places:?}: {requests}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_healthy_receiver_gets_the_full_concurrency_even_if_it_is_slow() {
        for latency in [SECOND / 100, 8 * SECOND] {
            let throttle = Throttle::new(&endpoint("concurrency = 20"));
            drain(&throttle, async || sleep(latency).map(|()| true).await).await;
            assert_eq!(throttle.state.lock().concurrency, 20);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_with_isolated_failures_gets_the_full_concurrency() {
        let (throttle, responses) = (Throttle::new(&endpoint("concurrency = 20")), Cell::new(0));
        let receiver = async || {
            sleep(SECOND / 5).await;
            responses.replace(responses.get() + 1) % 20 != 19
        };
        assert_eq!(drain(&throttle, receiver).await, 315);
        assert_eq!(throttle.state.lock().concurrency, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn successes_do_not_hide_the_failures_of_the_first_round_trip() {
        for (responses, concurrency) in [("FFSS", 2), ("SSFF", 2), ("FSFS", 4)] {
            let throttle = Throttle::new(&endpoint(""));
            let permits = join_all((0..4).map(|_| throttle.acquire(false))).await;
            let (mut accepted, mut refused) = (vec![2, 3], vec![0, 1]);
            for response in responses.chars() {
                match response {
                    'S' => permits[accepted.pop().expect("two")].note_success(),
                    _ => permits[refused.pop().expect("two")].note_failure(),
                }
            }
            assert_eq!(
                throttle.state.lock().concurrency,
                concurrency,
                "{responses}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_timeout_halves_the_concurrency() {
        let throttle = Throttle::new(&endpoint(""));
        let permits = [throttle.acquire(false).await, throttle.acquire(false).await];
        sleep(throttle.timeout).await;
        permits[1].note_failure();
        assert_eq!(throttle.state.lock().concurrency, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_runs_alone_overlaps_no_other() {
        let throttle = Throttle::new(&endpoint(""));
        for (first, second) in [(false, true), (true, false)] {
            let permit = throttle.acquire(first).await;
            assert!(throttle.acquire(second).now_or_never().is_none());
            drop(permit);
            assert!(throttle.acquire(second).now_or_never().is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slack_gets_one_request_a_second_and_none_in_a_pause() {
        let (throttle, start) = (Throttle::new(&endpoint("format = 'slack'")), Instant::now());
        for seconds in [0, 1, 2, 32] {
            if seconds == 32 {
                throttle.pause(30 * SECOND);
            }
            drop(throttle.acquire(false).await);
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }
}
