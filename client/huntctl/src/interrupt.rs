//! Stopping a command at Ctrl-C, SIGTERM or SIGHUP.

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
    hangup: Option<Signal>,
}

impl Signals {
    fn listen() -> Result<Self, Failure> {
        let listen = |kind| signal(kind).map_err(Failure::io("listening for signals"));
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: (!is_hangup_ignored())
                .then(|| listen(SignalKind::hangup()))
                .transpose()?,
        })
    }

    async fn next(&mut self) -> Failure {
        tokio::select! {
            _ = self.interrupt.recv() => Failure::Other("interrupted".to_owned()),
            _ = self.terminate.recv() => Failure::Other("terminated".to_owned()),
            Some(()) = async { self.hangup.as_mut()?.recv().await } => Failure::Other("hung up".to_owned()),
        }
    }
}

/// Whether the process runs under `nohup`, which a handler would defeat.
#[expect(unsafe_code, reason = "no safe interface reads a signal's action")]
fn is_hangup_ignored() -> bool {
    // SAFETY: the structure is plain data, and without a new action the call only fills it in.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Runs `work` until it ends, or until a signal. A signal drops `work`, which runs its
/// cleanup, and gives an error. An interrupted replay continues when the same command runs
/// again.
pub(crate) async fn interruptible<T>(
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut signals = Signals::listen()?;
    tokio::select! {
        result = work => result,
        failure = signals.next() => Err(failure),
    }
}

/// Waits for the append of one batch. A signal leaves its outcome unknown.
pub(crate) async fn unless_interrupted(
    append: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let unknown =
        |signal| Failure::Unavailable(format!("{signal}: the events may or may not be applied"));
    interruptible(async { Ok(append.await) })
        .await
        .map_err(unknown)?
}

/// Returns a flag that the first signal sets, so that a command can wait for its writes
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
