//! The limited places of a hunt: among its players, and among the winners of a treasure.
//!
//! A hidden player holds no place of a treasure. In hunts created from feature level 8 on, neither
//! does a disqualified one, and both leave their place among `max_players`. Such a player's claims
//! are remembered, and hold again on the player's return if the treasure still has a free place.

use std::sync::Arc;

use imbl::Vector;

use super::player::Deduction;
use super::{Freeze, Gains, Hunt, LogOrder, Player, PlayerStatus, Rules, registered};
use crate::effect::{Effect, put_effect};
use crate::{Claim, Limits, RejectReason};

/// The last rank that effects have given out. Unlike the statistics, these go down only in an
/// amendment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ranks {
    pub(crate) clues: Vector<u32>,
    pub(crate) treasures: Vector<u32>,
    pub(crate) finishers: u32,
}

impl Ranks {
    pub(crate) fn new(rules: &Rules) -> Self {
        Self {
            clues: rules.definition.clues.iter().map(|_| 0).collect(),
            treasures: rules.definition.treasures.iter().map(|_| 0).collect(),
            finishers: 0,
        }
    }
}

pub(super) fn next_rank(last: &mut u32) -> u32 {
    *last = last.saturating_add(1);
    *last
}

impl Hunt {
    pub(super) fn register(
        &mut self,
        id: &str,
        display_name: &str,
        hidden: bool,
        early_by_ms: u64,
        limits: &Limits,
    ) -> Result<(), RejectReason> {
        if id.is_empty() {
            return Err(RejectReason::PlayerUnknown);
        }
        if let Some(player) = self.game.players.get(id) {
            return Err(match player.status {
                PlayerStatus::Active => RejectReason::PlayerExists,
                PlayerStatus::Withdrawn => RejectReason::PlayerWithdrawn,
                PlayerStatus::Disqualified => RejectReason::PlayerDisqualified,
            });
        }
        let needs_place = !hidden || self.game.ranks.is_none();
        if self.game.players.len() >= limits.players_per_hunt_max as usize
            || (needs_place && self.is_full())
        {
            return Err(RejectReason::HuntFull);
        }
        let mut player = Player::new(id.into(), display_name, self.game.players.len() as u64);
        (player.hidden, player.early_by_ms) = (hidden, early_by_ms);
        player.gains = self.game.ranks.is_some().then(Gains::default);
        self.add_player(player);
        Ok(())
    }

    /// Adds a player to the hunt and its counts, and returns whether the id is new.
    pub(crate) fn add_player(&mut self, player: Player) -> bool {
        let game = Arc::make_mut(&mut self.game);
        game.hidden_players += u32::from(player.hidden);
        game.placeless_players += u32::from(!player.holds_places());
        game.rankings.update(&player, (None, None));
        let id = Arc::clone(&player.id);
        game.players.insert(id, Arc::new(player)).is_none()
    }

    /// Lets restored winners share their ids with the players, which makes [`remove_winner`] fast.
    pub(crate) fn share_winner_ids(&mut self) {
        let game = Arc::make_mut(&mut self.game);
        for winner in game.winners.iter_mut().flatten() {
            if let Some(player) = game.players.get(&**winner) {
                *winner = Arc::clone(&player.id);
            }
        }
    }

    fn is_full(&self) -> bool {
        let placeless = self
            .game
            .ranks
            .as_ref()
            .map_or(0, |_| self.game.placeless_players);
        let max = self.rules.definition.max_players as usize;
        max > 0 && self.game.players.len() - placeless as usize >= max
    }

    pub(super) fn put_out(&mut self, id: &str, status: PlayerStatus) -> Result<(), RejectReason> {
        let player = self
            .game
            .players
            .get(id)
            .ok_or(RejectReason::PlayerUnknown)?;
        match (player.status, status) {
            (PlayerStatus::Disqualified, _) => Err(RejectReason::PlayerDisqualified),
            (PlayerStatus::Withdrawn, PlayerStatus::Withdrawn) => {
                Err(RejectReason::PlayerWithdrawn)
            }
            _ => self.set_status(id, status, player.hidden).map(drop),
        }
    }

    pub(super) fn reinstate(&mut self, id: &str) -> Result<Deduction, RejectReason> {
        let hidden = registered(&mut self.game_mut().players, id)?.hidden;
        self.set_status(id, PlayerStatus::Active, hidden)
    }

    /// Gives a player the present status in the frozen copy too, so that a cheat does not stay first.
    pub(super) fn copy_status_to_frozen(&mut self, id: &str) {
        let game = Arc::make_mut(&mut self.game);
        if let Freeze::Frozen(frozen) = &mut game.freeze
            && let Some(hidden) = frozen.hunt.game.players.get(id).map(|it| it.hidden)
        {
            // A player for whom the copy has no place returns at the thaw.
            let copy = &mut Arc::make_mut(frozen).hunt;
            let _ = copy.set_status(id, game.players[id].status, hidden);
        }
    }

    /// Takes a player out of the scoreboard and all statistics, or puts the player back.
    pub(super) fn set_hidden(&mut self, id: &str, hidden: bool) -> Result<Deduction, RejectReason> {
        // The frozen copy is public too. Nobody reappears in it, since that would be news.
        let game = Arc::make_mut(&mut self.game);
        if let (Freeze::Frozen(frozen), true) = (&mut game.freeze, hidden)
            && frozen.hunt.game.players.contains_key(id)
        {
            Arc::make_mut(frozen).hunt.set_hidden(id, true)?;
        }
        let player = registered(&mut game.players, id)?;
        if player.hidden == hidden {
            return Ok(Deduction::default());
        }
        let status = player.status;
        let lost = self.set_status(id, status, hidden)?;

        let game = Arc::make_mut(&mut self.game);
        let (player, sign) = (&game.players[id], if hidden { -1 } else { 1 });
        for &(clue, attempts) in &player.attempts {
            let count = &mut game.clues[clue].0;
            *count = count.saturating_add_signed(i64::from(sign) * i64::from(attempts));
        }
        for &clue in &player.solved {
            let count = &mut game.clues[clue].1;
            *count = count.saturating_add_signed(sign.into());
        }
        if player.has_finished(&self.rules) {
            game.finishers = game.finishers.saturating_add_signed(sign);
        }
        game.hidden_players = game.hidden_players.saturating_add_signed(-sign);
        Ok(lost)
    }

    /// Changes a player's status and visibility, and with them the places that the player holds.
    /// Returns the points of the treasures that a returning player has lost.
    fn set_status(
        &mut self,
        id: &str,
        status: PlayerStatus,
        hidden: bool,
    ) -> Result<Deduction, RejectReason> {
        let is_full = self.game.ranks.is_some() && self.is_full();
        let game = Arc::make_mut(&mut self.game);
        let (player, rules) = (registered(&mut game.players, id)?, &self.rules);
        let held = player.holds_places();
        if is_full && !held && !hidden && status != PlayerStatus::Disqualified {
            return Err(RejectReason::HuntFull);
        }
        Ok(player.rerank(&mut game.rankings, |player| {
            (player.status, player.hidden) = (status, hidden);
            if player.holds_places() == held {
                return Deduction::default();
            }
            game.placeless_players = game.placeless_players + u32::from(held) - u32::from(!held);
            let mut lost = 0;
            for treasure in std::mem::take(&mut player.treasures) {
                let definition = &rules.definition.treasures[treasure];
                let winners = &mut game.winners[treasure];
                if held {
                    remove_winner(winners, &player.id);
                } else if winners.len() < definition.limit as usize {
                    winners.push_back(Arc::clone(&player.id));
                } else {
                    lost += u64::from(definition.points);
                    player.set_claim(treasure, None, rules);
                    continue;
                }
                player.treasures.push(treasure);
            }
            player.deduct(lost, rules)
        }))
    }

    /// Gives a player a treasure that the player does not have, with `place` winners before.
    pub(super) fn win(
        &mut self,
        id: &str,
        index: usize,
        place: usize,
        claim: LogOrder,
        effects: &mut Vec<u8>,
    ) -> Result<(), RejectReason> {
        let game = Arc::make_mut(&mut self.game);
        let player = game.players.get(id).ok_or(RejectReason::PlayerUnknown)?;
        let definition = &self.rules.definition.treasures[index];
        let mut rank = 0;
        if player.holds_places() {
            let winners = &mut game.winners[index];
            let mut limit = definition.limit;
            planted!(claim_counted_twice(&mut limit));
            if winners.len() >= limit as usize {
                return Err(RejectReason::TreasureExhausted);
            }
            winners.insert(place.min(winners.len()), Arc::clone(&player.id));
            rank = match &mut game.ranks {
                Some(ranks) => next_rank(&mut ranks.treasures[index]),
                None => u32::try_from(winners.len()).expect("at most the limit"),
            };
        }
        registered(&mut game.players, id)?.rerank(&mut game.rankings, |player| {
            player.treasures.push(index);
            player.set_claim(index, Some(claim), &self.rules);
            player.add_points(definition.points, &self.rules);
        });
        let won = Effect::TreasureWon {
            treasure: &definition.id,
            rank,
            points: definition.points,
        };
        put_effect(effects, &won);
        Ok(())
    }

    /// Gives a treasure, moves its claim, or takes it away. Returns the points taken.
    pub(super) fn correct_treasure(
        &mut self,
        id: &str,
        treasure: &str,
        claim: Option<Claim>,
        effects: &mut Vec<u8>,
    ) -> Result<Deduction, RejectReason> {
        let game = Arc::make_mut(&mut self.game);
        let (player, rules) = (registered(&mut game.players, id)?, &self.rules);
        let index = rules.treasure(treasure);
        let index = index.ok_or(RejectReason::TreasureUnknown)?;
        let claim = claim.map(|it| {
            let order = LogOrder::new(it.offset, it.rejected_position);
            (it.place as usize, order)
        });
        if !player.treasures.contains(&index) {
            if let Some((place, order)) = claim {
                self.win(id, index, place, order, effects)?;
            }
            return Ok(Deduction::default());
        }
        let winners = &mut game.winners[index];
        if let (Some(winner), Some((place, _))) = (remove_winner(winners, &player.id), claim) {
            winners.insert(place.min(winners.len()), winner);
        }
        Ok(player.rerank(&mut game.rankings, |player| {
            player.set_claim(index, claim.map(|(_, order)| order), rules);
            if claim.is_some() {
                return Deduction::default();
            }
            player.treasures.retain(|it| *it != index);
            player.deduct(rules.definition.treasures[index].points, rules)
        }))
    }
}

fn remove_winner(winners: &mut Vector<Arc<str>>, id: &Arc<str>) -> Option<Arc<str>> {
    // Comparing addresses avoids a cache miss for each of thousands of winners.
    let place = winners
        .leaves()
        .flatten()
        .position(|winner| Arc::ptr_eq(winner, id));
    let place = place.or_else(|| winners.index_of(id))?;
    Some(winners.remove(place))
}
