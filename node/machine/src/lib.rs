//! The pure core of huntlog: a deterministic state machine over the entries of
//! a partition's log.
//!
//! Commands go in, outcomes come out, and nothing else: no clock, no storage, no network,
//! no randomness. Time enters with each entry. The same log gives the same state,
//! outcomes, records and digests on every node (I7). The invariants I1 to I12 are listed
//! in docs/internals/invariants.md.
//!
//! ```text
//! Batch --encode_batch--> EncodedCommand --EntryBuilder--> entry bytes
//!                                                             | the log
//! Applied { results, record } <--Machine::apply--------------+
//! (entry, record) --committed::events--> CommittedEvent         queries, View
//! ```
//!
//! | module | content |
//! |---|---|
//! | `event`, `ruling`, `definition`, `answer`, `signs`, `digit_groups`, `spelled` | the input from clients |
//! | `codec` | the encodings of entries and commands, and the extensions of stored records |
//! | `workflow` | the states of a hunt and their transitions, as one table |
//! | `hunt` | one hunt: rules, players, scoreboard, unlocked clues |
//! | `hunts` | all hunts of a partition, and those that are due or frozen |
//! | `sessions` | exactly-once: sequences, epochs, idempotency keys, results, forgetting |
//! | `groups` | consumer groups: progress, retries, parked events, key shards |
//! | `topics` | the entries that have each kind of event and of effect |
//! | `outcome`, `effect`, `reject` | the results of batches and events |
//! | `apply`, `machine`, `view` | the fold over the log, and queries on its state |
//! | `names` | a hash index of hunts and sessions by name, for the fold |
//! | `level` | feature levels: which release reads which log |
//! | `fork` | restores, and the epochs and fences after them |
//! | `pools` | added partitions, and the ids that belong to them |
//! | `erasure` | erased players and deleted hunts, and the blanking of their texts |
//! | `digest` | detection of replicas that diverge |
//! | `record`, `committed` | the records of apply's decisions; committed events for readers |
//! | `past` | a hunt at any moment, what-if, and amendments |
//! | `snapshot` | the whole state as bytes, and back |
//! | `limits` | the bounds of every table |

// The hooks of the fault-injection harness.
#[macro_use(crossed, planted, threshold)]
extern crate huntlog_ids;

mod answer;
mod apply;
mod bookmark;
mod codec;
pub mod committed;
mod definition;
mod demand;
mod digest;
pub mod digit_groups;
mod effect;
mod erasure;
mod event;
mod event_copy;
mod fork;
pub mod groups;
mod hunt;
mod hunts;
mod id;
mod key_usage;
mod level;
pub mod limits;
mod log;
mod machine;
mod names;
mod numbered;
mod outcome;
pub mod past;
mod pools;
pub mod record;
mod reject;
mod ruling;
mod sessions;
mod signs;
mod snapshot;
pub mod spelled;
mod topics;
mod unicode_17;
mod view;
pub mod workflow;

pub use answer::{AnswerRule, answer_hash, derived_salt, normalise};
pub use apply::InDoubt;
pub use bookmark::Bookmark;
pub use codec::DecodeError;
pub use codec::batch::{
    CommandRef, EncodedCommand, encode_backup_time, encode_batch, encode_evict_sessions,
    encode_fork, encode_group_command, encode_open_session, encode_partitions, encode_pool_command,
    encode_raise_level, encode_reopen_session, encode_settled_batch, events_hash,
};
pub use codec::conditions::Conditions;
pub use codec::entry::{EntryBuilder, EntryRef};
pub use codec::event::{EventRef, KindRef};
pub use codec::extension::{Extension, Extensions};
pub use codec::metadata::MetadataRef;
pub(crate) use definition::DefinitionFault;
pub use definition::{Clue, Hint, HuntDefinition, Lockout, RequiredCount, Setting, Treasure};
pub use demand::Demand;
pub use digest::{Digest, DigestCheck};
pub use effect::{Effect, EffectType, Effects};
pub use erasure::Blanker;
pub use event::{Batch, Event, EventKind, EventType, ExpectedRevision};
pub use fork::{Cut, Fork, Forked};
pub use hunt::{
    Amending, ClueStats, Frozen, Hunt, PlayerRef, PlayerStatus, ScoreboardRow, TreasureStats,
};
pub(crate) use hunt::{EntryIndex, LastSolve};
pub use huntlog_ids::{Layout, LogId, NodeId, PartitionId, Pool, composed};
pub use id::{decomposed, is_unseen};
pub use key_usage::KeyShortage;
pub use level::{
    FIRST_LEVEL, LATEST_LEVEL, LEVEL_CONDITIONS, LEVEL_CURSORS, LEVEL_DOUBT, LEVEL_ERASURE,
    LEVEL_INPUT_CHECKS, LEVEL_KEY_WINDOWS, LEVEL_KEYS, LEVEL_PARTITIONS, LEVEL_PLACEMENT,
    LEVEL_PREFIXES, LEVEL_RESULT_LIMITS, LEVEL_RULINGS, LOWEST_SERVED_LEVEL, LevelRange,
    release_of,
};
pub(crate) use level::{
    LEVEL_AMENDMENTS, LEVEL_CORRECTION_EFFECTS, LEVEL_EVENT_LOG, LEVEL_GROUPS, LEVEL_RANKS,
};
pub use limits::Limits;
pub use log::Timestamp;
pub use machine::{ApplyError, Machine};
pub use outcome::{
    Applied, BatchOutcome, BatchResult, CommandResult, EarlierBatch, EventOutcome, Refusal,
    SessionRefusal, partition_among,
};
pub use pools::{PoolCommand, PoolRefusal};
pub use record::RecordHeader;
pub use reject::{RejectReason, RejectedEvent};
pub(crate) use ruling::EncodedRuling;
pub use ruling::{Claim, Progress, Ruling, RulingKind};
pub use sessions::{KeyWindow, SessionInfo, key_session};
pub use snapshot::{BlankedSnapshot, RestoreError};
pub use view::View;
pub use workflow::HuntState;
