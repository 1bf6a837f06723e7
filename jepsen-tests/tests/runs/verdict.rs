//! Runs of the harness that get a verdict on a host of any speed.

use std::fs;
use std::path::Path;
use std::process::Command;

/// The exit status of a run that found no violation, but completed too few operations.
const NO_VERDICT: i32 = 3;

/// Runs real nodes on loopback, and expects a valid history. The results go to `out`. A run without
/// a verdict is repeated for twice as long; any other failure is final.
pub(crate) fn assert_valid_run(out: &Path, mut seconds: u32, arguments: &str) {
    loop {
        let output = Command::new(env!("CARGO_BIN_EXE_huntlog-jepsen"))
            .args(["run", "--loopback", "--rate", "50"])
            .args(arguments.split(' '))
            .args(["--time", &seconds.to_string(), "--out"])
            .arg(out)
            // The default timers are too short for unoptimised nodes on a busy host.
            .env("HUNTLOG_RAFT__HEARTBEAT_MS", "100")
            .env("HUNTLOG_RAFT__ELECTION_MIN_MS", "700")
            .env("HUNTLOG_RAFT__ELECTION_MAX_MS", "1000")
            .output()
            .expect("it starts");
        if output.status.code() != Some(NO_VERDICT) || seconds >= 60 {
            let text = [output.stdout, output.stderr].concat();
            assert!(
                output.status.success(),
                "{}",
                String::from_utf8_lossy(&text)
            );
            return;
        }
        fs::remove_dir_all(out).expect("removed");
        seconds *= 2;
    }
}
