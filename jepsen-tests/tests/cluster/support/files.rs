//! Data directories: copies, and the fixtures of each data version.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use huntlog_backup::known_digest;
use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::event::Kind;
use huntlog_client::proto::read_log_response::Part;
use huntlog_client::proto::{CommittedEvent, ReadLogRequest};
use huntlog_jepsen::{Cluster, NodeSpec};
use prost::Message as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::{LONG_TIMERS, channel_to, each_event, run};

/// Copies a directory with all its content.
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("made");
    for entry in fs::read_dir(from).expect("readable") {
        let entry = entry.expect("readable");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("known").is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("copied");
        }
    }
}

pub(crate) fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).expect("there")).expect("JSON")
}

pub(crate) fn edit_file(file: PathBuf, edit: impl FnOnce(String) -> String) {
    let text = fs::read_to_string(&file).expect("readable");
    fs::write(file, edit(text)).expect("written");
}

pub(crate) fn fixture(version: u32, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("tests/data/v{version}"))
        .join(name)
}

pub(crate) fn tar(arguments: &[&str], archive: &Path, dir: &Path) {
    let mut tar = Command::new("tar");
    tar.args(arguments).arg(archive).arg("-C").arg(dir);
    if arguments.contains(&"-cf") {
        tar.arg("data");
    }
    let status = tar.status().expect("tar runs");
    assert!(status.success(), "{tar:?} ended with {status}");
}

/// Makes a cluster of one node on the fixture's directory without starting it.
pub(crate) fn on_fixture(version: u32) -> Cluster {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let dir = cluster.node(1).spec().dir.clone();
    tar(&["-xf"], &fixture(version, "data.tar.gz"), &dir);
    cluster
}

/// A cluster on the directories of a fixture, at the addresses that these have stored.
pub(crate) struct StoredCluster {
    pub(crate) cluster: Cluster,
    _dir: TempDir,
    /// Keeps other tests away from the addresses, until the nodes are gone.
    _reservation: TcpListener,
}

impl StoredCluster {
    /// Unpacks `archive`, which has `nodeID/data` for each node at `127.10.SUBNET.ID`. No other
    /// cluster has such addresses. Waits while another test uses the same fixture.
    pub(crate) async fn unpack(archive: &Path, subnet: u8, nodes: u64, partitions: u32) -> Self {
        let reservation = loop {
            match TcpListener::bind(format!("127.10.{subnet}.254:7650")) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                bound => break bound.expect("a loopback address"),
            }
        };
        let dir = TempDir::with_prefix("huntlog-test-").expect("a directory");
        tar(&["-xf"], archive, dir.path());
        let spec = |id| NodeSpec {
            id,
            ip: format!("127.10.{subnet}.{id}"),
            dir: dir.path().join(format!("node{id}")),
            namespace: None,
        };
        let cluster = Cluster::prepare_at(dir.path(), (1..=nodes).map(spec).collect(), LONG_TIMERS)
            .and_then(|cluster| cluster.with_partitions(partitions));
        Self {
            cluster: cluster.expect("files"),
            _dir: dir,
            _reservation: reservation,
        }
    }
}

/// Whether `found` has everything in `stored`. A later release may add fields.
pub(crate) fn includes(found: &Value, stored: &Value) -> bool {
    match (found, stored) {
        (_, Value::Object(fields)) => fields
            .iter()
            .all(|(name, value)| includes(&found[name], value)),
        (Value::Array(found), Value::Array(stored)) => {
            found.len() == stored.len()
                && found
                    .iter()
                    .zip(stored)
                    .all(|(found, stored)| includes(found, stored))
        }
        _ => found == stored,
    }
}

/// Checks that the cluster responds as an earlier release did. `answers` maps each command of
/// huntctl to the JSON documents that it printed.
pub(crate) async fn assert_answers(cluster: &Cluster, answers: &Value) {
    for (line, stored) in answers.as_object().expect("commands") {
        let answer = run(cluster, line).await;
        let (found, stored) = (answer.documents(), stored.as_array().expect("documents"));
        answer.done();
        assert_eq!(found.len(), stored.len(), "{line}");
        for (found, stored) in found.iter().zip(stored) {
            assert!(includes(found, stored), "{line}:\n{found}\n{stored}");
        }
    }
}

/// Checks that the only node has the [`content`] that was stored with the fixture of `version`.
/// The log may have gone on since, as by a raise of the level.
pub(crate) async fn assert_fixture_content(cluster: &Cluster, version: u32) {
    let stored = read_json(&fixture(version, "content.json"));
    let found = content(cluster).await;
    for (key, value) in stored.as_object().expect("fields") {
        if !key.starts_with("digest") {
            assert_eq!(&found[key], value, "{key} of version {version}");
        }
    }

    // A node refuses to continue a copy of its log unless it has the copy's digest.
    let mut admin = AdminServiceClient::new(channel_to(cluster, 1).await);
    let whole = admin.read_log(ReadLogRequest::default()).await;
    let first = whole.expect("readable").into_inner().message().await;
    let Some(Part::Head(head)) = first.expect("read").and_then(|it| it.part) else {
        panic!("a log begins with its head");
    };
    let index = stored["digest_log_index"].as_u64().expect("a number");
    let mut has_digest = async |digest| {
        let request = ReadLogRequest {
            after: head.last,
            digest: Some(known_digest(index, digest)),
            ..ReadLogRequest::default()
        };
        admin.read_log(request).await.map(drop)
    };
    let mut digest = [0; 16];
    hex::decode_to_slice(stored["digest"].as_str().expect("a text"), &mut digest).expect("hex");
    let compared = has_digest(digest).await;
    compared.unwrap_or_else(|status| panic!("version {version}: {status}"));
    has_digest([0; 16]).await.expect_err("digests are compared");
}

/// The fixtures' hashes are of responses in which the first answer rule is 0.
fn leave_out_first_rule(committed: &mut CommittedEvent) {
    let kind = committed.event.as_mut().and_then(|it| it.kind.as_mut());
    let definition = match kind {
        Some(Kind::HuntCreated(it)) => it.definition.as_mut(),
        Some(Kind::DefinitionReplaced(it)) => it.definition.as_mut(),
        Some(Kind::DefinitionAmended(it)) => it.definition.as_mut(),
        _ => None,
    };
    if let Some(definition) = definition.filter(|it| it.answer_rule == 1) {
        definition.answer_rule = 0;
    }
}

/// Summarises the data of the cluster's only node.
pub(crate) async fn content(cluster: &Cluster) -> Value {
    let status = cluster.status(1).await.expect("it answers");
    let partition = &status.partitions[0];
    let mut events = Vec::new();
    let read = each_event(cluster, 1, 0, 0..partition.end_offset, |it| events.push(it));
    read.await.expect("read");
    let mut hash = Sha256::new();
    for event in &mut events {
        leave_out_first_rule(event);
        hash.update(event.encode_length_delimited_to_vec());
    }
    json!({
        "cluster_id": status.cluster_id,
        "node_uuid": status.node_uuid,
        "end_offset": partition.end_offset,
        "events": events.len(),
        "events_sha256": hex::encode(hash.finalize()),
        // The node appends an entry when it begins to lead, and the digest includes it.
        "digest_log_index": partition.digest_log_index,
        "digest": hex::encode(&partition.digest),
        "hunts": partition.hunts,
        "sessions": partition.sessions,
    })
}
