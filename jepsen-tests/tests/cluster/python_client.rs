//! An independent client: stubs generated in Python drive a cluster, whose nodes start,
//! freeze and die at the client's request.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use huntlog_access::hash_token;
use huntlog_jepsen::{Cluster, NodeProcess};
use huntlog_tls::issue::valid_for;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

/// The interpreter in the virtual environment that `scripts/test` makes, if it exists.
pub(crate) fn interpreter() -> Option<PathBuf> {
    let own = std::env::current_exe().expect("a test has a binary");
    own.ancestors()
        .map(|directory| directory.join("python/bin/python"))
        .find(|python| python.is_file())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_stubs_drive_a_cluster_through_the_table_of_answers() {
    run("client_test.py", Cluster::prepare(3, "").expect("files")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn python_stubs_are_told_where_the_retained_history_begins() {
    let cluster = Cluster::prepare(3, "[retention]\nmax_age_seconds = 1\n");
    run("retention_test.py", cluster.expect("files")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_stubs_enter_by_a_certificate_or_by_a_token() {
    let token = "hlt_known-to-the-python-client-and-to-no-other0";
    let hash = hash_token(token).map(|byte| format!("{byte:02x}")).concat();
    let mut cluster = Cluster::prepare(3, "").expect("files");
    let secrets = cluster.secure(&format!(
        "[[identity]]\nname = 'game'\ntoken_sha256 = ['{hash}']\n\
         roles = ['producer', 'reader']\nhunts = ['harbour']\nsessions = ['game/*']\n"
    ));
    secrets.issue("game", "client/game", valid_for(1));
    secrets.issue("stranger", "client/stranger", valid_for(1));
    std::fs::write(secrets.file("game.token"), token).expect("written");
    run("security_test.py", cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_stubs_play_over_twelve_partitions() {
    let cluster = Cluster::prepare(3, "").and_then(|cluster| cluster.with_partitions(12));
    run("partitions_test.py", cluster.expect("files")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_stubs_work_for_a_group() {
    run("groups_test.py", Cluster::prepare(3, "").expect("files")).await;
}

/// Runs `program` in the directory of `cluster`, whose nodes it has to start.
#[expect(clippy::print_stderr, reason = "a test that is skipped says why")]
async fn run(program: &str, mut cluster: Cluster) {
    let Some(python) = interpreter() else {
        eprintln!("skipped: jepsen-tests/python/environment has not been run");
        return;
    };
    let program = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("python")
        .join(program);
    let mut client = Command::new(python)
        .arg(program)
        .args(cluster.endpoints())
        .current_dir(cluster.dir())
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("python starts");
    let mut answers = client.stdin.take().expect("it is piped");
    let mut deeds = BufReader::new(client.stdout.take().expect("it is piped")).lines();
    let mut done = false;
    loop {
        let next = tokio::time::timeout(Duration::from_secs(60), deeds.next_line())
            .await
            .unwrap_or_else(|_| panic!("nothing happens any more\n{}", cluster.last_lines()));
        let Some(deed) = next.expect("its words can be read") else {
            break;
        };
        if deed == "done" {
            done = true;
            continue;
        }
        let answer = perform(&mut cluster, &deed).await;
        answers
            .write_all(format!("{answer}\n").as_bytes())
            .await
            .expect("it listens");
    }
    let status = client.wait().await.expect("a child of ours");
    assert!(
        status.success() && done,
        "the client ended with {status}\n{}",
        cluster.last_lines()
    );
}

/// Carries out a request of the client and returns the answer.
async fn perform(cluster: &mut Cluster, deed: &str) -> String {
    match deed {
        "ready" => cluster.wait_ready().await.expect("they become ready"),
        "leader" => return cluster.leader().await.expect("a leader").to_string(),
        deed => {
            let (deed, id) = deed.split_once(' ').expect("a deed is done to a node");
            let node = cluster.node(id.parse().expect("a node's id"));
            perform_on(node, deed).await.expect(deed);
        }
    }
    "ok".to_owned()
}

async fn perform_on(
    node: &mut NodeProcess,
    deed: &str,
) -> Result<(), huntlog_jepsen::ProcessError> {
    match deed {
        "start" => node.start(),
        "kill" => node.kill().await,
        "terminate" => node.terminate(),
        "ended" => node.wait().await.map(drop),
        "pause" => node.pause(),
        "resume" => node.resume(),
        other => panic!("`{other}` is no deed"),
    }
}
