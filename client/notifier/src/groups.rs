//! The durable group of each endpoint.

use std::collections::BTreeMap;

use huntlog_client::proto::log_position::Position;
use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{CallError, Client, Written};
use ring::digest::{SHA256, digest};

use crate::config::{Config, Endpoint, Identity};
use crate::failure::Failure;
use crate::output::{print, print_message};

/// Returns the name of the endpoint's group. A group's filter and ordering cannot change, and a
/// worker may not read them. So the name has a hash of both, and a worker never gets the events of
/// another filter than the one in its file.
pub(crate) fn name(endpoint: &Endpoint) -> String {
    let (filter, ordering) = (&endpoint.filter, i32::from(endpoint.ordering));
    let mut content =
        serde_json::json!([filter.hunts, filter.types, filter.effects, ordering]).to_string();
    // Without custom types, the name is that of the endpoint's stored group.
    filter
        .custom_types
        .iter()
        .for_each(|name| content.extend(["\n", name]));
    let hash = digest(&SHA256, content.as_bytes());
    format!(
        "notify-{}-{}",
        endpoint.name,
        hex::encode(&hash.as_ref()[..3])
    )
}

fn endpoint_of(group: &str) -> Option<&str> {
    let (name, hash) = group.strip_prefix("notify-")?.rsplit_once('-')?;
    hex::decode(hash)
        .is_ok_and(|it| it.len() == 3)
        .then_some(name)
}

pub(crate) fn is_refused_as<T>(result: &Result<T, CallError>, reason: ErrorReason) -> bool {
    matches!(result, Err(CallError::Refused(refusal)) if refusal.reason == reason)
}

pub(crate) async fn init(
    config: &Config,
    operator: &Identity,
    beginning: bool,
) -> Result<(), Failure> {
    let mut faults = Vec::new();
    let cluster = match operator.is_given() {
        true => (config.cluster).with_identity(operator, |_, why| faults.push(why.to_owned())),
        false => config.cluster.clone(),
    };
    if !faults.is_empty() {
        return Err(Failure::Usage(faults.join("\n")));
    }
    let client = &cluster.connect()?;
    let existing = client.list_groups(Default::default()).await?.groups;
    for endpoint in &config.endpoints {
        let (name, group) = (&endpoint.name, name(endpoint));
        let is_earlier = |other: &&String| **other != group && endpoint_of(other) == Some(name);
        let earlier = Vec::from_iter(existing.iter().filter(is_earlier));
        if earlier.len() > 1 && !existing.contains(&group) {
            return Err(Failure::Refused(format!(
                "{name} has several earlier groups, {earlier:?}; delete all but the one to continue"
            )));
        }
        let Written {
            response: is_created,
            was_repeated,
        } = create(client, endpoint, earlier.first().copied(), beginning).await?;
        let done = match is_created {
            false if was_repeated => "exists; a repeated request may have created it",
            false => "exists, and keeps its position",
            true if !earlier.is_empty() => "is created, and continues where the earlier one stands",
            true if beginning => "is created, and starts at the beginning of the log",
            true => "is created, and starts with the next event",
        };
        print(&format!("endpoint {name}: the group {group} {done}"))?;
        // Only the operator knows which of the groups has been in use.
        if !is_created && !earlier.is_empty() {
            print_message(&format!(
                "warning: if {name} returns to this filter, it repeats the events since it left \
                 it; to avoid that, run `huntctl group delete {group}`, and then init again"
            ));
        }
        for group in earlier {
            print_message(&format!(
                "{group} has an earlier filter of {name}; once every instance has reloaded and \
                 its parked events are dealt with, run: huntctl group delete {group}"
            ));
        }
        warn_of_unknown_hunts(client, &endpoint.filter.hunts).await;
    }
    Ok(())
}

/// Creates the group in each partition that lacks it, and returns whether there was one. It starts
/// where the `earlier` group stands, so that a change of the filter loses nothing.
async fn create(
    client: &Client,
    endpoint: &Endpoint,
    earlier: Option<&String>,
    beginning: bool,
) -> Result<Written<bool>, Failure> {
    let mut settled = BTreeMap::new();
    if let Some(group) = earlier {
        let request = proto::GetGroupRequest {
            group: group.clone(),
            ..Default::default()
        };
        let found = client.get_group(request).await?;
        if let Some(why) = found.unread_partitions.values().next() {
            return Err(Failure::Unavailable(format!("reading {group}: {why}")));
        }
        for state in found.partitions {
            let partition = state.as_of.unwrap_or_default().partition;
            settled.insert(partition, state.settled_offset);
        }
    }
    let (mut is_created, mut was_repeated) = (false, false);
    for partition in 0.. {
        // A pool that is added after partition 0 has the group copies it from there.
        if partition == client.layout().await?.total() {
            break;
        }
        // The earlier group has settled nothing in a pool that it does not cover yet.
        let is_new = earlier.is_some() && partition >= client.partitions().await?;
        let start = settled.get(&partition).copied().or(is_new.then_some(0));
        let position = start.map(Position::Offset);
        let request = proto::CreateGroupRequest {
            group: name(endpoint),
            policy: Some(proto::GroupPolicy {
                filter: Some(endpoint.filter.clone()),
                ordering: endpoint.ordering.into(),
                // Only the notifier parks, so that its own crashes park nothing.
                max_deliveries: Some(0),
                max_in_flight: huntlog_client::limits::WORKER_CREDIT,
                ..Default::default()
            }),
            start: Some(proto::LogPosition {
                position: position.or(beginning.then_some(Position::Beginning(()))),
            }),
            partitions: vec![partition],
        };
        let created = client.create_group(request).await;
        // An operator may have changed the group's lease.
        if !is_refused_as(&created, ErrorReason::GroupExists) {
            let created = created?;
            let changes = created.response.partitions;
            was_repeated |= created.was_repeated;
            is_created |= changes.iter().any(|change| change.changed > 0);
            if changes.iter().any(|change| change.estimated) {
                print_message(&format!(
                    "warning: a node that was not reached may have older events of partition \
                     {partition}, which a new group skips"
                ));
            }
        }
    }
    Ok(Written {
        response: is_created,
        was_repeated,
    })
}

async fn warn_of_unknown_hunts(client: &Client, hunts: &[String]) {
    for hunt in hunts.iter().filter(|hunt| !hunt.ends_with('*')) {
        let request = proto::GetScoreboardRequest {
            hunt: hunt.clone(),
            page_size: 1,
            ..Default::default()
        };
        if is_refused_as(&client.scoreboard(request).await, ErrorReason::NotFound) {
            print_message(&format!("warning: there is no hunt {hunt:?} yet"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::endpoint;

    /// Another name would leave the groups of existing installations behind.
    #[tokio::test]
    async fn the_group_name_depends_only_on_filter_and_ordering() {
        let of = |more| name(&endpoint(more));
        assert_eq!(of("retries = 3"), "notify-a-82b41d");
        assert_eq!(of("hunts = ['x', 'y']"), of("hunts = ['y', 'x', 'y']"));
        for other in [
            "hunts = ['x']",
            "kinds = ['custom']",
            "custom_types = ['purchase']",
            "effects = ['hunt_won']",
            "ordering = 'player'",
        ] {
            assert_ne!(of(other), of(""));
            assert_eq!(endpoint_of(&of(other)), Some("a"));
        }
    }
}
