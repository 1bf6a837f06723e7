//! Data directories: copies, and the fixtures of each data version.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use huntlog_jepsen::Cluster;
use prost::Message as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::each_event;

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

/// Summarises the data of the cluster's only node.
pub(crate) async fn content(cluster: &Cluster) -> Value {
    let status = cluster.status(1).await.expect("it answers");
    let partition = &status.partitions[0];
    let mut events = Vec::new();
    let read = each_event(cluster, 1, 0, 0..partition.end_offset, |it| events.push(it));
    read.await.expect("read");
    let mut hash = Sha256::new();
    for event in &events {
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
