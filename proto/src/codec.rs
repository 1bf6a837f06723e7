//! The decoder of all services, and the codec of `EventService` and `GroupService`.

use std::any::Any;
use std::marker::PhantomData;

use prost::bytes::Buf as _;
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic_prost::{ProstCodec, ProstEncoder};

use crate::decoded_size;
pub use crate::decoded_size::{DECODED_BYTES_MAX, TOO_MANY_ITEMS};
use crate::encoded::EncodedAppend;

/// Prost's encoder, with a [`BoundedDecoder`].
#[derive(Debug, Clone)]
pub struct EventCodec<T, U>(ProstCodec<T, U>);

/// A decoder that refuses a request whose decoded size would be above [`DECODED_BYTES_MAX`].
#[derive(Debug, Clone, Default)]
pub struct BoundedDecoder<U>(PhantomData<U>);

impl<T, U> Default for EventCodec<T, U> {
    fn default() -> Self {
        Self(ProstCodec::default())
    }
}

impl<T, U> Codec for EventCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = BoundedDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        self.0.encoder()
    }

    fn decoder(&mut self) -> Self::Decoder {
        BoundedDecoder::default()
    }
}

impl<U: Message + Default + 'static> Decoder for BoundedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // Advancing through `Bytes` is cheaper than through the stream's buffer, and copies nothing.
        let message = message.copy_to_bytes(message.remaining());
        let mut decoded = U::default();
        if let Some(append) = (&mut decoded as &mut dyn Any).downcast_mut() {
            *append = EncodedAppend::checked(message)?;
        } else {
            decoded_size::check::<U>(&message)?;
            decoded.merge(message).map_err(malformed)?;
        }
        Ok(Some(decoded))
    }
}

/// Returns the error that tonic's own decoder would.
pub(crate) fn malformed(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}
