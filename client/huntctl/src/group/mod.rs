//! `huntctl group`: managing durable groups, and working for one.

pub(crate) mod args;
mod show;
mod work;

use std::time::Duration;

use huntlog_client::proto::control_group_request::Action;
use huntlog_client::{CallError, Client, proto};
use serde_json::{Value, json};

use crate::command::event::parse_filter;
use crate::failure::Failure;
use crate::output::{self, Format};
use args::{
    GroupCommand, KeyArguments, OnExhausted, Ordering, ParkedCommand, PolicyArguments,
    PositionArguments, SelectionArguments,
};
pub(crate) use work::VARIABLES;

/// Runs a command. `timeout` is the value of --timeout, which `work` applies to its handlers.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: GroupCommand,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let control = |group, action| proto::ControlGroupRequest {
        group,
        action: Some(action),
        ..Default::default()
    };
    let (request, what) = match command {
        GroupCommand::Create {
            group,
            filter,
            ordering,
            policy,
            start,
        } => {
            let partitions = Vec::from_iter(filter.partition);
            let ordering = match ordering {
                Ordering::Hunt => proto::KeyOrdering::Hunt,
                Ordering::Player => proto::KeyOrdering::Player,
            };
            let base = proto::GroupPolicy {
                filter: Some(parse_filter(filter)?),
                ordering: ordering.into(),
                ..Default::default()
            };
            let request = proto::CreateGroupRequest {
                group,
                policy: Some(policy.over(base)),
                start: Some(start.into()),
                partitions,
            };
            return print_changes(
                format,
                "created in",
                &client.create_group(request).await?.partitions,
            );
        }
        GroupCommand::Update { group, policy } => {
            let base = show::fetch(client, &group)
                .await?
                .policy
                .unwrap_or_default();
            let request = proto::UpdateGroupRequest {
                group,
                policy: Some(policy.over(base)),
                partitions: Vec::new(),
            };
            return print_changes(
                format,
                "updated in",
                &client.update_group(request).await?.partitions,
            );
        }
        GroupCommand::Delete { group } => {
            let request = proto::DeleteGroupRequest {
                group,
                partitions: Vec::new(),
            };
            return print_changes(
                format,
                "deleted in",
                &client.delete_group(request).await?.partitions,
            );
        }
        GroupCommand::Get { group } => return show::get(client, format, &group).await,
        GroupCommand::List => return show::list(client, format).await,
        GroupCommand::Watch {
            group,
            interval,
            until_done,
        } => return show::watch(client, format, &group, interval, until_done).await,
        GroupCommand::Keys { group, all } => return show::keys(client, format, &group, all).await,
        GroupCommand::Parked(ParkedCommand::List { group }) => {
            return show::parked(client, format, &group).await;
        }
        GroupCommand::Parked(ParkedCommand::Show {
            group,
            offset,
            partition,
        }) => return show::parked_event(client, &group, partition, offset).await,
        GroupCommand::Work(work) => return work::run(client, work, timeout).await,
        GroupCommand::Pause { group, reason } => (
            proto::ControlGroupRequest {
                reason,
                ..control(group, Action::Pause(()))
            },
            "paused in",
        ),
        GroupCommand::Resume { group } => (control(group, Action::Resume(())), "resumed in"),
        GroupCommand::Reset {
            group,
            to,
            partition,
            dry_run,
            request_id,
        } => {
            let (partitions, reset) = (
                Vec::from_iter(partition),
                control(group, Action::Reset(to.into())),
            );
            (
                proto::ControlGroupRequest {
                    partitions,
                    dry_run,
                    request_id: request_id.unwrap_or_else(rand::random),
                    ..reset
                },
                if dry_run {
                    "events to deliver"
                } else {
                    "reset in"
                },
            )
        }
        GroupCommand::Hold { key, reason } => {
            if key.player.is_none() {
                warn_of_player_keys(client, &key.group).await;
            }
            let hold = control(key.group.clone(), Action::Hold(key.into()));
            (proto::ControlGroupRequest { reason, ..hold }, "keys held")
        }
        GroupCommand::Release(key) => (
            control(key.group.clone(), Action::Release(key.into())),
            "keys released",
        ),
        GroupCommand::Skip { key, through } => {
            let (group, key) = (key.group.clone(), key.into());
            let through_offset = match through {
                Some(offset) => offset,
                None => show::failed_offset(client, &group, &key).await?,
            };
            (
                control(
                    group,
                    Action::Skip(proto::SkipEvents {
                        key: Some(key),
                        through_offset,
                    }),
                ),
                "keys moved on",
            )
        }
        GroupCommand::Parked(ParkedCommand::Replay(selection)) => {
            (selection.request(Action::Replay), "events to replay")
        }
        GroupCommand::Parked(ParkedCommand::Discard { selection, reason }) => (
            proto::ControlGroupRequest {
                reason,
                ..selection.request(Action::Discard)
            },
            "events discarded",
        ),
    };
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
    print_changes(format, what, &changed?.partitions)
}

/// Warns that holding a hunt stops none of its players, if the group's keys are players.
async fn warn_of_player_keys(client: &Client, group: &str) {
    let policy = show::fetch(client, group)
        .await
        .ok()
        .and_then(|it| it.policy);
    if policy.is_some_and(|it| it.ordering() == proto::KeyOrdering::Player) {
        output::warn(&["the group's keys are players, so this holds only the hunt's events without a player; name a player, or `pause` the group".to_owned()]);
    }
}

/// Prints the effect of a change. If `what` ends in "in", the number counts partitions.
fn print_changes(
    format: Format,
    what: &str,
    changes: &[proto::PartitionChange],
) -> Result<(), Failure> {
    let total: u64 = changes.iter().map(|change| change.changed).sum();
    let estimated = changes.iter().any(|change| change.estimated);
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
        true if total < count => {
            format!("{what} {total} of {count} partitions; nothing was left to do in the others")
        }
        true => format!("{what} {total} of {count} partitions"),
        false => format!("{what}: {}{total}", if estimated { "about " } else { "" }),
    })
}

impl PolicyArguments {
    /// Returns `base` with the settings that were given.
    fn over(self, base: proto::GroupPolicy) -> proto::GroupPolicy {
        let duration = |given: Option<Duration>| given.and_then(|it| it.try_into().ok());
        let on_exhausted = self.on_exhausted.map(|given| match given {
            OnExhausted::Hold => proto::OnExhausted::HoldKey.into(),
            OnExhausted::Park => proto::OnExhausted::ParkEvent.into(),
        });
        proto::GroupPolicy {
            lease: duration(self.lease).or(base.lease),
            max_deliveries: self.max_deliveries.or(base.max_deliveries),
            backoff_initial: duration(self.backoff).or(base.backoff_initial),
            backoff_max: duration(self.backoff_max).or(base.backoff_max),
            backoff_factor_percent: self.backoff_factor.unwrap_or(base.backoff_factor_percent),
            backoff_jitter_percent: self.jitter.or(base.backoff_jitter_percent),
            on_exhausted: on_exhausted.unwrap_or(base.on_exhausted),
            max_in_flight: self.max_in_flight.unwrap_or(base.max_in_flight),
            key_batch: self.key_batch.unwrap_or(base.key_batch),
            ..base
        }
    }
}

impl From<PositionArguments> for proto::LogPosition {
    fn from(given: PositionArguments) -> Self {
        use proto::log_position::Position;
        let position = given
            .to_offset
            .map(Position::Offset)
            .or(given.to_time.map(Position::Time));
        let edge = given
            .beginning
            .then_some(Position::Beginning(()))
            .or(given.end.then_some(Position::End(())));
        Self {
            position: position.or(edge),
        }
    }
}

impl From<KeyArguments> for proto::GroupKey {
    fn from(given: KeyArguments) -> Self {
        Self {
            hunt: given.hunt,
            player: given.player.unwrap_or_default(),
        }
    }
}

impl SelectionArguments {
    fn request(self, action: fn(proto::ParkedSelection) -> Action) -> proto::ControlGroupRequest {
        let selection = proto::ParkedSelection {
            offsets: self.offset,
            hunt: self.hunt.unwrap_or_default(),
            reason_contains: self.reason_contains.unwrap_or_default(),
            limit: self.limit.unwrap_or_default(),
        };
        proto::ControlGroupRequest {
            group: self.group,
            partitions: Vec::from_iter(self.partition),
            action: Some(action(selection)),
            request_id: self.request_id.unwrap_or_else(rand::random),
            ..Default::default()
        }
    }
}
