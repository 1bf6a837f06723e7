//! Sessions: the batches of each producer, and their results.
//!
//! A session remembers its last applied sequence. A batch at or below that sequence is a
//! duplicate, the next sequence is applied, and a higher one is refused as a gap. So a retry is
//! recognised however late it comes. Once a session is forgotten, its batches are refused,
//! never applied as if they were new (I3).
//!
//! A *load* is a session that was opened with a fingerprint, as for a file. It is never forgotten, so a
//! repeated load finds its progress however late it comes. It also counts its rejected events.
//!
//! A session takes about 200 bytes besides its name (see the test `a_session_is_small`; the
//! example `session_weight` measures it with allocator overhead). All results, except the last
//! one of each session, share one memory budget.

mod idempotency;
mod opening;
mod reachable;
mod recency;
mod results;

pub(crate) use idempotency::{Key, KeyIndex, KeyTable, Keys, UsedKey, reserve_for};
pub use idempotency::{KeyWindow, key_session};
pub(crate) use opening::{Opened, Opening};
pub(crate) use results::{Queued, RESULT_BYTES, ResultQueue, StoredResult};

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, Vector};

use crate::codec::batch::BatchRef;
use crate::names::Names;
use crate::outcome::StoredOutcome;
use crate::{Limits, Refusal};
use recency::Recency;

/// The public state of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionInfo<'a> {
    pub name: &'a str,
    pub epoch: u64,
    /// The last sequence applied, 0 when none.
    pub last_sequence: u64,
    /// The log time since the session's last use, in milliseconds. Each interval between two
    /// entries adds at most [`Limits::idle_step_ms_max`].
    pub idle_ms: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Session {
    pub(crate) name: Arc<str>,
    /// The 128-bit XXH3 hash of the nonce that opened the epoch.
    pub(crate) nonce: [u8; 16],
    /// The token of the entry that last opened the session.
    pub(crate) epoch: u64,
    pub(crate) last_sequence: u64,
    /// The idle clock at the last use.
    pub(crate) used_ms: u64,
    /// The value of the counter `Sessions::uses` when this session was last used. Sorting by it
    /// gives the LRU order.
    pub(crate) used: u64,
    /// The result of the last sequence; `StoredOutcome::Dropped` before the first.
    pub(crate) last: StoredResult,
    /// The number of the session's latest result in the [`ResultQueue`]; 0 if it has no result
    /// yet.
    pub(crate) newest: u64,
    /// Whether the session had no applied batch when this epoch began.
    pub(crate) fresh: bool,
    pub(crate) kind: SessionKind,
    /// For a [`SessionKind::Load`], the number of events that were not accepted.
    pub(crate) rejected: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionKind {
    Expiring,
    Load,
    /// A load that has applied batches before feature level 14, so that its count is unknown.
    UncountedLoad,
}

impl Session {
    pub(crate) fn is_load(&self) -> bool {
        self.kind != SessionKind::Expiring
    }
}

/// The replicated part of the table of sessions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions {
    by_name: OrdMap<Arc<str>, u32>,
    slots: Vector<Option<Session>>,
    results: ResultQueue,
    /// The idle clock: it grows with log time, but by a limited step per entry.
    idle_clock_ms: u64,
    uses: u64,
    /// The number of sessions that are loads.
    loads: u32,
    /// The hashes of the nonces that later openings have replaced, oldest first.
    pub(crate) superseded: Vector<u64>,
}

/// The indexes of sessions. They can be rebuilt from the sessions, so views and snapshots
/// do not contain them.
#[derive(Debug, Default)]
pub(crate) struct SessionIndex {
    names: Names,
    /// The sessions that can expire.
    recency: Recency,
    superseded: BTreeSet<u64>,
    /// `None` below feature level 12.
    earlier_results: Option<reachable::EarlierResults>,
    /// The index of each [`KeyWindow`].
    pub(crate) keys: [KeyIndex; 2],
}

/// The sessions, together with the indexes and limits needed to modify them.
#[derive(Debug)]
pub(crate) struct SessionTable<'m> {
    pub(crate) sessions: &'m mut Sessions,
    pub(crate) index: &'m mut SessionIndex,
    pub(crate) limits: &'m Limits,
}

const LISTED: &str = "every listed slot has a session";

/// The place for the result of an admitted batch.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Place {
    Session { slot: u32 },
    Key(Key),
}

/// The decision whether a batch may be applied.
pub(crate) enum Admission {
    Apply(Place),
    Duplicate(StoredResult),
    /// A duplicate whose outcome was dropped. Holds the log index at which the batch was
    /// applied, if known.
    DuplicateDropped(Option<u64>),
    Refused(Refusal),
}

impl Sessions {
    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn loads(&self) -> u32 {
        self.loads
    }

    pub(crate) fn get(&self, name: &str) -> Option<SessionInfo<'_>> {
        let slot = *self.by_name.get(name)?;
        Some(self.info(self.session(slot)))
    }

    pub(crate) fn after(&self, name: Option<&str>) -> impl Iterator<Item = SessionInfo<'_>> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_name
            .range::<_, str>((from, Bound::Unbounded))
            .map(|(_, slot)| self.info(self.session(*slot)))
    }

    fn info<'a>(&self, session: &'a Session) -> SessionInfo<'a> {
        SessionInfo {
            name: &session.name,
            epoch: session.epoch,
            last_sequence: session.last_sequence,
            idle_ms: self.idle_clock_ms - session.used_ms,
        }
    }

    fn session(&self, slot: u32) -> &Session {
        self.slots[slot as usize].as_ref().expect(LISTED)
    }

    fn name(&self, slot: u32) -> &str {
        &self.session(slot).name
    }

    fn session_mut(&mut self, slot: u32) -> &mut Session {
        self.slots[slot as usize].as_mut().expect(LISTED)
    }

    /// Returns the sessions ordered by name, for snapshots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Session> {
        self.by_name.values().map(|slot| self.session(*slot))
    }

    pub(crate) fn results(&self) -> &ResultQueue {
        &self.results
    }

    pub(crate) fn idle_clock_ms(&self) -> u64 {
        self.idle_clock_ms
    }

    /// Returns the least recently used session, if it has been idle for at least `idle_ms`.
    pub(crate) fn oldest_idle_for(&self, index: &SessionIndex, idle_ms: u64) -> Option<u32> {
        let oldest = index.recency.oldest()?;
        let used_ms = self.session(oldest).used_ms;
        (self.idle_clock_ms - used_ms >= idle_ms).then_some(oldest)
    }

    pub(crate) fn uses(&self) -> u64 {
        self.uses
    }

    /// Restores the table from the parts of a snapshot. The sessions are ordered by name.
    ///
    /// # Panics
    /// With 2^32 sessions or more, which no limit allows.
    pub(crate) fn restore(
        sessions: Vec<Session>,
        mut results: ResultQueue,
        idle_clock_ms: u64,
        uses: u64,
        superseded: Vector<u64>,
        keys: [KeyIndex; 2],
    ) -> (Self, SessionIndex) {
        let count = u32::try_from(sessions.len()).expect("fewer than 2^32 sessions");
        let slots = 0..count;
        let mut order: Vec<u32> = slots.clone().collect();
        order.sort_unstable_by_key(|&slot| sessions[slot as usize].used);
        let mut recency = Recency::of(&order);
        let mut loads = 0;
        for (slot, session) in slots.clone().zip(&sessions) {
            if session.is_load() {
                recency.exempt(slot);
                loads += 1;
            }
            if let Some(newest) = results.get_mut(session.newest) {
                newest.slot = slot;
            }
        }
        let names = sessions.iter().map(|session| Arc::clone(&session.name));
        let restored = Self {
            by_name: names.zip(slots).collect(),
            slots: sessions.into_iter().map(Some).collect(),
            results,
            idle_clock_ms,
            uses,
            loads,
            superseded,
        };
        let index = SessionIndex {
            names: Names::of(count, |slot| restored.name(slot)),
            recency,
            superseded: restored.superseded.iter().copied().collect(),
            earlier_results: None,
            keys,
        };
        (restored, index)
    }
}

impl SessionTable<'_> {
    fn find(&self, name: &str) -> Option<u32> {
        let slot = self.index.names.find(name, |slot| self.sessions.name(slot));
        debug_assert_eq!(slot, self.sessions.by_name.get(name).copied());
        slot
    }

    /// Advances the idle clock after `elapsed_ms` of log time, and forgets sessions that
    /// have been idle too long.
    pub(crate) fn elapse(&mut self, elapsed_ms: u64) {
        let step_ms = elapsed_ms.min(self.limits.idle_step_ms_max);
        let clock_ms = &mut self.sessions.idle_clock_ms;
        *clock_ms = clock_ms.saturating_add(step_ms);
        planted!(expiry_by_wall_clock(clock_ms));
        self.forget_idle_for(self.limits.session_idle_ms);
    }

    /// Forgets the oldest evictable sessions, and returns their number.
    pub(crate) fn evict(&mut self) -> u32 {
        self.forget_idle_for(self.limits.evictable_idle_ms)
    }

    /// Forgets as many sessions as one entry may, of those that have been idle for `idle_ms`.
    fn forget_idle_for(&mut self, idle_ms: u64) -> u32 {
        let mut count = 0;
        while count < self.limits.forgotten_per_entry_max
            && let Some(oldest) = self.oldest_idle_for(idle_ms)
        {
            self.forget(oldest);
            count += 1;
        }
        count
    }

    fn oldest_idle_for(&self, idle_ms: u64) -> Option<u32> {
        self.sessions.oldest_idle_for(self.index, idle_ms)
    }

    fn forget(&mut self, slot: u32) {
        let session = self.sessions.slots[slot as usize].take().expect(LISTED);
        self.sessions.by_name.remove(&session.name);
        self.index.names.remove(&*session.name, slot);
        self.index.recency.remove(slot);
        self.note_forgotten(slot, session.newest);
    }

    /// Marks the session as used now.
    fn touch(&mut self, slot: u32) -> &Session {
        let (used_ms, used) = (self.sessions.idle_clock_ms, self.sessions.uses);
        self.sessions.uses += 1;
        let session = self.sessions.session_mut(slot);
        session.used_ms = used_ms;
        session.used = used;
        if !session.is_load() {
            self.index.recency.touch(slot);
        }
        session
    }

    /// Decides whether a batch may be applied. The session is marked as used only if the batch
    /// has the current epoch.
    pub(crate) fn admit(&mut self, batch: &BatchRef<'_>, payload_hash: u64) -> Admission {
        let Some(slot) = self.find(batch.session) else {
            return Admission::Refused(Refusal::SessionUnknown);
        };
        let (mut epoch, mut sequence) = (batch.epoch, batch.sequence);
        let current = self.sessions.session(slot).epoch;
        planted!(fenced_epoch_accepted(&mut epoch, current));
        if epoch < current {
            return Admission::Refused(Refusal::Fenced {
                epoch: current,
                actual: epoch,
            });
        }
        if epoch > current {
            // The epoch was issued by another cluster, or this cluster was restored from a
            // backup older than the epoch.
            return Admission::Refused(Refusal::SessionUnknown);
        }
        let next = self.touch(slot).last_sequence + 1;
        planted!(no_dedup(&mut sequence, next));
        if sequence == next {
            return Admission::Apply(Place::Session { slot });
        }
        if sequence > next || sequence == 0 {
            return Admission::Refused(Refusal::SequenceGap {
                expected: next,
                actual: sequence,
            });
        }
        match self.past_result(slot, sequence) {
            Some(result) if result.payload_hash == payload_hash => result.repeated(),
            Some(_) => Admission::Refused(Refusal::PayloadMismatch { sequence }),
            None => Admission::DuplicateDropped(None),
        }
    }

    fn past_result(&self, slot: u32, sequence: u64) -> Option<&StoredResult> {
        let session = self.sessions.session(slot);
        let back = session.last_sequence - sequence;
        if back == 0 {
            return Some(&session.last);
        }
        if back >= u64::from(self.limits.results_per_session) {
            return None;
        }
        let results = &self.sessions.results;
        let mut queued = results.get(session.newest)?;
        for _ in 0..back {
            queued = results.get(queued.previous)?;
        }
        Some(&queued.result)
    }

    /// Stores the result of an admitted batch, of which `rejected` events were not accepted.
    pub(crate) fn applied(&mut self, slot: u32, result: StoredResult, rejected: u32) {
        let newest = self.sessions.results.next_number();
        let session = self.sessions.session_mut(slot);
        let previous = std::mem::replace(&mut session.newest, newest);
        session.last_sequence += 1;
        session.last = result.clone();
        if session.kind == SessionKind::Load && !planted!(LoadForgetsRejections) {
            session.rejected = session.rejected.saturating_add(rejected);
        }
        self.sessions.results.push(Queued {
            result,
            previous,
            slot,
        });
        self.note_superseded(slot, previous);
        self.drop_results_beyond(self.limits.result_budget_bytes);
    }

    /// Drops the oldest results until the others take no more than `budget_bytes`.
    pub(crate) fn drop_results_beyond(&mut self, budget_bytes: u64) {
        while let Some((number, dropped)) = self.sessions.results.pop_beyond(budget_bytes) {
            self.note_evicted(dropped.slot);
            if dropped.result.kept.encoded_len() <= self.limits.last_result_bytes_max {
                continue;
            }
            // A session has its own copy of its last result. Only a small copy may outlive the
            // one in the queue. This result is large, so drop the outcomes from the session's
            // copy too. They can still be read from the log.
            if let Some(Some(session)) = self.sessions.slots.get_mut(dropped.slot as usize)
                && session.newest == number
            {
                session.last.kept = StoredOutcome::Dropped;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I11: a session takes at most 200 bytes besides its name. An item of `by_name` takes 24
    /// bytes, in tree nodes that are about two thirds full. The name's reference counts take 16
    /// bytes, and the links in `Recency` take 8. An item of `Names` takes 5 bytes, in hash
    /// tables that are at least 7/16 full.
    #[test]
    fn a_session_is_small() {
        let index = 24 * 3 / 2;
        let hashed = (5 * 16_usize).div_ceil(7);
        let bytes = size_of::<Option<Session>>() + index + hashed + 16 + 8;
        assert!(bytes <= 200, "{bytes}");
    }
}
