//! I11: the memory that parsing takes, for the most costly bodies that the HTTP API accepts.

#[path = "../../src/decoded_size/tests/allocator.rs"]
mod allocator;

use huntlog_json::{PARSED_BYTES_PER_VALUE_MAX, parse_events};

/// The node's limit on a body. It counts each `{`, `[` and `,`.
const VALUES_MAX: usize = 131_072;
const PARSED_BYTES_MAX: usize = VALUES_MAX * PARSED_BYTES_PER_VALUE_MAX;

fn count_values(text: &str) -> usize {
    text.matches(['{', '[', ',']).count()
}

/// Returns a list of as many such items as a body can have, between `before` and `after`.
fn filled(before: &str, item: &str, after: &str) -> String {
    let count = (VALUES_MAX - count_values(before) - 1) / (count_values(item) + 1);
    format!("{before}[{}]{after}", vec![item; count].join(","))
}

#[test]
fn no_body_takes_more_than_the_limit_to_parse() {
    let definition = r#"{"hunt_created":{"definition":{"clues":"#;
    let clue = format!(r#"{definition}[{{"id":"c","hints":"#);
    let nested = format!("{}0{}", r#"{"a":"#.repeat(100), "}".repeat(100));
    let bodies = [
        ("objects", filled(r#"{"a":"#, r#"{"a":0}"#, "}")),
        ("nested objects", filled(r#"{"a":"#, &nested, "}")),
        ("lists", filled(r#"{"a":"#, "[0]", "}")),
        ("clues", filled(definition, r#"{"id":"c"}"#, "}}}")),
        ("hints", filled(&clue, r#"{"id":"h"}"#, "}]}}}")),
        ("events", filled("", r#"{"hunt_opened":{}}"#, "")),
        (
            "metadata",
            filled("", r#"{"hunt_opened":{},"metadata":{"a":""}}"#, ""),
        ),
    ];
    let mut faults = Vec::new();
    for (name, body) in bodies {
        let (_, peak) = allocator::with_peak(|| parse_events(body.as_bytes()));
        if peak > PARSED_BYTES_MAX {
            faults.push(format!("{name} take {peak} bytes"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
