//! The outcome of a failed write, as the nodes and the Rust client state it.
//!
//! An attempt of unknown outcome outweighs every later refusal (I10), so the outcome of a whole write
//! can differ from that of its last attempt. An error therefore carries its cause and its advice
//! apart from the outcome, and [`sentence`] joins them.

use crate::v1::{Disposition, ErrorReason};

/// The metadata key of an error's disposition.
pub const KEY: &str = "disposition";

/// The metadata key of the cause of a write's error, in words.
pub const CAUSE: &str = "cause";

/// The metadata key of the advice for a write's error. It holds for either disposition.
pub const ADVICE: &str = "advice";

/// Returns the disposition's value under [`KEY`].
#[must_use]
pub fn name(disposition: Disposition) -> &'static str {
    let name = disposition.as_str_name();
    name.trim_start_matches("DISPOSITION_")
}

/// Returns whether a refusal holds for every copy of a request, because the state machine has made it.
#[must_use]
pub fn covers_earlier_attempts(reason: ErrorReason) -> bool {
    matches!(
        reason,
        ErrorReason::RevisionMismatch
            | ErrorReason::BatchRejected
            | ErrorReason::KeyReused
            | ErrorReason::PayloadMismatch
    )
}

/// Returns a cause for an error that has none, such as that of a read. Its `message` may state
/// an outcome, which must not be taken for that of the whole write.
#[must_use]
pub fn quoted_attempt(message: &str) -> String {
    format!("the last attempt failed with \"{message}\"")
}

/// Returns an error's message for people. An unspecified disposition and empty advice are left out.
#[must_use]
pub fn sentence(cause: &str, disposition: Disposition, advice: &str) -> String {
    let outcome = match disposition {
        Disposition::Unspecified => "",
        // An earlier request with the same key may have been applied, so this speaks of no more.
        Disposition::NotApplied => "this request was not applied",
        Disposition::Unknown => "it may or may not be applied",
    };
    let parts = [cause, outcome, advice].into_iter();
    Vec::from_iter(parts.filter(|part| !part.is_empty())).join("; ")
}
