//! `huntlog-jepsen run --endpoints`, on clusters that the harness has not started.

use std::fs;
use std::process::Stdio;

use huntlog_jepsen::Cluster;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::http::Curl;
use crate::security::callers::Callers;
use crate::support::{
    Answer, LONG_TIMERS, append, assert_contains, bring_up, long_timeout_client, open_hunt,
    positions, send_signal, start_cluster, until,
};

const HARNESS: &str = env!("CARGO_BIN_EXE_huntlog-jepsen");
const SCOPED: &str = "roles = ['producer', 'reader']\nlifecycle = true\n\
    hunts = ['jepsen-*']\nsessions = ['jepsen-*']";
const MIXED: &str = "--workload mixed --rate 100 --time 15 --seed 1";

fn command(cluster: &Cluster, out: &TempDir, words: &str) -> Command {
    let mut command = Command::new(HARNESS);
    command.args(["run", "--endpoints", &cluster.endpoints().join(",")]);
    command.args(words.split(' ')).arg("--out").arg(out.path());
    command.current_dir(cluster.dir()).kill_on_drop(true);
    command
}

fn token_flags(cluster: &Cluster, name: &str) -> String {
    fs::write(cluster.dir().join(name), format!("hlt_{name}\n")).expect("written");
    format!("--tls-ca secrets/ca.pem --token-file {name}")
}

struct Run {
    process: Child,
    out: TempDir,
}

impl Run {
    async fn start(cluster: &Cluster, words: &str) -> Self {
        let out = TempDir::new().expect("a directory");
        let mut command = command(cluster, &out, words);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("it starts");
        let mut lines = BufReader::new(process.stderr.as_mut().expect("piped")).lines();
        let line = lines.next_line().await.expect("read").expect("a line");
        assert_contains!(line, "the workload has started");
        Self { process, out }
    }

    /// Expects `status` from the run, and from a later check of its history.
    async fn ends(self, status: i32, words: &str) {
        let output = self.process.wait_with_output().await.expect("it ends");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(status), "{text}");
        assert_contains!(text, words);
        assert_contains!(text, "not run: the check of the nodes' logs");
        let history = self.out.path().join("history.jsonl");
        let checked = Answer::of(Command::new(HARNESS).arg("check").arg(&history)).await;
        assert_eq!(checked.status, status, "{}", checked.text());
        if status == 0 {
            // Another run's idempotency keys would leave no new one to this run.
            let history = fs::read_to_string(history).expect("written");
            assert!(history.contains(r#""duplicate":false"#));
        }
    }
}

#[tokio::test]
async fn a_run_with_wrong_flags_or_rights_does_not_start_and_an_interrupted_one_has_no_verdict() {
    let identities = [
        ("scoped", SCOPED),
        ("blind", &SCOPED.replace("reader", "public")),
        ("player", &SCOPED.replace("true", "false")),
        ("other", &SCOPED.replacen("jepsen", "spring", 1)),
    ];
    let cluster = Callers::start(1, &identities).await.cluster;
    let out = TempDir::new().expect("a directory");
    for (name, words, error) in [
        ("blind", "log", "`reader`"),
        ("player", "claim", "lifecycle"),
        ("other", "sessions", "FORBIDDEN"),
        ("nobody", "log", "UNAUTHENTICATED"),
        ("scoped", "membership", "takes the workloads"),
        ("scoped", "claim --time 86400", "at most 2000000"),
        ("scoped", "log --nemesis kill", "cannot be used with"),
        ("scoped", "log --partitions 2", "cannot be used with"),
    ] {
        let words = format!("--workload {words} {}", token_flags(&cluster, name));
        let answer = Answer::of(&mut command(&cluster, &out, &words)).await;
        assert_eq!(answer.status, 2, "{}", answer.text());
        assert_contains!(answer.text(), error);
    }
    assert_eq!(cluster.replica(1, 0).await.expect("a status").hunts, 0);

    let words = format!("{MIXED} {}", token_flags(&cluster, "scoped"));
    let run = Run::start(&cluster, &words).await;
    send_signal(run.process.id(), Signal::INT);
    run.ends(3, "interrupted").await;
}

#[tokio::test]
#[ignore = "scripts/test --all slow"]
async fn two_runs_with_one_seed_and_one_scoped_identity_are_valid_through_a_leader_kill() {
    let Callers {
        mut cluster,
        leader,
        ..
    } = Callers::start_partitioned(2, &[("scoped", SCOPED)]).await;
    let certificate = cluster.secrets().expect("TLS").flags("scoped").join(" ");
    let mut runs = Vec::new();
    for flags in [certificate, token_flags(&cluster, "scoped")] {
        runs.push(Run::start(&cluster, &format!("{MIXED} {flags}")).await);
    }
    cluster.node(leader).kill().await.expect("killed");
    bring_up(&mut cluster, leader).await;
    for run in runs {
        run.ends(0, "\nvalid").await;
    }
}

#[tokio::test]
#[ignore = "scripts/test --all slow"]
async fn a_run_is_valid_after_retention_has_deleted_the_start_of_the_log() {
    let settings = format!("{LONG_TIMERS}[retention]\nmax_bytes = 134217728\n");
    let cluster = start_cluster(1, &settings).await;
    let (client, curl) = (long_timeout_client(&cluster), Curl::of(&cluster, 1));
    open_hunt(&client).await;
    while curl.get("/v1/events?from=0:0&page_size=1").await.status == 200 {
        append(&client, positions(4, 1_000_000)).await;
    }
    Run::start(&cluster, MIXED).await.ends(0, "\nvalid").await;
}

#[tokio::test]
#[ignore = "scripts/test --all slow"]
async fn a_cluster_that_does_not_come_back_gets_no_verdict() {
    let mut cluster = start_cluster(1, LONG_TIMERS).await;
    let run = Run::start(&cluster, "--workload log --rate 50 --time 30").await;
    until(&cluster, "some appends", async || {
        (cluster.replica(1, 0).await?.end_offset > 200).then_some(())
    })
    .await;
    cluster.node(1).kill().await.expect("killed");
    run.ends(3, "no append to partition 0").await;
}
