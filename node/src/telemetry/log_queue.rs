//! The queue of log lines for standard error.
//!
//! A write to a pipe blocks while nobody reads the pipe. So one thread does all writing,
//! and the others put their lines into a bounded queue. A line that does not fit is dropped
//! and counted.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::thread;

use prometheus_client::metrics::counter::Counter;
use tracing_subscriber::fmt::MakeWriter;

use crate::limits;

/// A queue of lines for the thread that writes them. Clones share one queue.
#[derive(Clone, Debug)]
pub struct LogQueue {
    messages: Sender<Message>,
    waiting_bytes: Arc<AtomicUsize>,
    dropped: Counter,
}

#[derive(Debug)]
enum Message {
    Line(Vec<u8>),
    /// A request that is answered once everything before it is written.
    Flush(SyncSender<()>),
}

impl LogQueue {
    /// Starts a queue with its own thread, which writes the lines to `out`. Lines that do
    /// not fit are dropped and counted in `dropped`.
    pub fn start(out: impl Write + Send + 'static, dropped: Counter) -> io::Result<Self> {
        let (messages, received) = mpsc::channel();
        let queue = Self {
            messages,
            waiting_bytes: Arc::default(),
            dropped,
        };
        let (waiting_bytes, dropped) = (queue.waiting_bytes.clone(), queue.dropped.clone());
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || write_lines(&received, &waiting_bytes, &dropped, out))?;
        Ok(queue)
    }

    /// Queues a line to be written, if there is room for it.
    pub fn push(&self, line: Vec<u8>) {
        let cost = cost(&line);
        let with_it = |waiting: usize| {
            let bytes = waiting + cost;
            (bytes <= limits::LOG_QUEUE_BYTES_MAX).then_some(bytes)
        };
        let room = self
            .waiting_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, with_it);
        if room.is_err() || self.messages.send(Message::Line(line)).is_err() {
            self.dropped.inc();
        }
    }

    /// Waits until the queued lines are written, but no longer than
    /// [`limits::LOG_FLUSH_TIMEOUT`].
    pub fn flush(&self) {
        let (written, wait) = mpsc::sync_channel(1);
        if self.messages.send(Message::Flush(written)).is_ok() {
            // A timeout means that nobody is reading the output, so waiting longer is useless.
            let _ = wait.recv_timeout(limits::LOG_FLUSH_TIMEOUT);
        }
    }
}

fn cost(line: &[u8]) -> usize {
    line.len() + limits::LOG_LINE_OVERHEAD_BYTES
}

fn write_lines(
    received: &Receiver<Message>,
    waiting_bytes: &AtomicUsize,
    dropped: &Counter,
    mut out: impl Write,
) {
    let mut told = 0;
    while let Ok(message) = received.recv() {
        match message {
            Message::Line(line) => {
                let written = out.write_all(&line);
                waiting_bytes.fetch_sub(cost(&line), Ordering::Relaxed);
                let lines = dropped.get();
                if written.is_ok() && lines > told {
                    told = lines;
                    tracing::warn!(
                        lines,
                        "standard error was not read, and log lines were dropped"
                    );
                }
            }
            // Sending fails if the flush has stopped waiting.
            Message::Flush(written) => drop(written.send(())),
        }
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
        assert!(queue.waiting_bytes.load(Ordering::Relaxed) <= limits::LOG_QUEUE_BYTES_MAX);
        let lost = usize::try_from(dropped.get()).expect("few");
        assert!(lost > 0 && lost < lines, "{lost} of {lines}");

        // Once the pipe is read, the queued lines arrive whole and in order, and so does a
        // new one.
        let kept = lines - lost;
        let reading = thread::spawn(move || {
            let read = BufReader::new(reader).lines().take(kept + 1);
            read.collect::<Result<Vec<_>, _>>().expect("text")
        });
        while queue.waiting_bytes.load(Ordering::Relaxed) > limits::LOG_QUEUE_BYTES_MAX / 2 {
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
