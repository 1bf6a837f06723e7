//! Commands that show and change the members of the cluster.

use std::cell::Cell;
use std::time::Duration;

use huntlog_backup::name_partitions;
use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{CallError, Client};
use serde_json::{Value, json};

use super::args::{MemberCommand, NewNode};
use super::placement::{LOOK_INTERVAL, follow_moves, has_running_move};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::progress;
use crate::repeated::response_of;

/// Refusals that `--force` overrides.
const FORCEABLE: [ErrorReason; 2] = [ErrorReason::QuorumAtRisk, ErrorReason::NodeSilent];

/// Runs a command. `wait_timeout` limits the wait for replicas to move.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: MemberCommand,
    wait_timeout: Option<Duration>,
) -> Result<(), Failure> {
    let done = |id, already, words: [&str; 2]| print_done(format, id, already, words);
    match command {
        MemberCommand::List => list(client, format).await,
        MemberCommand::Add { node, force } => {
            let id = node.id;
            let response = add(client, node, None, force).await?;
            let is = match is_placed(client).await {
                true => "is a member; replicas move to it by themselves",
                false => "is a learner",
            };
            done(id, response.already_done, [is, "was a member already"])
        }
        MemberCommand::Promote { id, force } => {
            let response = promote(client, id, force).await?;
            if is_placed(client).await {
                let is = "is a member; placement chooses the voters, so nothing changed";
                return done(id, true, [is, is]);
            }
            let (is, was) = ("is a voter", "was a voter already");
            done(id, response.already_done, [is, was])
        }
        MemberCommand::Remove {
            id, cancel: true, ..
        } => {
            let response = response_of(client.cancel_removal(id).await?, |it| &mut it.already_done);
            let (is, was) = ("stays; its removal is cancelled", "was not leaving");
            done(id, response.already_done, [is, was])
        }
        MemberCommand::Remove { id, force, .. } => {
            let already = remove(client, id, force, wait_timeout).await?;
            remind_of_initial_members(id);
            let (is, was) = ("is removed", "had been removed already");
            done(id, already, [is, was])
        }
        MemberCommand::Replace { old, node, force } => {
            let new = node.id;
            let added = add(client, node, Some(old), force).await?;
            let after_adding = |failure: Failure| failure.after(&format!("node {new} is added"));
            promote(client, new, false).await.map_err(after_adding)?;
            // With placement the addition begins the removal, which may be over by now.
            let removed = remove(client, old, false, wait_timeout).await;
            let already = removed.map_err(after_adding)? && added.already_done;
            if is_placed(client).await {
                follow_moves(client, wait_timeout, |it| !has_running_move(it)).await?;
            }
            remind_of_initial_members(old);
            let is = format!("has taken the place of node {old}");
            let was = format!("had taken the place of node {old} already");
            done(new, already, [&is, &was])
        }
    }
}

fn remind_of_initial_members(removed: u64) {
    output::print_message(&format!(
        "if a node's cluster.initial_members has node {removed}, list the present members there; a restored cluster waits for every listed node"
    ));
}

/// Whether placement is on. Without a response it counts as off.
async fn is_placed(client: &Client) -> bool {
    let status = client.status().await;
    status.is_ok_and(|it| it.placement_replicas > 0)
}

/// Prints the result of a change. `words` has two texts: one for a change made now, and one
/// for a change that had already been made.
fn print_done(format: Format, id: u64, already: bool, words: [&str; 2]) -> Result<(), Failure> {
    match format {
        Format::Json => output::json(&json!({"node_id": id, "already_done": already})),
        Format::Table => output::line(&format!("node {id} {}", words[usize::from(already)])),
    }
}

async fn add(
    client: &Client,
    node: NewNode,
    replaces: Option<u64>,
    force: bool,
) -> Result<proto::AddMemberResponse, Failure> {
    let address = proto::NodeAddress {
        node_id: node.id,
        peer_address: node.peer_address,
        client_address: node.client_address,
    };
    let old = replaces.unwrap_or(0);
    let call = |force| client.replace_member(old, address.clone(), force);
    let response = response_of(forceable(force, call).await?, |it| &mut it.already_done);
    output::warn(&response.warnings);
    Ok(response)
}

/// Promotes a learner, showing on a terminal how far it has caught up.
async fn promote(
    client: &Client,
    id: u64,
    force: bool,
) -> Result<proto::PromoteMemberResponse, Failure> {
    let watched = async {
        let bar = progress::bar(0, "catching up");
        loop {
            if let Ok(list) = client.members().await {
                let learner = list.members.iter().find(|member| member.node_id == id);
                bar.set_length(list.last_log_index);
                bar.set_position(learner.and_then(|m| m.matched_log_index).unwrap_or(0));
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    let promoted = forceable(force, |force| client.promote_member(id, force));
    tokio::select! {
        written = promoted => Ok(response_of(written?, |it| &mut it.already_done)),
        () = watched => unreachable!("it goes on for as long as it is polled"),
    }
}

/// Removes a member, and returns whether it had been removed already. With placement the cluster
/// finishes a removal by itself, so the moves are watched instead of repeating the audited call.
async fn remove(
    client: &Client,
    id: u64,
    force: bool,
    wait_timeout: Option<Duration>,
) -> Result<bool, Failure> {
    let was_member = Cell::new(false);
    let leaving = async {
        if !is_placed(client).await {
            return std::future::pending().await;
        }
        loop {
            let nodes = client.placement().await.unwrap_or_default().nodes;
            match nodes.iter().find(|node| node.node_id == id) {
                Some(node) if node.leaving => return,
                Some(_) => was_member.set(true),
                None => {}
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    let call = || forceable(force, |force| client.remove_member(id, force));
    tokio::select! {
        written = call() => {
            let response = response_of(written?, |it| &mut it.already_done);
            return Ok(response.already_done && !was_member.get());
        }
        () = leaving => {}
    }
    output::print_message(&format!(
        "node {id} is leaving, and its replicas move first; interrupting this command does not stop the removal, but `huntctl member remove {id} --cancel` does"
    ));
    let is_over = |it: &proto::GetPlacementResponse| {
        // A node without a leader of partition 0 may not have heard of the removal.
        let is_current = it.partitions.first().is_some_and(|it| it.leader_id != 0);
        let node = it.nodes.iter().find(|node| node.node_id == id);
        node.is_none_or(|node| !node.leaving && is_current)
    };
    let placement = follow_moves(client, wait_timeout, is_over).await?;
    if placement.nodes.iter().any(|node| node.node_id == id) {
        return Err(Failure::Refused(format!(
            "node {id} stays: its removal was cancelled with `huntctl member remove {id} --cancel`"
        )));
    }
    let confirmed = call().await;
    confirmed.map_err(|failure| failure.after(&format!("node {id} has left")))?;
    Ok(false)
}

/// Makes a change. With `force`, a change that is refused as risky is made anyway, after
/// the risk has been printed.
async fn forceable<T, F>(force: bool, change: impl Fn(bool) -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, CallError>>,
{
    match change(false).await {
        Err(CallError::Refused(refusal))
            if force && FORCEABLE.iter().any(|reason| refusal.reason == *reason) =>
        {
            output::print_message(&format!("--force overrides this check: {refusal}"));
            Ok(change(true).await?)
        }
        response => Ok(response?),
    }
}

async fn list(client: &Client, format: Format) -> Result<(), Failure> {
    let list = match client.is_stale() {
        true => {
            let own = client
                .status()
                .await?
                .partitions
                .into_iter()
                .next()
                .unwrap_or_default();
            proto::ListMembersResponse {
                leader_id: own.leader_id,
                members: own.members,
                last_log_index: own.last_log_index,
                ..Default::default()
            }
        }
        false => client.members().await?,
    };
    let placement = match is_placed(client).await {
        true => client.placement().await?,
        false => proto::GetPlacementResponse::default(),
    };
    let leaving = placement.nodes.iter().filter(|node| node.leaving);
    let leaving = Vec::from_iter(leaving.map(|node| node.node_id));
    if format == Format::Json {
        let behind = list.behind.iter();
        let behind = behind.map(|it| json!({"node_id": it.node_id, "partitions": it.partitions}));
        return output::json(&json!({
            "behind": behind.collect::<Vec<_>>(),
            "placement_replicas": placement.replicas,
            "leaving_node_ids": leaving,
            "leader_id": list.leader_id,
            "last_log_index": list.last_log_index,
            "change_in_progress": list.change_in_progress,
            "retired_node_ids": list.retired_node_ids,
            "members": list.members.iter().map(member_json).collect::<Vec<_>>(),
        }));
    }
    let columns = [
        "NODE#",
        "ROLE",
        "DRAINED",
        "PEER ADDRESS",
        "CLIENT ADDRESS",
        "LAG#",
        "LAST CONTACT#",
        "UUID",
    ];
    output::table(&columns, list.members.iter().map(|m| row(&list, m)))?;
    if placement.replicas > 0 {
        output::line(
            "the roles are those in partition 0; `huntctl placement show` has all replicas",
        )?;
    }
    for id in leaving {
        output::line(&format!(
            "node {id} is leaving, once its replicas have moved"
        ))?;
    }
    if list.change_in_progress {
        output::line("a change is in progress")?;
    }
    for behind in &list.behind {
        let (id, partitions) = (behind.node_id, name_partitions(&behind.partitions));
        output::line(&format!(
            "the change of node {id} is not yet applied in {partitions}"
        ))?;
    }
    if !list.retired_node_ids.is_empty() {
        let ids: Vec<String> = list.retired_node_ids.iter().map(u64::to_string).collect();
        output::line(&format!("ids of removed nodes: {}", ids.join(", ")))?;
    }
    Ok(())
}

fn role(list: &proto::ListMembersResponse, member: &proto::Member) -> &'static str {
    match member.voter {
        true if member.node_id == list.leader_id => "leader",
        true => "voter",
        false => "learner",
    }
}

fn contact_ms(member: &proto::Member) -> Option<u128> {
    let since = Duration::try_from(member.since_contact?).ok()?;
    Some(since.as_millis())
}

fn row(list: &proto::ListMembersResponse, member: &proto::Member) -> Vec<String> {
    let leads = member.node_id == list.leader_id;
    let lag = member
        .matched_log_index
        .map(|matched| list.last_log_index.saturating_sub(matched));
    let text = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    vec![
        member.node_id.to_string(),
        role(list, member).to_owned(),
        output::yes_or_no(member.draining),
        member.peer_address.clone(),
        member.client_address.clone(),
        text(lag.filter(|_| !leads).map(|lag| lag.to_string())),
        text(
            contact_ms(member)
                .filter(|_| !leads)
                .map(|ms| format!("{ms} ms")),
        ),
        member.node_uuid.clone(),
    ]
}

pub(crate) fn member_json(member: &proto::Member) -> Value {
    json!({
        "node_id": member.node_id,
        "node_uuid": member.node_uuid,
        "client_address": member.client_address,
        "peer_address": member.peer_address,
        "voter": member.voter,
        "draining": member.draining,
        "matched_log_index": member.matched_log_index,
        "since_contact_ms": contact_ms(member).map(|ms| u64::try_from(ms).unwrap_or(u64::MAX)),
    })
}
