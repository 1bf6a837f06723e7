//! The commands that change a group, and what they say of their effect.

use std::collections::BTreeSet;
use std::time::SystemTime;

use huntlog_client::proto::control_group_request::Action;
use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{CallError, Client, partition_of};
use serde_json::{Value, json};

use super::args::{Ordering, PolicyArguments, PositionArguments};
use super::show;
use crate::command::args::FilterArguments;
use crate::command::event::parse_filter;
use crate::failure::Failure;
use crate::output::{self, Format};

/// The words for a change: what its number counts, which is partitions if that ends in "in", and
/// why nothing may have changed.
#[derive(Clone, Copy)]
pub(super) struct Report(pub(super) &'static str, pub(super) &'static str);

pub(super) async fn create(
    client: &Client,
    format: Format,
    group: String,
    filter: FilterArguments,
    ordering: Ordering,
    policy: PolicyArguments,
    start: PositionArguments,
) -> Result<(), Failure> {
    let (count, chosen) = (client.partitions().await?, filter.partition);
    let homes = BTreeSet::from_iter(filter.hunt.iter().map(|hunt| partition_of(hunt, count)));
    warn_of_future(&start);
    warn_of_unknown_hunts(client, &filter.hunt).await;
    let ordering = match ordering {
        Ordering::Hunt => proto::KeyOrdering::Hunt,
        Ordering::Player => proto::KeyOrdering::Player,
    };
    let base = proto::GroupPolicy {
        filter: Some(parse_filter(filter)?),
        ordering: ordering.into(),
        ..Default::default()
    };
    let is_at_offset = start.to_offset.is_some();
    let mut request = proto::CreateGroupRequest {
        group,
        policy: Some(policy.over(base)),
        start: Some(start.into()),
        partitions: Vec::new(),
    };

    // An offset belongs to the partition of the filter's hunts. Workers need the group in the other
    // partitions too, where it has no events.
    let home = homes.first().copied().filter(|home| {
        is_at_offset && homes.len() == 1 && count > 1 && chosen.is_none_or(|it| it == *home)
    });
    request.partitions = Vec::from_iter(home.or(chosen));
    let mut changes = client.create_group(request.clone()).await?.partitions;
    if home.is_some() {
        request.start = None;
        request.partitions = Vec::from_iter((0..count).filter(|it| Some(*it) != home));
        changes.extend(client.create_group(request).await?.partitions);
    }
    let unchanged = "the group exists, and keeps its position; `group reset` moves that";
    print_changes(format, Report("created in", unchanged), &changes)
}

pub(super) async fn update(
    client: &Client,
    format: Format,
    group: String,
    policy: PolicyArguments,
) -> Result<(), Failure> {
    let base = show::fetch(client, &group).await?.policy;
    let request = proto::UpdateGroupRequest {
        group,
        policy: Some(policy.over(base.unwrap_or_default())),
        partitions: Vec::new(),
    };
    let changes = client.update_group(request).await?.partitions;
    print_changes(
        format,
        Report("updated in", "the group has these settings"),
        &changes,
    )
}

pub(super) async fn delete(client: &Client, format: Format, group: String) -> Result<(), Failure> {
    let request = proto::DeleteGroupRequest {
        group,
        partitions: Vec::new(),
    };
    let changes = client.delete_group(request).await?.partitions;
    print_changes(
        format,
        Report("deleted in", "there is no such group"),
        &changes,
    )
}

/// Resets a group, and says how that has changed the number of events to deliver.
pub(super) async fn reset(
    client: &Client,
    format: Format,
    request: proto::ControlGroupRequest,
) -> Result<(), Failure> {
    if request.dry_run {
        return control(client, format, request, Report("events to deliver", "")).await;
    }
    // The counts are only for information, so a failure to get them stops nothing.
    let before = show::fetch(client, &request.group).await.ok().map(|group| {
        let is_reset = |state: &&proto::GroupPartition| {
            request
                .partitions
                .iter()
                .all(|it| Some(*it) == state.as_of.map(|it| it.partition))
        };
        let lags = group
            .partitions
            .iter()
            .filter(is_reset)
            .filter_map(|it| it.lag);
        lags.map(|lag| lag.events).sum::<u64>()
    });
    let dry_run = proto::ControlGroupRequest {
        dry_run: true,
        ..request.clone()
    };
    let after = match before {
        Some(_) => client.control_group(dry_run).await.ok(),
        None => None,
    };
    control(
        client,
        format,
        request,
        Report("reset in", "this request was made before"),
    )
    .await?;
    if let Some((before, after)) = before.zip(after) {
        let after: u64 = after.partitions.iter().map(|it| it.changed).sum();
        output::print_message(&format!(
            "events to deliver: about {before} before, and {after} now"
        ));
    }
    Ok(())
}

pub(super) fn control_request(
    group: String,
    action: Action,
    reason: String,
) -> proto::ControlGroupRequest {
    proto::ControlGroupRequest {
        group,
        action: Some(action),
        reason,
        ..Default::default()
    }
}

pub(super) async fn control(
    client: &Client,
    format: Format,
    request: proto::ControlGroupRequest,
    report: Report,
) -> Result<(), Failure> {
    let id = request.request_id;
    let changed = client.control_group(request).await.inspect_err(|error| {
        let is_untouched = match error {
            CallError::Refused(it) => it
                .metadata
                .get("partitions_done")
                .is_none_or(String::is_empty),
            _ => false,
        };
        if id != 0 && !is_untouched {
            output::print_message(&format!(
                "to finish this without repeating any of it, add --request-id {id}"
            ));
        }
    });
    print_changes(format, report, &changed?.partitions)
}

/// Warns that a command on a hunt reaches none of its players, if the group's keys are players.
pub(super) async fn warn_of_player_keys(client: &Client, group: &str, verb: &str, remedy: &str) {
    let policy = show::fetch(client, group)
        .await
        .ok()
        .and_then(|it| it.policy);
    if policy.is_some_and(|it| it.ordering() == proto::KeyOrdering::Player) {
        output::warn(&[format!(
            "the group's keys are players, so this {verb} only the hunt's events without a player; name a player, or {remedy}"
        )]);
    }
}

pub(super) fn warn_of_future(position: &PositionArguments) {
    let time = position
        .to_time
        .and_then(|time| SystemTime::try_from(time).ok());
    if time.is_some_and(|time| time > SystemTime::now()) {
        output::warn(&["that time is in the future, so the group starts at the end of the log, and delivers from now on".to_owned()]);
    }
}

/// Warns of a filter's hunts that do not exist. A group can be made before its hunts.
async fn warn_of_unknown_hunts(client: &Client, hunts: &[String]) {
    for hunt in hunts {
        let request = proto::GetScoreboardRequest {
            hunt: hunt.clone(),
            page_size: 1,
            ..Default::default()
        };
        match client.scoreboard(request).await {
            Ok(_) => {}
            Err(CallError::Refused(it)) if it.reason == ErrorReason::NotFound => {
                output::warn(&[format!("there is no hunt `{hunt}` yet")]);
            }
            // An operator need not have the right to read hunts.
            Err(_) => return,
        }
    }
}

fn print_changes(
    format: Format,
    Report(what, unchanged): Report,
    changes: &[proto::PartitionChange],
) -> Result<(), Failure> {
    let total: u64 = changes.iter().map(|change| change.changed).sum();
    let estimated = changes.iter().any(|change| change.estimated);
    if total == 0 && !unchanged.is_empty() {
        output::print_message(&format!("nothing changed: {unchanged}"));
    }
    if format == Format::Json {
        let each = changes
            .iter()
            .map(|it| json!({"partition": it.partition, "changed": it.changed}));
        return output::json(
            &json!({"changed": total, "estimated": estimated, "partitions": each.collect::<Value>()}),
        );
    }
    let count = changes.len() as u64;
    output::line(&match what.ends_with(" in") {
        true if (1..count).contains(&total) => {
            format!("{what} {total} of {count} partitions; nothing was left to do in the others")
        }
        true => format!("{what} {total} of {count} partitions"),
        false => format!("{what}: {}{total}", if estimated { "about " } else { "" }),
    })
}
