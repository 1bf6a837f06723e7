//! The report of a write that the client library had to repeat.

use huntlog_client::Written;

use crate::output;

/// Tells the user that a result leaves out what an earlier attempt may have changed.
pub(crate) fn note() {
    output::print_message(
        "the request was repeated after an attempt of unknown outcome; the result leaves out what that attempt changed",
    );
}

/// Returns a write's response. If the write was repeated, tells the user so, and clears the flag by
/// which the response says that nothing changed.
pub(crate) fn response_of<T>(written: Written<T>, already_done: fn(&mut T) -> &mut bool) -> T {
    let mut response = written.response;
    if written.was_repeated {
        note();
        *already_done(&mut response) = false;
    }
    response
}
