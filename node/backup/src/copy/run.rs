//! Copying one partition's log into a backup's files.

use std::time::{Duration, SystemTime};

use huntlog_client::CallError;
use huntlog_client::proto::{self, ErrorReason, read_log_response::Part};
use prost::Message as _;
use tokio::time::{Instant, sleep_until};

use super::nodes::{Node, replicas_of};
use super::{CopyError, Failed, Progress, Settings};
use crate::{BackupStore, Checkpoint, FileError, FileKind, Head, Manifest, entry_id, log_id};

/// The time that the throttle can make up for, such as that of writing a file.
const THROTTLE_SLACK: Duration = Duration::from_millis(200);

pub(super) struct Run<'a> {
    store: &'a dyn BackupStore,
    settings: &'a Settings,
    report: &'a (dyn Fn(Progress) + Sync),
    pub manifest: Manifest,
    /// Whether the store has a manifest. A run that gets nothing to copy leaves none.
    pub exists: bool,
    received_bytes: u64,
    /// The time until which the bytes so far have used up the rate.
    due: Instant,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        store: &'a dyn BackupStore,
        settings: &'a Settings,
        report: &'a (dyn Fn(Progress) + Sync),
        manifest: Manifest,
        exists: bool,
    ) -> Self {
        Self {
            store,
            settings,
            report,
            manifest,
            exists,
            received_bytes: 0,
            due: Instant::now(),
        }
    }

    pub(super) fn last_index(&self, partition: u32) -> Option<u64> {
        let last = self.manifest.partitions[partition as usize].last;
        last.map(|id| id.index)
    }

    /// Tries the replicas in turn: first those with the longest history, and followers before the
    /// leader. A stale copy goes on until it has what the most advanced one has applied.
    pub(super) async fn copy_partition(
        &mut self,
        nodes: &[Node],
        partition: u32,
    ) -> Result<(), Failed> {
        let mut replicas = Vec::from_iter(replicas_of(nodes, partition));
        replicas.sort_by_key(|(_, it)| (it.first_log_index, it.role() == proto::Role::Leader));
        let newest = replicas.iter().map(|(_, it)| it.applied_log_index).max();
        let failed = |node: Option<&Node>, error| Failed {
            partition,
            node: node.map(|it| it.address.clone()),
            error,
        };
        let mut failures = Vec::new();
        for (node, replica) in replicas {
            let last = self.last_index(partition);
            let is_behind = Some(replica.applied_log_index) < last;
            if !(self.settings.is_stale && is_behind) {
                match self.copy_from(node, partition).await {
                    Ok(()) if !self.settings.is_stale => return Ok(()),
                    Ok(()) => {}
                    Err(error @ CopyError::File(_)) => return Err(failed(None, error)),
                    Err(error) => failures.push(failed(Some(node), error)),
                }
            }
        }
        let has_head = self.manifest.partitions[partition as usize].head.is_some();
        let has_all = newest.is_some() && has_head && self.last_index(partition) >= newest;
        let differs = |it: &Failed| matches!(it.error, CopyError::Diverged { .. });
        if self.settings.is_stale && has_all && !failures.iter().any(differs) {
            return Ok(());
        }
        // While one node may still succeed, the others' refusals are not final.
        failures.sort_by_key(|it| (it.error.is_transient(), differs(it)));
        Err(failures.pop().unwrap_or(failed(None, CopyError::NoReplica)))
    }

    async fn copy_from(&mut self, node: &Node, partition: u32) -> Result<(), CopyError> {
        let backup = &self.manifest.partitions[partition as usize];
        let (after, known) = (backup.last, backup.newest_digest());
        let client = match self.settings.is_stale {
            true => node.client.stale(),
            false => node.client.clone(),
        };
        let request = proto::ReadLogRequest {
            partition,
            after: after.map(entry_id),
            consistency: None,
            digest: known,
        };
        let mut stream = match (client.read_log(request).await, after.map(|id| id.index)) {
            (Err(CallError::Refused(it)), Some(last)) if it.reason == ErrorReason::OutOfRange => {
                return Err(CopyError::Overtaken { last });
            }
            (Err(CallError::Refused(it)), Some(last)) if it.reason == ErrorReason::Invalid => {
                return Err(CopyError::Diverged { partition, last });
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
        if !self.exists {
            // The manifest marks the directory as a backup's, for the run that resumes this one.
            self.manifest.save(self.store)?;
            self.exists = true;
        }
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
                FileKind::Snapshot.append(self.store, partition, &mut pieces, &buffer)?;
                buffer.clear();
            }
        }
        if !pieces.is_empty() {
            self.manifest.partitions[partition as usize].snapshot = pieces;
            self.save(partition, &mut buffer, last, None, None)?;
        }

        // Every entry is committed, so those before a break of the stream are kept.
        let mut checkpoint = None;
        let ended = loop {
            let Some(Part::Entries(mut entries)) = next else {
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
            let digest = hex::encode(std::mem::take(&mut entries.digest));
            if let Some(log_index) = last.map(|id| id.index).filter(|_| !digest.is_empty()) {
                checkpoint = Some(Checkpoint { log_index, digest });
            }
            entries.encode(&mut buffer).expect("a Vec grows");
            if buffer.len() >= self.settings.file_bytes {
                self.save(partition, &mut buffer, last, checkpoint.take(), None)?;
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
        self.save(partition, &mut buffer, last, checkpoint, head)?;
        Ok(ended?)
    }

    /// Writes the entries in `buffer`, which end at `last`, and then the manifest.
    fn save(
        &mut self,
        partition: u32,
        buffer: &mut Vec<u8>,
        last: Option<huntlog_ids::LogId>,
        checkpoint: Option<Checkpoint>,
        head: Option<Head>,
    ) -> Result<(), FileError> {
        let backup = &mut self.manifest.partitions[partition as usize];
        if !buffer.is_empty() {
            FileKind::Segment.append(self.store, partition, &mut backup.segments, buffer)?;
            buffer.clear();
        }
        backup.last = last;
        backup.checkpoint = checkpoint.or(backup.checkpoint.take());
        if let Some(head) = head {
            backup.finish(head);
        }
        self.manifest.save(self.store)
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
