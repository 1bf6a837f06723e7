//! The keepalive under real hyper, over a simulated slow link, in virtual time.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use huntlog_proto::keepalive::{Activity, Keepalive, PING_TIMEOUT};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http2::SendRequest;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadBuf,
};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(3);
const WINDOW_BYTES: u32 = 32 << 20;
const LARGE: usize = 4 << 20;
/// 2 Mbit/s.
const BYTES_PER_SECOND: u32 = 250_000;

/// Carries one direction of a link. Like a kernel, it makes room for the sender in large steps.
async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    step_bytes: usize,
    is_cut: Arc<AtomicBool>,
) -> io::Result<()> {
    let mut buffer = vec![0; step_bytes];
    while let bytes @ 1.. = from.read(&mut buffer).await? {
        for packet in buffer[..bytes].chunks(5_000) {
            sleep(SECOND * u32::try_from(packet.len()).expect("small") / BYTES_PER_SECOND).await;
            if is_cut.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            to.write_all(packet).await?;
        }
    }
    Ok(())
}

/// A stream that panics on a flush within an HTTP/2 frame, where a receipt would corrupt the frame.
struct WholeFrames {
    inner: DuplexStream,
    /// The bytes that were written after the last whole frame.
    unfinished: Vec<u8>,
}

impl WholeFrames {
    fn note_written(&mut self, bytes: &[u8]) {
        self.unfinished.extend_from_slice(bytes);
        loop {
            let length = match self.unfinished[..] {
                // The client's preface.
                [b'P', b'R', b'I', ..] => 24,
                [a, b, c, ..] => 9 + u32::from_be_bytes([0, a, b, c]) as usize,
                _ => return,
            };
            if self.unfinished.len() < length {
                return;
            }
            self.unfinished.drain(..length);
        }
    }
}

impl AsyncRead for WholeFrames {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for WholeFrames {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(context, slices))?;
        let mut left = written;
        for slice in slices {
            let bytes = left.min(slice.len());
            self.note_written(&slice[..bytes]);
            left -= bytes;
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        assert!(self.unfinished.is_empty(), "h2 flushes within a frame");
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

/// A connection to a server that responds with as many bytes as the request's path says.
struct Link {
    client: SendRequest<Full<Bytes>>,
    activity: Arc<Activity>,
    is_cut: Arc<AtomicBool>,
    ends: [JoinHandle<hyper::Result<()>>; 2],
}

impl Link {
    async fn new(buffer_bytes: usize, has_receipts: bool) -> Self {
        let is_cut = Arc::new(AtomicBool::new(false));
        let [(near, a), (far, b)] = [(); 2].map(|()| tokio::io::duplex(buffer_bytes));
        let [(from_a, to_a), (from_b, to_b)] = [a, b].map(tokio::io::split);
        tokio::spawn(carry(from_a, to_b, buffer_bytes, is_cut.clone()));
        tokio::spawn(carry(from_b, to_a, buffer_bytes, is_cut.clone()));
        let wrap = |stream: DuplexStream, activity: Arc<Activity>| {
            if has_receipts {
                activity.send_receipts();
            }
            let stream = WholeFrames {
                inner: stream,
                unfinished: Vec::new(),
            };
            TokioIo::new(Keepalive::new(stream, SILENCE_MAX, activity))
        };

        let respond = hyper::service::service_fn(async |request: Request<Incoming>| {
            let bytes = request.uri().path()[1..].parse().expect("a number");
            let body = request.into_body().collect().await?.to_bytes();
            assert!(body.iter().all(|byte| *byte == 7));
            hyper::Result::Ok(Response::new(Full::new(Bytes::from(vec![7; bytes]))))
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .keep_alive_interval(SECOND)
            .keep_alive_timeout(PING_TIMEOUT)
            .serve_connection(wrap(far, Arc::default()), respond);
        let activity = Arc::new(Activity::default());
        let (client, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .keep_alive_interval(SECOND)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .handshake(wrap(near, activity.clone()))
            .await
            .expect("a handshake");
        Self {
            client,
            activity,
            is_cut,
            ends: [tokio::spawn(server), tokio::spawn(connection)],
        }
    }

    async fn exchange(&self, up_bytes: usize, down_bytes: usize) -> hyper::Result<()> {
        let request = Request::post(format!("http://node/{down_bytes}"));
        let request = request.body(Full::new(vec![7; up_bytes].into()));
        let mut client = self.client.clone();
        let response = client.send_request(request.expect("a request")).await?;
        let body = response.into_body().collect().await?.to_bytes();
        assert!(body == vec![7; down_bytes]);
        Ok(())
    }
}

/// The smaller buffer blocks the writer for 4 s at a time. The larger one takes the whole message.
#[tokio::test(start_paused = true)]
async fn large_messages_cross_a_slow_link_in_each_direction() {
    for buffer_bytes in [1 << 20, 2 * LARGE] {
        let link = Link::new(buffer_bytes, true).await;
        link.exchange(LARGE, 0).await.expect("an upload");
        link.exchange(0, LARGE).await.expect("a download");
    }
}

#[tokio::test(start_paused = true)]
async fn large_messages_cross_a_slow_link_in_both_directions_at_once() {
    let link = Link::new(1 << 20, true).await;
    tokio::try_join!(link.exchange(0, LARGE), link.exchange(LARGE, 0)).expect("both");
}

#[tokio::test(start_paused = true)]
async fn without_receipts_only_a_blocked_writer_sees_progress() {
    let link = Link::new(64 << 10, false).await;
    link.exchange(LARGE, 0).await.expect("an upload");
    let link = Link::new(2 * LARGE, false).await;
    link.exchange(LARGE, 0).await.expect_err("no receipts");
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_survives_pauses_of_the_process() {
    let link = Link::new(1 << 20, true).await;
    for tenths in 100..115 {
        sleep(SECOND * tenths / 10).await;
        tokio::time::advance(20 * SILENCE_MAX).await;
    }
    link.exchange(1, 1).await.expect("still open");
}

#[tokio::test(start_paused = true)]
async fn both_ends_notice_a_cut_whatever_is_in_flight() {
    for (up_bytes, down_bytes) in [(0, 0), (LARGE, 0), (0, LARGE)] {
        let link = Link::new(1 << 20, true).await;
        let cut = async {
            sleep(6 * SECOND).await;
            link.is_cut.store(true, Ordering::Relaxed);
            Instant::now()
        };
        let (exchanged, cut_at) = tokio::join!(link.exchange(up_bytes, down_bytes), cut);
        assert_eq!(exchanged.is_ok(), up_bytes + down_bytes == 0);
        for end in link.ends {
            let ended = tokio::time::timeout_at(cut_at + SILENCE_MAX + 2 * SECOND, end).await;
            let _ = ended.expect("the connection ends").expect("no panic");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_lasts_while_data_arrives_but_not_for_pings() {
    let link = Link::new(1 << 20, true).await;
    let download = link.activity.unless_silent(SECOND, link.exchange(0, LARGE));
    assert!(matches!(download.await, Some(Ok(()))));
    let (start, never) = (Instant::now(), std::future::pending::<()>());
    assert_eq!(link.activity.unless_silent(5 * SECOND, never).await, None);
    assert_eq!(start.elapsed(), 5 * SECOND);
}
