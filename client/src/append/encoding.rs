//! Encoding of batches. Events are encoded once, however often their batch is sent.

use bytes::{BufMut, Bytes};
use huntlog_proto::codec::BoundedDecoder;
use huntlog_proto::v1;
use prost::Message;
use prost::encoding::{self, WireType};
use tonic::Status;
use tonic::codec::{Codec, EncodeBuf, Encoder};

/// A `huntlog.v1.AppendRequest` whose batch is the concatenation of two encoded parts. The fields
/// of a protobuf message can come in any order, so every attempt shares the part with the events.
pub(crate) struct EncodedAppendRequest {
    pub(crate) partition: u32,
    pub(crate) head: Vec<u8>,
    pub(crate) body: Bytes,
}

impl EncodedAppendRequest {
    pub(crate) fn batch_bytes(&self) -> usize {
        self.head.len() + self.body.len()
    }

    fn encode(&self, buffer: &mut impl BufMut) {
        encoding::uint32::encode(1, &self.partition, buffer);
        encoding::encode_key(2, WireType::LengthDelimited, buffer);
        encoding::encode_varint(self.batch_bytes() as u64, buffer);
        buffer.put_slice(&self.head);
        buffer.put_slice(&self.body);
    }
}

/// The codec of an `AppendStream` call.
pub(super) struct AppendCodec;

impl Codec for AppendCodec {
    type Encode = EncodedAppendRequest;
    type Decode = v1::AppendStreamResponse;
    type Encoder = Self;
    type Decoder = BoundedDecoder<v1::AppendStreamResponse>;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self::Decoder {
        BoundedDecoder::default()
    }
}

impl Encoder for AppendCodec {
    type Item = EncodedAppendRequest;
    type Error = Status;

    fn encode(&mut self, request: Self::Item, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        request.encode(buffer);
        Ok(())
    }
}

/// Returns the request for one attempt.
pub(crate) fn encode_request(
    partition: u32,
    session: &str,
    epoch: u64,
    sequence: u64,
    body: &Bytes,
) -> EncodedAppendRequest {
    let numbers = v1::Batch {
        session: session.to_owned(),
        epoch,
        sequence,
        ..Default::default()
    };
    EncodedAppendRequest {
        partition,
        head: numbers.encode_to_vec(),
        body: body.clone(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::{Conditions, event};

    #[test]
    fn the_encoding_equals_an_ordinary_append_request() {
        let events = vec![
            event::clue_attempted("hunt", "team", "clue", "ANSWER"),
            event::custom("hunt", "", "chat", &b"\x00\xff"[..]),
        ];
        let expected = vec![event::expect_no_event("hunt")];
        let mut body = BytesMut::new();
        for event in &events {
            let single = Conditions::default().into_batch(vec![event.clone()]);
            body.put(&single.encode_to_vec()[..]);
        }
        let conditions = Conditions::from(expected.clone()).into_batch(Vec::new());
        body.put(&conditions.encode_to_vec()[..]);
        let mut encoded = Vec::new();
        encode_request(3, "session", 9, 12, &body.freeze()).encode(&mut encoded);
        let decoded = v1::AppendRequest::decode(&encoded[..]).expect("valid");
        assert_eq!(
            decoded,
            v1::AppendRequest {
                partition: 3,
                batch: Some(v1::Batch {
                    session: "session".into(),
                    epoch: 9,
                    sequence: 12,
                    events,
                    expected_revisions: expected,
                    ..Default::default()
                }),
            }
        );
    }
}
