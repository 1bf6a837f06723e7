//! I11: no request takes more than its limit to decode. The truth comes from a counting allocator.

mod allocator;
mod filled;
mod largest;

use http_body_util::Full;
use prost::Message;
use prost::bytes::Bytes;
use tonic::codec::{Codec as _, DecodeBuf, Decoder};
use tonic::codegen::tokio_stream::Stream as _;
use tonic::{Status, Streaming};

use crate::codec::EventCodec;
use allocator::with_peak;

/// The result of decoding a message, and the most memory that the decoder has held.
type Measured<M> = (Result<M, Status>, usize);

/// Measures a decoder without the buffers that tonic has around it.
struct Measuring<D>(D);

impl<D: Decoder<Error = Status>> Decoder for Measuring<D> {
    type Item = Measured<D::Item>;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Self::Item>, Status> {
        let (result, peak) = with_peak(|| self.0.decode(message));
        Ok(result.transpose().map(|result| (result, peak)))
    }
}

/// Decodes `message` as a server does.
fn receive<M: Message + Default + 'static>(message: &[u8]) -> Measured<M> {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let body = Full::new(Bytes::from([&[0][..], &length, message].concat()));
    let decoder = Measuring(EventCodec::<(), M>::default().decoder());
    let stream = Streaming::new_request(decoder, body, None, Some(usize::MAX));
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match std::pin::pin!(stream).poll_next(&mut context) {
        std::task::Poll::Ready(Some(measured)) => measured.unwrap(),
        _ => panic!("the body has a whole message"),
    }
}
