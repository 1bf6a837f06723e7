//! `hunt whatif`: its request, and its response as tables or JSON.

use std::collections::BTreeMap;

use huntlog_client::Client;
use huntlog_client::proto::{self, event::Kind, what_if_request::Change};
use huntlog_json::{as_of, event_type, kind_name, points, reject_reason, short_name};
use huntlog_util::time::{format_time, format_time_if, ns_of, wall_ns};
use serde_json::{Value, json};

use super::args::ChangeArguments;
use super::moment::{AtArgument, resolve};
use crate::definition_file::DefinitionFile;
use crate::failure::Failure;
use crate::lookup;
use crate::output::{self, Format};

const RANKS_SHOWN: usize = 20;

pub(crate) async fn what_if(
    client: &Client,
    format: Format,
    change: ChangeArguments,
    at: AtArgument,
) -> Result<(), Failure> {
    let file = change
        .file
        .as_deref()
        .map(DefinitionFile::read)
        .transpose()?;
    let mut request = request_of(client, change, file.as_ref()).await?;
    request.at = resolve(client, &request.hunt, at).await?;
    let skipped = request.outcomes_skip;
    let response = client.what_if(request).await.map_err(|error| match &file {
        Some(file) => file.with_what_if_limit(file.with_lines(error.into())),
        None => error.into(),
    })?;
    match format {
        Format::Json => output::json(&to_json(&response))?,
        Format::Table => print(&response)?,
    }
    note_cuts(&response, format, skipped);
    Ok(())
}

/// Says which lists of a what-if were not printed to their end.
pub(super) fn note_cuts(response: &proto::WhatIfResponse, format: Format, skipped: u64) {
    let next = skipped + response.outcomes.len() as u64;
    if next < response.outcome_count {
        let total = response.outcome_count;
        output::print_message(&format!(
            "the outcomes stop at {next} of {total}; continue with --skip {next}"
        ));
    }
    let (shown, advice) = match format {
        Format::Table => (
            response.ranks.len().min(RANKS_SHOWN),
            "-o json has up to 2,000",
        ),
        Format::Json => (response.ranks.len(), "a node sends no more"),
    };
    if (shown as u64) < response.rank_count {
        output::print_message(&format!(
            "{shown} of {} changed places; {advice}",
            response.rank_count
        ));
    }
}

/// Moves the end of an id to its answer, up to the `=` before which the hunt has a clue.
async fn split_at_clues(client: &Client, arguments: &mut ChangeArguments) -> Result<(), Failure> {
    let pairs = arguments.accept.iter_mut().chain(&mut arguments.reject);
    for (id, answer) in pairs.filter(|(id, _)| id.contains('=')) {
        let clues = lookup::hunt(client, &arguments.hunt).await?.clues;
        while clues.iter().all(|it| it.clue != *id)
            && let Some((shorter, rest)) = id.rsplit_once('=')
        {
            (*answer, *id) = (format!("{rest}={answer}"), shorter.to_owned());
        }
    }
    Ok(())
}

/// Returns the request for the changes in `arguments`, or for their `file`.
pub(super) async fn request_of(
    client: &Client,
    mut arguments: ChangeArguments,
    file: Option<&DefinitionFile>,
) -> Result<proto::WhatIfRequest, Failure> {
    split_at_clues(client, &mut arguments).await?;
    let mut changes = proto::Changes {
        starts_at: arguments.starts_at,
        ends_at: arguments.ends_at,
        ..Default::default()
    };
    for (id, answer) in arguments.accept {
        change_clue(&mut changes, id).add_answers.push(answer);
    }
    for (id, answer) in arguments.reject {
        change_clue(&mut changes, id).remove_answers.push(answer);
    }
    for (id, points) in arguments.points {
        change_clue(&mut changes, id).points = Some(points);
    }
    for (id, max) in arguments.attempts {
        change_clue(&mut changes, id).max_attempts = Some(max);
    }
    for (id, limit) in arguments.treasure_limit {
        change_treasure(&mut changes, id).limit = Some(limit);
    }
    for (id, points) in arguments.treasure_points {
        change_treasure(&mut changes, id).points = Some(points);
    }
    let change = match file {
        Some(file) => Change::Definition(file.definition().clone()),
        None => Change::Changes(changes),
    };
    Ok(proto::WhatIfRequest {
        hunt: arguments.hunt,
        change: Some(change),
        outcomes_max: arguments.outcomes,
        outcomes_skip: arguments.skip,
        overrule: arguments.overrule,
        ..Default::default()
    })
}

fn change_clue(changes: &mut proto::Changes, clue: String) -> &mut proto::ClueChange {
    changes.clues.push_mut(proto::ClueChange {
        clue,
        ..Default::default()
    })
}

fn change_treasure(changes: &mut proto::Changes, treasure: String) -> &mut proto::TreasureChange {
    changes.treasures.push_mut(proto::TreasureChange {
        treasure,
        ..Default::default()
    })
}

/// Returns `solved`, `wrong`, `accepted`, or the reason of a rejection.
fn verdict(verdict: Option<proto::Verdict>) -> String {
    let verdict = verdict.unwrap_or_default();
    match verdict.kind() {
        proto::VerdictKind::Rejected => reject_reason(verdict.reason()),
        kind => short_name(kind.as_str_name(), "VERDICT_KIND_"),
    }
}

/// Returns a verdict for people, who would take the reason `clue_solved` for a success.
pub(crate) fn describe(it: Option<proto::Verdict>) -> String {
    verdict(it).replace("clue_solved", "already_solved")
}

pub(super) fn to_json(response: &proto::WhatIfResponse) -> Value {
    let place = |place: Option<proto::Place>| {
        place.map(|it| json!({"rank": it.rank, "points": it.points, "signed_points": points(it.points, it.signed_points), "solved": it.solved}))
    };
    let rank = |it: &proto::RankChange| json!({"player": it.player, "before": place(it.before), "after": place(it.after)});
    json!({
        "as_of": as_of(response.as_of.as_ref()),
        "matrix": matrix(response, verdict),
        "ranks": Vec::from_iter(response.ranks.iter().map(rank)),
        "rank_count": response.rank_count,
        "outcomes": outcomes(response, verdict),
        "outcome_count": response.outcome_count,
        "events": Vec::from_iter(response.events.iter().map(huntlog_json::Event::from)),
        "event_count": response.event_count,
        "lost_solve_count": response.lost_solve_count,
        "state_revision": response.state_revision,
        "caveats": response.caveats,
        "refusals": response.refusals,
        "changed_keys": response.changed_keys,
    })
}

type Naming = fn(Option<proto::Verdict>) -> String;

fn matrix(response: &proto::WhatIfResponse, verdict: Naming) -> Vec<Value> {
    let cell = |it: &proto::OutcomeCount| json!({"type": event_type(it.r#type()), "before": verdict(it.before), "after": verdict(it.after), "count": it.count});
    response.matrix.iter().map(cell).collect()
}

fn outcomes(response: &proto::WhatIfResponse, verdict: Naming) -> Vec<Value> {
    let outcome = |it: &proto::ChangedOutcome| {
        json!({
            "log_index": it.log_index,
            "offset": it.offset,
            "time": format_time_if(it.time.as_ref()),
            "type": event_type(it.r#type()),
            "player": it.player,
            "subject": it.subject,
            "answer": it.answer,
            "before": verdict(it.before),
            "after": verdict(it.after),
        })
    };
    response.outcomes.iter().map(outcome).collect()
}

/// Prints the warnings last, so that they stand next to the question of `hunt amend`.
pub(super) fn print(response: &proto::WhatIfResponse) -> Result<(), Failure> {
    print_changes(response)?;
    if response.rank_count > 0 && response.as_of.is_some_and(|as_of| as_of.frozen) {
        output::print_message(
            "the scoreboard is frozen, so the public sees these places only after `hunt thaw`",
        );
    }
    output::warn(&response.caveats);
    Ok(())
}

fn print_changes(response: &proto::WhatIfResponse) -> Result<(), Failure> {
    if !response.changed_keys.is_empty() {
        output::line(&format!("changes: {}", response.changed_keys.join(", ")))?;
    }
    if response.outcome_count + response.rank_count + response.event_count == 0 {
        return output::line("nothing would change");
    }
    if !response.matrix.is_empty() {
        let columns = [
            ("EVENTS#", "count"),
            ("KIND", "type"),
            ("BEFORE", "before"),
            ("AFTER", "after"),
        ];
        output::table_of_json(&columns, &matrix(response, describe))?;
    }

    let verb = |count| if count == 1 { "changes" } else { "change" };
    let (outcome_count, rank_count) = (response.outcome_count, response.rank_count);
    let counted = output::counted(outcome_count, "outcome");
    output::lines(&format!("\n{counted} {}", verb(outcome_count)))?;
    if !response.outcomes.is_empty() {
        let columns = [
            ("OFFSET#", "offset"),
            ("PLAYER", "player"),
            ("AT", "subject"),
            ("ANSWER", "answer"),
            ("BEFORE", "before"),
            ("AFTER", "after"),
        ];
        output::table_of_json(&columns, &outcomes(response, describe))?;
    }

    let counted = output::counted(rank_count, "place");
    output::lines(&format!(
        "\n{counted} on the scoreboard {}",
        verb(rank_count)
    ))?;
    let row = |change: &proto::RankChange| {
        let moved = |part: fn(proto::Place) -> i128| {
            let [before, after] = [change.before, change.after]
                .map(|place| place.map_or("-".to_owned(), |it| part(it).to_string()));
            format!("{before} -> {after}")
        };
        vec![
            change.player.clone(),
            moved(|it| it.rank.into()),
            moved(|it| points(it.points, it.signed_points)),
            moved(|it| it.solved.into()),
        ]
    };
    if !response.ranks.is_empty() {
        output::table(
            &["PLAYER", "RANK#", "POINTS#", "SOLVED#"],
            response.ranks.iter().take(RANKS_SHOWN).map(row),
        )?;
    }

    if !response.refusals.is_empty() {
        return output::lines("\n`hunt amend` would refuse this change.");
    }
    let mut kinds = BTreeMap::<_, u32>::new();
    response
        .events
        .iter()
        .for_each(|event| *kinds.entry(kind_name(event)).or_default() += 1);
    let moves_end = response.changed_keys.iter().any(|it| it == "ends_at");
    let new_end = response.events.iter().find_map(|it| match &it.kind {
        Some(Kind::HuntRescheduled(moved)) => moved.ends_at,
        Some(Kind::DefinitionAmended(amended)) if moves_end => amended.definition.as_ref()?.ends_at,
        _ => None,
    });
    if let Some(end) = new_end {
        let so = match ns_of(end) <= wall_ns().into() {
            true => ", which has passed, so nobody can play",
            false => "",
        };
        output::warn(&[format!(
            "this moves the hunt's end to {}{so}",
            format_time(&end)
        )]);
    } else if moves_end {
        output::warn(&["this changes the hunt's end".to_owned()]);
    }
    if let Some(count @ 1..) = response.lost_solve_count {
        output::warn(&[format!(
            "this takes {} away",
            output::counted(count, "solve")
        )]);
    }
    let kinds =
        Vec::from_iter(kinds.iter().map(|(kind, count)| format!("{count} {kind}"))).join(", ");
    let part = if response.event_count > response.events.len() as u64 {
        "they begin with "
    } else {
        ""
    };
    output::lines(&format!(
        "\n{} would bring it about: {part}{kinds}\nOnly the events that were sent are judged; players might have gone on otherwise.",
        output::counted(response.event_count, "event")
    ))
}
