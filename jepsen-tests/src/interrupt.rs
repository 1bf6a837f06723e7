//! SIGINT, SIGTERM and SIGHUP. A command catches them from its start and checks for
//! them between its steps, because a process that a signal kills cannot clean up.

use std::{fs, io};

use rustix::process::Signal;
use tokio::runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("interrupted by {0}; there is no verdict")]
pub struct Interrupted(&'static str);

/// The signals that stop a command.
#[derive(Debug, Clone)]
pub struct Interrupts(watch::Receiver<Option<Interrupted>>);

impl Interrupts {
    /// Catches the signals, so that they no longer kill the process. This includes signals that
    /// are inherited as ignored, as in a shell's background job. The exception is SIGHUP, which
    /// stays ignored under `nohup`.
    pub fn catch() -> io::Result<Self> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let status = fs::read_to_string("/proc/self/status")?;
        let stays = is_ignored(Signal::HUP, &status);
        let (mut interrupt, mut terminate, mut hangup) = {
            let _entered = runtime.enter();
            (
                signal(SignalKind::interrupt())?,
                signal(SignalKind::terminate())?,
                (!stays).then(|| signal(SignalKind::hangup())).transpose()?,
            )
        };
        let (sender, receiver) = watch::channel(None);
        std::thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || {
                // Only the first signal counts.
                runtime.block_on(async {
                    let name = tokio::select! {
                        _ = interrupt.recv() => "SIGINT",
                        _ = terminate.recv() => "SIGTERM",
                        Some(()) = async { hangup.as_mut()?.recv().await } => "SIGHUP",
                    };
                    sender.send_replace(Some(Interrupted(name)));
                });
            })?;
        Ok(Self(receiver))
    }

    pub fn check(&self) -> Result<(), Interrupted> {
        match *self.0.borrow() {
            None => Ok(()),
            Some(interrupted) => Err(interrupted),
        }
    }

    pub async fn wait(&self) -> Interrupted {
        let mut receiver = self.0.clone();
        let found = receiver.wait_for(Option::is_some).await;
        match found.ok().and_then(|found| *found) {
            Some(interrupted) => interrupted,
            // The thread that catches signals is gone, so no signal will be reported.
            None => std::future::pending().await,
        }
    }
}

/// Whether a process with this `/proc/PID/status` ignores the signal.
fn is_ignored(signal: Signal, status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_kernel_mask() {
        let under_nohup = "Name:\tx\nSigBlk:\t0000000000000002\nSigIgn:\t0000000000000001\n";
        assert!(is_ignored(Signal::HUP, under_nohup));
        assert!(!is_ignored(Signal::INT, under_nohup));
        assert!(!is_ignored(Signal::HUP, "SigIgn:\t0000000000004000\n"));
        assert!(!is_ignored(Signal::HUP, ""));
    }
}
