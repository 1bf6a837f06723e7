//! A log entry: the leader's time stamp, and the commands that the leader gathered.
//!
//! ```text
//! entry     = version:u8 stamp_ms extensions check hunts:[str] directory:[item] command...
//! check     = 0 | 1 index digest:16
//! item      = command-length hunts:[hunt-index]
//! ```
//! The directory lists the hunts that each command concerns (in the order in which the
//! command itself names them), so that a reader of one hunt's history skips the other
//! commands undecoded.

use std::collections::HashMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batch::{Body, CommandRef, EncodedCommand, split_command};
use super::event::EventRef;
use super::extension::{Extensions, ExtensionsRef, LATEST_TIME, Record};
use super::hunts::check_distinct;
use super::{DecodeError, Put, Reader};
use crate::groups::GroupCommand;
use crate::level::{LEVEL_EVENT_LOG, LEVEL_EVICTION, LEVEL_FORKS, LEVEL_PARTITIONS, LEVEL_POOLS};
use crate::limits::AMENDMENT_EVENTS_MAX;
use crate::{Digest, DigestCheck};

const VERSION: u8 = 1;

/// Gathers commands into one entry.
#[derive(Debug)]
pub struct EntryBuilder {
    head: Vec<u8>,
    hunts: Vec<u8>,
    /// The index of each hunt. The map is never iterated: the order in the entry is that
    /// of first mention.
    hunt_indexes: HashMap<Box<str>, usize>,
    directory: Vec<u8>,
    commands: Vec<Bytes>,
    commands_bytes: usize,
    events: u64,
}

impl EntryBuilder {
    /// Starts an entry with the proposer's time (milliseconds since 1970) and the digest of the
    /// leader's state machine.
    #[must_use]
    pub fn new(stamp_ms: u64, check: Option<DigestCheck>) -> Self {
        Self::with_latest_time(stamp_ms, None, check)
    }

    /// Starts an entry with the latest time at which it can have been stamped, if the time is in doubt.
    /// Its stamp is then the earliest.
    #[must_use]
    pub fn with_latest_time(
        stamp_ms: u64,
        latest_ms: Option<u64>,
        check: Option<DigestCheck>,
    ) -> Self {
        let mut head = Vec::with_capacity(64);
        head.put_u8(VERSION);
        head.put_varint(stamp_ms);
        if let Some(latest_ms) = latest_ms {
            let mut extensions = Extensions::default();
            extensions.set(LATEST_TIME, &latest_ms.to_le_bytes());
            extensions.put(&mut head);
        }
        head.put_u8(check.is_some().into());
        if let Some(check) = check {
            head.put_varint(check.index);
            head.put_raw(&check.digest.0);
        }
        Self {
            head,
            hunts: Vec::new(),
            hunt_indexes: HashMap::new(),
            directory: Vec::new(),
            commands: Vec::new(),
            commands_bytes: 0,
            events: 0,
        }
    }

    /// Adds a command.
    ///
    /// # Panics
    /// Never: an [`EncodedCommand`] is always valid.
    pub fn push(&mut self, command: &EncodedCommand) {
        let pushed = self.push_bytes(command.bytes().clone());
        pushed.expect("encoded by this crate");
        self.events += u64::from(command.events());
    }

    /// Adds an encoded command without counting its events.
    pub(crate) fn push_bytes(&mut self, bytes: Bytes) -> Result<(), DecodeError> {
        self.directory.put_len(bytes.len());
        match CommandRef::decode(&bytes)? {
            CommandRef::OpenSession { .. }
            | CommandRef::RaiseLevel { .. }
            | CommandRef::Group(_)
            | CommandRef::Pool(_)
            | CommandRef::Fork(_)
            | CommandRef::BackupTime { .. }
            | CommandRef::EvictSessions
            | CommandRef::Partitions { .. } => {
                self.directory.put_len(0);
            }
            CommandRef::Batch(batch) => {
                let body = Body::decode(batch.body)?;
                self.directory.put_len(body.hunts.len());
                for index in 0..body.hunts.len() {
                    let global = self.hunt_index(body.hunts.name(index));
                    self.directory.put_len(global);
                }
            }
        }
        self.commands_bytes += bytes.len();
        self.commands.push(bytes);
        Ok(())
    }

    fn hunt_index(&mut self, name: &str) -> usize {
        if let Some(&index) = self.hunt_indexes.get(name) {
            return index;
        }
        let index = self.hunt_indexes.len();
        self.hunts.put_str(name);
        self.hunt_indexes.insert(name.into(), index);
        index
    }

    /// Returns the entry's size so far. The finished entry is at most 20 bytes larger.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.head.len() + self.hunts.len() + self.directory.len() + self.commands_bytes
    }

    #[must_use]
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the encoded entry. Without commands it is a tick: it advances time, and
    /// starts and ends hunts that are due.
    #[must_use]
    pub fn finish(self) -> Bytes {
        let mut out = Vec::with_capacity(self.len_bytes() + 20);
        out.put_raw(&self.head);
        out.put_len(self.hunt_indexes.len());
        out.put_raw(&self.hunts);
        out.put_len(self.commands.len());
        out.put_raw(&self.directory);
        for command in &self.commands {
            out.put_raw(command);
        }
        out.into()
    }
}

/// An entry, borrowed. Decoding reads the head and the directory; commands are
/// decoded when asked for.
#[derive(Debug, Clone)]
pub struct EntryRef<'a> {
    extensions: ExtensionsRef<'a>,
    stamp_ms: u64,
    check: Option<DigestCheck>,
    hunts: Vec<&'a str>,
    commands: Commands<'a>,
}

impl<'a> EntryRef<'a> {
    /// Reads the head and checks the directory.
    ///
    /// # Errors
    /// When the bytes are damaged or of a later release.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8("entry")?;
        if version != VERSION {
            return Err(DecodeError::UnknownVersion {
                what: "entry",
                version,
                supported: VERSION,
            });
        }
        let stamp_ms = reader.varint("stamp")?;
        let extensions = ExtensionsRef::borrow(&mut reader, Record::Entry)?;
        let check = reader.option("digest check", |reader| {
            Ok(DigestCheck {
                index: reader.varint("digest index")?,
                digest: Digest(reader.array("digest")?),
            })
        })?;
        let mut hunts = Vec::new();
        for _ in 0..reader.count("hunts")? {
            hunts.push(reader.str("hunt")?);
        }
        let remaining = reader.count("commands")?;
        let directory = reader;
        let mut commands_bytes = 0_usize;
        for _ in 0..remaining {
            let item = DirectoryItem::read(&mut reader)?;
            commands_bytes = commands_bytes.saturating_add(item.bytes);
            let mut indexes = item.hunts;
            while let Some(index) = indexes.next()? {
                if index >= hunts.len() {
                    return Err(DecodeError::OutOfRange { what: "hunt index" });
                }
            }
        }
        let bodies = Reader::new(reader.raw(commands_bytes, "commands")?);
        reader.finish("entry")?;
        Ok(Self {
            extensions,
            stamp_ms,
            check,
            hunts,
            commands: Commands {
                remaining,
                directory,
                bodies,
            },
        })
    }

    /// Returns the proposer's time, milliseconds since 1970.
    #[must_use]
    pub fn stamp_ms(&self) -> u64 {
        self.stamp_ms
    }

    /// Returns the latest time at which the entry can have been stamped, if the time was in doubt.
    #[must_use]
    pub fn latest_ms(&self) -> Option<u64> {
        let value = self.extensions.get(LATEST_TIME)?;
        value.try_into().ok().map(u64::from_le_bytes)
    }

    /// Returns the digest of the leader's state machine.
    #[must_use]
    pub fn check(&self) -> Option<DigestCheck> {
        self.check
    }

    /// Returns the hunts that the commands concern, in order of first mention.
    #[must_use]
    pub fn hunts(&self) -> &[&'a str] {
        &self.hunts
    }

    /// Returns the commands, undecoded, in order.
    #[must_use]
    pub fn commands(&self) -> Commands<'a> {
        self.commands.clone()
    }

    /// Returns whether the entry begins with a batch of more events than a client can send. Only an
    /// amendment does, and it can take a tenth of a second to apply.
    #[must_use]
    pub fn is_long_to_apply(bytes: &'a [u8]) -> bool {
        let first_events = || match Self::decode(bytes).ok()?.commands().next()?.decode().ok()? {
            CommandRef::Batch(batch) => Some(batch.events().ok()?.remaining() as usize),
            _ => None,
        };
        bytes.len() > 8 * AMENDMENT_EVENTS_MAX && first_events() > Some(AMENDMENT_EVENTS_MAX)
    }

    /// Returns a hash of the entry that blanking does not change.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let check = self.check.map_or([0; 16], |it| it.digest.0);
        self.commands().fold(
            xxh3_64_with_seed(&check, self.stamp_ms),
            |seed, command| match command.decode() {
                Ok(CommandRef::Batch(it)) => {
                    let numbers = [it.epoch, it.sequence, it.payload_hash()].map(u64::to_le_bytes);
                    xxh3_64_with_seed(
                        it.session.as_bytes(),
                        xxh3_64_with_seed(numbers.as_flattened(), seed),
                    )
                }
                _ => xxh3_64_with_seed(command.bytes, seed),
            },
        )
    }

    /// Reads the whole entry, so that a second reading cannot fail.
    ///
    /// # Errors
    /// When anything is damaged, or the directory contradicts the commands.
    pub fn validate(&self) -> Result<Needs<'a>, DecodeError> {
        self.validate_and_inspect(|_| {})
    }

    /// Like [`Self::validate`], and shows each event to `inspect`.
    pub(crate) fn validate_and_inspect(
        &self,
        mut inspect: impl FnMut(&EventRef<'a>),
    ) -> Result<Needs<'a>, DecodeError> {
        let mut needs = Needs {
            level: self.extensions.level(),
            raises: None,
        };
        prefetch(self.commands.bodies.rest());
        if self.hunts.len() > 1 {
            check_distinct(&self.hunts)?;
        }
        // The last command that listed each hunt. This detects a command that lists a hunt
        // twice.
        let mut named_by = vec![None; self.hunts.len()];
        for (number, item) in self.commands().enumerate() {
            let mut listed = item.hunts;
            let command = item.decode()?;
            needs.level = needs.level.max(item.extensions()?.level());
            if let CommandRef::RaiseLevel { level, release } = command
                && needs.raises.is_none_or(|(highest, _)| highest < level)
            {
                needs.raises = Some((level, release));
            }
            if let CommandRef::OpenSession {
                fingerprint: 1.., ..
            } = command
            {
                needs.level = needs.level.max(LEVEL_EVENT_LOG);
            }
            if let CommandRef::Partitions { .. } = command {
                needs.level = needs.level.max(LEVEL_PARTITIONS);
            }
            if let CommandRef::Fork(_) | CommandRef::BackupTime { .. } = command {
                needs.level = needs.level.max(LEVEL_FORKS);
            }
            if let CommandRef::EvictSessions = command {
                needs.level = needs.level.max(LEVEL_EVICTION);
            }
            if let CommandRef::Pool(_) = command {
                needs.level = needs.level.max(LEVEL_POOLS);
            }
            if let CommandRef::Group(bytes) = command {
                needs.level = needs.level.max(GroupCommand::decode(bytes)?.level());
            }
            if let CommandRef::Batch(batch) = command {
                batch.acks()?;
                let body = Body::decode(batch.body)?;
                for index in 0..body.hunts.len() {
                    let Some(global) = listed.next()? else {
                        return Err(DecodeError::Contradiction { what: "directory" });
                    };
                    if self.hunts[global] != body.hunts.name(index) {
                        return Err(DecodeError::Contradiction { what: "directory" });
                    }
                    if named_by[global].replace(number) == Some(number) {
                        return Err(DecodeError::Contradiction { what: "hunts" });
                    }
                }
                let level = batch.level().max(body.validate_events(&mut inspect)?);
                needs.level = needs.level.max(level);
            }
            if listed.next()?.is_some() {
                return Err(DecodeError::Contradiction { what: "directory" });
            }
        }
        Ok(needs)
    }
}

/// Loads `bytes` into the CPU's cache. An entry has left the cache while it waited for its commit.
/// Decoding would wait for memory once for each event, since each length leads to the next event.
/// With batches of 500, this saves the nodes about 4 % of their CPU time (the median of five noisy pairs).
fn prefetch(bytes: &[u8]) {
    const CACHE_LINE_BYTES: usize = 64;
    std::hint::black_box(
        bytes
            .iter()
            .step_by(CACHE_LINE_BYTES)
            .fold(0, |sum, byte| sum ^ byte),
    );
}

/// The feature levels that an entry needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Needs<'a> {
    /// The feature level that must be in force before the entry.
    pub level: u32,
    /// The highest feature level that a command of the entry switches to, and the first release
    /// that reads that level.
    pub raises: Option<(u32, &'a str)>,
}

struct DirectoryItem<'a> {
    bytes: usize,
    hunts: HuntIndexes<'a>,
}

impl<'a> DirectoryItem<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let bytes = usize::try_from(reader.varint("command length")?).map_err(|_| {
            DecodeError::OutOfRange {
                what: "command length",
            }
        })?;
        let remaining = reader.count("hunts")?;
        let hunts = HuntIndexes {
            remaining,
            reader: *reader,
        };
        for _ in 0..remaining {
            reader.varint("hunt index")?;
        }
        Ok(Self { bytes, hunts })
    }
}

/// The hunts of one command, as indexes into the entry's hunts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HuntIndexes<'a> {
    remaining: usize,
    reader: Reader<'a>,
}

impl HuntIndexes<'_> {
    pub(crate) fn next(&mut self) -> Result<Option<usize>, DecodeError> {
        let Some(remaining) = self.remaining.checked_sub(1) else {
            return Ok(None);
        };
        self.remaining = remaining;
        let index = self.reader.varint("hunt index")?;
        usize::try_from(index)
            .map(Some)
            .map_err(|_| DecodeError::OutOfRange { what: "hunt index" })
    }
}

/// The commands of an entry, undecoded, in order.
#[derive(Debug, Clone)]
pub struct Commands<'a> {
    remaining: usize,
    directory: Reader<'a>,
    bodies: Reader<'a>,
}

impl<'a> Iterator for Commands<'a> {
    type Item = EncodedCommandRef<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        let item = DirectoryItem::read(&mut self.directory).expect("checked by decode");
        let bytes = self
            .bodies
            .raw(item.bytes, "command")
            .expect("checked by decode");
        Some(EncodedCommandRef {
            bytes,
            hunts: item.hunts,
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for Commands<'_> {}

/// One command of an entry, undecoded.
#[derive(Debug, Clone, Copy)]
pub struct EncodedCommandRef<'a> {
    bytes: &'a [u8],
    pub(crate) hunts: HuntIndexes<'a>,
}

impl<'a> EncodedCommandRef<'a> {
    #[must_use]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    #[inline]
    pub(crate) fn extensions(&self) -> Result<ExtensionsRef<'a>, DecodeError> {
        split_command(self.bytes).map(|(extensions, _)| extensions)
    }

    /// Reads the command's head.
    pub fn decode(&self) -> Result<CommandRef<'a>, DecodeError> {
        CommandRef::decode(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an entry with one hunt and one batch. `named` are the hunts that the batch
    /// itself names. `listed` are the hunt indexes that the entry's directory has for the
    /// batch.
    fn entry(named: &[&str], listed: &[u64]) -> Vec<u8> {
        let mut command = vec![1];
        command.put_str("session");
        command.put_varint(7);
        command.put_varint(1);
        command.put_len(named.len());
        named.iter().for_each(|name| command.put_str(name));
        // No expectations, no events.
        command.put_raw(&[0, 0]);

        let mut entry = vec![VERSION, 0, 0, 1];
        entry.put_str("hunt");
        entry.put_len(1);
        entry.put_len(command.len());
        entry.put_len(listed.len());
        listed.iter().for_each(|index| entry.put_varint(*index));
        entry.put_raw(&command);
        entry
    }

    #[test]
    fn a_directory_lists_each_hunt_of_a_command_once() {
        let validated = |named: &[&str], listed: &[u64]| {
            let entry = entry(named, listed);
            EntryRef::decode(&entry).and_then(|entry| entry.validate().map(drop))
        };
        let contradiction = |what| Err(DecodeError::Contradiction { what });
        assert_eq!(validated(&["hunt"], &[0]), Ok(()));
        assert_eq!(validated(&[], &[]), Ok(()));
        assert_eq!(
            validated(&["hunt", "hunt"], &[0, 0]),
            contradiction("hunts")
        );
        for (named, listed) in [
            (&["hunt", "hunt"][..], &[0][..]),
            (&["hunt"], &[0, 0]),
            (&["hunt"], &[]),
            (&["other"], &[0]),
        ] {
            assert_eq!(validated(named, listed), contradiction("directory"));
        }
        let out_of_range = DecodeError::OutOfRange { what: "hunt index" };
        assert_eq!(validated(&["hunt"], &[1]), Err(out_of_range));
    }
}
