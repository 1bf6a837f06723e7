//! The settings of clues that amendments make hold from the start.
//!
//! An amendment fixes single settings, and each answer is one. A change by hand before the
//! amendment no longer touches those settings. All other changes by hand count from their own time,
//! so an answer that was replaced was still right until then.
//!
//! An amendment that returns to a value which was set by hand takes back the amendments in between.
//! That value then counts from its own time again.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Clue, Hunt, HuntDefinition, Ruling, RulingKind};

/// Something about a clue that rulings can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// Whether the answer with this hash is right.
    Answer([u8; 32]),
    /// The points for a solve.
    Points,
    /// The most attempts.
    Attempts,
}

/// A hash that no answer has. It keeps a clue valid while none of its answers is right.
const NO_ANSWER: [u8; 32] = [0; 32];

/// The value of a setting, with 1 for a right answer and 0 for a wrong one.
#[derive(Debug, Clone, Copy)]
struct Fixed {
    value: u32,
    /// The offset from which changes by hand apply again.
    until_offset: u64,
}

/// The last change of a setting by hand.
#[derive(Debug, Clone, Copy)]
struct ByHand {
    value: u32,
    /// What amendments had fixed until then.
    fixed: Option<Fixed>,
    /// Whether an amendment has set another value since.
    was_overridden: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Settings {
    /// The fixed settings, by clue.
    fixed: BTreeMap<String, BTreeMap<Setting, Fixed>>,
    by_hand: BTreeMap<(String, Setting), ByHand>,
}

/// The estimated memory of one setting.
pub(super) const SETTING_BYTES: u64 = size_of::<(String, Setting, ByHand)>() as u64;

/// The settings of a clue, without its wrong answers.
pub(super) type Values = BTreeMap<Setting, u32>;

pub(super) fn values(clue: &Clue) -> Values {
    let answers = clue.answer_hashes.iter();
    let numbers = [
        (Setting::Points, clue.points),
        (Setting::Attempts, clue.max_attempts),
    ];
    (answers
        .map(|hash| (Setting::Answer(*hash), 1))
        .chain(numbers))
    .collect()
}

pub(super) fn values_of_ruling(kind: &RulingKind) -> Vec<(Setting, u32)> {
    match kind {
        RulingKind::AnswersChanged { add, remove } => {
            let removed = remove.iter().map(|hash| (Setting::Answer(*hash), 0));
            let added = add.iter().map(|hash| (Setting::Answer(*hash), 1));
            removed.chain(added).collect()
        }
        &RulingKind::ClueChanged {
            points,
            max_attempts,
        } => {
            let points = points.map(|value| (Setting::Points, value));
            let attempts = max_attempts.map(|value| (Setting::Attempts, value));
            points.into_iter().chain(attempts).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the rulings that give settings these values.
fn rulings_of(values: impl Iterator<Item = (Setting, u32)>) -> [Option<RulingKind>; 2] {
    let (mut add, mut remove, mut points, mut max_attempts) = (Vec::new(), Vec::new(), None, None);
    for (setting, value) in values {
        match setting {
            Setting::Answer(hash) if value == 1 => add.push(hash),
            Setting::Answer(hash) => remove.push(hash),
            Setting::Points => points = Some(value),
            Setting::Attempts => max_attempts = Some(value),
        }
    }
    [
        (add.len() + remove.len() > 0).then_some(RulingKind::AnswersChanged { add, remove }),
        (points.or(max_attempts)).map(|_| RulingKind::ClueChanged {
            points,
            max_attempts,
        }),
    ]
}

impl Settings {
    /// Returns the settings in which `definition` differs from `real`, and those that are `named`.
    pub(super) fn changed(
        real: &Hunt,
        definition: &HuntDefinition,
        named: &BTreeSet<(String, Setting)>,
    ) -> Self {
        let mut changed = Self::default();
        for clue in &definition.clues {
            let Some(index) = real.rules.clue(&clue.id) else {
                continue;
            };
            changed.fix_changes(&values(&real.rules.definition.clues[index]), clue, u64::MAX);
            let new = values(clue);
            let named = named.range((clue.id.clone(), Setting::Answer(NO_ANSWER))..);
            for (_, setting) in named.take_while(|it| it.0 == clue.id) {
                let value = new.get(setting).copied().unwrap_or(0);
                changed.fix(&clue.id, *setting, value, u64::MAX);
            }
        }
        changed
    }

    /// Fixes the settings in which `clue` differs from the `old` values.
    pub(super) fn fix_changes(&mut self, old: &Values, clue: &Clue, until_offset: u64) {
        let new = values(clue);
        let settings = old.keys().chain(new.keys());
        for setting in settings.filter(|it| old.get(it) != new.get(it)) {
            let value = new.get(setting).copied().unwrap_or(0);
            self.fix(&clue.id, *setting, value, until_offset);
        }
    }

    /// Notes an amendment of a setting.
    pub(super) fn fix(&mut self, clue: &str, setting: Setting, value: u32, until_offset: u64) {
        let mut fixed = Some(Fixed {
            value,
            until_offset,
        });
        let key = (clue.to_owned(), setting);
        match self.by_hand.get_mut(&key) {
            Some(by_hand) if by_hand.value != value => by_hand.was_overridden = true,
            Some(by_hand) if by_hand.was_overridden => fixed = by_hand.fixed,
            // The amendment extends the change by hand to the past.
            _ => _ = self.by_hand.remove(&key),
        }
        let of_clue = self.fixed.entry(key.0).or_default();
        match fixed {
            Some(fixed) => of_clue.insert(setting, fixed),
            None => of_clue.remove(&setting),
        };
    }

    pub(super) fn note_change_by_hand(&mut self, clue: &str, setting: Setting, value: u32) {
        let by_hand = ByHand {
            value,
            fixed: self.get(clue, setting),
            was_overridden: false,
        };
        self.by_hand.insert((clue.to_owned(), setting), by_hand);
    }

    /// Returns whether amending a setting to `value` brings back a change by hand.
    pub(super) fn restores(&self, clue: &str, setting: Setting, value: u32) -> bool {
        let by_hand = self.by_hand.get(&(clue.to_owned(), setting));
        by_hand.is_some_and(|by_hand| by_hand.was_overridden && by_hand.value == value)
    }

    fn get(&self, clue: &str, setting: Setting) -> Option<Fixed> {
        self.fixed.get(clue)?.get(&setting).copied()
    }

    /// Returns each fixed setting, with its clue and its value.
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, Setting, u32)> {
        self.fixed.keys().flat_map(|clue| {
            self.of_clue(clue)
                .map(move |(setting, value)| (clue.as_str(), setting, value))
        })
    }

    fn of_clue(&self, clue: &str) -> impl Iterator<Item = (Setting, u32)> {
        let fixed = self.fixed.get(clue).into_iter().flatten();
        fixed.map(|(setting, fixed)| (*setting, fixed.value))
    }

    pub(super) fn has_clue(&self, clue: &str) -> bool {
        self.fixed.contains_key(clue)
    }

    pub(super) fn value(&self, clue: &str, setting: Setting) -> Option<u32> {
        Some(self.get(clue, setting)?.value)
    }

    /// Gives `clue` its first settings: the fixed ones, and otherwise those it was `created` with.
    pub(super) fn initialise(&self, clue: &mut Clue, created: Option<&Clue>) {
        let mut all = created.map(values).unwrap_or_default();
        all.extend(self.of_clue(&clue.id));
        let number = |setting| all.get(&setting).copied().unwrap_or(0);
        (clue.points, clue.max_attempts) = (number(Setting::Points), number(Setting::Attempts));
        let right = all.into_iter().filter_map(|it| match it {
            (Setting::Answer(hash), 1) => Some(hash),
            _ => None,
        });
        clue.answer_hashes = right.collect();
        if clue.answer_hashes.is_empty() {
            clue.answer_hashes.push(NO_ANSWER);
        }
    }

    /// Returns a change by hand at `offset` without the settings that are fixed then; `None` if
    /// nothing is left of it.
    pub(super) fn unfixed(&self, ruling: &Ruling, offset: u64) -> Option<RulingKind> {
        let fixed = self.fixed.get(&ruling.clue);
        let is_open = |(setting, _): &(Setting, u32)| {
            let fixed = fixed.and_then(|it| it.get(setting));
            fixed.is_none_or(|it| it.until_offset <= offset)
        };
        let open = values_of_ruling(&ruling.kind).into_iter().filter(is_open);
        let mut kind = rulings_of(open).into_iter().flatten().next()?;
        if let (RulingKind::AnswersChanged { add, .. }, Some(_)) = (&mut kind, fixed) {
            add.push(NO_ANSWER);
        }
        Some(kind)
    }

    /// Returns the rulings that fix the settings of `clue`. Those that it has already are left out,
    /// unless `all` are wanted.
    pub(super) fn rulings(&self, clue: &Clue, all: bool) -> [Option<RulingKind>; 2] {
        let present = values(clue);
        let is_due = |(setting, value): &(Setting, u32)| {
            all || present.get(setting).copied().unwrap_or(0) != *value
        };
        rulings_of(self.of_clue(&clue.id).filter(is_due))
    }
}

/// The question that a what-if answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    pub definition: HuntDefinition,
    /// Settings of clues that count as changed although they equal the hunt's, so that a change by
    /// hand can be extended to the past.
    pub named: BTreeSet<(String, Setting)>,
    /// The numbers of the changed outcomes to keep.
    pub listed: std::ops::Range<u64>,
}
