//! The application of one entry: time advances, scheduled events fire, and then each command runs.
//! The decisions go into the entry's apply record, from which readers get offsets and effects.

mod batch;
mod control;
mod doubt;
mod erasure;
mod groups;
mod keys;
mod legacy;
mod trial;

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::batch::CommandRef;
use crate::codec::entry::{EncodedCommandRef, EntryRef};
use crate::codec::event::EventRef;
use crate::codec::runs::RunWriter;
use crate::effect::Effects;
use crate::groups::GroupCommand;
use crate::hunt::{Hunt, Position, UnlockedNames};
use crate::names::Names;
use crate::record::RecordWriter;
use crate::record::changes::Judged;
use crate::sessions::{KeyTable, KeyWindow, Opening, SessionIndex, SessionTable};
use crate::topics::TopicSet;
use crate::workflow::{self, HuntState};
use crate::{CommandResult, EventType, Limits, LogId, RejectReason, View};

pub use doubt::InDoubt;

const VALIDATED: &str = "the entry is validated before it is applied";

/// Buffers that are reused for every entry.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    pub(crate) record: RecordWriter,
    runs: RunWriter,
    effects: Vec<u8>,
    pub(crate) names: UnlockedNames,
    /// The hunts of a command, as indexes into the entry's hunts.
    hunts: Vec<usize>,
    /// The reason of each rejected event of the entry.
    pub(crate) rejected: Vec<RejectReason>,
    /// The topics of the entry's accepted events.
    pub(crate) topics: TopicSet,
    /// Whether the entry has an operator's change of a group or of the pools.
    pub(crate) controlled_group: bool,
}

impl Scratch {
    /// Clears the buffers for the next entry.
    pub(crate) fn clear(&mut self, limits: &Limits) {
        self.record.clear();
        self.rejected.clear();
        self.topics = TopicSet::default();
        self.controlled_group = false;
        self.names.clear(limits.unlocked_bytes_per_entry);
    }

    /// Notes the topics of an accepted event, whose effects are in `self.effects`.
    fn note_topics(&mut self, kind: EventType) {
        self.topics.add_kind(kind);
        let mut effects = Effects::just_put(&self.effects);
        planted!(effects_not_indexed(&mut effects));
        effects.for_each(|effect| self.topics.add_effect(effect.effect_type()));
    }
}

/// One entry being applied.
pub(crate) struct ApplyContext<'m, 'e> {
    pub(crate) view: &'m mut View,
    pub(crate) hunt_names: &'m mut Names,
    pub(crate) session_index: &'m mut SessionIndex,
    pub(crate) scratch: &'m mut Scratch,
    pub(crate) log_id: LogId,
    /// The bytes that `entry` borrows from. Outcomes hold slices of them instead of
    /// copies.
    pub(crate) bytes: &'e Bytes,
    pub(crate) entry: &'e EntryRef<'e>,
    pub(crate) has_only_custom_events: bool,
    /// The types of the entry's custom events, accepted or not.
    pub(crate) custom_topics: TopicSet,
    pub(crate) hunts: Vec<TouchedHunt>,
    /// The offset, the hunt and the player of each erasure so far. A deletion has no player.
    pub(crate) erased: Vec<(u64, &'e str, &'e str)>,
}

/// A hunt of the entry, looked up once for all its events.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TouchedHunt {
    slot: Option<u32>,
    /// The revision after the latest event; written back to the hunt at the end of the
    /// entry.
    revision: u64,
    /// The hunt's state, or why it has none.
    state: Result<HuntState, RejectReason>,
    has_erased: bool,
    is_deleted: bool,
    changed: bool,
    /// Whether the hunt's rules have judged an event that is not `Custom`.
    judged: bool,
}

impl TouchedHunt {
    fn unknown() -> Self {
        Self {
            slot: None,
            revision: 0,
            state: Err(RejectReason::HuntUnknown),
            has_erased: false,
            is_deleted: false,
            changed: false,
            judged: false,
        }
    }

    fn follow(&mut self, slot: u32, hunt: &Hunt) {
        self.slot = Some(slot);
        (self.has_erased, self.is_deleted) =
            (!hunt.game.erased.offsets.is_empty(), hunt.is_deleted);
        self.state = match hunt.is_deleted {
            true => Err(RejectReason::HuntDeleted),
            false => Ok(hunt.state),
        };
    }

    /// Returns the outcome of a `Custom` event, unless its player is erased.
    fn check_custom(&self, level: u32) -> Result<(), RejectReason> {
        workflow::check_custom(self.state?, level)
    }
}

impl<'e> ApplyContext<'_, 'e> {
    pub(crate) fn run(mut self) -> Vec<CommandResult> {
        if self.has_reached(self.view.tracked_from) {
            self.scratch.record.repeat_changes(self.bytes.len());
        }
        self.advance_time();
        self.fire_due();
        self.look_up_hunts();
        let commands = self.entry.commands();
        let results = commands.map(|command| self.command(&command)).collect();
        self.write_back();
        if !self.erased.is_empty() {
            self.finish_erasures();
        }
        if self.view.topics.covers(self.log_id.index) {
            self.view
                .topics
                .add_entry(self.log_id.index, &self.scratch.topics);
        }
        if self.has_reached(self.view.recorded_from) {
            (self.view.topics).add_entry(self.log_id.index, &self.custom_topics);
        }
        results
    }

    /// Whether a feature level that begins at the log index `first` applies to this entry.
    fn has_reached(&self, first: Option<u64>) -> bool {
        first.is_some_and(|first| first <= self.log_id.index)
    }

    /// Returns the position of the next event, in a hunt that is at `revision`.
    fn position(&self, revision: u64) -> Position {
        Position {
            offset: self.view.end_offset,
            revision: revision + 1,
            time_ms: self.view.time_ms,
            rejected_position: 0,
            tracks_changes: self.has_reached(self.view.tracked_from),
            has_ranks: self.has_reached(self.view.ranks_from),
            is_amendable: self.has_reached(self.view.amendable_from),
            records_amendments: self.has_reached(self.view.recorded_from),
        }
    }

    fn sessions(&mut self) -> SessionTable<'_> {
        SessionTable {
            sessions: &mut self.view.sessions,
            index: self.session_index,
            limits: &self.view.limits,
        }
    }

    fn keys(&mut self, window: KeyWindow) -> KeyTable<'_> {
        KeyTable {
            keys: &mut self.view.keys[window as usize],
            index: &mut self.session_index.keys[window as usize],
            limits: &self.view.limits,
        }
    }

    fn advance_time(&mut self) {
        let now_ms = self.entry.stamp_ms().max(self.view.time_ms);
        let elapsed_ms = now_ms - self.view.time_ms;
        self.view.time_ms = now_ms;
        self.view.is_time_in_doubt = self.entry.latest_ms().is_some();
        self.sessions().elapse(elapsed_ms);
        let idle_clock_ms = self.view.sessions.idle_clock_ms();
        for window in KeyWindow::ALL {
            self.keys(window).expire(idle_clock_ms, window);
        }
    }

    /// Applies the events that the clock brings, ordered by time and hunt id.
    fn fire_due(&mut self) {
        let is_indexed = self.view.topics.covers(self.log_id.index);
        while let Some(slot) = self.view.hunts.first_due(self.view.time_ms)
            && self.scratch.record.has_room_for_clock()
        {
            let at = self.position(self.view.hunts.at(slot).revision);
            let Scratch {
                effects,
                names,
                record,
                ..
            } = &mut *self.scratch;
            effects.clear();
            names.level = self.view.level;
            let (id, kind, revision) = self.view.hunts.change(slot, |hunt| {
                let (_, kind) = hunt.due().expect("it is listed as due");
                let event = EventRef::of_clock("", kind).expect("the clock has this kind");
                let applied = hunt.apply(&event, at, &self.view.limits, names, effects);
                applied.expect("the clock makes only legal transitions");
                hunt.revision += 1;
                hunt.entries.push(self.log_id.index);
                if is_indexed {
                    hunt.changes.push(self.log_id.index);
                }
                (Arc::clone(&hunt.id), kind, hunt.revision)
            });
            self.view.end_offset += 1;
            record.clock_event(&id, kind, revision, effects);
            record.change(&id, at.offset, revision, Judged::Clock(kind));
            self.scratch.note_topics(kind);
        }
    }

    fn look_up_hunts(&mut self) {
        let hunts = &self.view.hunts;
        self.hunts.reserve_exact(self.entry.hunts().len());
        for id in self.entry.hunts() {
            let slot = self.hunt_names.find(*id, |slot| hunts.id(slot));
            debug_assert_eq!(slot, hunts.slot(id));
            let mut touched = TouchedHunt::unknown();
            if let Some(slot) = slot {
                let hunt = hunts.at(slot);
                touched.revision = hunt.revision;
                touched.follow(slot, hunt);
            } else if let Some(deleted) = hunts.deleted.get(id) {
                (touched.revision, touched.is_deleted) = (deleted.revision, true);
                touched.state = Err(RejectReason::HuntDeleted);
            }
            self.scratch.record.base_revision(touched.revision);
            self.hunts.push(touched);
        }
    }

    fn write_back(&mut self) {
        let is_indexed = self.view.topics.covers(self.log_id.index);
        for touched in &self.hunts {
            let judged = touched.judged && is_indexed;
            if let (Some(slot), true) = (touched.slot, touched.changed || judged) {
                self.view.hunts.change(slot, |hunt| {
                    hunt.revision = touched.revision;
                    if touched.changed {
                        hunt.entries.push(self.log_id.index);
                    }
                    if judged {
                        hunt.changes.push(self.log_id.index);
                    }
                });
            }
        }
    }

    fn command(&mut self, command: &EncodedCommandRef<'e>) -> CommandResult {
        match command.decode().expect(VALIDATED) {
            CommandRef::Batch(batch) => CommandResult::Batch(self.batch(&batch, command)),
            CommandRef::RaiseLevel { level, .. } => self.raise_level(level),
            CommandRef::Partitions { count } => self.set_partition_count(count),
            CommandRef::Fork(fork) => self.fork(fork),
            CommandRef::Pool(command) => self.change_pools(&command),
            CommandRef::BackupTime { is_forgotten } => self.set_backup_time(is_forgotten),
            CommandRef::EvictSessions => self.evict_sessions(),
            CommandRef::Group(bytes) => {
                self.change_group(GroupCommand::decode(bytes).expect(VALIDATED))
            }
            CommandRef::OpenSession {
                name,
                nonce,
                epoch,
                fingerprint,
            } => self.open_session(&Opening {
                name,
                nonce,
                epoch,
                fingerprint,
            }),
        }
    }
}
