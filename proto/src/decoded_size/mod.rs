//! The limit on the memory that a request takes once it is decoded.
//!
//! An empty clue takes two bytes in a message, and over a hundred times as many in memory. So a
//! request of 3 MB could take a gigabyte before any limit on its lists is checked. This module reads
//! the encoded request, and adds up what prost would allocate for it.

mod schema;
#[cfg(test)]
mod tests;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

use schema::{Field, List, Schema, TEXT_BYTES_MIN, schema_of};

/// The most memory that decoding one request may allocate, in bytes. The largest definition takes
/// less than two thirds of it.
pub const DECODED_BYTES_MAX: usize = 32 << 20;

/// The start of a refusal's message. The name of the request's longest list follows.
pub const TOO_MANY_ITEMS: &str = "too many items in ";

/// Checks that `message` decodes within [`DECODED_BYTES_MAX`], if `M` is the request of a method.
/// Returns the memory of its lists and texts, or `None` if the message is too short to need a look.
pub(crate) fn check<M: 'static>(message: &[u8]) -> Result<Option<usize>, Status> {
    let Some(schema) = schema_of::<M>() else {
        return Ok(None);
    };
    if message.len().saturating_mul(schema.expansion_max) <= DECODED_BYTES_MAX {
        return Ok(None);
    }
    let mut longest = Longest::default();
    // Prost would allocate for everything before a fault, so it must not see a malformed message.
    let bytes = request_bytes(message, schema, &mut longest)
        .ok_or_else(|| Status::internal("failed to decode Protobuf message: it is malformed"))?;
    if bytes > DECODED_BYTES_MAX {
        let list = longest.name;
        return Err(Status::out_of_range(format!("{TOO_MANY_ITEMS}{list}")));
    }
    Ok(Some(bytes - message.len()))
}

/// The longest list of a request, which a refusal names.
#[derive(Default)]
struct Longest {
    name: &'static str,
    count: usize,
}

/// Consecutive items of one list.
struct Run {
    number: u32,
    list: &'static List,
    count: usize,
}

impl Run {
    /// Returns the memory of the list itself.
    fn finish(self, longest: &mut Longest) -> usize {
        if self.count > longest.count {
            longest.name = self.list.name;
            longest.count = self.count;
        }
        self.list.bytes(self.count)
    }
}

/// The numbers of the fields that a message has had. Numbers that share a bit only raise the estimate.
#[derive(Default)]
struct Seen {
    numbers: u128,
    has_repeats: bool,
}

impl Seen {
    fn note(&mut self, number: u32) {
        let bit = 1_u128 << (number % u128::BITS);
        self.has_repeats |= self.numbers & bit != 0;
        self.numbers |= bit;
    }
}

/// Returns an upper bound on what prost allocates for `request`, or `None` if it is malformed.
fn request_bytes(request: &[u8], schema: &Schema, longest: &mut Longest) -> Option<usize> {
    // Prost copies a text that runs past the end of its message, and only then finds the fault.
    Some(message_bytes(request, schema, longest)? + request.len())
}

fn message_bytes(mut message: &[u8], schema: &Schema, longest: &mut Longest) -> Option<usize> {
    let mut bytes = 0;
    let mut seen = Seen::default();
    let mut run: Option<Run> = None;
    while !message.is_empty() {
        let (number, content) = next_field(&mut message)?;
        let mut field = schema.field(number);
        match field {
            Field::Inline | Field::Texts(_) => {}
            Field::Message(_) => seen.note(number),
            Field::List(list) => {
                if let Some(ended) = run.take_if(|run| run.number != number) {
                    bytes += ended.finish(longest);
                }
                let run = run.get_or_insert_with(|| {
                    seen.note(number);
                    let count = 0;
                    Run {
                        number,
                        list,
                        count,
                    }
                });
                run.count += match list.is_packable {
                    true => content.len().max(1),
                    false => 1,
                };
                field = &list.item;
            }
        }
        bytes += match field {
            Field::Inline | Field::List(_) => 0,
            Field::Texts(count) => content.len() + count * TEXT_BYTES_MIN,
            Field::Message(nested) => message_bytes(content, nested, longest)?,
        };
    }
    bytes += run.map_or(0, |run| run.finish(longest));
    // Prost joins the parts of a list or a message that comes in several. A joined list has at
    // most twice the capacity of its parts.
    Some(if seen.has_repeats { 2 * bytes } else { bytes })
}

/// Takes a field from `message`. Returns its number, and its content if it has a length.
#[inline(always)]
fn next_field<'m>(message: &mut &'m [u8]) -> Option<(u32, &'m [u8])> {
    // Nearly every field of an append has a length, and two bytes hold its key or its length.
    if let Some((key, rest)) = short_varint(message)
        && key & 7 == WireType::LengthDelimited as u32
        && let Some((length, rest)) = short_varint(rest)
    {
        let (content, rest) = rest.split_at_checked(length as usize)?;
        *message = rest;
        return Some((key >> 3, content));
    }
    // With a copy, the compiler can keep `message` in registers on the path above.
    let mut rest = *message;
    let field = any_field(&mut rest);
    *message = rest;
    field
}

/// Splits a varint of one or two bytes from the start of `bytes`.
#[inline(always)]
fn short_varint(bytes: &[u8]) -> Option<(u32, &[u8])> {
    match bytes {
        [low @ ..0x80, rest @ ..] => Some((u32::from(*low), rest)),
        [low, high @ ..0x80, rest @ ..] => {
            Some((u32::from(low & 0x7f) | u32::from(*high) << 7, rest))
        }
        _ => None,
    }
}

/// Does what [`next_field`] does, for a field of any form.
#[inline(never)]
fn any_field<'m>(message: &mut &'m [u8]) -> Option<(u32, &'m [u8])> {
    let (number, wire_type) = decode_key(message).ok()?;
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, number, message, DecodeContext::default()).ok()?;
        return Some((number, &[]));
    }
    let length = decode_varint(message).ok()?;
    let content = message.split_off(..usize::try_from(length).ok()?)?;
    Some((number, content))
}

/// Returns the contents of the fields of `message` that have `number`, up to the first fault.
#[inline]
pub(crate) fn fields_numbered(number: u32, mut message: &[u8]) -> impl Iterator<Item = &[u8]> {
    let fields = std::iter::from_fn(move || match message.is_empty() {
        true => None,
        false => next_field(&mut message),
    });
    fields.filter_map(move |(found, content)| (found == number).then_some(content))
}
