//! Commands that create, control and show hunts.

use std::path::Path;

use huntlog_client::proto::event::Kind;
use huntlog_client::{Client, event, proto};
use huntlog_json::further_winners;
use huntlog_util::time::{describe_lead, format_time_if, ns_of, wall_ns};
use serde_json::json;

use super::args::HuntCommand;
use super::pool::{missing_pool_warning, shard_warning};
use super::scoreboard::{self, note_moment};
use super::{erasure, guesses};
use crate::append::{append_ending, append_one};
use crate::definition_file::{Accepted, DefinitionFile, submit_definition};
use crate::destination::Destination;
use crate::failure::Failure;
use crate::nodes::log_time_lead;
use crate::output::{self, Format};
use crate::past;

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    command: HuntCommand,
    yes: bool,
) -> Result<(), Failure> {
    let (client, session) = (&destination.client()?, &destination.throwaway_session());
    let submitted = match command {
        HuntCommand::Create { hunt, file } => {
            let file = DefinitionFile::read(&file)?;
            let created = event::hunt_created(&hunt, file.definition().clone());
            let expected = vec![event::expect_no_event(&hunt)];
            let appended = append_one(client, format, session, vec![created], expected);
            submit_definition(&file, appended).await.map_err(|failure| match failure {
                Failure::Conflict(_) => Failure::Conflict(format!(
                    "hunt {hunt} exists already (REVISION_MISMATCH); `hunt amend --file` changes it, \
                     unless it was deleted: an id is never reused"
                )),
                other => other,
            })?;
            output::warn(
                lead_warning(client, &hunt, file.definition())
                    .await
                    .as_slice(),
            );
            output::warn(missing_pool_warning(client, &hunt).await.as_slice());
            return Ok(());
        }
        HuntCommand::Check { file } => return check(format, &file),
        HuntCommand::Get { hunt, at } => {
            let at = past::resolve(client, &hunt, at).await?;
            return get(client, format, hunt, at).await;
        }
        HuntCommand::History(arguments) => return past::history(client, format, arguments).await,
        HuntCommand::Whatif { change, at } => {
            return past::what_if(client, format, change, at).await;
        }
        HuntCommand::Amend(arguments) => {
            return past::amend(client, session, format, arguments, yes).await;
        }
        HuntCommand::Freeze { hunt } => event::of_kind(
            &hunt,
            "",
            Kind::ScoreboardFrozen(proto::ScoreboardFrozen {}),
        ),
        HuntCommand::Thaw { hunt } => event::of_kind(
            &hunt,
            "",
            Kind::ScoreboardThawed(proto::ScoreboardThawed {}),
        ),
        HuntCommand::Release { hunt, clue } => {
            event::of_kind(&hunt, "", Kind::ClueReleased(proto::ClueReleased { clue }))
        }
        HuntCommand::Announce { hunt, text, clue } => {
            event::announced(&hunt, &clue.unwrap_or_default(), &text)
        }
        HuntCommand::List => return list(client, format).await,
        HuntCommand::Locate { hunt } => return locate(client, format, &hunt).await,
        HuntCommand::Scoreboard {
            hunt,
            limit,
            csv,
            at,
        } => {
            return scoreboard::show(client, format, &hunt, limit, csv, at).await;
        }
        HuntCommand::Export { hunt, clock } => return guesses::export(client, &hunt, clock).await,
        HuntCommand::Open { hunt } => event::hunt_opened(&hunt),
        HuntCommand::Start { hunt } => event::hunt_started(&hunt),
        HuntCommand::Pause { hunt } => event::hunt_paused(&hunt),
        HuntCommand::Resume { hunt } => event::hunt_resumed(&hunt),
        HuntCommand::Reopen {
            hunt,
            ends_at,
            reason,
        } => {
            let ends_at = Some(ends_at);
            let reopened = proto::HuntReopened { ends_at, reason };
            return past::reopen(client, session, format, &hunt, reopened).await;
        }
        HuntCommand::Delete { hunt } => {
            return erasure::run(client, format, &hunt, None, yes).await;
        }
        HuntCommand::Finish { hunt } => {
            return append_ending(client, format, event::hunt_finished(&hunt)).await;
        }
        HuntCommand::Cancel { hunt, reason } => {
            let cancelled = event::hunt_cancelled(&hunt, &reason);
            append_ending(client, format, cancelled).await?;
            output::warn(shard_warning(client, &hunt).await.as_slice());
            return Ok(());
        }
    };
    append_one(client, format, session, vec![submitted], Vec::new()).await
}

/// Returns a warning if the log's time has passed the hunt's start or end, but the clocks have not.
async fn lead_warning(
    client: &Client,
    hunt: &str,
    definition: &proto::HuntDefinition,
) -> Option<String> {
    definition.starts_at.or(definition.ends_at)?;
    let partition = client.locate(hunt).await.ok()?;
    let replicas = client.at(partition).status().await.ok()?.partitions;
    let lead = log_time_lead(
        replicas
            .iter()
            .find(|replica| replica.partition == partition)?,
    )?;
    let now_ns = i128::from(wall_ns());
    let skipped_ns = now_ns..=now_ns + i128::try_from(lead.as_nanos()).ok()?;
    let times = [
        (definition.ends_at, "finishes"),
        (definition.starts_at, "starts"),
    ];
    let (_, verb) = times
        .iter()
        .find(|(time, _)| time.is_some_and(|time| skipped_ns.contains(&ns_of(time))))?;
    Some(format!(
        "{}, so {hunt} {verb} at once; see `huntctl doctor`",
        describe_lead(lead)
    ))
}

/// Checks a definition's file without a cluster.
pub(crate) fn check(format: Format, path: &Path) -> Result<(), Failure> {
    let file = DefinitionFile::read(path)?;
    let faults = [file.faults(), Vec::from_iter(file.passed_end())].concat();
    if !faults.is_empty() {
        return Err(Failure::Usage(faults.join("\n")));
    }
    let warnings = file.warnings();
    output::warn(&warnings);
    let (clues, treasures) = (
        file.definition().clues.len(),
        file.definition().treasures.len(),
    );
    let name = path.display().to_string();
    let accepted = file.accepted();
    if format == Format::Json {
        return output::json(&json!({
            "file": name,
            "clues": clues,
            "treasures": treasures,
            "warnings": warnings,
            "answers": accepted,
        }));
    }
    output::line(&format!(
        "{name} is valid: {}, {}",
        output::counted(clues, "clue"),
        output::counted(treasures, "treasure")
    ))?;
    if accepted.is_empty() {
        return Ok(());
    }
    let row = |it: Accepted| vec![it.clue, it.answer, it.accepts.join(" | ")];
    output::table(
        &["CLUE", "ANSWER", "ACCEPTS"],
        accepted.into_iter().map(row),
    )?;
    output::print_message(
        "between digits, a point also stands for a comma, and a space for a dash, a colon and the like",
    );
    Ok(())
}

async fn locate(client: &Client, format: Format, hunt: &str) -> Result<(), Failure> {
    let located = client.locate_hunt(hunt.to_owned()).await?;
    let (partition, count) = (located.partition, located.partition_count);
    let pool = huntlog_ids::pool_named_by(hunt).filter(|_| partition >= count.max(1));
    match format {
        Format::Json => output::json(&json!({
            "hunt": hunt,
            "partition": partition,
            "partition_count": count,
            "pool": pool,
        })),
        Format::Table => output::line(&match pool {
            Some(pool) => format!("{hunt}: partition {partition}, in pool {pool}"),
            None => format!("{hunt}: partition {partition} of {count}"),
        }),
    }
}

async fn get(
    client: &Client,
    format: Format,
    hunt: String,
    at: Option<proto::Moment>,
) -> Result<(), Failure> {
    let request = proto::GetHuntRequest {
        hunt,
        at,
        ..Default::default()
    };
    let response = client.hunt(request).await?;
    let hunt = response.hunt.unwrap_or_default();
    let state = huntlog_json::hunt_state(hunt.state);
    if hunt.titles_cut {
        output::print_message("the hunt's titles are too long, and are cut");
    }
    if format == Format::Json {
        return output::json(&huntlog_json::hunt(&hunt, response.as_of.as_ref()));
    }
    note_moment(response.as_of);
    output::line(&format!(
        "{}: {state}, revision {}, {}",
        hunt.id,
        hunt.revision,
        output::counted(hunt.players, "player")
    ))?;
    let definition = hunt.definition.unwrap_or_default();
    for (key, value) in [
        ("title", Some(definition.title).filter(|it| !it.is_empty())),
        ("starts_at", format_time_if(definition.starts_at.as_ref())),
        ("freeze_at", format_time_if(definition.freeze_at.as_ref())),
        ("ends_at", format_time_if(definition.ends_at.as_ref())),
    ] {
        value.map_or(Ok(()), |value| output::line(&format!("{key}: {value}")))?;
    }
    let clues = hunt.clues.iter().zip(&definition.clues);
    let rows = clues.map(|(stats, clue)| {
        vec![
            stats.clue.clone(),
            stats.attempts.to_string(),
            stats.solves.to_string(),
            clue.points.to_string(),
        ]
    });
    output::table(&["CLUE", "ATTEMPTS#", "SOLVES#", "POINTS#"], rows)?;
    if hunt.treasures.is_empty() {
        return Ok(());
    }
    let rows = hunt.treasures.iter().map(|treasure| {
        let mut winners = treasure.winners.clone();
        match further_winners(treasure) {
            0 => {}
            more => winners.push(format!("{more} more")),
        }
        vec![
            treasure.treasure.clone(),
            treasure.limit.to_string(),
            winners.join(", "),
        ]
    });
    output::table(&["TREASURE", "LIMIT#", "WINNERS"], rows)
}

async fn list(client: &Client, format: Format) -> Result<(), Failure> {
    let mut hunts = Vec::new();
    let mut page_token = String::new();
    loop {
        let request = proto::ListHuntsRequest {
            page_size: 1_000,
            page_token,
            ..Default::default()
        };
        let page = client.hunts(request).await?;
        hunts.extend(page.hunts);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    if format == Format::Json {
        return output::json_array(hunts.iter().map(huntlog_json::hunt_summary));
    }
    let rows = hunts.into_iter().map(|hunt| {
        vec![
            hunt.id,
            huntlog_json::hunt_state(hunt.state),
            hunt.revision.to_string(),
            hunt.players.to_string(),
            match hunt.title_cut {
                true => hunt.title + "…",
                false => hunt.title,
            },
        ]
    });
    output::table(&["HUNT", "STATE", "REVISION#", "PLAYERS#", "TITLE"], rows)
}
