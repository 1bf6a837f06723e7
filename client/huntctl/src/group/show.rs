//! The commands that show groups, their keys and their parked events.

use std::time::Duration;

use huntlog_client::{CallError, Client, Warning, proto};
use huntlog_conditions::thresholds::GROUP_LAG_SECONDS;
use huntlog_json::{as_of, short_name};
use huntlog_util::time::format_time_if;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::lookup;
use crate::output::{self, Format};

const PAGE: u32 = 1_000;

/// Each column's heading, and its key in JSON.
const FIGURES: [(&str, &str); 9] = [
    ("LAG#", "lag_events"),
    ("OLDEST S#", "lag_seconds"),
    ("WORKERS#", "workers"),
    ("RETRYING#", "retrying_keys"),
    ("HELD#", "held_keys"),
    ("PARKED#", "parked_events"),
    ("REJECTED#", "rejected_effects"),
    ("LOST#", "lost"),
    ("STATE", "warnings"),
];

pub(crate) async fn fetch(
    client: &Client,
    group: &str,
) -> Result<proto::GetGroupResponse, CallError> {
    let request = proto::GetGroupRequest {
        group: group.to_owned(),
        ..Default::default()
    };
    client.get_group(request).await
}

/// Says what retention has deleted under `group` in one partition.
pub(super) fn describe_loss(group: &str, partition: u32, loss: proto::GroupLoss) -> String {
    let lost = Warning::Lost(loss);
    format!(
        "partition {partition}: {lost}; to accept that, run `huntctl group acknowledge-loss {group}`"
    )
}

pub(crate) fn partition_of(state: &proto::GroupPartition) -> u32 {
    state.as_of.unwrap_or_default().partition
}

pub(crate) fn losses(name: &str, group: &proto::GetGroupResponse) -> Vec<String> {
    let describe = |state| Some(describe_loss(name, partition_of(state), state.loss?));
    group.partitions.iter().filter_map(describe).collect()
}

/// Returns the partitions that may have the group, and warns of its loss and of the others.
async fn partitions_with(client: &Client, name: &str) -> Result<Vec<u32>, Failure> {
    let group = fetch(client, name).await?;
    output::warn(&[losses(name, &group), differences(&group)].concat());
    let all = 0..client.layout().await?.total();
    Ok(all
        .filter(|it| !group.missing_partitions.contains(it))
        .collect())
}

fn seconds(duration: Option<prost_types::Duration>) -> f64 {
    duration.map_or(0.0, |it| {
        (it.seconds as f64 * 1e3 + f64::from(it.nanos / 1_000_000)) / 1e3
    })
}

/// Returns the reason for a pause. A restore puts each partition's own cut into the reason, so the
/// cuts of several partitions are shown as in a cursor.
fn pause_reason(states: &[proto::GroupPartition]) -> Option<String> {
    const BEFORE_CUT: &str = "; offsets from ";
    let first = states.iter().find_map(|state| state.paused.as_deref())?;
    if states.len() == 1 {
        return Some(first.to_owned());
    }
    // A group that stays paused through several restores has a cut for each.
    let mut pieces = first.split(BEFORE_CUT);
    let mut reason = pieces.next()?.to_owned();
    for (number, piece) in (1..).zip(pieces) {
        let cuts = states.iter().filter_map(|state| {
            let piece = state.paused.as_ref()?.split(BEFORE_CUT).nth(number)?;
            let (offset, _) = piece.split_once(' ')?;
            Some(format!("{}:{offset}", partition_of(state)))
        });
        let rest = piece.trim_start_matches(|it: char| it.is_ascii_digit());
        reason += &format!("{BEFORE_CUT}{}{rest}", Vec::from_iter(cuts).join(","));
    }
    Some(reason)
}

/// Returns the figures of a whole group. They leave out the partitions that were not read.
pub(crate) fn figures(group: &proto::GetGroupResponse) -> Value {
    figures_of(&group.partitions, !group.unread_partitions.is_empty())
}

fn figures_of(states: &[proto::GroupPartition], is_partial: bool) -> Value {
    let lags = || states.iter().filter_map(|state| state.lag);
    let sum = |count: fn(&proto::GroupPartition) -> u32| {
        states.iter().map(count).map(u64::from).sum::<u64>()
    };
    let workers = states
        .iter()
        .flat_map(|state| &state.workers)
        .map(|it| &it.worker);
    let any = |test: fn(&proto::GroupPartition) -> bool| states.iter().any(test);
    let paused = pause_reason(states).map(|it| format!("paused {it}").trim_end().to_owned());
    let marks = [
        paused.as_deref(),
        any(|it| it.stalled).then_some("stalled"),
        any(|it| it.loss.is_some()).then_some("gap"),
        lags().any(|lag| lag.estimated).then_some("lag estimated"),
    ];
    let lag_seconds = lags().map(|lag| seconds(lag.age)).fold(0.0, f64::max);
    // Scripts compare `state` with its released values, so only `warnings` has these.
    let troubles = [
        is_partial.then_some("lag unknown"),
        any(|it| it.workers.is_empty()).then_some("no worker"),
        any(|it| it.retrying_keys > 0).then_some("retrying"),
        any(|it| it.held_keys > 0).then_some("held keys"),
        any(|it| it.parked_events > 0).then_some("parked events"),
        (lag_seconds > GROUP_LAG_SECONDS).then_some("lagging"),
    ];
    json!({
        "lag_events": lags().map(|lag| lag.events).sum::<u64>(),
        "lag_seconds": lag_seconds,
        "workers": workers.collect::<std::collections::BTreeSet<_>>().len(),
        "retrying_keys": sum(|it| it.retrying_keys),
        "held_keys": sum(|it| it.held_keys),
        "parked_events": sum(|it| it.parked_events),
        "rejected_effects": states.iter().map(|it| it.rejected_effects).sum::<u64>(),
        "lost": states.iter().filter_map(|it| it.loss).map(|it| it.offsets + u64::from(it.parked_events)).sum::<u64>(),
        "state": marks.into_iter().flatten().collect::<Value>(),
        "warnings": marks.into_iter().chain(troubles).flatten().collect::<Value>(),
    })
}

fn policy_json(policy: &proto::GroupPolicy) -> Value {
    let filter = policy.filter.clone().unwrap_or_default();
    json!({
        "hunts": filter.hunts,
        "players": filter.players,
        "types": filter.types().map(|it| short_name(it.as_str_name(), "EVENT_TYPE_")).collect::<Value>(),
        "effects": filter.effects().map(|it| short_name(it.as_str_name(), "EFFECT_TYPE_")).collect::<Value>(),
        "custom_types": filter.custom_types,
        "ordering": short_name(policy.ordering().as_str_name(), "KEY_ORDERING_"),
        "lease_seconds": seconds(policy.lease),
        "max_deliveries": policy.max_deliveries,
        "backoff_seconds": seconds(policy.backoff_initial),
        "backoff_max_seconds": seconds(policy.backoff_max),
        "backoff_factor_percent": policy.backoff_factor_percent,
        "jitter_percent": policy.backoff_jitter_percent,
        "on_exhausted": short_name(policy.on_exhausted().as_str_name(), "ON_EXHAUSTED_"),
        "on_rejected": short_name(policy.on_rejected().as_str_name(), "ON_REJECTED_"),
        "max_in_flight": policy.max_in_flight,
        "key_batch": policy.key_batch,
    })
}

fn partition_json(state: &proto::GroupPartition) -> Value {
    let mut row = figures_of(std::slice::from_ref(state), false);
    row["partition"] = state.as_of.map(|it| it.partition).into();
    row["as_of"] = as_of(state.as_of.as_ref());
    row["settled_offset"] = state.settled_offset.into();
    row["shares"] = state
        .workers
        .iter()
        .map(|it| (it.worker.clone(), it.shares))
        .collect();
    row["gap"] = state
        .gap
        .map(|gap| json!({"from_offset": gap.from_offset, "to_offset": gap.to_offset}))
        .into();
    row
}

/// Returns what is wrong with a group's partitions, each with its remedy.
pub(crate) fn differences(group: &proto::GetGroupResponse) -> Vec<String> {
    let mut found = Vec::from_iter(
        group
            .unread_partitions
            .iter()
            .map(|(id, why)| format!("partition {id} was not read: {why}")),
    );
    found.sort();
    for (partitions, what) in [
        (
            &group.missing_partitions,
            "lack the group: repeat `group create` or `group delete`",
        ),
        (
            &group.differing_partitions,
            "differ from the first: repeat `group update`, `pause` or `resume`",
        ),
    ] {
        found.extend((!partitions.is_empty()).then(|| format!("partitions {partitions:?} {what}")));
    }
    found
}

pub(super) async fn get(client: &Client, format: Format, name: &str) -> Result<(), Failure> {
    let group = fetch(client, name).await?;
    let policy = policy_json(&group.policy.clone().unwrap_or_default());
    let rows: Vec<_> = group.partitions.iter().map(partition_json).collect();
    if format == Format::Json {
        let mut whole = figures(&group);
        (whole["group"], whole["policy"], whole["partitions"]) = (name.into(), policy, rows.into());
        whole["missing_partitions"] = json!(group.missing_partitions);
        whole["differing_partitions"] = json!(group.differing_partitions);
        output::json(&whole)?;
    } else {
        let settings = policy
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(_, value)| **value != json!([]));
        let settings =
            settings.map(|(key, value)| format!("{key}={}", value.to_string().replace('"', "")));
        output::line(&format!("{name}: {}", Vec::from_iter(settings).join(" ")))?;
        output::table_of_json(
            &[
                &[
                    ("PARTITION#", "partition"),
                    ("SETTLED TO#", "settled_offset"),
                ],
                &FIGURES[..],
            ]
            .concat(),
            &rows,
        )?;
        for state in &group.partitions {
            let Some(gap) = state.gap else { continue };
            let (partition, from, last) = (partition_of(state), gap.from_offset, gap.to_offset - 1);
            output::line(&format!(
                "partition {partition}: retention deleted offsets {from} to {last} before they were settled"
            ))?;
        }
        let workers = group.partitions.iter().flat_map(|state| &state.workers);
        let names = std::collections::BTreeSet::from_iter(workers.map(|it| it.worker.as_str()));
        if !names.is_empty() {
            output::line(&format!("workers: {}", Vec::from_iter(names).join(", ")))?;
        }
    }
    output::warn(&losses(name, &group));
    match differences(&group) {
        found if found.is_empty() => Ok(()),
        found => Err(Failure::Refused(found.join("\n"))),
    }
}

pub(super) async fn list(client: &Client, format: Format) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for name in client.list_groups(Default::default()).await?.groups {
        let group = fetch(client, &name).await?;
        let warnings = [losses(&name, &group), differences(&group)].concat();
        output::warn(&Vec::from_iter(
            warnings.iter().map(|it| format!("{name}: {it}")),
        ));
        let mut row = figures(&group);
        if format == Format::Table && !group.unread_partitions.is_empty() {
            (row["lag_events"], row["lag_seconds"]) = (Value::Null, Value::Null);
        }
        row["group"] = name.into();
        rows.push(row);
    }
    output::rows(
        format,
        &[&[("GROUP", "group")], &FIGURES[..]].concat(),
        rows,
    )
}

pub(super) async fn watch(
    client: &Client,
    format: Format,
    name: &str,
    interval: Duration,
    until_done: bool,
) -> Result<(), Failure> {
    let mut pace = tokio::time::interval(interval);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut told = Vec::new();
    loop {
        pace.tick().await;
        let group = fetch(client, name).await?;
        let (row, differences) = (figures(&group), differences(&group));
        // Scripts read these lines, so they keep the released `state`.
        let keys = FIGURES.map(|(_, key)| if key == "warnings" { "state" } else { key });
        match format {
            Format::Json => output::json_line(&row)?,
            Format::Table => output::line(&keys.map(|it| format!("{it}={}", row[it])).join(" "))?,
        }
        output::warn(&differences);
        let lost = losses(name, &group);
        if lost != told {
            output::warn(&lost);
            told = lost;
        }
        if until_done
            && row["lag_events"] == 0
            && differences.is_empty()
            && !is_replaying(client, name, &group).await?
        {
            return match told.is_empty() {
                true => Ok(()),
                false => Err(Failure::Refused(
                    "nothing is left to deliver, but events were lost".to_owned(),
                )),
            };
        }
    }
}

/// Whether a parked event waits for its replay. The lag does not count those.
async fn is_replaying(
    client: &Client,
    name: &str,
    group: &proto::GetGroupResponse,
) -> Result<bool, Failure> {
    for state in group.partitions.iter().filter(|it| it.parked_events > 0) {
        let parked = parked_of(client, name, partition_of(state)).await?;
        if parked.iter().any(|event| event["replaying"] == true) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn keys_of(
    client: &Client,
    group: &str,
    partition: u32,
    all: bool,
) -> Result<Vec<proto::KeyStatus>, Failure> {
    let (mut keys, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = proto::ListKeysRequest {
            group: group.to_owned(),
            partition,
            page_size: PAGE,
            page_token,
            all,
            consistency: None,
        };
        let page = client.list_keys(request).await?;
        keys.extend(page.keys);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(keys);
        }
    }
}

pub(super) async fn keys(
    client: &Client,
    format: Format,
    group: &str,
    all: bool,
) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for partition in partitions_with(client, group).await? {
        rows.extend(keys_of(client, group, partition, all).await?.into_iter().map(|status| {
            let key = status.key.unwrap_or_default();
            json!({
                "partition": partition, "hunt": key.hunt, "player": key.player, "offset": status.next_offset,
                "attempts": status.attempts, "retry_at": format_time_if(status.retry_at.as_ref()),
                "held": status.held, "reason": status.reason,
            })
        }));
    }
    rows.sort_by_cached_key(|row| (row["hunt"].to_string(), row["player"].to_string()));
    let columns = [
        ("HUNT", "hunt"),
        ("PLAYER", "player"),
        ("OFFSET#", "offset"),
        ("ATTEMPTS#", "attempts"),
        ("RETRY AT", "retry_at"),
        ("HELD", "held"),
        ("REASON", "reason"),
    ];
    output::rows(format, &columns, rows)
}

/// Returns the offset of the event at which `key` fails. If there is none, returns an offset that
/// is settled, so that a skip changes nothing and the node still checks the key.
pub(super) async fn failed_offset(
    client: &Client,
    group: &str,
    key: &proto::GroupKey,
) -> Result<u64, Failure> {
    let partition = client.locate(&key.hunt).await?;
    let keys = keys_of(client, group, partition, false).await?;
    let failed = keys.iter().find(|status| {
        status.key.as_ref() == Some(key) && (status.attempts > 0 || status.retry_at.is_some())
    });
    let none = || {
        Failure::Usage("no event of this key has failed; to skip others, give --through".to_owned())
    };
    if let Some(status) = failed {
        return Ok(status.next_offset);
    }
    let mut states = fetch(client, group).await?.partitions.into_iter();
    let state = states.find(|it| it.as_of.is_some_and(|it| it.partition == partition));
    let settled = state.and_then(|it| it.settled_offset.checked_sub(1));
    settled.ok_or_else(none)
}

async fn parked_of(client: &Client, group: &str, partition: u32) -> Result<Vec<Value>, Failure> {
    let (mut rows, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = proto::ListParkedRequest {
            group: group.to_owned(),
            partition,
            page_size: PAGE,
            page_token,
            consistency: None,
        };
        let page = client.list_parked(request).await?;
        rows.extend(page.events.into_iter().map(|parked| {
            let key = parked.key.unwrap_or_default();
            json!({
                "partition": partition, "offset": parked.offset, "hunt": key.hunt, "player": key.player,
                "attempts": parked.attempts, "parked_at": format_time_if(parked.parked_at.as_ref()),
                "replaying": parked.replaying, "lost": parked.lost, "reason": parked.reason,
            })
        }));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(rows);
        }
    }
}

pub(super) async fn parked(client: &Client, format: Format, group: &str) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for partition in partitions_with(client, group).await? {
        rows.extend(parked_of(client, group, partition).await?);
    }
    let columns = [
        ("PARTITION#", "partition"),
        ("OFFSET#", "offset"),
        ("HUNT", "hunt"),
        ("PLAYER", "player"),
        ("ATTEMPTS#", "attempts"),
        ("PARKED AT", "parked_at"),
        ("REPLAYING", "replaying"),
        ("LOST", "lost"),
        ("REASON", "reason"),
    ];
    output::rows(format, &columns, rows)
}

pub(super) async fn parked_event(
    client: &Client,
    group: &str,
    chosen: Option<u32>,
    offset: u64,
) -> Result<(), Failure> {
    let mut found = Vec::new();
    let all = partitions_with(client, group).await?;
    for partition in chosen.map_or(all, |it| vec![it]) {
        let parked = parked_of(client, group, partition).await?.into_iter();
        found.extend(
            parked
                .filter(|it| it["offset"] == offset)
                .map(|it| (partition, it)),
        );
    }
    let Some((partition, mut parked)) = found.pop() else {
        return Err(Failure::Refused(format!(
            "nothing is parked at offset {offset}"
        )));
    };
    if !found.is_empty() {
        return Err(Failure::Usage(format!(
            "several partitions have an event parked at offset {offset}; give --partition"
        )));
    }
    if parked["lost"] == true {
        parked["event"] = Value::Null;
        return output::json(&parked);
    }
    let event = lookup::first_event(&client.at(partition), offset, None).await?;
    let event = event.filter(|event| event.offset == offset);
    parked["event"] = event.as_ref().map(huntlog_json::committed).into();
    output::json(&parked)
}
