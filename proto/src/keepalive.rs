//! Detection of dead HTTP/2 connections that does not mistake a slow link for one.
//!
//! hyper closes a connection whose ping is not acknowledged in time, but a ping queues behind the
//! data that was written before it. So hyper only sends the pings, and [`Keepalive`] fails the
//! connection once no byte at all has arrived for a while. The sender of a large message would
//! hear nothing, so its receiver sends receipts: empty frames of a type that HTTP/2 ignores.

use std::io;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// The ping timeout to give hyper, which needs one. It is too long to matter.
pub const PING_TIMEOUT: Duration = Duration::from_hours(24);

/// The bytes that count as one step of a transfer: a full TLS record, or a full HTTP/2 frame of the
/// default size.
pub const PROGRESS_BYTES: usize = 16 << 10;

/// A frame without payload, of an unassigned type (RFC 9113, section 4.1).
const RECEIPT: &[u8] = &[0, 0, 0, 0xf8, 0, 0, 0, 0, 0];
/// The time without a write after which arriving bytes get a receipt.
const RECEIPT_INTERVAL: Duration = Duration::from_millis(500);
/// The number of checks in a row that must find silence. A pause of this process, however long,
/// counts as only one.
const SILENT_CHECKS_MAX: u32 = 3;
/// The most bytes of an [`Activity::arrival`]. More mean that whole frames wait for their reader.
pub const ARRIVAL_BYTES_MAX: usize = 128 << 10;
/// The time without progress after which further bytes count as a new arrival.
const ARRIVAL_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The most bytes that are read ahead of HTTP/2.
const READ_AHEAD_BYTES_MAX: usize = 16 * PROGRESS_BYTES;

/// The state that a connection shares with its users.
#[derive(Debug, Default)]
pub struct Activity {
    sends_receipts: AtomicBool,
    progress: Mutex<Progress>,
}

/// The times at which another [`PROGRESS_BYTES`] had arrived.
#[derive(Debug, Default)]
struct Progress {
    /// The first time since [`Activity::take_arrival`], or since a pause.
    first: Option<Instant>,
    last: Option<Instant>,
    /// The bytes that have arrived after `first`.
    bytes: usize,
}

impl Progress {
    fn arrival(&self) -> Option<Range<Instant>> {
        (self.bytes <= ARRIVAL_BYTES_MAX).then_some(self.first?..self.last?)
    }
}

impl Activity {
    /// Turns receipts on. They are off at first, because some HTTP/2 clients, such as .NET's, close
    /// the connection on a frame of an unknown type.
    pub fn send_receipts(&self) {
        self.sends_receipts.store(true, Ordering::Relaxed);
    }

    /// Returns the last time after `start` at which another [`PROGRESS_BYTES`] had arrived, or else
    /// `start`.
    pub fn progress_since(&self, start: Instant) -> Instant {
        self.progress().last.map_or(start, |last| last.max(start))
    }

    /// Returns the period in which bytes have been arriving since the last [`Self::take_arrival`].
    pub fn arrival(&self) -> Option<Range<Instant>> {
        self.progress().arrival()
    }

    /// Returns [`Self::arrival`], and begins a new period.
    pub fn take_arrival(&self) -> Option<Range<Instant>> {
        let mut progress = self.progress();
        let arrival = progress.arrival();
        progress.first = None;
        arrival
    }

    fn note_progress(&self, now: Instant) {
        let mut progress = self.progress();
        let has_paused = progress
            .last
            .replace(now)
            .is_some_and(|last| now - last > ARRIVAL_PAUSE_MAX);
        if has_paused || progress.first.is_none() {
            (progress.first, progress.bytes) = (Some(now), 0);
        } else {
            progress.bytes = progress.bytes.saturating_add(PROGRESS_BYTES);
        }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Awaits `future`, but gives up after `timeout` without progress. A response can be large, or
    /// queue behind a large one.
    pub async fn unless_silent<F: Future>(
        &self,
        timeout: Duration,
        future: F,
    ) -> Option<F::Output> {
        let (mut future, mut since) = (pin!(future), Instant::now());
        loop {
            match tokio::time::timeout_at(since + timeout, &mut future).await {
                Ok(output) => return Some(output),
                Err(_) if self.progress_since(since) == since => return None,
                Err(_) => since = self.progress_since(since),
            }
        }
    }
}

/// An operation that can have to wait for the other end. With TLS, a write can succeed while a
/// flush waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Output {
    Write,
    Flush,
}

/// The byte stream of an HTTP/2 connection, which fails when the other end has gone silent.
#[derive(Debug)]
pub struct Keepalive<S> {
    inner: S,
    activity: Arc<Activity>,
    silence_max: Duration,
    next_check: Pin<Box<Sleep>>,
    silent_checks: u32,
    /// The bytes that have arrived since progress was last recorded.
    arrived_bytes: usize,
    /// The times of the first and the last read since the last write.
    reading: Option<(Instant, Instant)>,
    /// The part of a receipt that is still to be written.
    receipt: &'static [u8],
    blocked: Option<Output>,
    read_ahead: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Keepalive<S> {
    /// Wraps `inner`, which has to be pinged after at most two thirds of `silence_max`.
    pub fn new(inner: S, silence_max: Duration, activity: Arc<Activity>) -> Self {
        Self {
            inner,
            activity,
            silence_max,
            next_check: Box::pin(sleep(silence_max / SILENT_CHECKS_MAX)),
            silent_checks: 0,
            arrived_bytes: 0,
            reading: None,
            receipt: &[],
            blocked: None,
            read_ahead: Vec::new(),
        }
    }

    fn schedule_check(&mut self, now: Instant, silent_checks: u32) {
        self.silent_checks = silent_checks;
        let interval = self.silence_max / SILENT_CHECKS_MAX;
        self.next_check.as_mut().reset(now + interval);
    }

    fn note_arrival(&mut self, bytes: usize) {
        let now = Instant::now();
        self.schedule_check(now, 0);
        self.reading.get_or_insert((now, now)).1 = now;
        self.arrived_bytes += bytes;
        if self.arrived_bytes >= PROGRESS_BYTES {
            self.arrived_bytes = 0;
            self.activity.note_progress(now);
        }
    }

    /// Stays pending until the connection has been silent for too long.
    fn poll_silence<T>(&mut self, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        while self.silent_checks < SILENT_CHECKS_MAX {
            ready!(self.next_check.as_mut().poll(context));
            self.schedule_check(Instant::now(), self.silent_checks + 1);

            // h2 does not read while it cannot write a ping or its acknowledgement.
            let before = self.read_ahead.len();
            if self.blocked.is_some() && before < READ_AHEAD_BYTES_MAX {
                let mut arrived = (&mut self.inner).take(PROGRESS_BYTES as u64);
                let _ = pin!(arrived.read_to_end(&mut self.read_ahead)).poll(context)?;
            }
            if self.read_ahead.len() > before {
                self.note_arrival(self.read_ahead.len() - before);
                // The reader may be waiting for these very bytes.
                context.waker().wake_by_ref();
            }
        }
        let message = format!("the connection was silent for {:?}", self.silence_max);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)))
    }

    /// Passes on the result of a write or a flush. One that had to wait shows that the other end
    /// takes bytes, even if it sends no receipts.
    fn watch_output<T>(
        &mut self,
        context: &mut Context<'_>,
        output: Output,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_pending() {
            self.blocked = Some(output);
            return self.poll_silence(context);
        }
        if self.blocked.take_if(|it| *it == output).is_some() {
            self.schedule_check(Instant::now(), 0);
        }
        result
    }

    fn poll_receipt(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.receipt.is_empty() {
            let written = Pin::new(&mut self.inner).poll_write(context, self.receipt);
            match ready!(self.watch_output(context, Output::Write, written))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.receipt = &self.receipt[bytes..],
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Keepalive<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        if !self.read_ahead.is_empty() {
            let bytes = room.min(self.read_ahead.len());
            buffer.put_slice(self.read_ahead.drain(..bytes).as_slice());
            return Poll::Ready(Ok(()));
        }
        let read = Pin::new(&mut self.inner).poll_read(context, buffer);
        if read.is_pending() {
            return self.poll_silence(context);
        }
        self.note_arrival(room - buffer.remaining());
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Keepalive<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_receipt(context))?;
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.reading = None;
        self.watch_output(context, Output::Write, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // h2 flushes whenever it has read all that has arrived, and only between two frames.
        if let Some((first, last)) = self.reading
            && last >= first + RECEIPT_INTERVAL
            && self.receipt.is_empty()
            && self.activity.sends_receipts.load(Ordering::Relaxed)
        {
            (self.receipt, self.reading) = (RECEIPT, Some((last, last)));
        }
        ready!(self.poll_receipt(context))?;
        let flushed = Pin::new(&mut self.inner).poll_flush(context);
        self.watch_output(context, Output::Flush, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.inner).poll_shutdown(context);
        self.watch_output(context, Output::Flush, closed)
    }
}
