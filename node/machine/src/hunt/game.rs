//! The part of a hunt that a plain stream of events does not use.

use std::sync::{Arc, LazyLock};

use imbl::{OrdMap, Vector};

use super::rankings::Rankings;
use super::{Amending, Freeze, Hunt, Player, Ranks, Rules};
use crate::erasure::ErasedPlayers;

/// A hunt's players, and all that play and rulings change. It is several times as large as the rest of
/// a hunt, so the hunts that have nothing in it share one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Game {
    pub(crate) players: OrdMap<Arc<str>, Arc<Player>>,
    pub(crate) rankings: Rankings,
    /// The accepted attempts and the solves of each clue.
    pub(crate) clues: Vector<(u64, u64)>,
    /// The winners of each treasure, in order.
    pub(crate) winners: Vector<Vector<Arc<str>>>,
    /// The number of players who have solved every clue.
    pub(crate) finishers: u32,
    pub(crate) hidden_players: u32,
    /// `None` in hunts from before feature level 8, which keep the earlier rules for ties, ranks
    /// and places.
    pub(crate) ranks: Option<Ranks>,
    /// The number of players who hold no places. It matters only if there are `ranks`.
    pub(crate) placeless_players: u32,
    pub(crate) freeze: Freeze,
    /// A bit for each part of each clue that an amendment has changed. It is empty until the first
    /// event that a what-if has to know of beforehand.
    pub(crate) amended: Vec<u64>,
    /// The amendment that has begun and not ended.
    pub(crate) amending: Option<Amending>,
    pub(crate) erased: ErasedPlayers,
}

static EMPTY: LazyLock<Arc<Game>> = LazyLock::new(|| {
    Arc::new(Game {
        ranks: Some(Ranks::default()),
        ..Game::default()
    })
});

impl Game {
    pub(super) fn new(rules: &Rules, has_ranks: bool) -> Self {
        let definition = &rules.definition;
        Self {
            rankings: Rankings::new(rules),
            clues: definition.clues.iter().map(|_| (0, 0)).collect(),
            winners: definition.treasures.iter().map(|_| Vector::new()).collect(),
            ranks: has_ranks.then(|| Ranks::new(rules)),
            ..Self::default()
        }
    }

    /// Returns whether the game equals [`EMPTY`].
    fn is_empty(&self) -> bool {
        let Self {
            players,
            // These follow from the players and the clues.
            rankings: _,
            hidden_players: _,
            placeless_players: _,
            clues,
            winners,
            finishers,
            ranks,
            freeze,
            amended,
            amending,
            erased,
        } = self;
        players.is_empty()
            && clues.is_empty()
            && winners.is_empty()
            && *finishers == 0
            && ranks.as_ref().is_some_and(|it| it.finishers == 0)
            && matches!(freeze, Freeze::Ahead)
            && amended.is_empty()
            && amending.is_none()
            && erased.is_empty()
    }
}

impl Hunt {
    /// Returns the game for a change. A game that is shared is copied first.
    pub(crate) fn game_mut(&mut self) -> &mut Game {
        Arc::make_mut(&mut self.game)
    }

    /// Replaces an empty game by the shared one.
    pub(crate) fn share_empty_game(&mut self) {
        if self.game.is_empty() {
            self.game = Arc::clone(&EMPTY);
        }
    }
}
