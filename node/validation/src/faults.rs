//! The faults of a request: all of them, each with the path of its field.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use huntlog_machine::groups::Key;
use huntlog_machine::is_unseen;

use crate::limits;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldFault {
    /// The field, such as `batch.events[3].player`.
    pub path: String,
    pub message: String,
}

/// A request that is not valid. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct InvalidRequest(pub Vec<FieldFault>);

impl InvalidRequest {
    pub fn of_field(path: &str, message: impl Into<String>) -> Self {
        Self(vec![FieldFault {
            path: path.to_owned(),
            message: message.into(),
        }])
    }
}

/// The number of faults that the message itself spells out; the others are in the details.
const FAULTS_IN_MESSAGE: usize = 3;

impl fmt::Display for InvalidRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(faults) = self;
        f.write_str("the request is not valid: ")?;
        for (position, fault) in faults.iter().take(FAULTS_IN_MESSAGE).enumerate() {
            let between = if position == 0 { "" } else { "; " };
            write!(f, "{between}{}: {}", fault.path, fault.message)?;
        }
        let at_least = match faults.len() {
            limits::FAULTS_MAX.. => "at least ",
            _ => "",
        };
        match faults.len().saturating_sub(FAULTS_IN_MESSAGE) {
            0 => Ok(()),
            more => write!(f, "; and {at_least}{more} more"),
        }
    }
}

/// A collector of faults. It allocates nothing as long as there are none.
#[derive(Debug, Default)]
pub struct Faults(Vec<FieldFault>);

impl Faults {
    pub fn add(&mut self, path: impl fmt::Display, message: impl Into<String>) {
        if self.0.len() == limits::FAULTS_MAX {
            return;
        }
        self.0.push(FieldFault {
            path: shortened(path.to_string()),
            message: shortened(message.into()),
        });
    }

    pub fn id(&mut self, id: &str, path: impl fmt::Display) {
        if id.is_empty() {
            self.add(path, "an id is needed");
        } else {
            self.optional_id(id, path);
        }
    }

    pub fn optional_id(&mut self, id: &str, path: impl fmt::Display) {
        self.bytes(id.len(), limits::ID_BYTES_MAX, &path);
        if has_control_characters(id) {
            self.add(path, "control characters are not allowed");
        }
    }

    /// Checks that a new id has no invisible characters and no space at either end, so that people
    /// can distinguish it from other ids.
    pub fn new_id(&mut self, id: &str, path: impl fmt::Display) {
        if id.starts_with(' ') || id.ends_with(' ') {
            self.add(
                &path,
                "a leading or trailing space is invisible: leave it out",
            );
        }
        if let Some(character) = id.chars().find(|c| !c.is_control() && is_unseen(*c)) {
            let code = u32::from(character);
            self.add(
                path,
                format!("U+{code:04X} is invisible, or looks like a space: leave it out"),
            );
        }
    }

    /// Returns the value in `made` if neither `made` nor this collector has faults. Otherwise
    /// returns the faults of both.
    pub fn join<T>(self, made: Result<T, InvalidRequest>) -> Result<T, InvalidRequest> {
        match made {
            Ok(made) => self.finish(made),
            Err(InvalidRequest(mut faults)) => {
                faults.extend(self.0);
                Err(InvalidRequest(faults))
            }
        }
    }

    pub fn bytes(&mut self, bytes: usize, max: usize, path: impl fmt::Display) {
        if bytes > max {
            let message = format!("{bytes} bytes are too many, at most {max} are allowed");
            self.add(path, message);
        }
    }

    /// Checks the name of a group or a worker.
    pub fn name(&mut self, name: &str, bytes_max: usize, path: impl fmt::Display) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if name.is_empty() || name.len() > bytes_max || !name.bytes().all(is_plain) {
            let message = format!(
                "a name has 1 to {bytes_max} ASCII letters, digits, dots, dashes and underscores"
            );
            self.add(path, message);
        }
    }

    /// Returns `value`, or `default` if there is none. Adds a fault if it is out of `range`.
    pub fn within(
        &mut self,
        value: Option<u32>,
        default: u32,
        range: RangeInclusive<u32>,
        path: &str,
    ) -> u32 {
        let value = value.unwrap_or(default);
        if !range.contains(&value) {
            let (min, max) = range.into_inner();
            self.add(
                path,
                format!("it is {value}, and {min} to {max} are allowed"),
            );
        }
        value
    }

    /// Converts a duration to milliseconds. Adds a fault if it is out of `range_ms`.
    pub fn duration_ms(
        &mut self,
        duration: Option<prost_types::Duration>,
        range_ms: RangeInclusive<u32>,
        path: impl fmt::Display,
    ) -> Option<u32> {
        let duration = Duration::try_from(duration?).ok();
        let millis = duration.and_then(|it| u32::try_from(it.as_millis()).ok());
        let millis = millis.filter(|millis| range_ms.contains(millis));
        if millis.is_none() {
            let (min, max) = range_ms.into_inner();
            self.add(path, format!("{min} to {max} ms are allowed"));
        }
        millis
    }

    /// Checks the key of a group.
    pub fn key(&mut self, hunt: &str, player: &str, path: impl fmt::Display) -> Key {
        self.id(hunt, format_args!("{path}.hunt"));
        self.optional_id(player, format_args!("{path}.player"));
        Key::new(hunt, player)
    }

    /// Adds a fault if a list is longer than `max`. Returns the part of it that is to be checked.
    pub fn at_most<'a, T>(&mut self, list: &'a [T], max: usize, path: &str) -> &'a [T] {
        if list.len() > max {
            self.add(
                path,
                format!("{} are too many, at most {max} are allowed", list.len()),
            );
        }
        &list[..list.len().min(max)]
    }

    /// Returns `value`, unless there are faults.
    pub fn finish<T>(self, value: T) -> Result<T, InvalidRequest> {
        if self.0.is_empty() {
            Ok(value)
        } else {
            Err(InvalidRequest(self.0))
        }
    }
}

/// Truncates a fault's text. The text may quote an arbitrarily long part of the request, but
/// has to fit into a header.
fn shortened(mut text: String) -> String {
    if text.len() > limits::FAULT_TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(limits::FAULT_TEXT_BYTES_MAX));
        text.push('…');
    }
    text
}

fn has_control_characters(text: &str) -> bool {
    if text.is_ascii() {
        // A loop without an early exit compiles to a few vector instructions.
        text.bytes()
            .fold(false, |found, byte| found | byte.is_ascii_control())
    } else {
        text.chars().any(char::is_control)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults_of(id: &str) -> Vec<String> {
        let mut faults = Faults::default();
        faults.id(id, "id");
        faults.0.into_iter().map(|fault| fault.message).collect()
    }

    #[test]
    fn ids_are_short_printable_text() {
        for good in ["a", "Fähre 7", "東京", &"x".repeat(128), "a b", "~"] {
            assert!(faults_of(good).is_empty(), "{good:?}");
        }
        assert_eq!(faults_of(""), ["an id is needed"]);
        for bad in ["a\nb", "\0", "\u{7f}", "ä\u{85}", "\u{9b}"] {
            assert_eq!(
                faults_of(bad),
                ["control characters are not allowed"],
                "{bad:?}"
            );
        }
        assert_eq!(
            faults_of(&"ä".repeat(65)),
            ["130 bytes are too many, at most 128 are allowed"]
        );
        assert_eq!(faults_of(&"\t".repeat(129)).len(), 2);
    }

    #[test]
    fn long_quoted_values_are_truncated() {
        let mut faults = Faults::default();
        faults.add(
            "hunt",
            format!("`{}` is named already", "ä".repeat(1 << 20)),
        );
        let fault = faults.0.pop().expect("one");
        assert!(fault.message.starts_with("`ää") && fault.message.ends_with('…'));
        assert!(fault.message.len() <= limits::FAULT_TEXT_BYTES_MAX + '…'.len_utf8());
    }

    #[test]
    fn the_number_of_stored_faults_is_limited() {
        let mut faults = Faults::default();
        for _ in 0..1_000_000 {
            faults.add("answers", "wrong");
        }
        let error = faults.finish(()).expect_err("there are faults");
        assert_eq!(error.0.len(), limits::FAULTS_MAX);
        assert!(error.to_string().ends_with("; and at least 253 more"));
    }

    #[test]
    fn the_message_names_the_first_faults_and_counts_the_rest() {
        let mut faults = Faults::default();
        for position in 0..5 {
            faults.add(format_args!("events[{position}]"), "wrong");
        }
        let error = faults.finish(()).expect_err("there are faults");
        assert_eq!(
            error.to_string(),
            "the request is not valid: events[0]: wrong; events[1]: wrong; events[2]: wrong; and 2 more"
        );
    }
}
