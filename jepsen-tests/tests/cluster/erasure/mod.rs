//! Erasures and `huntlog-node compact` on real nodes. Dropped replicas are in `placement::dormant`.

mod crashes;
mod markers;
mod search;
mod stored;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

use huntlog_jepsen::{Cluster, binary};
use tokio::process::Command;

use crate::support::{Answer, bring_up, run, spec_of, until};

pub(crate) const PENDING: &str = "erasure_pending";

/// Returns the command that compacts the node `id`. `wrapper` is a program that runs it.
fn compact_command(cluster: &Cluster, id: u64, wrapper: &[&str]) -> Command {
    let spec = spec_of(cluster, id);
    let mut command = Command::new("env");
    command.args(wrapper);
    command.arg(binary("huntlog-node").expect("built"));
    command.args(["compact", "--config"]);
    command.arg(spec.config_file());
    if cluster.secrets().is_some() {
        command.envs([
            ("HUNTLOG_TLS__CERT", spec.dir.join("node.pem")),
            ("HUNTLOG_TLS__KEY", spec.dir.join("node.key")),
            ("HUNTLOG_TLS__CA", spec.dir.join("ca.pem")),
            (
                "HUNTLOG_SECURITY__ACCESS_FILE",
                spec.dir.join("access.toml"),
            ),
        ]);
    }
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

pub(crate) async fn compact(cluster: &Cluster, id: u64, flags: &[&str]) -> Answer {
    Answer::of(compact_command(cluster, id, &[]).args(flags)).await
}

/// Stops, compacts, inspects and starts the node `id`. Returns the compaction's output.
pub(crate) async fn restart_compacted(cluster: &mut Cluster, id: u64, flags: &[&str]) -> String {
    cluster.node(id).stop().await.expect("stopped");
    let answer = compact(cluster, id, flags).await;
    let output = answer.text();
    answer.done();
    let inspected = cluster.node(id).inspect().await.expect("readable");
    for finding in inspected["findings"].as_array().expect("a list") {
        assert_eq!(finding["severity"], "note", "node {id}: {finding}");
    }
    bring_up(cluster, id).await;
    output
}

/// Returns the nodes that the doctor names under `condition`.
pub(crate) async fn named_by_doctor(cluster: &Cluster, condition: &str) -> Option<Vec<u64>> {
    let answer = run(cluster, "doctor --fast").await;
    let findings = answer.json()["findings"].as_array()?.iter();
    let findings = findings.filter(|it| it["id"] == condition);
    let evidence = findings.flat_map(|it| it["evidence"].as_array().expect("a list"));
    let nodes = BTreeSet::from_iter(evidence.map(|it| it["node_id"].as_u64().expect("a node")));
    Some(Vec::from_iter(nodes))
}

/// Waits until the doctor names exactly `nodes` under `condition`.
pub(crate) async fn doctor_names(cluster: &Cluster, condition: &str, nodes: &[u64]) {
    let is_so = async || (named_by_doctor(cluster, condition).await? == nodes).then_some(());
    until(cluster, &format!("{condition} on {nodes:?}"), is_so).await;
}

/// Returns every match of `pattern` in the files under `dir`, in lower case. Segments are too large
/// for a search in an unoptimised test.
async fn matches_in_files(dir: &Path, pattern: &str) -> String {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-raoihE", pattern]).arg(dir);
    let found = grep.output().await.expect("grep starts").stdout;
    String::from_utf8_lossy(&found).to_lowercase()
}

/// The player of `huntctl play` whom the tests erase. No other's name begins with its `Team 5`.
pub(crate) const TEAM: &str = "team-005";

/// Returns whether any file of the node `id` has the name of [`TEAM`].
pub(crate) async fn stores_name(cluster: &Cluster, id: u64) -> bool {
    // Another team's name shows that the search works.
    let dir = spec_of(cluster, id).data_dir();
    let names = matches_in_files(&dir, "team [56]").await;
    assert!(names.contains("team 6"), "node {id} stores no names");
    names.contains("team 5")
}
