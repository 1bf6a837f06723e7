//! The memory of large gRPC messages, which tonic buffers before any handler sees them.
//!
//! A message that is still arriving counts in a budget. tonic's decoder also keeps its buffer for the life
//! of a stream. So it is replaced when it has no part of a message, and the new one reads on from the same body.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures::{FutureExt as _, Stream, StreamExt as _};
use http_body::Frame;
use huntlog_proto::codec::EventCodec;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};
use tonic::body::Body;
use tonic::codec::Codec as _;
use tonic::{Request, Status, Streaming};

use super::MESSAGE_PREFIX_BYTES;
use crate::errors::{ApiError, Resource, refused};
use crate::limits;

/// A body that one decoder after the other reads.
#[derive(Clone)]
struct SharedBody(Arc<Mutex<Arriving>>);

struct Arriving {
    body: Body,
    place: Place,
    budget: Arc<Semaphore>,
    /// The share of a large message that is incomplete, and the time that it has left.
    room: Option<(OwnedSemaphorePermit, Pin<Box<Sleep>>)>,
}

/// The place that a reader has reached among the messages of a body.
#[derive(Default)]
struct Place {
    /// The part of the next message's prefix that has passed.
    prefix: Vec<u8>,
    /// The bytes of the current message that are still to come.
    left: usize,
    length: u32,
    /// The bytes that the current decoder has had.
    passed: usize,
}

impl Place {
    /// Returns whether a message has begun in `data`.
    fn pass(&mut self, mut data: &[u8]) -> bool {
        let mut has_begun = false;
        self.passed += data.len();
        while !data.is_empty() {
            if self.left > 0 {
                let count = self.left.min(data.len());
                (self.left, data) = (self.left - count, &data[count..]);
                continue;
            }
            self.prefix.push(data.get_u8());
            if self.prefix.len() == MESSAGE_PREFIX_BYTES {
                self.length = (&self.prefix[1..]).get_u32();
                (self.left, has_begun) = (self.length as usize, true);
                self.prefix.clear();
            }
        }
        has_begun
    }

    /// Returns whether the decoder may have a large buffer, and needs nothing in it. If so, counts anew.
    fn ends_decoder(&mut self) -> bool {
        let is_between = self.left == 0 && self.prefix.is_empty();
        let ends = is_between && self.passed > threshold!(STREAM_BUFFER_BYTES_MAX);
        if ends {
            crossed!(STREAM_BUFFER_BYTES_MAX);
            self.passed = 0;
        }
        ends
    }
}

impl http_body::Body for SharedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Arriving {
            body,
            place,
            budget,
            room,
        } = &mut *self.0.lock();
        if room
            .as_mut()
            .is_some_and(|(_, due)| due.poll_unpin(cx).is_ready())
        {
            return Poll::Ready(Some(Err(refused(ApiError::Deadline))));
        }
        let frame = ready!(Pin::new(body).poll_frame(cx));
        let data = frame.iter().flatten().find_map(Frame::data_ref);
        let has_begun = place.pass(data.map_or(&[], |data| data));
        room.take_if(|_| has_begun || place.left == 0);
        // tonic refuses a message that is too large for any method.
        let large = limits::STREAM_BUFFER_BYTES_MAX..=limits::WORK_MESSAGE_BYTES_MAX;
        if has_begun && large.contains(&place.left) {
            // To wait could stop the connection's other messages, which hold room.
            let Ok(permit) = budget.clone().try_acquire_many_owned(place.length) else {
                let resource = Resource::ArrivingBytes;
                return Poll::Ready(Some(Err(refused(ApiError::TooMuch { resource }))));
            };
            *room = Some((permit, Box::pin(sleep(limits::REQUEST_DEADLINE_MAX))));
        }
        Poll::Ready(frame)
    }
}

/// Counts the large messages of `request` in `budget`, and lets a [`RequestStream`] reach its body.
pub(super) fn share_body(request: &mut http::Request<Body>, budget: Arc<Semaphore>) {
    let shared = SharedBody(Arc::new(Mutex::new(Arriving {
        body: std::mem::take(request.body_mut()),
        place: Place::default(),
        budget,
        room: None,
    })));
    *request.body_mut() = Body::new(shared.clone());
    request.extensions_mut().insert(shared);
}

/// The messages of a stream, without a large buffer while the stream is idle.
pub(crate) struct RequestStream<M> {
    decoder: Streaming<M>,
    /// `None` for a stream that another node has forwarded.
    body: Option<SharedBody>,
    message_bytes_max: usize,
}

impl<M> RequestStream<M> {
    pub(crate) fn new(mut request: Request<Streaming<M>>, message_bytes_max: usize) -> Self {
        Self {
            body: request.extensions_mut().remove(),
            decoder: request.into_inner(),
            message_bytes_max,
        }
    }
}

impl<M: prost::Message + Default + 'static> Stream for RequestStream<M> {
    type Item = Result<M, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self {
            decoder,
            body,
            message_bytes_max,
        } = self.get_mut();
        let polled = decoder.poll_next_unpin(cx);
        // The decoder waits only once it has given out every complete message.
        if let Some(body) = body.as_ref().filter(|_| polled.is_pending())
            && body.0.lock().place.ends_decoder()
        {
            let codec = EventCodec::<(), M>::default().decoder();
            *decoder = Streaming::new_request(codec, body.clone(), None, Some(*message_bytes_max));
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, StreamBody};
    use hyper::body::Incoming;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::transport::with_prefix;

    #[tokio::test(start_paused = true)]
    async fn arriving_messages_fit_their_budget_and_have_a_deadline() {
        const LENGTH: u32 = 1 << 20;
        let budget = Arc::new(Semaphore::new(2 * LENGTH as usize));
        let begin = async |length: u32, rest: usize| {
            let parts = [[&[0][..], &length.to_be_bytes()].concat(), vec![7; rest]];
            let frames = parts.map(|part| Ok::<_, Status>(Frame::data(Bytes::from(part))));
            let frames = futures::stream::iter(frames).chain(futures::stream::pending());
            let mut request = http::Request::new(Body::new(StreamBody::new(frames)));
            share_body(&mut request, budget.clone());
            let mut body = request.into_body();
            for _ in 0..2 {
                body.frame().await.expect("a frame")?;
            }
            Ok::<_, Status>(body)
        };
        let _complete = begin(LENGTH, LENGTH as usize).await.expect("room");
        let mut stalled = begin(LENGTH, 1).await.expect("room");
        let refusal = begin(LENGTH + 1, 1).await.expect_err("no room");
        assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
        let _last = begin(LENGTH, 1).await.expect("room");
        begin(1_000, 1).await.expect("it is small");

        let late = stalled
            .frame()
            .await
            .expect("a frame")
            .expect_err("too late");
        assert_eq!(late.code(), tonic::Code::DeadlineExceeded);
        drop(stalled);
        assert_eq!(budget.available_permits(), LENGTH as usize);
    }

    #[test]
    fn a_replaced_decoder_loses_no_message() {
        let (sender, receiver) = futures::channel::mpsc::unbounded::<Bytes>();
        let frames = receiver.map(|data| Ok::<_, Status>(Frame::data(data)));
        let mut request = http::Request::new(Body::new(StreamBody::new(frames)));
        share_body(&mut request, Arc::new(Semaphore::new(0)));
        let codec = EventCodec::<(), Vec<u8>>::default().decoder();
        let request = request.map(|body| Streaming::new_request(codec, body, None, None));
        let mut stream = RequestStream::new(Request::from_http(request), 1 << 20);
        let body = stream.body.clone().expect("it is shared");

        let large = vec![7_u8; limits::STREAM_BUFFER_BYTES_MAX];
        let messages = [large, vec![8], vec![9]];
        for _ in 0..2 {
            let frame: Vec<u8> = messages.iter().flat_map(with_prefix).collect();
            sender.unbounded_send(frame.into()).expect("it is open");
            for message in &messages {
                let next = stream.next().now_or_never().flatten();
                assert!(next.expect("it has arrived").expect("it decodes") == *message);
            }
            assert!(stream.next().now_or_never().is_none());
            assert_eq!(body.0.lock().place.passed, 0, "the decoder is new");
        }
    }

    /// Sends `count` frames of one byte that nobody reads, and returns whether a ping is still
    /// acknowledged after them.
    async fn survives_unread_frames(count: usize) -> bool {
        const PING: u8 = 6;
        const GOAWAY: u8 = 7;
        let hold = hyper::service::service_fn(async |request: http::Request<Incoming>| {
            let _unread = request;
            std::future::pending::<Result<http::Response<Body>, Status>>().await
        });
        let (mut near, far) = tokio::io::duplex(1 << 20);
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .initial_connection_window_size(limits::CLIENT_CONNECTION_WINDOW_BYTES)
            .serve_connection(TokioIo::new(far), hold);
        tokio::spawn(server);

        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        // Empty settings, and the headers of `POST /` on stream 1.
        sent.extend_from_slice(&[0, 0, 0, 4, 0, 0, 0, 0, 0]);
        sent.extend_from_slice(&[0, 0, 3, 1, 4, 0, 0, 0, 1, 0x83, 0x86, 0x84]);
        sent.extend([0_u8, 0, 1, 0, 0, 0, 0, 0, 1, 7].repeat(count));
        sent.extend_from_slice(&[0, 0, 8, PING, 0, 0, 0, 0, 0]);
        sent.extend_from_slice(&[0; 8]);
        near.write_all(&sent).await.expect("there is room");
        loop {
            let mut head = [0_u8; 9];
            near.read_exact(&mut head).await.expect("a frame");
            if let kind @ (PING | GOAWAY) = head[3] {
                return kind == PING;
            }
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            near.read_exact(&mut payload).await.expect("its payload");
        }
    }

    #[tokio::test]
    async fn a_connection_holds_the_promised_number_of_small_frames() {
        assert!(survives_unread_frames(limits::SMALL_FRAMES_UNREAD_MIN).await);
        assert!(!survives_unread_frames(2 * limits::SMALL_FRAMES_UNREAD_MIN).await);
    }

    #[test]
    fn a_decoder_ends_only_between_messages_however_they_are_cut() {
        let length = limits::STREAM_BUFFER_BYTES_MAX - MESSAGE_PREFIX_BYTES;
        let message = |length: usize| {
            let prefix = u32::try_from(length).expect("small").to_be_bytes();
            [&[0][..], &prefix, &vec![7; length]].concat()
        };
        let bytes = [message(length), message(0), message(3)].concat();
        for step in [1, 2, 7, 4_096, bytes.len()] {
            let (mut place, mut ends) = (Place::default(), Vec::new());
            for (number, part) in bytes.chunks(step).enumerate() {
                place.pass(part);
                ends.extend(place.ends_decoder().then_some(number * step + part.len()));
            }
            let second_end = length + 2 * MESSAGE_PREFIX_BYTES;
            let end = if second_end.is_multiple_of(step) {
                second_end
            } else {
                bytes.len()
            };
            assert_eq!(ends, [end], "{step}");
        }
    }
}
