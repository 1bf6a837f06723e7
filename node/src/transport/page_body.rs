//! The response body of `Read` and `Subscribe`, with one frame for each page.
//!
//! tonic's encoder keeps a buffer as large as a stream's largest message, and no budget could count
//! that for thousands of idle streams. So a handler gives tonic an empty stream, and the port then
//! replaces the body.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use futures::{StreamExt as _, stream};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;
use huntlog_proto::encoded::Page;
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use crate::admission::PageStream;

/// The size of the compression flag and the length that precede each gRPC message.
pub(crate) const MESSAGE_PREFIX_BYTES: usize = 5;

/// The stream that tonic gets instead of the pages.
pub(crate) type NoPages = stream::Empty<Result<Page, Status>>;

/// The extension of a response that carries its pages past tonic.
#[derive(Clone)]
struct Attached(Arc<Mutex<Option<PageStream>>>);

pub(crate) fn attach_pages(pages: PageStream) -> tonic::Response<NoPages> {
    let mut response = tonic::Response::new(stream::empty());
    response.extensions_mut().insert(pages.in_flight());
    response
        .extensions_mut()
        .insert(Attached(Arc::new(Mutex::new(Some(pages)))));
    response
}

/// Makes the attached pages the body of `response`, if it has any.
pub(super) fn send_attached_pages(mut response: http::Response<Body>) -> http::Response<Body> {
    let attached = response.extensions_mut().remove::<Attached>();
    let Some(pages) = attached.and_then(|pages| pages.0.lock().take()) else {
        return response;
    };
    let frames = stream::try_unfold(Some(pages), async |pages| {
        let Some(mut pages) = pages else {
            return Ok(None);
        };
        let status = match pages.next().await {
            Some(Ok(page)) => return Ok(Some((Frame::data(with_prefix(&page)), Some(pages)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        let mut trailers = HeaderMap::new();
        status
            .add_header(&mut trailers)
            .map(|()| Some((Frame::trailers(trailers), None)))
    });
    response.map(|_| Body::new(StreamBody::new(frames)))
}

/// Encodes an uncompressed gRPC message.
pub(crate) fn with_prefix(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(MESSAGE_PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(length.try_into().expect("a message has a few MiB"));
    message.encode_raw(&mut bytes);
    bytes.into()
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;
    use crate::admission::page_queue;

    /// The HTTP API relies on the frames, and an idle stream must keep none of their memory.
    #[tokio::test]
    async fn each_page_is_a_frame_that_shares_no_buffer() {
        let (queue, pages) = page_queue(0);
        let mut page = Page::default();
        page.head.next_offset = 7;
        for _ in 0..2 {
            queue
                .send(page.clone(), 0, None)
                .await
                .expect("there is room");
        }
        let mut response = http::Response::new(Body::empty());
        (_, _, *response.extensions_mut()) = attach_pages(pages).into_parts();
        let mut body = send_attached_pages(response).into_body();
        for _ in 0..2 {
            let frame = body.frame().await.expect("a frame").expect("no error");
            let bytes = frame.into_data().expect("data");
            assert!(bytes.is_unique());
            assert_eq!(
                Page::decode(&bytes[MESSAGE_PREFIX_BYTES..]),
                Ok(page.clone())
            );
        }
    }
}
