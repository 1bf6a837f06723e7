//! Guesses about what amendments did below feature level 13. **This module is frozen.**
//!
//! Those logs do not record where an amendment begins and ends, or whether it has ended at all. And
//! their hunts can have results that no replay repeats, which must not be taken back. Released data
//! depends on the rules here, so do not refine them. They do nothing in a hunt that has no such amendment,
//! and no play from below level 6.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::fold::Folded;
use super::redefinition::clues_opened_otherwise;
use super::world::{credit, has_solved};
use crate::definition::{Key, Part};
use crate::hunt::{LogOrder, Position};
use crate::{DecodeError, EventRef, Hunt, KindRef, Limits, Ruling, RulingKind};

/// What the survey has guessed from the events of amendments.
#[derive(Debug, Default)]
pub(super) struct OldAmendments {
    /// The offset of their last event.
    last_offset: Option<u64>,
    /// The attempts at clues with a limit that they have credited, if no change of the rules has
    /// followed. A raise of `max_attempts` that has stopped halfway leaves such credits.
    unconfirmed_credits: BTreeSet<LogOrder>,
    /// The offset of the last amendment of each clue's `max_attempts`.
    limit_offsets: BTreeMap<String, u64>,
}

impl OldAmendments {
    /// Notes an event of such an amendment, which `recorded` has not followed yet.
    pub(super) fn see(&mut self, ruling: &Ruling, recorded: &Hunt, offset: u64) {
        self.last_offset = Some(offset);
        match &ruling.kind {
            RulingKind::DefinitionAmended {
                definition,
                started_ms,
            } => {
                let old = recorded.definition();
                if !clues_opened_otherwise(&old, definition, started_ms.is_some()).is_empty() {
                    self.unconfirmed_credits.clear();
                }
                for key in old.changed_keys(definition) {
                    let Key::Clue(clue, part) = key else { continue };
                    if let Part::Answer(_) | Part::Field("lockout" | "points" | "max_attempts") =
                        part
                    {
                        self.unconfirmed_credits.clear();
                    }
                    if let Part::Presence | Part::Field("max_attempts") = part {
                        self.limit_offsets.insert(clue, offset);
                    }
                }
            }
            RulingKind::AnswersChanged { .. } => self.unconfirmed_credits.clear(),
            RulingKind::ClueChanged { max_attempts, .. } => {
                self.unconfirmed_credits.clear();
                (self.limit_offsets).extend(max_attempts.map(|_| (ruling.clue.clone(), offset)));
            }
            &RulingKind::ClueCredited {
                attempt_offset: Some(attempt_offset),
                rejected_position,
                ..
            } => {
                let (rules, clue) = (&recorded.rules, &ruling.clue);
                let has_limit = (rules.clue(clue))
                    .is_some_and(|it| rules.definition.clues[it].max_attempts > 0);
                // An accepted attempt can be beyond a limit that was amended later.
                let is_limit_newer = self.limit_offsets.get(clue) > Some(&attempt_offset);
                if has_limit && (rejected_position > 0 || is_limit_newer) {
                    self.unconfirmed_credits
                        .insert(LogOrder::new(attempt_offset, rejected_position));
                }
            }
            _ => {}
        }
    }

    /// Returns whether such an amendment came after the attempt at `at`, and the attempt is the place of a
    /// solve in the `real` hunt.
    pub(super) fn has_left_solve(
        &self,
        real: &Hunt,
        player: &str,
        clue: &str,
        at: Position,
    ) -> bool {
        let solve = || {
            real.game
                .players
                .get(player)?
                .position(real.rules.clue(clue)?)
        };
        self.last_offset >= Some(at.offset) && solve().is_some_and(|it| it.order() == at.order())
    }

    /// Returns whether a solve by the attempt at `at` may have been kept despite the clue's limits.
    pub(super) fn may_have_kept(&self, at: Position) -> bool {
        !self.unconfirmed_credits.contains(&at.order())
    }
}

/// The evidence that a replay has met of causes that it cannot repeat.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Whether there is any. An amendment from below feature level 11 could correct players without
    /// changing the definition. And solves from below level 6 have no place in the log.
    pub(super) is_found: bool,
    /// The players and clues of real solves that the replay lacks, as after a `DefinitionAmended` by hand.
    solves: BTreeSet<(String, String)>,
    /// The players who have been corrected since an amendment last ended with its settings. Their
    /// solves may be due to an unfinished amendment.
    corrected: BTreeSet<String>,
    /// The players whom [`Self::keep_solves`] has to credit in every new copy of the worlds.
    pub(super) with_kept_solves: BTreeSet<Arc<str>>,
}

impl Evidence {
    /// Notes an accepted event, at its `recorded` position.
    pub(super) fn see(
        &mut self,
        event: &EventRef<'_>,
        recorded: Position,
    ) -> Result<(), DecodeError> {
        self.is_found |= !recorded.tracks_changes;
        let KindRef::Ruling(ruling) = event.kind else {
            return Ok(());
        };
        let ruling = ruling.decode()?;
        if ruling.of_amendment && !recorded.records_amendments {
            self.is_found |= !recorded.is_amendable;
            match ruling.kind {
                RulingKind::AnswersChanged { .. } | RulingKind::ClueChanged { .. } => {
                    self.corrected.clear()
                }
                // These open no clue, and so explain no solve.
                RulingKind::PlayerReassessed { .. } | RulingKind::PointsAdjusted { .. } => {}
                _ => _ = self.corrected.insert(event.player.to_owned()),
            }
        }
        if let RulingKind::ClueCredited { .. } = ruling.kind {
            self.solves.remove(&(event.player.to_owned(), ruling.clue));
        }
        Ok(())
    }

    /// Notes an attempt that is the place of a real solve, which neither world has.
    pub(super) fn see_missing_solve(&mut self, player: &str, clue: &str) {
        if !self.corrected.contains(player) {
            self.solves.insert((player.to_owned(), clue.to_owned()));
        }
    }

    /// Notes that the replay has reached the present.
    pub(super) fn conclude(&mut self) {
        self.is_found |= !self.solves.is_empty();
    }

    /// Credits both `worlds` with a player's real solves that neither has, so that no amendment revokes
    /// them. An old amendment has credited such a solve, or has let the player make it.
    pub(super) fn keep_solves(
        &mut self,
        id: &Arc<str>,
        real: &Hunt,
        mut worlds: [&mut Folded; 2],
        (end, limits): (Position, &Limits),
    ) {
        let player = real.game.players.get(id).filter(|_| self.is_found);
        for (clue, solve) in player.iter().flat_map(|player| player.solves(&real.rules)) {
            let is_missing = worlds
                .iter()
                .all(|world| has_solved(world.hunt(), id, clue) == Some(false));
            let Some(solve) = solve.filter(|_| is_missing) else {
                continue;
            };
            self.with_kept_solves.insert(Arc::clone(id));
            let credit = Ruling::new(clue, credit(solve));
            for world in &mut worlds {
                // A world in which the hunt has not opened has no solves.
                let _ = world.rule(id, &credit, solve.at.occurred_at, end, limits);
            }
        }
    }
}
