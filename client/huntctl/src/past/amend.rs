//! `hunt amend`.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Write as _};

use huntlog_client::proto::EventType::{ClueAttempted, HintTaken, TreasureClaimed};
use huntlog_client::proto::{self, event::Kind};
use huntlog_client::{Client, event};
use serde_json::json;

use super::args::AmendArguments;
use super::what_if::{get_hunt, note_cuts, print, request_of, to_json};
use crate::append::{check_none_rejected, count_rejected, open};
use crate::definition_file::{DefinitionFile, submit_definition};
use crate::failure::Failure;
use crate::output::{self, Format};

/// The most times in a row that an amendment is computed again because the hunt has moved on.
const TRIES_MAX: u32 = 20;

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
            "confirmation needs a terminal and table output; nothing was changed; review `hunt whatif`, then give --yes".to_owned(),
        ));
    }
    let file = change
        .file
        .as_deref()
        .map(DefinitionFile::read)
        .transpose()?;
    if let Some(file) = &file {
        let hunt = get_hunt(client, &change.hunt).await?;
        if hunt.state() == proto::HuntState::Draft {
            let replaced = replace(client, session, format, &change.hunt, file, yes);
            match submit_definition(file, replaced).await {
                // Below feature level 8, answers, points and attempts can still be amended.
                Err(Failure::Refused(why)) if why.contains("FEATURE_LEVEL") => output::warn(&[why]),
                result => return result,
            }
        }
        check_no_new_clue(&hunt, file)?;
    }
    let may_be_impossible = file.is_some() || change.starts_at.or(change.ends_at).is_some();
    let request = request_of(client, change, file).await?;
    let hunt = &request.hunt;
    let (mut producer, mut confirmed) = (None, Vec::new());
    let (mut appended, mut conflicts) = (0, 0);
    let response = loop {
        let response = client.what_if(request.clone()).await?;
        // A change that alters play and no place has been paid for by an earlier amendment.
        let alters_play = response.matrix.iter().any(|it| {
            let is_play = matches!(it.r#type(), ClueAttempted | TreasureClaimed | HintTaken);
            is_play && it.before != it.after
        });
        let is_futile =
            response.event_count == 0 && appended == 0 && (!alters_play || response.rank_count > 0);
        if may_be_impossible && is_futile && !response.caveats.is_empty() {
            let caveats = response.caveats.join("\n");
            return Err(Failure::Refused(format!(
                "this change cannot be made by appending events: {caveats}"
            )));
        }
        if response.events.is_empty() || response.events != confirmed {
            if format == Format::Table {
                print(&response)?;
                note_cuts(&response, format, request.outcomes_skip);
            }
            if response.events.is_empty() {
                break response;
            }
            if !yes
                && !ask(&format!(
                    "Append these {} events to {hunt}?",
                    response.events.len()
                ))
                .await?
            {
                return Err(Failure::Refused(format!(
                    "not confirmed; {appended} events were appended"
                )));
            }
            confirmed.clone_from(&response.events);
        }

        let producer = match &producer {
            Some(producer) => producer,
            None => producer.insert(open(client, session, hunt).await?),
        };
        let events = response
            .events
            .iter()
            .map(|event| with_reason(event.clone(), &reason))
            .collect();
        let expected = vec![event::expect_state_revision(hunt, response.state_revision)];
        match producer
            .append_batch_expecting(events, expected)
            .await?
            .await
            .map_err(Failure::from)
        {
            Ok(outcomes) => {
                // The clock may have passed a new end meanwhile.
                check_none_rejected(count_rejected(&outcomes), response.events.len())?;
                (appended, conflicts) = (appended + response.events.len(), 0);
            }
            Err(Failure::Conflict(_)) if conflicts + 1 < TRIES_MAX => {
                output::print_message(
                    "the hunt has changed meanwhile; computing the amendment again",
                );
                conflicts += 1;
                continue;
            }
            Err(Failure::Conflict(why)) => {
                return Err(Failure::Conflict(format!(
                    "the hunt changed {TRIES_MAX} times during the amendment; pause it, then amend it again: {why}"
                )));
            }
            Err(failure) => return Err(failure),
        }
        if response.event_count == response.events.len() as u64 {
            break response;
        }
    };
    match format {
        Format::Json => output::json(&json!({"appended": appended, "what_if": to_json(&response)})),
        Format::Table => output::line(&format!("{hunt}: {appended} events appended")),
    }
}

/// Fails if the file has a clue that the hunt lacks: an amendment would drop it.
fn check_no_new_clue(hunt: &proto::Hunt, file: &DefinitionFile) -> Result<(), Failure> {
    let known = hunt.definition.iter().flat_map(|it| &it.clues);
    let known = BTreeSet::from_iter(known.map(|it| &it.id));
    match (file.definition().clues.iter()).find(|it| !known.contains(&it.id)) {
        Some(new) => Err(Failure::Refused(format!(
            "the hunt has no clue `{}`, and clues can be added only to a draft; nothing was changed",
            new.id
        ))),
        None => Ok(()),
    }
}

/// Replaces the definition of a draft. It has no players, so there is nothing to judge again.
async fn replace(
    client: &Client,
    session: &str,
    format: Format,
    hunt: &str,
    file: &DefinitionFile,
    is_confirmed: bool,
) -> Result<(), Failure> {
    if !is_confirmed && !ask(&format!("Replace the definition of the draft {hunt}?")).await? {
        return Err(Failure::Refused("not confirmed".to_owned()));
    }
    let before = get_hunt(client, hunt).await?.definition;
    let definition = Some(file.definition().clone());
    let kind = Kind::DefinitionReplaced(proto::DefinitionReplaced { definition });
    let events = vec![event::of_kind(hunt, "", kind)];
    let producer = open(client, session, hunt).await?;
    check_none_rejected(
        count_rejected(&producer.append_batch(events).await?.await?),
        1,
    )?;
    if get_hunt(client, hunt).await?.definition == before {
        output::print_message("nothing changed: the draft had this definition");
    }
    match format {
        Format::Json => {
            output::json(&json!({"appended": 1, "what_if": to_json(&Default::default())}))
        }
        Format::Table => output::line(&format!("{hunt}: the definition is replaced")),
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
        | Kind::PointsAdjusted(proto::PointsAdjusted { reason, .. })
        | Kind::ProgressCorrected(proto::ProgressCorrected { reason, .. })
        | Kind::TreasureCorrected(proto::TreasureCorrected { reason, .. })
        | Kind::HuntRescheduled(proto::HuntRescheduled { reason, .. }),
    ) = &mut event.kind
    {
        why.clone_into(reason);
    }
    event
}
