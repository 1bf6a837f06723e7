//! The state of one player in a hunt.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use super::Ranking;
use super::rules::{ClueIndex, ClueSet, Rules, has_bit, set_bit};
use crate::Timestamp;

/// The status of a player.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum PlayerStatus {
    /// The player takes part.
    Active = 1,
    /// The player has withdrawn.
    Withdrawn = 2,
    /// The player was disqualified.
    Disqualified = 3,
}

/// The moment of a player's last solve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastSolve {
    /// The attempt's offset.
    pub offset: u64,
    /// The log's time, milliseconds since 1970.
    pub time_ms: u64,
    /// The client's time, if it sent one.
    pub occurred_at: Option<Timestamp>,
}

/// A solve, and its place in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Solve {
    pub(crate) at: LastSolve,
    /// 0 if the attempt was accepted. Otherwise it has no offset of its own, and was this many-th of
    /// the hunt's rejected events just before `at.offset`.
    pub(crate) rejected_position: u32,
    /// The points that it gave.
    pub(crate) points: u32,
}

impl Solve {
    /// Returns a key that sorts solves as the log has their attempts.
    pub(crate) fn order(&self) -> (u64, u32) {
        (self.at.offset, self.rejected_position.wrapping_sub(1))
    }
}

/// The limits of one player's attempts at one clue, where they differ from the clue's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Allowance {
    /// The attempts granted, which count neither towards the limit nor towards a lockout.
    pub(crate) extra: u32,
    /// The log time at which the last lockout ends.
    pub(crate) locked_until_ms: u64,
}

/// The estimated memory of a player without names and lists, with its nodes in the hunt's trees.
pub(crate) const PLAYER_BYTES: usize = size_of::<Player>() + 160;

/// One player of a hunt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Player {
    pub(crate) id: Arc<str>,
    pub(crate) display_name: Box<str>,
    pub(crate) status: PlayerStatus,
    /// The number of the player's registration, from 0.
    pub(crate) registration: u64,
    pub(crate) points: u64,
    pub(crate) hidden: bool,
    /// A tester's head start, in milliseconds.
    pub(crate) early_by_ms: u64,
    /// The solved clues, in the order solved.
    pub(crate) solved: Vec<ClueIndex>,
    /// The solves of the last clues in `solved`. Of the solves before feature level 6, only the
    /// latest is known.
    pub(crate) positions: Vec<Solve>,
    /// The allowances, sorted by clue.
    pub(crate) allowances: Vec<(ClueIndex, Allowance)>,
    /// The solved clues as a bit set.
    solved_bits: Vec<u64>,
    /// Each attempted clue with the number of accepted attempts, sorted by clue.
    pub(crate) attempts: Vec<(ClueIndex, u32)>,
    /// The hints taken, each as the indexes of its clue and hint, sorted.
    pub(crate) hints: Vec<(ClueIndex, usize)>,
    /// The treasures won, in the order won.
    pub(crate) treasures: Vec<usize>,
}

impl Player {
    pub(crate) fn new(id: Arc<str>, display_name: &str, registration: u64) -> Self {
        Self {
            id,
            display_name: display_name.into(),
            status: PlayerStatus::Active,
            registration,
            points: 0,
            hidden: false,
            early_by_ms: 0,
            positions: Vec::new(),
            allowances: Vec::new(),
            solved: Vec::new(),
            solved_bits: Vec::new(),
            attempts: Vec::new(),
            hints: Vec::new(),
            treasures: Vec::new(),
        }
    }

    pub(crate) fn has_solved(&self, clue: ClueIndex) -> bool {
        has_bit(&self.solved_bits, clue)
    }

    pub(crate) fn has_solved_all(&self, clues: &ClueSet) -> bool {
        clues.is_within(&self.solved_bits)
    }

    /// Returns how many of `clues` the player has solved.
    pub(crate) fn solved_among(&self, clues: &ClueSet) -> usize {
        clues.count_within(&self.solved_bits)
    }

    pub(crate) fn has_finished(&self, rules: &Rules) -> bool {
        self.solved.len() == rules.definition.clues.len()
    }

    /// Adds a solved clue without its position, for snapshots.
    pub(crate) fn add_solved(&mut self, clue: ClueIndex) {
        set_bit(&mut self.solved_bits, clue);
        self.solved.push(clue);
    }

    /// Adds a solve at its place in the order of the log.
    pub(crate) fn add_solve(&mut self, clue: ClueIndex, solve: Solve) {
        set_bit(&mut self.solved_bits, clue);
        let place = self
            .positions
            .partition_point(|other| other.order() <= solve.order());
        self.solved.insert(self.unplaced() + place, clue);
        self.positions.insert(place, solve);
    }

    /// Removes a solved clue. Returns the solve, if its position is known.
    pub(crate) fn remove_solve(&mut self, clue: ClueIndex) -> Option<Solve> {
        let (place, unplaced) = (
            self.solved.iter().position(|it| *it == clue)?,
            self.unplaced(),
        );
        self.solved.remove(place);
        self.solved_bits[clue / 64] &= !(1 << (clue % 64));
        Some(self.positions.remove(place.checked_sub(unplaced)?))
    }

    /// Returns the number of solves whose position is not known.
    fn unplaced(&self) -> usize {
        self.solved.len() - self.positions.len()
    }

    /// Returns the solve of `clue`, if there is one and its position is known.
    pub(crate) fn position(&self, clue: ClueIndex) -> Option<&Solve> {
        let place = self.solved.iter().position(|it| *it == clue)?;
        self.positions.get(place.checked_sub(self.unplaced())?)
    }

    /// Returns the id of each solved clue, in order, with the solve if its position is known.
    pub(crate) fn solves<'a>(
        &'a self,
        rules: &'a Rules,
    ) -> impl Iterator<Item = (&'a str, Option<&'a Solve>)> {
        let positions =
            std::iter::repeat_n(None, self.unplaced()).chain(self.positions.iter().map(Some));
        self.solved
            .iter()
            .map(|&clue| rules.definition.clues[clue].id.as_str())
            .zip(positions)
    }

    pub(crate) fn last_solve(&self) -> Option<LastSolve> {
        self.positions.last().map(|solve| solve.at)
    }

    pub(crate) fn allowance(&self, clue: ClueIndex) -> Allowance {
        let found = self
            .allowances
            .binary_search_by_key(&clue, |(clue, _)| *clue);
        found.map_or(Allowance::default(), |place| self.allowances[place].1)
    }

    pub(crate) fn allowance_mut(&mut self, clue: ClueIndex) -> &mut Allowance {
        let found = self
            .allowances
            .binary_search_by_key(&clue, |(clue, _)| *clue);
        let place = found.unwrap_or_else(|place| {
            self.allowances.insert(place, (clue, Allowance::default()));
            place
        });
        &mut self.allowances[place].1
    }

    /// Returns whether the player is on the scoreboard.
    pub(crate) fn is_ranked(&self) -> bool {
        self.status == PlayerStatus::Active && !self.hidden
    }

    /// Changes the player, and moves the player's row of the scoreboard.
    pub(crate) fn rerank(
        &mut self,
        ranking: &mut Ranking<Standing>,
        change: impl FnOnce(&mut Self),
    ) {
        ranking.remove(&self.standing());
        change(self);
        if self.is_ranked() {
            ranking.insert(self.standing());
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        PLAYER_BYTES
            + self.id.len()
            + self.display_name.len()
            + size_of_val(&self.solved[..])
            + size_of_val(&self.positions[..])
            + size_of_val(&self.attempts[..])
            + size_of_val(&self.allowances[..])
            + size_of_val(&self.hints[..])
            + size_of_val(&self.treasures[..])
    }

    pub(crate) fn attempts(&self, clue: ClueIndex) -> u32 {
        match self.attempts.binary_search_by_key(&clue, |(clue, _)| *clue) {
            Ok(position) => self.attempts[position].1,
            Err(_) => 0,
        }
    }

    pub(crate) fn add_attempt(&mut self, clue: ClueIndex) {
        match self.attempts.binary_search_by_key(&clue, |(clue, _)| *clue) {
            Ok(position) => {
                let (_, count) = &mut self.attempts[position];
                *count = count.saturating_add(1);
            }
            Err(position) => self.attempts.insert(position, (clue, 1)),
        }
    }

    pub(crate) fn standing(&self) -> Standing {
        Standing {
            points: Reverse(self.points),
            last_solve: self
                .positions
                .last()
                .map_or((u64::MAX, u32::MAX), Solve::order),
            registration: self.registration,
            player: Arc::clone(&self.id),
        }
    }
}

/// A player's sort key on the scoreboard. More points rank first. Ties go to the earlier last
/// solve (players without a solve come last), then to the earlier registration.
#[derive(Debug, Clone)]
pub(crate) struct Standing {
    points: Reverse<u64>,
    last_solve: (u64, u32),
    registration: u64,
    pub(crate) player: Arc<str>,
}

impl Standing {
    fn key(&self) -> (Reverse<u64>, (u64, u32), u64) {
        (self.points, self.last_solve, self.registration)
    }
}

impl PartialEq for Standing {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}
impl Eq for Standing {}
impl PartialOrd for Standing {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Standing {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}
