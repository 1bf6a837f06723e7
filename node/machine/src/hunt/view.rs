//! Queries on a hunt.

use std::ops::Bound;
use std::sync::Arc;

use super::{Freeze, Frozen, Hunt, LastSolve, Player, PlayerStatus};
use crate::{AnswerRule, EntryIndex, HuntDefinition, HuntState};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClueStats<'a> {
    pub clue: &'a str,
    /// The number of accepted attempts, right and wrong.
    pub attempts: u64,
    pub solves: u64,
}

#[derive(Debug, Clone)]
pub struct TreasureStats<'a> {
    pub treasure: &'a str,
    /// The most players that can win the treasure.
    pub limit: u32,
    /// The winners, in order; truncated to the caller's limit on names.
    pub winners: Vec<&'a str>,
    pub winner_count: u64,
}

/// Some rows of a hunt's scoreboard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scoreboard<'a> {
    /// The rows, best first.
    pub rows: Vec<ScoreboardRow<'a>>,
    pub total: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScoreboardRow<'a> {
    /// The player's rank, from 1.
    pub rank: u64,
    pub player: &'a str,
    /// Points, for clues and treasures, less the points paid for hints; 0 if they are negative.
    pub points: u64,
    /// The same with their sign, at most `i64::MAX`.
    pub signed_points: i64,
    /// The offset of the event that breaks ties: the last gain, or else the last solve.
    pub tie_break_offset: Option<u64>,
    pub solved: u32,
    /// The last solve; `None` while nothing is solved.
    pub last_solve: Option<LastSolve>,
}

/// A player's attempts and hints at one clue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClueProgress<'a> {
    pub clue: &'a str,
    pub attempts: u32,
    /// The number of further attempts; `None` if the clue is solved or has no limit.
    pub attempts_left: Option<u32>,
    /// The ids of the hints taken, in the order of the definition.
    pub hints: Vec<&'a str>,
}

impl Hunt {
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    #[must_use]
    pub fn title(&self) -> &str {
        &self.title
    }

    /// Returns a copy of the hunt's definition, which has answers as hashes only.
    #[must_use]
    pub fn definition(&self) -> HuntDefinition {
        HuntDefinition {
            title: self.title().to_owned(),
            ..self.rules.whole_definition()
        }
    }

    #[must_use]
    pub fn has_clue(&self, id: &str) -> bool {
        self.rules.clue(id).is_some()
    }

    #[must_use]
    pub fn has_hint(&self, clue: &str, id: &str) -> bool {
        let clue = self.rules.clue(clue);
        let hints = clue.map(|clue| &self.rules.definition.clues[clue].hints);
        hints.is_some_and(|hints| hints.iter().any(|hint| hint.id == id))
    }

    #[must_use]
    pub fn has_treasure(&self, id: &str) -> bool {
        self.rules.treasure(id).is_some()
    }

    #[must_use]
    pub fn state(&self) -> HuntState {
        self.state
    }

    /// Returns the hunt's revision, the number of its accepted events.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the number of accepted events that are not `Custom`, counted from feature level 6 on.
    #[must_use]
    pub fn state_revision(&self) -> u64 {
        self.state_revision
    }

    /// Returns the log's time of the start, if that was at feature level 6 or later.
    #[must_use]
    pub fn started_ms(&self) -> Option<u64> {
        self.schedule.started_ms
    }

    /// Returns the public's copy of the hunt while the scoreboard is frozen.
    #[must_use]
    pub fn frozen(&self) -> Option<&Frozen> {
        match &self.game.freeze {
            Freeze::Frozen(frozen) => Some(frozen),
            Freeze::Ahead | Freeze::Thawed => None,
        }
    }

    #[must_use]
    pub fn hidden_player_count(&self) -> u64 {
        self.game.hidden_players.into()
    }

    /// Returns the rule and the salt by which the answers of a clue are hashed.
    #[must_use]
    pub fn answer_hashing(&self, clue: &str) -> Option<(AnswerRule, &[u8])> {
        let definition = &self.rules.definition;
        let clue = &definition.clues[self.rules.clue(clue)?];
        Some((clue.answer_rule(definition.answer_rule), &clue.answer_salt))
    }

    #[must_use]
    pub fn answer_rule(&self) -> AnswerRule {
        self.rules.definition.answer_rule
    }

    /// Returns the hashes of the right answers of `clue`; none if the hunt lacks that clue.
    #[must_use]
    pub fn answer_hashes(&self, clue: &str) -> &[[u8; 32]] {
        let clues = &self.rules.definition.clues;
        let index = self.rules.clue(clue);
        index.map_or(&[], |index| &clues[index].answer_hashes)
    }

    /// Returns the estimated memory of the hunt without its frozen copy, as if it shared nothing. Looks
    /// at every player.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        let players: usize = self.game.players.values().map(|it| it.size_bytes()).sum();
        (size_of::<Self>() + size_of_val(&*self.game) + self.rules.size_bytes() + players) as u64
    }

    /// Returns the number of players who have registered, including those who withdrew or
    /// were disqualified.
    #[must_use]
    pub fn player_count(&self) -> u64 {
        self.game.players.len() as u64
    }

    /// Returns the number of players who have solved every clue.
    #[must_use]
    pub fn finishers(&self) -> u32 {
        self.game.finishers
    }

    /// Returns the statistics of the clues, in the order of the definition.
    pub fn clue_stats(&self) -> impl Iterator<Item = ClueStats<'_>> {
        self.rules
            .definition
            .clues
            .iter()
            .zip(&self.game.clues)
            .map(|(clue, &(attempts, solves))| ClueStats {
                clue: &clue.id,
                attempts,
                solves,
            })
    }

    /// Returns the statistics of the treasures, in the order of the definition, with at
    /// most `names_max` winners over all treasures.
    pub fn treasure_stats(&self, names_max: usize) -> impl Iterator<Item = TreasureStats<'_>> {
        let treasures = self.rules.definition.treasures.iter();
        let mut names_left = names_max;
        treasures
            .zip(&self.game.winners)
            .map(move |(treasure, all)| {
                let named = all.iter().take(names_left);
                let winners: Vec<&str> = named.map(AsRef::as_ref).collect();
                names_left -= winners.len();
                TreasureStats {
                    treasure: &treasure.id,
                    limit: treasure.limit,
                    winners,
                    winner_count: all.len() as u64,
                }
            })
    }

    /// Returns the log indexes of the entries that added events to the hunt.
    #[must_use]
    pub fn entries(&self) -> &EntryIndex {
        &self.entries
    }

    #[must_use]
    pub fn player(&self, id: &str) -> Option<PlayerRef<'_>> {
        let player = self.game.players.get(id)?;
        Some(PlayerRef { hunt: self, player })
    }

    #[must_use]
    pub fn is_erased(&self, player: &str) -> bool {
        self.game.erased.contains(player)
    }

    /// Returns the players, ordered by id.
    pub fn players(&self) -> impl Iterator<Item = PlayerRef<'_>> {
        self.game
            .players
            .values()
            .map(|player| PlayerRef { hunt: self, player })
    }

    /// Returns the players whose ids come after `id`, ordered by id.
    pub fn players_after(&self, id: &str) -> impl Iterator<Item = PlayerRef<'_>> {
        let after = (Bound::Excluded(id), Bound::Unbounded);
        let players = self.game.players.range::<_, str>(after);
        players.map(|(_, player)| PlayerRef { hunt: self, player })
    }

    /// Returns a player's name. Responses take it from the present hunt, whatever moment they show.
    #[must_use]
    pub fn name_of(&self, player: &str) -> &str {
        self.game
            .players
            .get(player)
            .map_or("", |it| &it.display_name)
    }

    /// Returns rows of the scoreboard: at most `limit` after the first `skip`.
    #[must_use]
    pub fn scoreboard(&self, skip: u64, limit: usize) -> Scoreboard<'_> {
        let rows = match usize::try_from(skip) {
            Ok(skip) => self
                .game
                .rankings
                .scoreboard
                .iter_from(skip)
                .take(limit)
                .zip((skip as u64).saturating_add(1)..=u64::MAX)
                .map(|(standing, rank)| row(&self.game.players[&standing.player], rank))
                .collect(),
            Err(_) => Vec::new(),
        };
        Scoreboard {
            rows,
            total: self.game.rankings.scoreboard.len() as u64,
        }
    }
}

fn row(player: &Player, rank: u64) -> ScoreboardRow<'_> {
    ScoreboardRow {
        rank,
        player: &player.id,
        points: player.unsigned_points(),
        signed_points: player.signed_points(),
        tie_break_offset: (player.last_gain().map(|gain| gain.offset))
            .or(player.last_solve().map(|solve| solve.offset)),
        solved: u32::try_from(player.solved.len()).expect("a hunt has at most 4,096 clues"),
        last_solve: player.last_solve(),
    }
}

#[derive(Debug, Clone, Copy)]
pub struct PlayerRef<'a> {
    hunt: &'a Hunt,
    player: &'a Arc<Player>,
}

impl<'a> PlayerRef<'a> {
    #[must_use]
    pub fn id(&self) -> &'a str {
        &self.player.id
    }

    /// Returns the number of the player's registration, from 1.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.player.registration + 1
    }

    #[must_use]
    pub fn display_name(&self) -> &'a str {
        &self.player.display_name
    }

    #[must_use]
    pub fn status(&self) -> PlayerStatus {
        self.player.status
    }

    /// Returns whether the player is left out of the scoreboard and of all statistics.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.player.hidden
    }

    /// Returns the player's points, also for a player who is not on the scoreboard; 0 if they are
    /// negative.
    #[must_use]
    pub fn points(&self) -> u64 {
        self.player.unsigned_points()
    }

    /// Returns the player's points with their sign, at most `i64::MAX`.
    #[must_use]
    pub fn signed_points(&self) -> i64 {
        self.player.signed_points()
    }

    /// Returns the progress at each clue that has attempts, hints taken or attempts left, in the
    /// order of the definition.
    pub fn progress(&self) -> impl Iterator<Item = ClueProgress<'a>> {
        let player = self.player;
        let clues = self.hunt.rules.definition.clues.iter().enumerate();
        let progress = clues.map(|(index, clue)| {
            let attempts = player.attempts(index);
            let allowed = (clue.max_attempts).saturating_add(player.allowance(index).extra);
            let hints = player.hints[player.hints_at(index)].iter();
            ClueProgress {
                clue: &clue.id,
                attempts,
                attempts_left: (clue.max_attempts > 0 && !player.has_solved(index))
                    .then(|| allowed.saturating_sub(attempts)),
                hints: hints.map(|it| clue.hints[it.1].id.as_str()).collect(),
            }
        });
        progress.filter(|it| it.attempts > 0 || it.attempts_left.is_some() || !it.hints.is_empty())
    }

    /// Returns the unsolved clues from which the player is locked out at log time `time_ms`, each
    /// with the time at which that ends.
    pub fn lockouts(&self, time_ms: u64) -> impl Iterator<Item = (&'a str, u64)> {
        let (clues, player) = (&self.hunt.rules.definition.clues, self.player);
        let lasting = player
            .allowances
            .iter()
            .filter(move |(clue, it)| it.locked_until_ms > time_ms && !player.has_solved(*clue));
        lasting.map(|(clue, it)| (clues[*clue].id.as_str(), it.locked_until_ms))
    }

    /// Returns the player's row of the scoreboard; `None` for a player who is not on it.
    #[must_use]
    pub fn row(&self) -> Option<ScoreboardRow<'a>> {
        self.player.is_ranked().then(|| {
            let rank = self
                .hunt
                .game
                .rankings
                .scoreboard
                .rank(&self.player.standing());
            row(self.player, rank as u64 + 1)
        })
    }

    pub fn solved_clues(&self) -> impl Iterator<Item = &'a str> {
        let clues = &self.hunt.rules.definition.clues;
        self.player
            .solved
            .iter()
            .map(|&clue| clues[clue].id.as_str())
    }

    /// Returns the clues that are unlocked at log time `time_ms` and not solved, in the order of
    /// the definition. There are none before the player may begin.
    pub fn open_clues(&self, time_ms: u64) -> impl Iterator<Item = &'a str> {
        let Self { hunt, player } = *self;
        let clues = hunt.rules.definition.clues.iter().enumerate();
        clues
            .filter(move |&(index, _)| hunt.is_open(player, index, time_ms))
            .map(|(_, clue)| clue.id.as_str())
    }

    /// Returns the treasures won, in the order won.
    pub fn treasures(&self) -> impl Iterator<Item = &'a str> {
        let treasures = &self.hunt.rules.definition.treasures;
        let has_forfeited = self.player.has_forfeited();
        self.player
            .treasures
            .iter()
            .filter(move |_| !has_forfeited)
            .map(|&treasure| treasures[treasure].id.as_str())
    }

    /// Returns clue and hint of each hint taken, in the order of the definition.
    pub fn hints(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let clues = &self.hunt.rules.definition.clues;
        self.player.hints.iter().map(|&(clue, hint)| {
            let clue = &clues[clue];
            (clue.id.as_str(), clue.hints[hint].id.as_str())
        })
    }

    /// Returns each clue attempted with the number of accepted attempts, in the order of
    /// the definition.
    pub fn attempts(&self) -> impl Iterator<Item = (&'a str, u32)> {
        let clues = &self.hunt.rules.definition.clues;
        self.player
            .attempts
            .iter()
            .map(|&(clue, attempts)| (clues[clue].id.as_str(), attempts))
    }
}
