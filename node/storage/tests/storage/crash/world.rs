//! A storage on a simulated disk, the operations submitted to it, and the check of its
//! state after a crash.

use crate::model::{Model, Op};
use crate::samples::{BLOCKS, entry, identify};
use bytes::Bytes;
use huntlog_ids::{NodeId, PartitionId};
use huntlog_storage::{
    Crash, IndexReport, LogEntry, LogId, OpenReport, Options, PartitionLog, SimFiles, SimIndex,
    Storage, Vote,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const PARTITIONS: u32 = 3;

/// The SplitMix64 generator.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % n
    }

    pub(crate) fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Faults {
    pub ignore_syncs: bool,
    /// If set, this kind of crash is the only fault, and syncs never fail. `None` allows every
    /// fault.
    pub only: Option<Crash>,
}

/// The test's knowledge of one partition.
#[derive(Default)]
struct Side {
    /// The model with every submitted operation applied.
    model: Model,
    term: u64,
    /// Ids of all entries that a quorum ever committed; no leader truncates them.
    committed: BTreeMap<u64, LogId>,
    /// Last entry of the newest finished snapshot.
    snapshot: Option<LogId>,
    /// Entries that had records when that snapshot was finished.
    recorded: BTreeSet<u64>,
}

pub(crate) struct World {
    seed: u64,
    random: Random,
    faults: Faults,
    files: SimFiles,
    index: SimIndex,
    sides: Vec<Side>,
    /// The models as of the last check; `journal` has the operations submitted since.
    base: Vec<Model>,
    journal: Vec<(u32, Op)>,
    acknowledged: Arc<AtomicUsize>,
    index_lost: bool,
    pub crash_points: u64,
    trace: u64,
}

impl World {
    pub(crate) fn new(seed: u64, faults: Faults) -> Self {
        let files = SimFiles::new(seed);
        files.ignore_syncs(faults.ignore_syncs);
        files.take_direct_writes(has_direct_writes(seed));
        Self {
            seed,
            random: Random(seed),
            faults,
            files,
            index: SimIndex::new(),
            sides: (0..PARTITIONS).map(|_| Side::default()).collect(),
            base: vec![Model::default(); PARTITIONS as usize],
            journal: Vec::new(),
            acknowledged: Arc::default(),
            index_lost: false,
            crash_points: 0,
            trace: 0,
        }
    }

    /// A digest of everything that happened.
    pub(crate) fn trace(&self) -> (u64, u64, u64) {
        (self.trace, self.files.operations(), self.crash_points)
    }

    fn note(&mut self, number: u64) {
        self.trace = (self.trace ^ number).wrapping_mul(0x0000_0100_0000_01b3);
    }

    fn options(&mut self) -> Options {
        let sizes = match has_direct_writes(self.seed) {
            true => [4096, 50_000, 200_000],
            false => [1500, 4096, 20_000],
        };
        let segment_bytes = sizes[self.random.below(3) as usize];
        Options {
            segment_bytes,
            tail_bytes: 4000,
            data_version_max: BLOCKS,
            reserve_bytes: if self.random.one_in(2) { 0 } else { 3000 },
            ..Options::default()
        }
    }

    /// Opens the storage, checks its state after the last crash, submits operations, and
    /// crashes.
    pub(crate) fn round(&mut self) -> Result<(), String> {
        let storage = self.open_with_crashes()?;
        self.check(&storage)?;
        let crash = match self.faults.only {
            Some(crash) => crash,
            None if self.random.one_in(3) => Crash::Process,
            None => Crash::Power,
        };
        if !self.files.crashed() {
            let after = 1 + self.random.below(60);
            self.files.crash_after(after);
            if self.faults.only.is_none() && self.random.one_in(6) {
                let after = self.random.below(10);
                self.files.fail_sync_after(after);
            }
        }
        for _ in 0..self.random.below(60) {
            self.act(&storage);
            if storage.fatal().is_some() {
                break;
            }
        }
        self.crash(storage, crash);
        Ok(())
    }

    fn crash(&mut self, storage: Storage, crash: Crash) {
        // The machine crashes first, so that closing the storage changes nothing.
        self.files.crash_after(0);
        let kept = self.random.below(self.index.unsynced_batches() as u64 + 1) as usize;
        drop(storage);
        self.down(crash, kept);
    }

    fn down(&mut self, crash: Crash, kept: usize) {
        self.files.restart(crash);
        self.index.crash(kept);
        self.crash_points += 1;
        self.note(kept as u64);
        if self.random.one_in(40) {
            self.index.clear();
            self.index_lost = true;
        }
    }

    /// Opens the storage. At times the machine crashes during this, up to three times in a
    /// row.
    fn open_with_crashes(&mut self) -> Result<Storage, String> {
        for _ in 0..3 {
            if !self.random.one_in(4) {
                break;
            }
            let after = 1 + self.random.below(25);
            self.files.crash_after(after);
            let options = self.options();
            match Storage::open_simulated(&self.files, &self.index, options) {
                Ok((storage, report)) => return self.opened(storage, &report),
                Err(error) if !self.files.crashed() => {
                    return Err(format!("opening failed: {error}"));
                }
                Err(_) => {
                    let crash = self
                        .faults
                        .only
                        .unwrap_or([Crash::Power, Crash::Process][self.random.below(2) as usize]);
                    let kept = self.random.below(self.index.unsynced_batches() as u64 + 1) as usize;
                    self.down(crash, kept);
                }
            }
        }
        let options = self.options();
        match Storage::open_simulated(&self.files, &self.index, options) {
            Ok((storage, report)) => self.opened(storage, &report),
            Err(error) => Err(format!("opening failed: {error}")),
        }
    }

    fn opened(&self, storage: Storage, report: &OpenReport) -> Result<Storage, String> {
        match &report.index {
            IndexReport::Rebuilt { reason, .. } if reason != "it was empty" => {
                Err(format!("a sound index was built anew: {reason}"))
            }
            _ => {
                identify(&storage);
                Ok(storage)
            }
        }
    }

    /// Checks that the storage's state is the result of some prefix of the operations. The
    /// prefix must include every acknowledged operation.
    fn check(&mut self, storage: &Storage) -> Result<(), String> {
        let acknowledged = self.acknowledged.load(Ordering::SeqCst);
        let mut models = self.base.clone();
        let mut differences = String::new();
        let mut found = None;
        for prefix in 0..=self.journal.len() {
            if prefix > 0 {
                let (partition, op) = &self.journal[prefix - 1];
                models[*partition as usize].apply(op);
            }
            if prefix < acknowledged {
                continue;
            }
            let difference = (0..PARTITIONS).find_map(|id| {
                models[id as usize]
                    .compare(&storage.partition(PartitionId(id)))
                    .err()
                    .map(|what| (id, what))
            });
            match difference {
                None => {
                    found = Some(prefix);
                    break;
                }
                Some((id, what)) if prefix == acknowledged || prefix == self.journal.len() => {
                    differences += &format!("\nafter {prefix} operations: partition {id}: {what}");
                }
                Some(_) => {}
            }
        }
        if self.files.crashed() {
            // The machine crashed during the check, so there is no verdict.
            return Ok(());
        }
        let Some(prefix) = found else {
            return Err(format!(
                "seed {}: no prefix of at least {acknowledged} of {} operations fits{differences}",
                self.seed,
                self.journal.len()
            ));
        };
        self.note(prefix as u64);
        self.journal.clear();
        self.acknowledged = Arc::default();
        for (side, model) in self.sides.iter_mut().zip(&models) {
            side.model = model.clone();
        }
        self.base = models;
        for id in 0..PARTITIONS {
            self.check_derived(storage, id)?;
        }
        self.index_lost = false;
        Ok(())
    }

    /// Checks the committed id, the records and the snapshots of one partition.
    fn check_derived(&mut self, storage: &Storage, id: u32) -> Result<(), String> {
        let log = storage.partition(PartitionId(id));
        let side = &mut self.sides[id as usize];
        // The storage's committed id must be in `side.committed`, which has every entry that
        // was ever committed, even if this node lost it.
        if let Some(committed) = log.committed()
            && side.committed.get(&committed.index) != Some(&committed)
        {
            return Err(format!(
                "partition {id}: {committed} is called committed and never was"
            ));
        }
        let missing = log.missing_records(0..side.model.next_index());
        if self.index_lost {
            side.recorded.clear();
        }
        for index in log.history().into_iter().flatten() {
            if side.recorded.contains(&index) && missing.iter().any(|range| range.contains(&index))
            {
                return Err(format!(
                    "partition {id}: the record of {index} is gone, though a snapshot beyond it was finished"
                ));
            }
            let expected = (!missing.iter().any(|range| range.contains(&index)))
                .then(|| record(PartitionId(id), index));
            let found = log
                .record(index)
                .map_err(|error| format!("partition {id}: record {index}: {error}"))?;
            if found != expected {
                return Err(format!(
                    "partition {id}: record {index}: expected {expected:?}, found {found:?}"
                ));
            }
        }
        let snapshots = storage.snapshots();
        let newest = snapshots.newest(PartitionId(id));
        let newest_id = newest.as_ref().map(|info| info.log_id);
        if newest_id.map(|id| id.index) < side.snapshot.map(|id| id.index) {
            return Err(format!(
                "partition {id}: snapshot {:?} is gone, newest is {newest_id:?}",
                side.snapshot
            ));
        }
        if let Some(info) = newest {
            let mut reader = snapshots.open(&info).map_err(|error| error.to_string())?;
            let mut state = Vec::new();
            reader
                .read_to_end(&mut state)
                .map_err(|error| error.to_string())?;
            if state != snapshot_state(info.log_id) {
                return Err(format!(
                    "partition {id}: the snapshot at {} holds something else",
                    info.log_id
                ));
            }
            if log.last().map(|last| last.index) < Some(info.log_id.index) {
                return Err(format!(
                    "partition {id}: the snapshot at {} is ahead of the log",
                    info.log_id
                ));
            }
            side.snapshot = Some(info.log_id);
        }
        Ok(())
    }

    fn act(&mut self, storage: &Storage) {
        // Most worlds convert their index at some time. A crash can make this fail.
        if self.random.one_in(200) {
            drop(storage.raise_data_version(BLOCKS, "0.12.0"));
        }
        let id = self.random.below(u64::from(PARTITIONS)) as u32;
        let log = storage.partition(PartitionId(id));
        match self.random.below(24) {
            0..=8 => self.append(id, &log),
            9..=10 => self.vote(id, &log),
            11 => self.truncate(id, &log),
            12 => self.purge(id, &log),
            13 if self.random.one_in(2) => self.release(id, &log),
            14..=15 => self.commit(id, &log),
            16 => self.put_records(id, &log),
            17 if self.random.one_in(3) => self.snapshot(id, storage),
            _ => {
                storage.step();
            }
        }
    }

    fn submit(&mut self, id: u32, op: Op) -> huntlog_storage::Done {
        self.sides[id as usize].model.apply(&op);
        let before = self.journal.len();
        match op {
            // Any prefix of an unacknowledged append may survive, so each entry counts as a
            // separate operation.
            Op::Append(entries) => self.journal.extend(
                entries
                    .into_iter()
                    .map(|entry| (id, Op::Append(vec![entry]))),
            ),
            op => self.journal.push((id, op)),
        }
        let number = self.journal.len();
        let acknowledged = self.acknowledged.clone();
        Box::new(move |result| {
            if result.is_ok() {
                let acknowledged_before = acknowledged.swap(number, Ordering::SeqCst);
                assert_eq!(acknowledged_before, before, "acknowledged out of order");
            }
        })
    }

    fn append(&mut self, id: u32, log: &PartitionLog) {
        let first = self.sides[id as usize].model.next_index();
        if self.random.one_in(12) {
            self.sides[id as usize].term += 1;
        }
        let count = 1 + self.random.below(5);
        let side = &self.sides[id as usize];
        // Committed entries that were lost here come back from the leader unchanged.
        let term_at = |index: u64| side.committed.get(&index).map_or(side.term, |id| id.term);
        let sized = |index: u64| {
            let number = (term_at(index) * 7 + index * 131) as usize;
            // With what else is in their batch, these are on both sides of the size of a direct write.
            let is_large = has_direct_writes(self.seed) && number.is_multiple_of(11);
            let length = number % 700 + if is_large { 32_000 } else { 0 };
            entry(term_at(index), index, length)
        };
        let entries: Vec<LogEntry> = (first..first + count).map(sized).collect();
        let done = self.submit(id, Op::Append(entries.clone()));
        log.append(entries, done);
    }

    fn vote(&mut self, id: u32, log: &PartitionLog) {
        let side = &mut self.sides[id as usize];
        side.term += 1;
        let vote = Vote {
            term: side.term,
            node_id: NodeId(1 + self.random.below(3)),
            committed: self.random.one_in(2),
        };
        let done = self.submit(id, Op::Vote(vote));
        log.save_vote(vote, done);
    }

    /// Truncates the log somewhere between the last committed entry and the end.
    fn truncate(&mut self, id: u32, log: &PartitionLog) {
        let side = &mut self.sides[id as usize];
        let lowest = side
            .committed
            .last_key_value()
            .map_or(0, |(index, _)| index + 1)
            .max(side.model.live_start());
        if lowest >= side.model.next_index() {
            return;
        }
        let end = lowest + self.random.below(side.model.next_index() - lowest);
        let after = match end.checked_sub(1) {
            Some(index) => match side
                .model
                .entries
                .get(&index)
                .map(|entry| entry.id)
                .or(side.model.purged)
            {
                Some(after) => Some(after),
                None => return,
            },
            None => None,
        };
        side.term += 1;
        let done = self.submit(id, Op::Truncate(after));
        log.truncate_after(after, done);
    }

    fn purge(&mut self, id: u32, log: &PartitionLog) {
        let side = &mut self.sides[id as usize];
        let committed = side
            .committed
            .last_key_value()
            .map(|(index, id)| (*index, *id));
        let local = committed.filter(|(index, _)| *index < side.model.next_index());
        let committed_end = local.map_or(0, |(index, _)| index + 1);
        let upto = if self.random.one_in(8) {
            // A snapshot from another node replaces the log.
            side.term += 1;
            let index = side
                .model
                .next_index()
                .max(committed.map_or(0, |(index, _)| index + 1))
                + self.random.below(20);
            let upto = crate::samples::id(side.term, index);
            side.committed.insert(index, upto);
            upto
        } else {
            let Some((committed, _)) = local else { return };
            let start = side.model.live_start();
            if committed < start {
                return;
            }
            let index = start + self.random.below(committed - start + 1);
            match side.model.entries.get(&index) {
                Some(entry) => entry.id,
                None => return,
            }
        };
        let known_end = log_committed_end(side, committed_end);
        let done = self.submit(
            id,
            Op::Purge {
                upto,
                committed_end: known_end,
            },
        );
        // Save the committed id first: the purge uses it to decide which entries stay as
        // history.
        log.save_committed(
            known_end
                .checked_sub(1)
                .and_then(|index| self.sides[id as usize].committed.get(&index).copied()),
        );
        log.purge(upto, done);
    }

    fn release(&mut self, id: u32, log: &PartitionLog) {
        let start = self.sides[id as usize].model.live_start();
        let first_kept = self.random.below(start + 5);
        let done = self.submit(id, Op::Release(first_kept));
        log.release_history(first_kept, done);
    }

    /// Commits the log through some live entry, which this node may not have synced yet.
    fn commit(&mut self, id: u32, log: &PartitionLog) {
        let side = &mut self.sides[id as usize];
        let from = side
            .committed
            .last_key_value()
            .map_or(0, |(index, _)| index + 1)
            .max(side.model.live_start());
        let end = side.model.next_index();
        if from >= end {
            return;
        }
        let upto = from + self.random.below(end - from);
        for index in side.model.live_start()..=upto {
            if let Some(entry) = side.model.entries.get(&index) {
                side.committed.insert(index, entry.id);
            }
        }
        log.save_committed(side.committed.get(&upto).copied());
    }

    fn put_records(&mut self, id: u32, log: &PartitionLog) {
        let side = &self.sides[id as usize];
        let missing = log.missing_records(side.model.live_start()..side.model.next_index());
        let Some(range) = missing.first() else { return };
        // Only committed entries are applied and have records.
        let end = range.end.min(
            side.committed
                .last_key_value()
                .map_or(0, |(index, _)| index + 1),
        );
        if end <= range.start {
            return;
        }
        let count = (end - range.start).min(6);
        let records = (range.start..range.start + count)
            .map(|index| (index, record(PartitionId(id), index)))
            .collect();
        drop(log.put_records(records));
    }

    fn snapshot(&mut self, id: u32, storage: &Storage) {
        let side = &self.sides[id as usize];
        let Some((_, entry)) = side.model.entries.last_key_value() else {
            return;
        };
        let log_id = entry.id;
        if Some(log_id) != side.model.last
            || side
                .snapshot
                .is_some_and(|newest| newest.index >= log_id.index)
        {
            return;
        }
        // A snapshot contains only committed entries.
        let entries = side.model.entries.range(side.model.live_start()..);
        let ids: Vec<LogId> = entries.map(|(_, entry)| entry.id).collect();
        let side = &mut self.sides[id as usize];
        side.committed
            .extend(ids.into_iter().map(|id| (id.index, id)));
        let snapshots = storage.snapshots();
        let written = snapshots
            .create(PartitionId(id), log_id, Bytes::from_static(b"meta"))
            .and_then(|mut writer| {
                drop(writer.write_all(&snapshot_state(log_id)));
                writer.finish()
            });
        if let Ok(info) = written {
            assert_eq!(info.log_id, log_id);
            side.snapshot = Some(log_id);
            let log = storage.partition(PartitionId(id));
            let missing: BTreeSet<u64> = log
                .missing_records(0..log_id.index + 1)
                .into_iter()
                .flatten()
                .collect();
            let kept = log.history().into_iter().flatten();
            side.recorded = kept
                .filter(|index| *index <= log_id.index && !missing.contains(index))
                .collect();
        }
    }
}

fn has_direct_writes(seed: u64) -> bool {
    seed.is_multiple_of(3)
}

/// Returns the `committed_end` for a purge: `local_end` if this node's entry at `local_end - 1`
/// is committed, otherwise 0.
fn log_committed_end(side: &Side, local_end: u64) -> u64 {
    match local_end
        .checked_sub(1)
        .and_then(|index| side.model.entries.get(&index))
    {
        Some(entry) if side.committed.get(&entry.id.index) == Some(&entry.id) => local_end,
        _ => 0,
    }
}

fn record(partition: PartitionId, index: u64) -> Bytes {
    Bytes::from(vec![
        (index % 250) as u8 + partition.0 as u8;
        (index % 40) as usize
    ])
}

fn snapshot_state(id: LogId) -> Vec<u8> {
    format!("state at {id} ").repeat(40).into_bytes()
}
