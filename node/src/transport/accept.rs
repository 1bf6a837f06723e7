//! Accepts a port's connections. Each holds one of the port's slots.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use huntlog_proto::keepalive::{Activity, Keepalive};
use huntlog_raft::Corked;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};
use tonic::transport::server::Connected;

use super::ConnectionInfo;
use super::movable::poll_move_to_close;
use super::timer::MainTimer;
use crate::admission::{ConnectionAppends, ConnectionSlot, ConnectionSlots};
use crate::auth::{ConnectionAuth, Handshake};
use crate::platform::{ByteStream, Listen, Threads};
use crate::telemetry::{Metrics, Traffic, Warned};

/// The pause after a failed accept, for example when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A listening port with a limited number of slots.
#[derive(Debug)]
pub(crate) struct Acceptor {
    listener: Box<dyn Listen>,
    slots: Arc<ConnectionSlots>,
    /// An accepted connection that has no slot yet.
    arrived: Option<(Box<dyn ByteStream>, SocketAddr)>,
    /// The metrics that count client connections; `None` on other ports.
    clients: Option<Arc<Metrics>>,
    traffic: Traffic,
    warned: Warned,
    /// The thread for TLS handshakes, if the port has one.
    pub(super) handshakes: Option<Threads>,
}

impl Acceptor {
    /// Creates an acceptor with at most `slots` connections open at once. When all slots are
    /// taken, the connection that has been idle for longest is closed to admit a new one. If no
    /// connection is idle, the new connection waits.
    pub(crate) fn new(listener: Box<dyn Listen>, slots: usize) -> Self {
        Self {
            listener,
            slots: ConnectionSlots::new(slots),
            arrived: None,
            clients: None,
            traffic: Traffic::default(),
            warned: Warned::default(),
            handshakes: None,
        }
    }

    /// Makes this the acceptor of the client port: each connection is counted in `metrics`,
    /// and has a limited share of the node's appends in flight.
    pub(crate) fn for_clients(mut self, metrics: Arc<Metrics>) -> Self {
        self.clients = Some(metrics);
        self
    }

    pub(crate) fn with_handshakes_on(mut self, thread: Option<Threads>) -> Self {
        self.handshakes = thread;
        self
    }

    pub(crate) fn counting(mut self, traffic: Traffic) -> Self {
        self.traffic = traffic;
        self
    }

    /// Waits for the next connection and a slot for it. A failed accept is retried: it
    /// concerns only one connection, or its cause is temporary.
    pub(crate) async fn accept(&mut self) -> Connection {
        loop {
            // `arrived` keeps the connection if this call is cancelled while it waits for a
            // slot.
            if self.arrived.is_none() {
                match self.listener.accept().await {
                    Ok(arrived) => self.arrived = Some(arrived),
                    Err(error) => {
                        if self.warned.is_due() {
                            tracing::warn!(%error, "a connection could not be accepted");
                        }
                        // The usual cause is a lack of file descriptors. Closing a
                        // connection frees one.
                        self.slots.close_longest_idle();
                        sleep(ACCEPT_PAUSE).await;
                        continue;
                    }
                }
            }
            let place = self.slots.take_slot().await;
            if let Some((stream, address)) = self.arrived.take() {
                let mut connection =
                    Connection::new(stream, Some(address), place, self.clients.clone());
                connection.traffic = self.traffic.clone();
                return connection;
            }
        }
    }
}

/// A connection, which holds one of its port's slots.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: Box<dyn ByteStream>,
    /// Bytes that were put back to be read again, stored in reverse order.
    read_ahead: Vec<u8>,
    silence: Option<IdleTimeout>,
    /// The number of bytes still expected, and the deadline by which they must arrive.
    expected: Option<(usize, Pin<Box<Sleep>>)>,
    timer: MainTimer,
    /// Whether the other end has begun to speak HTTP/1.
    pub(crate) is_http1: bool,
    pub(crate) auth: Arc<ConnectionAuth>,
    pub(crate) activity: Arc<Activity>,
    share: Option<ConnectionAppends>,
    counted: Option<Arc<Metrics>>,
    traffic: Traffic,
    /// A channel that carries no messages. Its receivers see it close when the connection ends.
    end: watch::Sender<()>,
    place: ConnectionSlot,
}

/// A timeout that expires when this node writes nothing to a connection. Every write restarts
/// it, and so do the first bytes that arrive after a write, since they begin a request.
#[derive(Debug)]
struct IdleTimeout {
    max: Duration,
    /// Whether this is the time for the first request.
    is_first: bool,
    has_read_since_write: bool,
    over: Pin<Box<Sleep>>,
}

impl IdleTimeout {
    fn restart(&mut self) {
        self.is_first = false;
        self.over.as_mut().reset(Instant::now() + self.max);
    }
}

impl Connection {
    fn new(
        stream: Box<dyn ByteStream>,
        remote: Option<SocketAddr>,
        place: ConnectionSlot,
        counted: Option<Arc<Metrics>>,
    ) -> Self {
        if let Some(metrics) = &counted {
            metrics.node.client_connections.inc();
        }
        Self {
            stream,
            read_ahead: Vec::new(),
            silence: None,
            expected: None,
            timer: MainTimer::new(),
            is_http1: false,
            auth: ConnectionAuth::new(remote, None, place.usage.clone()),
            activity: Arc::default(),
            share: counted.is_some().then(ConnectionAppends::default),
            counted,
            traffic: Traffic::default(),
            end: watch::Sender::default(),
            place,
        }
    }

    /// Wraps a connection that this node has made, so that it can be closed like an accepted one.
    pub(super) async fn dialled(stream: Box<dyn ByteStream>, handshake: Handshake) -> Self {
        let mut connection = Self::new(
            stream,
            None,
            ConnectionSlots::new(1).take_slot().await,
            None,
        );
        connection.auth =
            ConnectionAuth::new(None, Some(handshake), connection.place.usage.clone());
        connection
    }

    /// Takes the stream out for a handshake, and leaves an empty stream in its place.
    pub(super) fn take_stream(&mut self) -> Box<dyn ByteStream> {
        std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()))
    }

    /// Puts the stream back after a handshake, and records what the handshake has proved.
    pub(super) fn set_stream(&mut self, stream: Box<dyn ByteStream>, handshake: Option<Handshake>) {
        self.stream = stream;
        self.auth = ConnectionAuth::new(self.auth.remote, handshake, self.place.usage.clone());
    }

    /// Waits until the connection has to close.
    pub(super) fn unwanted(&self) -> impl Future<Output = ()> {
        let usage = &self.place.usage;
        std::future::poll_fn(|context| usage.poll_unwanted(context))
    }

    /// Makes reads fail at `deadline`, unless `bytes` have been read by then.
    pub(super) fn expect_bytes(&mut self, bytes: usize, deadline: Instant) {
        self.expected = Some((bytes, Box::pin(self.timer.expiring_at(deadline))));
    }

    /// Makes reads fail if this node writes nothing to the connection for too long: for
    /// `first` until the first request or write, and for `max` after each write. This disconnects
    /// clients that never send a whole request.
    pub(crate) fn or_fail_after(mut self, first: Duration, max: Duration) -> Self {
        let over = Box::pin(sleep(first));
        self.silence = Some(IdleTimeout {
            max,
            is_first: true,
            has_read_since_write: true,
            over,
        });
        self
    }

    /// Makes this HTTP/2 connection fail once nothing has arrived for `silence_max`.
    pub(crate) fn kept_alive(mut self, silence_max: Duration) -> Self {
        let activity = self.activity.clone();
        self.stream = Box::new(Keepalive::new(self.take_stream(), silence_max, activity));
        self
    }

    /// Combines the small writes of this connection from now on.
    pub(crate) fn corked(mut self) -> Self {
        self.stream = Box::new(Corked::new(self.take_stream()));
        self
    }

    /// Puts back bytes that were read, to be read again.
    pub(crate) fn put_back(&mut self, bytes: &[u8]) {
        self.read_ahead.extend(bytes.iter().rev());
    }

    fn answered(&mut self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(bytes)) = written {
            self.traffic.sent.inc_by(*bytes as u64);
        }
        if let Some(silence) = &mut self.silence
            && matches!(written, Poll::Ready(Ok(1..)))
        {
            silence.restart();
            silence.has_read_since_write = false;
            self.place.usage.touch();
        }
    }

    /// Fails once the connection has to close.
    fn check_wanted(&self, context: &Context<'_>) -> io::Result<()> {
        match self.place.usage.poll_unwanted(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(metrics) = &self.counted {
            metrics.node.client_connections.dec();
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        ConnectionInfo {
            auth: self.auth.clone(),
            activity: self.activity.clone(),
            share: self.share.clone(),
            usage: self.place.usage.clone(),
            end: self.end.subscribe(),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_wanted(context)?;
        if !self.read_ahead.is_empty() {
            while buffer.remaining() > 0
                && let Some(byte) = self.read_ahead.pop()
            {
                buffer.put_slice(&[byte]);
            }
            return Poll::Ready(Ok(()));
        }
        let room = buffer.remaining();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let received = room - buffer.remaining();
        self.traffic.received.inc_by(received as u64);
        if let Some((bytes, over)) = &mut self.expected {
            *bytes = bytes.saturating_sub(received);
            if *bytes == 0 {
                self.expected = None;
            } else if over.as_mut().poll(context).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        let this = &mut *self;
        if let Some(silence) = &mut this.silence
            && received > 0
            && !std::mem::replace(&mut silence.has_read_since_write, true)
        {
            silence.restart();
        }
        while let Some(silence) = &mut this.silence
            && silence.over.as_mut().poll(context).is_ready()
        {
            if !silence.is_first || !this.place.usage.was_used() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            silence.restart();
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_wanted(context)?;
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.answered(&written);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With TLS, a flush and a shutdown wait for the client to read.
        self.check_wanted(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_wanted(context)?;
        if self.counted.is_some() {
            ready!(poll_move_to_close());
        }
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_wanted(context)?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, buffers);
        self.answered(&written);
        written
    }
}
