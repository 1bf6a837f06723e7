//! `hunt reopen`.

use huntlog_client::proto::EventType::{ClueAttempted, HintTaken, TreasureClaimed};
use huntlog_client::proto::{self, event::Kind, moment::Moment};
use huntlog_client::{CallError, Client, event};
use huntlog_util::time::{ns_of, timestamp_of_ns};

use super::amend::judge_again;
use crate::append::append_one;
use crate::failure::Failure;
use crate::lookup;
use crate::output::{self, Format};

/// Lets a finished hunt run again, and gives back the play that an amendment of its end has taken.
pub(crate) async fn reopen(
    client: &Client,
    session: &str,
    format: Format,
    hunt: &str,
    reopened: proto::HuntReopened,
) -> Result<(), Failure> {
    let has_lost_play = has_play_after_end(client, hunt).await;
    let reason = reopened.reason.clone();
    let events = vec![event::of_kind(hunt, "", Kind::HuntReopened(reopened))];
    match append_one(client, format, session, events, Vec::new()).await {
        Err(Failure::Rejected(why)) => {
            return Err(Failure::Rejected(format!(
                "{why}: only a hunt that its `ends_at` has finished can be reopened, and the new end must be in the future"
            )));
        }
        result => result?,
    }
    match has_lost_play {
        Ok(false) => {}
        Ok(true) => {
            let unfinished = "the hunt runs again, but the play after its old end does not count until `hunt amend` without changes succeeds";
            let judged = judge_again(client, session, hunt, reason).await;
            let appended = judged.map_err(|failure| failure.during(unfinished))?;
            let corrections = output::counted(appended, "correction");
            output::print_message(&format!(
                "the play after the old end counts again: {corrections} appended"
            ));
        }
        Err(error) => output::warn(&[format!(
            "if an amendment has finished this hunt, `hunt amend` without changes gives back the play that it took; this could not be checked: {error}"
        )]),
    }
    Ok(())
}

/// Returns whether the hunt has accepted play after its `ends_at`, which an amendment then moved back.
async fn has_play_after_end(client: &Client, hunt: &str) -> Result<bool, CallError> {
    let definition = lookup::hunt(client, hunt).await?.definition;
    let Some(end_ns) = definition
        .and_then(|definition| definition.ends_at)
        .map(ns_of)
    else {
        return Ok(false);
    };
    let request = proto::GetHuntRequest {
        hunt: hunt.to_owned(),
        at: Some(proto::Moment {
            moment: timestamp_of_ns(end_ns - 1).map(Moment::Time),
            ..Default::default()
        }),
        ..Default::default()
    };
    let offset = match client.hunt(request).await {
        Ok(response) => response.as_of.unwrap_or_default().offset,
        // The end is before the hunt's creation.
        Err(CallError::Refused(refusal)) if refusal.reason == proto::ErrorReason::OutOfRange => 0,
        Err(error) => return Err(error),
    };
    let filter = proto::Filter {
        hunts: vec![hunt.to_owned()],
        types: [ClueAttempted, HintTaken, TreasureClaimed]
            .map(i32::from)
            .into(),
        ..Default::default()
    };
    let client = client.at(client.locate(hunt).await?);
    let first = lookup::first_event(&client, offset, Some(filter)).await?;
    Ok(first
        .and_then(|event| event.committed_at)
        .is_some_and(|time| ns_of(time) >= end_ns))
}
