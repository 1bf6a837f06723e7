//! Copying a cluster into a backup. A full, an incremental and a resumed backup are the same
//! operation: each partition gets the entries after its last one.

mod nodes;
mod rotation;
mod run;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::time::Duration;

use huntlog_client::{CallError, Client, ClientOptions, ConfigError};
use tokio::time::{Instant, sleep};

use crate::{BackupStore, FileError, Manifest};
use nodes::{has_quorum, replicas_of, survey};
pub use rotation::{Rotation, Stored, back_up_into};
use run::Run;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Clone)]
pub struct Settings {
    /// Whether to copy what the reachable nodes have applied, which needs no quorum.
    pub is_stale: bool,
    pub bytes_per_second: Option<NonZeroU64>,
    /// The size at which a file is written. It bounds the memory, and what an interruption costs.
    pub file_bytes: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            is_stale: false,
            bytes_per_second: None,
            file_bytes: 16 << 20,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// The partition that is being copied.
    pub partition: u32,
    /// The entries received in the present stream.
    pub entries: u64,
    /// The entries that the stream has in all.
    pub entries_total: u64,
    pub bytes: u64,
}

#[derive(Debug)]
pub struct Summary {
    /// The backup's manifest now.
    pub manifest: Manifest,
    /// The partitions whose copies are incomplete or damaged. All others were copied.
    pub failed: Vec<Failed>,
    /// The partitions that can still take writes.
    pub with_quorum: Vec<u32>,
    /// The size by which the backup has grown.
    pub added_bytes: u64,
    pub total_bytes: u64,
    /// The addresses at which no member responded.
    pub unreachable: Vec<String>,
    /// The entries that members have stored, and not applied.
    pub unapplied: Vec<Unapplied>,
}

#[derive(Debug)]
pub struct Failed {
    pub partition: u32,
    pub node: Option<String>,
    pub error: CopyError,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.as_ref().map(|it| format!(" at {it}"));
        let (partition, node) = (self.partition, node.unwrap_or_default());
        write!(f, "partition {partition}{node}: {}", self.error)
    }
}

/// Entries of a member that follow the backup's end.
#[derive(Debug)]
pub struct Unapplied {
    /// The member's address.
    pub node: String,
    pub partition: u32,
    /// Their log indexes.
    pub indexes: RangeInclusive<u64>,
}

/// The reason why a run or a partition did not finish. What it has copied is kept.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(
        "the directory has a backup of cluster {theirs}, and this is cluster {ours}; nothing was changed; name a new directory, also after a restore"
    )]
    OtherCluster {
        /// The name and the id in the manifest.
        theirs: String,
        /// Those of the cluster that was reached.
        ours: String,
    },
    /// The cluster has other entries than the backup.
    #[error(
        "the cluster's history differs from the backup's, at or before log index {last} of partition {partition}, as when its data was set back to an older copy; nothing of that history was added; keep this backup, which may have the only copy of some events, and name a new directory"
    )]
    Diverged {
        partition: u32,
        /// The backup's last entry.
        last: u64,
    },
    #[error(
        "retention has overtaken this backup: it ends at log index {last}, and no reachable node continues it; start a new directory, and back up more often or retain more"
    )]
    Overtaken {
        /// The backup's last entry.
        last: u64,
    },
    #[error("no reachable node has a replica; start a node that has one")]
    NoReplica,
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

impl CopyError {
    /// Returns whether another attempt can succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NoReplica | Self::Call(CallError::Unavailable { .. })
        )
    }
}

/// Adds to the backup on `store` what it lacks of the cluster of `client`. `options` are those of
/// `client`: the run gives partitions up after their time-out without progress.
///
/// # Errors
/// When the cluster or the backup as a whole is unusable. See also [`Summary::failed`].
pub async fn back_up(
    client: &Client,
    options: &ClientOptions,
    store: &dyn BackupStore,
    settings: &Settings,
    report: &(dyn Fn(Progress) + Sync),
) -> Result<Summary, CopyError> {
    let stored = Manifest::load(store)?;
    // This waits for a node that belongs to a cluster.
    let cluster_id = client.cluster_id().await?;
    let mut status = client.status().await?;
    // A node that waits to join can respond too, but knows neither the id nor the partitions.
    if status.cluster_id.is_empty() {
        let mut members = survey(client, options, &cluster_id).await?;
        status = members.pop().ok_or(CopyError::NoReplica)?.status;
    }
    let partitions = status.partition_count.max(1);
    let mut manifest = Manifest::new(status.cluster_id, status.cluster_name, partitions);
    let exists = stored.is_some();
    match stored {
        Some(stored) if stored.cluster_id == manifest.cluster_id => manifest = stored,
        Some(stored) => {
            let (theirs, ours) = (stored.cluster(), manifest.cluster());
            return Err(CopyError::OtherCluster { theirs, ours });
        }
        None => {}
    }
    let (before, bytes_before) = (manifest.clone(), manifest.total_bytes());
    let mut run = Run::new(store, settings, report, manifest, exists);
    // The last result of each partition. One that fails waits until all others have had their turn.
    let mut results: BTreeMap<u32, Result<(), Failed>> = BTreeMap::new();
    let is_open =
        |result: &Result<(), Failed>| result.as_ref().is_err_and(|it| it.error.is_transient());
    let mut deadline = Instant::now() + options.timeout;
    let nodes = loop {
        let nodes = survey(client, options, &run.manifest.cluster_id).await?;
        for node in &nodes {
            run.manifest.add_pools(&node.status.pools);
        }
        // Copying partition 0 can reveal more pools.
        for partition in 0.. {
            if partition == run.manifest.total_partitions() {
                break;
            }
            if !results.get(&partition).is_none_or(is_open) {
                continue;
            }
            let last_before = run.last_index(partition);
            match run.copy_partition(&nodes, partition).await {
                Err(Failed {
                    error: error @ CopyError::Diverged { .. },
                    ..
                }) => {
                    // A partition that was idle in between has continued with the other history.
                    if run.exists && run.manifest != before {
                        run.manifest.roll_back(before, store)?;
                    }
                    return Err(error);
                }
                result => results.insert(partition, result),
            };
            if run.last_index(partition) > last_before {
                deadline = Instant::now() + options.timeout;
            }
        }
        if !results.values().any(is_open) || Instant::now() >= deadline {
            break nodes;
        }
        sleep(RETRY_PAUSE).await;
    };
    let mut failed = Vec::from_iter(results.into_values().filter_map(Result::err));
    if run.exists {
        // After a failed write, the partitions' errors say more than this one.
        let saved = run.manifest.save_both(store);
        if failed.is_empty() {
            saved?;
        }
    }
    failed.extend(
        run.manifest
            .size_faults(store)
            .map(|(partition, fault)| Failed {
                partition,
                node: None,
                error: fault.into(),
            }),
    );
    let (total_bytes, all) = (
        run.manifest.total_bytes(),
        0..run.manifest.total_partitions(),
    );
    let mut unreachable = client.known_nodes();
    unreachable.retain(|address| nodes.iter().all(|node| node.address != *address));
    let unapplied = all.clone().filter_map(|partition| {
        let (node, replica) =
            replicas_of(&nodes, partition).max_by_key(|(_, it)| it.last_log_index)?;
        let indexes = run.last_index(partition)? + 1..=replica.last_log_index;
        (!indexes.is_empty()).then(|| Unapplied {
            node: node.address.clone(),
            partition,
            indexes,
        })
    });
    Ok(Summary {
        unapplied: unapplied.collect(),
        manifest: run.manifest,
        added_bytes: total_bytes - bytes_before,
        total_bytes,
        unreachable,
        failed,
        with_quorum: all.filter(|it| has_quorum(&nodes, *it)).collect(),
    })
}
