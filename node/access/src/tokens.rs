//! Tokens, and their lines in the access file.

use std::path::Path;

use sha2::{Digest as _, Sha256};

use crate::file::{Access, AccessError, Written};

/// The beginning of every token, by which secret scanners find one.
pub const TOKEN_PREFIX: &str = "hlt_";

/// The beginning of the comment that says for which identity a token was made.
const COMMENT: &str = "# In the nodes' access file, under name = \"";

/// The SHA-256 of a token.
pub type TokenHash = [u8; 32];

/// Hashes a token. Tokens are 32 random bytes and cannot be guessed, so a fast hash suffices.
#[must_use]
pub fn hash_token(token: &str) -> TokenHash {
    Sha256::digest(token).into()
}

/// Returns the lines that give a token to the identity `name`, if they are put into its table.
#[must_use]
pub fn token_lines(name: &str, hash: &TokenHash) -> String {
    let hash = hex::encode(hash);
    format!("{COMMENT}{name}\":\ntoken_sha256 = [\"{hash}\"]")
}

/// Returns the name in the comment of [`token_lines`], if one stands above the byte `offset`.
pub(crate) fn intended_holder(text: &str, offset: usize) -> Option<&str> {
    let above = text[..offset].rsplit('\n').skip(1).map(str::trim);
    let mut comments = above.take_while(|line| line.is_empty() || line.starts_with('#'));
    comments.find_map(|line| Some(line.split_once(COMMENT)?.1.split_once('"')?.0))
}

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
