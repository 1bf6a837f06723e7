//! Outcomes that the state machine has dropped from memory, read again from the log.

use std::sync::Arc;

use huntlog_machine::{BatchOutcome, BatchResult, DecodeError, EncodedCommand, record};

use super::disk::{ReadEventsError, read_disk};
use super::tail::TailLookup;
use crate::partition::replica::Replica;

/// Fills in the outcome of a repeated batch, if the state machine has dropped it from
/// memory and kept only its place in the log.
pub(in crate::partition) async fn fill_outcomes_from_log(
    result: &mut BatchResult,
    command: &EncodedCommand,
    replica: &Arc<Replica>,
) {
    let BatchResult::DuplicateDropped {
        log_index: Some(log_index),
    } = *result
    else {
        return;
    };
    match recorded_outcome(replica, log_index, command.clone()).await {
        Ok(outcome) => *result = BatchResult::Duplicate(outcome),
        // The caller still learns that the batch was applied.
        Err(error) => {
            tracing::warn!(partition = replica.log().id().0, log_index, %error, "the outcome of a repeated batch cannot be read again");
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum RecordedOutcomeError {
    /// This node's log does not reach back to the entry, or could not be read.
    #[error(transparent)]
    Read(#[from] ReadEventsError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("the entry did not apply the batch")]
    Elsewhere,
}

/// Reads the original outcome of a repeated batch. `command` is the repetition, and the entry
/// at `log_index` applied the original. Fails when this node does not have that entry, because
/// it was deleted or a snapshot was received instead.
async fn recorded_outcome(
    replica: &Arc<Replica>,
    log_index: u64,
    command: EncodedCommand,
) -> Result<BatchOutcome, RecordedOutcomeError> {
    let outcome = match replica.tail().get(log_index) {
        TailLookup::Entry(entry) => {
            record::batch_outcome(log_index, &entry.data, &entry.record, &command)
        }
        TailLookup::Older | TailLookup::NotYet => {
            let place = replica.urgent_place_to_read().await;
            let (entries, _place) = read_disk(replica, log_index..log_index + 1, place).await?;
            let entry = entries.first().ok_or(RecordedOutcomeError::Elsewhere)?;
            record::batch_outcome(log_index, &entry.data, &entry.record, &command)
        }
    };
    outcome?.ok_or(RecordedOutcomeError::Elsewhere)
}

#[cfg(test)]
pub(super) mod tests {
    use huntlog_raft::{AppliedEntry, ApplyObserver as _, NodeId};

    use huntlog_machine::{
        Applied, Batch, CommandResult, EntryBuilder, Event, EventKind, Limits, LogId, Machine,
        encode_batch, encode_open_session,
    };
    use huntlog_storage::{LogEntry, Options, PartitionId, PartitionLog, Storage};
    use parking_lot::RwLock;
    use tempfile::TempDir;

    use super::*;
    use crate::partition::Budgets;
    use crate::partition::LogClock;
    use crate::platform::OsPlatform;
    use crate::telemetry::Metrics;

    /// A replica with a log on disk, and nothing in the tail.
    pub(in crate::partition) struct OnDisk {
        pub(in crate::partition) replica: Arc<Replica>,
        log: PartitionLog,
        machine: Arc<RwLock<Machine>>,
        pub(in crate::partition) stamp_ms: u64,
        _dir: TempDir,
    }

    impl OnDisk {
        pub(in crate::partition) fn new() -> Self {
            Self::with_budgets(Budgets::default())
        }

        pub(in crate::partition) fn with_budgets(budgets: Budgets) -> Self {
            let dir = tempfile::tempdir().expect("a directory");
            let (storage, _) = Storage::open(dir.path(), Options::default()).expect("it is fresh");
            let log = storage.partition(PartitionId(0));
            let machine = Arc::new(RwLock::new(Machine::new(PartitionId(0), Limits::default())));
            let metrics = Metrics::new("test", 1, "test").partition(PartitionId(0));
            let clock = Arc::new(LogClock::new(
                NodeId(1),
                Arc::new(OsPlatform::default()),
                None,
            ));
            Self {
                replica: Arc::new(Replica::new(
                    NodeId(1),
                    machine.clone(),
                    log.clone(),
                    clock,
                    budgets,
                    metrics,
                )),
                log,
                machine,
                stamp_ms: 0,
                _dir: dir,
            }
        }

        /// Applies an entry, and also shows it to the replica's readers.
        pub(in crate::partition) fn apply_to_tail(
            &mut self,
            commands: &[EncodedCommand],
        ) -> AppliedEntry {
            let applied = self.apply(commands);
            let index = applied.log_id.index;
            let stored = self.log.read(index..index + 1, 1).expect("it is there");
            let entry = || AppliedEntry {
                log_id: applied.log_id,
                data: stored[0].payload.clone(),
                record: applied.record.clone(),
                first_offset: applied.first_offset,
                accepted: applied.accepted,
                time_ms: applied.time_ms,
            };
            self.replica
                .applied(entry(), &self.machine.read(), Default::default());
            entry()
        }

        pub(in crate::partition) fn apply(&mut self, commands: &[EncodedCommand]) -> Applied {
            let mut machine = self.machine.write();
            let mut entry = EntryBuilder::new(self.stamp_ms, machine.view().digest());
            commands.iter().for_each(|command| entry.push(command));
            let payload = entry.finish();
            let index = machine
                .view()
                .last_applied()
                .map_or(0, |last| last.index + 1);
            let (term, node_id) = (1, 1);
            let id = LogId {
                term,
                node_id: NodeId(node_id),
                index,
            };
            let applied = machine.apply(id, &payload).expect("the next entry");
            let id = LogId {
                term,
                node_id: NodeId(node_id),
                index,
            };
            self.log
                .append(vec![LogEntry { id, payload }], Box::new(|_| {}));
            self.log.wait_durable(index).expect("the disk works");
            self.log
                .put_records(vec![(index, applied.record.clone())])
                .expect("the disk works");
            applied
        }
    }

    fn batch(epoch: u64) -> EncodedCommand {
        let event = |hunt: &str, kind| Event {
            hunt: hunt.to_owned(),
            player: String::new(),
            occurred_at: None,
            kind,
            metadata: Default::default(),
        };
        encode_batch(&Batch {
            session: "s".to_owned(),
            epoch,
            sequence: 1,
            expected: Vec::new(),
            events: vec![
                event("nowhere", EventKind::HuntOpened),
                event("elsewhere", EventKind::HuntStarted),
            ],
        })
    }

    async fn outcome_from_disk(
        disk: &OnDisk,
        log_index: u64,
        command: &EncodedCommand,
    ) -> BatchResult {
        let log_index = Some(log_index);
        let mut result = BatchResult::DuplicateDropped { log_index };
        fill_outcomes_from_log(&mut result, command, &disk.replica).await;
        result
    }

    /// The machine always keeps a session's last result, so the test only pretends that the
    /// result was dropped.
    #[tokio::test]
    async fn an_outcome_dropped_from_memory_is_read_from_disk() {
        let mut disk = OnDisk::new();
        disk.apply(&[encode_open_session("s", b"a nonce")]);
        let command = batch(0);
        let applied = disk.apply(std::slice::from_ref(&command));
        let [CommandResult::Batch(BatchResult::Applied(first))] = &applied.results[..] else {
            panic!("{:?}", applied.results);
        };
        let BatchResult::Duplicate(again) = outcome_from_disk(&disk, 1, &command).await else {
            panic!("it is on disk");
        };
        assert!(again.iter().eq(first.iter()));
        assert_eq!((again.log_index, again.time_ms), (1, first.time_ms));
    }

    /// If the entry is not found, the caller learns that the batch was applied, but not its
    /// outcome.
    #[tokio::test]
    async fn an_outcome_missing_on_disk_stays_dropped() {
        let mut disk = OnDisk::new();
        disk.apply(&[encode_open_session("s", b"a nonce")]);
        for elsewhere in [0, 7] {
            let result = outcome_from_disk(&disk, elsewhere, &batch(0)).await;
            assert!(matches!(result, BatchResult::DuplicateDropped { .. }));
        }
    }
}
