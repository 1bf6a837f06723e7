//! Standard output, and the log on standard error.

use std::io::{self, IsTerminal as _, Write};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

use huntlog_json::text::printable;
use prometheus_client::metrics::counter::Counter;
use tracing_subscriber::EnvFilter;

use crate::failure::Failure;
use crate::limits;

pub(crate) fn print(text: &str) -> Result<(), Failure> {
    match writeln!(io::stdout(), "{text}") {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(Failure::io("writing to standard output")),
    }
}

pub(crate) fn print_message(message: &str) {
    for line in message.lines() {
        // There is nowhere else to report a failure.
        let _ = writeln!(io::stderr(), "huntlog-notifier: {}", printable(line));
    }
}

/// The log's queue. A write to a pipe blocks while nobody reads it, so a thread does the writing,
/// and lines that do not fit are dropped and counted.
#[derive(Clone)]
struct Queue {
    /// `None` ends the thread.
    lines: SyncSender<Option<Vec<u8>>>,
    dropped: Counter,
}

impl Write for Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.lines.try_send(Some(line.to_vec())).is_err() {
            self.dropped.inc();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The running log. Dropping it waits up to a second for the lines in the queue.
pub(crate) struct Log {
    queue: Queue,
    ended: Receiver<()>,
}

impl Log {
    pub(crate) fn start(dropped: Counter) -> Self {
        let (lines, queued) = mpsc::sync_channel::<Option<Vec<u8>>>(limits::LOG_QUEUE_LINES);
        let (running, ended) = mpsc::channel();
        std::thread::spawn(move || {
            let _running = running;
            for line in queued.iter().map_while(|line| line) {
                let _ = io::stderr().write_all(&line);
            }
        });
        let queue = Queue { lines, dropped };
        let writer = queue.clone();
        tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::try_from_env("HUNTLOG_LOG").unwrap_or("info".into()))
            .with_ansi(io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none())
            .with_target(false)
            .with_writer(move || writer.clone())
            .init();
        Self { queue, ended }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        let _ = self.queue.lines.try_send(None);
        let _ = self.ended.recv_timeout(Duration::from_secs(1));
    }
}
