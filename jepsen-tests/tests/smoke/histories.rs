//! `huntlog-jepsen check` on the histories of other harnesses.

use std::fs;
use std::process::Command;

use huntlog_jepsen::history::History;
use serde_json::{Value, json};

#[track_caller]
fn assert_check(history: &str, status: i32, words: &str) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, history).expect("written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_huntlog-jepsen"));
    let output = command
        .arg("check")
        .arg(file.path())
        .output()
        .expect("it starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    assert_eq!(output.status.code(), Some(status), "{history}{text}");
    assert!(text.contains(words), "{text}");
}

fn sample() -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/internals/testing.md");
    let page = fs::read_to_string(path).expect("readable");
    let block = page
        .split("```")
        .find_map(|part| part.strip_prefix("json\n"));
    block.expect("a sample").to_owned()
}

/// The name of an operation, the type of its end, its request, and what an `ok` adds.
type Operation = (&'static str, &'static str, Value, Value);

fn one_after_another(operations: &[Operation]) -> String {
    let mut lines = Vec::new();
    for (process, (f, end, request, answer)) in operations.iter().enumerate() {
        let mut value = request.as_object().expect("an object").clone();
        for kind in ["invoke", end] {
            if kind == "ok" {
                value.extend(answer.as_object().expect("an object").clone());
            }
            let line = json!({"index": lines.len(), "time": 0, "process": process, "type": kind, "f": f, "value": value});
            lines.push(format!("{line}\n"));
        }
    }
    lines.concat()
}

/// Returns a history in which the value 17 is sent twice, and readers then get `entries`.
fn sent_twice(first: &'static str, second: &'static str, entries: &[(u64, u64)]) -> String {
    let append = json!({"key": "h", "producer": "key/k", "seq": 0, "v": 17});
    let read = json!({"entries": entries, "end": entries.len()});
    let polled = json!({"entries": entries});
    one_after_another(&[
        ("append", first, append.clone(), json!({"offset": 0})),
        ("resend", second, append, json!({"offset": 0})),
        ("read", "ok", json!({"key": "h", "from": 0}), read),
        ("poll", "ok", json!({"key": "h", "sub": "s"}), polled),
    ])
}

#[test]
fn the_documented_sample_is_valid_until_a_value_is_lost() {
    assert_check(&sample(), 0, "valid");
    let saved = format!("\u{feff}{}\r\n", sample().replace('\n', "\r\n"));
    assert_check(&saved, 0, "valid");
    assert_check("[\n]", 2, "one JSON object");
    assert_check(&sample().replace("[0,17],", ""), 1, "I2 not lost");
}

#[test]
fn recorded_retries_are_refused_but_the_same_events_from_this_harness_are_invalid() {
    for (first, second) in [("fail", "ok"), ("fail", "info"), ("ok", "fail")] {
        let text = sent_twice(first, second, &[(0, 17)]);
        assert_check(&text, 2, "all retries");
        assert_check(&text.replace("resend", "append"), 2, "all retries");

        let read = History::read(text.as_bytes()).expect("a history");
        let own = History::new(read.events().to_vec()).expect("a history");
        let mut written = Vec::new();
        own.write(&mut written).expect("written");
        assert_check(&String::from_utf8_lossy(&written), 1, "INVALID");
    }
}

#[test]
fn recorded_retries_leave_a_certain_verdict_as_it_is() {
    assert_check(&sent_twice("fail", "fail", &[]), 0, "valid");
    assert_check(&sent_twice("info", "ok", &[(0, 17)]), 0, "valid");
    assert_check(&sent_twice("fail", "ok", &[]), 1, "I2 not lost");
    assert_check(&sent_twice("fail", "ok", &[(0, 17), (1, 17)]), 1, "I3");
}

#[test]
fn a_recorded_retry_of_a_claim_is_refused() {
    let claim = |player, end, won| {
        let request = json!({"key": "t", "player": player});
        ("claim", end, request, json!({"won": won}))
    };
    let mut operations = [
        claim("ann", "info", true),
        claim("bob", "ok", false),
        claim("ann", "ok", true),
        ("who", "ok", json!({"key": "t"}), json!({"winner": "ann"})),
    ];
    assert_check(&one_after_another(&operations), 2, "all retries");
    assert_check(&one_after_another(&operations[1..]), 1, "I8");
    operations[0] = claim("ann", "fail", true);
    assert_check(&one_after_another(&operations), 1, "I8");
    operations[2] = claim("ann", "fail", true);
    assert_check(&one_after_another(&operations), 1, "all had failed");
}

#[test]
fn an_unfinished_history_is_never_valid_and_excuses_only_a_short_subscription() {
    let end = json!({"index": 9, "time": 90, "process": "nemesis", "type": "info",
        "f": "unfinished", "value": {"phase": "stop", "nodes": []}});
    let short = sample().replace("[[0,17],[1,18]]}", "[]}");
    let lost = sample().replace(r#"[[0,17],[1,18]],"end":2"#, r#"[],"end":0"#);
    assert_check(&short, 1, "never delivered");
    assert_check(&format!("{short}{end}"), 3, "unfinished");
    assert_check(&format!("{}{end}", sample()), 3, "unfinished");
    assert_check(&format!("{lost}{end}"), 1, "not in the final read");
}
