//! `huntctl group`: managing durable groups, and working for one.

pub(crate) mod args;
mod change;
mod handler;
mod show;
pub(crate) mod watchdog;
mod work;

use std::time::Duration;

use huntlog_client::proto::control_group_request::Action;
use huntlog_client::{Client, proto};

use crate::failure::Failure;
use crate::output::Format;
use args::{
    GroupCommand, KeyArguments, OnExhausted, OnRejected, ParkedCommand, PolicyArguments,
    PositionArguments, SelectionArguments,
};
use change::{Report, control_request};
pub(crate) use handler::VARIABLES;

/// Runs a command. `timeout` is the value of --timeout, which `work` applies to its handlers.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: GroupCommand,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let (request, report) = match command {
        GroupCommand::Create {
            group,
            filter,
            ordering,
            policy,
            start,
        } => {
            return change::create(client, format, group, filter, ordering, policy, start).await;
        }
        GroupCommand::Update { group, policy } => {
            return change::update(client, format, group, policy).await;
        }
        GroupCommand::Delete { group } => return change::delete(client, format, group).await,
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
            control_request(group, Action::Pause(()), reason),
            Report("paused in", "the group is paused already"),
        ),
        GroupCommand::Resume { group } => (
            control_request(group, Action::Resume(()), String::new()),
            Report("resumed in", "the group is not paused"),
        ),
        GroupCommand::Reset {
            group,
            to,
            partition,
            dry_run,
            request_id,
        } => {
            change::warn_of_future(&to);
            let request = proto::ControlGroupRequest {
                partitions: Vec::from_iter(partition),
                dry_run,
                request_id: request_id.unwrap_or_else(rand::random),
                ..control_request(group, Action::Reset(to.into()), String::new())
            };
            return change::reset(client, format, request).await;
        }
        GroupCommand::Hold { key, reason } => {
            if key.player.is_none() {
                change::warn_of_player_keys(client, &key.group, "holds", "`pause` the group").await;
            }
            (
                control_request(key.group.clone(), Action::Hold(key.into()), reason),
                Report("keys held", "the key is held already"),
            )
        }
        GroupCommand::Release {
            group,
            hunt: Some(hunt),
            player,
            ..
        } => {
            if player.is_none() {
                change::warn_of_player_keys(client, &group, "releases", "give --hunt").await;
            }
            let player = player.unwrap_or_default();
            (
                control_request(
                    group,
                    Action::Release(proto::GroupKey { hunt, player }),
                    String::new(),
                ),
                Report("keys released", "the key is neither held nor waiting"),
            )
        }
        GroupCommand::Release {
            group,
            of_hunt,
            reason_contains,
            ..
        } => {
            let keys = proto::KeySelection {
                hunt: of_hunt.unwrap_or_default(),
                reason_contains: reason_contains.unwrap_or_default(),
            };
            (
                control_request(group, Action::ReleaseHeld(keys), String::new()),
                Report("keys released", "no held key matches"),
            )
        }
        GroupCommand::AcknowledgeLoss { group, reason } => (
            control_request(group, Action::AcknowledgeLoss(()), reason),
            Report(
                "lost offsets and parked events acknowledged",
                "the group has no loss",
            ),
        ),
        GroupCommand::Skip { key, through } => {
            let (group, key) = (key.group.clone(), key.into());
            let through_offset = match through {
                Some(offset) => offset,
                None => show::failed_offset(client, &group, &key).await?,
            };
            let skip = proto::SkipEvents {
                key: Some(key),
                through_offset,
            };
            (
                control_request(group, Action::Skip(skip), String::new()),
                Report(
                    "keys moved on",
                    "those events are settled already, or none has failed",
                ),
            )
        }
        GroupCommand::Parked(ParkedCommand::Replay(selection)) => (
            selection.request(Action::Replay),
            Report(
                "events to replay",
                "no parked event matches, or its replay has been asked for",
            ),
        ),
        GroupCommand::Parked(ParkedCommand::Discard { selection, reason }) => (
            proto::ControlGroupRequest {
                reason,
                ..selection.request(Action::Discard)
            },
            Report("events discarded", "no parked event matches"),
        ),
    };
    change::control(client, format, request, report).await
}

impl PolicyArguments {
    /// Returns `base` with the settings that were given.
    fn over(self, base: proto::GroupPolicy) -> proto::GroupPolicy {
        let duration = |given: Option<Duration>| given.and_then(|it| it.try_into().ok());
        let on_exhausted = self.on_exhausted.map(|given| match given {
            OnExhausted::Hold => proto::OnExhausted::HoldKey.into(),
            OnExhausted::Park => proto::OnExhausted::ParkEvent.into(),
        });
        let on_rejected = self.on_rejected.map(|given| match given {
            OnRejected::Done => proto::OnRejected::Done.into(),
            OnRejected::Retry => proto::OnRejected::Retry.into(),
            OnRejected::Park => proto::OnRejected::Park.into(),
        });
        proto::GroupPolicy {
            on_rejected: on_rejected.unwrap_or(base.on_rejected),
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
