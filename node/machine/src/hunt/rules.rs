//! A hunt's definition, with its ids resolved to indexes.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use sha2::Sha256;

use super::Player;
use crate::answer::{hash_normalised, hash_salt};
use crate::limits::{CHANGED_ANSWERS_PER_CLUE_MAX, CHANGED_ANSWERS_PER_HUNT_MAX, CLUES_MAX};
use crate::{AnswerRule, Clue, DefinitionFault, HuntDefinition, RejectReason};

/// Indexes into a definition's clues.
pub(crate) type ClueIndex = usize;

/// A compact [`ClueIndex`] for lists that stay in memory. One hunt's lists can have hundreds of
/// thousands of items.
type StoredIndex = u16;

const _: () = assert!(CLUES_MAX <= StoredIndex::MAX as usize);

/// The clues that a clue or a treasure requires.
///
/// After a right answer, every clue that requires the solved one is checked: has the
/// player solved all clues that it requires? With bit sets, even the largest hunt needs
/// only 4,096 comparisons of at most 64 words each, however the clues are linked.
#[derive(Debug, Clone)]
pub(crate) struct ClueSet {
    /// The clues, in the order in which the definition names them.
    clues: Box<[StoredIndex]>,
    /// The clues as a bit set, without leading and trailing zero words. Empty if the set is too
    /// sparse for a bit set to pay off.
    words: Box<[u64]>,
    first_word: usize,
}

/// The number of words compared in one chunk. A comparison exits early only between chunks.
const WORDS_AT_ONCE: usize = 8;

impl ClueSet {
    fn of(clues: &[ClueIndex]) -> Self {
        let first_word = clues.iter().min().map_or(0, |clue| clue / 64);
        let end_word = clues.iter().max().map_or(0, |clue| clue / 64 + 1);
        let mut words = Vec::new();
        if 2 * clues.len() >= end_word - first_word {
            words.resize(end_word - first_word, 0_u64);
            for clue in clues {
                words[clue / 64 - first_word] |= 1 << (clue % 64);
            }
        }
        Self {
            clues: clues.iter().map(|&clue| stored(clue)).collect(),
            words: words.into(),
            first_word,
        }
    }

    fn clues(&self) -> impl Iterator<Item = ClueIndex> {
        self.clues.iter().copied().map(ClueIndex::from)
    }

    /// Returns how many of the clues are among `others`, a bit set that begins with clue 0.
    pub(crate) fn count_within(&self, others: &[u64]) -> usize {
        if self.words.is_empty() {
            return self.clues().filter(|&clue| has_bit(others, clue)).count();
        }
        let shared = self.words.iter().zip(others.iter().skip(self.first_word));
        shared
            .map(|(own, others)| (own & others).count_ones() as usize)
            .sum()
    }

    /// Returns whether all clues are among `others`, a bit set that begins with clue 0.
    pub(crate) fn is_within(&self, others: &[u64]) -> bool {
        if self.words.is_empty() {
            return self.clues().all(|clue| has_bit(others, clue));
        }
        // If `others` is too short for this range, it lacks at least one clue.
        let others = others.get(self.first_word..self.first_word + self.words.len());
        others.is_some_and(|others| {
            let own = self.words.chunks(WORDS_AT_ONCE);
            own.zip(others.chunks(WORDS_AT_ONCE)).all(|(own, others)| {
                let missing = own.iter().zip(others);
                missing.fold(0, |missing, (own, others)| missing | own & !others) == 0
            })
        })
    }
}

/// Returns the clues of a sorted list whose number is reached when `value` grows by `step`.
fn newly_reached(
    clues: &[(u64, ClueIndex)],
    value: u64,
    step: u64,
) -> impl Iterator<Item = ClueIndex> {
    let reached = |value| clues.partition_point(|(needed, _)| *needed <= value);
    let newly = &clues[reached(value)..reached(value.saturating_add(step))];
    newly.iter().map(|(_, clue)| *clue)
}

fn stored(clue: ClueIndex) -> StoredIndex {
    StoredIndex::try_from(clue).expect("a hunt has at most 4,096 clues")
}

/// Returns whether a clue is among `clues`, a bit set.
pub(crate) fn has_bit(clues: &[u64], clue: ClueIndex) -> bool {
    clues
        .get(clue / 64)
        .is_some_and(|bits| bits >> (clue % 64) & 1 == 1)
}

/// Takes a clue out of a bit set, which keeps its length.
pub(crate) fn clear_bit(clues: &mut [u64], clue: ClueIndex) {
    if let Some(bits) = clues.get_mut(clue / 64) {
        *bits &= !(1 << (clue % 64));
    }
}

/// Adds a clue to a bit set, and returns whether it is new there.
pub(crate) fn set_bit(clues: &mut Vec<u64>, clue: ClueIndex) -> bool {
    let is_new = !has_bit(clues, clue);
    if clues.len() <= clue / 64 {
        clues.resize(clue / 64 + 1, 0);
    }
    clues[clue / 64] |= 1 << (clue % 64);
    is_new
}

/// The indexes of a list, sorted by the items that they point to. This allows binary search
/// without reordering the list.
#[derive(Debug, Clone)]
struct SortedIndexes(Box<[u32]>);

impl SortedIndexes {
    fn of<T: Ord>(count: usize, item: impl Fn(usize) -> T) -> Self {
        let count = u32::try_from(count).expect("a definition is smaller than 4 GiB");
        let mut places: Box<[u32]> = (0..count).collect();
        places.sort_unstable_by_key(|&place| item(place as usize));
        Self(places)
    }

    fn find<T: Ord>(&self, wanted: T, item: impl Fn(usize) -> T) -> Option<usize> {
        let found = self
            .0
            .binary_search_by_key(&wanted, |&place| item(place as usize));
        found.ok().map(|position| self.0[position] as usize)
    }
}

/// The longest salt that is hashed anew for each attempt. From feature level 3 on, clients
/// cannot send longer ones.
const SHORT_SALT_BYTES_MAX: usize = 64;

/// A clue's right answers, prepared so that checking an attempt is fast even with many answers
/// or a long salt.
#[derive(Debug, Clone)]
struct RightAnswers {
    /// The hasher's state after the salt, precomputed if the salt is long.
    long_salt: Option<Box<Sha256>>,
    hashes: SortedIndexes,
}

impl RightAnswers {
    fn of(clue: &Clue) -> Self {
        let (salt, hashes) = (&clue.answer_salt, &clue.answer_hashes);
        let is_long = salt.len() > SHORT_SALT_BYTES_MAX;
        Self {
            long_salt: is_long.then(|| Box::new(hash_salt(salt))),
            hashes: SortedIndexes::of(hashes.len(), |place| &hashes[place]),
        }
    }
}

/// A validated definition, and the dependency graph of its clues.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    /// The definition without the names of required clues. In memory, those names would take
    /// many times their size in the log. [`Self::whole_definition`] restores them.
    pub(crate) definition: HuntDefinition,
    clues: SortedIndexes,
    treasures: SortedIndexes,
    answers: Vec<RightAnswers>,
    /// The clues that each clue requires.
    requires: Vec<ClueSet>,
    /// The clues that require each clue, or name it for their `requires_count`.
    required_by: Vec<Vec<StoredIndex>>,
    /// The clues that each treasure requires.
    treasure_requires: Vec<ClueSet>,
    /// The clues that count for each clue's `requires_count`; empty if no clue has one.
    counted: Vec<ClueSet>,
    /// The clues for which any solve counts, each with the number of solves that it needs, lowest first.
    by_count: Vec<(u64, ClueIndex)>,
    /// The clues that unlock by time, each with its time after the start, soonest first.
    timed: Vec<(u64, ClueIndex)>,
    answer_count: usize,
}

/// The rules of a hunt that has nothing but a title, for each answer rule that a hunt can have.
static PLAIN: LazyLock<[Arc<Rules>; 4]> = LazyLock::new(|| {
    [
        AnswerRule::UpperCase,
        AnswerRule::CaseFolding,
        AnswerRule::Signs,
        AnswerRule::DigitGroups,
    ]
    .map(|answer_rule| {
        let definition = HuntDefinition {
            answer_rule,
            has_no_clues: true,
            ..HuntDefinition::default()
        };
        Arc::new(Rules::new(definition).expect("it has no faults"))
    })
});

impl Rules {
    pub(crate) fn new(mut definition: HuntDefinition) -> Result<Self, Vec<DefinitionFault>> {
        let faults = definition.faults();
        if !faults.is_empty() {
            return Err(faults);
        }
        let (clues, treasures) = (&definition.clues, &definition.treasures);
        let clue_order = SortedIndexes::of(clues.len(), |clue| clues[clue].id.as_str());
        let treasure_order =
            SortedIndexes::of(treasures.len(), |treasure| treasures[treasure].id.as_str());
        let resolve = |ids: &[String]| {
            let find = |id: &String| clue_order.find(id.as_str(), |clue| clues[clue].id.as_str());
            let found: Option<Vec<ClueIndex>> = ids.iter().map(find).collect();
            ClueSet::of(&found.expect("an unknown clue is a fault"))
        };
        let requires: Vec<_> = clues.iter().map(|clue| resolve(&clue.requires)).collect();
        let treasure_requires = treasures
            .iter()
            .map(|treasure| resolve(&treasure.requires))
            .collect();
        let of = |clue: &Clue| resolve(clue.requires_count.as_ref().map_or(&[], |it| &it.of));
        let has_counts = clues.iter().any(|clue| clue.requires_count.is_some());
        let counted: Vec<_> = clues.iter().filter(|_| has_counts).map(of).collect();
        let mut required_by = vec![Vec::new(); requires.len()];
        for (clue, required) in requires
            .iter()
            .enumerate()
            .chain(counted.iter().enumerate())
        {
            for required in required.clues() {
                required_by[required].push(stored(clue));
            }
        }
        let mut by_count: Vec<_> = (0..clues.len())
            .filter_map(|clue| {
                let required = clues[clue].requires_count.as_ref()?;
                required
                    .of
                    .is_empty()
                    .then_some((required.count.into(), clue))
            })
            .collect();
        by_count.sort_unstable();
        let mut timed: Vec<_> = (0..clues.len())
            .filter_map(|clue| Some((clues[clue].unlock_after_ms?, clue)))
            .collect();
        timed.sort_unstable();
        let answer_count = clues.iter().map(|clue| clue.answer_hashes.len()).sum();
        let answers = clues.iter().map(RightAnswers::of).collect();
        for clue in &mut definition.clues {
            clue.requires = Vec::new();
            if let Some(required) = &mut clue.requires_count {
                required.of = Vec::new();
            }
        }
        for treasure in &mut definition.treasures {
            treasure.requires = Vec::new();
        }
        Ok(Self {
            clues: clue_order,
            treasures: treasure_order,
            answers,
            requires,
            required_by,
            treasure_requires,
            counted,
            by_count,
            timed,
            answer_count,
            definition,
        })
    }

    /// Takes the title out of the definition, so that all plain streams can share the rest.
    pub(super) fn split_title(mut self) -> (Arc<str>, Arc<Self>) {
        let title = match std::mem::take(&mut self.definition.title).as_str() {
            // The default text is static, and so takes no memory.
            "" => Arc::default(),
            title => title.into(),
        };
        let shared = PLAIN.iter().find(|it| it.definition == self.definition);
        (title, shared.cloned().unwrap_or_else(|| Arc::new(self)))
    }

    /// Returns the definition with the names of required clues.
    pub(crate) fn whole_definition(&self) -> HuntDefinition {
        let names = |required: &ClueSet| -> Vec<String> {
            let clues = required.clues().map(|clue| &self.definition.clues[clue]);
            clues.map(|clue| clue.id.clone()).collect()
        };
        let mut whole = self.definition.clone();
        for (clue, required) in whole.clues.iter_mut().zip(&self.requires) {
            clue.requires = names(required);
        }
        for (clue, counted) in whole.clues.iter_mut().zip(&self.counted) {
            if let Some(required) = &mut clue.requires_count {
                required.of = names(counted);
            }
        }
        for (treasure, required) in whole.treasures.iter_mut().zip(&self.treasure_requires) {
            treasure.requires = names(required);
        }
        whole
    }

    pub(crate) fn clue(&self, id: &str) -> Option<ClueIndex> {
        let clues = &self.definition.clues;
        self.clues.find(id, |clue| clues[clue].id.as_str())
    }

    pub(crate) fn treasure(&self, id: &str) -> Option<usize> {
        let treasures = &self.definition.treasures;
        self.treasures
            .find(id, |treasure| treasures[treasure].id.as_str())
    }

    /// Returns whether an attempt at a clue is a right answer. `logged` is its normal form in the log.
    pub(crate) fn is_right(&self, index: ClueIndex, answer: &str, logged: &str) -> bool {
        let (answers, clue) = (&self.answers[index], &self.definition.clues[index]);
        let rule = clue.answer_rule(self.definition.answer_rule);
        let salted = match &answers.long_salt {
            Some(salted) => Sha256::clone(salted),
            None => hash_salt(&clue.answer_salt),
        };
        let hash = hash_normalised(salted, &rule.of_attempt(answer, logged));
        let stored = |place: usize| rule.compared(&clue.answer_hashes[place]);
        answers.hashes.find(rule.compared(&hash), stored).is_some()
    }

    /// Changes the right answers of a clue. An answer in both lists is added.
    pub(crate) fn change_answers(
        &mut self,
        index: ClueIndex,
        add: &[[u8; 32]],
        remove: &[[u8; 32]],
    ) -> Result<(), RejectReason> {
        let clue = &mut self.definition.clues[index];
        let before = clue.answer_hashes.len();
        if before.max(add.len()).max(remove.len()) > CHANGED_ANSWERS_PER_CLUE_MAX {
            return Err(RejectReason::DefinitionInvalid);
        }
        let mut answers: BTreeSet<_> = clue.answer_hashes.iter().copied().collect();
        for hash in remove {
            answers.remove(hash);
        }
        answers.extend(add);
        let count = self.answer_count - before + answers.len();
        if !(1..=CHANGED_ANSWERS_PER_CLUE_MAX).contains(&answers.len())
            || count > self.answer_count.max(CHANGED_ANSWERS_PER_HUNT_MAX)
        {
            return Err(RejectReason::DefinitionInvalid);
        }
        clue.answer_hashes = answers.into_iter().collect();
        let hashes = &clue.answer_hashes;
        self.answers[index].hashes = SortedIndexes::of(hashes.len(), |place| &hashes[place]);
        self.answer_count = count;
        Ok(())
    }

    /// Returns whether solving other clues can unlock this one.
    pub(crate) fn has_prerequisites(&self, clue: ClueIndex) -> bool {
        !self.requires[clue].clues.is_empty()
            || self.definition.clues[clue].requires_count.is_some()
    }

    /// Returns whether the player's solves meet all prerequisites of a clue.
    pub(crate) fn is_earned(&self, clue: ClueIndex, player: &Player) -> bool {
        let solves = || match &self.counted[clue] {
            any if any.clues.is_empty() => player.solved.len(),
            some => player.solved_among(some),
        };
        let required = self.definition.clues[clue].requires_count.as_ref();
        player.has_solved_all(&self.requires[clue])
            && required.is_none_or(|it| solves() >= it.count as usize)
    }

    /// Returns the clues that solving `clue` may unlock, in the order of the definition. Without
    /// that solve, the player has `solves`, and has played for `elapsed_ms`.
    pub(crate) fn affected_by(
        &self,
        clue: ClueIndex,
        solves: usize,
        elapsed_ms: Option<u64>,
    ) -> Vec<ClueIndex> {
        let requiring = self.required_by[clue].iter().copied().map(ClueIndex::from);
        let mut affected: Vec<_> = requiring.collect();
        affected.extend(newly_reached(&self.by_count, solves as u64, 1));
        if let Some(elapsed_ms) = elapsed_ms {
            affected.extend(newly_reached(
                &self.timed,
                elapsed_ms,
                self.definition.time_per_solve_ms,
            ));
        }
        affected.sort_unstable();
        affected.dedup();
        affected
    }

    /// Returns the clues that unlock by time, each with its time after the start, soonest first.
    pub(crate) fn timed(&self) -> &[(u64, ClueIndex)] {
        &self.timed
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let clue =
            |it: &Clue| 2 * size_of::<Clue>() + it.title.len() + 2 * size_of_val(&it.hints[..]);
        let clues: usize = self.definition.clues.iter().map(clue).sum();
        clues + 2 * size_of_val(&self.definition.treasures[..]) + self.answer_count * 36
    }

    pub(crate) fn treasure_requires(&self, treasure: usize) -> &ClueSet {
        &self.treasure_requires[treasure]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Treasure;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn required_clues_are_stored_as_indexes_and_returned_as_ids() {
        let named = |ids: &[&str]| ids.iter().map(ToString::to_string).collect();
        let clue = |id: &str, requires: &[&str]| Clue {
            id: id.to_owned(),
            requires: named(requires),
            answer_hashes: vec![[0; 32]],
            ..Clue::default()
        };
        let treasure = Treasure {
            id: "t".to_owned(),
            limit: 1,
            requires: named(&["b", "a"]),
            ..Treasure::default()
        };
        let sent = HuntDefinition {
            clues: vec![clue("b", &["c", "a"]), clue("c", &[]), clue("a", &[])],
            treasures: vec![treasure],
            ..HuntDefinition::default()
        };
        let rules = Rules::new(sent.clone()).expect("sound");
        let mut clues = rules.definition.clues.iter();
        assert!(clues.all(|clue| clue.requires.is_empty()));
        assert!(rules.definition.treasures[0].requires.is_empty());
        assert_eq!(rules.whole_definition(), sent);
    }

    proptest! {
        #[test]
        fn is_within_matches_the_subset_relation(
            clues in proptest::collection::btree_set(0_usize..900, 0..12),
            more in proptest::collection::btree_set(0_usize..900, 0..6),
            left_out in 0_usize..8,
        ) {
            let listed: Vec<_> = clues.iter().copied().collect();
            let set = ClueSet::of(&listed);
            let mut others: BTreeSet<_> = clues.union(&more).copied().collect();
            if let Some(clue) = listed.get(left_out) {
                others.remove(clue);
            }
            let mut bits = vec![0_u64; others.last().map_or(0, |last| last / 64 + 1)];
            others.iter().for_each(|clue| bits[clue / 64] |= 1 << (clue % 64));
            prop_assert_eq!(set.is_within(&bits), clues.is_subset(&others));
        }
    }
}
