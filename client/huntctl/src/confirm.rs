//! The question before a change that cannot be undone.

use std::io::IsTerminal as _;

use crate::failure::Failure;
use crate::output::Format;

/// Fails if a question is needed and cannot be asked.
pub(crate) fn check_possible(yes: bool, format: Format, remedy: &str) -> Result<(), Failure> {
    match yes || format == Format::Table && std::io::stdin().is_terminal() {
        true => Ok(()),
        false => Err(Failure::Usage(format!(
            "confirmation needs a terminal and table output; nothing was changed; {remedy}"
        ))),
    }
}

/// Fails unless the user agrees, or has given --yes.
#[expect(clippy::print_stderr, reason = "a prompt is no part of the output")]
pub(crate) async fn ask(yes: bool, question: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    eprint!("{question} [y/N] ");
    let read = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).map(|_| line)
    });
    let line = read
        .await
        .unwrap_or_else(|panic| Err(std::io::Error::other(panic)));
    let line = line.map_err(Failure::io("reading the answer"))?;
    match line.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::Refused("not confirmed".to_owned())),
    }
}
