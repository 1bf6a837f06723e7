//! The encoding of JSON response bodies.

use serde_json::Value;

pub(super) fn line(document: &Value) -> Vec<u8> {
    let mut line = serde_json::to_vec(document).expect("a value is always JSON");
    line.push(b'\n');
    line
}
