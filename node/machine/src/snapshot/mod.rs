//! Snapshots: the whole state as bytes, and back.
//!
//! ```text
//! snapshot = "huntlog machine" version:u8 frame...
//! frame    = length:varint extensions kind:u8 content
//! ```
//! Version 1 is written at feature level 1, and version 2 from level 2 on. They differ in
//! how the head frame begins. In version 1 it begins with all the limits. In version 2 it
//! begins with the level, the first release that reads that level, and a list of the
//! limits that are not at their defaults. The head frame ends with the number of partitions if
//! there are several. From level 5 on it always has that number, and then the first indexed entry.
//! From level 6 on the first counted entry follows, and the frames of hunts and players are longer:
//! see `later_fields`. From level 8 on its first entry follows too, and those frames grow again.
//! From level 9 on the head frame ends with the time of the last backup, and the forks. From level 10
//! on the pools and the reserved names follow, and from level 11 on the marks of erasures. From level 12
//! on it ends with the number of the next result, and a result's frame ends with its own number.
//! From level 14 on, lists of log entries have another encoding (see `EntryIndex`), and a new field is
//! an [extension](crate::codec::extension).
//!
//! Frames come in the order of their kinds, except that a hunt is followed by the rest of its
//! winners, its players and its erasures, and that deleted hunts, keys, topics and groups come before the digests. The last frame
//! carries a hash over everything before it: the full-state hash, equal on all replicas that have
//! applied the same entries. A snapshot does not depend on whether its machine reached the state by
//! replay or from another snapshot.

mod blank;
#[cfg(test)]
mod extension_tests;
mod later_fields;
mod restore;
mod write;

use std::io;

use thiserror::Error;

pub use blank::BlankedSnapshot;

use crate::codec::{DecodeError, Put, Reader};
use crate::groups::Stale;
use crate::level::{FIRST_LEVEL, LEVEL_GROUPS, LEVEL_KEYS, LEVEL_RESULT_LIMITS};
use crate::numbered::numbered_enum;
use crate::outcome::StoredOutcome;
use crate::sessions::StoredResult;
use crate::{Digest, LevelRange, Limits, RejectedEvent, limits};

const MAGIC: &[u8; 15] = b"huntlog machine";
/// The version at feature level 1.
const VERSION_1: u8 = 1;
/// The version at feature level [`LEVEL_VERSIONING`](crate::level::LEVEL_VERSIONING) and above.
const VERSION_2: u8 = 2;

numbered_enum! {
    enum Frame {
        /// Limits, position, time, counts.
        Head = 1,
        /// One hunt. Hunts are ordered by slot.
        Hunt = 2,
        /// One player of the preceding hunt. Players are ordered by id.
        Player = 3,
        /// One session. Sessions are ordered by name.
        Session = 4,
        /// The stored result of one batch. The oldest result comes first.
        Result = 5,
        /// The state's digest after each of the most recent entries.
        Digests = 6,
        /// The hash of all bytes before this frame.
        End = 7,
        /// A treasure's winners that did not fit into the preceding hunt's frame. Written at
        /// feature level 3 and above.
        Winners = 8,
        /// The entries of one topic. Like the next three, written at feature level 5 and above.
        Topic = 9,
        /// One group. Groups are ordered by name.
        Group = 10,
        /// One listed key of the preceding group.
        GroupKey = 11,
        /// One parked event of the preceding group.
        GroupParked = 12,
        /// One idempotency key, the oldest first. Written at feature level 11 and above.
        Key = 13,
        /// One erased player of the preceding hunt, or the answers that have been right at one clue.
        Erasure = 14,
        /// One deleted hunt. Like the previous kind, written at feature level 11 and above.
        Deleted = 15,
        /// One idempotency key with the short window. Written at feature level 12 and above.
        ShortKey = 16,
    }
}

impl Frame {
    fn from_tag(tag: u8) -> Result<Self, DecodeError> {
        Self::from_number(tag).ok_or(DecodeError::UnknownTag {
            what: "snapshot frame",
            tag,
        })
    }
}

/// An error that kept a snapshot from being restored. No machine was made; one can be
/// restored from another snapshot, or by replaying the log from its beginning.
#[derive(Debug, Error)]
pub enum RestoreError {
    #[error("the snapshot cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("this is not a machine snapshot")]
    NotASnapshot,
    #[error(
        "the snapshot has version {0}, and this release reads versions {VERSION_1} and {VERSION_2}; run the release that wrote it, or a newer one"
    )]
    VersionUnknown(u8),
    #[error(
        "the snapshot is of feature level {level}, and this release reads level {supported}; run release {release} or a newer one on this node"
    )]
    LevelUnknown {
        /// The feature level in force in the snapshot.
        level: u32,
        /// The first release that reads that level.
        release: String,
        supported: LevelRange,
    },
    #[error("the snapshot is damaged: {0}")]
    Decode(#[from] DecodeError),
    /// The snapshot has been altered.
    #[error("the snapshot is damaged: its hash is {ours}, but it records {theirs}")]
    HashMismatch { ours: Digest, theirs: Digest },
    /// The snapshot was made under different limits, so the same entries could have different
    /// outcomes here.
    #[error(
        "the snapshot was made with different limits from this release's: limit {number} is {theirs} there and {ours} here; they must be equal"
    )]
    LimitsDiffer {
        number: u64,
        /// The limit's value in this release; 0 when this release has no such limit.
        ours: u64,
        /// The limit's value in the snapshot.
        theirs: u64,
    },
}

/// The number of limits in version 1, which never changes.
const VERSION_1_LIMITS: usize = 11;

/// Returns the limits that affect outcomes, in the order in which snapshots number them
/// (from 1). A limit that is not in force at `level` has its default value.
fn numbered(limits: &Limits, level: u32) -> [u64; limits::NUMBERED] {
    let Limits {
        max_sessions,
        session_idle_ms,
        evictable_idle_ms,
        idle_step_ms_max,
        forgotten_per_entry_max,
        result_budget_bytes,
        results_per_session,
        last_result_bytes_max,
        // The machine itself does not use this limit.
        max_in_flight: _,
        digests_kept,
        // Its value depends on the level.
        hunts_max: _,
        players_per_hunt_max,
        unlocked_bytes_per_entry,
        groups_max,
        group_keys_max,
        group_parked_max,
        keys_per_identity_max,
        key_kept_ms,
    } = limits;
    let since = |first_level: u32, position: usize, value: u64| match level < first_level {
        true => DEFAULTS[position],
        false => value,
    };
    [
        (*max_sessions).into(),
        *session_idle_ms,
        *evictable_idle_ms,
        *idle_step_ms_max,
        (*forgotten_per_entry_max).into(),
        *result_budget_bytes,
        (*results_per_session).into(),
        *last_result_bytes_max as u64,
        (*digests_kept).into(),
        limits.hunts_max_at(level).into(),
        (*players_per_hunt_max).into(),
        since(LEVEL_RESULT_LIMITS, 11, *unlocked_bytes_per_entry),
        since(LEVEL_GROUPS, 12, (*groups_max).into()),
        since(LEVEL_GROUPS, 13, (*group_keys_max).into()),
        since(LEVEL_GROUPS, 14, (*group_parked_max).into()),
        since(LEVEL_KEYS, 15, (*keys_per_identity_max).into()),
        since(LEVEL_KEYS, 16, *key_kept_ms),
    ]
}

/// The default values, which version 2 omits from its list of limits. They never change. A
/// newly added limit must default to a value at which it has no effect.
const DEFAULTS: [u64; limits::NUMBERED] = [
    1_000_000,
    604_800_000,
    3_600_000,
    10_000,
    1_024,
    67_108_864,
    64,
    64,
    65_536,
    100_000,
    1_000_000,
    u64::MAX,
    256,
    65_536,
    10_000,
    1_000_000,
    87_000_000,
];

/// Appends all limits in order, in the format of version 1.
fn put_limits(out: &mut Vec<u8>, limits: &Limits) {
    for value in numbered(limits, FIRST_LEVEL)
        .into_iter()
        .take(VERSION_1_LIMITS)
    {
        out.put_varint(value);
    }
}

/// Appends the limits that are not at their defaults, as number and value, ordered by
/// number.
fn put_limit_list(out: &mut Vec<u8>, limits: &Limits, level: u32) {
    let values = numbered(limits, level).into_iter().zip(DEFAULTS);
    let listed: Vec<(u64, u64)> = (1..)
        .zip(values)
        .filter(|(_, (value, default))| value != default)
        .map(|(number, (value, _))| (number, value))
        .collect();
    out.put_len(listed.len());
    for (number, value) in listed {
        out.put_varint(number);
        out.put_varint(value);
    }
}

/// Checks that a list of limits equals `limits`. A limit that is not in the list has its
/// default value.
fn check_limit_list(
    reader: &mut Reader<'_>,
    limits: &Limits,
    level: u32,
) -> Result<(), RestoreError> {
    let mut theirs = DEFAULTS;
    for _ in 0..reader.count("limits")? {
        let number = reader.varint("limit")?;
        let value = reader.varint("limit")?;
        let position = usize::try_from(number).ok().and_then(|n| n.checked_sub(1));
        let Some(listed) = position.and_then(|position| theirs.get_mut(position)) else {
            let ours = 0;
            let theirs = value;
            return Err(RestoreError::LimitsDiffer {
                number,
                ours,
                theirs,
            });
        };
        *listed = value;
    }
    check_limits(theirs, limits, level)
}

fn check_limits(
    theirs: [u64; limits::NUMBERED],
    limits: &Limits,
    level: u32,
) -> Result<(), RestoreError> {
    let both = (1..).zip(numbered(limits, level).into_iter().zip(theirs));
    match both.into_iter().find(|(_, (ours, theirs))| ours != theirs) {
        None => Ok(()),
        Some((number, (ours, theirs))) => Err(RestoreError::LimitsDiffer {
            number,
            ours,
            theirs,
        }),
    }
}

const DROPPED: u8 = 0;
const PLAIN: u8 = 1;
const OUTCOMES: u8 = 2;
const REVISION_MISMATCH: u8 = 3;
const NOT_HERE: u8 = 4;
const ACK_STALE: u8 = 5;
const REJECTED: u8 = 6;

fn put_result(out: &mut Vec<u8>, result: &StoredResult) {
    out.put_raw(&result.payload_hash.to_le_bytes());
    out.put_varint(result.log_index);
    out.put_varint(result.time_ms);
    match &result.kept {
        StoredOutcome::Dropped => out.put_u8(DROPPED),
        StoredOutcome::Plain {
            first_offset,
            base_revision,
            events,
        } => {
            out.put_u8(PLAIN);
            out.put_varint(*first_offset);
            out.put_varint(*base_revision);
            out.put_varint((*events).into());
        }
        StoredOutcome::Outcomes(encoded) => {
            out.put_u8(OUTCOMES);
            out.put_bytes(encoded);
        }
        StoredOutcome::RevisionMismatch {
            expectation,
            actual,
        } => {
            out.put_u8(REVISION_MISMATCH);
            out.put_varint((*expectation).into());
            out.put_varint(*actual);
        }
        StoredOutcome::AckStale { position, why } => {
            out.put_u8(ACK_STALE);
            out.put_varint((*position).into());
            out.put_u8(why.number());
        }
        StoredOutcome::Rejected(event) => {
            out.put_u8(REJECTED);
            event.put(out);
        }
        StoredOutcome::NotHere { position } => {
            out.put_u8(NOT_HERE);
            out.put_varint((*position).into());
        }
    }
}

fn read_result(reader: &mut Reader<'_>) -> Result<StoredResult, DecodeError> {
    Ok(StoredResult {
        payload_hash: u64::from_le_bytes(reader.array("payload hash")?),
        log_index: reader.varint("log index")?,
        time_ms: reader.varint("time")?,
        kept: match reader.u8("result")? {
            DROPPED => StoredOutcome::Dropped,
            PLAIN => StoredOutcome::Plain {
                first_offset: reader.varint("first offset")?,
                base_revision: reader.varint("base revision")?,
                events: reader.varint_u32("events")?,
            },
            OUTCOMES => StoredOutcome::Outcomes(reader.bytes("outcomes")?.into()),
            REVISION_MISMATCH => StoredOutcome::RevisionMismatch {
                expectation: reader.varint_u32("expectation")?,
                actual: reader.varint("revision")?,
            },
            ACK_STALE => StoredOutcome::AckStale {
                position: reader.varint_u32("acknowledgement")?,
                why: Stale::from_number(reader.u8("acknowledgement")?).ok_or(
                    DecodeError::OutOfRange {
                        what: "acknowledgement",
                    },
                )?,
            },
            REJECTED => StoredOutcome::Rejected(RejectedEvent::read(reader)?),
            NOT_HERE => StoredOutcome::NotHere {
                position: reader.varint_u32("hunt")?,
            },
            tag => {
                return Err(DecodeError::UnknownTag {
                    what: "result",
                    tag,
                });
            }
        },
    })
}
