//! Counting the bytes of a large response until the client has received them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;

use super::errors::shorten_message;
use crate::admission::{PageBudget, UnsentBytes, Usage};
use crate::errors::{ApiError, Operation, Resource};
use crate::limits;

/// The connection and the budgets that a response's bytes count against.
pub(crate) struct ResponsePath {
    pub(crate) connection: Arc<Usage>,
    pub(crate) unsent: UnsentBytes,
    /// Whether this is the response to an append. Such a response is never refused, because the
    /// append is already applied.
    pub(crate) appends: bool,
    /// The budget of the message being sent, if the response consists of pages of events.
    pub(crate) pages: Option<PageBudget>,
}

impl ResponsePath {
    /// Counts `bytes` until the client has received them. Returns `None` when there is no
    /// room for them.
    pub(crate) fn take_bytes(&self, bytes: Bytes) -> Option<Bytes> {
        if bytes.len() < limits::UNSENT_BYTES_COUNTED_MIN {
            return Some(bytes);
        }
        let budget = match &self.pages {
            Some(pages) => pages.take_budget(),
            None if self.appends => {
                self.unsent.make_room(&self.connection, bytes.len());
                None
            }
            None if self.unsent.has_room(&self.connection, bytes.len()) => None,
            None => return None,
        };
        Some(self.unsent.count(&self.connection, bytes, budget))
    }
}

/// A response whose bytes are counted until the client has them.
#[derive(Default)]
pub(crate) struct CountedBody {
    pub(super) inner: Body,
    /// The accounting for this response; `None` in tests without connections.
    pub(super) way: Option<ResponsePath>,
}

impl CountedBody {
    /// Returns the frame to send for `frame`.
    fn sent(&mut self, frame: Frame<Bytes>) -> Frame<Bytes> {
        match frame.into_data() {
            Ok(bytes) => {
                let taken = match &self.way {
                    Some(way) => way.take_bytes(bytes),
                    None => Some(bytes),
                };
                taken.map_or_else(|| self.refusal(), Frame::data)
            }
            Err(mut frame) => {
                if let Some(trailers) = frame.trailers_mut() {
                    shorten_message(trailers);
                }
                frame
            }
        }
    }

    /// Ends a response for which there is no room. Returns the trailers with the error.
    fn refusal(&mut self) -> Frame<Bytes> {
        self.inner = Body::empty();
        let resource = Resource::Responses;
        let status = ApiError::TooMuch { resource }.into_status(Operation::Read);
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        added.expect("a status of ours fits into headers");
        Frame::trailers(trailers)
    }
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.inner).poll_frame(cx));
        let frame = frame.map(|frame| frame.map(|frame| this.sent(frame)));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
