//! The encoding of JSON response bodies.

use serde::Serialize;

pub(super) fn line(document: &impl Serialize) -> Vec<u8> {
    // Small responses fit at once. Spare capacity does not count against the limits on unread
    // responses, so large ones grow as needed.
    let mut line = Vec::with_capacity(1024);
    serde_json::to_writer(&mut line, document).expect("every key is a string");
    line.push(b'\n');
    line
}
