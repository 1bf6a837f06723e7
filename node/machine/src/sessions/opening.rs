//! Opening a session, which fences its earlier epochs (I4).
//!
//! The nonce tells a retry from a new opening. Suppose that one producer opens a session with the nonce
//! `a`, and its successor with `b`. A copy of the first request can still be in the network. It looks
//! like a third producer, and would fence the successor. So the table remembers that `a` is superseded.

use std::sync::Arc;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128};

use super::{Session, SessionKind, SessionTable, StoredResult};
use crate::SessionRefusal;
use crate::level::{LEVEL_LOADS, LEVEL_SUPERSEDED_NONCES};
use crate::limits::SUPERSEDED_NONCES_MAX;
use crate::outcome::StoredOutcome;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Opening<'a> {
    pub(crate) name: &'a str,
    pub(crate) nonce: &'a [u8],
    /// The epoch to continue from; 0 takes the session over from any owner.
    pub(crate) epoch: u64,
    /// The hash of the session's content; 0 for none.
    pub(crate) fingerprint: u64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Opened {
    pub(crate) epoch: u64,
    pub(crate) last_sequence: u64,
    pub(crate) fresh: bool,
    pub(crate) rejected: Option<u32>,
}

impl Opening<'_> {
    /// Returns the nonce as a session stores it. A fingerprint replaces the first half, so that other
    /// sessions pay nothing for it.
    fn stored_nonce(&self) -> [u8; 16] {
        let mut nonce = xxh3_128(self.nonce).to_le_bytes();
        if self.fingerprint != 0 {
            nonce[..8].copy_from_slice(&self.fingerprint.to_le_bytes());
        }
        nonce
    }

    fn has_content_of(&self, session: &Session) -> bool {
        match self.fingerprint {
            // Other batches would spoil the progress of a load.
            0 => !session.is_load(),
            fingerprint => session.nonce.starts_with(&fingerprint.to_le_bytes()),
        }
    }
}

fn hash_of_opening(name: &str, nonce: [u8; 16]) -> u64 {
    xxh3_64_with_seed(&nonce, xxh3_64(name.as_bytes()))
}

impl SessionTable<'_> {
    /// Opens a session with the epoch `token`, at the feature level `level`.
    pub(crate) fn open(
        &mut self,
        opening: &Opening<'_>,
        token: u64,
        level: u32,
    ) -> Result<Opened, SessionRefusal> {
        let known = self.find(opening.name);
        let session = known.map(|slot| self.sessions.session(slot));
        if session.is_some_and(|session| !opening.has_content_of(session)) {
            return Err(SessionRefusal::OtherFingerprint);
        }
        let is_load = opening.fingerprint != 0 && level >= LEVEL_LOADS && !planted!(LoadExpires);
        let becomes_load = is_load && !session.is_some_and(Session::is_load);
        let limit = self.limits.loads_max();
        // A load from before feature level 14 must be able to finish, also at the limit.
        if is_load && session.is_none() && self.sessions.loads >= limit {
            return Err(SessionRefusal::LoadsFull { limit });
        }

        let slot = match known {
            Some(slot) => self.reopen(slot, opening, token, level).map(|()| slot)?,
            None => self.create(opening.name, opening.stored_nonce(), token)?,
        };
        if becomes_load {
            self.make_load(slot);
        }
        let session = self.touch(slot);
        Ok(Opened {
            epoch: session.epoch,
            last_sequence: session.last_sequence,
            fresh: session.fresh,
            rejected: (session.kind == SessionKind::Load).then_some(session.rejected),
        })
    }

    /// Begins a new epoch of an existing session, unless `opening` is a retry.
    fn reopen(
        &mut self,
        slot: u32,
        opening: &Opening<'_>,
        token: u64,
        level: u32,
    ) -> Result<(), SessionRefusal> {
        let Opening { name, epoch, .. } = *opening;
        let nonce = opening.stored_nonce();
        let session = self.sessions.session_mut(slot);
        if session.nonce == nonce {
            return Ok(());
        }

        // An `epoch` above the session's is accepted: the cluster may have been restored from a backup
        // older than that epoch. The last sequence in the answer shows the owner which batches were lost.
        let current = session.epoch;
        if epoch != 0 && epoch < current {
            return Err(SessionRefusal::Fenced { epoch, current });
        }
        if self
            .index
            .superseded
            .contains(&hash_of_opening(name, nonce))
        {
            return Err(SessionRefusal::Superseded { current });
        }
        if current >= token {
            return Err(SessionRefusal::Contended);
        }

        let replaced = std::mem::replace(&mut session.nonce, nonce);
        session.epoch = token;
        // An existing session without applied batches is fresh too. It may have been forgotten, and then
        // recreated by a delayed open request. Its producer must still learn that the old state is gone.
        session.fresh = session.last_sequence == 0;
        if level >= LEVEL_SUPERSEDED_NONCES && !planted!(LateOpeningFences) {
            self.supersede(hash_of_opening(name, replaced));
        }
        Ok(())
    }

    fn supersede(&mut self, opening: u64) {
        let oldest_first = &mut self.sessions.superseded;
        if self.index.superseded.insert(opening) {
            oldest_first.push_back(opening);
        }
        if oldest_first.len() > SUPERSEDED_NONCES_MAX
            && let Some(oldest) = oldest_first.pop_front()
        {
            self.index.superseded.remove(&oldest);
        }
    }

    fn make_load(&mut self, slot: u32) {
        let session = self.sessions.session_mut(slot);
        session.kind = match session.last_sequence {
            0 => SessionKind::Load,
            _ => SessionKind::UncountedLoad,
        };
        self.sessions.loads += 1;
        self.index.recency.exempt(slot);
    }

    fn create(&mut self, name: &str, nonce: [u8; 16], token: u64) -> Result<u32, SessionRefusal> {
        let max_sessions = self.limits.max_sessions;
        if self.sessions.len() >= max_sessions as usize {
            let oldest = self
                .oldest_idle_for(self.limits.evictable_idle_ms)
                .ok_or(SessionRefusal::TableFull { max_sessions })?;
            self.forget(oldest);
        }
        let name: Arc<str> = name.into();
        let session = Session {
            name: Arc::clone(&name),
            nonce,
            epoch: token,
            last_sequence: 0,
            used_ms: 0,
            used: 0,
            last: StoredResult {
                payload_hash: 0,
                log_index: 0,
                time_ms: 0,
                kept: StoredOutcome::Dropped,
            },
            newest: 0,
            fresh: true,
            kind: SessionKind::Expiring,
            rejected: 0,
        };
        let slot = self.index.recency.add();
        self.sessions.by_name.insert(name, slot);
        match self.sessions.slots.get_mut(slot as usize) {
            Some(free) => *free = Some(session),
            None => self.sessions.slots.push_back(Some(session)),
        }
        self.index
            .names
            .insert(slot, |slot| self.sessions.name(slot));
        Ok(slot)
    }
}
