//! Tests of huntctl as a process, against the fake cluster of the library's tests, and
//! against real nodes that it spawns itself.

mod bench;
mod commands;
mod event_files;
mod full_cluster;
mod local;
#[path = "../../../tests/client/peer/mod.rs"]
mod peer;
mod placement;
mod plan;
mod security;

use tokio::process::Command;

/// Returns a huntctl that sees neither the user's endpoints nor the user's contexts.
fn isolated_huntctl() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_huntctl"));
    command
        .env_remove("HUNTLOG_ENDPOINTS")
        .env_remove("HUNTLOG_CONTEXT")
        .env("XDG_CONFIG_HOME", "/dev/null");
    command
}

#[track_caller]
fn assert_says(output: &std::process::Output, words: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains(words), "expected {words:?}: {stderr}");
}
