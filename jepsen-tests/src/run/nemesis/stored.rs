//! Faults in a node's stored data: a changed byte and an empty directory.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt as _;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::super::finding::Finding;
use super::disks::{found, replaced};
use super::injector::{FaultError, Hold, Injected, Injector};
use crate::cluster::Cluster;

const REFUSAL_LIMIT: Duration = Duration::from_secs(20);
const REFUSAL_POLL: Duration = Duration::from_millis(50);

impl Injector {
    /// Draws a follower that is in service. One that has only just started may have no data
    /// directory yet. And the cluster refuses an emptied node only if it has recorded the old one.
    async fn follower_in_service(&mut self) -> Result<u64, FaultError> {
        let id = self.follower().await?;
        match self.cluster.lock().await.is_ready(id).await {
            true => Ok(id),
            false => Err(FaultError::NoTarget(format!("node {id} is not in service"))),
        }
    }

    /// Kills a follower, changes a byte of its log, and restarts the follower.
    pub(super) async fn damage(&mut self) -> Result<Injected, FaultError> {
        let id = self.follower_in_service().await?;
        let mut cluster = self.cluster.lock().await;
        let node = found(&mut cluster, id)?;
        let file = oldest_segment(&node.spec().data_dir())?;
        node.kill().await?;
        let bytes = fs::read(&file).map_err(FaultError::io("reading a segment"))?;
        // Trailing zeros are unused preallocated space. Damage only the first half of the
        // written bytes, because the kill may have torn the last write.
        let written = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .unwrap_or_default();
        let at = self.random.random_range(0..=written / 2);
        flip(&file, at)?;
        // The node reads old entries only on demand, so it may not notice the damage before it
        // is repaired. An offline inspection finds the damage in any case.
        let inspected = node.inspect().await;
        if inspected.is_err() {
            flip(&file, at)?;
        }
        node.start()?;
        Ok(Injected {
            detail: Some(format!("byte {at} of {}", file.display())),
            hold: Hold::Flipped {
                named: is_damaged(&inspected?, &file),
                file,
                at,
            },
            ..Injected::of(vec![id])
        })
    }

    /// Repairs the byte and starts the node again. Returns a note on how the node dealt
    /// with the damage.
    pub(super) async fn undo_damage(
        &mut self,
        id: u64,
        file: &Path,
        at: usize,
    ) -> Result<Option<String>, FaultError> {
        let mut cluster = self.cluster.lock().await;
        let Some(node) = cluster.find(id) else {
            return Ok(replaced());
        };
        let told = if node.has_ended() {
            "it did not run with it"
        } else {
            node.kill().await?;
            "it ran with what an inspection names"
        };
        // The node may have deleted the segment meanwhile.
        if file.exists() {
            flip(file, at)?;
        }
        node.start()?;
        Ok(Some(told.to_owned()))
    }

    /// Restarts a follower on an empty directory.
    pub(super) async fn empty(&mut self) -> Result<Injected, FaultError> {
        let id = self.follower_in_service().await?;
        let mut cluster = self.cluster.lock().await;
        let node = found(&mut cluster, id)?;
        node.kill().await?;
        let dir = node.spec().dir.join("empty");
        let data_dir = dir.display().to_string();
        node.start_with(&[("HUNTLOG_NODE__DATA_DIR", &data_dir)])?;
        Ok(Injected {
            hold: Hold::Empty(dir),
            ..Injected::of(vec![id])
        })
    }

    /// Waits until the cluster refuses the node that was started empty. Records a finding
    /// if the cluster accepts the node or does not refuse it in time. Returns false if the
    /// fault has tested nothing: the node was replaced, or too few other nodes were in
    /// service to refuse it.
    pub(super) async fn meets_the_others(&mut self, id: u64) -> bool {
        let cluster = Arc::clone(&self.cluster);
        let deadline = Instant::now() + REFUSAL_LIMIT;
        let mut others_were_there = true;
        while Instant::now() < deadline {
            let mut cluster = cluster.lock().await;
            let Some(node) = cluster.find(id) else {
                // The node was replaced meanwhile.
                return false;
            };
            if node.has_ended() {
                return true;
            }
            let status = cluster.status(id).await.unwrap_or_default();
            if status.partitions.iter().any(|replica| replica.ready) {
                self.find(Finding::Accepted(format!(
                    "node {id} came back empty under its old id and was taken in"
                )));
                return true;
            }
            others_were_there &= most_others_ready(&cluster, id).await;
            drop(cluster);
            sleep(REFUSAL_POLL).await;
        }
        if others_were_there {
            self.find(Finding::Accepted(format!(
                "node {id} came back empty under its old id and was not refused within {} s, \
                 though most of the others were there all the time",
                REFUSAL_LIMIT.as_secs()
            )));
        }
        others_were_there
    }

    /// Restarts the node on its original data directory.
    pub(super) async fn end_emptied(
        &mut self,
        id: u64,
        dir: &Path,
    ) -> Result<Option<String>, FaultError> {
        let mut cluster = self.cluster.lock().await;
        let Some(node) = cluster.find(id) else {
            return Ok(replaced());
        };
        let told = match node.has_ended() {
            true => "it was refused",
            false => "it was not refused",
        };
        node.kill().await?;
        fs::remove_dir_all(dir).map_err(FaultError::io("removing an empty directory"))?;
        node.start()?;
        Ok(Some(told.to_owned()))
    }
}

/// Whether more than half of the nodes other than `id` are in service.
async fn most_others_ready(cluster: &Cluster, id: u64) -> bool {
    let ids = cluster.nodes().iter().map(|node| node.spec().id);
    let others: Vec<u64> = ids.filter(|other| *other != id).collect();
    let ready = join_all(others.iter().map(|other| cluster.is_ready(*other))).await;
    let there = ready.iter().filter(|ready| **ready).count();
    there > others.len() / 2
}

/// Whether an inspection reports `file` as damaged. Traces of a crash are not damage.
fn is_damaged(inspection: &Value, file: &Path) -> bool {
    let file = file.display().to_string();
    let findings = inspection["findings"].as_array().into_iter().flatten();
    let mut of_it = findings.filter(|finding| finding["file"] == file);
    of_it.any(|finding| finding["severity"] != "note")
}

/// Flips one bit. A second call restores it.
fn flip(file: &Path, at: usize) -> Result<(), FaultError> {
    let mut byte = [0];
    File::options()
        .read(true)
        .write(true)
        .open(file)
        .and_then(|file| {
            file.read_exact_at(&mut byte, at as u64)?;
            file.write_all_at(&[byte[0] ^ 0x10], at as u64)?;
            file.sync_all()
        })
        .map_err(FaultError::io("changing a byte of a segment"))
}

fn oldest_segment(data_dir: &Path) -> Result<PathBuf, FaultError> {
    let dir = data_dir.join("segments");
    let entries = fs::read_dir(&dir).map_err(FaultError::io(dir.display().to_string()))?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.sort();
    files
        .into_iter()
        .next()
        .ok_or_else(|| FaultError::NoTarget("it has no segments".to_owned()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_refusal_that_names_the_file_counts_as_damage() {
        let (file, other) = ("1.segment", "2.segment");
        let named = |severity: &str, of: &str| {
            let found = json!({"findings": [{"severity": severity, "file": of}]});
            is_damaged(&found, Path::new(file))
        };
        assert!(named("refused", file));
        assert!(!named("refused", other) && !named("note", file));
        assert!(!is_damaged(&json!({"findings": []}), Path::new(file)));
    }
}
