//! Stopping a command at Ctrl-C, SIGTERM or SIGHUP.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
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
pub(crate) fn is_hangup_ignored() -> bool {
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

/// Lets a command wait for its writes in flight after a signal.
pub(crate) struct Interruption {
    is_requested: AtomicBool,
    /// What is said if the process has to end before the command does.
    progress: Mutex<String>,
}

impl Interruption {
    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Relaxed)
    }

    pub(crate) fn set_progress(&self, progress: String) {
        *self.progress.lock().expect("no holder panics") = progress;
    }
}

/// Listens for the first signal, after which the writes in flight end within `timeout`. The command
/// may be blocked on its output, so the process ends soon after that time, or at a further Ctrl-C.
pub(crate) fn listen(timeout: Duration) -> Result<Arc<Interruption>, Failure> {
    let mut signals = Signals::listen()?;
    let interruption = Arc::new(Interruption {
        is_requested: AtomicBool::new(false),
        progress: Mutex::new("nothing was sent".to_owned()),
    });
    let shared = interruption.clone();
    tokio::spawn(async move {
        signals.next().await;
        shared.is_requested.store(true, Relaxed);
        // A full pipe blocks a write, and must not keep this task from the next signal.
        let say = |message: String| tokio::task::spawn_blocking(move || print_message(&message));
        say("waiting for the events in flight; press Ctrl-C again to stop at once".to_owned());
        let patience = timeout.saturating_add(TIME_FOR_OUTPUT);
        // Programs such as `timeout` send SIGTERM twice, so only Ctrl-C counts.
        let _ = tokio::time::timeout(patience, signals.interrupt.recv()).await;
        let progress = shared.progress.lock().expect("no holder panics").clone();
        let said = say(format!("interrupted: {progress}"));
        let _ = tokio::time::timeout(Duration::from_secs(1), said).await;
        std::process::exit(EXIT_UNKNOWN.into());
    });
    Ok(interruption)
}
