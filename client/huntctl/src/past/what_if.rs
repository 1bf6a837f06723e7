//! `hunt whatif` and `hunt amend`.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};

use huntlog_client::proto::{self, event::Kind, what_if_request::Change};
use huntlog_client::{Client, event};
use serde_json::{Value, json};

use super::args::{AmendArguments, ChangeArguments};
use super::{At, resolve};
use crate::command::hunt::{as_of, read_definition};
use crate::command::open;
use crate::document::{self, event_type, kind_name, reject_reason, short_name};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::time::format_time_if;

/// The most times in a row that an amendment is computed again because the hunt has moved on.
const TRIES_MAX: u32 = 20;
/// The most changed ranks in a table.
const RANKS_SHOWN: usize = 20;

pub(crate) async fn what_if(
    client: &Client,
    format: Format,
    change: ChangeArguments,
    at: Option<At>,
) -> Result<(), Failure> {
    let mut request = request_of(change)?;
    request.at = resolve(client, &request.hunt, at).await?;
    let skipped = request.outcomes_skip;
    let answer = client.what_if(request).await?;
    match format {
        Format::Json => output::json(&to_json(&answer))?,
        Format::Table => print(&answer)?,
    }
    note_cuts(&answer, format, skipped);
    Ok(())
}

/// Says which lists of a what-if were not printed to their end.
fn note_cuts(answer: &proto::WhatIfResponse, format: Format, skipped: u64) {
    let next = skipped + answer.outcomes.len() as u64;
    if next < answer.outcome_count {
        let total = answer.outcome_count;
        output::print_message(&format!(
            "the outcomes stop at {next} of {total}; continue with --skip {next}"
        ));
    }
    let (shown, advice) = match format {
        Format::Table => (
            answer.ranks.len().min(RANKS_SHOWN),
            "-o json has up to 2,000",
        ),
        Format::Json => (answer.ranks.len(), "a node sends no more"),
    };
    if (shown as u64) < answer.rank_count {
        output::print_message(&format!(
            "{shown} of {} changed places; {advice}",
            answer.rank_count
        ));
    }
}

/// Shows a what-if, and appends its events once they are confirmed. If the hunt has moved on
/// meanwhile, the events are computed again, and confirmed again unless they are the same.
pub(crate) async fn amend(
    client: &Client,
    session: &str,
    format: Format,
    arguments: AmendArguments,
) -> Result<(), Failure> {
    let AmendArguments {
        change,
        reason,
        yes,
    } = arguments;
    if !yes && (format == Format::Json || !std::io::stdin().is_terminal()) {
        return Err(Failure::Usage(
            "nobody can be asked here: look at `hunt whatif`, then give --yes".to_owned(),
        ));
    }
    let request = request_of(change)?;
    let hunt = &request.hunt;
    let (mut producer, mut confirmed) = (None, Vec::new());
    let (mut appended, mut conflicts) = (0, 0);
    let answer = loop {
        let answer = client.what_if(request.clone()).await?;
        if answer.events.is_empty() || answer.events != confirmed {
            if format == Format::Table {
                print(&answer)?;
                note_cuts(&answer, format, request.outcomes_skip);
            }
            if answer.events.is_empty() {
                break answer;
            }
            if !yes
                && !ask(&format!(
                    "Append these {} events to {hunt}?",
                    answer.events.len()
                ))
                .await?
            {
                return Err(Failure::Refused(format!(
                    "not confirmed; {appended} events were appended"
                )));
            }
            confirmed.clone_from(&answer.events);
        }

        let producer = match &producer {
            Some(producer) => producer,
            None => producer.insert(open(client, session, hunt).await?),
        };
        let events = answer
            .events
            .iter()
            .map(|event| with_reason(event.clone(), &reason))
            .collect();
        let expected = vec![event::expect_state_revision(hunt, answer.state_revision)];
        match producer
            .append_batch_expecting(events, expected)
            .await?
            .await
            .map_err(Failure::from)
        {
            Ok(_) => (appended, conflicts) = (appended + answer.events.len(), 0),
            Err(Failure::Conflict(_)) if conflicts + 1 < TRIES_MAX => {
                output::print_message("the hunt has moved on; the amendment is computed again");
                conflicts += 1;
                continue;
            }
            Err(Failure::Conflict(why)) => {
                return Err(Failure::Conflict(format!(
                    "the hunt moved on {TRIES_MAX} times; pause it, and amend it then: {why}"
                )));
            }
            Err(failure) => return Err(failure),
        }
        if answer.event_count == answer.events.len() as u64 {
            break answer;
        }
    };
    match format {
        Format::Json => output::json(&json!({"appended": appended, "what_if": to_json(&answer)})),
        Format::Table => output::line(&format!("{hunt}: {appended} events appended")),
    }
}

#[expect(clippy::print_stderr, reason = "a prompt is no part of the output")]
async fn ask(question: &str) -> Result<bool, Failure> {
    eprint!("{question} [y/N] ");
    let read = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        std::io::stderr()
            .flush()
            .and_then(|()| std::io::stdin().read_line(&mut line))
            .map(|_| line)
    });
    let line = read
        .await
        .unwrap_or_else(|panic| Err(std::io::Error::other(panic)));
    let line = line.map_err(Failure::io("reading the answer"))?;
    Ok(matches!(
        line.trim().to_ascii_lowercase().as_str(),
        "y" | "yes"
    ))
}

fn with_reason(mut event: proto::Event, why: &str) -> proto::Event {
    if let Some(
        Kind::ClueCredited(proto::ClueCredited { reason, .. })
        | Kind::ClueRevoked(proto::ClueRevoked { reason, .. })
        | Kind::PointsAdjusted(proto::PointsAdjusted { reason, .. }),
    ) = &mut event.kind
    {
        why.clone_into(reason);
    }
    event
}

fn request_of(arguments: ChangeArguments) -> Result<proto::WhatIfRequest, Failure> {
    let of_clue = |clue| proto::ClueChange {
        clue,
        ..Default::default()
    };
    let of_treasure = |treasure| proto::TreasureChange {
        treasure,
        ..Default::default()
    };
    let accepted = arguments
        .accept
        .into_iter()
        .map(|(id, answer)| proto::ClueChange {
            add_answers: vec![answer],
            ..of_clue(id)
        });
    let rejected = arguments
        .reject
        .into_iter()
        .map(|(id, answer)| proto::ClueChange {
            remove_answers: vec![answer],
            ..of_clue(id)
        });
    let points = arguments
        .points
        .into_iter()
        .map(|(id, points)| proto::ClueChange {
            points: Some(points),
            ..of_clue(id)
        });
    let attempts = arguments
        .attempts
        .into_iter()
        .map(|(id, max)| proto::ClueChange {
            max_attempts: Some(max),
            ..of_clue(id)
        });
    let limits = arguments
        .treasure_limit
        .into_iter()
        .map(|(id, limit)| proto::TreasureChange {
            limit: Some(limit),
            ..of_treasure(id)
        });
    let prizes = arguments
        .treasure_points
        .into_iter()
        .map(|(id, points)| proto::TreasureChange {
            points: Some(points),
            ..of_treasure(id)
        });
    let change = match &arguments.file {
        Some(file) => Change::Definition(read_definition(file)?),
        None => Change::Changes(proto::Changes {
            clues: accepted
                .chain(rejected)
                .chain(points)
                .chain(attempts)
                .collect(),
            treasures: limits.chain(prizes).collect(),
            starts_at: arguments.starts_at,
            ends_at: arguments.ends_at,
        }),
    };
    Ok(proto::WhatIfRequest {
        hunt: arguments.hunt,
        change: Some(change),
        outcomes_max: arguments.outcomes,
        outcomes_skip: arguments.skip,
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

fn to_json(answer: &proto::WhatIfResponse) -> Value {
    let place = |place: Option<proto::Place>| {
        place.map(|it| json!({"rank": it.rank, "points": it.points, "solved": it.solved}))
    };
    let rank = |it: &proto::RankChange| json!({"player": it.player, "before": place(it.before), "after": place(it.after)});
    json!({
        "as_of": as_of(answer.as_of.as_ref()),
        "matrix": matrix(answer),
        "ranks": Vec::from_iter(answer.ranks.iter().map(rank)),
        "rank_count": answer.rank_count,
        "outcomes": outcomes(answer),
        "outcome_count": answer.outcome_count,
        "events": Vec::from_iter(answer.events.iter().map(document::Event::from)),
        "event_count": answer.event_count,
        "state_revision": answer.state_revision,
        "caveats": answer.caveats,
    })
}

fn matrix(answer: &proto::WhatIfResponse) -> Vec<Value> {
    let cell = |it: &proto::OutcomeCount| json!({"type": event_type(it.r#type()), "before": verdict(it.before), "after": verdict(it.after), "count": it.count});
    answer.matrix.iter().map(cell).collect()
}

fn outcomes(answer: &proto::WhatIfResponse) -> Vec<Value> {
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
    answer.outcomes.iter().map(outcome).collect()
}

fn print(answer: &proto::WhatIfResponse) -> Result<(), Failure> {
    output::warn(&answer.caveats);
    if answer.outcome_count + answer.rank_count + answer.event_count == 0 {
        return output::line("nothing would change");
    }
    output::table_of_json(
        &[
            ("EVENTS#", "count"),
            ("KIND", "type"),
            ("BEFORE", "before"),
            ("AFTER", "after"),
        ],
        &matrix(answer),
    )?;

    output::lines(&format!("\n{} outcomes change", answer.outcome_count))?;
    if !answer.outcomes.is_empty() {
        let columns = [
            ("OFFSET#", "offset"),
            ("PLAYER", "player"),
            ("AT", "subject"),
            ("ANSWER", "answer"),
            ("BEFORE", "before"),
            ("AFTER", "after"),
        ];
        output::table_of_json(&columns, &outcomes(answer))?;
    }

    output::lines(&format!("\n{} players' places change", answer.rank_count))?;
    let row = |change: &proto::RankChange| {
        let moved = |part: fn(proto::Place) -> u64| {
            let [before, after] = [change.before, change.after]
                .map(|place| place.map_or("-".to_owned(), |it| part(it).to_string()));
            format!("{before} -> {after}")
        };
        vec![
            change.player.clone(),
            moved(|it| it.rank),
            moved(|it| it.points),
            moved(|it| it.solved.into()),
        ]
    };
    if !answer.ranks.is_empty() {
        output::table(
            &["PLAYER", "RANK#", "POINTS#", "SOLVED#"],
            answer.ranks.iter().take(RANKS_SHOWN).map(row),
        )?;
    }

    let mut kinds = BTreeMap::<_, u32>::new();
    answer
        .events
        .iter()
        .for_each(|event| *kinds.entry(kind_name(event)).or_default() += 1);
    let kinds =
        Vec::from_iter(kinds.iter().map(|(kind, count)| format!("{count} {kind}"))).join(", ");
    let part = if answer.event_count > answer.events.len() as u64 {
        "the first batch has "
    } else {
        ""
    };
    output::lines(&format!(
        "\n{} events would bring it about: {part}{kinds}\nOnly the events that were sent are judged; players might have gone on otherwise.",
        answer.event_count
    ))
}
