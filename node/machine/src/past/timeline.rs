//! The definition under which a replay judges each moment of a hunt.
//!
//! That is the definition which the hunt had then, with the keys that later amendments have changed. So
//! a change by hand counts from its own time, and an amendment from the start.
//!
//! An amendment that returns a key to its value before earlier amendments takes those back, unless the
//! key was changed by hand in between. So an undo restores an answer that was right only for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::fold::Folded;
use crate::definition::Key;
use crate::hunt::Position;
use crate::{
    Clue, DecodeError, EventRef, Hunt, HuntDefinition, KindRef, Limits, Ruling, RulingKind,
};

/// A hash that no answer has. It keeps a clue valid while none of its answers is right.
const NO_ANSWER: [u8; 32] = [0; 32];

#[derive(Debug, Clone)]
struct Amended {
    /// The offset from which the recorded definition has the change.
    offset: u64,
    before: Arc<HuntDefinition>,
    after: Arc<HuntDefinition>,
    /// Each key, with the offset from which it has its value in `after`.
    keys: BTreeMap<Key, u64>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Timeline {
    /// The offset from which amendments apply. Play before a replacement of the definition never counts.
    start_offset: u64,
    amendments: Vec<Amended>,
    /// The index of the first amendment that has changed a key since its last change by hand.
    first_changes: BTreeMap<Key, usize>,
    changed_by_hand: BTreeSet<Key>,
}

impl Timeline {
    pub(super) fn starting_at(start_offset: u64) -> Self {
        Self {
            start_offset,
            ..Self::default()
        }
    }

    pub(super) fn note_change_by_hand(&mut self, keys: Vec<Key>) {
        for key in keys {
            self.first_changes.remove(&key);
            self.changed_by_hand.insert(key);
        }
    }

    /// Notes an amendment. It also applies the keys that it has `restated` to earlier play, although
    /// their values stay.
    pub(super) fn note_amendment(
        &mut self,
        [before, after]: [Arc<HuntDefinition>; 2],
        restated: &BTreeSet<Key>,
        offset: u64,
    ) {
        let (changed, mut keys) = (before.changed_keys(&after), BTreeMap::new());
        // The keys that differ from the definition before an earlier amendment, by its index.
        let mut differing = BTreeMap::<usize, BTreeSet<Key>>::new();
        for key in changed.iter().chain(restated) {
            let mut from_offset = self.start_offset;
            if let Some(&first) = self.first_changes.get(key) {
                let earlier = &mut self.amendments[first..];
                let differing = (differing.entry(first)).or_insert_with(|| {
                    earlier[0].before.changed_keys(&after).into_iter().collect()
                });
                if !key.is_among(differing) {
                    from_offset = earlier[0].offset;
                    earlier.iter_mut().for_each(|it| _ = it.keys.remove(key));
                }
            }
            keys.insert(key.clone(), from_offset);
        }
        for key in changed {
            (self.first_changes.entry(key)).or_insert(self.amendments.len());
        }
        self.amendments.push(Amended {
            offset,
            before,
            after,
            keys,
        });
    }

    /// Returns whether a key was changed by hand, and no amendment has changed it since.
    pub(super) fn is_by_hand(&self, key: &Key) -> bool {
        self.changed_by_hand.contains(key) && !self.first_changes.contains_key(key)
    }

    /// Returns the definition for the play after `offset`, where the hunt had the `recorded` one.
    pub(super) fn definition_at(&self, offset: u64, recorded: HuntDefinition) -> HuntDefinition {
        let later = &self.amendments[self.amendments.partition_point(|it| it.offset < offset)..];
        let Some(last) = later.last() else {
            return recorded;
        };
        let mut definition = recorded;
        for Amended { after, keys, .. } in later {
            let keys = keys.iter().filter(|(_, from)| **from <= offset);
            keys.for_each(|(key, _)| key.copy(after, &mut definition));
        }
        definition.sort_like(&last.after);
        for clue in &mut definition.clues {
            if clue.answer_hashes.is_empty() {
                clue.answer_hashes.push(NO_ANSWER);
            }
        }
        // An amended time can contradict the other times that the hunt had then.
        if !definition.has_valid_times() {
            for name in ["starts_at", "freeze_at", "ends_at"] {
                Key::Hunt(name).copy(&last.after, &mut definition);
            }
        }
        definition
    }
}

/// The definition that a hunt has really had, at the event that a walk has reached.
#[derive(Debug, Default)]
pub(super) struct Recorded {
    /// A draft without players, so that the machine's own rules change the definition.
    pub(super) draft: Folded,
    /// Whether the walk is between the beginning and the end of an amendment.
    pub(super) is_amending: bool,
}

impl Recorded {
    pub(super) fn new(
        id: &str,
        definition: HuntDefinition,
        at: Position,
    ) -> Result<Self, DecodeError> {
        let draft = Folded::created(id, definition, at)?;
        Ok(Self {
            draft,
            is_amending: false,
        })
    }

    pub(super) fn hunt(&self) -> &Hunt {
        self.draft.hunt()
    }

    /// Returns whether `event`, if it was accepted, has solved `clue` under limits that are no looser than
    /// those of `clue`.
    pub(super) fn has_solved_within(&self, clue: &Clue, event: &EventRef<'_>) -> bool {
        let rules = &self.hunt().rules;
        let (
            Some(index),
            KindRef::ClueAttempted {
                answer, normalised, ..
            },
        ) = (rules.clue(&clue.id), event.kind)
        else {
            return false;
        };
        let then = &rules.definition.clues[index];
        (clue.max_attempts == 0 || (1..=clue.max_attempts).contains(&then.max_attempts))
            && (clue.lockout.is_none() || clue.lockout == then.lockout)
            && rules.is_right(index, answer, normalised)
    }

    /// Returns whether `ruling`, which has not been followed yet, is a part of an amendment. Below feature
    /// level 13 there is only its mark to go by.
    pub(super) fn is_of_amendment(&self, ruling: &Ruling, at: Position) -> bool {
        matches!(ruling.kind, RulingKind::AmendmentBegun { .. })
            || ruling.of_amendment && (self.is_amending || !at.records_amendments)
    }

    /// Follows an accepted ruling.
    pub(super) fn follow(&mut self, ruling: &Ruling, at: Position, limits: &Limits) {
        let kind = match &ruling.kind {
            RulingKind::AnswersChanged { .. }
            | RulingKind::ClueChanged { .. }
            | RulingKind::HuntRescheduled { .. } => ruling.kind.clone(),
            &RulingKind::HuntReopened { ends_at } => RulingKind::HuntRescheduled { ends_at },
            RulingKind::DefinitionReplaced(definition)
            | RulingKind::DefinitionAmended { definition, .. } => {
                RulingKind::DefinitionReplaced(definition.clone())
            }
            RulingKind::AmendmentBegun { .. } => return self.is_amending = true,
            RulingKind::AmendmentEnded => return self.is_amending = false,
            _ => return,
        };
        let ruling = Ruling::new(&ruling.clue, kind);
        // The real hunt has accepted it, and a draft's rules are no stricter.
        let _ = self.draft.rule("", &ruling, None, at, limits);
    }
}

pub(super) fn changes_definition(kind: &RulingKind) -> bool {
    matches!(
        kind,
        RulingKind::AnswersChanged { .. }
            | RulingKind::ClueChanged { .. }
            | RulingKind::HuntRescheduled { .. }
            | RulingKind::DefinitionReplaced(_)
            | RulingKind::DefinitionAmended { .. }
            | RulingKind::HuntReopened { .. }
    )
}
