//! Writing of snapshots.

use std::io::{self, Write};
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use super::{
    Frame, MAGIC, VERSION_1, VERSION_2, later_fields, put_limit_list, put_limits, put_result,
};
use crate::codec::Put;
use crate::codec::definition::put_definition;
use crate::codec::extension::{LOAD, SUPERSEDED_NONCES, TIME_IN_DOUBT};
use crate::groups::ConsumerGroup;
use crate::hunt::{Hunt, Player};
use crate::level::{
    LEVEL_ERASURE, LEVEL_FORKS, LEVEL_POOLS, LEVEL_REACHABLE_RESULTS, LEVEL_RESULT_LIMITS,
    LEVEL_VERSIONING, release_of,
};
use crate::limits::WINNERS_PER_FRAME_MAX;
use crate::sessions::{Session, SessionKind};
use crate::{Digest, Extensions, View};

impl View {
    /// Writes the state as a snapshot, and returns its full-state hash. Only one hunt or player is
    /// encoded in memory at a time.
    pub fn write_to(&self, out: &mut impl Write) -> io::Result<Digest> {
        let version = match self.level < LEVEL_VERSIONING {
            true => VERSION_1,
            false => VERSION_2,
        };
        let mut frames = FrameWriter::start(out, version)?;
        let extensions = self.head_extensions();
        frames.extended_frame(Frame::Head, &extensions, |frame| self.put_head(frame))?;
        let winners_max = match self.level < LEVEL_RESULT_LIMITS {
            true => usize::MAX,
            false => WINNERS_PER_FRAME_MAX,
        };
        for hunt in self.hunts.iter() {
            let frozen = hunt.frozen().map(|frozen| (&frozen.hunt, Some(frozen)));
            for (hunt, copy) in frozen.into_iter().chain([(&**hunt, None)]) {
                put_hunt(&mut frames, hunt, winners_max, |frame| {
                    hunt.entries.put(frame, self.level);
                    if self.topics.first_index.is_some() {
                        hunt.changes.put(frame, self.level);
                    }
                    if self.tracked_from.is_some() {
                        later_fields::put_hunt(frame, hunt, copy);
                    }
                    if self.ranks_from.is_some() {
                        later_fields::put_ranks(frame, hunt);
                    }
                    if self.amendable_from.is_some() {
                        frame.put_flag(hunt.schedule.is_finished_by_hand);
                    }
                    if self.recorded_from.is_some() {
                        frame.put_option(hunt.game.amending, |frame, amending| amending.put(frame));
                    }
                })?;
                for player in hunt.game.players.values() {
                    frames.frame(Frame::Player, |frame| {
                        put_player(frame, player);
                        if self.tracked_from.is_some() {
                            later_fields::put_player(frame, player);
                        }
                        if self.ranks_from.is_some() {
                            later_fields::put_score(frame, player);
                        }
                    })?;
                }
                for content in hunt.game.erased.frames() {
                    frames.frame(Frame::Erasure, |frame| frame.put_raw(&content))?;
                }
            }
        }
        let mut sessions = self.sessions.iter();
        planted!(snapshot_without_sessions(&mut sessions));
        for session in sessions {
            let extensions = session_extensions(session);
            frames.extended_frame(Frame::Session, &extensions, |frame| {
                put_session(frame, session)
            })?;
        }
        for (number, queued) in self.sessions.results().iter() {
            frames.frame(Frame::Result, |frame| {
                put_result(frame, &queued.result);
                frame.put_varint(queued.previous);
                if self.level >= LEVEL_REACHABLE_RESULTS {
                    frame.put_varint(number);
                }
            })?;
        }
        for (id, deleted) in self.hunts.deleted.iter_from("") {
            frames.frame(Frame::Deleted, |frame| {
                frame.put_str(id);
                deleted.put(frame);
            })?;
        }
        for (keys, kind) in self.keys.iter().zip([Frame::Key, Frame::ShortKey]) {
            for used in keys.iter().filter(|_| !planted!(SnapshotWithoutKeys)) {
                frames.frame(kind, |frame| {
                    frame.put_raw(&used.key.id);
                    frame.put_raw(&used.key.owner.to_le_bytes());
                    frame.put_varint(used.used_ms);
                    put_result(frame, &used.result);
                })?;
            }
        }
        for (topic, entries) in &self.topics.entries {
            frames.frame(Frame::Topic, |frame| {
                frame.put_varint((*topic).into());
                entries.put(frame, self.level);
            })?;
        }
        let mut groups = self.groups();
        planted!(snapshot_without_groups(&mut groups));
        for group in groups {
            put_group(&mut frames, group)?;
        }
        frames.frame(Frame::Digests, |frame| {
            frame.put_varint(self.digests.first);
            frame.put_len(self.digests.list.len());
            for digest in &self.digests.list {
                frame.put_raw(&digest.0);
            }
        })?;
        frames.end()
    }

    /// Returns the full-state hash, with which a snapshot of this state ends.
    ///
    /// # Panics
    /// Never: nothing is written anywhere.
    #[must_use]
    pub fn state_hash(&self) -> Digest {
        self.write_to(&mut io::sink()).expect("a sink takes all")
    }

    fn head_extensions(&self) -> Extensions {
        let mut extensions = Extensions::default();
        let hashes = self.sessions.superseded.iter();
        let superseded = Vec::from_iter(hashes.flat_map(|hash| hash.to_le_bytes()));
        if !superseded.is_empty() {
            extensions.set(SUPERSEDED_NONCES, &superseded);
        }
        if self.is_time_in_doubt {
            extensions.set(TIME_IN_DOUBT, &[1]);
        }
        extensions
    }

    fn put_head(&self, out: &mut Vec<u8>) {
        if self.level < LEVEL_VERSIONING {
            put_limits(out, &self.limits);
        } else {
            out.put_varint(self.level.into());
            out.put_str(release_of(self.level).expect("only known levels are applied"));
            put_limit_list(out, &self.limits, self.level);
        }
        out.put_varint(self.partition.0.into());
        out.put_u8(self.last_applied.is_some().into());
        if let Some(last) = self.last_applied {
            out.put_varint(last.term);
            out.put_varint(last.node_id.0);
            out.put_varint(last.index);
        }
        out.put_varint(self.time_ms);
        out.put_varint(self.end_offset);
        out.put_varint(self.sessions.idle_clock_ms());
        out.put_varint(self.sessions.uses());
        out.put_varint(self.sessions.results().first());
        if self.partition_count() > 1 || self.topics.first_index.is_some() {
            out.put_varint(self.partition_count().into());
        }
        if let Some(first_index) = self.topics.first_index {
            out.put_varint(first_index);
        }
        let first_indexes = [
            self.tracked_from,
            self.ranks_from,
            self.amendable_from,
            self.recorded_from,
        ];
        for first_index in first_indexes.into_iter().flatten() {
            out.put_varint(first_index);
        }
        if self.level >= LEVEL_FORKS {
            out.put_option(self.backup_time_ms, Put::put_varint);
            let forks = self
                .forks
                .0
                .iter()
                .filter(|_| !planted!(SnapshotWithoutForks));
            out.put_list(&Vec::from_iter(forks), |out, fork| fork.put(out));
        }
        if self.level >= LEVEL_POOLS {
            self.pools.put(out);
        }
        if self.level >= LEVEL_ERASURE {
            self.erasures.put(out);
        }
        if self.level >= LEVEL_REACHABLE_RESULTS {
            out.put_varint(self.sessions.results().next_number());
        }
    }
}

/// Writes a hunt without its players, with at most `winners_max` winners in a frame.
fn put_hunt<W: Write>(
    frames: &mut FrameWriter<'_, W>,
    hunt: &Hunt,
    winners_max: usize,
    put_rest: impl FnOnce(&mut Vec<u8>),
) -> io::Result<()> {
    let mut left = winners_max;
    let mut further: Vec<_> = hunt
        .game
        .winners
        .iter()
        .map(|winners| winners.iter())
        .collect();
    frames.frame(Frame::Hunt, |frame| {
        put_hunt_head(frame, hunt);
        for winners in &mut further {
            let count = winners.len().min(left);
            left -= count;
            put_winners(frame, winners.by_ref().take(count));
        }
        put_rest(frame);
    })?;
    for (treasure, winners) in further.iter_mut().enumerate() {
        while winners.len() > 0 {
            frames.frame(Frame::Winners, |frame| {
                frame.put_len(treasure);
                put_winners(frame, winners.by_ref().take(winners_max));
            })?;
        }
    }
    Ok(())
}

fn put_group<W: Write>(frames: &mut FrameWriter<'_, W>, group: &ConsumerGroup) -> io::Result<()> {
    frames.frame(Frame::Group, |frame| group.put_head(frame))?;
    for key in group.keys(None) {
        frames.frame(Frame::GroupKey, |frame| ConsumerGroup::put_key(frame, key))?;
    }
    for parked in group.parked_from(0) {
        frames.frame(Frame::GroupParked, |frame| {
            ConsumerGroup::put_parked(frame, parked)
        })?;
    }
    Ok(())
}

fn put_winners<'a>(out: &mut Vec<u8>, winners: impl ExactSizeIterator<Item = &'a Arc<str>>) {
    out.put_len(winners.len());
    winners.for_each(|winner| out.put_str(winner));
}

fn put_hunt_head(out: &mut Vec<u8>, hunt: &Hunt) {
    out.put_str(&hunt.id);
    let mut definition = Vec::new();
    put_definition(&mut definition, &hunt.definition());
    out.put_bytes(&definition);
    out.put_u8(hunt.state.number());
    out.put_varint(hunt.revision);
    out.put_varint(hunt.game.finishers.into());
    for (attempts, solves) in &hunt.game.clues {
        out.put_varint(*attempts);
        out.put_varint(*solves);
    }
}

fn put_player(out: &mut Vec<u8>, player: &Player) {
    out.put_str(&player.id);
    out.put_str(&player.display_name);
    out.put_u8(player.status as u8);
    out.put_varint(player.registration);
    out.put_varint(player.unsigned_points());
    out.put_option(player.last_solve(), later_fields::put_solve_time);
    out.put_len(player.solved.len());
    for &clue in &player.solved {
        out.put_len(clue);
    }
    out.put_len(player.attempts.len());
    for &(clue, attempts) in &player.attempts {
        out.put_len(clue);
        out.put_varint(attempts.into());
    }
    out.put_len(player.hints.len());
    for &(clue, hint) in &player.hints {
        out.put_len(clue);
        out.put_len(hint);
    }
    out.put_len(player.treasures.len());
    for &treasure in &player.treasures {
        out.put_len(treasure);
    }
}

fn session_extensions(session: &Session) -> Extensions {
    let mut extensions = Extensions::default();
    match session.kind {
        SessionKind::Expiring => {}
        SessionKind::Load => extensions.set(LOAD, &session.rejected.to_le_bytes()),
        SessionKind::UncountedLoad => extensions.set(LOAD, &[]),
    }
    extensions
}

fn put_session(out: &mut Vec<u8>, session: &Session) {
    out.put_str(&session.name);
    out.put_raw(&session.nonce);
    out.put_varint(session.epoch);
    out.put_varint(session.last_sequence);
    out.put_varint(session.used_ms);
    out.put_varint(session.used);
    out.put_u8(session.fresh.into());
    out.put_varint(session.newest);
    put_result(out, &session.last);
}

/// Gathers frames into larger writes, and hashes them.
pub(super) struct FrameWriter<'w, W> {
    out: &'w mut W,
    hasher: Xxh3,
    frame: Vec<u8>,
    buffer: Vec<u8>,
}

const BUFFER_BYTES: usize = 64 << 10;

impl<'w, W: Write> FrameWriter<'w, W> {
    pub(super) fn start(out: &'w mut W, version: u8) -> io::Result<Self> {
        let mut writer = Self {
            out,
            hasher: Xxh3::new(),
            frame: Vec::new(),
            buffer: Vec::with_capacity(2 * BUFFER_BYTES),
        };
        writer.buffer.put_raw(MAGIC);
        writer.buffer.put_u8(version);
        writer.flush()?;
        Ok(writer)
    }

    fn frame(&mut self, kind: Frame, put: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        self.extended_frame(kind, &Extensions::default(), put)
    }

    pub(super) fn extended_frame(
        &mut self,
        kind: Frame,
        extensions: &Extensions,
        put: impl FnOnce(&mut Vec<u8>),
    ) -> io::Result<()> {
        self.frame.clear();
        extensions.put(&mut self.frame);
        self.frame.put_u8(kind as u8);
        put(&mut self.frame);
        self.buffer.put_len(self.frame.len());
        if self.frame.len() >= BUFFER_BYTES {
            self.flush()?;
            self.hasher.update(&self.frame);
            return self.out.write_all(&self.frame);
        }
        self.buffer.put_raw(&self.frame);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.hasher.update(&self.buffer);
        self.out.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }

    pub(super) fn end(mut self) -> io::Result<Digest> {
        self.flush()?;
        let hash = Digest(self.hasher.digest128().to_le_bytes());
        self.frame(Frame::End, |frame| frame.put_raw(&hash.0))?;
        self.flush()?;
        self.out.flush()?;
        Ok(hash)
    }
}
