//! Tests of simulated clusters: the results for given seeds, and the termination of the
//! processes that run the seeds.

use std::fs;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::{harness, send, text_of};

#[test]
fn an_idle_seed_has_no_verdict_and_prints_its_reproduction_command() {
    let no_time = ["sim", "--ticks", "1", "--seeds", "1"];
    let output = harness().args(no_time).output().expect("it starts");
    let simulated = text_of(&output);
    assert_eq!(output.status.code(), Some(3), "{simulated}");
    let traced = harness().args(no_time).arg("--trace").output();
    let traced = traced.expect("it starts");
    assert_eq!(traced.status.code(), Some(3), "{}", text_of(&traced));
    let repeated = "repeat it: huntlog-jepsen sim --ticks 1 --seeds 1 --trace\n";
    for part in ["no verdict: ", " a second), ", repeated] {
        assert!(simulated.contains(part), "{part} is not in {simulated}");
    }
    assert!(text_of(&traced).contains(repeated), "{}", text_of(&traced));
}

/// The running processes that `pid` has started for seeds.
fn seeds_of(pid: u32) -> Vec<u32> {
    let processes = fs::read_dir("/proc").expect("readable").flatten();
    let parent = format!("--in-process\0{pid}\0");
    processes
        .filter(|process| {
            let command = fs::read(process.path().join("cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&command).contains(&parent)
        })
        .filter_map(|process| process.file_name().to_string_lossy().parse().ok())
        .collect()
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !is_so() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Starts a simulation that runs two seeds at once, for minutes.
fn long_ones() -> Child {
    let running = harness()
        .args(["sim", "--seeds", "1..9", "--jobs", "2"])
        .args(["--ticks", "3600000"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let pid = running.id();
    wait_until("two seeds run", || seeds_of(pid).len() == 2);
    running
}

#[test]
fn an_interrupted_simulation_stops_its_seed_processes() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let running = long_ones();
        let pid = running.id();
        send(pid, signal);
        let output = running.wait_with_output().expect("a child of ours");
        assert_eq!(output.status.code(), Some(4), "{}", text_of(&output));
        assert!(
            text_of(&output).contains("interrupted"),
            "{}",
            text_of(&output)
        );
        assert_eq!(seeds_of(pid), Vec::<u32>::new(), "{signal:?}");
    }
}

#[test]
fn a_killed_simulation_stops_its_seed_processes() {
    let mut running = long_ones();
    let pid = running.id();
    running.kill().expect("killed");
    running.wait().expect("a child of ours");
    wait_until("they end", || seeds_of(pid).is_empty());
}

#[test]
fn a_killed_seed_process_is_reported_as_unfinished() {
    let running = harness()
        .args(["sim", "--seeds", "1", "--ticks", "3600000"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let pid = running.id();
    wait_until("its process runs", || !seeds_of(pid).is_empty());
    for seed in seeds_of(pid) {
        send(seed, Signal::KILL);
    }
    let output = running.wait_with_output().expect("a child of ours");
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(4), "{text}");
    assert!(text.contains("1 came to no end: [1]"), "{text}");
}
