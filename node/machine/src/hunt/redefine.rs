//! The rules for changes of a hunt's whole definition, and of its end.

use std::sync::Arc;

use imbl::Vector;

use super::rules::{has_bit, set_bit};
use super::rulings::CLUE_PARTS;
use super::{Freeze, Hunt, Player, Position, Rules};
use crate::RejectReason::{self, DefinitionInvalid, IllegalTransition};
use crate::{Clue, HuntDefinition, HuntState, Timestamp};

impl Hunt {
    pub(super) fn reschedule(
        &mut self,
        ends_at: Timestamp,
        at: Position,
    ) -> Result<(), RejectReason> {
        let times = HuntDefinition {
            starts_at: self.rules.definition.starts_at,
            freeze_at: self.rules.definition.freeze_at,
            ends_at: Some(ends_at),
            ..HuntDefinition::default()
        };
        if ends_at.due_ms() <= at.time_ms || !times.has_valid_times() {
            return Err(DefinitionInvalid);
        }
        Arc::make_mut(&mut self.rules).definition.ends_at = times.ends_at;
        Ok(())
    }

    pub(super) fn reopen(&mut self, ends_at: Timestamp, at: Position) -> Result<(), RejectReason> {
        if self.schedule.is_finished_by_hand || !self.has_end_passed(at.time_ms) {
            return Err(IllegalTransition);
        }
        self.reschedule(ends_at, at)?;
        self.mark_amended();
        Ok(())
    }

    /// Replaces the definition of a hunt that nobody has played, so there is nothing to judge again.
    pub(crate) fn replace(
        &mut self,
        definition: &HuntDefinition,
        at: Position,
    ) -> Result<(), RejectReason> {
        let is_open = self.state == HuntState::Open;
        if is_open && (!at.is_amendable || self.game.players.values().any(|it| it.has_played())) {
            return Err(IllegalTransition);
        }
        let rules = Rules::new(definition.clone()).map_err(|_| DefinitionInvalid)?;
        if is_open {
            self.install(rules)?;
            self.game_mut().amended.clear();
            self.mark_amended();
            return Ok(());
        }
        let released = moved_bits(&self.schedule.released, &self.clues_in(&rules), 1);
        let erased = std::mem::take(&mut self.game_mut().erased);
        *self = Self {
            revision: self.revision,
            state_revision: self.state_revision,
            entries: std::mem::take(&mut self.entries),
            changes: std::mem::take(&mut self.changes),
            ..Self::created(Arc::clone(&self.id), rules, at)
        };
        self.game_mut().erased = erased;
        self.schedule.released = released;
        Ok(())
    }

    pub(crate) fn amend(
        &mut self,
        definition: &HuntDefinition,
        started_ms: Option<u64>,
        at: Position,
    ) -> Result<(), RejectReason> {
        let has_passed = |time: Timestamp| time.due_ms() <= at.time_ms;
        let has_begun =
            self.state > HuntState::Open || definition.starts_at.is_some_and(has_passed);
        if started_ms.is_some_and(|it| it > at.time_ms || !has_begun) {
            return Err(DefinitionInvalid);
        }
        let moves_freeze = definition.freeze_at != self.rules.definition.freeze_at;
        let old = Arc::clone(&self.rules);
        self.install(Rules::new(definition.clone()).map_err(|_| DefinitionInvalid)?)?;
        self.game_mut()
            .erased
            .note_definition(&old.definition, at.offset);
        self.mark_amended();
        if moves_freeze && self.frozen().is_none() {
            self.game_mut().freeze = Freeze::Ahead;
        }
        // The clock announces only the clues whose time is still to come.
        self.schedule.started_ms = started_ms.or(self.schedule.started_ms);
        let elapsed_ms = self.schedule.started_ms.map(|it| at.time_ms - it);
        let is_due = |(after_ms, _): &(u64, _)| Some(*after_ms) <= elapsed_ms;
        self.schedule.timed_released = self.rules.timed().partition_point(is_due);
        Ok(())
    }

    pub(super) fn mark_amended(&mut self) {
        let amended = &mut self.game_mut().amended;
        amended.resize(amended.len().max(1), 0);
    }

    /// Returns the index in `rules` of each of the hunt's clues.
    fn clues_in(&self, rules: &Rules) -> Vec<Option<usize>> {
        let clues = self.rules.definition.clues.iter();
        clues.map(|it| rules.clue(&it.id)).collect()
    }

    /// Switches to `rules`. What is known of a clue, hint or treasure follows its id.
    fn install(&mut self, rules: Rules) -> Result<(), RejectReason> {
        let (old, definition) = (&self.rules.definition, &rules.definition);
        let clues = self.clues_in(&rules);
        let treasures = Vec::from_iter(old.treasures.iter().map(|it| rules.treasure(&it.id)));
        let hint = |&(clue, hint): &(usize, usize)| {
            let (id, clue) = (&old.clues[clue].hints[hint].id, clues[clue]?);
            let mut hints = definition.clues[clue].hints.iter();
            Some((clue, hints.position(|it| it.id == *id)?))
        };
        let (clue_count, treasure_count) = (definition.clues.len(), definition.treasures.len());
        let winners = moved(&self.game.winners, &treasures, treasure_count);
        let mut limits = winners.iter().zip(&definition.treasures);
        if limits.any(|(winners, it)| winners.len() > it.limit as usize) {
            return Err(DefinitionInvalid);
        }

        // Most amendments move no index, and so leave nearly all players as they are.
        let keeps_hints = |(index, clue): (usize, &Clue)| {
            (0..clue.hints.len()).all(|place| hint(&(index, place)) == Some((index, place)))
        };
        let keeps_records = is_identity(&clues)
            && is_identity(&treasures)
            && old.clues.iter().enumerate().all(keeps_hints)
            && old.allow_negative_points == definition.allow_negative_points;
        let is_concerned = |player: &&Arc<Player>| match keeps_records {
            // Reindexing also sorts the claims, and snapshots have their order.
            true => player.gains.iter().any(|gains| !gains.claims.is_sorted()),
            false => player.has_played() || player.points != 0,
        };
        let (mut players, mut rankings) = (self.game.players.clone(), self.game.rankings.clone());
        for player in self.game.players.values().filter(is_concerned) {
            let mut player = Player::clone(player);
            player.rerank(&mut rankings, |player| {
                player.add_points(0, &rules);
                (player.reindex(&clues, &treasures, hint)).ok_or(DefinitionInvalid)
            })?;
            players.insert(Arc::clone(&player.id), Arc::new(player));
        }
        rankings.set_clue_count(clue_count, players.values().map(Arc::as_ref));
        let game = Arc::make_mut(&mut self.game);
        (game.players, game.rankings, game.winners) = (players, rankings, winners);
        let finishers = (game.players.values()).filter(|it| !it.hidden && it.has_finished(&rules));
        game.finishers = u32::try_from(finishers.count()).unwrap_or(u32::MAX);
        game.clues = moved(&game.clues, &clues, clue_count);
        if let Some(ranks) = &mut game.ranks {
            ranks.clues = moved(&ranks.clues, &clues, clue_count);
            ranks.treasures = moved(&ranks.treasures, &treasures, treasure_count);
        }
        self.schedule.released = moved_bits(&self.schedule.released, &clues, 1);
        game.amended = moved_bits(&game.amended, &clues, CLUE_PARTS);
        self.set_rules(rules);
        Ok(())
    }
}

fn is_identity(to: &[Option<usize>]) -> bool {
    to.iter().copied().eq((0..to.len()).map(Some))
}

/// Returns a list of `count` items that has those of `list` at their new indexes.
fn moved<T: Clone + Default>(list: &Vector<T>, to: &[Option<usize>], count: usize) -> Vector<T> {
    let mut moved = vec![T::default(); count];
    for (item, to) in list.iter().zip(to) {
        if let Some(to) = to {
            moved[*to] = item.clone();
        }
    }
    moved.into()
}

/// As [`moved`], for a bit set with `width` bits for each item.
fn moved_bits(bits: &[u64], to: &[Option<usize>], width: usize) -> Vec<u64> {
    let mut moved = Vec::new();
    for bit in (0..to.len() * width).filter(|&bit| has_bit(bits, bit)) {
        if let Some(to) = to[bit / width] {
            set_bit(&mut moved, to * width + bit % width);
        }
    }
    moved
}
