//! The requests of an append stream, without a large buffer while the stream is idle.
//!
//! tonic's decoder keeps its buffer for the life of the stream. So the decoder is replaced when it
//! has no part of a message, and the new one reads on from the same body.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures::{Stream, StreamExt as _};
use http_body::Frame;
use huntlog_proto::codec::EventCodec;
use huntlog_proto::v1::{AppendRequest, AppendStreamResponse};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::codec::Codec as _;
use tonic::{Request, Status, Streaming};

use super::MESSAGE_PREFIX_BYTES;
use crate::limits;

/// A body that one decoder after the other reads.
#[derive(Clone)]
struct SharedBody(Arc<Mutex<(Body, Place)>>);

/// The place that a reader has reached among the messages of a body.
#[derive(Default)]
struct Place {
    /// The part of the next message's prefix that has passed.
    prefix: Vec<u8>,
    /// The bytes of the current message that are still to come.
    left: usize,
    /// The bytes that the current decoder has had.
    passed: usize,
}

impl Place {
    fn pass(&mut self, mut data: &[u8]) {
        self.passed += data.len();
        while !data.is_empty() {
            if self.left > 0 {
                let count = self.left.min(data.len());
                (self.left, data) = (self.left - count, &data[count..]);
                continue;
            }
            self.prefix.push(data.get_u8());
            if self.prefix.len() == MESSAGE_PREFIX_BYTES {
                self.left = (&self.prefix[1..]).get_u32() as usize;
                self.prefix.clear();
            }
        }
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
        let (body, place) = &mut *self.0.lock();
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            place.pass(frame.data_ref().map_or(&[], |data| data));
        }
        Poll::Ready(frame)
    }
}

/// Lets [`AppendRequests`] reach the body of an append stream.
pub(super) fn share_body(request: &mut http::Request<Body>) {
    let body = std::mem::take(request.body_mut());
    let shared = SharedBody(Arc::new(Mutex::new((body, Place::default()))));
    *request.body_mut() = Body::new(shared.clone());
    request.extensions_mut().insert(shared);
}

pub(crate) struct AppendRequests {
    decoder: Streaming<AppendRequest>,
    /// `None` for a forwarded stream, which its sender closes instead.
    body: Option<SharedBody>,
}

impl AppendRequests {
    pub(crate) fn of(mut request: Request<Streaming<AppendRequest>>) -> Self {
        Self {
            body: request.extensions_mut().remove(),
            decoder: request.into_inner(),
        }
    }
}

impl Stream for AppendRequests {
    type Item = Result<AppendRequest, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { decoder, body } = self.get_mut();
        let polled = decoder.poll_next_unpin(cx);
        // The decoder waits only once it has given out every complete message.
        if let Some(body) = body.as_ref().filter(|_| polled.is_pending())
            && body.0.lock().1.ends_decoder()
        {
            let codec = EventCodec::<AppendStreamResponse, _>::default().decoder();
            let max = Some(limits::CLIENT_MESSAGE_BYTES_MAX);
            *decoder = Streaming::new_request(codec, body.clone(), None, max);
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
