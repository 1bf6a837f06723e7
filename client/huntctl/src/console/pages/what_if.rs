//! The what-if page: the ranks if an answer had counted, and the command that makes it so.

use futures::future::try_join_all;
use huntlog_client::proto::{self, what_if_request::Change};
use huntlog_json::points;
use huntlog_util::text::fitted;
use maud::{Markup, html};

use super::hunt::{self, clues_of};
use super::{Sources, View};
use crate::console::html::{
    cells, command, field, figure, form, hunt_link, link, number, pager, panel, table, text,
};
use crate::console::limits::{LISTED_WIDTH, PAGE_ROWS};
use crate::console::problem::Problem;
use crate::console::query::Query;
use crate::console::routes::Page;
use crate::lookup;
use crate::past::what_if::describe;

pub(super) async fn view(sources: &Sources<'_>, query: &Query) -> View {
    let choose_hunt = form(
        query,
        Page::WhatIf,
        &[],
        field(query, "hunt", "Hunt id", ""),
        "Choose",
    );
    let (controls, body) = match query.get("hunt") {
        None => (choose_hunt, Ok(introduction())),
        Some(_) => match hunt::fetch(sources, query).await {
            Err(problem) => (choose_hunt, Err(problem)),
            Ok(hunt) => (question(query, &hunt), answer(sources, query, &hunt).await),
        },
    };
    View {
        is_live: false,
        ..View::titled(query, controls, body)
    }
}

fn introduction() -> Markup {
    html! {
        .panel.empty {
            p {
                "Should an answer have counted? A what-if judges a hunt's recorded attempts again, "
                "and shows the ranks before and after. It changes nothing."
            }
            p { (link(&Query::to(Page::Hunts), "See all hunts")) }
        }
    }
}

fn question(query: &Query, hunt: &proto::Hunt) -> Markup {
    let fields = html! {
        label { "Clue" select name="clue" { @for clue in clues_of(hunt) {
            option value=(clue.id) selected[query.get("clue") == Some(&clue.id)] {
                (fitted(&clue.id, LISTED_WIDTH))
                @if !clue.title.is_empty() && clue.title != clue.id { ": " (fitted(&clue.title, LISTED_WIDTH)) }
            }
        } } }
        (field(query, "answer", "Answer that should have counted", ""))
    };
    html! {
        p.muted { "In " (hunt_link(&hunt.id)) }
        (form(query, Page::WhatIf, &["hunt"], fields, "Preview"))
    }
}

async fn answer(
    sources: &Sources<'_>,
    query: &Query,
    hunt: &proto::Hunt,
) -> Result<Markup, Problem> {
    if query.get("clue").is_none() && query.get("answer").is_none() {
        return Ok(introduction());
    }
    let (clue, accepted) = (query.required("clue")?, query.required("answer")?);
    let skip: usize = query.parsed("skip")?.unwrap_or(0);
    let change = proto::ClueChange {
        clue: clue.to_owned(),
        add_answers: vec![accepted.to_owned()],
        ..Default::default()
    };
    let request = proto::WhatIfRequest {
        hunt: hunt.id.clone(),
        change: Some(Change::Changes(proto::Changes {
            clues: vec![change],
            ..Default::default()
        })),
        outcomes_max: PAGE_ROWS,
        ..Default::default()
    };
    let answer = sources.fold_client.what_if(request).await?;
    let ranks = answer.ranks.iter().skip(skip).take(PAGE_ROWS as usize);
    let ranks = try_join_all(ranks.map(|change| rank_row(sources, query, change))).await?;

    let outcomes = answer.outcomes.iter().map(|it| {
        let change = format!("{} → {}", describe(it.before), describe(it.after));
        cells![
            text(&it.player),
            text(&it.subject),
            text(&it.answer),
            change
        ]
    });
    let pair = format!("{clue}={accepted}");
    let amend = sources
        .commands
        .line("hunt amend", &[&hunt.id], &[("accept", &pair)]);
    let listed = answer.ranks.len() as u64;
    let headings = ["Player", "Rank#", "Move#", "Points#", "~Solved#"];
    Ok(html! {
        @for caveat in &answer.caveats { @if !answer.refusals.iter().any(|it| caveat.contains(it)) {
            p.notice.warning { (text(caveat)) }
        } }
        dl.figures {
            (figure("Outcomes that change", number(answer.outcome_count)))
            (figure("Players whose places change", number(answer.rank_count)))
            (figure("Corrections to append", number(answer.event_count)))
        }
        (panel("Make it count", remedy(&answer, &amend)))
        .columns {
            (panel("Ranks before and after", html! {
                (table("Ranks", &headings, ranks, "No place changes."))
                (pager(query, "skip", skip as u64, listed))
                @if listed < answer.rank_count { p.muted { "A node lists only the first " (number(listed)) "." } }
            }))
            (panel("Outcomes", html! {
                (table("Outcomes", &["Player", "At", "~Answer", "Outcome"], outcomes, "No outcome changes."))
                @if (answer.outcomes.len() as u64) < answer.outcome_count {
                    p.muted {
                        "These are the first " (answer.outcomes.len()) ". "
                        code { "huntctl hunt whatif" } " pages through all."
                    }
                }
            }))
        }
    })
}

fn remedy(answer: &proto::WhatIfResponse, amend: &str) -> Markup {
    html! {
        @if !answer.refusals.is_empty() {
            .notice.bad {
                strong { "This amendment would be refused" }
                @for refusal in &answer.refusals { p { (text(refusal)) } }
            }
        } @else if answer.event_count == 0 {
            p { "Nothing would change: this answer counts already." }
        } @else {
            (command(amend))
            p.muted.small {
                "The command asks before it appends. Only the events that were sent are judged; "
                "players might have gone on otherwise."
            }
        }
    }
}

async fn rank_row(
    sources: &Sources<'_>,
    query: &Query,
    change: &proto::RankChange,
) -> Result<Vec<Markup>, Problem> {
    // A what-if has only the players' ids.
    let hunt = query.text("hunt");
    let response = lookup::player(&sources.client, &hunt, &change.player, None).await?;
    let name = response
        .player
        .map(|it| it.display_name)
        .filter(|it| !it.trim().is_empty());
    let name = fitted(name.as_ref().unwrap_or(&change.player), LISTED_WIDTH);
    let to = query
        .carry(Page::Player, &["hunt"])
        .with("player", &change.player);
    let both = |part: fn(proto::Place) -> i128| {
        let [before, after] = [change.before, change.after]
            .map(|place| place.map_or("–".to_owned(), |it| number(part(it))));
        html! { @if before == after { (after) } @else { span.muted { (before) " → " } b { (after) } } }
    };
    let ranks = change.before.zip(change.after);
    let moved = match ranks.map(|(before, after)| (before.rank, after.rank)) {
        Some((before, after)) if after < before => html! { span.up { "▲ " (before - after) } },
        Some((before, after)) if after > before => html! { span.muted { "▼ " (after - before) } },
        _ => html! {},
    };
    Ok(cells![
        link(&to, text(&name)),
        both(|it| it.rank.into()),
        moved,
        both(|it| points(it.points, it.signed_points)),
        both(|it| it.solved.into()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_amendment_shows_its_reasons_and_no_command() {
        let answer = proto::WhatIfResponse {
            refusals: vec!["starts_at: the hunt has started".to_owned()],
            ..Default::default()
        };
        let shown = remedy(&answer, "huntctl hunt amend").0;
        assert!(shown.contains(&answer.refusals[0]), "{shown}");
        assert!(!shown.contains("huntctl") && !shown.contains("counts already"));
    }
}
