//! The hashes of a right answer's spellings.
//!
//! Two answers can share a spelling, and one can be a spelling of the other, as `1030` is of `10:30`. To
//! remove an answer must leave the other one right. So under
//! [`AnswerRule::DigitGroups`](crate::AnswerRule::DigitGroups) a stored hash has two parts. The first
//! comes from the text that it accepts, and the second from the right answer that it belongs to. An
//! answer's own hash is thus its plain SHA-256.

const FORM_BYTES: usize = 24;

/// Returns the stored hash of a spelling, from its own hash and that of its answer.
#[must_use]
pub fn joined(spelling: &[u8; 32], answer: &[u8; 32]) -> [u8; 32] {
    let mut hash = *answer;
    hash[..FORM_BYTES].copy_from_slice(form_part(spelling));
    hash
}

/// Returns the part that all hashes of one normal form share.
#[must_use]
pub fn form_part(hash: &[u8; 32]) -> &[u8] {
    &hash[..FORM_BYTES]
}

/// Returns the part that an answer shares with its spellings.
#[must_use]
pub fn answer_part(hash: &[u8; 32]) -> &[u8] {
    &hash[FORM_BYTES..]
}
