//! The file of a hunt's definition, and its validation.

use std::path::Path;

use huntlog_client::Reason;
use huntlog_client::proto::{self, ErrorReason};
use huntlog_json::DefinitionSource;
use huntlog_machine::{AnswerRule, LATEST_LEVEL};
use huntlog_util::input;
use huntlog_util::time::{format_time, ns_of, wall_ns};
use huntlog_validation::settle::check_definition;
use huntlog_validation::spellings;
use prost::Message as _;

use crate::failure::Failure;
use crate::output;

/// The size of the largest definition that a node takes in a what-if.
const WHAT_IF_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct DefinitionFile {
    name: String,
    source: DefinitionSource,
}

/// A right answer, and the normal forms that solve its clue.
#[derive(Debug, serde::Serialize)]
pub(crate) struct Accepted {
    pub(crate) clue: String,
    pub(crate) answer: String,
    pub(crate) accepts: Vec<String>,
}

fn has_digits_or_signs(answer: &str) -> bool {
    !answer.chars().all(|it| it.is_alphabetic() || it == ' ')
}

impl DefinitionFile {
    /// Reads a file, or standard input where `path` is `-`.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let bytes = input::read(path, input::DOCUMENT_BYTES_MAX).map_err(Failure::input(path))?;
        Self::parse(name, &bytes)
    }

    fn parse(name: String, bytes: &[u8]) -> Result<Self, Failure> {
        let source = DefinitionSource::parse(&name, bytes);
        let source = source.map_err(|error| Failure::from(error).during(&name))?;
        Ok(Self { name, source })
    }

    pub(crate) fn definition(&self) -> &proto::HuntDefinition {
        &self.source.definition
    }

    /// Returns a message about a field, with its file and its line.
    fn describe(&self, path: &str, message: &str) -> String {
        format!("{}: {}", self.name, self.source.error_at(path, message))
    }

    /// Returns the first faults for which a node would refuse the definition.
    pub(crate) fn faults(&self) -> Vec<String> {
        let (bytes, max) = (
            self.definition().encoded_len(),
            huntlog_client::limits::EVENT_BYTES,
        );
        if bytes > max {
            return vec![format!(
                "{}: the definition has {bytes} bytes, the limit is {max}",
                self.name
            )];
        }
        let faults = check_definition(self.definition().clone()).err();
        let faults = faults.into_iter().flat_map(|invalid| invalid.0);
        input::first_faults(faults, |fault| {
            let path = fault.path.trim_start_matches("definition");
            self.describe(path.trim_start_matches('.'), &fault.message)
        })
    }

    /// Replaces a node's refusal of the definition with the faults and their lines.
    pub(crate) fn with_lines(&self, failure: Failure) -> Failure {
        match (failure.cause(), self.faults()) {
            (Failure::NodeRefused(Reason::Known(ErrorReason::Invalid), ..), faults)
                if !faults.is_empty() =>
            {
                let faults = faults.join("\n");
                Failure::Refused(format!("the definition is not valid (INVALID):\n{faults}"))
            }
            _ => failure,
        }
    }

    /// Replaces a node's refusal of a what-if that is too large with one that names the file.
    pub(crate) fn with_what_if_limit(&self, failure: Failure) -> Failure {
        let (name, bytes) = (&self.name, self.definition().encoded_len());
        match failure.cause() {
            Failure::NodeRefused(Reason::Known(ErrorReason::Invalid), ..)
                if bytes > WHAT_IF_BYTES_MAX =>
            {
                Failure::Refused(format!(
                    "{name}: the definition has {bytes} bytes, and a what-if takes {WHAT_IF_BYTES_MAX} (INVALID); use options such as --accept instead"
                ))
            }
            _ => failure,
        }
    }

    /// Returns a fault if the end has passed: a new hunt would finish at once, and use up its id.
    pub(crate) fn passed_end(&self) -> Option<String> {
        let consequence = "so the hunt would finish at once";
        self.passed("ends_at", self.definition().ends_at, consequence)
    }

    fn passed(
        &self,
        field: &str,
        time: Option<prost_types::Timestamp>,
        so: &str,
    ) -> Option<String> {
        let time = time.filter(|time| ns_of(*time) <= wall_ns().into())?;
        let message = format!("{} has passed, {so}", format_time(&time));
        Some(self.describe(field, &message))
    }

    /// Returns what each right answer with digits, signs or other spellings accepts.
    pub(crate) fn accepted(&self) -> Vec<Accepted> {
        let definition = self.definition();
        let rule = AnswerRule::from_number(definition.answer_rule);
        let rule = rule.unwrap_or(AnswerRule::newest(LATEST_LEVEL));
        let shares = spellings::shares(definition, rule);

        let mut all = Vec::new();
        for (clue, share) in definition.clues.iter().zip(shares) {
            if clue.r#match() == proto::AnswerMatch::Exact {
                continue;
            }
            for answer in &clue.answers {
                let mut texts = spellings::spellings(answer, rule);
                texts.truncate(share);
                if texts.is_empty() && !has_digits_or_signs(answer) {
                    continue;
                }
                texts.insert(0, answer.clone());
                all.push(Accepted {
                    clue: clue.id.clone(),
                    answer: answer.clone(),
                    accepts: texts.iter().map(|text| rule.normalise(text)).collect(),
                });
            }
        }
        all
    }

    /// Returns what is valid, but hardly meant.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let (starts_at, ends_at) = (self.definition().starts_at, self.definition().ends_at);
        let started = self.passed("starts_at", starts_at, "so the hunt starts at once");
        let start_ns = starts_at.map_or(0, ns_of).max(wall_ns().into());
        let left_ns = ends_at.map(|end| ns_of(end) - start_ns);
        let late = (self.definition().clues.iter().enumerate()).filter(|(_, clue)| {
            let after = clue
                .unlock_after
                .map(|it| i128::from(it.seconds) * 1_000_000_000);
            left_ns.is_some_and(|left_ns| after >= Some(left_ns))
        });
        let late = late.map(|(index, _)| {
            let path = format!("clues[{index}].unlock_after");
            self.describe(&path, "the hunt ends before that")
        });
        let late = late.take(input::FAULTS_MAX);
        started.into_iter().chain(late).collect()
    }
}

/// Runs `append`, which sends the definition of `file`. If that is refused, the faults are told with
/// their lines. The node still decides, since its feature level may allow more.
pub(crate) async fn submit_definition(
    file: &DefinitionFile,
    append: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    output::warn(&file.warnings());
    append.await.map_err(|failure| file.with_lines(failure))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all that is said about a file.
    fn messages(text: &str) -> String {
        let file = DefinitionFile::parse("f".to_owned(), text.as_bytes());
        let messages =
            |it: DefinitionFile| [it.faults(), Vec::from_iter(it.passed_end()), it.warnings()];
        file.map_or_else(
            |error| error.to_string(),
            |it| messages(it).concat().join("\n"),
        )
    }

    #[test]
    fn a_definition_error_names_its_line_and_clue() {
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
                r#"f: line 6: clue `b`: unlock_after: "2 moons" is not a duration such as "250ms", "1h 30m" or "2d""#,
            ),
            (
                "hints = [{ id = ' h' }]",
                "f: line 6: clue `b`: hints[0].id: a leading or trailing space is invisible: leave it out",
            ),
            (
                "match = 'fuzzy'",
                "f: line 6: clue `b`: match: unknown value `fuzzy`, expected `normal` or `exact`",
            ),
        ] {
            let text = format!(
                "[[clues]]\nid = 'a'\nanswers = ['a']\n[[clues]]\nid = 'b'\n{line}\nanswers = ['b']"
            );
            assert_eq!(messages(&text).lines().next().unwrap_or_default(), fault);
        }
        let json = "{\"clues\": [\n{\"id\": \"a\",\n\"answers\": [\"?\"]}]}";
        assert!(messages(json).starts_with("f: line 3: clue `a`: answers[0]: an answer needs"));
        assert!(messages("title\u{a0}= 't'").contains("U+00A0"));
    }

    #[test]
    fn times_parse_quoted_or_unquoted_and_are_checked_against_the_clock() {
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
            let messages = messages(&format!(
                "{times}\nclues = [{{ id = 'c', answers = ['c'], unlock_after = '2d' }}]"
            ));
            assert!(
                messages.contains(words) && messages.is_empty() == words.is_empty(),
                "{times}: {messages}"
            );
        }
    }
}
