//! Limits on the machine's tables, and on the results of an entry.
//!
//! | data | maximum size | follows from |
//! |---|---|---|
//! | the names of clues that an event unlocks | 16 KiB | [`UNLOCKED_BYTES_PER_EVENT_MAX`] |
//! | the names of clues that an entry's events unlock | 1 MiB, plus 256 bytes for each event | [`Limits::unlocked_bytes_per_entry`], [`UNLOCKED_BYTES_PER_EVENT_MIN`] |
//! | the outcomes of a batch, in its session | 2.3 MB; 8 MiB for an amendment | the row above, 4,096 events or [`AMENDMENT_ENTRY_EVENTS_MAX`] |
//! | the results of all sessions, in memory or in a snapshot | 64 MiB | [`Limits::result_budget_bytes`] |
//! | the record of an entry | 3 MB; 9 MB for an amendment, or 46 MB ([`RECORD_BYTES_MAX`]) with scheduled starts and ends of hunts | the rows above; [`FORMER_HUNTS_MAX`] hunts can start and end in one entry |
//! | a frame of a snapshot | 3 MB or an amendment's outcomes, plus up to 5 bytes for each log entry of a hunt | a definition, its clues and treasures, [`WINNERS_PER_FRAME_MAX`]; the outcomes of a batch |
//!
//! At feature levels 1 and 2, events name every clue that they unlock. The names can take
//! 0.6 MB for an event, and gigabytes for an entry. So while the entry is applied, a bit
//! set of at most a kilobyte stands for the names of an event. The entry's record has the
//! names only if all results take at most [`RECORD_RESULTS_BYTES_MAX`], and sessions store
//! them within [`Limits::result_budget_bytes`]. At these levels, frames of snapshots have
//! no limit on winners.
//!
//! The node has limits of its own, above all on messages and on memory: see the table of
//! sizes in `docs/reference/limits.md`.

pub use huntlog_ids::ID_BYTES_MAX;

use crate::level::LEVEL_STREAMS;

/// The limits of the replicated state.
///
/// Limits decide outcomes, so they belong to the log version: every replica, and every
/// release that reads this log version, must use the same ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The most sessions kept. At the limit, opening a session evicts the one idle
    /// longest, if it has been idle for [`evictable_idle_ms`](Self::evictable_idle_ms).
    pub max_sessions: u32,
    /// The log time after which an unused session is forgotten.
    pub session_idle_ms: u64,
    /// The idle time after which a session can be evicted to make room for a new one.
    pub evictable_idle_ms: u64,
    /// The most idle time that a session accrues between two consecutive entries, however far
    /// apart their times are. So neither a clock jump nor a week-long outage expires a session.
    pub idle_step_ms_max: u64,
    /// The most idle sessions, and the most keys, forgotten per entry, so that no entry stalls the log.
    pub forgotten_per_entry_max: u32,
    /// Memory for the results of applied batches, over all sessions. The oldest
    /// are dropped first.
    pub result_budget_bytes: u64,
    /// The number of recent results that a session keeps to answer retries.
    pub results_per_session: u32,
    /// The size limit for pinning a session's last result, in encoded bytes. A pinned result is
    /// kept as long as the session, even beyond the result budget. It also applies to the result of
    /// an idempotency key.
    pub last_result_bytes_max: usize,
    /// The most batches of one session in flight at once. The machine itself does not
    /// need this limit: sequence numbers order the batches.
    pub max_in_flight: u32,
    /// The number of latest entries whose digests are kept for comparison.
    pub digests_kept: u32,
    /// The most hunts that are not deleted, from feature level 14 on. See [`Self::hunts_max_at`].
    pub hunts_max: u32,
    /// The most players registered for one hunt, whatever its definition says.
    pub players_per_hunt_max: u32,
    /// An entry's budget for names of unlocked clues, in message bytes. An event is not charged
    /// if its names take at most [`UNLOCKED_BYTES_PER_EVENT_MIN`]. An event that exceeds the
    /// budget gives only the number of clues. In force from feature level 3 on.
    pub unlocked_bytes_per_entry: u64,
    pub groups_max: u32,
    /// The most keys that a group lists. At the limit, the leader reads no further events.
    pub group_keys_max: u32,
    /// The most parked events of a group. At the limit, a key is held instead.
    pub group_parked_max: u32,
    /// The most idempotency keys of one identity in each window, without [`Self::key_reserve`].
    pub keys_per_identity_max: u32,
    /// The time on the sessions' idle clock after which an idempotency key is forgotten.
    pub key_kept_ms: u64,
}

/// The promise is ten minutes, and each jump of a clock can cost [`Limits::idle_step_ms_max`].
const SHORT_KEY_KEPT_MS: u64 = 11 * 60 * 1_000;

/// The number of limits that decide outcomes. Snapshots identify each of them by a number.
pub(crate) const NUMBERED: usize = 17;

impl Limits {
    /// The limits of this log version.
    pub const DEFAULT: Self = Self {
        max_sessions: 1_000_000,
        session_idle_ms: 7 * 24 * 60 * 60 * 1_000,
        evictable_idle_ms: 60 * 60 * 1_000,
        idle_step_ms_max: 10_000,
        forgotten_per_entry_max: 1_024,
        result_budget_bytes: 64 << 20,
        results_per_session: 64,
        last_result_bytes_max: 64,
        max_in_flight: 32,
        digests_kept: 65_536,
        hunts_max: 2_000_000,
        players_per_hunt_max: 1_000_000,
        unlocked_bytes_per_entry: 1 << 20,
        groups_max: 256,
        group_keys_max: 65_536,
        group_parked_max: 10_000,
        keys_per_identity_max: 1_000_000,
        // The promise is 24 hours, and each jump of a clock can cost `idle_step_ms_max`.
        key_kept_ms: (24 * 60 + 10) * 60 * 1_000,
    };

    /// Returns the most hunts that are not deleted, at feature level `level`.
    pub fn hunts_max_at(&self, level: u32) -> u32 {
        match level < LEVEL_STREAMS {
            true => self.hunts_max.min(FORMER_HUNTS_MAX),
            false => self.hunts_max,
        }
    }

    /// Returns the most hunt ids, those of deleted hunts included, at feature level `level`.
    pub fn hunt_ids_max_at(&self, level: u32) -> u64 {
        let ids_per_hunt = match level < LEVEL_STREAMS {
            true => FORMER_HUNT_IDS_PER_HUNT,
            false => HUNT_IDS_PER_HUNT,
        };
        u64::from(self.hunts_max_at(level)) * ids_per_hunt
    }

    /// Returns the most loads, which are sessions that never expire. The rest of the table stays free
    /// for other sessions. It decides outcomes from feature level 14 on.
    pub const fn loads_max(&self) -> u32 {
        self.max_sessions.div_ceil(4)
    }

    /// Returns the most idempotency keys of all identities, so that no single one can take them all.
    pub const fn keys_max(&self) -> u32 {
        self.keys_per_identity_max + self.keys_per_identity_max.div_ceil(4)
    }

    /// Returns the keys beyond both limits that only batches with other events than `Custom` can
    /// take. Like the next two limits, it decides outcomes from feature level 12 on.
    pub const fn key_reserve(&self) -> u32 {
        self.keys_per_identity_max.div_ceil(4)
    }

    /// Returns the last part of the reserve, which only batches with an organiser's event can take.
    pub(crate) const fn organisers_key_reserve(&self) -> u32 {
        self.key_reserve().div_ceil(5)
    }

    /// Returns the time on the idle clock after which a key with the short window is forgotten.
    pub fn short_key_kept_ms(&self) -> u64 {
        SHORT_KEY_KEPT_MS.min(self.key_kept_ms / 2)
    }

    /// Returns the most keys of a group, counting those that its leader has not read itself.
    ///
    /// A new leader can fill the list up to `group_keys_max` while workers still hold other keys,
    /// which an earlier leader delivered. Beyond this bound such deliveries are refused, and come
    /// again. Apply decides by it, so it changes only with a feature level.
    pub const fn group_keys_hard_max(&self) -> usize {
        2 * self.group_keys_max as usize + 4_096
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

const _: () = {
    let limits = Limits::DEFAULT;
    // A session keeps enough results to answer a retry of any batch in flight.
    assert!(limits.max_in_flight <= limits.results_per_session);
    // A session becomes evictable before it expires.
    assert!(limits.evictable_idle_ms < limits.session_idle_ms);
    // No single jump of the clock gets a session evicted or forgotten.
    assert!(limits.idle_step_ms_max < limits.evictable_idle_ms);
    // One event can use only a small part of its entry's budget for names.
    assert!(64 * UNLOCKED_BYTES_PER_EVENT_MAX as u64 <= limits.unlocked_bytes_per_entry);
    // The short window carries 1,500 keys a second for ever.
    assert!(1_500 * SHORT_KEY_KEPT_MS / 1_000 < limits.keys_per_identity_max as u64);
    // One new result cannot evict all others.
    assert!(limits.unlocked_bytes_per_entry < limits.result_budget_bytes / 8);
};

/// The number of the latest superseded openings whose late copies are refused. That is enough for
/// 10,000 producers that restart three times. It decides outcomes from feature level 14 on.
pub const SUPERSEDED_NONCES_MAX: usize = 32_768;

/// The number of shards of a group, which is also its most workers.
pub const SHARDS: usize = 256;

/// The most keys that the stopping workers of a group retain together. A worker whose running
/// handlers do not fit keeps its shards until they do.
pub(crate) const RETAINED_KEYS_MAX: usize = 1_024;

pub const CLUES_MAX: usize = 4_096;
pub const TREASURES_MAX: usize = 4_096;
pub const HINTS_PER_CLUE_MAX: usize = 256;
/// The longest answer that is compared by case folding, in bytes. Folding takes place
/// while the log is applied, so longer answers are compared by `AnswerRule::UpperCase`.
pub(crate) const FOLDED_ANSWER_BYTES_MAX: usize = 512;

/// Each event's guaranteed allowance for names of unlocked clues, in message bytes. It applies
/// even when the entry's budget is used up, so players of small hunts always see the names.
pub const UNLOCKED_BYTES_PER_EVENT_MIN: usize = 256;
/// The limit on one event's names of unlocked clues, in message bytes. Without it, thousands of
/// 100-byte requests could each produce a record and an answer of half a megabyte. Like
/// [`UNLOCKED_BYTES_PER_EVENT_MIN`], this limit decides outcomes from feature level 3 on, so
/// changing it needs a new level.
pub(crate) const UNLOCKED_BYTES_PER_EVENT_MAX: usize = 16 << 10;
/// The bytes around the name of an unlocked clue in a message: three nested fields, each
/// with a tag and a length of at most two bytes.
pub const UNLOCKED_FRAMING_BYTES: usize = 9;

/// The most winners of treasures in one frame of a snapshot. In force from feature level
/// 3 on, and part of the snapshot's format.
pub const WINNERS_PER_FRAME_MAX: usize = 4_096;

/// The most hunts of a partition below feature level 14.
const FORMER_HUNTS_MAX: u32 = 100_000;

/// The ratio of a partition's limit on hunt ids to its limit on hunts. That makes a billion ids, so
/// a node's memory is short long before. It decides outcomes from feature level 14 on.
const HUNT_IDS_PER_HUNT: u64 = 500;

/// That ratio at feature levels 11 to 13.
const FORMER_HUNT_IDS_PER_HUNT: u64 = 10;

/// The most answers of a hunt that are remembered as having been right. Like the next limit, it
/// decides outcomes from feature level 11 on.
pub(crate) const KEPT_ANSWERS_MAX: usize = 131_072;

/// The days with erasures that a partition remembers: more than an alert waits.
pub(crate) const ERASURE_MARKS_MAX: usize = 16;

/// The restores that a partition remembers. Cursors of earlier clusters are refused as foreign.
pub(crate) const FORKS_MAX: usize = 64;

/// The names of pools that a partition reserves. A cluster has fewer pools, but an interrupted
/// attempt to add one also keeps its name.
pub(crate) const RESERVED_POOLS_MAX: usize = 256;

/// The size limit for an entry's results, including the names of all unlocked clues. Above it,
/// the entry's record omits names. In force at feature levels 1 and 2.
pub const RECORD_RESULTS_BYTES_MAX: usize = 8 << 20;
/// The size at which an entry takes no further events of the clock; they come with the next entry.
/// It allows for a start and an end of [`FORMER_HUNTS_MAX`] hunts, each with the hunt's id and about
/// 20 bytes. So below feature level 14, only releases and freezes can reach it.
pub(crate) const RECORD_CLOCK_BYTES_MAX: usize =
    2 * FORMER_HUNTS_MAX as usize * (ID_BYTES_MAX + 20);

/// The most bytes of changes that a record repeats. If an entry has more, or if they are over half
/// of the entry, a fold reads the entry itself.
pub(crate) const RECORD_CHANGES_BYTES_MAX: usize = 256 << 10;

/// The largest record, in bytes: the clock's events, the results of the entry's commands, and its
/// changes.
pub const RECORD_BYTES_MAX: usize =
    RECORD_CLOCK_BYTES_MAX + 2 * RECORD_RESULTS_BYTES_MAX + RECORD_CHANGES_BYTES_MAX;

/// The most answers of a clue whose answers can be changed. Like the next limit, it decides
/// outcomes from feature level 6 on.
pub const CHANGED_ANSWERS_PER_CLUE_MAX: usize = 1_024;

/// The number of answers, over all clues of a hunt, beyond which no change may add any.
pub(crate) const CHANGED_ANSWERS_PER_HUNT_MAX: usize = 32_768;

/// The most changes that one request about the past reads: some minutes of one core.
pub(crate) const FOLD_CHANGES_MAX: u64 = 100_000_000;

/// The number of changes after which a fold looks whether its caller is still there.
pub const FOLD_CHANGES_PER_POLL: u64 = 64;

/// The fewest changes between two checkpoints of one fold.
pub const CHECKPOINT_CHANGES_MIN: u64 = 1_000;

/// The largest hunt that a fold keeps checkpoints of on its way. Each soon shares nothing with the fold.
pub(crate) const CHECKPOINT_BYTES_MAX: u64 = 16 << 20;

/// The memory of checkpoints for each change folded. A large hunt has them less often.
pub(crate) const CHECKPOINT_BYTES_PER_CHANGE: u64 = 512;

/// The length at which a what-if cuts the answers that it lists.
pub const WHAT_IF_ANSWER_BYTES_MAX: usize = 128;

/// The most events that a what-if lists, which is one batch.
pub const AMENDMENT_EVENTS_MAX: usize = 4_096;

/// The most events of an amendment that one entry holds. The partition's appends wait for that entry.
pub const AMENDMENT_ENTRY_EVENTS_MAX: usize = 26_000;
/// The most bytes of those events, without their reasons.
pub const AMENDMENT_ENTRY_BYTES_MAX: usize = 4 << 20;

// Besides the names of clues, the effects of a correction take a few bytes.
const _: () = assert!(
    (AMENDMENT_ENTRY_EVENTS_MAX * (UNLOCKED_BYTES_PER_EVENT_MIN + 24)) as u64
        + Limits::DEFAULT.unlocked_bytes_per_entry
        <= RECORD_RESULTS_BYTES_MAX as u64
);

/// The most players whom the refusal of an amendment names.
pub(crate) const REFUSAL_PLAYERS_NAMED_MAX: usize = 10;
