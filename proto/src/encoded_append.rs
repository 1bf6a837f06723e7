//! An append's request as it has arrived.

use prost::bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};
use tonic::Status;

use crate::codec::malformed;
use crate::decoded_size::{self, fields_numbered};
use crate::v1;

/// The number of events in the largest valid batch.
const RESERVED_EVENTS_MAX: usize = 4096;
/// The number of the field `AppendRequest.batch`.
const BATCH: u32 = 2;
/// The number of the field `Batch.events`.
const EVENTS: u32 = 4;

/// The bytes of a [`v1::AppendRequest`]. A node decides when to decode them, and forwards them unchanged.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct EncodedAppend {
    message: Bytes,
    decoded_bytes: usize,
}

impl EncodedAppend {
    /// Checks that `message` decodes within the limit on requests.
    pub(crate) fn checked(message: Bytes) -> Result<Self, Status> {
        let decoded_bytes = decoded_size::check::<v1::AppendRequest>(&message)?;
        Ok(Self {
            message,
            decoded_bytes: decoded_bytes.unwrap_or(0),
        })
    }

    /// Returns the size of the message.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.message.len()
    }

    /// Returns the memory that decoding would allocate. A short message is not measured, and has 0.
    #[must_use]
    pub fn decoded_bytes(&self) -> usize {
        self.decoded_bytes
    }

    /// Decodes the request. Its payloads share the message's buffer.
    ///
    /// # Errors
    /// When the message is malformed.
    pub fn decode(&self) -> Result<v1::AppendRequest, Status> {
        let mut request = v1::AppendRequest::default();
        // A list that grows by doubling would copy all events again.
        let batches = fields_numbered(BATCH, &self.message);
        let events = batches.flat_map(|batch| fields_numbered(EVENTS, batch));
        let count = events.count();
        if count > 0 {
            let batch = request.batch.get_or_insert_default();
            batch.events.reserve_exact(count.min(RESERVED_EVENTS_MAX));
        }
        request.merge(self.message.clone()).map_err(malformed)?;
        Ok(request)
    }
}

impl From<v1::AppendRequest> for EncodedAppend {
    fn from(request: v1::AppendRequest) -> Self {
        Self {
            message: request.encode_to_vec().into(),
            decoded_bytes: 0,
        }
    }
}

impl Message for EncodedAppend {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.message);
    }

    /// The services' decoder takes the message whole, and does not come here.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        let mut field = v1::AppendRequest::default();
        field.merge_field(tag, wire_type, buf, ctx)?;
        self.message = [&self.message[..], &field.encode_to_vec()].concat().into();
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        self.message.len()
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}
