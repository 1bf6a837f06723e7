//! The commands that change a group, and what they say of their effect.

use std::collections::BTreeSet;
use std::time::SystemTime;

use huntlog_client::proto::control_group_request::Action;
use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{CallError, Client, Disposition};
use serde_json::{Value, json};

use super::args::{
    CreateArguments, KeyArguments, Ordering, PolicyArguments, PositionArguments, ReleaseArguments,
    ResetArguments, SelectionArguments,
};
use super::show;
use crate::failure::Failure;
use crate::flags::parse_filter;
use crate::output::{self, Format};
use crate::repeated;

/// The words for a change: what its number counts, which is partitions if that ends in "in", and
/// why nothing may have changed.
#[derive(Clone, Copy)]
struct Report(&'static str, &'static str);

/// The commands that change a group.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub client: &'a Client,
    pub format: Format,
}

impl Change<'_> {
    pub(super) async fn create(self, arguments: CreateArguments) -> Result<(), Failure> {
        let CreateArguments {
            group,
            filter,
            ordering,
            policy,
            start,
        } = arguments;
        let (count, chosen) = (self.client.layout().await?.total(), filter.partition);
        let homes = BTreeSet::from_iter(
            crate::command::partitions::locate_all(self.client, &filter.hunt).await?,
        );
        let has_prefix = filter.hunt.iter().any(|hunt| hunt.ends_with('*'));
        warn_of_future(&start);
        warn_of_unknown_hunts(self.client, &filter.hunt).await;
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
            is_at_offset
                && !has_prefix
                && homes.len() == 1
                && count > 1
                && chosen.is_none_or(|it| it == *home)
        });
        request.partitions = Vec::from_iter(home.or(chosen));
        let created = self.client.create_group(request.clone()).await?;
        let (mut changes, mut was_repeated) = (created.response.partitions, created.was_repeated);
        if home.is_some() {
            request.start = None;
            request.partitions = Vec::from_iter((0..count).filter(|it| Some(*it) != home));
            let created = self.client.create_group(request).await?;
            changes.extend(created.response.partitions);
            was_repeated |= created.was_repeated;
        }
        for change in changes.iter().filter(|change| change.estimated) {
            output::warn(&[format!(
                "{}a node that was not reached may have older events, which a new group skips; once it is back, `group reset --beginning` includes those that it still serves",
                output::partition_label(change.partition, count)
            )]);
        }
        let unchanged = "the group exists, and keeps its position; `group reset` moves that";
        self.print(Report("created in", unchanged), &changes, was_repeated)
    }

    pub(super) async fn update(
        self,
        group: String,
        policy: PolicyArguments,
    ) -> Result<(), Failure> {
        let base = show::fetch(self.client, &group).await?.policy;
        let request = proto::UpdateGroupRequest {
            group,
            policy: Some(policy.over(base.unwrap_or_default())),
            partitions: Vec::new(),
        };
        let written = self.client.update_group(request).await?;
        let report = Report("updated in", "the group has these settings");
        self.print(report, &written.response.partitions, written.was_repeated)
    }

    pub(super) async fn delete(self, group: String) -> Result<(), Failure> {
        let request = proto::DeleteGroupRequest {
            group,
            partitions: Vec::new(),
        };
        let written = self.client.delete_group(request).await?;
        let report = Report("deleted in", "there is no such group");
        self.print(report, &written.response.partitions, written.was_repeated)
    }

    /// Resets a group, and says how that has changed the number of events to deliver.
    pub(super) async fn reset(self, arguments: ResetArguments) -> Result<(), Failure> {
        warn_of_future(&arguments.to);
        let request = proto::ControlGroupRequest {
            partitions: Vec::from_iter(arguments.partition),
            dry_run: arguments.dry_run,
            request_id: arguments.request_id.unwrap_or_else(rand::random),
            ..control_request(
                arguments.group,
                Action::Reset(arguments.to.into()),
                String::new(),
            )
        };
        if request.dry_run {
            return self.control(request, Report("events to deliver", "")).await;
        }
        // The counts are only for information, so a failure to get them stops nothing.
        let group = show::fetch(self.client, &request.group).await.ok();
        let group = group.filter(|group| group.unread_partitions.is_empty());
        let before = group.map(|group| {
            let is_reset = |partition| request.partitions.iter().all(|it| *it == partition);
            let states = group.partitions.iter();
            let states = states.filter(|it| is_reset(show::partition_of(it)));
            states.filter_map(|it| Some(it.lag?.events)).sum::<u64>()
        });
        let dry_run = proto::ControlGroupRequest {
            dry_run: true,
            ..request.clone()
        };
        let after = match before {
            Some(_) => self.client.control_group(dry_run).await.ok(),
            None => None,
        };
        self.control(
            request,
            Report("reset in", "a request with this id was already applied"),
        )
        .await?;
        if let Some((before, after)) = before.zip(after) {
            let after: u64 = after.response.partitions.iter().map(|it| it.changed).sum();
            output::print_message(&format!(
                "events to deliver: about {before} before, and {after} now"
            ));
        }
        Ok(())
    }

    pub(super) async fn pause(self, group: String, reason: String) -> Result<(), Failure> {
        let report = Report("paused in", "the group is paused already");
        self.control(control_request(group, Action::Pause(()), reason), report)
            .await
    }

    pub(super) async fn resume(self, group: String) -> Result<(), Failure> {
        let request = control_request(group, Action::Resume(()), String::new());
        let report = Report("resumed in", "the group is not paused");
        self.control(request, report).await
    }

    /// Resumes every group. A failure with one does not keep the others paused.
    pub(super) async fn resume_all(self) -> Result<(), Failure> {
        let (mut resumed, mut result, mut was_repeated) = (Vec::new(), Ok(()), false);
        for group in self.client.list_groups(Default::default()).await?.groups {
            let request = control_request(group.clone(), Action::Resume(()), String::new());
            match self.client.control_group(request).await {
                Ok(done) if done.response.partitions.iter().any(|it| it.changed > 0) => {
                    resumed.push(group)
                }
                Ok(done) => was_repeated |= done.was_repeated,
                Err(error) if result.is_ok() => result = Err(Failure::from(error).during(&group)),
                Err(error) => output::print_message(&format!("{group}: {error}")),
            }
        }
        if was_repeated {
            repeated::note();
        } else if result.is_ok() && resumed.is_empty() {
            output::print_message("nothing changed: no group is paused");
        }
        result.and(match self.format {
            Format::Json => output::json(&json!({"resumed": resumed})),
            Format::Table => output::line(&format!("groups resumed: {}", resumed.len())),
        })
    }

    pub(super) async fn hold(self, key: KeyArguments, reason: String) -> Result<(), Failure> {
        if key.player.is_none() {
            warn_of_player_keys(self.client, &key.group, "holds", "`pause` the group").await;
        }
        let request = control_request(key.group.clone(), Action::Hold(key.into()), reason);
        let report = Report("keys held", "the key is held already");
        self.control(request, report).await
    }

    pub(super) async fn release(self, given: ReleaseArguments) -> Result<(), Failure> {
        let (action, unchanged) = if let Some(hunt) = given.hunt {
            if given.player.is_none() {
                warn_of_player_keys(self.client, &given.group, "releases", "give --hunt").await;
            }
            let player = given.player.unwrap_or_default();
            let key = proto::GroupKey { hunt, player };
            (Action::Release(key), "the key is neither held nor waiting")
        } else {
            let keys = proto::KeySelection {
                hunt: given.of_hunt.unwrap_or_default(),
                reason_contains: given.reason_contains.unwrap_or_default(),
            };
            (Action::ReleaseHeld(keys), "no held key matches")
        };
        let request = control_request(given.group, action, String::new());
        self.control(request, Report("keys released", unchanged))
            .await
    }

    pub(super) async fn skip(self, key: KeyArguments, through: Option<u64>) -> Result<(), Failure> {
        let (group, key) = (key.group.clone(), key.into());
        let through_offset = match through {
            Some(offset) => offset,
            None => show::failed_offset(self.client, &group, &key).await?,
        };
        let skip = proto::SkipEvents {
            key: Some(key),
            through_offset,
        };
        let request = control_request(group, Action::Skip(skip), String::new());
        let unchanged = "those events are settled already, or none has failed";
        self.control(request, Report("keys moved on", unchanged))
            .await
    }

    pub(super) async fn accept_loss(self, group: String, reason: String) -> Result<(), Failure> {
        let request = control_request(group, Action::AcknowledgeLoss(()), reason);
        let what = "lost offsets and parked events acknowledged";
        self.control(request, Report(what, "the group has no loss"))
            .await
    }

    pub(super) async fn replay(self, selection: SelectionArguments) -> Result<(), Failure> {
        let unchanged = "no parked event matches, or its replay is already requested";
        let request = selection.request(Action::Replay);
        self.control(request, Report("events to replay", unchanged))
            .await
    }

    pub(super) async fn discard(
        self,
        selection: SelectionArguments,
        reason: String,
    ) -> Result<(), Failure> {
        let mut request = selection.request(Action::Discard);
        request.reason = reason;
        let report = Report("events discarded", "no parked event matches");
        self.control(request, report).await
    }

    async fn control(
        self,
        request: proto::ControlGroupRequest,
        report: Report,
    ) -> Result<(), Failure> {
        let (id, is_dry_run) = (request.request_id, request.dry_run);
        let changed = self
            .client
            .control_group(request)
            .await
            .inspect_err(|error| {
                let is_untouched = matches!(error, CallError::Refused(refusal)
                    if refusal.disposition == Disposition::NotApplied);
                if id != 0 && !is_dry_run && !is_untouched {
                    output::print_message(&format!(
                        "this may be partly applied; to finish it safely, repeat the command with --request-id {id}"
                    ));
                }
            })?;
        self.print(report, &changed.response.partitions, changed.was_repeated)
    }

    fn print(
        self,
        Report(what, unchanged): Report,
        changes: &[proto::PartitionChange],
        was_repeated: bool,
    ) -> Result<(), Failure> {
        let total: u64 = changes.iter().map(|change| change.changed).sum();
        let estimated = changes.iter().any(|change| change.estimated);
        if was_repeated {
            repeated::note();
        } else if total == 0 && !unchanged.is_empty() {
            output::print_message(&format!("nothing changed: {unchanged}"));
        }
        if self.format == Format::Json {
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
                format!(
                    "{what} {total} of {count} partitions; nothing was left to do in the others"
                )
            }
            true => format!("{what} {total} of {count} partitions"),
            false => format!("{what}: {}{total}", if estimated { "about " } else { "" }),
        })
    }
}

fn control_request(group: String, action: Action, reason: String) -> proto::ControlGroupRequest {
    proto::ControlGroupRequest {
        group,
        action: Some(action),
        reason,
        ..Default::default()
    }
}

/// Warns that a command on a hunt reaches none of its players, if the group's keys are players.
async fn warn_of_player_keys(client: &Client, group: &str, verb: &str, remedy: &str) {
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

fn warn_of_future(position: &PositionArguments) {
    let time = position
        .to_time
        .and_then(|time| SystemTime::try_from(time).ok());
    if time.is_some_and(|time| time > SystemTime::now()) {
        output::warn(&["that time is in the future, so the group starts at the end of the log, and delivers from now on".to_owned()]);
    }
}

/// Warns of a filter's hunts that do not exist. A group can be made before its hunts.
async fn warn_of_unknown_hunts(client: &Client, hunts: &[String]) {
    for hunt in hunts.iter().filter(|hunt| !hunt.ends_with('*')) {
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
