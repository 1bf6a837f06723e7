//! Tests of the command line: its refusals, and that a run leaves nothing behind.

mod simulated;
mod verdict;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use huntlog_jepsen::run::Plan;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use verdict::assert_valid_run;

fn harness() -> Command {
    // Under `nohup` the test would inherit an ignored SIGHUP.
    let mut command = Command::new("/usr/bin/env");
    command.args(["--default-signal=HUP", env!("CARGO_BIN_EXE_huntlog-jepsen")]);
    command
}

fn refused(words: &str, last: &[&str]) -> String {
    let output = harness()
        .args(words.split(' ').chain(last.iter().copied()))
        .output()
        .expect("it starts");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2), "{words} {last:?}: {text}");
    text
}

fn run(out: &Path, seconds: u32, more: &[&str]) -> Command {
    let mut command = harness();
    command.args(["run", "--workload", "log", "--rate", "50"]);
    command.arg("--time").arg(seconds.to_string());
    command.arg("--out").arg(out.join("run")).args(more);
    command
}

fn text_of(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

#[test]
fn an_unknown_name_is_rejected_with_the_valid_choices() {
    let workload = refused("run --workload chess --nemesis none --out x", &[]);
    assert!(
        workload.contains("chess")
            && workload.contains("log, claim, sessions, membership, placement"),
        "{workload}"
    );
    let nemesis = refused("run --workload log --nemesis fire --out x", &[]);
    assert!(
        nemesis.contains("fire") && nemesis.contains("kill-leader"),
        "{nemesis}"
    );
    let nodes = "run --workload log --nemesis none --nodes 4 --out x";
    assert!(refused(nodes, &[]).contains("3 or 5"));
}

#[test]
fn a_matrix_with_zero_runs_is_a_usage_error() {
    let text = refused("matrix --times 0 --out x", &[]);
    assert!(text.contains("--times"), "{text}");
}

#[test]
fn network_faults_require_namespaces() {
    let dir = TempDir::new().expect("a directory");
    let output = run(
        dir.path(),
        5,
        &["--nemesis", "partition-leader", "--loopback"],
    )
    .output()
    .expect("it starts");
    // Expect exit status 2 (wrong usage), or 4 (missing requirement) if this host has no
    // namespaces.
    let code = Plan::namespaces_missing().map_or(2, |_| 4);
    assert_eq!(output.status.code(), Some(code));
    let text = text_of(&output);
    assert!(
        text.contains("partition-leader comes between nodes"),
        "{text}"
    );
    assert!(
        !dir.path().join("run").exists(),
        "refused before anything is begun"
    );
}

#[test]
fn a_missing_requirement_exits_with_4() {
    let dir = TempDir::new().expect("a directory");
    let output = run(dir.path(), 5, &["--nemesis", "disk-slow", "--loopback"])
        .env("PATH", dir.path())
        .output()
        .expect("it starts");
    assert_eq!(output.status.code(), Some(4), "{}", text_of(&output));
    let text = text_of(&output);
    assert!(text.contains("this machine lacks something: "), "{text}");
}

/// Makes a non-empty directory, which a run refuses.
fn occupied(dir: &Path) -> PathBuf {
    let out = dir.join("run");
    fs::create_dir(&out).expect("made");
    fs::write(out.join("history.jsonl"), "precious").expect("written");
    out
}

/// A leftover network namespace must not make the run report that namespaces are missing.
#[test]
fn leftovers_of_a_dead_process_with_the_same_pid_are_removed() {
    assert_eq!(Plan::namespaces_missing(), None);
    let dir = TempDir::new().expect("a directory");
    occupied(dir.path());
    let run = run(dir.path(), 5, &["--nemesis", "none"]);
    // `exec` replaces the shell with the run, which keeps the shell's process id.
    let script = "ip netns add huntlog-jepsen-$$-0-bridge && exec \"$0\" \"$@\"";
    let output = Command::new("sh")
        .args(["-c", script])
        .arg(run.get_program())
        .args(run.get_args())
        .output()
        .expect("it starts");
    let text = text_of(&output);
    assert!(text.contains("is not empty"), "{text}");
    assert!(!text.contains("loopback"), "{text}");
}

#[test]
fn a_non_empty_output_directory_is_left_untouched() {
    let dir = TempDir::new().expect("a directory");
    let out = occupied(dir.path());
    let output = run(dir.path(), 5, &["--nemesis", "none", "--loopback"])
        .output()
        .expect("it starts");
    assert_eq!(output.status.code(), Some(2));
    assert!(
        text_of(&output).contains("is not empty"),
        "{}",
        text_of(&output)
    );
    let kept = fs::read_to_string(out.join("history.jsonl")).expect("there");
    assert_eq!(kept, "precious");
}

#[test]
fn a_malformed_history_file_is_reported_with_its_line() {
    let dir = TempDir::new().expect("a directory");
    let file = dir.path().join("history.jsonl");
    let path = file.display().to_string();
    assert!(refused("check", &[&path]).contains(&path));
    fs::write(&file, "{\"index\":0}\n").expect("written");
    let text = refused("check", &[&path]);
    assert!(text.contains("line 1 is no event of a history"), "{text}");
}

#[test]
fn a_run_without_faults_is_valid_and_leaves_its_files() {
    let dir = TempDir::new().expect("a directory");
    assert_valid_run(&dir.path().join("run"), 5, "--workload log --nemesis none");
    let out = dir.path().join("run");
    for name in [
        "history.jsonl",
        "nemesis.log",
        "summary.json",
        "summary.html",
        "plot.svg",
    ] {
        assert!(out.join(name).is_file(), "{name}");
    }
    for node in 1..=3 {
        assert!(out.join(format!("node{node}/node.log")).is_file());
        assert!(!out.join(format!("node{node}/data")).exists());
    }
    let history = out.join("history.jsonl").display().to_string();
    let checked = harness()
        .args(["check", &history])
        .output()
        .expect("it starts");
    assert_eq!(checked.status.code(), Some(0), "{}", text_of(&checked));
}

#[test]
fn a_run_over_tls_is_valid_and_prints_its_reproduction_command() {
    let dir = TempDir::new().expect("a directory");
    assert_valid_run(
        &dir.path().join("run"),
        5,
        "--workload log --nemesis none --tls",
    );
    assert!(dir.path().join("run/node1/node.pem").is_file());
    let page = fs::read_to_string(dir.path().join("run/summary.html")).expect("written");
    assert!(page.contains(" --loopback --tls --out DIR"));
}

#[test]
fn routing_sessions_write_to_every_partition() {
    let dir = TempDir::new().expect("a directory");
    assert_valid_run(
        &dir.path().join("run"),
        5,
        "--workload spread --nemesis none --partitions 3",
    );
    let history = fs::read_to_string(dir.path().join("run/history.jsonl")).expect("written");
    for suffix in ["@1\"", "@2\""] {
        let mut answers = history.lines().filter(|line| line.contains("\"ok\""));
        assert!(answers.any(|line| line.contains(suffix)), "{suffix}");
    }
}

#[test]
fn a_single_partition_nemesis_needs_two_partitions() {
    let nemesis = "--nemesis=one-partition-quorum";
    let text = refused("run --workload log --out x", &[nemesis]);
    assert!(text.contains("--partitions 2 or more"), "{text}");
}

/// Lists what a run has left behind: namespaces, locks, mounts, data of nodes, and
/// temporary files.
fn left_of(pid: u32, dir: &Path) -> Vec<String> {
    let prefix = format!("huntlog-jepsen-{pid}-");
    let entries = ["/run/netns", "/run"].into_iter().flat_map(fs::read_dir);
    let names = entries.flatten().flatten().map(|entry| entry.file_name());
    let names = names.map(|name| name.to_string_lossy().into_owned());
    let mounts = fs::read_to_string("/proc/self/mounts").expect("readable");
    let path = dir.display().to_string();
    let mounts = mounts
        .lines()
        .filter(|line| line.contains(&path))
        .map(str::to_owned);
    let data = (1..=3).map(|node| dir.join(format!("run/node{node}/data")));
    let data = data.filter(|data| data.exists());
    let temporary = fs::read_dir(temporary(dir)).into_iter().flatten().flatten();
    names
        .filter(|name| name.starts_with(&prefix))
        .chain(mounts)
        .chain(data.map(|data| data.display().to_string()))
        .chain(temporary.map(|entry| entry.path().display().to_string()))
        .collect()
}

/// The directory for a run's disks.
fn temporary(dir: &Path) -> PathBuf {
    dir.join("temporary")
}

fn send(pid: u32, signal: Signal) {
    let id = Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("not 0");
    kill_process(id, signal).expect("it runs");
}

/// Starts a run of several minutes, stops it by `signal` once `begun` is true, and
/// checks that it leaves nothing behind.
fn interrupted_when(signal: Signal, begun: impl Fn(u32, &Path) -> bool) {
    assert!(geteuid().is_root(), "this test needs root");
    let dir = TempDir::new().expect("a directory");
    fs::create_dir(temporary(dir.path())).expect("made");
    let mut running = run(dir.path(), 600, &["--nemesis", "power-cut"])
        .env("TMPDIR", temporary(dir.path()))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let pid = running.id();
    let deadline = Instant::now() + Duration::from_secs(60);
    while !begun(pid, dir.path()) {
        assert!(Instant::now() < deadline, "it begins");
        assert!(running.try_wait().expect("a child").is_none(), "it goes on");
        std::thread::sleep(Duration::from_millis(2));
    }
    send(pid, signal);
    let output = running.wait_with_output().expect("a child of ours");
    assert_eq!(output.status.code(), Some(4), "{}", text_of(&output));
    assert!(
        text_of(&output).contains("interrupted"),
        "{}",
        text_of(&output)
    );
    assert_eq!(left_of(pid, dir.path()), Vec::<String>::new());
    let processes = fs::read_dir("/proc").expect("readable").flatten();
    let path = dir.path().display().to_string();
    for process in processes {
        let command = fs::read(process.path().join("cmdline")).unwrap_or_default();
        assert!(
            !String::from_utf8_lossy(&command).contains(&path),
            "{process:?}"
        );
    }
}

#[test]
fn an_interrupted_run_leaves_nothing_behind() {
    interrupted_when(Signal::INT, |pid, dir| {
        dir.join("run/node3/node.log").exists() && left_of(pid, dir).len() >= 4
    });
}

#[test]
fn an_interrupt_during_the_requirement_checks_leaves_nothing_behind() {
    interrupted_when(Signal::TERM, |_, dir| {
        let mut disks = fs::read_dir(temporary(dir)).expect("readable");
        disks.next().is_some() && !dir.join("run").exists()
    });
}

#[test]
fn an_interrupt_during_network_setup_leaves_nothing_behind() {
    // A closed terminal sends SIGHUP.
    interrupted_when(Signal::HUP, |pid, dir| {
        dir.join("run").exists() && !left_of(pid, dir).is_empty()
    });
}

/// Tests the whole harness on a cluster that loses acknowledged events. Both the run and a
/// later check of its history file must report the loss.
#[test]
#[ignore = "scripts/test --all slow"]
fn acknowledged_writes_lost_by_a_lying_disk_are_detected() {
    let dir = TempDir::new().expect("a directory");
    let output = run(dir.path(), 20, &["--nemesis", "disk-lying", "--seed", "1"])
        .output()
        .expect("it starts");
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("I2 not lost"), "{text}");
    let history = dir.path().join("run/history.jsonl").display().to_string();
    let checked = harness()
        .args(["check", &history])
        .output()
        .expect("it starts");
    assert_eq!(checked.status.code(), Some(1), "{checked:?}");
}
