//! The decoder of all services, and the codec of `EventService` and `GroupService`.

use std::any::Any;
use std::marker::PhantomData;

use prost::Message;
use prost::bytes::Buf as _;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic_prost::{ProstCodec, ProstEncoder};

use crate::decoded_size::{self, fields_numbered};
pub use crate::decoded_size::{DECODED_BYTES_MAX, TOO_MANY_ITEMS};
use crate::v1;

/// The number of events in the largest valid batch.
const RESERVED_EVENTS_MAX: usize = 4096;
/// The number of the field `AppendRequest.batch`.
const BATCH: u32 = 2;
/// The number of the field `Batch.events`.
const EVENTS: u32 = 4;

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
        decoded_size::check::<U>(&message)?;
        let mut decoded = U::default();
        if let Some(append) = (&mut decoded as &mut dyn Any).downcast_mut() {
            reserve_events(append, &message);
        }
        decoded
            .merge(message)
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(Some(decoded))
    }
}

/// Makes room for the events in `message`. A list that grows by doubling would copy them all again.
fn reserve_events(append: &mut v1::AppendRequest, message: &[u8]) {
    let batches = fields_numbered(BATCH, message);
    let events = batches.flat_map(|batch| fields_numbered(EVENTS, batch));
    let count = events.count();
    if count > 0 {
        let batch = append.batch.get_or_insert_default();
        batch.events.reserve_exact(count.min(RESERVED_EVENTS_MAX));
    }
}
