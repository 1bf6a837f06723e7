//! A node's reactions to signals. `huntlog-node --help` lists them too.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::flag;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals that are logged and ignored, because a node does not support the actions that they
/// conventionally request.
const IGNORED: [(&str, SignalKind); 2] = [
    ("SIGUSR1", SignalKind::user_defined1()),
    ("SIGUSR2", SignalKind::user_defined2()),
];

/// The signals that tell a node to stop. The others are handled in the background.
#[derive(Debug)]
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Installs the signal handlers. Also returns SIGHUP, which asks for a reload. Must be
    /// called in a tokio runtime.
    pub fn handle() -> io::Result<(Self, Signal)> {
        // The second signal ends the process inside the signal handler, even if the runtime hangs.
        // Handlers run in the order of their registration. Two threads can handle SIGTERM and SIGINT
        // at once, so each signal sets its own flag before it checks the other's.
        let [term, int]: [Arc<AtomicBool>; 2] = Default::default();
        for (signal, own, other) in [(SIGTERM, &term, &int), (SIGINT, &int, &term)] {
            flag::register_conditional_shutdown(signal, 0, own.clone())?;
            flag::register(signal, own.clone())?;
            flag::register_conditional_shutdown(signal, 0, other.clone())?;
        }
        // With a handler, a write beyond the file size limit returns an error. Without one, the
        // signal would kill the process with no explanation.
        flag::register(SIGXFSZ, Arc::default())?;
        for (name, kind) in IGNORED {
            let mut ignored = signal(kind)?;
            tokio::spawn(async move {
                while ignored.recv().await.is_some() {
                    tracing::info!("{name} is ignored; a changed configuration needs a restart");
                }
            });
        }
        let stop = Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        };
        Ok((stop, signal(SignalKind::hangup())?))
    }

    /// Waits until the node is told to stop.
    pub async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
        tracing::info!("received a signal to stop");
    }
}
