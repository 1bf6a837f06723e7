//! Copying a cluster into a backup. A full, an incremental and a resumed backup are the same
//! operation: each partition gets the entries after its last one.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use huntlog_client::proto::{self, ErrorReason, read_log_response::Part};
use huntlog_client::{CallError, Client, ClientOptions, ConfigError};
use prost::Message as _;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{FileError, FileKind, Head, Manifest, Medium, entry_id, log_id, name_partitions};

/// The time limit of a call to one node, so that a dead node is soon passed over.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The time that the throttle can make up for, such as that of writing a file.
const THROTTLE_SLACK: Duration = Duration::from_millis(200);

/// The settings of a run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Whether to copy what the reachable nodes have applied, which needs no quorum.
    pub is_stale: bool,
    /// The limit of the rate.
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

/// The progress of a run.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// The partition that is being copied.
    pub partition: u32,
    /// The entries received in the present stream.
    pub entries: u64,
    /// The entries that the stream has in all.
    pub entries_total: u64,
    /// The bytes received in this run.
    pub bytes: u64,
}

/// The result of a run.
#[derive(Debug)]
pub struct Summary {
    /// The backup's manifest now.
    pub manifest: Manifest,
    /// The partitions of which a stale run has found no replica. The backup is then incomplete.
    pub missing: Vec<u32>,
    /// The size by which the backup has grown.
    pub added_bytes: u64,
    /// The backup's size.
    pub total_bytes: u64,
    /// The addresses at which no member responded.
    pub unreachable: Vec<String>,
    /// The entries that members have stored, and not applied.
    pub unapplied: Vec<Unapplied>,
}

/// Entries of a member that follow the backup's end.
#[derive(Debug)]
pub struct Unapplied {
    /// The member's address.
    pub node: String,
    /// The partition.
    pub partition: u32,
    /// Their log indexes.
    pub indexes: RangeInclusive<u64>,
}

/// The reason why a run did not finish. What it has copied is kept.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The directory has a backup of another cluster.
    #[error(
        "the directory has a backup of cluster {theirs}, and this is cluster {ours}; nothing was changed; name a new directory, also after a restore"
    )]
    OtherCluster {
        /// The name and the id in the manifest.
        theirs: String,
        /// Those of the cluster that was reached.
        ours: String,
    },
    /// Retention has deleted the entries that follow the backup.
    #[error(
        "retention has overtaken this backup: it ends at log index {last} of partition {partition}, and no reachable node has the next entry; what it holds is unchanged; start a new directory, and back up more often or retain more"
    )]
    Overtaken {
        /// The partition.
        partition: u32,
        /// The backup's last entry.
        last: u64,
    },
    /// No reachable node has a replica of these partitions. All others were copied.
    #[error("no reachable node has a replica of {}; start a node that has one", name_partitions(.0))]
    NoReplica(Vec<u32>),
    /// A call has failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A member's address cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// A member that has responded.
struct Node {
    address: String,
    client: Client,
    status: proto::GetStatusResponse,
}

/// Adds to the backup on `medium` what it lacks of the cluster of `client`. `options` are those of
/// `client`: the run fails after their time-out without progress.
///
/// # Errors
/// See [`CopyError`].
pub async fn back_up(
    client: &Client,
    options: &ClientOptions,
    medium: &dyn Medium,
    settings: &Settings,
    report: &(dyn Fn(Progress) + Sync),
) -> Result<Summary, CopyError> {
    let stored = Manifest::load(medium)?;
    // This waits for a node that belongs to a cluster.
    client.cluster_id().await?;
    let status = client.status().await?;
    let partitions = status.partition_count.max(1);
    let mut manifest = Manifest::new(status.cluster_id, status.cluster_name, partitions);
    let name = |it: &Manifest| format!("{} ({})", it.cluster_name, it.cluster_id);
    match stored {
        Some(stored) if stored.cluster_id == manifest.cluster_id => manifest = stored,
        Some(stored) => {
            let (theirs, ours) = (name(&stored), name(&manifest));
            return Err(CopyError::OtherCluster { theirs, ours });
        }
        // The manifest marks the directory as a backup's, for the run that resumes this one.
        None => manifest.save(medium)?,
    }
    let bytes_before = manifest.check_sizes(medium)?;
    let mut run = Run {
        medium,
        settings,
        report,
        manifest,
        received_bytes: 0,
        due: Instant::now(),
    };
    let mut nodes = survey(client, options, &run.manifest.cluster_id).await?;
    for node in &nodes {
        run.manifest.add_pools(&node.status.pools);
    }
    // Copying partition 0 can reveal more pools.
    let (mut partition, mut missing) = (0, Vec::new());
    while partition < run.manifest.total_partitions() {
        let mut deadline = Instant::now() + options.timeout;
        loop {
            let last_before = run.last_index(partition);
            let Err(error) = run.copy_partition(&nodes, partition).await else {
                break;
            };
            if run.last_index(partition) > last_before {
                deadline = Instant::now() + options.timeout;
            }
            // The other partitions are still worth saving, and the nodes have had their time to return.
            let is_late = Instant::now() >= deadline;
            if matches!(error, CopyError::NoReplica(_)) && (is_late || !missing.is_empty()) {
                missing.push(partition);
                break;
            }
            if !is_transient(&error) || is_late {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
            nodes = survey(client, options, &run.manifest.cluster_id).await?;
        }
        partition += 1;
    }
    if !missing.is_empty() {
        run.manifest.save(medium)?;
        if !settings.is_stale || missing.contains(&0) {
            return Err(CopyError::NoReplica(missing));
        }
    }
    let total_bytes = run.manifest.check_sizes(medium)?;
    let mut unreachable = client.known_nodes();
    unreachable.retain(|address| nodes.iter().all(|node| node.address != *address));
    let unapplied = (0..run.manifest.total_partitions()).filter_map(|partition| {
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
        missing,
    })
}

fn replicas_of(
    nodes: &[Node],
    partition: u32,
) -> impl Iterator<Item = (&Node, &proto::PartitionStatus)> {
    nodes.iter().filter_map(move |node| {
        let mut all = node.status.partitions.iter();
        Some((node, all.find(|it| it.partition == partition)?))
    })
}

fn is_transient(error: &CopyError) -> bool {
    matches!(
        error,
        CopyError::NoReplica(_) | CopyError::Call(CallError::Unavailable { .. })
    )
}

/// Asks the members for their status, which lists their replicas.
async fn survey(
    client: &Client,
    options: &ClientOptions,
    cluster_id: &str,
) -> Result<Vec<Node>, ConfigError> {
    let of_one = ClientOptions {
        follow_leader: false,
        timeout: options.timeout.min(NODE_TIMEOUT),
        ..options.clone()
    };
    let ask = |address: String| {
        let client = Client::connect([&address], of_one.clone())?;
        Ok::<_, ConfigError>(async move {
            let status = client.status().await.ok()?;
            (status.cluster_id == cluster_id).then_some(Node {
                address,
                client,
                status,
            })
        })
    };
    let known = client.known_nodes();
    let asked: Result<Vec<_>, _> = known.iter().cloned().map(ask).collect();
    let mut nodes = Vec::from_iter(join_all(asked?).await.into_iter().flatten());

    // A replica can have moved to a member that has joined since the client last asked.
    let members = replicas_of(&nodes, 0).flat_map(|(_, it)| &it.members);
    let mut joined = BTreeSet::from_iter(members.map(|it| it.client_address.clone()));
    joined.retain(|address| options.follow_leader && !known.contains(address));
    let asked = joined.into_iter().flat_map(ask);
    nodes.extend(join_all(asked).await.into_iter().flatten());
    Ok(nodes)
}

struct Run<'a> {
    medium: &'a dyn Medium,
    settings: &'a Settings,
    report: &'a (dyn Fn(Progress) + Sync),
    manifest: Manifest,
    received_bytes: u64,
    /// The time until which the bytes so far have used up the rate.
    due: Instant,
}

impl Run<'_> {
    fn last_index(&self, partition: u32) -> Option<u64> {
        let last = self.manifest.partitions[partition as usize].last;
        last.map(|id| id.index)
    }

    /// Tries the replicas in turn: first those with the longest history, and followers before the
    /// leader. A stale copy goes on until it has what the most advanced one has applied.
    async fn copy_partition(&mut self, nodes: &[Node], partition: u32) -> Result<(), CopyError> {
        let mut replicas = Vec::from_iter(replicas_of(nodes, partition));
        replicas.sort_by_key(|(_, it)| (it.first_log_index, it.role() == proto::Role::Leader));
        let newest = replicas.iter().map(|(_, it)| it.applied_log_index).max();
        let mut errors = Vec::new();
        for (node, replica) in replicas {
            let last = self.last_index(partition);
            let is_behind = Some(replica.applied_log_index) < last;
            if !(self.settings.is_stale && is_behind) {
                match self.copy_from(node, partition).await {
                    Ok(()) if !self.settings.is_stale => return Ok(()),
                    Ok(()) => {}
                    Err(error @ CopyError::File(_)) => return Err(error),
                    Err(error) => errors.push(error),
                }
            }
        }
        let has_head = self.manifest.partitions[partition as usize].head.is_some();
        let has_all = newest.is_some() && has_head && self.last_index(partition) >= newest;
        if self.settings.is_stale && has_all {
            return Ok(());
        }
        // While one node may still succeed, the others' refusals are not final.
        errors.sort_by_key(is_transient);
        Err(errors
            .pop()
            .unwrap_or(CopyError::NoReplica(vec![partition])))
    }

    async fn copy_from(&mut self, node: &Node, partition: u32) -> Result<(), CopyError> {
        let after = self.manifest.partitions[partition as usize].last;
        let client = match self.settings.is_stale {
            true => node.client.stale(),
            false => node.client.clone(),
        };
        let request = proto::ReadLogRequest {
            partition,
            after: after.map(entry_id),
            consistency: None,
        };
        let mut stream = match (client.read_log(request).await, after) {
            (Err(CallError::Refused(it)), Some(last)) if it.reason == ErrorReason::OutOfRange => {
                let last = last.index;
                return Err(CopyError::Overtaken { partition, last });
            }
            (opened, _) => opened?,
        };
        let broken = |fault: &str| CallError::Protocol {
            node: node.address.clone(),
            fault: fault.to_owned(),
        };
        let Some(Part::Head(head)) = stream.next().await? else {
            return Err(broken("the stream has no head").into());
        };
        if partition == 0 {
            // The node now knows every pool that this stream lists.
            self.manifest.add_pools(&client.status().await?.pools);
        }
        let end = head.last.map(log_id);
        let end = end.ok_or_else(|| broken("the head has no last entry"))?;
        let mut last = head.snapshot.map(log_id).or(after);
        let first_index = last.map_or(0, |id| id.index + 1);

        // The snapshot counts only as a whole, so the manifest names its pieces all at once.
        let (mut pieces, mut buffer) = (Vec::new(), Vec::new());
        let mut next = stream.next().await?;
        while let Some(Part::Snapshot(bytes)) = next {
            buffer.extend_from_slice(&bytes);
            self.pace(bytes.len(), partition, 0, end.index + 1 - first_index)
                .await;
            next = stream.next().await?;
            if buffer.len() >= self.settings.file_bytes || !matches!(next, Some(Part::Snapshot(_)))
            {
                FileKind::Snapshot.append(self.medium, partition, &mut pieces, &buffer)?;
                buffer.clear();
            }
        }
        if !pieces.is_empty() {
            self.manifest.partitions[partition as usize].snapshot = pieces;
            self.save(partition, &mut buffer, last, None)?;
        }

        // Every entry is committed, so those before a break of the stream are kept.
        let ended = loop {
            let Some(Part::Entries(entries)) = next else {
                break match next.is_none() && last == Some(end) {
                    true => Ok(()),
                    false => Err(broken(
                        "the stream does not end at the entry that its head names",
                    )),
                };
            };
            last = entries
                .entries
                .last()
                .and_then(|it| it.id)
                .map(log_id)
                .or(last);
            entries.encode(&mut buffer).expect("a Vec grows");
            if buffer.len() >= self.settings.file_bytes {
                self.save(partition, &mut buffer, last, None)?;
            }
            let done = last
                .map_or(0, |id| id.index + 1)
                .saturating_sub(first_index);
            let total = (end.index + 1).saturating_sub(first_index);
            self.pace(entries.encoded_len(), partition, done, total)
                .await;
            match stream.next().await {
                Ok(part) => next = part,
                Err(error) => break Err(error),
            }
        };
        let complete_until = head
            .complete_until
            .and_then(|it| SystemTime::try_from(it).ok());
        let complete_until =
            complete_until.and_then(|it| it.duration_since(SystemTime::UNIX_EPOCH).ok());
        let head = ended.is_ok().then(|| Head {
            log_index: end.index,
            digest: hex::encode(&head.digest),
            end_offset: head.end_offset,
            complete_until_ms: complete_until.and_then(|it| it.as_millis().try_into().ok()),
        });
        self.save(partition, &mut buffer, last, head)?;
        Ok(ended?)
    }

    /// Writes the entries in `buffer`, which end at `last`, and then the manifest.
    fn save(
        &mut self,
        partition: u32,
        buffer: &mut Vec<u8>,
        last: Option<huntlog_ids::LogId>,
        head: Option<Head>,
    ) -> Result<(), FileError> {
        let backup = &mut self.manifest.partitions[partition as usize];
        if !buffer.is_empty() {
            FileKind::Segment.append(self.medium, partition, &mut backup.segments, buffer)?;
            buffer.clear();
        }
        backup.last = last;
        backup.head = head.or(backup.head.take());
        self.manifest.save(self.medium)
    }

    /// Reports `bytes` more, and waits until the rate allows for them.
    async fn pace(&mut self, bytes: usize, partition: u32, entries: u64, entries_total: u64) {
        self.received_bytes += bytes as u64;
        (self.report)(Progress {
            partition,
            entries,
            entries_total,
            bytes: self.received_bytes,
        });
        if let Some(rate) = self.settings.bytes_per_second {
            let earliest = Instant::now().checked_sub(THROTTLE_SLACK);
            self.due = earliest.map_or(self.due, |earliest| self.due.max(earliest));
            self.due += Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
            sleep_until(self.due).await;
        }
    }
}
