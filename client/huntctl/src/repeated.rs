//! The report of a write that the client library had to repeat.

use std::sync::Once;

use huntlog_client::Client;

use crate::output;

/// Returns whether the result of a write may leave out what an earlier attempt changed, and tells the
/// user so.
pub(crate) fn was_repeated(client: &Client) -> bool {
    static NOTE: Once = Once::new();
    let note = "the request was repeated after an attempt of unknown outcome; the result leaves out what that attempt changed";
    if client.has_unknown_attempt() {
        NOTE.call_once(|| output::print_message(note));
    }
    client.has_unknown_attempt()
}

/// Returns whether the command has changed nothing, given whether its response says so.
pub(crate) fn changed_nothing(client: &Client, is_reported: bool) -> bool {
    !was_repeated(client) && is_reported
}
