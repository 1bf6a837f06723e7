//! Tokens, and their lines in the access file.

use sha2::{Digest as _, Sha256};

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
