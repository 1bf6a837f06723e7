//! The timers of connections.
//!
//! A connection visits the read pool and the thread for handshakes, which both end before the main
//! runtime. Polling a timer of a runtime that has ended panics. So a timer that outlasts such a visit
//! must belong to the main runtime.

use std::pin::Pin;
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use tokio::runtime::Handle;

/// Makes timers of the runtime on which it was created, from any thread.
#[derive(Debug, Clone)]
pub(super) struct MainTimer(Handle);

impl MainTimer {
    pub(super) fn new() -> Self {
        Self(Handle::current())
    }

    pub(super) fn expiring_at(&self, deadline: tokio::time::Instant) -> tokio::time::Sleep {
        let _entered = self.0.enter();
        tokio::time::sleep_until(deadline)
    }
}

impl Timer for MainTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let _entered = self.0.enter();
        TokioTimer::new().sleep_until(deadline)
    }

    fn now(&self) -> Instant {
        TokioTimer::new().now()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_timer_outlives_the_runtime_on_which_it_was_started() {
        let (timer, hour) = (MainTimer::new(), Duration::from_hours(1));
        let visit = std::thread::spawn(move || {
            let other = tokio::runtime::Runtime::new().expect("started");
            let _entered = other.enter();
            (
                timer.sleep(hour),
                timer.expiring_at(tokio::time::Instant::now() + hour),
            )
        });
        let (of_hyper, own) = visit.join().expect("ended");
        assert_eq!((of_hyper.now_or_never(), own.now_or_never()), (None, None));
    }
}
