//! The state of one player in a hunt.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use super::Position;
use super::rankings::Rankings;
use super::rules::{ClueIndex, ClueSet, Rules, clear_bit, has_bit, set_bit};
use crate::effect::{Effect, put_effect};
use crate::{Progress, Timestamp};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum PlayerStatus {
    Active = 1,
    Withdrawn = 2,
    Disqualified = 3,
}

/// The moment of a player's last solve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastSolve {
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
    /// 0 if the attempt was accepted. A rejected one has no offset, so this is its position, from 1,
    /// among the hunt's rejected events just before `at.offset`.
    pub(crate) rejected_position: u32,
    pub(crate) points: u32,
}

impl Solve {
    pub(crate) fn order(&self) -> LogOrder {
        LogOrder::new(self.at.offset, self.rejected_position)
    }
}

/// A key that sorts events as the log has them, rejected ones included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogOrder {
    pub(crate) offset: u64,
    /// The greatest for an accepted event, which follows the rejected ones of its offset.
    within_offset: u32,
}

impl LogOrder {
    const LAST: Self = Self::new(u64::MAX, 0);

    pub(crate) const fn new(offset: u64, rejected_position: u32) -> Self {
        Self {
            offset,
            within_offset: rejected_position.wrapping_sub(1),
        }
    }

    /// See [`Solve::rejected_position`].
    pub(crate) fn rejected_position(self) -> u32 {
        self.within_offset.wrapping_add(1)
    }
}

/// The events that have given a player points, besides solves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Gains {
    /// The claim of each treasure that the player has and that is worth points.
    pub(crate) claims: Vec<(usize, LogOrder)>,
    /// The last adjustment by hand that has added points.
    pub(crate) raise: Option<LogOrder>,
    /// The sum of all adjustments by hand. `raise` is a gain only while this is positive.
    pub(crate) adjusted: i64,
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
pub(crate) const PLAYER_BYTES: usize = size_of::<Player>() + 500;

/// Inserts into a list that grows by an eighth. With doubling, up to half of a hunt's memory would be unused.
fn insert<T>(list: &mut Vec<T>, place: usize, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact((list.len() / 8).max(4));
    }
    list.insert(place, item);
}

/// Returns the most memory that such a list takes, if the allocator rounds sizes up by a quarter.
fn list_bytes<T>(list: &[T]) -> usize {
    size_of_val(list) * 7 / 5 + list.len().min(3) * size_of::<T>()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Player {
    pub(crate) id: Arc<str>,
    pub(crate) display_name: Box<str>,
    pub(crate) status: PlayerStatus,
    /// The number of the player's registration, from 0.
    pub(crate) registration: u64,
    /// Within the range of `i64` if the hunt allows negative points, and of `u64` otherwise.
    pub(crate) points: i128,
    /// `None` in hunts from before feature level 8, whose ties go by the last solve.
    pub(crate) gains: Option<Gains>,
    pub(crate) hidden: bool,
    /// A tester's head start, in milliseconds.
    pub(crate) early_by_ms: u64,
    /// The solved clues, in the order solved.
    pub(crate) solved: Vec<ClueIndex>,
    /// The solves of the last clues in `solved`. Of the solves before feature level 6, only the
    /// latest is known. They are most of a player's memory, so copies share them.
    pub(crate) positions: Arc<Vec<Solve>>,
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
            gains: None,
            hidden: false,
            early_by_ms: 0,
            positions: Arc::default(),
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
        !self.solved.is_empty() && self.solved.len() == rules.definition.clues.len()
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
        let unplaced = self.unplaced();
        insert(&mut self.solved, unplaced + place, clue);
        insert(Arc::make_mut(&mut self.positions), place, solve);
    }

    /// Removes a solved clue. Returns the solve, if its position is known.
    pub(crate) fn remove_solve(&mut self, clue: ClueIndex) -> Option<Solve> {
        let (place, unplaced) = (
            self.solved.iter().position(|it| *it == clue)?,
            self.unplaced(),
        );
        self.solved.remove(place);
        clear_bit(&mut self.solved_bits, clue);
        Some(Arc::make_mut(&mut self.positions).remove(place.checked_sub(unplaced)?))
    }

    /// Returns the number of solves whose position is not known.
    fn unplaced(&self) -> usize {
        self.solved.len() - self.positions.len()
    }

    /// Returns the solve of `clue`, if there is one and its position is known.
    pub(crate) fn position(&self, clue: ClueIndex) -> Option<&Solve> {
        Some(&self.positions[self.place_of(clue)?])
    }

    /// Returns the place of the solve of `clue` in `self.positions`.
    pub(super) fn place_of(&self, clue: ClueIndex) -> Option<usize> {
        let place = self.solved.iter().position(|it| *it == clue)?;
        place.checked_sub(self.unplaced())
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
            insert(&mut self.allowances, place, (clue, Allowance::default()));
            place
        });
        &mut self.allowances[place].1
    }

    pub(crate) fn is_ranked(&self) -> bool {
        self.status == PlayerStatus::Active && !self.hidden
    }

    /// Returns whether the player takes one of `max_players`, the places of treasures, and ranks.
    pub(crate) fn holds_places(&self) -> bool {
        !self.hidden && !self.has_forfeited()
    }

    /// Returns whether a disqualification has cost the player the places and prizes.
    pub(crate) fn has_forfeited(&self) -> bool {
        self.status == PlayerStatus::Disqualified && self.gains.is_some()
    }

    pub(crate) fn unsigned_points(&self) -> u64 {
        u64::try_from(self.points).unwrap_or(0)
    }

    pub(crate) fn signed_points(&self) -> i64 {
        i64::try_from(self.points).unwrap_or(i64::MAX)
    }

    /// Adds points, as far as the hunt's range allows.
    pub(crate) fn add_points(&mut self, delta: impl Into<i128>, rules: &Rules) {
        let (min, max) = match rules.definition.allow_negative_points {
            true => (i64::MIN.into(), i64::MAX.into()),
            false => (0, u64::MAX.into()),
        };
        self.points = (self.points + delta.into()).clamp(min, max);
    }

    /// Takes points, and returns the deduction as far as it was possible.
    pub(super) fn deduct(&mut self, requested: impl Into<u64>, rules: &Rules) -> Deduction {
        let (requested, before) = (requested.into(), self.points);
        self.add_points(-i128::from(requested), rules);
        let applied = u64::try_from(before - self.points).expect("at most what is requested");
        Deduction { requested, applied }
    }

    /// Returns the last event whose points the player still has. It is when the player reached the
    /// score, since costs after it have only lowered a higher one.
    pub(crate) fn last_gain(&self) -> Option<LogOrder> {
        let gains = self.gains.as_ref()?;
        let solve = self.positions.iter().rev().find(|solve| solve.points > 0);
        let claims = gains.claims.iter().map(|(_, claim)| *claim);
        claims
            .chain(gains.raise.filter(|_| gains.adjusted > 0))
            .chain(solve.map(Solve::order))
            .max()
    }

    /// Returns the claim of a treasure, if it matters for ties.
    pub(crate) fn claim(&self, treasure: usize) -> Option<LogOrder> {
        let claims = &self.gains.as_ref()?.claims;
        Some(claims.iter().find(|it| it.0 == treasure)?.1)
    }

    /// Notes or forgets the claim of a treasure.
    pub(super) fn set_claim(&mut self, treasure: usize, claim: Option<LogOrder>, rules: &Rules) {
        if let Some(Gains { claims, .. }) = &mut self.gains {
            claims.retain(|it| it.0 != treasure);
            let is_gain = rules.definition.treasures[treasure].points > 0;
            claims.extend(claim.filter(|_| is_gain).map(|claim| (treasure, claim)));
        }
    }

    /// Returns the clues at which the player has any progress. A clue may come more than once.
    pub(crate) fn touched_clues(&self) -> impl Iterator<Item = ClueIndex> {
        let attempted = self.attempts.iter().map(|it| it.0);
        let hinted = self.hints.iter().map(|it| it.0);
        let limited = self.allowances.iter().map(|it| it.0);
        (attempted.chain(hinted).chain(limited)).chain(self.solved.iter().copied())
    }

    pub(super) fn has_played(&self) -> bool {
        self.touched_clues().next().is_some() || !self.treasures.is_empty()
    }

    /// Moves all records to the new indexes of their clues, treasures and hints. Returns `None` if a
    /// solve or a treasure would be lost; other records of what no longer exists are dropped.
    pub(super) fn reindex(
        &mut self,
        clues: &[Option<usize>],
        treasures: &[Option<usize>],
        hint: impl Fn(&(ClueIndex, usize)) -> Option<(ClueIndex, usize)>,
    ) -> Option<()> {
        fn reindex_keys<T>(list: &mut Vec<(usize, T)>, to: &[Option<usize>]) {
            list.retain_mut(|(index, _)| to[*index].map(|to| *index = to).is_some());
            list.sort_by_key(|(index, _)| *index);
        }
        self.solved_bits.clear();
        for clue in &mut self.solved {
            *clue = clues[*clue]?;
            set_bit(&mut self.solved_bits, *clue);
        }
        for treasure in &mut self.treasures {
            *treasure = treasures[*treasure]?;
        }
        reindex_keys(&mut self.attempts, clues);
        reindex_keys(&mut self.allowances, clues);
        if let Some(gains) = &mut self.gains {
            reindex_keys(&mut gains.claims, treasures);
        }
        self.hints = self.hints.iter().filter_map(hint).collect();
        self.hints.sort_unstable();
        Some(())
    }

    /// Returns the places in `self.hints` that belong to `clue`.
    pub(super) fn hints_at(&self, clue: ClueIndex) -> std::ops::Range<usize> {
        self.hints.partition_point(|it| it.0 < clue)..self.hints.partition_point(|it| it.0 <= clue)
    }

    /// Returns the progress at a clue at log time `time_ms`.
    pub(crate) fn progress(&self, clue: ClueIndex, rules: &Rules, time_ms: u64) -> Progress {
        let definition = &rules.definition.clues[clue];
        let hints = self.hints[self.hints_at(clue)].iter();
        let until_ms = self.allowance(clue).locked_until_ms;
        Progress {
            attempts: self.attempts(clue),
            locked_until_ms: if until_ms > time_ms { until_ms } else { 0 },
            hints: hints.map(|it| definition.hints[it.1].id.clone()).collect(),
            solve_points: self.position(clue).map_or(0, |solve| solve.points),
        }
    }

    /// Changes the player, and moves the player in the rankings.
    pub(crate) fn rerank<T>(
        &mut self,
        rankings: &mut Rankings,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = rankings.keys(self);
        let result = change(self);
        rankings.update(self, before);
        result
    }

    pub(crate) fn size_bytes(&self) -> usize {
        PLAYER_BYTES
            + self.id.len()
            + self.display_name.len()
            + list_bytes(&self.solved)
            + list_bytes(&self.positions)
            + list_bytes(&self.attempts)
            + list_bytes(&self.allowances)
            + 2 * size_of_val(&self.solved_bits[..])
            + 2 * size_of_val(&self.hints[..])
            + 2 * size_of_val(&self.treasures[..])
            + (self.gains.as_ref()).map_or(0, |it| 2 * size_of_val(&it.claims[..]))
    }

    pub(crate) fn attempts(&self, clue: ClueIndex) -> u32 {
        match self.attempts.binary_search_by_key(&clue, |(clue, _)| *clue) {
            Ok(position) => self.attempts[position].1,
            Err(_) => 0,
        }
    }

    pub(crate) fn set_attempts(&mut self, clue: ClueIndex, count: u32) {
        let found = self.attempts.binary_search_by_key(&clue, |(clue, _)| *clue);
        match (found, count) {
            (Ok(position), 0) => drop(self.attempts.remove(position)),
            (Ok(position), _) => self.attempts[position].1 = count,
            (Err(_), 0) => {}
            (Err(position), _) => insert(&mut self.attempts, position, (clue, count)),
        }
    }

    pub(crate) fn standing(&self) -> Standing {
        Standing {
            points: Reverse(self.points),
            last_gain: self.last_gain(),
            last_solve: self.positions.last().map_or(LogOrder::LAST, Solve::order),
            registration: self.registration,
            player: Arc::clone(&self.id),
        }
    }
}

/// Points that were to be taken from a player, and those that were.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Deduction {
    requested: u64,
    pub(super) applied: u64,
}

impl Deduction {
    /// Adds an effect if the deduction was cut short.
    pub(super) fn report(self, at: Position, effects: &mut Vec<u8>) {
        let Self { requested, applied } = self;
        if applied < requested && at.has_ranks {
            put_effect(effects, &Effect::DeductionCut { requested, applied });
        }
    }
}

/// A player's sort key on the scoreboard. More points rank first. Ties go to the earlier last gain
/// (a player without one has had the score all along), then to the earlier last solve (players
/// without a solve come last), then to the earlier registration.
#[derive(Debug, Clone)]
pub(crate) struct Standing {
    points: Reverse<i128>,
    last_gain: Option<LogOrder>,
    last_solve: LogOrder,
    registration: u64,
    pub(crate) player: Arc<str>,
}

impl Standing {
    fn key(&self) -> impl Ord + use<> {
        (
            self.points,
            self.last_gain,
            self.last_solve,
            self.registration,
        )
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
