//! One real and one simulated cluster under faults, judged by the harness's checkers.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::verdict::assert_valid_run;

#[test]
fn three_real_nodes_lose_and_duplicate_nothing_when_their_leader_is_killed() {
    let dir = tempfile::tempdir().expect("a directory");
    let out = dir.path().join("run");
    assert_valid_run(&out, 8, "--workload log --nemesis kill-leader --seed 1");
    let summary = fs::read(out.join("summary.json")).expect("written");
    let summary: Value = serde_json::from_slice(&summary).expect("JSON");
    let kills = &summary["judgement"]["counts"]["faults"]["kill-leader"];
    assert!(kills.as_u64() >= Some(1), "{summary:#}");
}

#[test]
fn a_simulated_cluster_keeps_the_invariants_under_faults() {
    let output = Command::new(env!("CARGO_BIN_EXE_huntlog-jepsen"))
        .args("sim --seeds 6 --partitions 1 --ticks 3000".split(' '))
        .output()
        .expect("it starts");
    let text = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&text)
    );
}
