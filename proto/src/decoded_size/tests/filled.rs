//! Requests that fill each repeated field and map that the descriptors have.

use prost::Message;
use prost::bytes::Bytes;
use prost::encoding::{WireType, encode_key};
use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};
use tonic::{Code, Request, Response, Status};

use super::allocator::with_peak;
use super::{Measured, receive};
use crate::codec::DECODED_BYTES_MAX;
use crate::decoded_size::schema::{Schema, schema_of};
use crate::decoded_size::{Longest, request_bytes};
use crate::encoded::put_message;
use crate::v1;
use crate::v1::amendment_service_client::AmendmentServiceClient;
use crate::v1::amendment_service_server::{AmendmentService, AmendmentServiceServer};

/// The operations on one type of request.
#[derive(Clone, Copy)]
struct RequestType {
    schema: &'static Schema,
    receive: fn(&[u8]) -> Measured<()>,
    /// Returns the memory that prost takes without any limit.
    true_bytes: fn(&[u8]) -> usize,
}

impl RequestType {
    fn of<M: Message + Default + 'static>() -> Self {
        Self {
            schema: schema_of::<M>().unwrap(),
            receive: |message| {
                let (result, peak) = receive::<M>(message);
                (result.map(drop), peak)
            },
            true_bytes: |message| {
                // The first clone of a buffer allocates, and is no part of decoding.
                let message = Bytes::copy_from_slice(message).clone();
                with_peak(|| M::decode(message).unwrap()).1
            },
        }
    }
}

macro_rules! requests {
    ($($name:literal, $type:ty, $schema:ident;)*) => {
        #[expect(unused_qualifications, reason = "the generated paths are absolute")]
        fn request_type(name: &str) -> RequestType {
            match name {
                $($name => RequestType::of::<$type>(),)*
                _ => panic!("{name} has no schema"),
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/requests.rs"));

/// The fields that lead from a request to a field that allocates, including that one.
type Path = Vec<FieldDescriptor>;

fn is_repeated(field: &FieldDescriptor) -> bool {
    field.is_list() || field.is_map()
}

fn paths_in(message: &MessageDescriptor) -> Vec<Path> {
    let mut paths = Vec::new();
    for field in message.fields() {
        if is_repeated(&field) || field.kind() == Kind::String {
            paths.push(vec![field.clone()]);
        }
        if let Kind::Message(nested) = field.kind() {
            for mut path in paths_in(&nested) {
                path.insert(0, field.clone());
                paths.push(path);
            }
        }
    }
    paths
}

/// Returns the paths of the requests of all methods, each with a description.
fn all_paths() -> Vec<(String, RequestType, Path)> {
    let pool = DescriptorPool::decode(crate::FILE_DESCRIPTOR_SET).unwrap();
    let mut all = Vec::new();
    for service in pool.services() {
        for method in service.methods() {
            let request = request_type(method.input().full_name());
            for path in paths_in(&method.input()) {
                let names = Vec::from_iter(path.iter().map(FieldDescriptor::name));
                let description = format!("{} {}", method.full_name(), names.join("."));
                all.push((description, request, path));
            }
        }
    }
    all
}

fn nested(field: &FieldDescriptor, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    put_message(field.number(), &mut encoded, |out| out.extend(content));
    encoded
}

fn nested_in(outer: &[FieldDescriptor], content: Vec<u8>) -> Vec<u8> {
    let wrap = |content: Vec<u8>, field| nested(field, &content);
    outer.iter().rev().fold(content, wrap)
}

/// Encodes `count` of the shortest values of `field` that allocate.
fn values(field: &FieldDescriptor, count: usize, is_packed: bool) -> Vec<u8> {
    let (wire_type, width) = match field.kind() {
        Kind::Message(entry) if field.is_map() => return entries(field, &entry, count),
        Kind::Message(_) | Kind::Bytes => return nested(field, &[]).repeat(count),
        Kind::String => return nested(field, b"x").repeat(count),
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => (WireType::ThirtyTwoBit, 4),
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => (WireType::SixtyFourBit, 8),
        _ => (WireType::Varint, 1),
    };
    if is_packed {
        return nested(field, &vec![0; width * count]);
    }
    let mut value = Vec::new();
    encode_key(field.number(), wire_type, &mut value);
    value.resize(value.len() + width, 0);
    value.repeat(count)
}

/// Encodes entries with ascending keys, which leave the nodes of a tree half empty.
fn entries(map: &FieldDescriptor, entry: &MessageDescriptor, count: usize) -> Vec<u8> {
    let key = entry.map_entry_key_field();
    assert_eq!(key.kind(), Kind::String, "other keys need an encoding here");
    let entry = |number| nested(map, &nested(&key, format!("{number:07}").as_bytes()));
    (0..count).flat_map(entry).collect()
}

/// Returns a request with so many values at the end of `path` that it needs more than the limit.
fn beyond_limit(request: RequestType, path: &Path) -> Vec<u8> {
    // A list of this length has no spare capacity, so no longer list takes less for each item.
    const SAMPLE: usize = 1_024;
    let (list, outer) = path.split_last().unwrap();
    let filled = |count| nested_in(outer, values(list, count, true));
    let true_bytes = |count| (request.true_bytes)(&filled(count));
    let item_bytes = (true_bytes(2 * SAMPLE) - true_bytes(SAMPLE)) / SAMPLE;
    filled(DECODED_BYTES_MAX / item_bytes + SAMPLE)
}

#[test]
fn no_list_of_any_request_decodes_beyond_the_limit() {
    let mut lists = all_paths();
    lists.retain(|(_, _, path)| path.last().is_some_and(is_repeated));
    assert!(!lists.is_empty());
    let mut faults = Vec::new();
    for (description, request, path) in lists {
        let list = path.last().unwrap();
        let name = format!("{}.{}", list.parent_message().name(), list.name());
        let (result, peak) = (request.receive)(&beyond_limit(request, &path));
        if peak > DECODED_BYTES_MAX {
            faults.push(format!("{description} takes {peak} bytes"));
        } else if let Err(status) = result
            && (status.code() != Code::OutOfRange || !status.message().ends_with(&name))
        {
            faults.push(format!("{description} gets {status}"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Repeating an outer field makes many short lists if that field is a list, and otherwise one list
/// in many parts.
#[test]
fn the_estimate_is_never_below_the_truth() {
    for (description, request, path) in all_paths() {
        let check = |message: &[u8]| {
            let truth = (request.true_bytes)(message);
            let estimate = request_bytes(message, request.schema, &mut Longest::default());
            assert!(estimate.unwrap() >= truth, "{description}: {message:?}");
            let by_length = message.len() * request.schema.expansion_max;
            assert!(by_length >= truth, "{description}: {message:?}");
        };
        let (last, outer) = path.split_last().unwrap();
        for count in [1, 4, 5, 12, 16, 129] {
            for is_packed in [false, true] {
                let values = values(last, count, is_packed);
                for depth in 0..=outer.len() {
                    let part = nested_in(&outer[depth..], values.clone());
                    for parts in [1, 3, 9] {
                        check(&nested_in(&outer[..depth], part.repeat(parts)));
                    }
                }
            }
        }
    }
}

#[test]
fn lists_whose_items_alternate_are_not_underestimated() {
    let clue = v1::Clue {
        requires: vec!["x".to_owned(); 4],
        answers: vec!["x".to_owned(); 4],
        ..Default::default()
    };
    let request = request_type("huntlog.v1.WhatIfRequest");
    let paths = all_paths();
    let is_wanted = |it: &str| it.ends_with("WhatIf definition.clues");
    let (_, _, path) = paths.iter().find(|it| is_wanted(&it.0)).unwrap();
    let message = nested_in(path, clue.encode_to_vec().repeat(33));
    let estimate = request_bytes(&message, request.schema, &mut Longest::default());
    assert!(estimate.unwrap() >= (request.true_bytes)(&message));
}

#[test]
fn a_fault_after_a_long_list_does_not_hide_it() {
    let events = vec![v1::Event::default(); DECODED_BYTES_MAX / size_of::<v1::Event>() + 1];
    let batch = v1::Batch {
        events,
        ..Default::default()
    };
    let append = v1::AppendRequest {
        partition: 0,
        batch: Some(batch),
    };
    let append = append.encode_to_vec();
    // These are an incomplete key, a field that is longer than the message, and a group without an end.
    for fault in [&[0xff][..], &[0x12, 0x7f], &[0x7b]] {
        let (result, peak) = receive::<v1::AppendRequest>(&[&append, fault].concat());
        assert!(peak <= DECODED_BYTES_MAX, "{fault:?} takes {peak} bytes");
        assert!(result.unwrap_err().message().contains("failed to decode"));
    }
}

struct Unreached;

#[tonic::async_trait]
impl AmendmentService for Unreached {
    type AmendStream = tonic::codegen::BoxStream<v1::AmendResponse>;

    async fn amend(
        &self,
        _: Request<v1::AmendRequest>,
    ) -> Result<Response<Self::AmendStream>, Status> {
        Err(Status::unimplemented("the request was decoded"))
    }
}

/// The services without events are generated with another codec.
#[tokio::test]
async fn a_service_without_events_has_the_limit_too() {
    let definition = v1::HuntDefinition {
        clues: vec![v1::Clue::default(); DECODED_BYTES_MAX / size_of::<v1::Clue>() + 1],
        ..Default::default()
    };
    let what_if = v1::WhatIfRequest {
        change: Some(v1::what_if_request::Change::Definition(definition)),
        ..Default::default()
    };
    let request = v1::AmendRequest {
        what_if: Some(what_if),
        ..Default::default()
    };
    let mut client = AmendmentServiceClient::new(AmendmentServiceServer::new(Unreached));
    let status = client.amend(request).await.unwrap_err();
    assert_eq!(status.message(), "too many items in HuntDefinition.clues");
}
