//! Standard output, and the log on standard error.

use std::io::{self, IsTerminal as _, Write};
use std::time::Duration;

use huntlog_util::output::OutputQueue;
use huntlog_util::text::printable;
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

/// The log's queue. Lines that do not fit are dropped and counted.
#[derive(Clone)]
struct Queue {
    lines: OutputQueue,
    dropped: Counter,
}

impl Write for Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !self.lines.push(line.to_vec()) {
            self.dropped.inc();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The running log. Dropping it waits up to a second for the lines in the queue.
pub(crate) struct Log(OutputQueue);

impl Log {
    pub(crate) fn start(dropped: Counter) -> Result<Self, Failure> {
        let lines = OutputQueue::start(io::stderr(), limits::LOG_QUEUE_BYTES_MAX, |_| ())
            .map_err(Failure::io("starting the log's thread"))?;
        let writer = Queue {
            lines: lines.clone(),
            dropped,
        };
        tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::try_from_env("HUNTLOG_LOG").unwrap_or("info".into()))
            .with_ansi(io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none())
            .with_target(false)
            .with_writer(move || writer.clone())
            .init();
        Ok(Self(lines))
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.0.flush(Duration::from_secs(1));
    }
}
