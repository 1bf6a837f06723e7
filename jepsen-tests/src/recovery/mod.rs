//! Backups and restores: the same clients and checkers for simulated and real clusters.
//!
//! During the faults, a client appends numbered batches and takes backups. Then it starts one
//! client of each kind ([`OldClients`]), and the cluster is replaced by a restored one. The old
//! clients go on, and new ones resubmit what was lost. [`check`] judges I22 to I25.

mod check;
mod memory;
mod restored;

use std::sync::Arc;

use huntlog_backup::Manifest;
use huntlog_backup::copy::{CopyError, Settings, back_up};
use huntlog_client::proto::{CommittedEvent, Event, ReadRequest};
use huntlog_client::{AppendError, CallError, Client, ClientOptions, Producer, event};
use huntlog_ids::LogId;
use huntlog_machine::Limits;
use huntlog_node::restore::{BackupSource, Goal, Replay, Source, plan};
use parking_lot::Mutex;

pub use memory::Memory;
pub use restored::{OldClients, RestoredPartition};

use crate::values::{definition, hunts_in};

const SESSION: &str = "recovery";

pub type StepError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug)]
pub struct Recovery {
    partitions: u32,
    journal: Mutex<Journal>,
}

#[derive(Debug, Default)]
struct Journal {
    /// For each partition, the log index of each acknowledged batch, in the order of their
    /// sequences; 0 where the cluster no longer stored it.
    acknowledged: Vec<Vec<u64>>,
    /// All backups, each with whether it is stale. The last of each kind is being extended.
    backups: Vec<(bool, Arc<Memory>)>,
    runs: Vec<BackupRun>,
    /// The highest epoch or fence that a client has had.
    token_max: u64,
    violations: Vec<String>,
}

/// A run of the backup that has succeeded.
#[derive(Debug)]
struct BackupRun {
    /// The highest log index of each partition that it has to hold.
    required: Vec<u64>,
    /// The last entry that it holds of each partition.
    ends: Vec<Option<LogId>>,
}

impl Recovery {
    #[must_use]
    pub fn new(partitions: u32) -> Self {
        let journal = Journal {
            acknowledged: vec![Vec::new(); partitions as usize],
            ..Journal::default()
        };
        Self {
            partitions,
            journal: Mutex::new(journal),
        }
    }

    pub fn violations(&self) -> Vec<String> {
        self.journal.lock().violations.clone()
    }

    /// Returns the number of acknowledged batches, and of backup runs that have succeeded.
    pub fn counts(&self) -> (u64, u64) {
        let journal = self.journal.lock();
        let batches = journal.acknowledged.iter().map(|it| it.len() as u64);
        (batches.sum(), journal.runs.len() as u64)
    }

    fn judged(&self, result: Result<(), String>) {
        self.journal.lock().violations.extend(result.err());
    }

    fn hunt(&self, partition: u32) -> String {
        let hunt = hunts_in(SESSION.to_owned(), partition, self.partitions).next();
        hunt.expect("every partition has slots")
    }

    /// Returns the batch of a sequence. Its payload is too short to be taken for a value.
    fn batch(&self, partition: u32, sequence: u64) -> Vec<Event> {
        vec![match sequence {
            1 => event::hunt_created(&self.hunt(partition), definition()),
            _ => event::custom(&self.hunt(partition), "", "step", "step"),
        }]
    }

    pub async fn open(&self, client: &Client, partition: u32) -> Result<Producer, CallError> {
        client.at(partition).session(SESSION).await
    }

    /// Appends the batch that follows the last acknowledged one.
    ///
    /// # Errors
    /// The client's. The next call sends the same batch.
    pub async fn append(&self, producer: &Producer, partition: u32) -> Result<(), AppendError> {
        let sequence = self.journal.lock().acknowledged[partition as usize].len() as u64 + 1;
        let batch = self.batch(partition, sequence);
        let appended = producer
            .append_at(sequence, batch, Vec::new())
            .await?
            .await?;
        self.journal.lock().acknowledged[partition as usize].push(appended.log_index);
        Ok(())
    }

    /// Returns the backup of this kind that is being extended.
    pub fn backup(&self, is_stale: bool) -> Arc<Memory> {
        let backups = &mut self.journal.lock().backups;
        let found = backups.iter().rposition(|(kind, _)| *kind == is_stale);
        let position = found.unwrap_or_else(|| {
            backups.push((is_stale, Arc::default()));
            backups.len() - 1
        });
        backups[position].1.clone()
    }

    /// Extends the backup of this kind, or starts another if retention has overtaken it.
    pub async fn back_up(
        &self,
        client: &Client,
        options: &ClientOptions,
        is_stale: bool,
    ) -> Result<(), CopyError> {
        let highest = |all: &Vec<u64>| all.iter().copied().max().filter(|_| !is_stale);
        let required = {
            let journal = self.journal.lock();
            Vec::from_iter(
                journal
                    .acknowledged
                    .iter()
                    .map(|it| highest(it).unwrap_or(0)),
            )
        };
        let mut copied = copy(client, options, &self.backup(is_stale), is_stale).await;
        if let Err(CopyError::Overtaken { .. }) = copied {
            self.journal.lock().backups.push((is_stale, Arc::default()));
            copied = copy(client, options, &self.backup(is_stale), is_stale).await;
        }
        let ends = copied?.partitions.iter().map(|it| it.last).collect();
        self.journal.lock().runs.push(BackupRun { required, ends });
        Ok(())
    }

    /// Judges all backups against the log of the healed cluster (I22). Returns the new backup with
    /// which it has read that log. Blocks.
    pub async fn judge_backups(
        &self,
        client: &Client,
        options: &ClientOptions,
        limits: &Limits,
    ) -> Result<Memory, StepError> {
        let log = Memory::default();
        let mut manifest = copy(client, options, &log, false).await?;
        for partition in 0..self.partitions {
            let mut ids = Vec::new();
            for entries in manifest.read_segments(&log, partition) {
                let of_entries = entries?.into_iter().filter_map(|entry| entry.id);
                ids.extend(of_entries.map(huntlog_backup::log_id));
            }
            let judged = check::complete(&self.journal.lock().runs, partition, &ids);
            self.judged(judged);
        }
        // After a node was set back to an older copy, a backup has its log ids, and another digest.
        let head = manifest.partitions[0].head.as_mut().ok_or("no head")?;
        head.digest = "0".repeat(head.digest.len());
        manifest.save(&log)?;
        if copy(client, options, &log, false).await.is_ok() {
            self.judged(Err(
                "I22: a backup of another history was extended".to_owned()
            ));
        }
        let replay = Replay {
            limits,
            config: None,
            progress: &|_| (),
        };
        let backups = self.journal.lock().backups.clone();
        // Retention can overtake a backup before any run has finished.
        let is_finished =
            |it: &Memory| Manifest::load(it).is_ok_and(|it| it.is_some_and(|it| it.is_finished()));
        for (_, backup) in backups.iter().filter(|(_, it)| is_finished(it)) {
            let source = Source::Backup(BackupSource::open(&**backup)?);
            let verified = plan(&[source], Goal::default(), replay).map(drop);
            self.judged(verified.map_err(|it| format!("I22: a backup does not verify: {it}")));
        }
        Ok(log)
    }

    /// Reads the events that the cluster retains, by partition.
    pub async fn read(&self, client: &Client) -> Result<Vec<Vec<CommittedEvent>>, CallError> {
        let mut all = Vec::new();
        for partition in 0..self.partitions {
            let (client, mut events) = (client.at(partition), Vec::new());
            let mut reader = client.read(ReadRequest::default());
            loop {
                match reader.next_page().await {
                    Ok(None) => break,
                    Ok(Some(page)) => events.extend(page),
                    Err(error) => {
                        let earliest = refusal(&error).and_then(|it| it.number("earliest"));
                        events.clear();
                        reader = client.read(ReadRequest {
                            from_offset: earliest.ok_or(error)?,
                            ..ReadRequest::default()
                        });
                    }
                }
            }
            all.push(events);
        }
        Ok(all)
    }
}

fn refusal(error: &CallError) -> Option<&huntlog_client::Refusal> {
    match error {
        CallError::Refused(refusal) => Some(refusal),
        _ => None,
    }
}

async fn copy(
    client: &Client,
    options: &ClientOptions,
    store: &Memory,
    is_stale: bool,
) -> Result<Manifest, CopyError> {
    let settings = Settings {
        is_stale,
        // Small, so that runs are interrupted between files.
        file_bytes: 4 << 10,
        ..Settings::default()
    };
    let summary = back_up(client, options, store, &settings, &|_| ()).await?;
    if let Some(failed) = summary
        .failed
        .into_iter()
        .min_by_key(|it| it.error.is_transient())
    {
        return Err(failed.error);
    }
    Ok(summary.manifest)
}
