//! The queue of log lines for standard error. A line that does not fit is dropped and counted.

use std::io::{self, Write};

use huntlog_util::output::OutputQueue;
use prometheus_client::metrics::counter::Counter;
use tracing_subscriber::fmt::MakeWriter;

use crate::limits;

/// A queue of lines for the thread that writes them. Clones share one queue.
#[derive(Clone, Debug)]
pub struct LogQueue {
    lines: OutputQueue,
    dropped: Counter,
}

impl LogQueue {
    /// Starts a queue with its own thread, which writes the lines to `out`. Lines that do
    /// not fit are dropped and counted in `dropped`.
    pub fn start(out: impl Write + Send + 'static, dropped: Counter) -> io::Result<Self> {
        let (counter, mut reported) = (dropped.clone(), 0);
        let lines = OutputQueue::start(out, limits::LOG_QUEUE_BYTES_MAX, move |_| {
            let lines = counter.get();
            if lines > reported {
                reported = lines;
                tracing::warn!(
                    lines,
                    "standard error was not read, and log lines were dropped"
                );
            }
        })?;
        Ok(Self { lines, dropped })
    }

    /// Queues a line to be written, if there is room for it.
    pub fn push(&self, line: Vec<u8>) {
        if !self.lines.push(line) {
            self.dropped.inc();
        }
    }

    /// Waits until the queued lines are written, but no longer than
    /// [`limits::LOG_FLUSH_TIMEOUT`].
    pub fn flush(&self) {
        self.lines.flush(limits::LOG_FLUSH_TIMEOUT);
    }
}

impl Write for &LogQueue {
    /// Queues `line` as one line: the subscriber writes each line in a single call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogQueue {
    type Writer = &'a Self;

    fn make_writer(&'a self) -> &'a Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, pipe};
    use std::thread;

    use super::*;

    /// Nobody reads the pipe, and there are more lines than the pipe and the queue hold.
    #[test]
    fn a_stalled_reader_drops_lines_without_blocking_the_logger() {
        let (reader, writer) = pipe().expect("a pipe");
        let dropped = Counter::default();
        let queue = LogQueue::start(writer, dropped.clone()).expect("a thread");
        let line = |number: usize| format!("{number} {}\n", "x".repeat(1000)).into_bytes();
        let lines = 2 * limits::LOG_QUEUE_BYTES_MAX / 1000;
        for number in 0..lines {
            queue.push(line(number));
        }
        queue.flush();
        assert!(queue.lines.queued_bytes() <= limits::LOG_QUEUE_BYTES_MAX);
        let lost = usize::try_from(dropped.get()).expect("few");
        assert!(lost > 0 && lost < lines, "{lost} of {lines}");

        // Once the pipe is read, the queued lines arrive whole and in order, and so does a
        // new one.
        let kept = lines - lost;
        let reading = thread::spawn(move || {
            let read = BufReader::new(reader).lines().take(kept + 1);
            read.collect::<Result<Vec<_>, _>>().expect("text")
        });
        while queue.lines.queued_bytes() > limits::LOG_QUEUE_BYTES_MAX / 2 {
            thread::yield_now();
        }
        queue.push(line(lines));
        let read = reading.join().expect("no panic");
        let number = |line: &String| -> usize {
            let (number, rest) = line.split_once(' ').expect("a whole line");
            assert_eq!(rest.len(), 1000);
            number.parse().expect("its number")
        };
        let read: Vec<usize> = read.iter().map(number).collect();
        assert!(read.is_sorted_by(|one, next| one < next), "{read:?}");
        assert_eq!(read.last(), Some(&lines));
    }
}
