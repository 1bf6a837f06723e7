//! The text of a document: parsing JSON and TOML as people and programs write them, and finding the
//! line of a field.

use std::collections::BTreeMap;

use huntlog_proto::v1 as proto;
use huntlog_util::diagnostics::{explain_syntax, offset_of, wrong_value};
use huntlog_util::input::{self, LineColumn};
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use toml::de::{DeTable, DeValue};

use crate::definition::Definition;
use crate::error::{FieldError, ParseError};
use crate::tree::Tree;

/// Parses the JSON of one document, which begins at `start` in `text`, and converts it to a message.
pub(crate) fn parse_document<D, M>(text: &str, start: usize, json: &str) -> Result<M, ParseError>
where
    D: DeserializeOwned,
    M: TryFrom<D, Error = FieldError>,
{
    let tree = serde_json::from_str(json).map_err(|it| json_error(text, start, &it))?;
    let document = from_tree::<D>(&tree);
    // The tree and the converted message are both large, so they do not exist at once.
    drop(tree);
    document.and_then(M::try_from).map_err(|error| {
        let offset = start + Syntax::Json.find(json, &error.path);
        ParseError::Field(LineColumn::of(text, offset).line, error)
    })
}

/// A hunt's definition with the text that it was parsed from, so that errors can name their line.
#[derive(Debug)]
pub struct DefinitionSource {
    /// The parsed definition. It has not been validated.
    pub definition: proto::HuntDefinition,
    text: String,
    syntax: Syntax,
    tree: Tree,
}

impl DefinitionSource {
    /// Parses TOML, or JSON if the text begins with a brace or `file_name` ends in `.json`.
    pub fn parse(file_name: &str, bytes: &[u8]) -> Result<Self, ParseError> {
        let text = input::text(bytes)?;
        let is_json =
            text.trim_start().starts_with('{') || file_name.to_lowercase().ends_with(".json");
        let syntax = if is_json { Syntax::Json } else { Syntax::Toml };
        let mut source = Self {
            definition: proto::HuntDefinition::default(),
            tree: syntax.parse(text)?,
            text: text.to_owned(),
            syntax,
        };
        let definition = from_tree::<Definition>(&source.tree).and_then(TryInto::try_into);
        source.definition = definition.map_err(|it| source.error_at(&it.path, &it.message))?;
        Ok(source)
    }

    /// Creates an error about the field at `path`, such as `clues[3].points`. The error has the
    /// field's line, and names a clue or treasure by its id.
    pub fn error_at(&self, path: &str, message: &str) -> ParseError {
        let line = LineColumn::of(&self.text, self.syntax.find(&self.text, path)).line;
        let by_id = path.split_once('[').and_then(|(list, rest)| {
            let (index, field) = rest.split_once(']')?;
            let item = self.tree.field(list)?.item(index.parse().ok()?)?;
            let id = item.field("id")?.as_str()?;
            let noun = list.trim_end_matches('s');
            Some(format!("{noun} `{id}`{}", field.replacen('.', ": ", 1)))
        });
        ParseError::Field(
            line,
            FieldError::new(by_id.as_deref().unwrap_or(path), message),
        )
    }
}

pub(crate) fn offset_in(text: &str, part: &RawValue) -> usize {
    part.get().as_ptr().addr() - text.as_ptr().addr()
}

#[derive(Debug, Clone, Copy)]
enum Syntax {
    Json,
    Toml,
}

impl Syntax {
    /// Parses a whole text.
    fn parse(self, text: &str) -> Result<Tree, ParseError> {
        let tree = match self {
            Self::Json => serde_json::from_str(text).map_err(|it| json_error(text, 0, &it))?,
            Self::Toml => {
                let table = text.parse().map_err(|error: toml::de::Error| {
                    syntax_error(text, offset_of(&error), error.message())
                })?;
                let value = json_of_toml(toml::Value::Table(table));
                Tree::deserialize(value).map_err(|it| ParseError::DuplicateKey(it.to_string()))?
            }
        };
        Ok(tree)
    }

    /// Returns the offset of the field at `path`, or of the nearest field that would hold it.
    fn find(self, text: &str, path: &str) -> usize {
        let mut steps = path.split(['.', '[', ']']).filter(|step| !step.is_empty());
        match self {
            Self::Json => {
                let Ok(mut found) = serde_json::from_str::<&RawValue>(text) else {
                    return 0;
                };
                let enter = |json, step: &str| match step.parse::<usize>() {
                    Ok(index) => serde_json::from_str::<Vec<&RawValue>>(json)
                        .ok()?
                        .get(index)
                        .copied(),
                    Err(_) => serde_json::from_str::<BTreeMap<String, _>>(json)
                        .ok()?
                        .remove(step),
                };
                while let Some(inner) = steps.next().and_then(|step| enter(found.get(), step)) {
                    found = inner;
                }
                offset_in(text, found)
            }
            Self::Toml => {
                let Ok(table) = DeTable::parse(text) else {
                    return 0;
                };
                let root = toml::Spanned::new(0..0, DeValue::Table(table.into_inner()));
                let mut found = &root;
                while let Some(inner) = steps.next().and_then(|step| match step.parse::<usize>() {
                    Ok(index) => found.get_ref().get(index),
                    Err(_) => found.get_ref().get(step),
                }) {
                    found = inner;
                }
                found.span().start
            }
        }
    }
}

/// Describes an error in the JSON that begins at `start`.
pub(crate) fn json_error(text: &str, start: usize, error: &serde_json::Error) -> ParseError {
    let lines = text[start..].split_inclusive('\n');
    let before: usize = lines
        .take(error.line().saturating_sub(1))
        .map(str::len)
        .sum();
    let message = error.to_string();
    let message = message
        .rsplit_once(" at line ")
        .map_or(&*message, |it| it.0);
    syntax_error(
        text,
        start + before + error.column().saturating_sub(1),
        message,
    )
}

pub(crate) fn syntax_error(text: &str, offset: usize, message: &str) -> ParseError {
    let message = explain_syntax(text, offset, message);
    ParseError::Syntax(LineColumn::of(text, offset), message)
}

fn json_of_toml(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) if number.is_finite() => number.into(),
        toml::Value::Float(number) => number.to_string().into(),
        toml::Value::Boolean(flag) => flag.into(),
        toml::Value::Datetime(time) => time.to_string().into(),
        toml::Value::Array(items) => items.into_iter().map(json_of_toml).collect(),
        toml::Value::Table(fields) => (fields.into_iter())
            .map(|(key, value)| (key, json_of_toml(value)))
            .collect(),
    }
}

/// Converts a tree to a document. The error names the field, and what it needs in plain words.
fn from_tree<T: DeserializeOwned>(tree: &Tree) -> Result<T, FieldError> {
    serde_path_to_error::deserialize(tree).map_err(|error| {
        let (path, message) = (error.path().to_string(), error.inner().to_string());
        let path = path.trim_start_matches('.');
        let Some((found, needed)) = wrong_value(&message, "an object with named fields") else {
            return FieldError::new(
                path,
                message.replacen("unknown variant", "unknown value", 1),
            );
        };
        let found = match found.split_once(": ").map_or("sequence", |it| it.1) {
            "sequence" => "a list",
            "map" => "an object",
            found => found
                .trim_start_matches("floating point ")
                .trim_start_matches("integer "),
        };
        FieldError::new(path, format!("{needed} is needed, not {found}"))
    })
}

#[cfg(test)]
mod tests {
    use crate::parse_events;

    #[test]
    fn camel_case_nulls_and_arrays_parse_like_plain_events() {
        let plain = r#"{"hunt":"h","player":"a","player_registered":{}}
            {"hunt":"h","player":"a","points_adjusted":{"delta":5}}"#;
        let other = r#"[{"hunt":"h","player":"a","playerRegistered":{"displayName":null}},
            {"hunt":"h","player":"a","custom":null,"points_adjusted":{"delta":5.0}}]"#;
        assert_eq!(parse_events(other.as_bytes()).expect("valid").len(), 2);
        assert_eq!(
            parse_events(other.as_bytes()),
            parse_events(plain.as_bytes())
        );
    }

    #[test]
    fn an_error_names_its_line_and_field_and_no_rust_type() {
        for (fields, fault) in [
            (
                r#""points_adjusted":{"delta":"5"}"#,
                r#"line 3: points_adjusted.delta: a whole number is needed, not string "5""#,
            ),
            (
                r#""points_adjusted":{"delta":5.5}"#,
                "line 3: points_adjusted.delta: a whole number is needed, not `5.5`",
            ),
            (
                r#""points_adjusted":{"delta":null}"#,
                "line 3: points_adjusted.delta: a whole number is needed, not null",
            ),
            (
                r#""hunt_opened":true"#,
                "line 3: hunt_opened: an object with named fields is needed, not boolean `true`",
            ),
            (
                r#""hint_taken":{"clue":"c"}"#,
                "line 3: hint_taken: missing field `hint`",
            ),
            (r#""hunt":"i""#, "line 3, column 11: `hunt` is given twice"),
            (
                "\u{a0}\"hunt_opened\":{}",
                "line 3, column 1: key must be a string; the line has U+00A0, which only looks like a space",
            ),
        ] {
            let text =
                format!("{{\"hunt\":\"h\",\"hunt_opened\":{{}}}}\n{{\"hunt\":\"h\",\n{fields}}}");
            let error = parse_events(text.as_bytes()).expect_err(fields);
            assert_eq!(error.to_string(), fault);
        }
        let array = br#"[{"hunt":"h","hunt_opened":{}},{"hunt":5},{}]"#;
        let error = parse_events(array).expect_err("a hunt is text").to_string();
        assert!(error.starts_with("line 1: [1].hunt: "), "{error}");
    }
}
