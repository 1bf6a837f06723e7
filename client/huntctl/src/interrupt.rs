//! Stopping a command at Ctrl-C or SIGTERM.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{EXIT_UNKNOWN, Failure};
use crate::output::print_message;

/// The time that an interrupted command gets to print the outcomes of its last writes.
const TIME_FOR_OUTPUT: Duration = Duration::from_secs(5);

struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn listen() -> Result<Self, Failure> {
        let listen = |kind| signal(kind).map_err(Failure::io("listening for signals"));
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    async fn next(&mut self) -> Failure {
        tokio::select! {
            _ = self.interrupt.recv() => Failure::Other("interrupted".to_owned()),
            _ = self.terminate.recv() => Failure::Other("terminated".to_owned()),
        }
    }
}

/// Runs `work` until it ends, or until Ctrl-C or SIGTERM. A signal drops `work`, which runs its
/// cleanup, and gives an error. An interrupted replay continues when the same command runs
/// again.
pub(crate) async fn interruptible(
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    tokio::select! {
        result = work => result,
        failure = signals.next() => Err(failure),
    }
}

/// Returns a flag that the first Ctrl-C or SIGTERM sets, so that a command can wait for its writes
/// in flight, which end within `timeout`. The command may be blocked on its output, so the process
/// ends soon after that time, or at a further Ctrl-C.
pub(crate) fn flag_of_first_signal(timeout: Duration) -> Result<Arc<AtomicBool>, Failure> {
    let mut signals = Signals::listen()?;
    let is_interrupted = Arc::new(AtomicBool::new(false));
    let flag = is_interrupted.clone();
    tokio::spawn(async move {
        signals.next().await;
        is_interrupted.store(true, Relaxed);
        // A full pipe blocks a write, and must not keep this task from the next signal.
        let say = |message| tokio::task::spawn_blocking(move || print_message(message));
        say("waiting for the events in flight; press Ctrl-C again to stop at once");
        let patience = timeout.saturating_add(TIME_FOR_OUTPUT);
        // Programs such as `timeout` send SIGTERM twice, so only Ctrl-C counts.
        let _ = tokio::time::timeout(patience, signals.interrupt.recv()).await;
        let said = say("interrupted: events without a printed outcome may or may not be applied");
        let _ = tokio::time::timeout(Duration::from_secs(1), said).await;
        std::process::exit(EXIT_UNKNOWN.into());
    });
    Ok(flag)
}
