//! The retry decisions for one endpoint, without IO.
//!
//! A status does not tell a bad event from a broken endpoint: a receiver with the wrong secret
//! refuses every request with 400, and one with a bug refuses one event with 500. So a failure
//! counts against its event only if the endpoint has accepted another request since the event last
//! failed. No outage fits that pattern. All other failures count towards opening the circuit.
//! Overload does fit it, so only an attempt that runs alone can park its event.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::sender::{Cause, Failed};
use crate::config::RetryPolicy;
use crate::limits;

pub(super) struct Breaker {
    policy: RetryPolicy,
    /// The events whose last attempt here has failed, by id.
    failing: HashMap<String, Failing>,
    /// The start of the latest request that was accepted.
    last_success: Option<Instant>,
    failures_in_a_row: u32,
    parked_in_a_row: u32,
    open: Option<Open>,
}

struct Failing {
    at: Instant,
    times: u32,
    cause: Cause,
}

/// An open circuit. After `until`, one request at a time is let through as a trial.
#[derive(Debug, Clone)]
pub(super) struct Open {
    since: Instant,
    failed_trials: u32,
    pub until: Instant,
    pub failed: Failed,
}

/// An attempt at an event, as things stood when it started.
pub(super) struct Attempt<'a> {
    id: &'a str,
    started: Instant,
    endpoint_worked: bool,
    is_last: bool,
    pub is_retry: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The event waits, and the failure is not counted.
    Wait(Duration),
    Retry(Duration),
    Park,
}

impl Breaker {
    pub(super) fn new(policy: RetryPolicy) -> Self {
        Self {
            policy,
            failing: HashMap::new(),
            last_success: None,
            failures_in_a_row: 0,
            parked_in_a_row: 0,
            open: None,
        }
    }

    pub(super) fn open(&self) -> Option<&Open> {
        self.open.as_ref()
    }

    /// Returns how long an open circuit makes an event wait. The group stores that delay, and no
    /// reload undoes it, so a long `Retry-After` is served in parts.
    pub(super) fn pause(&self, now: Instant) -> Option<Duration> {
        let left = self.open.as_ref()?.until - now;
        Some(left.min(self.policy.backoff_max) + Duration::from_millis(1))
    }

    /// A receiver whose database is down may still accept pings, so that evidence has a limit.
    fn may_park(&self, cause: Cause) -> bool {
        matches!(cause, Cause::Refused | Cause::Invalid)
            || self.parked_in_a_row < limits::PARKED_IN_A_ROW_MAX
    }

    /// Whether only a ping can show if the endpoint has worked since the event failed. Without
    /// pings, a bad event would block its key forever if no other key has events.
    pub(super) fn needs_ping(&self, id: &str) -> bool {
        self.failing.get(id).is_some_and(|it| {
            matches!(it.cause, Cause::Unknown | Cause::Refused)
                && self.may_park(it.cause)
                && self.last_success < Some(it.at)
        })
    }

    /// Whether a failure of this attempt can park the event. No other request may overlap it.
    pub(super) fn is_last(&self, id: &str, number: u32) -> bool {
        self.failing.get(id).is_some_and(|it| {
            number >= self.policy.retries
                || (it.cause == Cause::Invalid && number >= limits::INVALID_RETRIES_MAX)
        })
    }

    /// `number` is the event's counted failures, this attempt included.
    pub(super) fn start<'a>(&self, id: &'a str, number: u32, now: Instant) -> Attempt<'a> {
        let failed_at = self.failing.get(id).map(|it| it.at);
        Attempt {
            id,
            started: now,
            endpoint_worked: failed_at.is_some() && self.last_success >= failed_at,
            is_last: self.is_last(id, number),
            is_retry: failed_at.is_some(),
        }
    }

    /// Notes that the endpoint has accepted a request, which may be a ping.
    pub(super) fn note_success(&mut self, started: Instant) {
        self.last_success = self.last_success.max(Some(started));
        self.failures_in_a_row = 0;
        // A request that was in flight when the circuit opened says nothing new.
        self.open.take_if(|open| open.since <= started);
    }

    pub(super) fn note_delivery(&mut self, attempt: &Attempt<'_>) {
        self.note_success(attempt.started);
        self.failing.remove(attempt.id);
        self.parked_in_a_row = 0;
    }

    pub(super) fn note_failure(
        &mut self,
        attempt: &Attempt<'_>,
        failed: &Failed,
        now: Instant,
    ) -> Verdict {
        let earlier = self.failing.remove(attempt.id).map_or(0, |it| it.times);
        let is_counted = self.may_park(failed.cause)
            && match failed.cause {
                Cause::Unknown | Cause::Refused => attempt.endpoint_worked,
                Cause::Invalid => earlier > 0,
                Cause::Unavailable | Cause::Gone => false,
            };
        let blames_endpoint = !is_counted && failed.cause != Cause::Invalid;
        self.failures_in_a_row = (self.failures_in_a_row).saturating_add(blames_endpoint.into());
        let is_outage = blames_endpoint && self.failures_in_a_row >= limits::FAILURES_TO_OPEN;
        if is_outage || failed.retry_after > Some(limits::PAUSE_MAX) || self.open.is_some() {
            self.open_circuit(attempt.started, failed, now);
        }
        if is_counted && attempt.is_last {
            self.parked_in_a_row = self.parked_in_a_row.saturating_add(1);
            return Verdict::Park;
        }

        // Entries stay behind when another instance or an operator settles their events.
        if self.failing.len() >= limits::FAILING_EVENTS_MAX {
            self.failing.clear();
        }
        let failing = Failing {
            at: now,
            times: earlier.saturating_add(1),
            cause: failed.cause,
        };
        self.failing.insert(attempt.id.to_owned(), failing);
        // The event comes back a little after the others, so that one of them makes the next trial.
        let reopening = self.pause(now).map(|it| it + self.policy.backoff / 4);
        let delay = self.backoff(earlier).max(reopening.unwrap_or_default());
        match is_counted {
            true => Verdict::Retry(delay),
            false => Verdict::Wait(delay),
        }
    }

    fn open_circuit(&mut self, started: Instant, failed: &Failed, now: Instant) {
        let asked = now + failed.retry_after.unwrap_or_default();
        let failed_trials = match &mut self.open {
            Some(open) if started < open.since => return open.until = open.until.max(asked),
            Some(open) => open.failed_trials.saturating_add(1),
            None => 0,
        };
        self.open = Some(Open {
            since: now,
            failed_trials,
            until: asked.max(now + self.backoff(failed_trials)),
            failed: failed.clone(),
        });
    }

    fn backoff(&self, doublings: u32) -> Duration {
        let delay = self
            .policy
            .backoff
            .saturating_mul(2_u32.saturating_pow(doublings));
        let delay = delay
            .min(self.policy.backoff_max)
            .mul_f64(rand::random_range(0.8..=1.0));
        // A group takes a delay of 0 ms for no failure at all.
        delay.max(Duration::from_millis(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A breaker with a clock that each request advances.
    struct Bench(Breaker, Instant);

    impl Bench {
        fn new(retries: u32) -> Self {
            let policy = RetryPolicy {
                retries,
                backoff: SECOND,
                backoff_max: 60 * SECOND,
            };
            Self(Breaker::new(policy), Instant::now())
        }

        fn start<'a>(&mut self, id: &'a str, number: u32) -> Attempt<'a> {
            self.1 += SECOND;
            self.0.start(id, number, self.1 - SECOND / 2)
        }

        fn end(
            &mut self,
            attempt: &Attempt<'_>,
            cause: Cause,
            retry_after: Option<Duration>,
        ) -> Verdict {
            let failed = Failed {
                cause,
                reason: String::new(),
                quote: String::new(),
                retry_after,
            };
            self.0.note_failure(attempt, &failed, self.1)
        }

        fn fail(&mut self, id: &str, number: u32) -> Verdict {
            let attempt = self.start(id, number);
            self.end(&attempt, Cause::Unknown, None)
        }

        fn deliver(&mut self, id: &str) {
            let attempt = self.start(id, 1);
            self.0.note_delivery(&attempt);
        }
    }

    #[test]
    fn an_outage_parks_nothing_and_its_trial_requests_back_off() {
        let mut bench = Bench::new(1);
        bench.deliver("before");
        for (failures, id) in (1..).zip(["a", "b"].repeat(20)) {
            assert!(matches!(bench.fail(id, 1), Verdict::Wait(_)));
            let pause = bench.0.open().map(|open| open.until - bench.1);
            assert_eq!(pause.is_some(), failures >= 5);
            if let Some(pause) = pause {
                let longest = SECOND * (1 << (failures - 5).min(6)).min(60);
                assert!(
                    (longest * 4 / 5..=longest).contains(&pause),
                    "{failures}: {pause:?}"
                );
            }
        }
        // A request that began in the outage fails after its end.
        let late = bench.start("a", 1);
        bench.deliver("b");
        assert!(matches!(
            bench.end(&late, Cause::Unknown, None),
            Verdict::Wait(_)
        ));
        assert!(bench.0.open().is_none());
    }

    #[test]
    fn an_event_that_fails_between_successes_is_parked() {
        let mut bench = Bench::new(2);
        assert!(matches!(bench.fail("bad", 1), Verdict::Wait(_)));
        assert!(bench.0.needs_ping("bad"));
        bench.deliver("good");
        assert!(!bench.0.needs_ping("bad"));
        assert!(matches!(bench.fail("bad", 1), Verdict::Retry(delay) if delay > SECOND));
        bench.deliver("better");
        let throttled = bench.start("bad", 2);
        assert!(matches!(
            bench.end(&throttled, Cause::Unavailable, None),
            Verdict::Wait(_)
        ));
        bench.deliver("best");
        assert_eq!(bench.fail("bad", 2), Verdict::Park);
    }

    #[test]
    fn pings_alone_allow_parking_three_events_unless_they_were_refused() {
        for (cause, is_fourth_parked) in [(Cause::Unknown, false), (Cause::Refused, true)] {
            let mut bench = Bench::new(1);
            let parked = ["a", "b", "c", "d"].map(|id| {
                let first = bench.start(id, 1);
                bench.end(&first, cause, None);
                if bench.0.needs_ping(id) {
                    bench.0.note_success(bench.1);
                }
                let retry = bench.start(id, 1);
                bench.end(&retry, cause, None) == Verdict::Park
            });
            assert_eq!(parked, [true, true, true, is_fourth_parked]);
        }
    }

    #[test]
    fn any_number_of_invalid_lines_is_parked_quickly_without_an_outage() {
        let mut bench = Bench::new(8);
        for id in ["a", "b", "c", "d", "e", "f"] {
            let parked = [1, 1, 2].map(|number| {
                let is_last = bench.0.is_last(id, number);
                let attempt = bench.start(id, number);
                let is_parked = bench.end(&attempt, Cause::Invalid, None) == Verdict::Park;
                assert_eq!(is_parked, is_last);
                is_parked
            });
            assert_eq!(parked, [false, false, true]);
            assert!(bench.0.open().is_none());
        }
    }

    #[test]
    fn a_short_retry_after_leaves_the_circuit_closed() {
        let mut bench = Bench::new(1);
        let attempt = bench.start("a", 1);
        bench.end(&attempt, Cause::Unavailable, Some(30 * SECOND));
        assert!(bench.0.open().is_none());
    }

    #[test]
    fn retry_after_applies_to_all_events_despite_requests_in_flight() {
        let mut bench = Bench::new(1);
        let [first, second, third] = ["a", "b", "c"].map(|id| bench.start(id, 1));
        let verdict = bench.end(&first, Cause::Unavailable, Some(300 * SECOND));
        assert!(matches!(verdict, Verdict::Wait(delay) if delay.as_secs() == 60));
        bench.0.note_delivery(&second);
        bench.end(&third, Cause::Unavailable, Some(SECOND));
        assert_eq!(
            bench.0.open().map(|it| it.until),
            Some(bench.1 + 300 * SECOND)
        );
    }
}
