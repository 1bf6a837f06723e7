//! Writing the record of an entry while the entry is applied.

use bytes::Bytes;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::changes::{Judged, put_change};
use super::cut::{copy_results, leave_names_out};
use super::{
    ACK_STALE, APPLIED, BACKUP_TIME, BATCH_REJECTED, DUPLICATE, DUPLICATE_DROPPED, EVICTED, FENCED,
    FORK, FORKED, GROUP, KEYS_FULL, LEVEL, NOT_HERE, PARTITIONS, PAYLOAD_MISMATCH, POOL,
    REVISION_MISMATCH, RecordHeader, SEQUENCE_GAP, SESSION_CONTENDED, SESSION_OPENED,
    SESSION_UNKNOWN, SESSIONS_FULL, VERSION_WITH_CHANGES,
};
use crate::codec::Put;
use crate::codec::runs::RunWriter;
use crate::groups::{GroupRefusal, Stale};
use crate::hunt::{JUST_PUT, Length, UnlockedNames};
use crate::limits::{RECORD_CHANGES_BYTES_MAX, RECORD_CLOCK_BYTES_MAX, RECORD_RESULTS_BYTES_MAX};
use crate::sessions::Opened;
use crate::{Digest, EventType, LogId, Refusal, RejectedEvent, SessionRefusal};

/// Gathers the decisions about an entry. One writer serves for all entries, so that its
/// buffers are reused.
#[derive(Debug, Default)]
pub(crate) struct RecordWriter {
    clock: Vec<u8>,
    clock_events: usize,
    /// The revisions of the entry's hunts before its commands.
    base_revisions: Vec<u64>,
    results: Vec<u8>,
    /// The last result, which came `repeated` times in a row.
    last: Vec<u8>,
    repeated: u64,
    current: Vec<u8>,
    /// Hashes of the batches applied, and of the changes of groups:
    /// part of the digest, not of the record.
    payloads: Vec<u8>,
    covered: Vec<u8>,
    changes: Vec<u8>,
    /// The most bytes of changes worth repeating; 0 once that is exceeded.
    changes_bytes_max: usize,
}

/// The most capacity that a buffer keeps between entries, in bytes.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

/// The record of an entry, and the digest that replicas compare.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) record: Bytes,
    pub(crate) digest: Digest,
    /// Whether some names of unlocked clues did not fit into the record. The digest still
    /// covers them.
    pub(crate) is_cut: bool,
}

impl RecordWriter {
    pub(crate) fn clear(&mut self) {
        // These buffers become large only when very many hunts are due to start or end in one
        // entry.
        self.clock.shrink_to(BUFFER_BYTES_KEPT);
        self.covered.shrink_to(BUFFER_BYTES_KEPT);
        self.clock.clear();
        self.clock_events = 0;
        self.base_revisions.clear();
        self.results.clear();
        self.repeated = 0;
        self.payloads.clear();
        self.changes.clear();
        self.changes_bytes_max = 0;
    }

    /// Makes the record repeat the changes of an entry of `entry_bytes`, if they are a small part.
    pub(crate) fn repeat_changes(&mut self, entry_bytes: usize) {
        self.changes_bytes_max = (entry_bytes / 2).min(RECORD_CHANGES_BYTES_MAX);
    }

    pub(crate) fn change(&mut self, hunt: &str, offset: u64, revision: u64, judged: Judged<'_>) {
        if self.changes_bytes_max == 0 {
            return;
        }
        put_change(&mut self.changes, hunt, offset, revision, judged);
        if self.changes.len() > self.changes_bytes_max {
            self.changes.clear();
            self.changes.shrink_to(RECORD_CHANGES_BYTES_MAX);
            self.changes_bytes_max = 0;
        }
    }

    /// Returns whether the entry can take another event of the clock.
    pub(crate) fn has_room_for_clock(&self) -> bool {
        self.clock.len() < RECORD_CLOCK_BYTES_MAX
    }

    pub(crate) fn clock_event(
        &mut self,
        hunt: &str,
        kind: EventType,
        revision: u64,
        effects: &[u8],
    ) {
        self.clock_events += 1;
        self.clock.put_str(hunt);
        self.clock.put_u8(kind.number());
        self.clock.put_varint(revision);
        self.clock.put_bytes(effects);
    }

    pub(crate) fn base_revision(&mut self, revision: u64) {
        self.base_revisions.push(revision);
    }

    pub(crate) fn applied(&mut self, runs: &mut RunWriter, payload_hash: u64) {
        self.current.put_u8(APPLIED);
        runs.put(&mut self.current);
        self.fold();
        self.payloads.put_raw(&payload_hash.to_le_bytes());
    }

    pub(crate) fn revision_mismatch(&mut self, expectation: u32, actual: u64) {
        self.current.put_u8(REVISION_MISMATCH);
        self.current.put_varint(expectation.into());
        self.current.put_varint(actual);
        self.fold();
    }

    pub(crate) fn batch_rejected(&mut self, event: RejectedEvent) {
        self.current.put_u8(BATCH_REJECTED);
        event.put(&mut self.current);
        self.fold();
    }

    pub(crate) fn not_here(&mut self, position: u32) {
        self.current.put_u8(NOT_HERE);
        self.current.put_varint(position.into());
        self.fold();
    }

    pub(crate) fn ack_stale(&mut self, position: u32, why: Stale) {
        self.current.put_u8(ACK_STALE);
        self.current.put_varint(position.into());
        self.current.put_varint(why.number().into());
        self.fold();
    }

    /// Records a command of a group. The digest also covers what it has `changed`.
    pub(crate) fn group(&mut self, result: Result<u64, GroupRefusal>, changed: &[u8]) {
        self.current.put_u8(GROUP);
        self.current
            .put_varint(result.map_or_else(|refusal| refusal as u64, |_| 0));
        self.current.put_varint(result.unwrap_or(0));
        self.fold();
        self.payloads.put_raw(&xxh3_64(changed).to_le_bytes());
    }

    /// Records a duplicate. `kept` indicates whether its original outcome is still stored.
    pub(crate) fn duplicate(&mut self, kept: bool) {
        let tag = if kept { DUPLICATE } else { DUPLICATE_DROPPED };
        self.current.put_u8(tag);
        self.fold();
    }

    pub(crate) fn refused(&mut self, refusal: &Refusal) {
        let out = &mut self.current;
        match refusal {
            Refusal::SequenceGap { expected, .. } => {
                out.put_u8(SEQUENCE_GAP);
                out.put_varint(*expected);
            }
            Refusal::PayloadMismatch { .. } | Refusal::KeyReused(_) | Refusal::KeyUsedUp => {
                out.put_u8(PAYLOAD_MISMATCH)
            }
            Refusal::KeysFull { .. } => out.put_u8(KEYS_FULL),
            Refusal::Fenced { epoch, .. } => {
                out.put_u8(FENCED);
                out.put_varint(*epoch);
            }
            Refusal::Forked(_) => out.put_u8(FORKED),
            Refusal::SessionUnknown => out.put_u8(SESSION_UNKNOWN),
            // Only a retry of a refused batch gets here. The original refusal is recorded by
            // `revision_mismatch`, `not_here` or `ack_stale`.
            Refusal::RevisionMismatch { .. }
            | Refusal::NotHere { .. }
            | Refusal::AckStale { .. } => out.put_u8(DUPLICATE),
        }
        self.fold();
    }

    pub(crate) fn opening(&mut self, opening: &Result<Opened, SessionRefusal>) {
        let out = &mut self.current;
        match opening {
            Ok(opened) => {
                out.put_u8(SESSION_OPENED);
                out.put_varint(opened.epoch);
                out.put_varint(opened.last_sequence);
                out.put_u8(opened.fresh.into());
            }
            Err(SessionRefusal::TableFull { .. } | SessionRefusal::LoadsFull { .. }) => {
                out.put_u8(SESSIONS_FULL)
            }
            Err(SessionRefusal::Forked(_)) => out.put_u8(FORKED),
            Err(SessionRefusal::OtherFingerprint) => out.put_u8(PAYLOAD_MISMATCH),
            Err(SessionRefusal::Contended) => out.put_u8(SESSION_CONTENDED),
            Err(
                SessionRefusal::Fenced { current, .. } | SessionRefusal::Superseded { current },
            ) => {
                out.put_u8(FENCED);
                out.put_varint(*current);
            }
        }
        self.fold();
    }

    /// Records a command that raises the level, after which `level` is in force.
    pub(crate) fn level(&mut self, level: u32) {
        self.current.put_u8(LEVEL);
        self.current.put_varint(level.into());
        self.fold();
    }

    /// Records a command that sets the number of partitions. `count` is the resulting number.
    pub(crate) fn partitions(&mut self, count: u32) {
        self.current.put_u8(PARTITIONS);
        self.current.put_varint(count.into());
        self.fold();
    }

    /// Records a fork. The digest also covers what it has `changed`.
    pub(crate) fn fork(&mut self, changed: &[u8]) {
        self.current.put_u8(FORK);
        self.fold();
        self.payloads.put_raw(&xxh3_64(changed).to_le_bytes());
    }

    /// Records a change of the pools. The digest also covers their `state` after it.
    pub(crate) fn pools(&mut self, changed: Result<(), crate::PoolRefusal>, state: &[u8]) {
        self.current.put_u8(POOL);
        self.current
            .put_varint(changed.err().map_or(0, |it| it as u64));
        self.fold();
        self.payloads.put_raw(&xxh3_64(state).to_le_bytes());
    }

    /// Records that `count` sessions were evicted.
    pub(crate) fn evicted(&mut self, count: u32) {
        self.current.put_u8(EVICTED);
        self.current.put_varint(count.into());
        self.fold();
    }

    pub(crate) fn backup_time(&mut self, is_forgotten: bool) {
        self.current.put_u8(BACKUP_TIME);
        self.current.put_varint(is_forgotten.into());
        self.fold();
    }

    /// Ends the current result. If it equals the one before, it is only counted, not
    /// written again.
    fn fold(&mut self) {
        if self.repeated == 0 || self.current != self.last {
            self.flush();
            std::mem::swap(&mut self.last, &mut self.current);
        }
        self.current.clear();
        self.repeated += 1;
    }

    fn flush(&mut self) {
        if self.repeated > 0 {
            self.results.put_raw(&self.last);
            self.results.put_varint(self.repeated);
            self.repeated = 0;
        }
    }

    /// Completes the record, and the digest after the entry. The digest also covers
    /// `covered_level`, if it is given.
    pub(crate) fn finish(
        &mut self,
        header: RecordHeader,
        log_id: LogId,
        previous: Digest,
        covered_level: Option<u32>,
        names: &UnlockedNames,
    ) -> Finished {
        self.flush();
        let is_cut = names.are_left_out() && !self.put_names_back(names);
        let covered = &mut self.covered;
        covered.clear();
        covered.resize(Digest::HEAD_BYTES, 0);
        header.put(covered);
        covered.put_len(self.clock_events);
        covered.put_raw(&self.clock);
        planted!(hash_map_iterated(&mut self.base_revisions));
        covered.put_len(self.base_revisions.len());
        for &revision in &self.base_revisions {
            covered.put_varint(revision);
        }
        let results_at = covered.len();
        covered.put_raw(&self.results);
        let end = covered.len();
        covered.put_raw(&self.payloads);
        if let Some(level) = covered_level {
            covered.put_varint(level.into());
        }
        previous.put_head(log_id, covered);
        let digest = if is_cut {
            // The digest covers all names. They may not fit into memory at once, so they
            // are hashed piece by piece.
            let mut hasher = Xxh3::new();
            hasher.put_raw(&covered[..results_at]);
            put_results_whole(&self.results, names, &mut hasher);
            hasher.put_raw(&covered[end..]);
            Digest(hasher.digest128().to_le_bytes())
        } else {
            Digest::of(covered)
        };
        let mut record = Vec::with_capacity(self.changes.len() + end);
        if !self.changes.is_empty() {
            record.put_u8(VERSION_WITH_CHANGES);
            record.put_bytes(&self.changes);
            record.put_raw(&xxh3_64(&self.changes).to_le_bytes());
        }
        record.put_raw(&covered[Digest::HEAD_BYTES..end]);
        record.put_raw(&digest.0);
        if is_cut {
            // Remove the `FurtherUnlocked` placeholders. A record may hold that effect only
            // from feature level 3 on, and this entry was applied at an earlier level.
            record = leave_names_out(&record).expect(JUST_PUT);
        }
        Finished {
            record: record.into(),
            digest,
            is_cut,
        }
    }

    /// Restores the omitted clue names in the results, unless that would make the results too
    /// large for a record. Returns whether the names fit.
    fn put_names_back(&mut self, names: &UnlockedNames) -> bool {
        let mut length = Length(0);
        put_results_whole(&self.results, names, &mut length);
        let has_room = length.0 <= RECORD_RESULTS_BYTES_MAX;
        if has_room {
            let mut whole = Vec::with_capacity(length.0);
            put_results_whole(&self.results, names, &mut whole);
            self.results = whole;
        }
        has_room
    }
}

/// Copies results that the machine has just encoded, and restores the omitted clue names in the
/// copy.
fn put_results_whole<P: Put>(results: &[u8], names: &UnlockedNames, out: &mut P) {
    let put_effects = |effects: &[u8], out: &mut P| {
        names.put_whole(effects, out);
        Ok(())
    };
    copy_results(results, &put_effects, out).expect(JUST_PUT);
}
