//! `hunt amend`.

use huntlog_client::proto::HuntState::{Draft, Open};
use huntlog_client::proto::{self, event::Kind};
use huntlog_client::{Client, event};
use huntlog_ids::composed;
use serde_json::json;

use super::args::AmendArguments;
use super::what_if::{note_cuts, print, request_of, to_json};
use crate::append::{check_none_rejected, count_rejected, open};
use crate::definition_file::{DefinitionFile, submit_definition};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::repeated;
use crate::{confirm, lookup, progress};

/// The most times in a row that an amendment is computed again because the hunt has moved on.
const TRIES_MAX: u32 = 20;

/// Changes a hunt's definition, by replacing it or by correcting the play so far.
pub(crate) async fn amend(
    client: &Client,
    session: &str,
    format: Format,
    arguments: AmendArguments,
    yes: bool,
) -> Result<(), Failure> {
    let AmendArguments { change, reason } = arguments;
    confirm::check_possible(yes, format, "review `hunt whatif`, then give --yes")?;
    let file = change
        .file
        .as_deref()
        .map(DefinitionFile::read)
        .transpose()?;
    let hunt = lookup::hunt(client, &change.hunt).await?;
    let amendment = Amendment {
        request: request_of(client, change, file.as_ref()).await?,
        is_quiet: false,
        first_definition: hunt.definition.clone().filter(|_| yes),
        client,
        session,
        format,
        reason,
        yes,
    };
    let Some(file) = file else {
        return amendment.correct().await;
    };
    let state @ (Draft | Open) = hunt.state() else {
        let corrected = amendment.correct().await;
        return corrected.map_err(|failure| file.with_what_if_limit(file.with_lines(failure)));
    };
    // A replacement needs neither the history nor the right to answers, and takes larger files.
    submit_definition(&file, async {
        if state == Draft || client.what_if(amendment.request.clone()).await.is_err() {
            match amendment.replace(&file).await {
                Err(Failure::Rejected(_)) if state == Open => {}
                result => return result,
            }
        }
        amendment.correct().await
    })
    .await
    .map_err(|failure| file.with_what_if_limit(failure))
}

/// Appends the corrections that make a hunt agree with its own definition, and returns their number.
pub(super) async fn judge_again(
    client: &Client,
    session: &str,
    hunt: &str,
    reason: String,
) -> Result<u64, Failure> {
    let amendment = Amendment {
        client,
        session,
        // No table is printed in this format.
        format: Format::Json,
        request: proto::WhatIfRequest {
            hunt: hunt.to_owned(),
            change: Some(proto::what_if_request::Change::Changes(Default::default())),
            ..Default::default()
        },
        reason,
        yes: true,
        is_quiet: true,
        first_definition: None,
    };
    let mut appended = Appended::default();
    amendment.append_all(&mut appended).await?;
    Ok(appended.events)
}

/// The progress of an amendment, over all of its requests.
#[derive(Default)]
struct Appended {
    events: u64,
    /// Whether an attempt of unknown outcome may have appended more.
    is_lower_bound: bool,
}

struct Amendment<'a> {
    client: &'a Client,
    session: &'a str,
    format: Format,
    request: proto::WhatIfRequest,
    reason: String,
    yes: bool,
    /// Whether the caveats are left out, since no key changes.
    is_quiet: bool,
    /// The definition at the command's start, if nobody is asked before each change of it.
    first_definition: Option<proto::HuntDefinition>,
}

impl Amendment<'_> {
    /// Shows the what-if, and appends its events once they are confirmed.
    async fn correct(&self) -> Result<(), Failure> {
        let mut appended = Appended::default();
        let response = self.append_all(&mut appended).await;
        let response = response.map_err(|failure| {
            if appended.events == 0 {
                return failure;
            }
            failure.after("the amendment has begun, and the cluster finishes it by itself")
        })?;
        let (hunt, mut events) = (
            &self.request.hunt,
            output::counted(appended.events, "event"),
        );
        if appended.is_lower_bound {
            events = format!("at least {events}");
        }
        match self.format {
            Format::Json => {
                output::json(&json!({"appended": appended.events, "what_if": to_json(&response)}))
            }
            Format::Table => output::line(&format!("{hunt}: {events} appended")),
        }
    }

    fn leader_request(&self, confirmation: Vec<u8>) -> proto::AmendRequest {
        proto::AmendRequest {
            what_if: Some(self.request.clone()),
            session: self.session.to_owned(),
            reason: self.reason.clone(),
            confirmation: confirmation.into(),
        }
    }

    /// Returns the what-if, and its confirmation.
    async fn preview(&self) -> Result<(proto::WhatIfResponse, Vec<u8>), Failure> {
        let observe =
            |report: &proto::AmendResponse| progress::show_replay(report.progress_ppm / 10_000);
        let request = self.leader_request(Vec::new());
        let response = self.client.amend(request, observe).await?.response;
        let what_if = response.what_if.unwrap_or_default();
        Ok((what_if, response.confirmation.into()))
    }

    /// Lets the leader bring about a confirmed what-if. Returns its own, if the amendment is complete.
    async fn append(
        &self,
        confirmation: Vec<u8>,
        event_count: u64,
        appended: &mut Appended,
    ) -> Result<Option<proto::WhatIfResponse>, Failure> {
        let request = self.leader_request(confirmation);
        let before = appended.events;
        let observe = |report: &proto::AmendResponse| {
            appended.events = before + report.appended;
            progress::show_replay(report.progress_ppm / 10_000);
            if (1..event_count).contains(&report.appended) {
                progress::show(&format!(
                    "{} of about {event_count} events appended",
                    report.appended
                ));
            }
        };
        let written = self.client.amend(request, observe).await?;
        if written.was_repeated {
            repeated::note();
            appended.is_lower_bound = true;
        }
        let response = written.response;
        Ok(response.what_if.filter(|_| response.complete))
    }

    /// Returns the last what-if. If the hunt has moved on meanwhile, the events are computed again, and
    /// confirmed again unless they and the definition are the same.
    async fn append_all(&self, appended: &mut Appended) -> Result<proto::WhatIfResponse, Failure> {
        let (request, hunt) = (&self.request, &self.request.hunt);
        let mut confirmed = None;
        for conflicts in 0..TRIES_MAX {
            if conflicts > 0 {
                output::print_message(
                    "the hunt has changed meanwhile; computing the amendment again",
                );
            }
            let (response, confirmation) = self.preview().await?;
            refuse_if_impossible(&response)?;
            self.refuse_if_overtaken(&response).await?;
            let proposed = Some((
                response.events.clone(),
                response.caveats.clone(),
                confirmation.clone(),
            ));
            if proposed != confirmed {
                if self.format == Format::Table {
                    print(&response)?;
                    note_cuts(&response, self.format, request.outcomes_skip);
                } else if !self.is_quiet {
                    output::warn(&response.caveats);
                }
                if response.events.is_empty() {
                    return Ok(response);
                }
                let events = output::counted(response.event_count, "event");
                confirm::ask(self.yes, &format!("Append {events} to {hunt}?")).await?;
                confirmed = proposed;
            }
            let last = self.append(confirmation, response.event_count, appended);
            if let Some(last) = last.await? {
                return Ok(last);
            }
        }
        Err(Failure::Conflict(format!(
            "the hunt changed {TRIES_MAX} times during the amendment; pause it, then amend it again"
        )))
    }

    /// Fails if `--yes` would take back a change that somebody else has made since the command began.
    async fn refuse_if_overtaken(&self, response: &proto::WhatIfResponse) -> Result<(), Failure> {
        let (Some(first), [_, ..]) = (&self.first_definition, &response.changed_keys[..]) else {
            return Ok(());
        };
        let present = lookup::hunt(self.client, &self.request.hunt).await?;
        let [first, present] = [first.clone(), present.definition.unwrap_or_default()]
            .map(|definition| part_to_change(definition, &self.request));
        if first == present {
            return Ok(());
        }
        let why = "somebody else has changed the definition meanwhile, and that change stays; see with `hunt whatif` what a repeat of this command would take back";
        Err(Failure::Conflict(why.to_owned()))
    }

    /// Replaces the definition of a hunt that nobody has played, so there is nothing to judge again.
    async fn replace(&self, file: &DefinitionFile) -> Result<(), Failure> {
        let (client, hunt) = (self.client, &self.request.hunt);
        confirm::ask(self.yes, &format!("Replace the definition of {hunt}?")).await?;
        let before = lookup::hunt(client, hunt).await?.definition;
        let definition = Some(file.definition().clone());
        let kind = Kind::DefinitionReplaced(proto::DefinitionReplaced { definition });
        let events = vec![event::of_kind(hunt, "", kind)];
        let producer = open(client, self.session, hunt).await?;
        let outcomes = producer.append_batch(events).await?.await?;
        check_none_rejected(count_rejected(&outcomes), 1)?;
        if lookup::hunt(client, hunt).await?.definition == before {
            output::print_message("nothing changed: the hunt had this definition");
        }
        match self.format {
            Format::Json => {
                output::json(&json!({"appended": 1, "what_if": to_json(&Default::default())}))
            }
            Format::Table => output::line(&format!("{hunt}: the definition is replaced")),
        }
    }
}

/// Fails if no events can make the change.
fn refuse_if_impossible(response: &proto::WhatIfResponse) -> Result<(), Failure> {
    if response.refusals.is_empty() {
        return Ok(());
    }
    let keys = response.refusals.join("\n");
    Err(Failure::Refused(format!(
        "the amendment is refused:\n{keys}"
    )))
}

/// Returns the part of a definition that `request` changes. A file changes all of it.
fn part_to_change(
    mut definition: proto::HuntDefinition,
    request: &proto::WhatIfRequest,
) -> proto::HuntDefinition {
    let Some(proto::what_if_request::Change::Changes(changes)) = &request.change else {
        return definition;
    };
    let is_same = |named: &str, id: &str| composed(named) == composed(id);
    let (clues, treasures) = (&changes.clues, &changes.treasures);
    definition
        .clues
        .retain(|clue| clues.iter().any(|named| is_same(&named.clue, &clue.id)));
    definition.treasures.retain(|treasure| {
        treasures
            .iter()
            .any(|named| is_same(&named.treasure, &treasure.id))
    });
    proto::HuntDefinition {
        clues: definition.clues,
        treasures: definition.treasures,
        starts_at: changes.starts_at.and(definition.starts_at),
        ends_at: changes.ends_at.and(definition.ends_at),
        ..Default::default()
    }
}
