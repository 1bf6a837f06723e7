//! The file of a hunt's definition, and its faults with their lines.

use std::path::Path;

use huntlog_client::proto;
use huntlog_validation::settle::check_definition;
use prost::Message as _;
use serde_json::Value;

use super::source::{Syntax, from_value, line_of};
use super::{Definition, DocumentError};
use crate::failure::Failure;
use crate::input;
use crate::time::{format_time, ns_of, wall_ns};

/// A definition, and the text that it is from.
#[derive(Debug)]
pub(crate) struct DefinitionFile {
    pub(crate) definition: proto::HuntDefinition,
    name: String,
    text: String,
    syntax: Syntax,
    value: Value,
}

impl DefinitionFile {
    /// Reads a file, or standard input where `path` is `-`.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let bytes = input::read(path).map_err(Failure::input(&name))?;
        let text = input::text(&bytes).map_err(|it| Failure::Usage(format!("{name}: {it}")))?;
        Self::parse(name, text).map_err(Failure::Usage)
    }

    fn parse(name: String, text: &str) -> Result<Self, String> {
        // No TOML document begins with a brace.
        let is_json = text.trim_start().starts_with('{') || name.to_lowercase().ends_with(".json");
        let syntax = if is_json { Syntax::Json } else { Syntax::Toml };
        let mut file = Self {
            definition: proto::HuntDefinition::default(),
            value: syntax.parse(text).map_err(|it| format!("{name}: {it}"))?,
            name,
            text: text.to_owned(),
            syntax,
        };
        let definition = from_value::<Definition>(&file.value).and_then(TryInto::try_into);
        file.definition = definition.map_err(|error| file.describe(&error))?;
        Ok(file)
    }

    /// Returns a fault with its file, its line, and the id of its clue or treasure.
    fn describe(&self, DocumentError { path, message }: &DocumentError) -> String {
        let line = line_of(&self.text, self.syntax.find(&self.text, path));
        let owner = path.split_once('[').and_then(|(list, rest)| {
            let (index, field) = rest.split_once(']')?;
            let id = self.value[list][index.parse::<usize>().ok()?]["id"].as_str()?;
            let noun = list.trim_end_matches('s');
            Some(format!("{noun} `{id}`{}", field.replacen('.', ": ", 1)))
        });
        let fault = DocumentError::new(owner.as_ref().unwrap_or(path), message);
        format!("{}: line {line}: {fault}", self.name)
    }

    /// Returns every fault for which a node would refuse the definition.
    pub(crate) fn faults(&self) -> Vec<String> {
        let (bytes, max) = (
            self.definition.encoded_len(),
            huntlog_client::limits::EVENT_BYTES,
        );
        if bytes > max {
            return vec![format!(
                "{}: it takes {bytes} bytes, at most {max} are possible",
                self.name
            )];
        }
        let faults = check_definition(self.definition.clone()).err();
        let faults = faults.into_iter().flat_map(|invalid| invalid.0);
        let describe = faults.map(|fault| {
            let path = fault.path.trim_start_matches("definition");
            self.describe(&DocumentError::new(
                path.trim_start_matches('.'),
                fault.message,
            ))
        });
        describe.collect()
    }

    /// Returns a fault if the end has passed: a new hunt would finish at once, and use up its id.
    pub(crate) fn passed_end(&self) -> Option<String> {
        let consequence = "so the hunt would finish at once";
        self.passed("ends_at", self.definition.ends_at, consequence)
    }

    fn passed(
        &self,
        field: &str,
        time: Option<prost_types::Timestamp>,
        so: &str,
    ) -> Option<String> {
        let time = time.filter(|time| ns_of(*time) <= wall_ns().into())?;
        let message = format!("{} has passed, {so}", format_time(&time));
        Some(self.describe(&DocumentError::new(field, message)))
    }

    /// Returns what is valid, but hardly meant.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let (starts_at, ends_at) = (self.definition.starts_at, self.definition.ends_at);
        let started = self.passed("starts_at", starts_at, "so the hunt starts at once");
        let start_ns = starts_at.map_or(0, ns_of).max(wall_ns().into());
        let left_ns = ends_at.map(|end| ns_of(end) - start_ns);
        let late = (self.definition.clues.iter().enumerate()).filter(|(_, clue)| {
            let after = clue
                .unlock_after
                .map(|it| i128::from(it.seconds) * 1_000_000_000);
            left_ns.is_some_and(|left_ns| after >= Some(left_ns))
        });
        let late = late.map(|(index, _)| {
            let path = format!("clues[{index}].unlock_after");
            self.describe(&DocumentError::new(&path, "the hunt ends before that"))
        });
        let late = late.take(huntlog_validation::limits::FAULTS_MAX);
        started.into_iter().chain(late).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all that is said about a file.
    fn said(text: &str) -> String {
        let file = DefinitionFile::parse("f".to_owned(), text);
        let said =
            |it: DefinitionFile| [it.faults(), Vec::from_iter(it.passed_end()), it.warnings()];
        file.map_or_else(|error| error, |it| said(it).concat().join("\n"))
    }

    #[test]
    fn a_fault_has_its_line_and_its_clue() {
        for (line, fault) in [
            ("points = 1.0\nunlock_after = '2d'\nmatch = 'exact'", ""),
            (
                "points = -1",
                "f: line 6: clue `b`: points: a whole number from 0 to 4294967295 is needed, not `-1`",
            ),
            (
                "requires = [\n'a',\n'x']",
                "f: line 8: clue `b`: requires[1]: there is no clue `x`",
            ),
            (
                "unlock_after = '2 moons'",
                r#"f: line 6: clue `b`: unlock_after: "2 moons" is no duration such as "250ms", "1h 30m" or "2d""#,
            ),
            (
                "hints = [{ id = ' h' }]",
                "f: line 6: clue `b`: hints[0].id: a space at either end is not seen, leave it out",
            ),
            (
                "match = 'fuzzy'",
                "f: line 6: clue `b`: match: unknown value `fuzzy`, expected `normal` or `exact`",
            ),
        ] {
            let text = format!(
                "[[clues]]\nid = 'a'\nanswers = ['a']\n[[clues]]\nid = 'b'\n{line}\nanswers = ['b']"
            );
            assert_eq!(said(&text).lines().next().unwrap_or_default(), fault);
        }
        let json = "{\"clues\": [\n{\"id\": \"a\",\n\"answers\": [\"?\"]}]}";
        assert!(said(json).starts_with("f: line 3: clue `a`: answers[0]: an answer needs"));
        assert!(said("title\u{a0}= 't'").contains("U+00A0"));
    }

    #[test]
    fn times_are_taken_with_quotes_and_without_and_held_against_the_clock() {
        for (times, words) in [
            ("starts_at = 2127-01-01T10:00:00Z", ""),
            ("starts_at = '2127-01-01 12:00:00+02:00'", ""),
            (
                "starts_at = 2127-01-01T10:00:00",
                "write 2127-01-01T10:00:00Z",
            ),
            (
                "starts_at = 2127-01-01",
                "line 1: starts_at: \"2127-01-01\" is not",
            ),
            (
                "starts_at = 2021-01-01 12:00:00+02:00",
                "2021-01-01T10:00:00Z has passed",
            ),
            ("ends_at = 2021-01-01T10:00:00Z", "would finish at once"),
            (
                "starts_at = 2127-01-01T10:00:00Z\nends_at = 2127-01-02T10:00:00Z",
                "line 3: clue `c`: unlock_after: the hunt ends",
            ),
        ] {
            let said = said(&format!(
                "{times}\nclues = [{{ id = 'c', answers = ['c'], unlock_after = '2d' }}]"
            ));
            assert!(
                said.contains(words) && said.is_empty() == words.is_empty(),
                "{times}: {said}"
            );
        }
    }
}
