//! The order of an amendment's credits and wins.
//!
//! Solves and wins are reported in the order in which they would have happened. So credits rank by
//! their attempts, and no player is announced as the winner only to be overtaken by the next event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Trial;
use crate::hunt::Solve;
use crate::past::difference::WantedSolve;
use crate::past::redefinition::Redefinition;
use crate::past::world::credit;
use crate::{Hunt, RulingKind};

/// The difference between the wins in a trial's hunt and those that effects have reported.
#[derive(Default)]
pub(super) struct Wins {
    /// The registration of the player whose win has last had rank 1.
    announced_winner: Option<u64>,
    /// The players whose wins, if they have any, are still to be reported.
    due: BTreeSet<Arc<str>>,
    /// The players whose wins become due only after a new definition, since their places are unchanged.
    unmoved: BTreeSet<Arc<str>>,
    /// The reassessments of those who have won by a new definition.
    reassessments: BTreeMap<Arc<str>, RulingKind>,
}

impl Wins {
    pub(super) fn new(real: &Hunt, due: BTreeSet<Arc<str>>) -> Self {
        Self {
            announced_winner: real.first_finisher(),
            due,
            ..Self::default()
        }
    }
}

impl Trial<'_> {
    /// Reports what a new definition has changed. New wins wait for their turn among the credits.
    pub(super) fn reassess<'p>(
        &mut self,
        redefinition: &Redefinition,
        players: impl Iterator<Item = &'p Arc<str>>,
    ) {
        if planted!(RedefinitionWithoutEffects) {
            return;
        }
        for id in players {
            if self.is_full() {
                return;
            }
            let hunt = self.folded.hunt();
            let Some(kind) = redefinition.reassessment(id, hunt) else {
                continue;
            };
            let is_of_win = matches!(kind, RulingKind::PlayerReassessed { win: true, .. });
            if is_of_win && hunt.game.players[id].has_finished(&hunt.rules) {
                self.wins.due.insert(Arc::clone(id));
                self.wins.reassessments.insert(Arc::clone(id), kind);
            } else {
                self.rule(id, "", None, kind);
            }
        }
    }

    /// Moves solves to later attempts, the latest first, so that no rank counts a win that will move.
    pub(super) fn postpone_solves(&mut self) {
        let mut solves = self
            .comparison
            .differences
            .postponed(self.target)
            .peekable();
        if solves.peek().is_some() {
            self.announce_all_wins();
        }
        for (wanted, clue, solve) in solves {
            if self.is_full() {
                return;
            }
            let hunt = self.folded.hunt();
            let finish = hunt.finish_of(&hunt.game.players[&wanted.id]);
            let delays_win = finish.is_some_and(|(last, _)| last < Some(solve.order()));
            if delays_win {
                // A credit would report the win now, before the credits of rivals who were earlier.
                self.rule(&wanted.id, clue, None, RulingKind::ClueRevoked);
            } else {
                self.credit(&wanted.id, clue, solve);
                self.wins.unmoved.extend(self.wins.due.take(&wanted.id));
            }
        }
    }

    /// Credits the solves that players lack or have too late, and reports all wins that are due.
    pub(super) fn give_solves(&mut self) {
        self.wins.due.append(&mut self.wins.unmoved);
        let (present, differences) = (self.folded.hunt().clone(), &self.comparison.differences);
        let mut last_solves: Vec<WantedSolve<'_>> = Vec::new();
        for id in &self.wins.due {
            let (player, pending) = (&present.game.players[id], differences.pending.get(id));
            if pending.is_none_or(|difference| difference.solves.is_empty())
                && let Some((clue, Some(solve))) = player.solves(&present.rules).last()
            {
                last_solves.push((player, clue, solve));
            }
        }
        last_solves.sort_by_key(|(_, _, solve)| solve.order());

        // Merge both lists in the order of the log.
        let mut last_solves = last_solves.into_iter().peekable();
        let mut pending = differences.solves(self.target).peekable();
        while let Some((wanted, clue, solve)) = last_solves
            .next_if(|last| {
                pending
                    .peek()
                    .is_none_or(|next| last.2.order() < next.2.order())
            })
            .or_else(|| pending.next())
        {
            if self.is_full() {
                return;
            }
            let hunt = self.folded.hunt();
            let Some(index) = hunt.rules.clue(clue) else {
                continue;
            };
            // A solve from before feature level 6 may have no position. It needs one only if it
            // breaks the tie, or if a revocation has lent it another's.
            let (player, is_last) = (
                &hunt.game.players[&wanted.id],
                wanted.positions.last() == Some(solve),
            );
            let is_in_place = match player.position(index) {
                Some(known) => known.order() == solve.order(),
                None => player.has_solved(index) && !is_last,
            };
            if !is_in_place && self.credit(&wanted.id, clue, solve) {
                self.note_win(&wanted.id);
            }
            if is_last {
                self.announce_win(&wanted.id);
            }
        }
        // A player can also become the winner by another player's correction.
        let winner = self.folded.hunt().first_finisher();
        if winner != self.wins.announced_winner {
            let mut players = present.game.players.values();
            let winner = players.find(|player| Some(player.registration) == winner);
            self.wins
                .due
                .extend(winner.map(|player| Arc::clone(&player.id)));
        }
        self.announce_all_wins();
    }

    /// Credits a solve, and returns whether it is the player's last. Only that credit reports a win.
    fn credit(&mut self, id: &Arc<str>, clue: &str, solve: &Solve) -> bool {
        self.rule(id, clue, solve.at.occurred_at, credit(solve));
        let hunt = self.folded.hunt();
        let is_last = hunt.game.players[id].solved.last().copied() == hunt.rules.clue(clue);
        if is_last && !self.wins.reassessments.contains_key(id) {
            self.wins.due.remove(id);
        } else {
            self.wins.due.insert(Arc::clone(id));
        }
        is_last
    }

    pub(super) fn announce_all_wins(&mut self) {
        let hunt = self.folded.hunt();
        let mut due: Vec<_> = self.wins.due.iter().cloned().collect();
        due.sort_by_cached_key(|id| hunt.finish_of(&hunt.game.players[id]));
        self.each(&due, Self::announce_win);
    }

    /// Reports a player's win, if that is due.
    fn announce_win(&mut self, id: &Arc<str>) {
        let hunt = self.folded.hunt();
        let is_due = hunt.game.players[id].has_finished(&hunt.rules) && self.wins.due.remove(id);
        let kind = match self.wins.reassessments.remove(id) {
            Some(kind) => kind,
            None if is_due => RulingKind::PlayerReassessed {
                clues: Vec::new(),
                win: true,
            },
            None => return,
        };
        self.rule(id, "", None, kind);
        self.note_win(id);
    }

    fn note_win(&mut self, id: &Arc<str>) {
        if self.folded.hunt().finish_rank(id) == 1 {
            self.wins.announced_winner = self.folded.hunt().first_finisher();
        }
    }
}
