//! Lists of events: JSON objects one after the other, indented or not, or arrays of them.

use std::io::{self, Read};

use huntlog_proto::v1 as proto;
use huntlog_util::input::{
    self, DATA_BYTES_MAX, DOCUMENT_BYTES_MAX, LineColumn, check_size, line_ends,
};
use serde_json::value::RawValue;

use crate::error::ParseError;
use crate::event::Event;
use crate::source::{json_error, parse_document, syntax_error};

/// The size of the parts in which a source is read, unless one event is larger.
const PART_BYTES: usize = 256 << 10;

/// The most memory that [`parse_events`] takes for each JSON value.
pub const PARSED_BYTES_PER_VALUE_MAX: usize = 416;

/// Events, each with the line on which it begins, counted from 1.
type Part = Vec<(proto::Event, usize)>;

/// Parses a whole list of events.
pub fn parse_events(bytes: &[u8]) -> Result<Vec<proto::Event>, ParseError> {
    let (events, _) = Parser::new().parse(bytes, true)?;
    Ok(events.into_iter().map(|(event, _)| event).collect())
}

/// A reader of a list of events that holds only a part of it at a time.
pub struct EventReader<R> {
    source: R,
    parser: Parser,
    unparsed: Vec<u8>,
    read_bytes: u64,
    has_ended: bool,
}

impl<R: Read> EventReader<R> {
    /// Creates a reader of `source`, which can have [`DATA_BYTES_MAX`].
    pub fn new(source: R) -> Self {
        Self {
            source,
            parser: Parser::new(),
            unparsed: Vec::new(),
            read_bytes: 0,
            has_ended: false,
        }
    }

    /// Returns the next events, which can be none; `None` after the end of the source.
    pub fn next_part(&mut self) -> io::Result<Option<Result<Part, ParseError>>> {
        if self.has_ended {
            return Ok(None);
        }
        check_size("an event", self.unparsed.len() as u64, DOCUMENT_BYTES_MAX)?;
        let wanted = PART_BYTES.max(self.unparsed.len()) as u64;
        let read = (&mut self.source)
            .take(wanted)
            .read_to_end(&mut self.unparsed)? as u64;
        self.read_bytes += read;
        check_size("it", self.read_bytes, DATA_BYTES_MAX)?;
        self.has_ended = read < wanted;
        // No character, number or line ending is cut after one of these.
        let end = match self.unparsed.iter().rposition(|byte| b"}\n".contains(byte)) {
            _ if self.has_ended => self.unparsed.len(),
            last => last.map_or(0, |at| at + 1),
        };
        let part = &self.unparsed[..end];
        Ok(Some(self.parser.parse(part, self.has_ended).map(
            |(events, used)| {
                self.unparsed.drain(..used);
                events
            },
        )))
    }
}

/// What has to come next. Arrays are taken apart here, since one can be larger than the memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    EventOrArray,
    /// The item of an array that has this index.
    Item(usize),
    /// The comma before that item, or the array's end.
    Comma(usize),
}

struct Parser {
    next: Next,
    /// The place after the text that has been used.
    place: LineColumn,
}

impl Parser {
    fn new() -> Self {
        Self {
            next: Next::EventOrArray,
            place: LineColumn::of("", 0),
        }
    }

    /// Returns the whole events at the start of `bytes`, and the number of bytes that they use.
    fn parse(&mut self, bytes: &[u8], is_last: bool) -> Result<(Part, usize), ParseError> {
        let parsed = input::text(bytes)
            .map_err(ParseError::from)
            .and_then(|text| {
                let (events, used) = self.parse_text(text, is_last)?;
                self.place = LineColumn::of(text, used).after(self.place);
                Ok((events, bytes.len() - text.len() + used))
            });
        parsed.map_err(|error| error.after(self.place))
    }

    fn parse_text(&mut self, text: &str, is_last: bool) -> Result<(Part, usize), ParseError> {
        let (mut events, mut used, mut line, mut counted) = (Vec::new(), 0, self.place.line, 0);
        loop {
            let rest = text[used..].trim_start_matches([' ', '\t', '\r', '\n']);
            let start = text.len() - rest.len();
            (self.next, used) = match (self.next, rest.bytes().next()) {
                (next, None) if next == Next::EventOrArray || !is_last => {
                    return Ok((events, used));
                }
                (_, None) => return Err(syntax_error(text, start, "the array lacks its `]`")),
                (Next::EventOrArray, Some(b'[')) => (Next::Item(0), start + 1),
                (Next::Item(0) | Next::Comma(_), Some(b']')) => (Next::EventOrArray, start + 1),
                (Next::Comma(index), Some(b',')) => (Next::Item(index), start + 1),
                (Next::Comma(_), _) => {
                    return Err(syntax_error(text, start, "expected `,` or `]`"));
                }
                (next, Some(_)) => {
                    let mut values =
                        serde_json::Deserializer::from_str(rest).into_iter::<&RawValue>();
                    let json = match values.next().expect("the text goes on") {
                        Err(error) if error.is_eof() && !is_last => return Ok((events, used)),
                        value => value
                            .map_err(|error| json_error(text, start, &error))?
                            .get(),
                    };
                    let event = parse_document::<Event, _>(text, start, json).map_err(|error| {
                        match (error, next) {
                            // Programs write a whole array on one line.
                            (ParseError::Field(line, error), Next::Item(index)) => {
                                ParseError::Field(line, error.within(&format!("[{index}]")))
                            }
                            (error, _) => error,
                        }
                    })?;
                    line += line_ends(text, std::mem::replace(&mut counted, start)..start);
                    events.push((event, line));
                    match next {
                        Next::Item(index) => (Next::Comma(index + 1), start + json.len()),
                        _ => (next, start + json.len()),
                    }
                }
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: impl Read) -> Result<Vec<(String, usize)>, String> {
        let (mut reader, mut all) = (EventReader::new(text), Vec::new());
        while let Some(part) = reader.next_part().map_err(|error| error.to_string())? {
            assert!(reader.unparsed.len() as u64 <= 2 * DOCUMENT_BYTES_MAX);
            let part = part.map_err(|error| error.to_string())?;
            all.extend(part.into_iter().map(|(event, line)| (event.hunt, line)));
        }
        Ok(all)
    }

    #[test]
    fn a_part_can_end_at_any_byte() {
        let tail = "\r\n[{\"hunt\":\"ü😀\",\r\n\"hunt_opened\":{}} ,\r\n{\"hunt\":\"b\",\"points_adjusted\":{\"delta\":-12}}]\r\n[]";
        let first = r#"{"hunt":"a","hunt_opened":{}}"#;
        for shift in 0..=tail.len() {
            let text = format!(
                "\u{feff}{}{first}{tail}",
                " ".repeat(PART_BYTES - 3 - first.len() - shift)
            );
            let expected =
                [("a", 1), ("ü😀", 2), ("b", 4)].map(|(hunt, line)| (hunt.to_owned(), line));
            assert_eq!(read(text.as_bytes()), Ok(expected.to_vec()), "{shift}");
            let broken = text.replace("-12}}]", "-12}}}");
            assert_eq!(
                read(broken.as_bytes()),
                Err("line 4, column 45: expected `,` or `]`".to_owned())
            );
        }
    }

    #[test]
    fn an_error_far_into_a_source_names_its_line() {
        let lines = "{\"hunt\":\"a\",\"hunt_opened\":{}}\n".repeat(20_000);
        for (last, fault) in [
            (&b"{\"hunt\":5}"[..], "line 20001: hunt: "),
            (
                b"{\"hunt\":\"\xfc\"}",
                "line 20001, column 10: this is not UTF-8",
            ),
            (
                b"[{\"hunt\":\"a\",\"hunt_opened\":{}},]",
                "line 20001, column 32: expected value",
            ),
            (b"[", "line 20001, column 2: the array lacks"),
            (b"{\"hunt\"", "line 20001, column 7: EOF"),
        ] {
            let error = read(lines.as_bytes().chain(last)).expect_err(fault);
            assert!(error.starts_with(fault), "{error}");
        }
    }

    #[test]
    fn an_endless_event_is_refused() {
        let error = read(b"{\"hunt\":\"".chain(io::repeat(b'x'))).expect_err("it has no end");
        assert_eq!(error, "an event is larger than the limit of 16 MiB");
    }

    #[test]
    fn a_hexadecimal_payload_has_only_pairs_of_digits() {
        let parses =
            |hex| parse_events(format!(r#"{{"custom":{{"hex":"{hex}"}}}}"#).as_bytes()).is_ok();
        assert_eq!(["", "0aFf"].map(parses), [true; 2]);
        assert_eq!(["0x", "0Xff", "abc", "fg"].map(parses), [false; 4]);
    }

    #[test]
    fn the_keys_of_metadata_stay_as_they_are() {
        let text = br#"{"hunt":"h","huntOpened":{},"metadata":{"requestId":"1","request_id":""}}"#;
        let events = parse_events(text).expect("valid");
        assert!(events[0].metadata.keys().eq(["requestId", "request_id"]));
    }
}
