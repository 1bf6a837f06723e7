//! Adding a token's hash to the access file, without changing the rest of the file.

use std::path::Path;

use toml_edit::{Array, DocumentMut, Item, TableLike};

use crate::file::{Access, AccessError};
use crate::tokens::TokenHash;

/// Returns the text of the access file at `path` with a further token of the identity `name`.
/// Comments and layout stay as they are written, but lines end in LF.
///
/// # Errors
/// When the file has a fault or a misplaced token, or lacks the identity.
pub fn add_token(path: &Path, name: &str, hash: &TokenHash) -> Result<String, AccessError> {
    let refuse = |fault: &str| AccessError(vec![format!("{}: {fault}", path.display())]);
    let text = Access::read_text(path)?;
    let warnings = Access::parse(path, &text)?.warnings().to_vec();
    if !warnings.is_empty() {
        return Err(AccessError(warnings));
    }
    let mut document: DocumentMut = text.parse().map_err(|error| refuse(&format!("{error}")))?;
    let identity = find_identity(&mut document["identity"], name).ok_or_else(|| {
        refuse(&format!(
            "there is no identity `{name}`; add its [[identity]] table first"
        ))
    })?;
    let hashes = identity
        .entry("token_sha256")
        .or_insert(Item::Value(Array::new().into()));
    let hashes = hashes.as_array_mut().expect("the file has been checked");
    // At the end, it would share a line and a comment with the last hash.
    hashes.insert(0, hex::encode(hash));

    // A comment that names another identity would make the nodes ignore the token.
    let text = document.to_string();
    match Access::parse(path, &text)?.warnings() {
        [] => Ok(text),
        warnings => Err(AccessError(warnings.to_vec())),
    }
}

/// Finds an identity among `[[identity]]` tables, or in a list of inline tables.
fn find_identity<'d>(identities: &'d mut Item, name: &str) -> Option<&'d mut dyn TableLike> {
    let is_named = |it: &Item| it.get("name").and_then(Item::as_str) == Some(name);
    let place = (0..)
        .map_while(|place| identities.get(place))
        .position(is_named)?;
    identities[place].as_table_like_mut()
}
