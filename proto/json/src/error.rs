//! Errors in parsing.

use std::convert::Infallible;

use huntlog_util::input::{LineColumn, TextError};
use huntlog_util::text::shortened;

/// Text that is not a valid list of events, or not a valid definition.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The input is not UTF-8.
    #[error(transparent)]
    Encoding(#[from] TextError),
    /// The text is not well-formed JSON or TOML at this position.
    #[error("{0}: {1}")]
    Syntax(LineColumn, String),
    /// The field in this line, counted from 1, is invalid.
    #[error("line {0}: {1}")]
    Field(usize, FieldError),
    /// A TOML table has a key in both snake case and camel case.
    #[error("{0}")]
    DuplicateKey(String),
}

impl ParseError {
    /// Returns the error of a part of a text that begins at `start`, as an error of the whole text.
    pub(crate) fn after(mut self, start: LineColumn) -> Self {
        match &mut self {
            Self::Syntax(place, _) | Self::Encoding(TextError(place)) => {
                *place = place.after(start)
            }
            Self::Field(line, _) => *line += start.line - 1,
            Self::DuplicateKey(_) => {}
        }
        self
    }
}

/// A field that cannot be converted to its protobuf form.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}{}{message}", if path.is_empty() { "" } else { ": " })]
pub struct FieldError {
    /// The field, such as `clues[3].points`; empty for the whole document.
    pub path: String,
    /// The reason why the field is invalid.
    pub message: String,
}

impl FieldError {
    pub(crate) fn new(path: &str, message: impl ToString) -> Self {
        Self {
            path: shortened(path),
            message: shortened(&message.to_string()),
        }
    }

    /// Puts the field that holds this one in front of the path.
    pub(crate) fn within(self, outer: &str) -> Self {
        Self::new(
            format!("{outer}.{}", self.path).trim_end_matches('.'),
            self.message,
        )
    }
}

impl From<Infallible> for FieldError {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}
