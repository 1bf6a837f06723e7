//! Commands, which the proposer puts into entries.
//!
//! ```text
//! command      = extensions content                         see `extension`
//! content      = 1 session:str epoch sequence body          a batch
//!              | 2 session:str nonce:bytes [epoch]          opening a session
//!              | 3 level release:str                        raising the level
//!              | 4 session:str epoch sequence hash:8 body   a batch known by another hash
//!              | 5 count                                    setting the number of partitions
//!              | 6 group-command                            see `groups`
//!              | 7 session:str epoch sequence hash:8 acks:bytes body
//!                                                           a batch with acknowledgements
//!              | 8 cluster-id:str log-index offset floor    a fork
//!              | 9 is-forgotten:u8                          setting the time of the last backup
//!              | 10 pool-command                           see `pools`
//!              | 11 session:str owner:8 hash:8 body         a batch with an idempotency key
//!              | 12 rejected:u8 batch                       a blanked batch: command 4, 7, 11 or 13
//!              | 13 session:str owner:8 hash:8 body         as 11, with the short window
//!              | 14 fingerprint:8 session:str nonce:bytes [epoch]
//!                                                           as 2, for one content only
//!              | 15                                         evicting idle sessions
//! body         = hunts:[str] expected:[hunt-index revision-tag] events:[event]
//! revision-tag = 0 (none) | 1 revision | 2 state-revision
//! event        = [metadata] kind+flags:u8 hunt-index [player:str] [seconds:zigzag nanos] fields
//! ```
//! Two batches are the same if their bodies are equal. The hash of the body detects a
//! sequence number that is reused with other content. If earlier feature levels encode a batch
//! differently, the batch carries the hash of that earlier encoding (command 4). So a retry is
//! recognised even if the level was raised after the first attempt. A retry may differ in its metadata,
//! so a batch with metadata carries the hash that it would have without. The hash does not cover a
//! command's extensions either. Under a key, a repeat may also differ in its expected revisions: see
//! `conditions`.
//!
//! A blanked batch carries the hash of the original, and is valid wherever that was. `rejected` is the
//! reason for which one of the original's events kept all of them from being applied, or 0.

use bytes::Bytes;
use huntlog_ids::PARTITIONS_MAX;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::event::{EventRef, put_event, size_hint};
use super::extension::{Extension, Extensions, ExtensionsRef, Record};
use super::hunts::{HuntNames, HuntTable, check_distinct};
use super::metadata::put_metadata;
use super::{DecodeError, Put, Reader};
use crate::groups::{Ack, GroupCommand, put_acks, read_acks};
use crate::level::{
    FIRST_LEVEL, LEVEL_EVENT_LOG, LEVEL_EVICTION, LEVEL_FORKS, LEVEL_GROUPS, LEVEL_INPUT_CHECKS,
    LEVEL_PARTITIONS, LEVEL_POOLS, release_of,
};
use crate::{
    Batch, EventKind, ExpectedRevision, Fork, KeyWindow, PoolCommand, RejectReason, RejectedEvent,
};

const BATCH: u8 = 1;
const OPEN_SESSION: u8 = 2;
const RAISE_LEVEL: u8 = 3;
const BATCH_KNOWN_AS: u8 = 4;
const PARTITIONS: u8 = 5;
const GROUP: u8 = 6;
const BATCH_WITH_ACKS: u8 = 7;
const FORK: u8 = 8;
const BACKUP_TIME: u8 = 9;
const POOL: u8 = 10;
const BATCH_WITH_KEY: u8 = 11;
const BLANKED: u8 = 12;
const BATCH_WITH_SHORT_KEY: u8 = 13;
const OPEN_WITH_FINGERPRINT: u8 = 14;
const EVICT_SESSIONS: u8 = 15;

fn keyed_tag(window: KeyWindow) -> u8 {
    match window {
        KeyWindow::Day => BATCH_WITH_KEY,
        KeyWindow::Short => BATCH_WITH_SHORT_KEY,
    }
}

/// A command as it is written to the log. It is encoded where the request arrives, so
/// that the proposer only copies bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedCommand {
    bytes: Bytes,
    events: u32,
    level: u32,
    is_plain: bool,
}

impl EncodedCommand {
    fn without_events(bytes: Vec<u8>, level: u32) -> Self {
        Self {
            bytes: bytes.into(),
            events: 0,
            level,
            is_plain: false,
        }
    }

    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    #[must_use]
    pub fn events(&self) -> u32 {
        self.events
    }

    /// Returns whether this is known to be a batch of `Custom` events only, which add no state.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// Returns the lowest feature level at which a log may hold the command.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Returns this command with `value` for an extension of commands.
    #[must_use]
    pub fn with_extension(self, extension: Extension, value: &[u8]) -> Self {
        self.with_extensions(|extensions| extensions.set(extension, value))
    }

    /// Returns this command with the extensions that `change` leaves.
    pub(super) fn with_extensions(self, change: impl FnOnce(&mut Extensions)) -> Self {
        let (extensions, content) = self.split();
        let mut extensions = extensions.to_owned();
        change(&mut extensions);
        let mut out = Vec::with_capacity(content.len() + 64);
        extensions.put(&mut out);
        out.put_raw(content);
        Self {
            bytes: out.into(),
            events: self.events,
            level: self.level.max(extensions.level()),
            is_plain: self.is_plain,
        }
    }

    fn split(&self) -> (ExtensionsRef<'_>, &[u8]) {
        split_command(&self.bytes).expect("encoded by this crate")
    }

    /// Returns this batch with acknowledgements, which are applied with its events or not at all.
    ///
    /// # Panics
    /// When the command is not a batch.
    #[must_use]
    pub fn with_acks(self, acks: &[Ack]) -> Self {
        if acks.is_empty() {
            return self;
        }
        let Ok(CommandRef::Batch(batch)) = CommandRef::decode(&self.bytes) else {
            panic!("only a batch has acknowledgements");
        };
        let mut encoded = Vec::new();
        put_acks(&mut encoded, acks);
        let mut out = Vec::with_capacity(self.bytes.len() + encoded.len() + 16);
        let (extensions, _) = self.split();
        extensions.put(&mut out);
        out.put_u8(BATCH_WITH_ACKS);
        out.put_str(batch.session);
        out.put_varint(batch.epoch);
        out.put_varint(batch.sequence);
        out.put_raw(&xxh3_64_with_seed(&encoded, batch.payload_hash()).to_le_bytes());
        out.put_bytes(&encoded);
        out.put_raw(batch.body);
        Self {
            bytes: out.into(),
            level: self.level.max(LEVEL_GROUPS),
            ..self
        }
    }

    /// Returns this batch as one with an idempotency key of `identity`, which is remembered for
    /// `window`. Its session must be the [`key_session`](crate::key_session).
    ///
    /// # Panics
    /// When the command is not a batch, or has acknowledgements.
    #[must_use]
    pub fn with_key(self, identity: &str, window: KeyWindow) -> Self {
        let Ok(CommandRef::Batch(batch @ BatchRef { acks: [], .. })) =
            CommandRef::decode(&self.bytes)
        else {
            panic!("only a batch without acknowledgements has a key");
        };
        let mut out = Vec::with_capacity(self.bytes.len() + 16);
        let (extensions, _) = self.split();
        extensions.put(&mut out);
        out.put_u8(keyed_tag(window));
        out.put_str(batch.session);
        out.put_raw(&xxh3_64(identity.as_bytes()).to_le_bytes());
        out.put_raw(&batch.payload_hash().to_le_bytes());
        out.put_raw(batch.body);
        Self {
            bytes: out.into(),
            level: self.level.max(window.level()),
            ..self
        }
    }

    /// Returns this opening of a session as one for the content with `fingerprint`, unless that is 0.
    #[must_use]
    pub fn with_fingerprint(self, fingerprint: u64) -> Self {
        if fingerprint == 0 {
            return self;
        }
        let (extensions, content) = self.split();
        let mut out = Vec::new();
        extensions.put(&mut out);
        out.put_u8(OPEN_WITH_FINGERPRINT);
        out.put_raw(&fingerprint.to_le_bytes());
        out.put_raw(&content[1..]);
        Self::without_events(out, self.level.max(LEVEL_EVENT_LOG))
    }

    /// Wraps a command that another node has encoded, after checking it.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let command = CommandRef::decode(&bytes)?;
        let is_plain = command.is_plain();
        let (events, level) = match command {
            CommandRef::OpenSession {
                fingerprint: 1.., ..
            } => (0, LEVEL_EVENT_LOG),
            CommandRef::OpenSession { .. } | CommandRef::RaiseLevel { .. } => (0, FIRST_LEVEL),
            CommandRef::Partitions { .. } => (0, LEVEL_PARTITIONS),
            CommandRef::Fork(_) | CommandRef::BackupTime { .. } => (0, LEVEL_FORKS),
            CommandRef::Pool(_) => (0, LEVEL_POOLS),
            CommandRef::EvictSessions => (0, LEVEL_EVICTION),
            CommandRef::Group(bytes) => GroupCommand::decode(bytes).map(|it| (0, it.level()))?,
            CommandRef::Batch(batch) => {
                batch.acks()?;
                let body = Body::decode(batch.body)?;
                (body.events.remaining, batch.level().max(body.validate()?))
            }
        };
        let (extensions, _) = split_command(&bytes)?;
        let level = level.max(extensions.level());
        Ok(Self {
            bytes,
            events,
            level,
            is_plain,
        })
    }
}

/// Returns the extensions of a command, and its content.
#[inline]
pub(crate) fn split_command(bytes: &[u8]) -> Result<(ExtensionsRef<'_>, &[u8]), DecodeError> {
    let mut reader = Reader::new(bytes);
    let extensions = ExtensionsRef::borrow(&mut reader, Record::Command)?;
    Ok((extensions, reader.rest()))
}

/// Encodes a batch.
///
/// # Panics
/// When it has 2^32 events or more: the API admits 4,096.
#[must_use]
pub fn encode_batch(batch: &Batch) -> EncodedCommand {
    let has_metadata = batch.events.iter().any(|event| !event.metadata.is_empty());
    let known_as = has_metadata.then(|| payload_hash(batch, &batch.expected));
    encode(batch, &batch.expected, known_as)
}

/// Encodes a batch after the leader has resolved its ids and answer rules. `requested` is the
/// batch as the client sent it. The command carries the payload hash of `requested`, so that a
/// retry encoded by [`encode_batch`] is recognised as the same batch.
///
/// # Panics
/// As [`encode_batch`].
#[must_use]
pub fn encode_settled_batch(batch: &Batch, requested: &Batch) -> EncodedCommand {
    match batch == requested {
        true => encode_batch(batch),
        false => {
            let known_as = payload_hash(requested, &requested.expected);
            encode(batch, &batch.expected, Some(known_as))
        }
    }
}

/// Returns the hash that `batch` would have without its expected revisions.
///
/// # Panics
/// As [`encode_batch`].
#[must_use]
pub fn events_hash(batch: &Batch) -> u64 {
    payload_hash(batch, &[])
}

fn payload_hash(batch: &Batch, expected: &[(String, ExpectedRevision)]) -> u64 {
    match CommandRef::decode(&encode(batch, expected, None).bytes) {
        Ok(CommandRef::Batch(plain)) => plain.payload_hash(),
        _ => unreachable!("a batch decodes as a batch"),
    }
}

/// Without `known_as` the body is what identifies the batch, so it has no metadata.
fn encode(
    batch: &Batch,
    expected: &[(String, ExpectedRevision)],
    known_as: Option<u64>,
) -> EncodedCommand {
    let mut hunts = HuntNames::default();
    let expected: Vec<_> = expected
        .iter()
        .map(|(hunt, revision)| (hunts.index(hunt), *revision))
        .collect();
    let (mut level, mut bytes) = (level_of(&expected), batch.session.len() + 64);
    let mut indexes = Vec::with_capacity(batch.events.len());
    let mut is_plain = true;
    for event in &batch.events {
        level = level.max(event.kind.level());
        is_plain &= matches!(event.kind, EventKind::Custom { .. });
        indexes.push(hunts.index(&event.hunt));
        bytes += size_hint(event);
    }
    bytes += hunts.names.iter().map(|it| it.len() + 2).sum::<usize>();

    let mut out = Vec::with_capacity(bytes);
    out.put_u8(known_as.map_or(BATCH, |_| BATCH_KNOWN_AS));
    out.put_str(&batch.session);
    out.put_varint(batch.epoch);
    out.put_varint(batch.sequence);
    if let Some(hash) = known_as {
        level = level.max(LEVEL_INPUT_CHECKS);
        out.put_raw(&hash.to_le_bytes());
    }
    out.put_len(hunts.names.len());
    for name in &hunts.names {
        out.put_str(name);
    }
    out.put_len(expected.len());
    for (hunt, revision) in expected {
        out.put_len(hunt);
        match revision {
            ExpectedRevision::None => out.put_u8(0),
            ExpectedRevision::StateExactly(revision) => {
                out.put_u8(2);
                out.put_varint(revision);
            }
            ExpectedRevision::Exactly(revision) => {
                out.put_u8(1);
                out.put_varint(revision);
            }
        }
    }
    out.put_len(batch.events.len());
    for (event, hunt) in batch.events.iter().zip(indexes) {
        if known_as.is_some() && !event.metadata.is_empty() {
            level = level.max(LEVEL_EVENT_LOG);
            put_metadata(&mut out, &event.metadata);
        }
        put_event(&mut out, hunt, event, false);
    }
    EncodedCommand {
        bytes: out.into(),
        events: u32::try_from(batch.events.len()).expect("a batch has at most 4,096 events"),
        level,
        is_plain,
    }
}

/// Encodes `batch` with the blanked `body` in place of its own.
pub(crate) fn encode_blanked(
    batch: &BatchRef<'_>,
    rejected: Option<RejectedEvent>,
    body: &[u8],
) -> Bytes {
    let tag = match (batch.key_owner, batch.acks) {
        (Some(_), _) => keyed_tag(batch.key_window),
        (None, []) => BATCH_KNOWN_AS,
        (None, _) => BATCH_WITH_ACKS,
    };
    let mut out = Vec::new();
    batch.extensions_once_blanked(rejected).put(&mut out);
    let reason = rejected.map_or(0, |it| it.reason.number());
    out.put_raw(&[BLANKED, reason, tag]);
    out.put_str(batch.session);
    if let Some(owner) = batch.key_owner {
        out.put_raw(&owner.to_le_bytes());
    } else {
        out.put_varint(batch.epoch);
        out.put_varint(batch.sequence);
    }
    out.put_raw(&batch.payload_hash().to_le_bytes());
    if tag == BATCH_WITH_ACKS {
        out.put_bytes(batch.acks);
    }
    out.put_raw(body);
    out.into()
}

fn level_of(expected: &[(usize, ExpectedRevision)]) -> u32 {
    expected
        .iter()
        .fold(FIRST_LEVEL, |level, (_, it)| level.max(it.level()))
}

/// Encodes a command that opens a session and takes it over from any current owner.
#[must_use]
pub fn encode_open_session(name: &str, nonce: &[u8]) -> EncodedCommand {
    encode_reopen_session(name, nonce, 0)
}

/// Encodes a command that reopens a session for the producer that holds `epoch`. Epoch 0 takes
/// the session over from any owner.
#[must_use]
pub fn encode_reopen_session(name: &str, nonce: &[u8], epoch: u64) -> EncodedCommand {
    let mut out = Vec::with_capacity(name.len() + nonce.len() + 14);
    out.put_u8(OPEN_SESSION);
    out.put_str(name);
    out.put_bytes(nonce);
    if epoch != 0 {
        out.put_varint(epoch);
    }
    EncodedCommand::without_events(out, FIRST_LEVEL)
}

/// Encodes the command that raises the feature level to `level`. The command also names the
/// first release that reads this level, so that a node with an older release can report
/// which release it needs.
///
/// # Panics
/// When this release does not know the level.
#[must_use]
pub fn encode_raise_level(level: u32) -> EncodedCommand {
    let release = release_of(level).expect("nobody asks for a level that is not known");
    let mut out = Vec::with_capacity(release.len() + 7);
    out.put_u8(RAISE_LEVEL);
    out.put_varint(level.into());
    out.put_str(release);
    EncodedCommand::without_events(out, FIRST_LEVEL)
}

/// Encodes the command that tells a partition how many partitions its cluster has. Until it is
/// applied, the partition accepts every hunt, so the command must precede the log's first session.
///
/// # Panics
/// When `count` is 0 or above [`PARTITIONS_MAX`].
#[must_use]
pub fn encode_partitions(count: u32) -> EncodedCommand {
    let mut out = vec![PARTITIONS];
    out.put_varint(count.into());
    EncodedCommand::decode(out.into()).expect("the configuration admits no other count")
}

#[must_use]
pub fn encode_group_command(command: &GroupCommand) -> EncodedCommand {
    let mut out = vec![GROUP];
    command.put(&mut out);
    EncodedCommand::without_events(out, command.level())
}

/// Encodes the command with which a restore ends the log that it has kept.
#[must_use]
pub fn encode_fork(fork: &Fork) -> EncodedCommand {
    let mut out = vec![FORK];
    fork.put(&mut out);
    EncodedCommand::without_events(out, LEVEL_FORKS)
}

/// Encodes the command that records the entry's time as that of the last backup, or forgets it.
#[must_use]
pub fn encode_backup_time(is_forgotten: bool) -> EncodedCommand {
    EncodedCommand::without_events(vec![BACKUP_TIME, is_forgotten.into()], LEVEL_FORKS)
}

/// Encodes the command that evicts the sessions that have been idle longest.
#[must_use]
pub fn encode_evict_sessions() -> EncodedCommand {
    EncodedCommand::without_events(vec![EVICT_SESSIONS], LEVEL_EVICTION)
}

#[must_use]
pub fn encode_pool_command(command: &PoolCommand) -> EncodedCommand {
    let mut out = vec![POOL];
    command.put(&mut out);
    EncodedCommand::without_events(out, LEVEL_POOLS)
}

pub(crate) fn read_partition_count(reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
    let what = "number of partitions";
    match reader.varint_u32(what)? {
        count @ 1..=PARTITIONS_MAX => Ok(count),
        _ => Err(DecodeError::OutOfRange { what }),
    }
}

/// A command, borrowed from an entry.
#[derive(Debug, Clone)]
pub enum CommandRef<'a> {
    Batch(BatchRef<'a>),
    OpenSession {
        /// The session's name.
        name: &'a str,
        /// A nonce that distinguishes a retry from a new request to open the session.
        nonce: &'a [u8],
        /// The epoch to continue from; 0 takes the session over from any owner.
        epoch: u64,
        /// The hash of the session's content; 0 for none.
        fingerprint: u64,
    },
    /// Raises the feature level. Every release with feature levels can decode this command,
    /// even for an unknown level, and so can detect that it is too old.
    RaiseLevel {
        /// The new level; ignored if a higher one is in force.
        level: u32,
        /// The first release that reads the level.
        release: &'a str,
    },
    /// Sets the cluster's number of partitions.
    Partitions {
        /// The new number of partitions; ignored if a number above 1 is already set.
        count: u32,
    },
    /// A [`GroupCommand`], still encoded.
    Group(&'a [u8]),
    /// Starts the history of a restored cluster.
    Fork(Fork),
    Pool(PoolCommand),
    /// Sets the time of the last backup.
    BackupTime {
        /// Whether to clear it instead.
        is_forgotten: bool,
    },
    /// Evicts the sessions that have been idle longest, if they are evictable.
    EvictSessions,
}

/// A batch, borrowed from an entry.
#[derive(Debug, Clone, Copy)]
pub struct BatchRef<'a> {
    pub session: &'a str,
    pub epoch: u64,
    pub sequence: u64,
    /// The hash of the identity's name, if the batch has an idempotency key. Its epoch and sequence
    /// are then 0.
    pub(crate) key_owner: Option<u64>,
    pub(crate) key_window: KeyWindow,
    /// The hash that earlier feature levels give this batch, if they encode it differently.
    known_as: Option<u64>,
    /// The encoded acknowledgements; empty if there are none.
    acks: &'a [u8],
    /// If the batch is blanked, the result that a trial of its original events had.
    pub(super) blanked: Option<Result<(), RejectReason>>,
    pub(super) extensions: ExtensionsRef<'a>,
    pub(crate) body: &'a [u8],
}

impl<'a> CommandRef<'a> {
    /// Reads the head of a command; a batch's body is left undecoded.
    ///
    /// # Errors
    /// When the bytes are damaged or of a later release.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let (extensions, content) = split_command(bytes)?;
        let mut reader = Reader::new(content);
        let (mut tag, mut blanked) = (reader.u8("command")?, None);
        if tag == BLANKED {
            let rejected = RejectReason::from_number(reader.u8("blanked batch")?);
            (tag, blanked) = (reader.u8("command")?, Some(rejected.map_or(Ok(()), Err)));
            if !matches!(
                tag,
                BATCH_KNOWN_AS | BATCH_WITH_ACKS | BATCH_WITH_KEY | BATCH_WITH_SHORT_KEY
            ) {
                let what = "blanked batch";
                return Err(DecodeError::UnknownTag { what, tag });
            }
        }
        match tag {
            tag @ (BATCH | BATCH_KNOWN_AS | BATCH_WITH_ACKS) => Ok(Self::Batch(BatchRef {
                session: reader.str("session")?,
                epoch: reader.varint("epoch")?,
                sequence: reader.varint("sequence")?,
                key_owner: None,
                key_window: KeyWindow::Day,
                known_as: match tag {
                    BATCH => None,
                    _ => Some(u64::from_le_bytes(reader.array("hash")?)),
                },
                acks: match tag {
                    BATCH_WITH_ACKS => Some(reader.bytes("acknowledgements")?)
                        .filter(|acks| !acks.is_empty())
                        .ok_or(DecodeError::Truncated {
                            what: "acknowledgements",
                        })?,
                    _ => &[],
                },
                blanked,
                extensions,
                body: reader.rest(),
            })),
            BATCH_WITH_KEY | BATCH_WITH_SHORT_KEY => Ok(Self::Batch(BatchRef {
                session: reader.str("session")?,
                epoch: 0,
                sequence: 0,
                key_owner: Some(u64::from_le_bytes(reader.array("owner")?)),
                key_window: if tag == BATCH_WITH_KEY {
                    KeyWindow::Day
                } else {
                    KeyWindow::Short
                },
                known_as: Some(u64::from_le_bytes(reader.array("hash")?)),
                acks: &[],
                blanked,
                extensions,
                body: reader.rest(),
            })),
            GROUP => Ok(Self::Group(reader.rest())),
            OPEN_SESSION | OPEN_WITH_FINGERPRINT => {
                let fingerprint = match tag {
                    OPEN_SESSION => 0,
                    _ => u64::from_le_bytes(reader.array("fingerprint")?),
                };
                let name = reader.str("session")?;
                let nonce = reader.bytes("nonce")?;
                let epoch = match reader.is_empty() {
                    true => 0,
                    // Epoch 0 is encoded by omission. An explicit 0 is refused, so that each
                    // command has only one encoding.
                    false => match reader.varint("epoch")? {
                        0 => return Err(DecodeError::OutOfRange { what: "epoch" }),
                        epoch => epoch,
                    },
                };
                reader.finish("command")?;
                Ok(Self::OpenSession {
                    name,
                    nonce,
                    epoch,
                    fingerprint,
                })
            }
            RAISE_LEVEL => {
                let level = reader.varint_u32("level")?;
                let release = reader.str("release")?;
                reader.finish("command")?;
                Ok(Self::RaiseLevel { level, release })
            }
            PARTITIONS => {
                let count = read_partition_count(&mut reader)?;
                reader.finish("command")?;
                Ok(Self::Partitions { count })
            }
            FORK => {
                let fork = Fork::read(&mut reader)?;
                reader.finish("command")?;
                Ok(Self::Fork(fork))
            }
            POOL => {
                let command = PoolCommand::read(&mut reader)?;
                reader.finish("command")?;
                Ok(Self::Pool(command))
            }
            BACKUP_TIME => {
                let is_forgotten = reader.flag("backup time")?;
                reader.finish("command")?;
                Ok(Self::BackupTime { is_forgotten })
            }
            EVICT_SESSIONS => {
                reader.finish("command")?;
                Ok(Self::EvictSessions)
            }
            tag => Err(DecodeError::UnknownTag {
                what: "command",
                tag,
            }),
        }
    }
}

impl<'a> BatchRef<'a> {
    pub(crate) fn expected(&self) -> Result<Vec<(&'a str, ExpectedRevision)>, DecodeError> {
        let body = Body::decode(self.body)?;
        Ok(body
            .expected
            .iter()
            .map(|&(hunt, revision)| (body.hunts.name(hunt), revision))
            .collect())
    }

    /// Returns the deliveries that the batch acknowledges.
    pub fn acks(&self) -> Result<Vec<Ack>, DecodeError> {
        read_acks(self.acks)
    }

    pub fn events(&self) -> Result<Events<'a>, DecodeError> {
        Ok(Body::decode(self.body)?.events)
    }

    /// Returns the hash that distinguishes a retry from a different batch with the same
    /// sequence.
    pub(crate) fn payload_hash(&self) -> u64 {
        self.known_as.unwrap_or_else(|| xxh3_64(self.body))
    }

    pub(crate) fn level(&self) -> u32 {
        match self.acks.is_empty() {
            _ if self.key_owner.is_some() => self.key_window.level(),
            true if self.blanked.is_some() => FIRST_LEVEL,
            true => self.known_as.map_or(FIRST_LEVEL, |_| LEVEL_INPUT_CHECKS),
            false => LEVEL_GROUPS,
        }
    }

    /// Returns an owned copy of the batch, without its acknowledgements or key.
    pub fn to_owned(self) -> Result<Batch, DecodeError> {
        Ok(Batch {
            session: self.session.to_owned(),
            epoch: self.epoch,
            sequence: self.sequence,
            expected: self
                .expected()?
                .into_iter()
                .map(|(hunt, revision)| (hunt.to_owned(), revision))
                .collect(),
            events: self
                .events()?
                .map(|event| event?.to_owned())
                .collect::<Result<_, _>>()?,
        })
    }
}

/// A batch's content.
#[derive(Debug, Clone)]
pub(crate) struct Body<'a> {
    pub(crate) hunts: HuntTable<'a>,
    /// The expected revisions, each with the index of its hunt.
    pub(crate) expected: Vec<(usize, ExpectedRevision)>,
    pub(crate) events: Events<'a>,
}

impl<'a> Body<'a> {
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let hunts = HuntTable::read(&mut reader)?;
        let expected = (0..reader.count("expected revisions")?)
            .map(|_| {
                let hunt = hunts.read_index(&mut reader)?;
                let revision = match reader.u8("expected revision")? {
                    0 => ExpectedRevision::None,
                    1 => ExpectedRevision::Exactly(reader.varint("expected revision")?),
                    2 => ExpectedRevision::StateExactly(reader.varint("expected revision")?),
                    tag => {
                        return Err(DecodeError::UnknownTag {
                            what: "expected revision",
                            tag,
                        });
                    }
                };
                Ok((hunt, revision))
            })
            .collect::<Result<_, DecodeError>>()?;
        let remaining = reader.count("events")?;
        let remaining =
            u32::try_from(remaining).map_err(|_| DecodeError::OutOfRange { what: "events" })?;
        Ok(Self {
            events: Events {
                reader,
                remaining,
                hunts: hunts.clone(),
            },
            hunts,
            expected,
        })
    }

    /// Returns the indexes of the hunts that have events, in the order of their first events. That is
    /// the order of all hunts in a batch that expects no revisions.
    pub(crate) fn hunts_in_event_order(&self) -> Vec<usize> {
        let mut is_listed = vec![false; self.hunts.len()];
        let indexes = self.events.clone().flatten().map(|event| event.hunt_index);
        let first_mentions = indexes.filter(|&it| !std::mem::replace(&mut is_listed[it], true));
        first_mentions.collect()
    }

    /// Reads the whole body, so that a second reading cannot fail. Returns the lowest
    /// feature level at which a log may hold it.
    pub(crate) fn validate(&self) -> Result<u32, DecodeError> {
        if let HuntTable::Many(names) = &self.hunts {
            check_distinct(names)?;
        }
        self.validate_events(|_| {})
    }

    /// Validates a batch whose hunts are known to be distinct, and shows each event to `inspect`.
    pub(crate) fn validate_events(
        &self,
        mut inspect: impl FnMut(&EventRef<'a>),
    ) -> Result<u32, DecodeError> {
        let mut level = level_of(&self.expected);
        for event in self.events.clone() {
            let event = event?;
            level = level.max(event.kind.validate()?);
            if event.metadata.is_some() {
                level = level.max(LEVEL_EVENT_LOG);
            }
            inspect(&event);
        }
        Ok(level)
    }
}

/// An iterator over the events of a batch, in order. It ends after the first decoding error.
#[derive(Debug, Clone)]
pub struct Events<'a> {
    reader: Reader<'a>,
    remaining: u32,
    hunts: HuntTable<'a>,
}

impl<'a> Events<'a> {
    #[must_use]
    pub(crate) fn remaining(&self) -> u32 {
        self.remaining
    }

    pub(crate) fn remaining_bytes(&self) -> usize {
        self.reader.rest().len()
    }

    /// Returns the next event with its encoding.
    #[inline]
    pub(crate) fn next_with_bytes(
        &mut self,
    ) -> Option<Result<(EventRef<'a>, &'a [u8]), DecodeError>> {
        let start = self.reader;
        Some(
            self.next()?
                .map(|event| (event, self.reader.taken_since(start))),
        )
    }
}

impl<'a> Iterator for Events<'a> {
    type Item = Result<EventRef<'a>, DecodeError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining == 0 {
            if self.reader.is_empty() {
                return None;
            }
            let trailing = std::mem::replace(&mut self.reader, Reader::new(&[]));
            return trailing.finish("batch").err().map(Err);
        }
        self.remaining -= 1;
        let event = EventRef::read(&mut self.reader, &self.hunts);
        if event.is_err() {
            self.remaining = 0;
            self.reader = Reader::new(&[]);
        }
        Some(event)
    }
}
