//! Adding a token's hash to the access file, without changing the rest of the file.

use std::path::Path;

use crate::file::{Access, AccessError, Written};
use crate::tokens::TokenHash;

/// Returns the text of the access file at `path` with a further token of the identity `name`.
/// Everything else stays as it is written.
///
/// # Errors
/// When the file has a fault or a misplaced token, or lacks the identity.
pub fn add_token(path: &Path, name: &str, hash: &TokenHash) -> Result<String, AccessError> {
    let refuse = |fault: &str| AccessError(vec![format!("{}: {fault}", path.display())]);
    let mut text = Access::read_text(path)?;
    let warnings = Access::parse(path, &text)?.warnings().to_vec();
    if !warnings.is_empty() {
        return Err(AccessError(warnings));
    }
    let written = toml::from_str::<Written>(&text).map_or(Vec::new(), |it| it.identity);
    let identity = written.iter().find(|it| it.name.get_ref() == name);
    let identity = identity.ok_or_else(|| {
        refuse(&format!(
            "there is no identity `{name}`; add its [[identity]] table first"
        ))
    })?;

    let quoted = format!("\"{}\"", hex::encode(hash));
    let (at, insertion) = match &identity.token_sha256 {
        Some(list) if list.get_ref().is_empty() => (list.span().start + 1, quoted),
        Some(list) => (list.span().start + 1, format!("{quoted}, ")),
        None => {
            let end = identity.name.span().end;
            let line = text[end..].split(['\r', '\n']).next().unwrap_or_default();
            let ending = if text.contains("\r\n") { "\r\n" } else { "\n" };
            match line.trim_start().starts_with([',', '}']) {
                // The identity is an inline table.
                true => (end, format!(", token_sha256 = [{quoted}]")),
                false => (
                    end + line.len(),
                    format!("{ending}token_sha256 = [{quoted}]"),
                ),
            }
        }
    };
    text.insert_str(at, &insertion);

    let edited = Access::parse(path, &text).ok();
    match edited.is_some_and(|it| it.holder_of(hash).is_some_and(|it| it.name == name)) {
        true => Ok(text),
        false => Err(refuse(
            "its layout cannot be edited; leave --access out, and add the line by hand",
        )),
    }
}
