//! Reading of snapshots. A snapshot may be damaged, so every value is checked. Memory
//! grows only with the bytes that are read, so a wrong length cannot reserve too much.

use crate::NodeId;
use std::io::{self, BufReader, Read};
use std::sync::Arc;

use imbl::Vector;
use xxhash_rust::xxh3::Xxh3;

use super::later_fields;
use super::later_fields::index;
use super::{
    DEFAULTS, Frame, MAGIC, RestoreError, VERSION_1, VERSION_1_LIMITS, VERSION_2, check_limit_list,
    check_limits, read_result,
};
use crate::codec::batch::read_partition_count;
use crate::codec::definition::EncodedDefinition;
use crate::codec::extension::{Extensions, LOAD, Record, SUPERSEDED_NONCES, TIME_IN_DOUBT};
use crate::codec::{DecodeError, Reader};
use crate::erasure::{DeletedHunt, DeletedHunts, Erasures};
use crate::groups::ConsumerGroup;
use crate::hunt::{
    Amending, ClueIndex, EntryIndex, Frozen, Hunt, Player, PlayerStatus, Rules, Solve,
};
use crate::hunts::Hunts;
use crate::level::{
    FIRST_LEVEL, LEVEL_AMENDMENTS, LEVEL_ERASURE, LEVEL_FORKS, LEVEL_GROUPS, LEVEL_KEY_WINDOWS,
    LEVEL_KEYS, LEVEL_PARTITIONS, LEVEL_POOLS, LEVEL_RANKS, LEVEL_REACHABLE_RESULTS,
    LEVEL_RECORDED_AMENDMENTS, LEVEL_RULINGS, LEVEL_VERSIONING, LevelRange, release_of,
};
use crate::sessions::{
    Key, KeyIndex, KeyTable, Queued, ResultQueue, Session, SessionKind, SessionTable, Sessions,
    UsedKey,
};
use crate::view::Digests;
use crate::{Digest, Fork, HuntState, Limits, LogId, Machine, PartitionId, View};

impl Machine {
    /// Restores a machine from a snapshot. It continues at the position at which the
    /// snapshot was taken.
    ///
    /// # Errors
    /// When the snapshot is damaged, is at a level that this release does not read, or
    /// was made under other limits.
    pub fn restore(snapshot: impl Read, limits: Limits) -> Result<Self, RestoreError> {
        let mut frames = FrameReader::start(snapshot)?;
        let version = frames.version;
        let mut parts = Parts::head(version, frames.next()?, &limits)?;
        loop {
            let frame = frames.next()?;
            if frame.kind == Frame::End {
                let mut reader = Reader::new(frame.content);
                let theirs = Digest(reader.array("hash")?);
                reader.finish("hash")?;
                frames.check(theirs)?;
                return parts.assemble();
            }
            parts.add(&frame)?;
        }
    }

    /// Restores only a snapshot's position, level, pools and forks. The result has no hunts, sessions
    /// or groups, so it must not apply entries or answer queries.
    pub fn restore_head(snapshot: impl Read, limits: &Limits) -> Result<Self, RestoreError> {
        let mut frames = FrameReader::start(snapshot)?;
        let version = frames.version;
        let head = Parts::head(version, frames.next()?, limits)?;
        Ok(Self::from_parts(head.view, Default::default()))
    }
}

impl Hunt {
    /// Reads one hunt out of a snapshot, and nothing after it. So the snapshot's hash is not
    /// checked: the source has to detect damage itself.
    pub fn restore(
        snapshot: impl Read,
        limits: &Limits,
        id: &str,
    ) -> Result<Option<Self>, RestoreError> {
        let mut frames = FrameReader::start(snapshot)?;
        let version = frames.version;
        let mut parts = Parts::head(version, frames.next()?, limits)?;
        let mut is_wanted = false;
        loop {
            let frame = frames.next()?;
            let is_of_hunt = matches!(
                frame.kind,
                Frame::Hunt | Frame::Winners | Frame::Player | Frame::Erasure
            );
            if frame.kind == Frame::Hunt {
                is_wanted = Reader::new(frame.content).str("hunt")? == id;
            }
            if is_of_hunt && is_wanted {
                parts.add(&frame)?;
            } else if !is_of_hunt || parts.hunt.is_some() {
                parts.close_hunt()?;
                return Ok(parts.hunts.pop().map(Arc::unwrap_or_clone));
            }
        }
    }
}

fn contradiction<T>(what: &'static str) -> Result<T, DecodeError> {
    Err(DecodeError::Contradiction { what })
}

/// Refuses extensions that a snapshot of `level` cannot have.
fn check_extensions(extensions: &Extensions, level: u32) -> Result<(), DecodeError> {
    match extensions.level() <= level {
        true => Ok(()),
        false => contradiction("extension"),
    }
}

/// The parts read so far.
struct Parts {
    view: View,
    /// The hunt whose players are being read.
    hunt: Option<Hunt>,
    /// The offset and the time of the freeze, if `hunt` is a frozen copy.
    copy_of: Option<(u64, u64)>,
    /// A frozen copy that has been read, for the hunt that follows it.
    frozen: Option<Frozen>,
    hunts: Vec<Arc<Hunt>>,
    deleted: DeletedHunts,
    groups: Vec<ConsumerGroup>,
    sessions: Vec<Session>,
    results: ResultQueue,
    /// The number of the next result, from feature level 12 on.
    next_result: Option<u64>,
    key_index: [KeyIndex; 2],
    idle_clock_ms: u64,
    uses: u64,
    superseded: Vector<u64>,
    /// The kind of the latest frame: frames come in the order of their kinds.
    stage: Frame,
}

impl Parts {
    fn head(version: u8, frame: FrameRef<'_>, limits: &Limits) -> Result<Self, RestoreError> {
        if frame.kind != Frame::Head {
            return Err(DecodeError::Contradiction { what: "snapshot" }.into());
        }
        let mut reader = Reader::new(frame.content);
        let level = match version {
            VERSION_1 => {
                let mut theirs = DEFAULTS;
                for value in theirs.iter_mut().take(VERSION_1_LIMITS) {
                    *value = reader.varint("limit")?;
                }
                check_limits(theirs, limits, FIRST_LEVEL)?;
                FIRST_LEVEL
            }
            _ => {
                let level = read_level(&mut reader)?;
                check_limit_list(&mut reader, limits, level)?;
                level
            }
        };
        check_extensions(&frame.extensions, level)?;
        let mut view = View::new(PartitionId(reader.varint_u32("partition")?), limits.clone());
        view.level = level;
        if reader.flag("flag")? {
            view.last_applied = Some(LogId {
                term: reader.varint("term")?,
                node_id: NodeId(reader.varint("node id")?),
                index: reader.varint("log index")?,
            });
        }
        view.time_ms = reader.varint("time")?;
        view.is_time_in_doubt = frame.extensions.get(TIME_IN_DOUBT).is_some();
        view.end_offset = reader.varint("end offset")?;
        let superseded = frame.extensions.get(SUPERSEDED_NONCES);
        let (superseded, _) = superseded.unwrap_or_default().as_chunks();
        let mut parts = Self {
            view,
            superseded: superseded.iter().copied().map(u64::from_le_bytes).collect(),
            hunt: None,
            copy_of: None,
            frozen: None,
            hunts: Vec::new(),
            deleted: DeletedHunts::default(),
            groups: Vec::new(),
            sessions: Vec::new(),
            key_index: Default::default(),
            next_result: None,
            idle_clock_ms: reader.varint("idle clock")?,
            uses: reader.varint("uses")?,
            results: ResultQueue::default(),
            stage: Frame::Head,
        };
        parts.results.skip_to(result_number(&mut reader)?);
        if level >= LEVEL_PARTITIONS && !reader.is_empty() {
            Arc::make_mut(&mut parts.view.pools).layout.original =
                read_partition_count(&mut reader)?;
        }
        if level >= LEVEL_GROUPS {
            parts.view.topics.first_index = Some(reader.varint("first indexed entry")?);
        }
        if level >= LEVEL_RULINGS {
            parts.view.tracked_from = Some(reader.varint("first counted entry")?);
        }
        if level >= LEVEL_RANKS {
            parts.view.ranks_from = Some(reader.varint("first entry of level 8")?);
        }
        if level >= LEVEL_AMENDMENTS {
            parts.view.amendable_from = Some(reader.varint("first entry of level 11")?);
        }
        if level >= LEVEL_RECORDED_AMENDMENTS {
            parts.view.recorded_from = Some(reader.varint("first entry of level 13")?);
        }
        if level >= LEVEL_FORKS {
            let what = "backup time";
            parts.view.backup_time_ms = reader.option(what, |reader| reader.varint(what))?;
            parts.view.forks.0 = reader.list("forks", Fork::read)?;
        }
        if level >= LEVEL_POOLS {
            Arc::make_mut(&mut parts.view.pools).decode_pools(&mut reader)?;
        }
        if level >= LEVEL_ERASURE {
            parts.view.erasures = Erasures::read(&mut reader, parts.view.time_ms)?;
        }
        if level >= LEVEL_REACHABLE_RESULTS {
            parts.next_result = Some(result_number(&mut reader)?);
        }
        reader.finish("head")?;
        Ok(parts)
    }

    fn add(&mut self, frame: &FrameRef<'_>) -> Result<(), DecodeError> {
        check_extensions(&frame.extensions, self.view.level)?;
        let kind = frame.kind;
        let mut reader = Reader::new(frame.content);
        let is_indexed = self.view.topics.first_index.is_some();
        let has_later_fields = self.view.tracked_from.is_some();
        let in_order = match kind {
            Frame::Head | Frame::End => false,
            Frame::Hunt => matches!(self.stage, Frame::Head | Frame::Hunt | Frame::Player),
            Frame::Winners => self.stage == Frame::Hunt,
            Frame::Player => self.hunt.is_some(),
            Frame::Erasure => self.hunt.is_some() && self.view.level >= LEVEL_ERASURE,
            Frame::Session | Frame::Result => self.stage as u8 <= kind as u8,
            Frame::Key | Frame::Deleted => {
                self.stage != Frame::Digests && self.view.level >= LEVEL_KEYS
            }
            Frame::ShortKey => self.stage != Frame::Digests && self.view.level >= LEVEL_KEY_WINDOWS,
            Frame::Topic | Frame::Group => self.stage != Frame::Digests && is_indexed,
            Frame::GroupKey | Frame::GroupParked => self.stage == Frame::Group,
            Frame::Digests => self.stage != Frame::Digests,
        };
        if !in_order {
            return contradiction("order of frames");
        }
        if !matches!(kind, Frame::Winners | Frame::Player | Frame::Erasure) {
            self.close_hunt()?;
        }
        if !matches!(
            kind,
            Frame::Winners | Frame::Erasure | Frame::GroupKey | Frame::GroupParked
        ) {
            self.stage = kind;
        }
        match kind {
            Frame::Hunt => {
                let hunt = self.hunt.insert(read_hunt(&mut reader, self.view.level)?);
                check_extensions(&hunt.rules.definition.extensions, self.view.level)?;
                if has_later_fields {
                    self.copy_of = later_fields::read_hunt(&mut reader, hunt, self.frozen.take())?;
                }
                if self.view.level >= LEVEL_RANKS {
                    later_fields::read_ranks(&mut reader, hunt)?;
                }
                if self.view.level >= LEVEL_AMENDMENTS {
                    hunt.schedule.is_finished_by_hand = reader.flag("finish")?;
                }
                if self.view.level >= LEVEL_RECORDED_AMENDMENTS {
                    hunt.game_mut().amending = reader.option("amendment", Amending::read)?;
                }
            }
            Frame::Topic => {
                let topic = reader.varint_u32("topic")?;
                let entries = EntryIndex::read(&mut reader, self.view.level)?;
                self.view.topics.entries.insert(topic, entries);
            }
            Frame::Group => {
                let group = ConsumerGroup::read_head(&mut reader)?;
                check_extensions(&group.policy.extensions, self.view.level)?;
                self.groups.push(group);
            }
            Frame::GroupKey => self
                .groups
                .last_mut()
                .expect("checked above")
                .read_key(&mut reader)?,
            Frame::GroupParked => self
                .groups
                .last_mut()
                .expect("checked above")
                .read_parked(&mut reader)?,
            Frame::Winners => {
                let hunt = self.hunt.as_mut().expect("checked above");
                let treasure = index(&mut reader, "treasure", hunt.game.winners.len())?;
                add_winners(&mut hunt.game_mut().winners[treasure], &mut reader)?;
            }
            Frame::Player => {
                let hunt = self.hunt.as_mut().expect("checked above");
                add_player(hunt, &mut reader, self.view.level)?;
            }
            Frame::Erasure => {
                let hunt = self.hunt.as_mut().expect("checked above");
                hunt.game_mut().erased.read_frame(&mut reader)?;
            }
            Frame::Deleted => {
                let id = reader.str("deleted hunt")?;
                let deleted = DeletedHunt::read(&mut reader)?;
                if !self.deleted.insert(id, deleted) {
                    return contradiction("deleted hunts");
                }
            }
            Frame::Session => {
                let session = read_session(&mut reader, &frame.extensions)?;
                let ordered = self
                    .sessions
                    .last()
                    .is_none_or(|last| last.name < session.name);
                if !ordered || session.used_ms > self.idle_clock_ms || session.used >= self.uses {
                    return contradiction("session");
                }
                self.sessions.push(session);
            }
            Frame::Result => {
                let result = read_result(&mut reader)?;
                let previous = reader.varint("previous result")?;
                if self.next_result.is_some() && !self.results.skip_to(result_number(&mut reader)?)
                {
                    return contradiction("order of results");
                }
                self.results.push(Queued {
                    result,
                    previous,
                    slot: u32::MAX,
                });
            }
            Frame::Key | Frame::ShortKey => {
                let window = usize::from(kind == Frame::ShortKey);
                let used = read_key(&mut reader)?;
                if used.used_ms > self.idle_clock_ms {
                    return contradiction("key");
                }
                let mut table = KeyTable {
                    keys: &mut self.view.keys[window],
                    index: &mut self.key_index[window],
                    limits: &self.view.limits,
                };
                table.add(used);
            }
            Frame::Digests => {
                let mut digests = Digests::default();
                let first = reader.varint("first digest")?;
                let count = reader.count("digests")? as u64;
                if first.checked_add(count).is_none() {
                    return contradiction("digests");
                }
                for index in first..first + count {
                    digests.push(index, Digest(reader.array("digest")?), u32::MAX);
                }
                digests.first = first;
                self.view.digests = digests;
            }
            Frame::Head | Frame::End => unreachable!("refused above"),
        }
        reader.finish("snapshot frame")
    }

    fn close_hunt(&mut self) -> Result<(), DecodeError> {
        if let Some(mut hunt) = self.hunt.take() {
            hunt.share_winner_ids();
            if let Some((end_offset, time_ms)) = self.copy_of.take() {
                self.frozen = Some(Frozen {
                    hunt,
                    end_offset,
                    time_ms,
                });
                return Ok(());
            }

            hunt.share_empty_game();
            self.hunts.push(Arc::new(hunt));
        }
        Ok(())
    }

    fn assemble(mut self) -> Result<Machine, RestoreError> {
        self.close_hunt()?;
        let last_digest = self.view.digests.first + self.view.digests.list.len() as u64;
        let complete = self.stage == Frame::Digests
            && self.frozen.is_none()
            && self
                .view
                .last_applied
                .is_none_or(|last| last.index.checked_add(1) == Some(last_digest));
        if !complete {
            return Err(DecodeError::Contradiction { what: "digests" }.into());
        }
        if self
            .next_result
            .is_some_and(|next| !self.results.skip_to(next))
        {
            contradiction::<()>("order of results")?;
        }
        let hunts = Hunts::restore(self.hunts, self.deleted);
        self.view.hunts = hunts.ok_or(DecodeError::Contradiction { what: "hunts" })?;
        for group in self.groups {
            self.view
                .groups
                .by_name
                .insert(Arc::clone(&group.name), Arc::new(group));
        }
        planted!(dedup_wiped_by_restart(&mut self.sessions));
        let (sessions, mut session_index) = Sessions::restore(
            self.sessions,
            self.results,
            self.idle_clock_ms,
            self.uses,
            self.superseded,
            self.key_index,
        );
        self.view.sessions = sessions;
        if self.view.level >= LEVEL_REACHABLE_RESULTS {
            let mut table = SessionTable {
                sessions: &mut self.view.sessions,
                index: &mut session_index,
                limits: &self.view.limits,
            };
            table.keep_only_reachable_results();
        }
        Ok(Machine::from_parts(self.view, session_index))
    }
}

/// Reads the snapshot's feature level. Fails if this release does not support it.
fn read_level(reader: &mut Reader<'_>) -> Result<u32, RestoreError> {
    let level = reader.varint_u32("level")?;
    let release = reader.str("release")?;
    if level < LEVEL_VERSIONING {
        return Err(DecodeError::OutOfRange { what: "level" }.into());
    }
    match release_of(level) {
        Some(known) if known == release => Ok(level),
        Some(_) => Err(DecodeError::Contradiction { what: "release" }.into()),
        None => Err(RestoreError::LevelUnknown {
            level,
            release: release.to_owned(),
            supported: LevelRange::SUPPORTED,
        }),
    }
}

/// Reads the number of a result. Numbers start at 1. A number of 2^63 or more means
/// corruption: even with a result every nanosecond, reaching it would take 292 years.
fn result_number(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
    let what = "number of a result";
    match reader.varint(what)? {
        first @ 1..0x8000_0000_0000_0000 => Ok(first),
        _ => Err(DecodeError::OutOfRange { what }),
    }
}

fn read_hunt(reader: &mut Reader<'_>, level: u32) -> Result<Hunt, DecodeError> {
    let id = reader.str("hunt")?;
    let definition = EncodedDefinition(reader.bytes("definition")?).decode()?;
    let Ok(rules) = Rules::new(definition) else {
        return contradiction("definition");
    };
    let mut hunt = Hunt::new(id.into(), rules, false);
    hunt.state = HuntState::read(reader)?;
    hunt.revision = reader.varint("revision")?;
    hunt.game_mut().finishers = reader.varint_u32("finishers")?;
    for stats in &mut hunt.game_mut().clues {
        *stats = (reader.varint("attempts")?, reader.varint("solves")?);
    }
    for winners in &mut hunt.game_mut().winners {
        add_winners(winners, reader)?;
    }
    hunt.entries = EntryIndex::read(reader, level)?;
    if level >= LEVEL_GROUPS {
        hunt.changes = EntryIndex::read(reader, level)?;
    }
    Ok(hunt)
}

fn add_winners(winners: &mut Vector<Arc<str>>, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    for _ in 0..reader.count("winners")? {
        winners.push_back(reader.str("winner")?.into());
    }
    Ok(())
}

fn add_player(hunt: &mut Hunt, reader: &mut Reader<'_>, level: u32) -> Result<(), DecodeError> {
    let definition = &hunt.rules.definition;
    let clues = definition.clues.len();
    let id: Arc<str> = reader.str("player")?.into();
    let display_name = reader.str("display name")?;
    let tag = reader.u8("player status")?;
    let status = [
        PlayerStatus::Active,
        PlayerStatus::Withdrawn,
        PlayerStatus::Disqualified,
    ]
    .into_iter()
    .find(|status| *status as u8 == tag)
    .ok_or(DecodeError::UnknownTag {
        what: "player status",
        tag,
    })?;
    let mut player = Player::new(id, display_name, reader.varint("registration")?);
    player.status = status;
    player.points = reader.varint("points")?.into();
    let last_solve = reader.option("flag", later_fields::read_solve_time)?;
    for _ in 0..reader.count("solved clues")? {
        player.add_solved(index(reader, "clue", clues)?);
    }
    for _ in 0..reader.count("attempts")? {
        let clue: ClueIndex = index(reader, "clue", clues)?;
        player.attempts.push((clue, reader.varint_u32("attempts")?));
    }
    for _ in 0..reader.count("hints")? {
        let clue = index(reader, "clue", clues)?;
        let hint = index(reader, "hint", definition.clues[clue].hints.len())?;
        player.hints.push((clue, hint));
    }
    for _ in 0..reader.count("treasures")? {
        let treasure = index(reader, "treasure", definition.treasures.len())?;
        player.treasures.push(treasure);
    }
    if let Some(at) = last_solve {
        let Some(&clue) = player.solved.last() else {
            return contradiction("last solve");
        };
        let points = definition.clues[clue].points;
        Arc::make_mut(&mut player.positions).push(Solve {
            at,
            rejected_position: 0,
            points,
        });
    }
    if level >= LEVEL_RULINGS {
        later_fields::read_player(reader, &mut player, clues)?;
    }
    if level >= LEVEL_RANKS {
        later_fields::read_score(reader, &mut player, hunt)?;
    }
    if !hunt.add_player(player) {
        return contradiction("players");
    }
    Ok(())
}

fn read_session(reader: &mut Reader<'_>, extensions: &Extensions) -> Result<Session, DecodeError> {
    let (kind, rejected) = match extensions.get(LOAD).map(<[u8; 4]>::try_from) {
        None => (SessionKind::Expiring, 0),
        Some(Ok(count)) => (SessionKind::Load, u32::from_le_bytes(count)),
        Some(Err(_)) => (SessionKind::UncountedLoad, 0),
    };
    Ok(Session {
        kind,
        rejected,
        name: reader.str("session")?.into(),
        nonce: reader.array("nonce")?,
        epoch: reader.varint("epoch")?,
        last_sequence: reader.varint("sequence")?,
        used_ms: reader.varint("idle clock")?,
        used: reader.varint("uses")?,
        fresh: reader.flag("flag")?,
        newest: reader.varint("newest result")?,
        last: read_result(reader)?,
    })
}

fn read_key(reader: &mut Reader<'_>) -> Result<UsedKey, DecodeError> {
    Ok(UsedKey {
        key: Key {
            id: reader.array("key")?,
            owner: u64::from_le_bytes(reader.array("owner")?),
        },
        used_ms: reader.varint("idle clock")?,
        result: read_result(reader)?,
    })
}

/// A frame, borrowed from its reader.
pub(super) struct FrameRef<'a> {
    pub(super) extensions: Extensions,
    pub(super) kind: Frame,
    pub(super) content: &'a [u8],
}

/// Reads a snapshot frame by frame, and hashes the bytes.
pub(super) struct FrameReader<R> {
    pub(super) version: u8,
    input: BufReader<R>,
    hasher: Xxh3,
    /// The length and content of the current frame. Hashing lags one frame behind, because the
    /// snapshot's final frame holds the hash and must not be hashed itself.
    frame: Vec<u8>,
    content_at: usize,
}

const BUFFER_BYTES: usize = 64 << 10;

impl<R: Read> FrameReader<R> {
    pub(super) fn start(input: R) -> Result<Self, RestoreError> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let mut head = [0; MAGIC.len() + 1];
        input.read_exact(&mut head).map_err(cut_short)?;
        if head[..MAGIC.len()] != MAGIC[..] {
            return Err(RestoreError::NotASnapshot);
        }
        let version = head[MAGIC.len()];
        if ![VERSION_1, VERSION_2].contains(&version) {
            return Err(RestoreError::VersionUnknown(version));
        }
        Ok(Self {
            version,
            input,
            hasher: Xxh3::new(),
            content_at: head.len(),
            frame: head.to_vec(),
        })
    }

    pub(super) fn next(&mut self) -> Result<FrameRef<'_>, RestoreError> {
        self.hasher.update(&self.frame);
        self.frame.clear();
        let mut byte = [0];
        loop {
            self.input.read_exact(&mut byte).map_err(cut_short)?;
            self.frame.push(byte[0]);
            if byte[0] & 0x80 == 0 || self.frame.len() == 10 {
                break;
            }
        }
        let len = Reader::new(&self.frame).varint("frame length")?;
        self.content_at = self.frame.len();
        let read = (&mut self.input).take(len).read_to_end(&mut self.frame)?;
        if read as u64 != len {
            return Err(DecodeError::Truncated { what: "snapshot" }.into());
        }
        let mut reader = Reader::new(&self.frame[self.content_at..]);
        let extensions = Extensions::read(&mut reader, Record::Frame)?;
        let kind = Frame::from_tag(reader.u8("frame")?)?;
        // The hash does not cover the last frame, so that frame can hold nothing else.
        if kind == Frame::End && extensions != Extensions::default() {
            contradiction::<()>("extension")?;
        }
        Ok(FrameRef {
            extensions,
            kind,
            content: reader.rest(),
        })
    }

    /// Compares the hash of everything before the latest frame with `theirs`.
    pub(super) fn check(&mut self, theirs: Digest) -> Result<(), RestoreError> {
        let ours = Digest(self.hasher.digest128().to_le_bytes());
        if ours != theirs {
            return Err(RestoreError::HashMismatch { ours, theirs });
        }
        let mut rest = [0];
        match self.input.read(&mut rest)? {
            0 => Ok(()),
            _ => Err(DecodeError::Trailing {
                what: "snapshot",
                bytes: 1,
            }
            .into()),
        }
    }
}

/// Converts a read error. An unexpected end of file means a damaged snapshot, not a failing
/// disk.
fn cut_short(error: io::Error) -> RestoreError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => DecodeError::Truncated { what: "snapshot" }.into(),
        _ => error.into(),
    }
}
