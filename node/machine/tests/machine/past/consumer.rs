//! A consumer that follows effects by the rule in `docs/reference/events.md`.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_machine::{Effect, PlayerStatus, committed};

use super::plays::{Game, HUNT};

type Clues = BTreeMap<String, BTreeSet<String>>;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Consumer {
    next_index: usize,
    pub(super) open: Clues,
    pub(super) solved: Clues,
    disqualified: BTreeSet<String>,
    /// Each player who is not disqualified, with each of the player's treasures.
    pub(super) treasures: BTreeSet<(String, String)>,
    /// The ranked players who have solved every clue, the winner first.
    pub(super) finishers: Vec<String>,
}

impl Consumer {
    /// Returns a consumer that knows what the queries say now.
    pub(super) fn of_queries(game: &Game) -> Self {
        let mut consumer = Self {
            next_index: game.replica.log.len(),
            ..Self::default()
        };
        for player in game.hunt().players() {
            let open = player.open_clues(game.time_ms).map(String::from);
            consumer.open.insert(player.id().into(), open.collect());
            let solved = player.solved_clues().map(String::from);
            consumer.solved.insert(player.id().into(), solved.collect());
            let treasures = player.treasures().map(|it| (player.id().into(), it.into()));
            match player.status() {
                PlayerStatus::Disqualified => _ = consumer.disqualified.insert(player.id().into()),
                _ => consumer.treasures.extend(treasures),
            }
        }
        let mut rows = game.hunt().scoreboard(0, usize::MAX).rows;
        rows.retain(|row| row.solved as usize == game.hunt().clue_stats().count());
        consumer.finishers = rows.iter().map(|row| row.player.into()).collect();
        consumer
    }

    /// Applies the new effects in the log. Returns the players whose wins among them have rank 1.
    pub(super) fn follow(&mut self, game: &Game) -> BTreeSet<String> {
        let mut announced = BTreeSet::new();
        for logged in &game.replica.log[self.next_index..] {
            let entry = logged.entry.clone().unwrap_or_default();
            let events = committed::events(&entry, &logged.record)
                .unwrap()
                .map(Result::unwrap);
            for committed in events.filter(|committed| committed.event.hunt == HUNT) {
                for effect in committed.effects {
                    self.apply(committed.event.player, effect);
                    if effect == (Effect::HuntWon { rank: 1 }) {
                        announced.insert(committed.event.player.to_owned());
                    }
                }
            }
        }
        self.next_index = game.replica.log.len();
        announced
    }

    fn apply(&mut self, player: &str, effect: Effect<'_>) {
        if player.is_empty() {
            if let Effect::ClueUnlocked { clue } = effect {
                for (player, open) in &mut self.open {
                    open.extend((!self.solved[player].contains(clue)).then(|| clue.to_owned()));
                }
            }
            return;
        }
        let open = self.open.get_mut(player).unwrap();
        let solved = self.solved.get_mut(player).unwrap();
        match effect {
            Effect::ClueUnlocked { clue } => {
                open.insert(clue.into());
            }
            Effect::ClueLocked { clue } => {
                open.remove(clue);
            }
            Effect::ClueSolved { clue, .. } => {
                open.remove(clue);
                assert!(solved.insert(clue.into()));
            }
            Effect::SolveRevoked { clue } => assert!(solved.remove(clue)),
            Effect::HuntWon { rank: rank @ 1.. } => {
                self.finishers.retain(|other| other != player);
                let place = self.finishers.len().min(rank as usize - 1);
                self.finishers.insert(place, player.into());
            }
            Effect::TreasureWon { .. } | Effect::TreasureRevoked { .. }
                if self.disqualified.contains(player) => {}
            Effect::TreasureWon { treasure, .. } => {
                assert!(self.treasures.insert((player.into(), treasure.into())));
            }
            Effect::TreasureRevoked { treasure } => {
                assert!(self.treasures.remove(&(player.into(), treasure.into())));
            }
            Effect::WinRevoked => self.finishers.retain(|other| other != player),
            _ => {}
        }
    }
}
