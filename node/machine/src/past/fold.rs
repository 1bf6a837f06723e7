//! The state of a hunt at a point of its past.

use std::ops::ControlFlow;

use super::{Archive, Change, Past, PastError, Point, Visitor, replay_bytes};
use crate::effect::{Effects, EventNames};
use crate::hunt::{PLAYER_BYTES, Position, Rules, UnlockedNames};
use crate::limits::CHECKPOINT_BYTES_PER_CHANGE;
use crate::reject::Rejection;
use crate::ruling::EncodedRuling;
use crate::{
    DecodeError, EventRef, Hunt, HuntDefinition, KindRef, LEVEL_AMENDMENTS, Limits, Ruling,
    Timestamp,
};

/// A hunt between two entries. It is derived data: losing it only makes a fold longer.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    /// The hunt reflects every entry below this index.
    pub next_index: u64,
    /// The estimated memory, by [`Hunt::size_bytes`].
    pub size_bytes: u64,
    hunt: Hunt,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The present, because the hunt has not changed since the moment.
    Present,
    /// Nothing: the fold began with the hunt's creation.
    Creation,
    /// A checkpoint in memory.
    Checkpoint,
    /// A snapshot, because the hunt's creation is no longer kept.
    Snapshot,
}

/// A hunt that events are applied to outside the machine.
#[derive(Debug, Default)]
pub(super) struct Folded {
    /// `None` before the creation.
    pub(super) hunt: Option<Hunt>,
    /// The estimated memory: as last measured, plus the registrations since.
    pub(super) size_bytes: u64,
    names: UnlockedNames,
    effects: Vec<u8>,
}

impl Folded {
    pub(super) fn of(mut hunt: Hunt) -> Self {
        hunt.drop_frozen_players();
        Self {
            size_bytes: hunt.size_bytes(),
            ..Self::unmeasured(hunt)
        }
    }

    /// Does not visit every player, as [`Self::of`] does.
    pub(super) fn unmeasured(hunt: Hunt) -> Self {
        Self {
            hunt: Some(hunt),
            ..Self::default()
        }
    }

    pub(super) fn created(
        id: &str,
        definition: HuntDefinition,
        at: Position,
    ) -> Result<Self, DecodeError> {
        let rules = Rules::new(definition)
            .map_err(|_| DecodeError::Contradiction { what: "definition" })?;
        Ok(Self::of(Hunt::created(id.into(), rules, at)))
    }

    pub(super) fn hunt(&self) -> &Hunt {
        self.hunt.as_ref().expect("no point is before the creation")
    }

    /// Applies an event as the machine does, and returns its effects.
    pub(super) fn apply<'a>(
        &'a mut self,
        event: &EventRef<'a>,
        at: Position,
        limits: &Limits,
    ) -> Result<Effects<'a>, Rejection> {
        let hunt = self.hunt.as_mut().ok_or(crate::RejectReason::HuntUnknown)?;
        // No fold needs long lists of unlocked clues, or the costly effects of corrections.
        self.names.clear(0);
        self.names.level = LEVEL_AMENDMENTS;
        self.effects.clear();
        hunt.apply(event, at, limits, &mut self.names, &mut self.effects)?;
        if let KindRef::PlayerRegistered { display_name, .. } = event.kind {
            self.size_bytes += (PLAYER_BYTES + event.player.len() + display_name.len()) as u64;
        }
        hunt.drop_frozen_players();
        Ok(Effects::decode(&self.effects, EventNames::of(&event.kind))
            .expect("it has just been encoded"))
    }

    /// Applies an accepted change as it was recorded.
    pub(super) fn repeat(
        &mut self,
        change: &Change<'_>,
        at: Position,
        limits: &Limits,
    ) -> Result<(), DecodeError> {
        if let (KindRef::HuntCreated(definition), None) = (change.event.kind, &self.hunt) {
            *self = Self::created(change.event.hunt, definition.decode()?, at)?;
            return Ok(());
        }
        let applied = self.apply(&change.event, at, limits);
        applied.map(drop).map_err(|_| DecodeError::Contradiction {
            what: "recorded outcome",
        })
    }

    /// Applies a ruling that is in no log.
    pub(super) fn rule(
        &mut self,
        player: &str,
        ruling: &Ruling,
        occurred_at: Option<Timestamp>,
        at: Position,
        limits: &Limits,
    ) -> Result<(), Rejection> {
        let kind = KindRef::Ruling(EncodedRuling {
            event_type: ruling.kind.event_type(),
            clue: &ruling.clue,
            content: &ruling.content(),
            is_erased: false,
        });
        let event = EventRef {
            hunt_index: 0,
            hunt: "",
            player,
            occurred_at,
            kind,
            is_erased: false,
            metadata: None,
        };
        self.apply(&event, at, limits).map(drop)
    }

    pub(super) fn measure(&mut self) {
        self.size_bytes = self.hunt.as_ref().map_or(0, Hunt::size_bytes);
    }

    /// Returns the number of changes after which the state is worth measuring and keeping.
    pub(super) fn changes_per_checkpoint(&self) -> u64 {
        threshold!(CHECKPOINT_CHANGES_MIN).max(self.size_bytes / CHECKPOINT_BYTES_PER_CHANGE)
    }
}

/// A fold that can go on to later points.
#[derive(Debug)]
pub struct Fold {
    /// The state that the fold began from.
    pub origin: Origin,
    /// The index of the first entry after that state.
    pub first_index: u64,
    folded: Folded,
    /// The entries below this index, and the events below `next_offset`, have been applied.
    next_index: u64,
    next_offset: u64,
    /// Whether a change has been read since the last checkpoint.
    is_unsaved: bool,
    /// The changes since the state was measured.
    unmeasured: u64,
}

impl Fold {
    /// Returns the hunt at the point that the fold has reached.
    #[must_use]
    pub fn hunt(&self) -> &Hunt {
        self.folded.hunt()
    }

    /// Measures the hunt, and offers it as a checkpoint unless it exceeds `bytes_max`.
    fn save(&mut self, archive: &mut impl Archive, bytes_max: u64) {
        self.folded.measure();
        self.unmeasured = 0;
        let is_small = self.folded.size_bytes <= bytes_max;
        let Some(hunt) = self.folded.hunt.as_ref().filter(|_| is_small) else {
            return;
        };
        self.is_unsaved = false;
        let mut next_index = self.next_index;
        planted!(checkpoint_one_entry_early(&mut next_index));
        archive.cache(Checkpoint {
            next_index,
            size_bytes: self.folded.size_bytes,
            hunt: hunt.clone(),
        });
    }
}

impl<A: Archive> Past<A> {
    /// Returns a fold that has reached `point`.
    ///
    /// # Errors
    /// When no state at or before `point` is kept, when the hunt exceeds the bounds, when the
    /// caller has gone away, or when the archive cannot be read.
    pub fn fold_to(&mut self, point: Point) -> Result<Fold, PastError<A::Error>> {
        let mut fold = self.begin(point)?;
        // A checkpoint lies between two entries. The next page, or a slider's next step, goes on from it.
        let between = Point {
            is_within_entry: false,
            ..point
        };
        if between.next_index > self.created_index() {
            self.advance(&mut fold, between, |_, _, _| ControlFlow::Continue(()))?;
        }
        if fold.is_unsaved {
            fold.save(&mut self.archive, u64::MAX);
        }
        if point.is_within_entry {
            self.advance(&mut fold, point, |_, _, _| ControlFlow::Continue(()))?;
        }
        Ok(fold)
    }

    /// Chooses the latest state from which `point` can be reached.
    fn begin(&mut self, point: Point) -> Result<Fold, PastError<A::Error>> {
        let fold = |origin, first_index, folded| Fold {
            origin,
            first_index,
            folded,
            next_index: first_index,
            next_offset: 0,
            is_unsaved: false,
            unmeasured: 0,
        };
        if self.concerned(point.next_index, false).next().is_none() {
            let present = Folded::unmeasured(self.hunt.without_indexes());
            return Ok(fold(Origin::Present, self.present.next_index, present));
        }

        let first = self.archive.first_index();
        let cached = self.archive.cached(point.next_index);
        let is_followed_by_history = |next| {
            self.concerned(next, false)
                .next()
                .is_none_or(|it| it >= first)
        };
        if let Some(Checkpoint {
            next_index,
            size_bytes,
            hunt,
        }) = cached
            && is_followed_by_history(next_index)
        {
            let folded = Folded {
                hunt: Some(hunt),
                size_bytes,
                ..Folded::default()
            };
            return Ok(fold(Origin::Checkpoint, next_index, folded));
        }
        if self.is_whole() {
            return Ok(fold(
                Origin::Creation,
                self.created_index(),
                Folded::default(),
            ));
        }

        // A snapshot's hunt is read whole, so its size is judged beforehand.
        self.hold_states(1)?;
        let mut snapshots = self.archive.snapshots();
        snapshots.retain(|next| (first..=point.next_index).contains(next));
        for next_index in snapshots.into_iter().rev() {
            if let Some(hunt) = self.archive.restore(next_index) {
                let folded = Folded::of(hunt.without_indexes());
                let mut fold = fold(Origin::Snapshot, next_index, folded);
                fold.is_unsaved = true;
                fold.save(&mut self.archive, threshold!(CHECKPOINT_BYTES_MAX));
                return Ok(fold);
            }
        }
        Err(self.too_early()?)
    }

    /// Takes `fold` on to `point`, and shows `observe` the hunt after each accepted change.
    /// Returns whether the point is reached: `observe` can stop the fold, and a later call goes on.
    pub fn advance(
        &mut self,
        fold: &mut Fold,
        point: Point,
        observe: impl FnMut(&Hunt, &Change<'_>, Effects<'_>) -> ControlFlow<()>,
    ) -> Result<bool, PastError<A::Error>> {
        let range = (fold.next_index, point.last_index());
        let mut step = Step {
            fold,
            point,
            observe,
            is_stopped: false,
        };
        let _ = self.walk(range, false, &mut step)?;
        if step.is_stopped {
            return Ok(false);
        }
        fold.next_index = fold.next_index.max(point.next_index);
        let missing = DecodeError::Contradiction {
            what: "list of changes",
        };
        let hunt = fold
            .folded
            .hunt
            .as_mut()
            .ok_or_else(|| super::damaged(range.0)(missing))?;
        hunt.revision = point.revision;
        Ok(true)
    }
}

/// One call of [`Past::advance`].
struct Step<'f, O> {
    fold: &'f mut Fold,
    point: Point,
    observe: O,
    is_stopped: bool,
}

impl<A: Archive, O: FnMut(&Hunt, &Change<'_>, Effects<'_>) -> ControlFlow<()>> Visitor<A>
    for Step<'_, O>
{
    fn has_passed(&self, change: &Change<'_>) -> bool {
        change.offset < self.fold.next_offset
    }

    fn visit(
        &mut self,
        past: &Past<A>,
        change: &Change<'_>,
    ) -> Result<ControlFlow<()>, DecodeError> {
        (self.fold.is_unsaved, self.fold.unmeasured) = (true, self.fold.unmeasured + 1);
        if change.rejected.is_some() || planted!(ClockLeftOutOfFold) && change.is_of_clock {
            return Ok(ControlFlow::Continue(()));
        }
        if change.offset >= self.point.end_offset {
            return Ok(ControlFlow::Break(()));
        }
        self.fold.next_offset = change.offset + 1;

        let at = past.position(change);
        let folded = &mut self.fold.folded;
        folded.repeat(change, at, &past.limits)?;
        let effects = Effects::decode(&folded.effects, EventNames::of(&change.event.kind))?;
        let flow = (self.observe)(folded.hunt(), change, effects);
        self.is_stopped = flow.is_break();
        Ok(flow)
    }

    fn leave_entry(&mut self, past: &mut Past<A>, log_index: u64) {
        self.fold.next_index = log_index + 1;
        let is_due = self.fold.unmeasured >= self.fold.folded.changes_per_checkpoint();
        crossed!(CHECKPOINT_CHANGES_MIN if is_due);
        let bytes_max = match past.archive.take_checkpoint_request() {
            true => u64::MAX,
            false if is_due => threshold!(CHECKPOINT_BYTES_MAX),
            false => return,
        };
        self.fold.save(&mut past.archive, bytes_max);
        crossed!(CHECKPOINT_BYTES_MAX if self.fold.is_unsaved);
        if !self.fold.is_unsaved {
            let ppm = past.progress_ppm(log_index, self.point);
            past.archive.note_progress(ppm);
        }
    }

    fn state_bytes(&self) -> u64 {
        replay_bytes(1, self.fold.folded.size_bytes)
    }
}

impl<A> Past<A> {
    pub(super) fn position(&self, change: &Change<'_>) -> Position {
        Position {
            offset: change.offset,
            revision: change.revision,
            time_ms: change.time_ms,
            rejected_position: 0,
            tracks_changes: change.log_index >= self.tracked_from,
            has_ranks: change.log_index >= self.ranks_from,
            is_amendable: change.log_index >= self.amendable_from,
            records_amendments: change.log_index >= self.recorded_from,
        }
    }
}
