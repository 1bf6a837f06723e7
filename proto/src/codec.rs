//! The codec of `EventService` and `GroupService`. It checks the decoded size of an append before
//! prost decodes the append.
//!
//! An empty event takes two bytes in a message and a hundred times as many once it is
//! decoded. A message of 5 MiB could therefore take most of a gigabyte before any limit
//! is checked.

use std::any::{Any, TypeId};
use std::mem::size_of;

use prost::bytes::Buf as _;
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

use crate::v1;

/// The most memory that the messages within an append may take once decoded, in bytes. No
/// valid append reaches this limit.
pub const DECODED_BYTES_MAX: usize = 96 << 20;
/// The number of events in the largest valid batch.
const RESERVED_EVENTS_MAX: usize = 4096;

/// Prost's codec, except that it refuses an append whose decoded size is above
/// [`DECODED_BYTES_MAX`].
#[derive(Debug, Clone)]
pub struct EventCodec<T, U>(ProstCodec<T, U>);

/// The decoder of [`EventCodec`].
#[derive(Debug, Clone)]
pub struct EventDecoder<U>(ProstDecoder<U>);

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
    type Decoder = EventDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        self.0.encoder()
    }

    fn decoder(&mut self) -> Self::Decoder {
        EventDecoder(self.0.decoder())
    }
}

impl<U: Message + Default + 'static> Decoder for EventDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let limited = [
            (TypeId::of::<v1::AppendRequest>(), APPEND_REQUEST),
            (TypeId::of::<v1::WorkRequest>(), WORK_REQUEST),
        ];
        if let Some((_, fields)) = limited.iter().find(|(id, _)| *id == TypeId::of::<U>()) {
            // The buffer has the whole message in one chunk. A malformed message counts
            // as empty here, and prost reports it below.
            let bytes = decoded_bytes(message.chunk(), fields).unwrap_or_default();
            if bytes > DECODED_BYTES_MAX {
                return Err(Status::out_of_range("too many items"));
            }
        }
        // Advancing through `Bytes` is cheaper than through the stream's buffer, and copies nothing.
        let message = message.copy_to_bytes(message.remaining());
        let mut decoded = U::default();
        if let Some(append) = (&mut decoded as &mut dyn Any).downcast_mut() {
            reserve_events(append, &message);
        }
        decoded
            .merge(message)
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok(Some(decoded))
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

/// Makes room for the events in `message`. A list that grows by doubling would copy them all again.
fn reserve_events(append: &mut v1::AppendRequest, message: &[u8]) {
    const ONE_PER_EVENT: &[Field] = &[Field {
        tag: 2,
        item_bytes: 0,
        fields: &[Field {
            tag: 4,
            item_bytes: 1,
            fields: &[],
        }],
    }];
    if let Ok(count @ 1..) = items_bytes(message, ONE_PER_EVENT) {
        append
            .batch
            .get_or_insert_default()
            .events
            .reserve_exact(count.min(RESERVED_EVENTS_MAX));
    }
}

/// A message-typed field, with the message-typed fields nested in it.
struct Field {
    tag: u32,
    /// The size of one message, without its heap allocations.
    item_bytes: usize,
    fields: &'static [Field],
}

/// An entry of an event's metadata. The first one allocates a node of a tree, of about this size.
const METADATA: Field = Field {
    tag: 4,
    item_bytes: size_of::<v1::Event>(),
    fields: &[],
};

/// The repeated message fields of an append, and the fields that lead to them.
const APPEND_REQUEST: &[Field] = &[Field {
    tag: 2,
    item_bytes: size_of::<v1::Batch>(),
    fields: &[
        Field {
            tag: 4,
            item_bytes: size_of::<v1::Event>(),
            fields: &[
                METADATA,
                Field {
                    tag: 10,
                    item_bytes: size_of::<v1::HuntCreated>(),
                    fields: &[Field {
                        tag: 1,
                        item_bytes: size_of::<v1::HuntDefinition>(),
                        fields: &[
                            Field {
                                tag: 2,
                                item_bytes: size_of::<v1::Clue>(),
                                fields: &[Field {
                                    tag: 9,
                                    item_bytes: size_of::<v1::Hint>(),
                                    fields: &[],
                                }],
                            },
                            Field {
                                tag: 3,
                                item_bytes: size_of::<v1::Treasure>(),
                                fields: &[],
                            },
                        ],
                    }],
                },
            ],
        },
        Field {
            tag: 5,
            item_bytes: size_of::<v1::ExpectedRevision>(),
            fields: &[],
        },
        Field {
            tag: 6,
            item_bytes: size_of::<v1::Receipt>(),
            fields: &[],
        },
    ],
}];

/// The same for a worker's message.
const WORK_REQUEST: &[Field] = &[
    Field {
        tag: 1,
        item_bytes: 0,
        fields: &[Field {
            tag: 7,
            item_bytes: size_of::<v1::Receipt>(),
            fields: &[],
        }],
    },
    Field {
        tag: 2,
        item_bytes: size_of::<v1::Settlement>(),
        fields: &[],
    },
];

const _: () = assert!(size_of::<v1::Settlement>() <= size_of::<v1::Event>());

/// Returns the decoded size of the messages within an append; 0 when the append is too
/// short to reach the limit.
fn decoded_bytes(append: &[u8], fields: &[Field]) -> Result<usize, DecodeError> {
    // Each message takes at least two bytes when encoded, and at most the size of an
    // event when decoded.
    if append.len() / 2 * size_of::<v1::Event>() <= DECODED_BYTES_MAX {
        return Ok(0);
    }
    items_bytes(append, fields)
}

fn items_bytes(mut message: &[u8], fields: &[Field]) -> Result<usize, DecodeError> {
    let mut bytes = 0;
    while !message.is_empty() && !fields.is_empty() {
        let (tag, wire_type) = encoding::decode_key(&mut message)?;
        let field = fields.iter().find(|field| field.tag == tag);
        match field.filter(|_| wire_type == WireType::LengthDelimited) {
            Some(field) => {
                let length = encoding::decode_varint(&mut message)?;
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                // Prost refuses a truncated item later.
                let (item, rest) = message.split_at(length.min(message.len()));
                bytes += field.item_bytes + items_bytes(item, field.fields)?;
                message = rest;
            }
            None => encoding::skip_field(wire_type, tag, &mut message, DecodeContext::default())?,
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a field that holds `message`.
    fn field(tag: u32, message: &[u8]) -> Vec<u8> {
        let mut field = Vec::new();
        encoding::encode_key(tag, WireType::LengthDelimited, &mut field);
        encoding::encode_varint(message.len() as u64, &mut field);
        field.extend_from_slice(message);
        field
    }

    #[test]
    fn a_huge_decoded_size_is_detected_before_decoding() {
        let events = field(2, &field(4, &[]).repeat(2_000_000));
        assert!(events.len() < 5 << 20);
        let bytes = decoded_bytes(&events, APPEND_REQUEST).expect("sound");
        assert!(bytes > 2_000_000 * size_of::<v1::Event>());

        // The sizes of all clues are added up, across events and across two `batch` fields.
        let definition = field(2, &[]).repeat(100_000);
        let event = field(4, &field(10, &field(1, &definition)));
        let twice = field(2, &event.repeat(10)).repeat(2);
        let bytes = decoded_bytes(&twice, APPEND_REQUEST).expect("sound");
        assert!(bytes > 2_000_000 * size_of::<v1::Clue>());
    }

    #[test]
    fn full_batches_are_within_the_decoded_size_limit() {
        let clue = |number: usize| v1::Clue {
            id: format!("{number:04}"),
            answers: vec!["x".to_owned()],
            ..v1::Clue::default()
        };
        let definition = Some(v1::HuntDefinition {
            clues: (0..4_096).map(clue).collect(),
            ..v1::HuntDefinition::default()
        });
        let custom = v1::Custom {
            r#type: "position".to_owned(),
            payload: vec![7; 900].into(),
        };
        let created = v1::event::Kind::HuntCreated(v1::HuntCreated { definition });
        for (kind, events) in [(created, 75), (v1::event::Kind::Custom(custom), 4_096)] {
            let event = v1::Event {
                hunt: "h".to_owned(),
                kind: Some(kind),
                ..v1::Event::default()
            };
            let append = field(2, &field(4, &event.encode_to_vec()).repeat(events));
            assert!(append.len() > 3 << 20, "{}", append.len());
            let bytes = decoded_bytes(&append, APPEND_REQUEST).expect("sound");
            assert!(bytes > 0 && bytes <= DECODED_BYTES_MAX, "{bytes}");
        }
    }

    #[test]
    fn malformed_messages_are_left_to_prost() {
        assert!(items_bytes(&[0xff; 20], APPEND_REQUEST).is_err());
        // A batch whose length exceeds the message.
        assert!(items_bytes(&[0x12, 0x7f, 0x22, 0x00], APPEND_REQUEST).is_ok());
    }
}
