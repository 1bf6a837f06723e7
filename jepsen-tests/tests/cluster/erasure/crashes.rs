//! A compaction that is killed, loses power, or meets a failing or full disk leaves the old
//! directory or the new one, whole.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use huntlog_jepsen::{Cluster, Injection, LoopDisk};
use serde_json::Value;
use tokio::process::Command;

use super::stored::events_of;
use super::{TEAM, compact, compact_command, stores_name};
use crate::recovery::{play, text};
use crate::support::{
    long_timeout_client, prepare, require, spec_of, start_nodes, succeed, take_snapshot, term_on,
};

/// A stopped node with an erased player, and a copy of its directory.
struct Victim {
    cluster: Cluster,
    dir: PathBuf,
    copy: PathBuf,
    events: Value,
    term: u64,
}

impl Victim {
    async fn new(disk_bytes: Option<u64>) -> Self {
        let mut cluster = prepare(1, 1, "");
        if let Some(bytes) = disk_bytes {
            cluster.add_disk(1, bytes).expect("a disk");
        }
        start_nodes(&mut cluster).await;
        play(&cluster, "first").await;
        take_snapshot(&cluster, 1).await;
        let erased = long_timeout_client(&cluster)
            .erase_player("first", TEAM)
            .await;
        erased.expect("erased");
        let (events, term) = (events_of(&cluster).await, term_on(&cluster, 1).await);
        cluster.node(1).stop().await.expect("stopped");
        let (dir, copy) = (spec_of(&cluster, 1).data_dir(), cluster.dir().join("copy"));
        let victim = Self {
            cluster,
            dir,
            copy,
            events,
            term,
        };
        victim.shell(r#"cp -a --sparse=always "$1" "$2""#).await;
        victim
    }

    /// Runs a script whose arguments are the data directory and its copy.
    async fn shell(&self, script: &str) {
        let mut command = Command::new("sh");
        command.args(["-ec", script, "sh", text(&self.dir), text(&self.copy)]);
        succeed(command).await;
    }

    /// Checks the node, and sets its directory back. Returns whether it was the new one.
    async fn recovers(&mut self, fault: &str) -> bool {
        start_nodes(&mut self.cluster).await;
        assert_eq!(events_of(&self.cluster).await, self.events, "{fault}");
        assert!(term_on(&self.cluster, 1).await >= self.term, "I26: {fault}");
        self.cluster.node(1).kill().await.expect("killed");
        let has = |name: &str| self.dir.join(name).exists();
        assert!(!has("compacting") && !has("compacted"), "{fault}");
        let is_new = has("compaction");
        assert_eq!(stores_name(&self.cluster, 1).await, !is_new, "{fault}");
        let reset = r#"find "$1" -mindepth 1 -delete; cp -a "$2/." "$1"; sync -f "$1""#;
        self.shell(reset).await;
        is_new
    }

    /// Has strace do `action` at the first of these `calls`, then at the second, and so on. It counts
    /// in each thread. Returns, of the interrupted runs, whether they left the new directory.
    async fn interrupt_each(&mut self, calls: &str, action: &str) -> BTreeSet<bool> {
        let (report, mut results) = (self.cluster.dir().join("calls"), BTreeSet::new());
        for number in 1..1_000 {
            let trace = format!("--trace={calls}");
            let fault = format!("--inject={calls}:{action}:when={number}");
            let strace = ["strace", "-f", "-o", text(&report), &trace, &fault];
            let output = compact_command(&self.cluster, 1, &strace).output().await;
            let output = output.expect("strace starts");
            let fault = format!("{fault}: {}", String::from_utf8_lossy(&output.stderr));
            assert!(!fault.contains("panicked at"), "{fault}");
            if self.cluster.has_disk(1) {
                self.cluster.cut_power(&[1]).await.expect("power cut");
            }
            let is_new = self.recovers(&fault).await;
            assert!(is_new || !output.status.success(), "{fault}");
            let calls = fs::read_to_string(&report).expect("a report");
            if !calls.contains("(INJECTED)") && !calls.contains("killed by SIGKILL") {
                assert!(output.status.success(), "{fault}");
                return results;
            }
            results.insert(is_new);
        }
        panic!("the compaction makes too many calls of {calls}");
    }
}

/// Interrupts each of `calls` in turn, and expects that both directories come of it.
async fn sweep(disk_bytes: Option<u64>, calls: &[&str], action: &str) {
    require(Injection::unavailable());
    let (mut victim, mut results) = (Victim::new(disk_bytes).await, BTreeSet::new());
    for calls in calls {
        results.extend(victim.interrupt_each(calls, action).await);
    }
    assert_eq!(results, BTreeSet::from([false, true]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all erasure"]
async fn a_compaction_killed_at_any_rename_or_removal_leaves_a_whole_directory() {
    sweep(None, &["/^rename", "unlinkat"], "signal=KILL").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all erasure"]
async fn a_compaction_whose_file_operations_fail_once_leaves_a_whole_directory() {
    let calls = ["/^rename", "fsync", "fdatasync", "pwrite64", "pwritev"];
    sweep(None, &calls, "error=EIO").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all erasure"]
async fn a_power_cut_at_any_sync_of_a_compaction_leaves_a_whole_directory() {
    require(LoopDisk::unavailable());
    sweep(Some(512 << 20), &["fsync"], "signal=KILL").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all erasure"]
async fn a_compaction_on_a_full_disk_says_so_and_leaves_a_whole_directory() {
    require(LoopDisk::unavailable());
    let (mut victim, mut results) = (Victim::new(Some(512 << 20)).await, BTreeSet::new());
    for free in [64 << 10, 1 << 20, 32 << 20, 65 << 20, 256 << 20] {
        let ballast = victim.cluster.disk(1).fill(free).expect("filled");
        let answer = compact(&victim.cluster, 1, &[]).await;
        fs::remove_file(ballast).expect("removed");
        let fault = format!("{free} bytes free: {}", answer.text());
        let is_new = victim.recovers(&fault).await;
        if answer.status == 0 {
            assert!(is_new, "{fault}");
        } else {
            assert_eq!(answer.status, 3, "{fault}");
            // Either a write fails, or the storage refuses to open with too little room.
            let causes = ["No space left on device", "the disk is full"];
            assert!(causes.iter().any(|it| fault.contains(it)), "{fault}");
        }
        results.insert(is_new);
    }
    assert_eq!(results, BTreeSet::from([false, true]));
}
