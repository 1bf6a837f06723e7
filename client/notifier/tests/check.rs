//! `huntlog-notifier check` as a process. This test also makes `cargo test --workspace` build the
//! program, which the harness's tests start.

use std::fs;
use std::process::Command;

#[test]
fn check_accepts_a_valid_file_and_names_an_unknown_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("notifier.toml");
    for (key, status, expected) in [("hunts", 0, "scoreboard: shows"), ("hunst", 2, "hunst")] {
        fs::write(&file, format!("[scoreboard]\n{key} = ['pier']\n")).expect("written");
        let mut command = Command::new(env!("CARGO_BIN_EXE_huntlog-notifier"));
        let output = command.arg("check").arg(&file).output().expect("it starts");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert_eq!(output.status.code(), Some(status), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}
