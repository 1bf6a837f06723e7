//! The `huntctl` commands that pages show in place of buttons.

use std::path::Path;

use huntlog_util::text::printable;

use crate::context::{Context, find_context};
use crate::diagnose::shell_word;
use crate::failure::Failure;

/// A source of command lines that reach the same cluster as the console, with the same identity.
pub(crate) struct Commands {
    /// The options for that. They come last, so that a line begins with what it does.
    connection: String,
}

impl Commands {
    /// Keeps the options with which the console was started.
    pub(crate) fn new(flags: &Context, context: Option<&str>) -> Result<Self, Failure> {
        // The current context is named too, since another may be current when a command is pasted.
        let context = match context.filter(|name| !name.is_empty()) {
            None if flags.endpoints.is_empty() => find_context(None)?.map(|(name, _)| name),
            named => named.map(str::to_owned),
        };
        // The command may be pasted in another directory.
        let file =
            |path: Option<&Path>| Some(std::path::absolute(path?).ok()?.display().to_string());
        let options = [
            ("context", context),
            ("endpoints", Some(flags.endpoints.join(","))),
            ("tls-ca", file(flags.tls_ca.as_deref())),
            ("tls-cert", file(flags.tls_cert.as_deref())),
            ("tls-key", file(flags.tls_key.as_deref())),
            ("token-file", file(flags.token_file.as_deref())),
            ("session-prefix", flags.session_prefix.clone()),
        ];
        let mut connection = String::new();
        for (name, value) in options {
            if let Some(value) = value.filter(|it| !it.is_empty()) {
                connection += &option(name, &value);
            }
        }
        Ok(Self { connection })
    }

    /// Returns a command line. Only `subcommand` and the options' names are not quoted.
    pub(super) fn line(&self, subcommand: &str, ids: &[&str], options: &[(&str, &str)]) -> String {
        let options = String::from_iter(options.iter().map(|(name, value)| option(name, value)));
        let words = String::from_iter(ids.iter().map(|id| format!(" {}", quote(id))));
        match ids.iter().any(|id| id.starts_with('-')) {
            true => format!("huntctl {subcommand}{options}{} --{words}", self.connection),
            false => format!("huntctl {subcommand}{words}{options}{}", self.connection),
        }
    }
}

fn option(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!(" --{name}{separator}{}", quote(value))
}

/// Quotes a word for a shell. A page's escapes would change the word, so one that needs any is
/// spelt in bytes.
fn quote(word: &str) -> String {
    match printable(word) != word {
        true => format!("$'{}'", word.as_bytes().escape_ascii()),
        false => shell_word(word),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_are_quoted_correctly_for_the_shell() {
        let commands = Commands::new(&Context::default(), Some("my context")).unwrap();
        for word in [
            "-x",
            "-a\u{fe0f}",
            "-علی\u{200c}رضا",
            "-a b'c\"$(echo)`echo`\\!*",
            "-'\n\u{202e}é\u{1b}1\\",
        ] {
            let line = commands.line("amend", &[word], &[("accept", word)]);
            assert_eq!(printable(&line), line);
            let script = format!("huntctl() {{ printf '%s|' \"$@\"; }}; {line}");
            let mut bash = std::process::Command::new("bash");
            let printed = bash.args(["-c", &script]).output().unwrap().stdout;
            assert_eq!(
                String::from_utf8(printed).unwrap(),
                format!("amend|--accept={word}|--context|my context|--|{word}|")
            );
        }
    }
}
