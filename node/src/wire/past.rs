//! The requests about a hunt's past, and the answer of a what-if.

use std::collections::BTreeSet;
use std::ops::Range;

use huntlog_machine::past::{
    ChangedOutcome, Comparison, Fold, Moment, Origin, Place, Point, Verdict, WhatIf,
};
use huntlog_machine::{Event, EventKind, Hunt, HuntDefinition, Setting, composed};
use huntlog_proto::v1::{self, what_if_request::Change};
use huntlog_raft::PartitionId;
use huntlog_validation::settle::settle_definition;
use huntlog_validation::spellings;
use prost::Message as _;

use super::definition::definition_from_proto;
use super::faults::{Faults, InvalidRequest};
use super::ruling::{hashes_of, hashes_to_remove, ruling_to_proto};
use super::time::{
    duration_from_proto, floor_ms, timestamp_from_proto, timestamp_of_ms, timestamp_to_proto,
};
use crate::limits;

/// A moment of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct At {
    pub(crate) moment: Moment,
    /// The partition that the caller takes the moment to be in.
    pub(crate) partition: Option<PartitionId>,
    pub(crate) without_cache: bool,
}

/// Converts the moment in the field `at`, if there is one.
pub(crate) fn at_from_proto(at: Option<v1::Moment>) -> Result<Option<At>, InvalidRequest> {
    let mut faults = Faults::default();
    let at = check_moment(at, "at", &mut faults);
    faults.finish(at)
}

fn check_moment(at: Option<v1::Moment>, path: &str, faults: &mut Faults) -> Option<At> {
    use v1::moment::Moment as Wire;
    let at = at?;
    let moment = match at.moment {
        Some(Wire::Offset(offset)) => Moment::Offset(offset),
        Some(Wire::Revision(revision)) => Moment::Revision(revision),
        Some(Wire::Time(time)) => Moment::TimeMs(floor_ms(timestamp_from_proto(
            time,
            format_args!("{path}.time"),
            faults,
        )?)),
        None => {
            faults.add(path, "one of `offset`, `revision` and `time` is needed");
            return None;
        }
    };
    Some(At {
        moment,
        partition: at.partition.map(PartitionId),
        without_cache: at.without_cache,
    })
}

/// Returns `present` moved to `point`, which `fold` has reached after reading so many `changes`.
pub(crate) fn as_of_point(present: v1::AsOf, point: Point, fold: &Fold, changes: u64) -> v1::AsOf {
    let origin = match fold.origin {
        Origin::Present => v1::FoldOrigin::Present,
        Origin::Creation => v1::FoldOrigin::Creation,
        Origin::Checkpoint => v1::FoldOrigin::Checkpoint,
        Origin::Snapshot => v1::FoldOrigin::Snapshot,
    };
    v1::AsOf {
        offset: point.end_offset,
        time: Some(timestamp_of_ms(point.time_ms)),
        revision: point.revision,
        fold: Some(v1::Fold {
            origin: origin.into(),
            first_log_index: fold.first_index,
            changes,
        }),
        ..present
    }
}

/// The frames of a history between its first and its last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Frames {
    /// So many frames in all.
    Count(u64),
    EveryMs(u64),
    Changes,
}

#[derive(Debug)]
pub(crate) struct HistoryRequest {
    pub(crate) from: Option<At>,
    pub(crate) to: Option<At>,
    pub(crate) frames: Frames,
    pub(crate) top: usize,
    pub(crate) players: Vec<String>,
    pub(crate) is_public: bool,
}

pub(crate) fn history_from_proto(
    request: &v1::GetScoreboardHistoryRequest,
) -> Result<HistoryRequest, InvalidRequest> {
    use v1::get_scoreboard_history_request::Frames as Wire;
    let mut faults = Faults::default();
    let frames = match request.frames {
        None => Frames::Count(limits::HISTORY_FRAMES_DEFAULT),
        Some(Wire::Count(count)) => Frames::Count(count.into()),
        Some(Wire::Every(every)) => {
            Frames::EveryMs(duration_from_proto(every, "every", &mut faults))
        }
        Some(Wire::Changes(())) => Frames::Changes,
    };
    match frames {
        Frames::Count(count) if !(1..=limits::HISTORY_FRAMES_MAX).contains(&count) => {
            faults.add(
                "count",
                format!("1 to {} frames are allowed", limits::HISTORY_FRAMES_MAX),
            );
        }
        Frames::EveryMs(0) => faults.add("every", "it must be at least a millisecond"),
        _ => {}
    }
    let is_coarse = matches!(frames, Frames::Count(..=limits::HISTORY_FRAMES_DEFAULT));
    let is_whole = request.first.or(request.last).is_none() && request.players.is_empty();
    if request.public_view && !(is_coarse && is_whole) {
        let max = limits::HISTORY_FRAMES_DEFAULT;
        let message = format!("it can be combined only with `top`, and a `count` of at most {max}");
        faults.add("public_view", message);
    }
    let rows_max = limits::HISTORY_ROWS_MAX;
    for (field, count) in [
        ("top", request.top as usize),
        ("players", request.players.len()),
    ] {
        if count > rows_max {
            faults.add(
                field,
                format!("{count} are too many, at most {rows_max} are allowed"),
            );
        }
    }
    for (position, player) in request.players.iter().take(rows_max).enumerate() {
        faults.id(player, format_args!("players[{position}]"));
    }
    let checked = HistoryRequest {
        from: check_moment(request.first, "first", &mut faults),
        to: check_moment(request.last, "last", &mut faults),
        frames,
        top: if request.top == 0 {
            limits::HISTORY_ROWS_DEFAULT
        } else {
            request.top as usize
        },
        players: request.players.clone(),
        is_public: request.public_view,
    };
    faults.finish(checked)
}

/// Checks an amendment before its replay, and returns its what-if.
pub(crate) fn amendment_from_proto(
    request: &v1::AmendRequest,
) -> Result<v1::WhatIfRequest, InvalidRequest> {
    let what_if = request.what_if.clone().unwrap_or_default();
    let mut faults = Faults::default();
    faults.id(&what_if.hunt, "what_if.hunt");
    faults.id(&request.session, "session");
    faults.bytes(request.reason.len(), limits::TEXT_BYTES_MAX, "reason");
    if what_if.at.is_some() || what_if.consistency.is_some() {
        faults.add(
            "what_if",
            "an amendment concerns the present, so leave `at` and `consistency` unset",
        );
    }
    faults.finish(what_if)
}

/// Returns the numbers of the changed outcomes that a what-if lists.
pub(crate) fn listed_outcomes(request: &v1::WhatIfRequest) -> Result<Range<u64>, InvalidRequest> {
    let outcomes_max = match request.outcomes_max as usize {
        0 => limits::PAGE_ITEMS_DEFAULT,
        max @ ..=limits::PAGE_ITEMS_MAX => max,
        max => {
            let message = format!(
                "{max} are too many, at most {} are allowed",
                limits::PAGE_ITEMS_MAX
            );
            return Err(InvalidRequest::of_field("outcomes_max", message));
        }
    };
    Ok(request.outcomes_skip..request.outcomes_skip.saturating_add(outcomes_max as u64))
}

/// Returns the definition that a what-if asks for, and the settings that the request names.
pub(crate) fn changed_definition(
    hunt: &Hunt,
    change: Option<Change>,
) -> Result<(HuntDefinition, BTreeSet<(String, Setting)>), InvalidRequest> {
    let mut faults = Faults::default();
    let (mut definition, mut named) = (hunt.definition(), BTreeSet::new());
    match change {
        None => {}
        Some(Change::Definition(mut whole)) => {
            settle_definition(
                &mut whole,
                definition.answer_rule,
                "definition",
                &mut faults,
            );
            // Under the hunt's own salts, equal answers have equal hashes.
            for clue in whole
                .clues
                .iter_mut()
                .filter(|it| it.answer_salt.is_empty() && it.answer_hashes.is_empty())
            {
                clue.answer_salt = hunt
                    .answer_hashing(&clue.id)
                    .map(|(_, salt)| salt.to_vec().into())
                    .unwrap_or_default();
            }
            spellings::add_to_definition(hunt.id(), &mut whole);
            definition =
                definition_from_proto(hunt.id(), whole, format_args!("definition"), &mut faults);
        }
        Some(Change::Changes(changes)) => {
            named = apply_changes(&mut definition, changes, &mut faults);
            for fault in definition.faults() {
                faults.add(
                    "changes",
                    format!("the changed definition is not valid: {fault}"),
                );
            }
        }
    }
    faults.finish((definition, named))
}

/// Changes `definition`, and returns the settings that are named.
fn apply_changes(
    definition: &mut HuntDefinition,
    changes: v1::Changes,
    faults: &mut Faults,
) -> BTreeSet<(String, Setting)> {
    let mut named = BTreeSet::new();
    let (clues_max, treasures_max) = (definition.clues.len(), definition.treasures.len());
    if changes.clues.len() > clues_max + limits::FAULTS_MAX
        || changes.treasures.len() > treasures_max + limits::FAULTS_MAX
    {
        faults.add(
            "changes",
            "there are more changes than the hunt has clues and treasures",
        );
        return named;
    }
    let is = |asked: &str| {
        let forms = [asked.to_owned(), composed(asked).to_string()];
        move |id: &String| forms.contains(id)
    };

    for (position, change) in changes.clues.iter().enumerate() {
        let path = format_args!("changes.clues[{position}]");
        let is_named = is(&change.clue);
        let Some(clue) = definition.clues.iter_mut().find(|clue| is_named(&clue.id)) else {
            faults.add(
                format_args!("{path}.clue"),
                format!("there is no clue `{}`", change.clue),
            );
            continue;
        };
        let rule = clue.answer_rule(definition.answer_rule);
        let salt = &clue.answer_salt[..];
        let mut answers: BTreeSet<_> = clue.answer_hashes.drain(..).collect();
        let add_path = format_args!("{path}.add_answers");
        let add = hashes_of(&change.add_answers, Some(rule), salt, add_path, faults);
        let remove = hashes_to_remove(
            &change.remove_answers,
            (rule, salt),
            &answers,
            format_args!("{path}.remove_answers"),
            faults,
        );
        // An answer that is gone already is no fault, so that an amendment can be repeated.
        answers.retain(|hash| !remove.contains(hash));
        answers.extend(&add);
        clue.answer_hashes.extend(answers);
        clue.points = change.points.unwrap_or(clue.points);
        clue.max_attempts = change.max_attempts.unwrap_or(clue.max_attempts);
        let answers = add.into_iter().chain(remove).map(Setting::Answer);
        let settings = answers
            .chain(change.points.map(|_| Setting::Points))
            .chain(change.max_attempts.map(|_| Setting::Attempts));
        named.extend(settings.map(|setting| (clue.id.clone(), setting)));
    }

    for (position, change) in changes.treasures.iter().enumerate() {
        let is_named = is(&change.treasure);
        let Some(treasure) = definition.treasures.iter_mut().find(|it| is_named(&it.id)) else {
            faults.add(
                format_args!("changes.treasures[{position}].treasure"),
                format!("there is no treasure `{}`", change.treasure),
            );
            continue;
        };
        treasure.limit = change.limit.unwrap_or(treasure.limit);
        treasure.points = change.points.unwrap_or(treasure.points);
    }

    let mut time = |time: Option<_>, path: &str| timestamp_from_proto(time?, path, faults);
    definition.starts_at = time(changes.starts_at, "changes.starts_at").or(definition.starts_at);
    definition.ends_at = time(changes.ends_at, "changes.ends_at").or(definition.ends_at);
    named
}

/// Converts the result of a what-if, and cuts its lists to their limits.
pub(crate) fn what_if_to_proto(comparison: &Comparison, as_of: v1::AsOf) -> v1::WhatIfResponse {
    let WhatIf {
        matrix,
        outcomes,
        outcome_count,
        ranks,
        amendment,
    } = comparison.what_if();
    let cell = |((kind, before, after), count): ((huntlog_machine::EventType, _, _), u64)| {
        v1::OutcomeCount {
            r#type: kind.number().into(),
            before: Some(verdict_to_proto(before)),
            after: Some(verdict_to_proto(after)),
            count,
        }
    };
    let place = |place: Place| v1::Place {
        rank: place.rank,
        points: place.points,
        signed_points: place.signed_points,
        solved: u32::try_from(place.solved).unwrap_or(u32::MAX),
    };
    let listed = ranks.iter().take(limits::WHAT_IF_RANKS_MAX);
    let refusals = first_keys(amendment.refusals);
    let caveats = amendment.caveats.iter().map(ToString::to_string);
    v1::WhatIfResponse {
        as_of: Some(as_of),
        matrix: matrix.into_iter().map(cell).collect(),
        ranks: listed
            .map(|it| v1::RankChange {
                player: it.player.to_string(),
                before: it.before.map(place),
                after: it.after.map(place),
            })
            .collect(),
        rank_count: ranks.len() as u64,
        outcomes: outcomes.into_iter().map(outcome_to_proto).collect(),
        outcome_count,
        events: listed_corrections(&amendment.events),
        event_count: amendment.event_count,
        state_revision: amendment.state_revision,
        caveats: refusals.iter().cloned().chain(caveats).collect(),
        refusals,
        changed_keys: first_keys(amendment.changed_keys),
        lost_solve_count: Some(comparison.lost_solve_count()),
    }
}

fn first_keys(mut keys: Vec<String>) -> Vec<String> {
    if let more @ 1.. = keys.len().saturating_sub(limits::WHAT_IF_KEYS_MAX) {
        keys.truncate(limits::WHAT_IF_KEYS_MAX);
        keys.push(format!("and {more} more"));
    }
    keys
}

/// Converts an event of an amendment.
pub(crate) fn correction_to_proto(event: &Event) -> v1::Event {
    let EventKind::Ruling(ruling) = event.kind.clone() else {
        unreachable!("an amendment consists of rulings");
    };
    v1::Event {
        hunt: event.hunt.clone(),
        player: event.player.clone(),
        occurred_at: event.occurred_at.map(timestamp_to_proto),
        kind: Some(ruling_to_proto(*ruling)),
        metadata: Default::default(),
    }
}

/// Converts as many of an amendment's events as a what-if has room for.
fn listed_corrections(events: &[Event]) -> Vec<v1::Event> {
    let mut bytes = 0;
    let has_room = |event: &v1::Event| {
        bytes += event.encoded_len();
        crossed!(WHAT_IF_EVENTS_BYTES_MAX if bytes > threshold!(WHAT_IF_EVENTS_BYTES_MAX));
        bytes <= threshold!(WHAT_IF_EVENTS_BYTES_MAX)
    };
    events
        .iter()
        .map(correction_to_proto)
        .take_while(has_room)
        .collect()
}

fn outcome_to_proto(outcome: ChangedOutcome) -> v1::ChangedOutcome {
    v1::ChangedOutcome {
        log_index: outcome.log_index,
        offset: outcome.offset,
        time: Some(timestamp_of_ms(outcome.time_ms)),
        r#type: outcome.kind.number().into(),
        player: outcome.player,
        subject: outcome.subject,
        answer: outcome.answer,
        before: Some(verdict_to_proto(outcome.before)),
        after: Some(verdict_to_proto(outcome.after)),
    }
}

fn verdict_to_proto(verdict: Verdict) -> v1::Verdict {
    let (kind, reason) = match verdict {
        Verdict::Solved => (v1::VerdictKind::Solved, 0),
        Verdict::Wrong => (v1::VerdictKind::Wrong, 0),
        Verdict::Accepted => (v1::VerdictKind::Accepted, 0),
        Verdict::Rejected(reason) => (v1::VerdictKind::Rejected, reason.number().into()),
    };
    v1::Verdict {
        kind: kind.into(),
        reason,
    }
}
