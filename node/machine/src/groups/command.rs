//! The commands of groups, and their encoding.
//!
//! ```text
//! group-command = name:str change
//! change        = 1 policy start | 2 policy | 3 | 4 request control | 5 settle
//! ack           = group:str worker:str key:str first-offset further-offsets fence replay:flag
//! ```

use super::{Key, OnRejected, Policy};
use crate::codec::{DecodeError, Put, Reader};
use crate::level::{LEVEL_EVENT_LOG, LEVEL_GROUP_CONTROLS, LEVEL_GROUPS};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCommand {
    pub group: String,
    pub change: GroupChange,
}

impl GroupCommand {
    /// Returns the lowest feature level at which a log may hold the command.
    #[must_use]
    pub(crate) fn level(&self) -> u32 {
        match &self.change {
            GroupChange::Create { policy, .. } | GroupChange::Update(policy) => policy.level(),
            GroupChange::Control { control, .. } => control.level(),
            GroupChange::Settle(settle) => settle.level(),
            GroupChange::Delete => LEVEL_GROUPS,
        }
    }
}

impl Policy {
    /// Returns the lowest feature level at which a group can have these settings.
    #[must_use]
    pub(crate) fn level(&self) -> u32 {
        let least = match self.on_rejected {
            _ if !self.filter.hunt_prefixes.is_empty() => crate::LEVEL_PREFIXES,
            _ if !self.filter.custom_types.is_empty() => LEVEL_EVENT_LOG,
            OnRejected::Done => LEVEL_GROUPS,
            OnRejected::Retry | OnRejected::Park => LEVEL_GROUP_CONTROLS,
        };
        let kinds = self.filter.types.iter().map(|kind| kind.level());
        let effects = self.filter.effects.iter().map(|effect| effect.level());
        let level = kinds.chain(effects).fold(least, u32::max);
        level.max(self.extensions.level())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupChange {
    /// Creates the group, unless it exists with this policy.
    Create {
        policy: Policy,
        /// The first offset to deliver; `None` for the end of the log.
        start: Option<u64>,
    },
    Update(Policy),
    /// Deletes the group, if it exists.
    Delete,
    /// An operator's intervention.
    Control {
        /// An id that a retry repeats; 0 for none.
        request: u64,
        control: Control,
    },
    /// The leader's report on the workers.
    Settle(Settle),
}

/// An operator's intervention in a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Control {
    Pause(String),
    Resume,
    /// Delivers everything from this offset on, or from the end of the log, under new fences.
    Reset(Option<u64>),
    /// Stops the deliveries of a key, for this reason.
    Hold(Key, String),
    /// Ends a key's hold or backoff, and forgets its failed attempts.
    Release(Key),
    /// Settles a key's events through this offset without a handler, and releases the key.
    Skip(Key, u64),
    /// Gives parked events one more attempt.
    Replay(Selection),
    Discard(Selection),
    /// Releases held keys, as `Release` does.
    ReleaseHeld(Selection),
    /// Gives up every event below this offset, the earliest that any node keeps, and forgets all
    /// gaps.
    AcknowledgeLoss(u64),
}

/// A choice of parked events or of held keys. An empty field matches all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Selection {
    pub offsets: Vec<u64>,
    pub hunt: String,
    /// A text that the events' reason contains.
    pub reason: String,
    /// The most events, oldest first; 0 means no limit.
    pub limit: u32,
}

impl Selection {
    /// Returns whether the event of `key` at `offset` matches, whatever the limit.
    pub(super) fn matches(&self, offset: u64, key: &Key, reason: &str) -> bool {
        (self.offsets.is_empty() || self.offsets.contains(&offset))
            && (self.hunt.is_empty() || key.ids().0 == self.hunt)
            && reason.contains(&self.reason)
    }

    pub(super) fn count_max(&self) -> usize {
        match self.limit {
            0 => usize::MAX,
            limit => limit as usize,
        }
    }
}

/// Everything that has happened to a group's workers since the leader's last report. The parts
/// are applied in the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Settle {
    /// The term of the leader that made the progress commit. The progress commit is stale in any
    /// other term.
    pub term: u64,
    /// The group's version that the leader knew. The progress commit is stale at any other version.
    pub version: u64,
    /// The new floor. `keys` must name every key that is not listed yet and has an unsettled event
    /// below it.
    pub floor: u64,
    /// The keys whose progress differs from what the state and the new floor imply.
    pub keys: Vec<KeyProgress>,
    /// The results of replays.
    pub replayed: Vec<Replayed>,
    /// The earliest offset that any node keeps, if the group needs an earlier one.
    pub earliest: Option<u64>,
    /// The draining shards of which the owner has nothing in flight.
    pub drained: Vec<u8>,
    /// The workers that have left, or whose lease has ended.
    pub left: Vec<String>,
    /// The workers that have joined, each with the hash of its nonce.
    pub joined: Vec<(String, u64)>,
    /// A worker that has begun to stop, or has finished a further key since.
    pub stopping: Option<Stopping>,
}

/// A worker that starts no further handler. It gives up all keys but these.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stopping {
    pub worker: String,
    /// The keys whose handlers still run.
    pub running: Vec<Key>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyProgress {
    pub key: Key,
    /// Every event of the key below this offset is settled.
    pub next_offset: u64,
    /// A failed attempt at the event at that offset.
    pub failure: Option<Failure>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The attempt's number, from 1, or [`Self::UNCOUNTED`]. Only the next number is counted, so a
    /// failure can be reported twice.
    pub attempt: u32,
    /// Whether the handler wants the event parked at once.
    pub park: bool,
    /// The handler's own delay, in place of the backoff.
    pub delay_ms: Option<u64>,
    pub reason: String,
}

impl Failure {
    /// The number of an attempt that found its handler unavailable. The key only waits.
    pub const UNCOUNTED: u32 = 0;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replayed {
    pub offset: u64,
    /// The failure, after which the event stays parked.
    pub failure: Option<Failure>,
}

/// The acknowledgement of a delivery, as part of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ack {
    pub group: String,
    pub worker: String,
    pub key: Key,
    pub first_offset: u64,
    pub last_offset: u64,
    pub fence: u64,
    pub replay: bool,
}

fn unknown<T>(what: &'static str, tag: u8) -> Result<T, DecodeError> {
    Err(DecodeError::UnknownTag { what, tag })
}

impl GroupCommand {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_str(&self.group);
        match &self.change {
            GroupChange::Create { policy, start } => {
                out.put_u8(1);
                policy.put(out);
                out.put_option(*start, Put::put_varint);
            }
            GroupChange::Update(policy) => {
                out.put_u8(2);
                policy.put(out);
            }
            GroupChange::Delete => out.put_u8(3),
            GroupChange::Control { request, control } => {
                out.put_u8(4);
                out.put_varint(*request);
                control.put(out);
            }
            GroupChange::Settle(settle) => {
                out.put_u8(5);
                settle.put(out);
            }
        }
    }

    /// Decodes the bytes of a [`CommandRef::Group`](crate::CommandRef::Group).
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let what = "group command";
        let mut reader = Reader::new(bytes);
        let group = reader.string(what)?;
        let change = match reader.u8(what)? {
            1 => GroupChange::Create {
                policy: Policy::read(&mut reader)?,
                start: reader.option(what, |reader| reader.varint(what))?,
            },
            2 => GroupChange::Update(Policy::read(&mut reader)?),
            3 => GroupChange::Delete,
            4 => GroupChange::Control {
                request: reader.varint(what)?,
                control: Control::read(&mut reader)?,
            },
            5 => GroupChange::Settle(Settle::read(&mut reader)?),
            tag => return unknown(what, tag),
        };
        reader.finish(what)?;
        Ok(Self { group, change })
    }
}

impl Control {
    #[must_use]
    pub(crate) fn level(&self) -> u32 {
        match self {
            Self::ReleaseHeld(_) | Self::AcknowledgeLoss(_) => LEVEL_GROUP_CONTROLS,
            _ => LEVEL_GROUPS,
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Pause(reason) => {
                out.put_u8(1);
                out.put_str(reason);
            }
            Self::Resume => out.put_u8(2),
            Self::Reset(offset) => {
                out.put_u8(3);
                out.put_option(*offset, Put::put_varint);
            }
            Self::Hold(key, reason) => {
                out.put_u8(4);
                key.put(out);
                out.put_str(reason);
            }
            Self::Release(key) => {
                out.put_u8(5);
                key.put(out);
            }
            Self::Skip(key, offset) => {
                out.put_u8(6);
                key.put(out);
                out.put_varint(*offset);
            }
            Self::Replay(selection) => {
                out.put_u8(7);
                selection.put(out);
            }
            Self::Discard(selection) => {
                out.put_u8(8);
                selection.put(out);
            }
            Self::ReleaseHeld(selection) => {
                out.put_u8(9);
                selection.put(out);
            }
            Self::AcknowledgeLoss(earliest) => {
                out.put_u8(10);
                out.put_varint(*earliest);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "control";
        Ok(match reader.u8(what)? {
            1 => Self::Pause(reader.string(what)?),
            2 => Self::Resume,
            3 => Self::Reset(reader.option(what, |reader| reader.varint(what))?),
            4 => Self::Hold(Key::read(reader)?, reader.string(what)?),
            5 => Self::Release(Key::read(reader)?),
            6 => Self::Skip(Key::read(reader)?, reader.varint(what)?),
            7 => Self::Replay(Selection::read(reader)?),
            8 => Self::Discard(Selection::read(reader)?),
            9 => Self::ReleaseHeld(Selection::read(reader)?),
            10 => Self::AcknowledgeLoss(reader.varint(what)?),
            tag => return unknown(what, tag),
        })
    }
}

impl Selection {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_list(&self.offsets, |out, offset| out.put_varint(*offset));
        out.put_str(&self.hunt);
        out.put_str(&self.reason);
        out.put_varint(self.limit.into());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "selection";
        Ok(Self {
            offsets: reader.list(what, |reader| reader.varint(what))?,
            hunt: reader.string(what)?,
            reason: reader.string(what)?,
            limit: reader.varint_u32(what)?,
        })
    }
}

impl Settle {
    /// Whether the progress commit can change who owns a key.
    #[must_use]
    pub fn moves_shards(&self) -> bool {
        !(self.drained.is_empty() && self.left.is_empty() && self.joined.is_empty())
            || self.stopping.is_some()
    }

    fn level(&self) -> u32 {
        let mut failures = self.keys.iter().filter_map(|it| it.failure.as_ref());
        match self.stopping.is_some() || failures.any(|it| it.attempt == Failure::UNCOUNTED) {
            true => LEVEL_GROUP_CONTROLS,
            false => LEVEL_GROUPS,
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_varint(self.term);
        out.put_varint(self.version);
        out.put_varint(self.floor);
        out.put_list(&self.keys, |out, progress| {
            progress.key.put(out);
            // Most keys are close to the floor, so the distance is short.
            out.put_zigzag(progress.next_offset.wrapping_sub(self.floor).cast_signed());
            out.put_option(progress.failure.as_ref(), |out, failure| failure.put(out));
        });
        out.put_list(&self.replayed, |out, replayed| {
            out.put_varint(replayed.offset);
            out.put_option(replayed.failure.as_ref(), |out, failure| failure.put(out));
        });
        out.put_option(self.earliest, Put::put_varint);
        out.put_bytes(&self.drained);
        out.put_list(&self.left, |out, name| out.put_str(name));
        out.put_list(&self.joined, |out, (name, nonce)| {
            out.put_str(name);
            out.put_varint(*nonce);
        });
        // Below feature level 7 the command ends here.
        if let Some(stopping) = &self.stopping {
            out.put_str(&stopping.worker);
            out.put_list(&stopping.running, |out, key| key.put(out));
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "settle";
        let (term, version) = (reader.varint(what)?, reader.varint(what)?);
        let floor = reader.varint(what)?;
        Ok(Self {
            term,
            version,
            floor,
            keys: reader.list(what, |reader| {
                Ok(KeyProgress {
                    key: Key::read(reader)?,
                    next_offset: floor.wrapping_add_signed(reader.zigzag(what)?),
                    failure: reader.option(what, Failure::read)?,
                })
            })?,
            replayed: reader.list(what, |reader| {
                Ok(Replayed {
                    offset: reader.varint(what)?,
                    failure: reader.option(what, Failure::read)?,
                })
            })?,
            earliest: reader.option(what, |reader| reader.varint(what))?,
            drained: reader.bytes(what)?.to_vec(),
            left: reader.list(what, |reader| reader.string(what))?,
            joined: reader.list(what, |reader| {
                Ok((reader.string(what)?, reader.varint(what)?))
            })?,
            stopping: match reader.is_empty() {
                true => None,
                false => Some(Stopping {
                    worker: reader.string(what)?,
                    running: reader.list(what, Key::read)?,
                }),
            },
        })
    }
}

impl Failure {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_varint(self.attempt.into());
        out.put_flag(self.park);
        out.put_option(self.delay_ms, Put::put_varint);
        out.put_str(&self.reason);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "failure";
        Ok(Self {
            attempt: reader.varint_u32(what)?,
            park: reader.flag(what)?,
            delay_ms: reader.option(what, |reader| reader.varint(what))?,
            reason: reader.string(what)?,
        })
    }
}

pub(crate) fn put_acks(out: &mut Vec<u8>, acks: &[Ack]) {
    out.put_list(acks, |out, ack| {
        out.put_str(&ack.group);
        out.put_str(&ack.worker);
        ack.key.put(out);
        out.put_varint(ack.first_offset);
        out.put_varint(ack.last_offset.wrapping_sub(ack.first_offset));
        out.put_varint(ack.fence);
        out.put_flag(ack.replay);
    });
}

/// Decodes the acknowledgements of a batch; empty bytes hold none.
pub(crate) fn read_acks(bytes: &[u8]) -> Result<Vec<Ack>, DecodeError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let what = "acknowledgement";
    let mut reader = Reader::new(bytes);
    let acks = reader.list(what, |reader| {
        let (group, worker) = (reader.string(what)?, reader.string(what)?);
        let key = Key::read(reader)?;
        let first_offset = reader.varint(what)?;
        Ok(Ack {
            group,
            worker,
            key,
            first_offset,
            last_offset: first_offset.wrapping_add(reader.varint(what)?),
            fence: reader.varint(what)?,
            replay: reader.flag(what)?,
        })
    })?;
    reader.finish(what)?;
    Ok(acks)
}
