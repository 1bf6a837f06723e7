//! `EventService` and `GroupService` as a node serves them, with the events of a page as encoded
//! bytes. Events are encoded once, from the log. A node that gets them from another node passes
//! them on unchanged. So does a node that forwards an append.

use prost::bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

pub use crate::encoded_append::EncodedAppend;
use crate::v1;

#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic
)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/encoded/huntlog.v1.rs"));
}

pub use generated::{event_service_client, event_service_server, group_service_server};

/// A page of events, which is a [`v1::ReadResponse`] on the wire: a nested message is encoded
/// like a `bytes` field, so the events can stay encoded. A page without `end_offset` and
/// `staleness` is also a [`v1::SubscribeResponse`]. With a cursor, it is a [`v1::ReadAllResponse`] or a
/// [`v1::SubscribeAllResponse`]. The events are written last; decoders accept any order of fields.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Page {
    /// The fields other than the events.
    pub head: PageHead,
    /// The events, in the order of their offsets.
    pub events: Events,
}

/// The fields of a page other than its events.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PageHead {
    /// As in the request.
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// The offset to continue from: every matching event below it has been delivered.
    #[prost(uint64, tag = "3")]
    pub next_offset: u64,
    /// The end of the committed events that a read sees, exclusive; 0 in a
    /// subscription.
    #[prost(uint64, tag = "4")]
    pub end_offset: u64,
    /// An upper bound on the answer's age; set in stale reads only.
    #[prost(message, optional, tag = "5")]
    pub staleness: Option<v1::Staleness>,
    /// The freezes that withhold events below `next_offset` from the public.
    #[prost(uint64, repeated, tag = "6")]
    pub passed_freezes: Vec<u64>,
    /// The revision of a read's only hunt, in the page that reaches the end of the log.
    #[prost(uint64, optional, tag = "7")]
    pub revision: Option<u64>,
    /// The cursor after the page. This field and the later ones are set only for a reader of all partitions.
    #[prost(string, tag = "8")]
    pub cursor: String,
    /// The cursor after each of the page's other events.
    #[prost(message, optional, tag = "9")]
    pub event_cursor: Option<v1::CursorPattern>,
    /// Whether the read is complete with this page.
    #[prost(bool, tag = "10")]
    pub at_end: bool,
    /// The events that a start at the earliest has left out.
    #[prost(message, repeated, tag = "11")]
    pub skipped: Vec<v1::Skipped>,
    /// Whether a partition is not being followed yet.
    #[prost(bool, tag = "12")]
    pub delayed: bool,
}

/// Encoded [`v1::CommittedEvent`]s, each as a field of a page, with tag and length.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Events(Vec<u8>);

/// The number of the field `events`.
const EVENTS: u32 = 2;

impl Events {
    /// Adds an event; `fill` appends its fields.
    pub fn add(&mut self, fill: impl FnOnce(&mut Vec<u8>)) {
        put_message(EVENTS, &mut self.0, fill);
    }

    /// Decodes the events.
    ///
    /// # Errors
    /// When one is malformed.
    pub fn decode(&self) -> Result<Vec<v1::CommittedEvent>, DecodeError> {
        Ok(v1::ReadResponse::decode(&self.0[..])?.events)
    }

    /// Returns the offset of the first event, without decoding the others.
    #[must_use]
    pub fn first_offset(&self) -> Option<u64> {
        let mut bytes = &self.0[..];
        encoding::decode_key(&mut bytes).ok()?;
        let first = v1::CommittedEvent::decode_length_delimited(bytes).ok()?;
        Some(first.offset)
    }

    /// Returns the number of events.
    #[must_use]
    pub fn count(&self) -> u64 {
        let mut rest = &self.0[..];
        let skip_one = || {
            encoding::decode_key(&mut rest).ok()?;
            let length = usize::try_from(encoding::decode_varint(&mut rest).ok()?).ok()?;
            rest = rest.get(length..)?;
            Some(())
        };
        std::iter::from_fn(skip_one).count() as u64
    }

    /// Returns the size of the encoded events, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no events.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes and returns the events, in an allocation without spare capacity.
    #[must_use]
    pub fn take(&mut self) -> Self {
        self.0.shrink_to_fit();
        std::mem::take(self)
    }
}

/// Appends a nested message as the field `tag`; `fill` appends the nested message's fields. The
/// length prefix is known only afterwards, so it is written last and then rotated into place.
pub fn put_message(tag: u32, out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
    encoding::encode_key(tag, WireType::LengthDelimited, out);
    let start = out.len();
    fill(out);
    let length = (out.len() - start) as u64;
    encoding::encode_varint(length, out);
    out[start..].rotate_right(encoding::encoded_len_varint(length));
}

impl Message for Page {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        self.head.encode_raw(buf);
        buf.put_slice(&self.events.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        if tag != EVENTS {
            return self.head.merge_field(tag, wire_type, buf, ctx);
        }
        let mut event = Bytes::new();
        encoding::bytes::merge(wire_type, &mut event, buf, ctx).map_err(|mut error| {
            error.push("Page", "events");
            error
        })?;
        self.events.add(|out| out.extend_from_slice(&event));
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        self.head.encoded_len() + self.events.size_bytes()
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events() -> Vec<v1::CommittedEvent> {
        let event = |offset| v1::CommittedEvent {
            offset,
            session: "s".repeat(200),
            ..v1::CommittedEvent::default()
        };
        // The last event has no field set.
        (0..3).map(event).chain([Default::default()]).collect()
    }

    /// The `ReadResponse` literal names every field, so that this test no longer compiles when
    /// a field is added.
    #[test]
    fn a_page_is_a_read_response_on_the_wire() {
        let response = v1::ReadResponse {
            partition: 1,
            events: events(),
            next_offset: 2,
            end_offset: 3,
            staleness: Some(v1::Staleness::default()),
            passed_freezes: vec![1],
            revision: Some(4),
        };
        let page = Page::decode(&response.encode_to_vec()[..]).expect("it is one");
        let wire = page.encode_to_vec();
        assert_eq!(wire.len(), page.encoded_len());
        assert_eq!(
            (page.events.count(), page.events.first_offset()),
            (4, Some(0))
        );
        assert_eq!(v1::ReadResponse::decode(&wire[..]), Ok(response));
        assert_eq!(Page::decode(&wire[..]), Ok(page));
    }

    #[test]
    fn a_page_without_an_end_is_a_subscribe_response_on_the_wire() {
        let response = v1::SubscribeResponse {
            partition: 1,
            events: events(),
            next_offset: 2,
            passed_freezes: Vec::new(),
        };
        let mut page = Page::default();
        (page.head.partition, page.head.next_offset) = (1, 2);
        for event in events() {
            page.events.add(|out| event.encode_raw(out));
        }
        let wire = page.encode_to_vec();
        assert_eq!(v1::SubscribeResponse::decode(&wire[..]), Ok(response));
    }

    #[test]
    fn a_page_with_a_cursor_is_a_response_for_all_partitions_on_the_wire() {
        let read = v1::ReadAllResponse {
            partition: 1,
            events: events(),
            end_offset: 3,
            staleness: Some(v1::Staleness::default()),
            revision: Some(4),
            cursor: "0:0,1:3".to_owned(),
            event_cursor: Some(v1::CursorPattern::default()),
            at_end: true,
            skipped: vec![v1::Skipped::default()],
        };
        let wire = Page::decode(&read.encode_to_vec()[..])
            .expect("it is one")
            .encode_to_vec();
        assert_eq!(v1::ReadAllResponse::decode(&wire[..]), Ok(read.clone()));

        let followed = v1::SubscribeAllResponse {
            partition: 1,
            events: read.events,
            cursor: read.cursor,
            event_cursor: read.event_cursor,
            skipped: read.skipped,
            delayed: true,
        };
        let wire = Page::decode(&followed.encode_to_vec()[..])
            .expect("it is one")
            .encode_to_vec();
        assert_eq!(v1::SubscribeAllResponse::decode(&wire[..]), Ok(followed));
    }

    /// Lengths that are encoded in one, two and three bytes.
    #[test]
    fn nested_messages_of_any_length_encode_correctly() {
        for length in [0, 1, 127, 128, 16_383, 16_384] {
            let event = v1::CommittedEvent {
                session: "s".repeat(length),
                ..v1::CommittedEvent::default()
            };
            let mut taken = Events::default();
            taken.add(|out| event.encode_raw(out));
            let page = Page {
                events: taken.take(),
                ..Page::default()
            };
            assert!(taken.is_empty());
            let wire = page.encode_to_vec();
            let read = v1::ReadResponse::decode(&wire[..]).expect("it is one");
            assert_eq!(read.events, [event]);
        }
    }
}

/// A [`v1::WorkResponse`] whose deliveries can stay encoded.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WorkPage {
    /// The fields that are not encoded yet, which can include deliveries.
    pub head: v1::WorkResponse,
    deliveries: Vec<u8>,
}

impl WorkPage {
    /// Adds a delivery. Its events have the same field number as those of a page.
    pub fn add_delivery<'a>(
        &mut self,
        receipt: &v1::Receipt,
        events: impl Iterator<Item = &'a Events> + Clone,
        announce_first: bool,
    ) {
        let events_bytes: usize = events.clone().map(Events::size_bytes).sum();
        let bytes = encoding::message::encoded_len(1, receipt)
            + events_bytes
            + usize::from(announce_first) * encoding::bool::encoded_len(3, &true);
        encoding::encode_key(1, WireType::LengthDelimited, &mut self.deliveries);
        encoding::encode_varint(bytes as u64, &mut self.deliveries);
        encoding::message::encode(1, receipt, &mut self.deliveries);
        events.for_each(|event| self.deliveries.extend_from_slice(&event.0));
        if announce_first {
            encoding::bool::encode(3, &true, &mut self.deliveries);
        }
    }

    /// Returns the size of the encoded deliveries, in bytes.
    #[must_use]
    pub fn deliveries_bytes(&self) -> usize {
        self.deliveries.len()
    }

    /// Returns the whole message.
    ///
    /// # Panics
    /// When an event that was added is malformed.
    #[must_use]
    pub fn into_response(mut self) -> v1::WorkResponse {
        self.head
            .merge(&self.deliveries[..])
            .expect("the events were encoded here");
        self.head
    }
}

impl From<v1::WorkResponse> for WorkPage {
    fn from(head: v1::WorkResponse) -> Self {
        Self {
            head,
            deliveries: Vec::new(),
        }
    }
}

impl Message for WorkPage {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        self.head.encode_raw(buf);
        buf.put_slice(&self.deliveries);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.head.merge_field(tag, wire_type, buf, ctx)
    }

    fn encoded_len(&self) -> usize {
        self.head.encoded_len() + self.deliveries.len()
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}
