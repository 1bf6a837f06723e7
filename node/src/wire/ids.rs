//! The rules for ids, texts and answers in batches.
//!
//! A new id is refused if it has invisible characters, or if it exists already in decomposed
//! form (NFD). Other new ids are stored in composed form (NFC). Older ids may be stored in
//! another form and must still be found, so an id is left unchanged if it exists exactly as the
//! client sent it.
//!
//! Texts and definitions have size limits. A new hunt gets the newest rule for comparing answers that
//! the feature level allows, unless it names one.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use huntlog_machine::committed::Filter;
use huntlog_machine::limits::HINTS_PER_CLUE_MAX;
use huntlog_machine::{
    AnswerRule, Batch, EventKind, Hunt, PlayerRef, RulingKind, View, composed, decomposed,
    encode_settled_batch,
};
use huntlog_proto::v1;
use huntlog_validation::settle::{
    check_hashed_size, has_normalised_hashes, rule_of_new_hunt, settle_definition, settle_id,
};
use huntlog_validation::spellings;
use huntlog_validation::{event::check_visibility, limits::SPELLINGS_PER_BATCH_MAX};
use v1::event::Kind;

use super::answer_hashing::{EarlierDefinitions, definition_in, has_plain_answers};
use super::batch::{NamedCommand, batch_from_proto, check_sizes, named};
use super::event::limited_text;
use super::faults::{Faults, InvalidRequest};
use super::ruling::{REASSESSED_CLUES_MAX, clue_of_ruling, ruling_field};
use super::work::acks_from_proto;
use crate::limits;

/// Whether a batch has nothing for [`settled_batch_command`] to check or change.
pub(crate) fn is_settled(batch: &v1::Batch) -> bool {
    let mut expected = batch.expected_revisions.iter();
    expected.all(|one| is_plain(&one.hunt))
        && batch.events.iter().all(|event| {
            is_plain(&event.hunt)
                && is_plain(&event.player)
                && limited_text(event).is_none_or(|(_, text, max)| text.len() <= max)
                && match &event.kind {
                    Some(Kind::HuntCreated(_)) => false,
                    Some(Kind::PlayerRegistered(it)) => it.early_by.is_none() && !it.visible,
                    Some(Kind::ClueAttempted(attempted)) => is_plain(&attempted.clue),
                    Some(Kind::TreasureClaimed(claimed)) => is_plain(&claimed.treasure),
                    Some(Kind::HintTaken(taken)) => is_plain(&taken.clue) && is_plain(&taken.hint),
                    Some(Kind::Announced(announced)) => is_plain(&announced.clue),
                    Some(kind) if ruling_field(kind).is_some() => false,
                    _ => true,
                }
        })
}

fn is_plain(id: &str) -> bool {
    id.is_ascii() && !id.starts_with(' ') && !id.ends_with(' ')
}

/// Checks a request's batch and encodes it. Its ids and answers are first normalised
/// ("settled") to the form that the log stores. An id's form depends on which ids exist in
/// `view`. No new hunt may have ended by `now_ms`.
///
/// The machine recognises a retry by the batch's hash. The first attempt may have been applied
/// at a lower feature level, without normalisation. So the command carries the hash of the
/// batch as the client sent it.
///
/// A retry of an applied batch only fetches the earlier answer from the machine. So a retry is
/// not refused for ids and texts that a lower level or an earlier state accepted.
///
/// # Errors
/// Returns every fault, with the path of its field.
pub(crate) fn settled_batch_command(
    mut requested: v1::Batch,
    view: &View,
    is_key_used: bool,
    now_ms: u64,
) -> Result<NamedCommand, InvalidRequest> {
    let session = view.session(&requested.session);
    let is_repeated = is_key_used
        || session.is_some_and(|it| (1..=it.last_sequence).contains(&requested.sequence));
    let mut settled = requested.clone();
    let mut faults = Faults::default();
    settle_batch_ids(&mut settled, view, &mut faults);
    check_ends(&settled, now_ms, &mut faults);
    name_rule_for_new_letters(&mut requested);
    name_rule_for_new_letters(&mut settled);
    if is_repeated {
        faults = Faults::default();
    }
    check_sizes(&requested, &mut faults);
    let acks = acks_from_proto(&requested, &mut faults);
    let requested = faults.join(batch_from_proto(requested))?;
    let settled = batch_from_proto(settled)?;
    if !is_repeated {
        check_definitions(&settled)?;
    }
    let command = encode_settled_batch(&settled, &requested);
    named(requested, command.with_acks(&acks))
}

/// Names case folding in each definition that leaves its rule open, and has an answer in which the
/// first rule finds no letter. Such a definition is converted by the first rule, and would be
/// refused for that answer. It occurs in the batch as the client sent it, and in a repeated creation.
fn name_rule_for_new_letters(batch: &mut v1::Batch) {
    for event in batch.events.iter_mut().take(limits::BATCH_EVENTS_MAX) {
        if let Some(
            Kind::HuntCreated(v1::HuntCreated { definition })
            | Kind::DefinitionReplaced(v1::DefinitionReplaced { definition })
            | Kind::DefinitionAmended(v1::DefinitionAmended { definition, .. }),
        ) = &mut event.kind
            && let Some(definition) = definition
            && definition.answer_rule == 0
            && definition
                .clues
                .iter()
                .all(|it| it.answer_hashes.is_empty())
            && (definition.clues.iter().flat_map(|clue| &clue.answers))
                .any(|answer| AnswerRule::UpperCase.normalise(answer).is_empty())
        {
            definition.answer_rule = AnswerRule::CaseFolding.number();
        }
    }
}

/// Refuses a hunt that would finish before anybody can play, and so use up its id. A batch that brings
/// the play too is an import.
fn check_ends(batch: &v1::Batch, now_ms: u64, faults: &mut Faults) {
    let mut played = BTreeSet::new();
    let events = batch.events.iter().take(limits::BATCH_EVENTS_MAX);
    for (position, event) in events.enumerate().rev() {
        let (field, definition) = match &event.kind {
            Some(Kind::HuntCreated(it)) => ("hunt_created", &it.definition),
            Some(Kind::DefinitionReplaced(it)) => ("definition_replaced", &it.definition),
            Some(Kind::ClueAttempted(_) | Kind::TreasureClaimed(_) | Kind::PlayerRegistered(_)) => {
                played.insert(&event.hunt);
                continue;
            }
            _ => continue,
        };
        let ends_at = definition.as_ref().and_then(|it| it.ends_at);
        let has_passed = |end: &prost_types::Timestamp| {
            u64::try_from(end.seconds).is_ok_and(|seconds| seconds < now_ms / 1_000)
        };
        if let Some(end) = ends_at.filter(has_passed)
            && !played.contains(&event.hunt)
        {
            let path = format_args!("batch.events[{position}].{field}.definition.ends_at");
            faults.add(
                path,
                format!("{end} has passed, so the hunt would finish at once"),
            );
        }
    }
}

/// Checks the sizes of definitions now that their answers are hashed.
fn check_definitions(batch: &Batch) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    for (position, event) in batch.events.iter().enumerate() {
        let (field, definition) = match &event.kind {
            EventKind::HuntCreated(definition) => ("hunt_created", definition),
            EventKind::Ruling(ruling) => match &ruling.kind {
                RulingKind::DefinitionReplaced(definition) => ("definition_replaced", definition),
                RulingKind::DefinitionAmended { definition, .. } => {
                    ("definition_amended", definition)
                }
                RulingKind::AmendmentBegun { target, .. } => ("amendment_begun", target),
                _ => continue,
            },
            _ => continue,
        };
        let path = format_args!("batch.events[{position}].{field}.definition");
        check_hashed_size(definition, path, &mut faults);
    }
    faults.finish(())
}

fn settle_batch_ids(batch: &mut v1::Batch, view: &View, faults: &mut Faults) {
    let is_hunt = |id: &str| view.hunt(id).is_some() || view.is_deleted(id);
    for one in &mut batch.expected_revisions {
        settle_id(&mut one.hunt, is_hunt);
    }
    let mut redefined = BTreeSet::new();
    let has_answers = batch.events.iter().any(has_plain_answers);
    let mut spelling_count = 0;
    let mut earlier = EarlierDefinitions::default();
    let events = batch.events.iter_mut().take(limits::BATCH_EVENTS_MAX);
    for (position, event) in events.enumerate() {
        let path = format!("batch.events[{position}]");
        if let Some((field, text, max)) = limited_text(event) {
            faults.bytes(text.len(), max, format_args!("{path}.{field}"));
        }
        settle_id(&mut event.hunt, is_hunt);
        let hunt = view.hunt(&event.hunt);
        let is_player = |id: &str| hunt.is_some_and(|hunt| hunt.player(id).is_some());
        settle_id(&mut event.player, is_player);
        let is_clue = |id: &str| hunt.is_some_and(|hunt| hunt.has_clue(id));
        let field = event
            .kind
            .as_ref()
            .and_then(ruling_field)
            .unwrap_or_default();
        let is_replaced = matches!(event.kind, Some(Kind::DefinitionReplaced(_)));
        if let Some(Kind::PlayerRegistered(registered)) = &event.kind {
            check_visibility(registered, &path, faults);
        }
        let mut settle = |definition: &mut v1::HuntDefinition,
                          kept: Option<_>,
                          field: &str,
                          faults: &mut Faults| {
            let path = format!("{path}.{field}.definition");
            let rule =
                kept.unwrap_or_else(|| rule_of_new_hunt(definition, view.level(), &path, faults));
            settle_definition(definition, rule, &path, faults);
            spelling_count += spellings::add_to_definition(&event.hunt, definition);
        };
        match &mut event.kind {
            // Only a new hunt is checked. If the id is used, the machine refuses to create
            // it again, or the request is a retry.
            Some(Kind::HuntCreated(created)) if !is_hunt(&event.hunt) => {
                check_new_id(&event.hunt, is_hunt, format_args!("{path}.hunt"), faults);
                if let Some(definition) = &mut created.definition {
                    settle(definition, None, "hunt_created", faults);
                }
            }
            // Player ids in custom events are not checked: an unregistered id may predate
            // this check, and cannot be distinguished from a new one.
            Some(Kind::PlayerRegistered(_)) if !is_player(&event.player) => {
                let path = format_args!("{path}.player");
                check_new_id(&event.player, is_player, path, faults);
            }
            Some(Kind::ClueAttempted(attempted)) => settle_id(&mut attempted.clue, is_clue),
            Some(
                Kind::TreasureClaimed(v1::TreasureClaimed { treasure })
                | Kind::TreasureCorrected(v1::TreasureCorrected { treasure, .. }),
            ) => settle_id(treasure, |id| {
                hunt.is_some_and(|hunt| hunt.has_treasure(id))
            }),
            Some(Kind::HintTaken(taken)) => {
                settle_id(&mut taken.clue, is_clue);
                let clue = &taken.clue;
                settle_id(&mut taken.hint, |id| {
                    hunt.is_some_and(|hunt| hunt.has_hint(clue, id))
                });
            }
            Some(Kind::Announced(announced)) => settle_id(&mut announced.clue, is_clue),
            Some(
                Kind::DefinitionReplaced(v1::DefinitionReplaced { definition })
                | Kind::DefinitionAmended(v1::DefinitionAmended { definition, .. }),
            ) => {
                // Applying each of these visits every player.
                if let Some(hunt) = hunt.filter(|it| it.player_count() > 0)
                    && !redefined.insert(hunt.id())
                {
                    faults.add(
                        &path,
                        "a batch can have only one definition of a hunt with players",
                    );
                }
                if let Some(definition) = definition {
                    // A hunt keeps its rule, except that plain answers end the first one before any
                    // play. Hashes that name no rule may be of the first, so they fit no other hunt.
                    let has_hashes = has_normalised_hashes(definition);
                    let kept = hunt.map(Hunt::answer_rule).filter(|rule| match rule {
                        AnswerRule::UpperCase => has_hashes || !is_replaced,
                        _ => !has_hashes,
                    });
                    settle(definition, kept, field, faults);
                }
            }
            Some(Kind::AmendmentBegun(v1::AmendmentBegun {
                definition: Some(definition),
                ..
            })) => settle(definition, hunt.map(Hunt::answer_rule), field, faults),
            Some(kind) if ruling_field(kind).is_some() => {
                if let Some(clue) = clue_of_ruling(kind) {
                    settle_id(clue, is_clue);
                }
                if let Kind::ProgressCorrected(v1::ProgressCorrected { clue, hints, .. }) = kind {
                    for hint in hints.iter_mut().take(HINTS_PER_CLUE_MAX) {
                        settle_id(hint, |id| hunt.is_some_and(|hunt| hunt.has_hint(clue, id)));
                    }
                }
                if let Kind::PlayerReassessed(reassessed) = kind {
                    for clue in reassessed.clues.iter_mut().take(REASSESSED_CLUES_MAX) {
                        settle_id(clue, is_clue);
                    }
                }
                if let Kind::AnswersChanged(changed) = kind {
                    spelling_count +=
                        earlier.hash_answers(changed, (&event.hunt, hunt), &path, faults);
                }
            }
            _ => {}
        }
        if spelling_count > SPELLINGS_PER_BATCH_MAX {
            let message = "the answers up to here have too many spellings for one batch; split it";
            return faults.add(&path, message);
        }
        let is_in_vain = hunt.is_some() && matches!(event.kind, Some(Kind::HuntCreated(_)));
        if let Some(definition) = definition_in(event).filter(|_| has_answers && !is_in_vain) {
            earlier.note(&event.hunt, definition.clone());
        }
    }
}

/// Checks that people can tell the id of a new hunt or player from existing ids.
fn check_new_id(
    id: &str,
    is_known: impl Fn(&str) -> bool,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) {
    faults.new_id(id, path);
    if is_known(&decomposed(id)) {
        let message = "it exists already in decomposed form (NFD): send it in that form, or choose another id";
        faults.add(path, message);
    }
}

/// Finds the hunt with this id, or with its composed form.
pub(crate) fn find_hunt<'v>(view: &'v View, id: &str) -> Option<&'v Hunt> {
    view.hunt(id).or_else(|| view.hunt(&composed(id)))
}

/// Finds the hunt's player with this id, or with its composed form.
pub(crate) fn find_player<'v>(hunt: &'v Hunt, id: &str) -> Option<PlayerRef<'v>> {
    hunt.player(id).or_else(|| hunt.player(&composed(id)))
}

/// Extends the filter with the composed form (NFC) of each id that does not exist as given. A
/// subscriber can name a hunt that is created later, and that hunt's id will be stored in
/// composed form.
pub(crate) fn settle_filter(filter: Filter, view: &View) -> Filter {
    let hunts: Vec<_> = filter.hunts.iter().map(|id| find_hunt(view, id)).collect();
    // Player ids are per hunt. So the composed form is needed too, unless every hunt in the
    // filter has the player id exactly as given.
    let is_player = |id: &str| {
        !hunts.is_empty()
            && filter.hunt_prefixes.is_empty()
            && hunts
                .iter()
                .all(|hunt| hunt.is_some_and(|hunt| hunt.player(id).is_some()))
    };
    Filter {
        players: with_composed(filter.players, is_player),
        hunts: with_composed(filter.hunts, |id| view.hunt(id).is_some()),
        hunt_prefixes: with_composed(filter.hunt_prefixes, |_| false),
        ..filter
    }
}

fn with_composed(mut ids: Vec<String>, is_known: impl Fn(&str) -> bool) -> Vec<String> {
    for position in 0..ids.len() {
        if let Cow::Owned(composed) = composed(&ids[position])
            && !is_known(&ids[position])
        {
            ids.push(composed);
        }
    }
    ids
}

#[cfg(test)]
#[path = "ids_tests.rs"]
mod tests;
