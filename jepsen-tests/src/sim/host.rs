//! A simulated machine with one process on it. It has its own runtime and its own clock,
//! and uses nothing of the real machine.

use std::future::Future;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use super::interpose;

/// The state of a process: running or paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Running,
    /// Stopped as if by SIGSTOP, while the machine's clocks go on.
    Paused {
        since: Duration,
    },
}

pub(super) struct Process {
    runtime: Runtime,
    activity: Activity,
    /// The drift of its monotonic clock, in parts per million; positive when it is fast.
    drift_ppm: i64,
    /// Simulated time not yet passed on to its runtime, in nanoseconds.
    owed_nanos: i64,
    /// The time by which the drift has put its clocks ahead so far, in nanoseconds.
    drifted_nanos: i64,
    wall_ahead_ms: i64,
}

impl Process {
    /// Starts `main` on a machine of its own.
    pub(super) fn start(main: impl Future<Output = ()> + Send + 'static) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without threads and sockets");
        runtime.spawn(main);
        Self {
            runtime,
            activity: Activity::Running,
            drift_ppm: 0,
            owed_nanos: 0,
            drifted_nanos: 0,
            wall_ahead_ms: 0,
        }
    }

    /// Runs `task` on the same machine, until the process ends.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Sets the offset of its wall clock, in milliseconds; positive when it is ahead.
    pub(super) fn set_wall_ahead_ms(&mut self, ahead_ms: i64) {
        self.wall_ahead_ms = ahead_ms;
    }

    /// Sets the drift of its monotonic clock, in parts per million.
    pub(super) fn set_drift_ppm(&mut self, drift_ppm: i64) {
        self.drift_ppm = drift_ppm;
    }

    pub(super) fn drifted_ms(&self) -> i64 {
        self.drifted_nanos / 1_000_000
    }

    pub(super) fn pause(&mut self, now: Duration) {
        if self.activity == Activity::Running {
            self.activity = Activity::Paused { since: now };
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.activity != Activity::Running
    }

    pub(super) fn resume(&mut self, now: Duration) {
        if let Activity::Paused { since } = self.activity {
            self.activity = Activity::Running;
            interpose::set_wall_ahead_ms(self.wall_ahead_ms);
            self.runtime
                .block_on(async { tokio::time::advance(now - since).await });
        }
    }

    /// Runs the process for `tick` of the world's time.
    pub(super) fn run(&mut self, tick: Duration) {
        if self.is_paused() {
            return;
        }
        let tick = i64::try_from(tick.as_nanos()).expect("a tick is short");
        let drift = tick * self.drift_ppm / 1_000_000;
        self.drifted_nanos += drift;
        self.owed_nanos += tick + drift;
        // A runtime's timers have a resolution of one millisecond.
        let millis = self.owed_nanos / 1_000_000;
        self.owed_nanos -= millis * 1_000_000;
        interpose::set_wall_ahead_ms(self.wall_ahead_ms);
        let mine = Duration::from_millis(u64::try_from(millis).unwrap_or(0));
        self.runtime
            .block_on(async { tokio::time::sleep(mine).await });
        interpose::set_wall_ahead_ms(0);
    }
}
