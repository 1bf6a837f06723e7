//! The rule for a write that took several attempts: an attempt of unknown outcome outweighs every
//! later refusal (I10). The nodes and the Rust client share it.

use crate::v1::{Disposition, ErrorReason};

/// The metadata key of an error's disposition.
pub const KEY: &str = "disposition";

/// The words that a node adds to the error of a write that it did not apply.
pub const NOT_APPLIED_WORDS: &str = "; nothing was applied";

/// The words that a node adds to the error of a write of unknown outcome.
pub const UNKNOWN_WORDS: &str = "; it may or may not be applied";

/// The other words by which nodes of any release rule a write out, each with its replacement.
const DENIALS: [(&str, &str); 3] = [
    ("; nothing was changed", ""),
    ("; retry, here or on another node", ""),
    (" was not applied", " was refused"),
];

/// Returns the disposition's value under [`KEY`].
#[must_use]
pub fn name(disposition: Disposition) -> &'static str {
    let name = disposition.as_str_name();
    name.trim_start_matches("DISPOSITION_")
}

/// Returns whether a refusal holds for the earlier attempts at a batch too, because the batch's
/// sequence or key is used up.
#[must_use]
pub fn covers_earlier_attempts(reason: ErrorReason) -> bool {
    matches!(
        reason,
        ErrorReason::RevisionMismatch | ErrorReason::KeyReused | ErrorReason::PayloadMismatch
    )
}

/// Rewrites the message of one attempt, so that it agrees with the disposition of the whole write.
#[must_use]
pub fn reworded(message: &str, disposition: Disposition) -> String {
    let mut message = message.replace(UNKNOWN_WORDS, "");
    if disposition == Disposition::NotApplied {
        return message;
    }
    for (denial, replacement) in DENIALS {
        message = message.replace(denial, replacement);
    }
    message.replace(NOT_APPLIED_WORDS, "") + UNKNOWN_WORDS
}
