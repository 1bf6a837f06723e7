//! Stopping a command at Ctrl-C or SIGTERM.

use tokio::signal::unix::{SignalKind, signal};

use crate::failure::Failure;

/// Runs `work` until it ends, or until Ctrl-C or SIGTERM. A signal drops `work`, which runs its
/// cleanup, and gives an error. An interrupted replay continues when the same command runs
/// again.
pub(crate) async fn interruptible(
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let listen = |kind| signal(kind).map_err(Failure::io("listening for signals"));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    tokio::select! {
        result = work => result,
        _ = interrupt.recv() => Err(Failure::Other("interrupted".to_owned())),
        _ = terminate.recv() => Err(Failure::Other("terminated".to_owned())),
    }
}
