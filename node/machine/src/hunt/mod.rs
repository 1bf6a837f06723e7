//! One hunt: its definition, its state, its players, and the rules that decide their
//! events.

mod amending;
mod correction_effects;
mod entry_index;
mod game;
mod places;
mod play;
mod player;
mod ranking;
mod rankings;
mod redefine;
mod rules;
mod rulings;
mod schedule;
#[cfg(test)]
mod tests;
mod unlocked;
mod view;

pub use amending::Amending;
pub(crate) use entry_index::EntryIndex;
pub(crate) use player::LastSolve;
pub use player::PlayerStatus;
pub use view::{ClueStats, PlayerRef, ScoreboardRow, TreasureStats};

pub(crate) use places::Ranks;
pub(crate) use player::{Allowance, Gains, LogOrder, PLAYER_BYTES, Player, Solve};
pub(crate) use rules::{ClueIndex, Rules, has_bit};
pub(crate) use rulings::Freeze;
pub use rulings::Frozen;
pub(crate) use schedule::Schedule;
pub(crate) use unlocked::{JUST_PUT, Length, UnlockedNames, without_names};

use std::sync::Arc;

use imbl::OrdMap;

use crate::codec::event::{EventRef, KindRef};
use crate::effect::{Effect, put_effect};
use crate::reject::Rejection;
use crate::workflow::{self, Step};
use crate::{EventType, HuntState, Limits, RejectReason};
use game::Game;

/// One hunt. Clones share their data, copy-on-write.
#[derive(Debug, Clone)]
pub struct Hunt {
    pub(crate) id: Arc<str>,
    title: Arc<str>,
    /// The definition without its title.
    pub(crate) rules: Arc<Rules>,
    pub(crate) state: HuntState,
    pub(crate) revision: u64,
    /// The number of accepted events that are not `Custom`. Counted from feature level 6 on.
    pub(crate) state_revision: u64,
    pub(crate) schedule: Schedule,
    pub(crate) game: Arc<Game>,
    /// Whether the entry that is being applied has deleted the hunt.
    pub(crate) is_deleted: bool,
    pub(crate) entries: EntryIndex,
    /// The entries with an event of this hunt that is not `Custom`, whether it was accepted or
    /// rejected. Kept from feature level 5 on.
    pub(crate) changes: EntryIndex,
}

// A partition has millions of hunts. With its reference counts, each fills an allocation of 192 bytes.
const _: () = assert!(size_of::<Hunt>() <= 176);

/// The position of an event in the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Position {
    pub(crate) offset: u64,
    pub(crate) time_ms: u64,
    pub(crate) revision: u64,
    /// 0, except in a what-if: see [`Solve::rejected_position`].
    pub(crate) rejected_position: u32,
    /// From feature level 6: a hunt keeps its state revision, its start, and every solve's position.
    pub(crate) tracks_changes: bool,
    /// From feature level 8: the rules for ranks, cut deductions and late corrections apply.
    pub(crate) has_ranks: bool,
    /// From feature level 11: a hunt can be redefined or reopened, and tracks what erasure needs.
    pub(crate) is_amendable: bool,
    /// From feature level 13: an amendment has events for its beginning and its end.
    pub(crate) records_amendments: bool,
}

impl Position {
    pub(crate) fn order(self) -> LogOrder {
        LogOrder::new(self.offset, self.rejected_position)
    }
}

impl Hunt {
    pub(crate) fn new(id: Arc<str>, rules: Rules, has_ranks: bool) -> Self {
        let game = Arc::new(Game::new(&rules, has_ranks));
        let (title, rules) = rules.split_title();
        Self {
            id,
            title,
            rules,
            state: HuntState::Draft,
            revision: 0,
            state_revision: 0,
            schedule: Schedule::default(),
            game,
            is_deleted: false,
            entries: EntryIndex::default(),
            changes: EntryIndex::default(),
        }
    }

    /// Returns the hunt that the event at `at` creates.
    pub(crate) fn created(id: Arc<str>, rules: Rules, at: Position) -> Self {
        let mut hunt = Self::new(id, rules, at.has_ranks);
        hunt.state_revision = at.tracks_changes.into();
        hunt.share_empty_game();
        hunt
    }

    pub(crate) fn set_rules(&mut self, rules: Rules) {
        (self.title, self.rules) = rules.split_title();
    }

    /// Accepts or rejects an event of this hunt that is not `Custom`, and appends its effects. A
    /// rejected event changes nothing.
    pub(crate) fn apply(
        &mut self,
        event: &EventRef<'_>,
        at: Position,
        limits: &Limits,
        names: &mut UnlockedNames,
        effects: &mut Vec<u8>,
    ) -> Result<(), Rejection> {
        // The event is counted first, so that the copy which a freeze takes includes it.
        self.state_revision += u64::from(at.tracks_changes);
        let decided = self.decide(event, at, limits, names, effects);
        self.state_revision -= u64::from(at.tracks_changes && decided.is_err());
        self.share_empty_game();
        decided
    }

    /// Rejects every event of a deleted hunt, and those that only an erased player can cause.
    pub(crate) fn check_not_erased(
        &self,
        player: &str,
        kind: EventType,
    ) -> Result<(), RejectReason> {
        use EventType::{Custom, PlayerRegistered, PlayerRenamed};
        let is_own = kind.is_play() || matches!(kind, Custom | PlayerRegistered | PlayerRenamed);
        match is_own && self.game.erased.contains(player) {
            _ if self.is_deleted => Err(RejectReason::HuntDeleted),
            true => Err(RejectReason::PlayerErased),
            false => Ok(()),
        }
    }

    fn decide(
        &mut self,
        event: &EventRef<'_>,
        at: Position,
        limits: &Limits,
        names: &mut UnlockedNames,
        effects: &mut Vec<u8>,
    ) -> Result<(), Rejection> {
        let kind = event.kind.event_type();
        self.check_not_erased(event.player, kind)?;
        let step = workflow::step(self.state, kind);
        if let Step::Refuse(reason) = step
            && !(kind.is_play() && self.plays_early(event.player, at.time_ms))
        {
            return Err(reason.into());
        }
        self.check_not_amending(event)?;

        match event.kind {
            KindRef::PlayerRegistered {
                display_name,
                hidden,
                early_by_ms,
            } => self.register(event.player, display_name, hidden, early_by_ms, limits)?,
            KindRef::PlayerWithdrawn => self.put_out(event.player, PlayerStatus::Withdrawn)?,
            KindRef::PlayerDisqualified { .. }
                if self.state == HuntState::Finished && !at.has_ranks =>
            {
                return Err(RejectReason::HuntOver.into());
            }
            KindRef::PlayerDisqualified { .. } => {
                self.put_out(event.player, PlayerStatus::Disqualified)?
            }
            KindRef::ClueAttempted {
                clue,
                answer,
                normalised,
            } => self.attempt(event, clue, [answer, normalised], at, names, effects)?,
            KindRef::TreasureClaimed { treasure } => {
                self.claim(event.player, treasure, at, effects)?
            }
            KindRef::HintTaken { clue, hint } => {
                self.take_hint(event.player, clue, hint, at, effects)?
            }
            KindRef::Announced { clue, .. } if !clue.is_empty() => {
                self.rules.clue(clue).ok_or(RejectReason::ClueUnknown)?;
            }
            KindRef::Ruling(ruling) => {
                let ruling = ruling.decode().expect("it was validated when it was read");
                self.rule(event, &ruling, at, limits, names, effects)?;
            }
            // The other events change at most the hunt's state.
            _ => {}
        }

        let changes_status = matches!(
            kind,
            EventType::PlayerWithdrawn
                | EventType::PlayerDisqualified
                | EventType::PlayerReinstated
        );
        if changes_status && at.is_amendable {
            self.copy_status_to_frozen(event.player);
        }
        if let Step::To(to) = step {
            let from = std::mem::replace(&mut self.state, to);
            if kind == EventType::HuntStarted && at.tracks_changes {
                self.schedule.started_ms.get_or_insert(at.time_ms);
            }
            self.schedule.is_finished_by_hand =
                to == HuntState::Finished && at.is_amendable && !self.has_end_passed(at.time_ms);
            put_effect(effects, &Effect::HuntStateChanged { from, to });
        }
        Ok(())
    }
}

/// Finds a player of any status: a correction also holds for a player who has left.
fn registered<'p>(
    players: &'p mut OrdMap<Arc<str>, Arc<Player>>,
    id: &str,
) -> Result<&'p mut Player, RejectReason> {
    players
        .get_mut(id)
        .map(Arc::make_mut)
        .ok_or(RejectReason::PlayerUnknown)
}
