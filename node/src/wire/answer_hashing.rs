//! The hashing of the plain answers in `answers_changed`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use huntlog_machine::limits::CHANGED_ANSWERS_PER_CLUE_MAX;
use huntlog_machine::{AnswerRule, Hunt};
use huntlog_proto::v1::{self, event::Kind};

use super::definition::definition_from_proto;
use super::faults::Faults;
use super::ruling::{hashes_of, hashes_to_remove};

pub(crate) fn has_plain_answers(event: &v1::Event) -> bool {
    matches!(&event.kind, Some(Kind::AnswersChanged(changed))
        if !changed.add.is_empty() || !changed.remove.is_empty())
}

pub(crate) fn definition_in(event: &v1::Event) -> Option<&v1::HuntDefinition> {
    match event.kind.as_ref()? {
        Kind::HuntCreated(v1::HuntCreated { definition })
        | Kind::DefinitionReplaced(v1::DefinitionReplaced { definition })
        | Kind::DefinitionAmended(v1::DefinitionAmended { definition, .. }) => definition.as_ref(),
        _ => None,
    }
}

/// The clues of a batch's definitions so far, by hunt and clue.
#[derive(Default)]
pub(super) struct EarlierDefinitions(BTreeMap<(String, String), EarlierClue>);

struct EarlierClue {
    /// The rule and the salt; `None` if two of the definitions disagree.
    hashing: Option<(AnswerRule, Bytes)>,
    /// The hashes that any of them has.
    hashes: BTreeSet<[u8; 32]>,
}

impl EarlierDefinitions {
    pub(super) fn note(&mut self, hunt: &str, definition: v1::HuntDefinition) {
        // Its faults are reported when the batch is converted.
        let faults = &mut Faults::default();
        let definition = definition_from_proto(hunt, definition, format_args!(""), faults);
        for clue in definition.clues {
            let hashing = Some((clue.answer_rule(definition.answer_rule), clue.answer_salt));
            let known = self.0.entry((hunt.to_owned(), clue.id));
            let known = known.or_insert_with(|| EarlierClue {
                hashing: hashing.clone(),
                hashes: BTreeSet::new(),
            });
            if known.hashing != hashing {
                known.hashing = None;
            }
            known.hashes.extend(clue.answer_hashes);
        }
    }

    /// Replaces the plain answers of the event at `path` with their hashes. The machine may reject
    /// any earlier definition, so those and the `applied` one have to hash the clue alike. Returns the number of
    /// spellings that were added.
    pub(super) fn hash_answers(
        &self,
        changed: &mut v1::AnswersChanged,
        (hunt, applied): (&str, Option<&Hunt>),
        path: &str,
        faults: &mut Faults,
    ) -> usize {
        let (clue, count) = (&changed.clue, changed.add.len().max(changed.remove.len()));
        if !(1..=CHANGED_ANSWERS_PER_CLUE_MAX).contains(&count) {
            return 0;
        }
        let earlier = self.0.get(&(hunt.to_owned(), clue.clone()));
        let of_hunt = applied.into_iter().flat_map(|it| it.answer_hashes(clue));
        let of_batch = earlier.into_iter().flat_map(|it| &it.hashes);
        let right = BTreeSet::from_iter(of_hunt.chain(of_batch).copied());

        let applied = applied.and_then(|hunt| hunt.answer_hashing(clue));
        let earlier = earlier.map(|it| it.hashing.as_ref().map(|(rule, salt)| (*rule, &salt[..])));
        let clue_path = format_args!("{path}.answers_changed.clue");
        let (rule, salt) = match (applied, earlier) {
            (None, None) => {
                let message = format!("there is no clue `{clue}`, whose salt the answers need");
                faults.add(clue_path, message);
                return 0;
            }
            (Some(hashing), None) | (None, Some(Some(hashing))) => hashing,
            (Some(hashing), Some(earlier)) if earlier == Some(hashing) => hashing,
            _ => {
                let message = "an earlier event of the batch changes how its answers are hashed; send this event in a later batch";
                faults.add(clue_path, message);
                return 0;
            }
        };
        let add_path = format_args!("{path}.answers_changed.add");
        let add = hashes_of(&changed.add, Some(rule), salt, add_path, faults);
        let remove_path = format_args!("{path}.answers_changed.remove");
        let remove = hashes_to_remove(&changed.remove, (rule, salt), &right, remove_path, faults);

        let mut spelling_count = 0;
        for (hashed, plain, hashes) in [
            (add, &mut changed.add, &mut changed.add_hashes),
            (remove, &mut changed.remove, &mut changed.remove_hashes),
        ] {
            spelling_count += hashed.len().saturating_sub(std::mem::take(plain).len());
            hashes.extend(hashed.iter().map(|hash| Bytes::copy_from_slice(hash)));
        }
        spelling_count
    }
}
