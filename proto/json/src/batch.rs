//! The body of an append: events alone, or an object that has them and their conditions.

use huntlog_proto::v1 as proto;
use huntlog_proto::v1::expected_revision::Expected;
use huntlog_util::input::{self, LineColumn};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::error::{FieldError, ParseError};
use crate::event_reader::parse_events;
use crate::source::{offset_in, parse_document};

/// Enough of a body to tell a batch from an event, which has no such field.
#[derive(Deserialize)]
struct Outline<'a> {
    #[serde(borrow)]
    events: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Conditions {
    #[serde(default)]
    expected_revisions: Vec<ExpectedRevision>,
    atomic: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExpectedRevision {
    hunt: String,
    exactly: Option<u64>,
    state_exactly: Option<u64>,
}

/// Parses the events of a batch, with its expected revisions and whether it is atomic.
pub fn parse_batch(bytes: &[u8]) -> Result<proto::Batch, ParseError> {
    let text = input::text(bytes)?;
    let is_object = text.trim_start().starts_with('{');
    let outline = is_object.then(|| serde_json::from_str::<Outline<'_>>(text).ok());
    let Some(Outline { events }) = outline.flatten() else {
        return Ok(proto::Batch {
            events: parse_events(bytes)?,
            ..proto::Batch::default()
        });
    };

    // The events are parsed one by one, which takes less memory than a tree of all.
    let start = offset_in(text, events);
    let conditions = parse_conditions(text, start..start + events.get().len())?;
    let events = parse_events(events.get().as_bytes()).map_err(|error| {
        match error.after(LineColumn::of(text, start)) {
            ParseError::Field(line, error) => {
                let path = format!("events{}", error.path);
                ParseError::Field(line, FieldError::new(&path, error.message))
            }
            error => error,
        }
    })?;
    Ok(proto::Batch {
        events,
        ..conditions
    })
}

/// Parses a batch, except for the value of `events`, which is at `skipped`.
fn parse_conditions(
    text: &str,
    skipped: std::ops::Range<usize>,
) -> Result<proto::Batch, ParseError> {
    // A null counts as absent. The line ends stay, so that an error names the right line.
    let line_ends = text[skipped.clone()].matches('\n');
    let mut rest = text.to_owned();
    rest.replace_range(skipped, &format!("null{}", String::from_iter(line_ends)));
    parse_document::<Conditions, _>(&rest, 0, &rest)
}

impl TryFrom<Conditions> for proto::Batch {
    type Error = FieldError;

    fn try_from(conditions: Conditions) -> Result<Self, FieldError> {
        let mut expected_revisions = Vec::new();
        for (position, one) in conditions.expected_revisions.into_iter().enumerate() {
            let expected = match (one.exactly, one.state_exactly) {
                (Some(revision), None) => Expected::Exactly(revision),
                (None, Some(revision)) => Expected::StateExactly(revision),
                _ => {
                    let path = format!("expected_revisions[{position}]");
                    return Err(FieldError::new(
                        &path,
                        "give either `exactly` or `state_exactly`",
                    ));
                }
            };
            expected_revisions.push(proto::ExpectedRevision {
                hunt: one.hunt,
                expected: Some(expected),
            });
        }
        Ok(Self {
            expected_revisions,
            atomic: conditions.atomic,
            ..Self::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVENT: &str = r#"{"hunt":"h","hunt_opened":{}}"#;

    #[test]
    fn a_batch_has_the_same_events_with_and_without_conditions() {
        let bare = parse_batch(format!("[{EVENT},{EVENT}]").as_bytes()).expect("valid");
        assert_eq!((bare.events.len(), bare.atomic), (2, None));
        let text = format!(
            r#"{{"expectedRevisions":[{{"hunt":"h","exactly":0}},{{"hunt":"i","state_exactly":7}}],
            "events":[{EVENT},{EVENT}],"atomic":false}}"#
        );
        let guarded = parse_batch(text.as_bytes()).expect("valid");
        assert_eq!(guarded.events, bare.events);
        assert_eq!(guarded.atomic, Some(false));
        let expected = guarded.expected_revisions.iter().map(|it| it.expected);
        assert!(expected.eq([Expected::Exactly(0), Expected::StateExactly(7)].map(Some)));
    }

    #[test]
    fn a_condition_that_cannot_be_read_is_never_dropped() {
        for (rest, fault) in [
            (
                r#""expected_revision":[]"#,
                "line 3: expected_revision: unknown field",
            ),
            (
                r#""expected_revisions":[{"hunt":"h"}]"#,
                "line 3: expected_revisions[0]: give either",
            ),
            (
                r#""expected_revisions":[{"hunt":"h","exactly":null}]"#,
                "line 3: expected_revisions[0]: give either",
            ),
            (
                r#""expected_revisions":[{"hunt":"h","exactly":-1}]"#,
                "line 3: expected_revisions[0].exactly: ",
            ),
            (r#""atomic":"yes""#, "line 3: atomic: "),
        ] {
            let text = format!("{{\"events\":[\n{EVENT}],\n{rest}}}");
            let error = parse_batch(text.as_bytes()).expect_err(rest).to_string();
            assert!(error.starts_with(fault), "{error}");
        }
        let text = format!("{{\n\"events\":[{EVENT},\n{{\"hunt\":5}}]}}");
        let error = parse_batch(text.as_bytes())
            .expect_err("a hunt is text")
            .to_string();
        assert!(error.starts_with("line 3: events[1].hunt: "), "{error}");
    }
}
