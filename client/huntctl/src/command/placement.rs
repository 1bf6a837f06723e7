//! Commands that set and show which nodes hold each partition.

use std::collections::BTreeSet;
use std::time::Duration;

use huntlog_client::Client;
use huntlog_client::proto::{
    GetPlacementResponse as Placement, NodePlacement, PartitionPlacement, PlacementState,
};
use huntlog_json::short_name;
use huntlog_util::time::parse_duration;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::pool::{pool_json, pool_of};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::progress;
use crate::repeated::response_of;

/// The interval between two looks at the moves.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// The time for which `--wait` must see a blocked placement. The planner decides once a second, and
/// first has to hear from a new node.
const IDLE_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum PlacementCommand {
    /// Keep each partition on some of the nodes instead of on all. The cluster then moves and
    /// rebuilds replicas by itself. Placement cannot be turned off again. Safe to repeat.
    #[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
    Set {
        /// The number of replicas of each partition: 1, 3 or 5 [default: unchanged].
        #[arg(long, group = "settings", value_parser = clap::value_parser!(u32).range(1..))]
        replicas: Option<u32>,
        /// Rebuild a replica on another node once it has stalled, or its node has been silent, for
        /// this long: from 5s to 30 days, or `off` [default: unchanged, at first 10m].
        #[arg(long, group = "settings", value_parser = parse_delay, value_name = "DURATION")]
        heal_after: Option<Duration>,
    },
    /// Show the nodes and replicas of each partition, the moves in progress, and what blocks them.
    Show {
        /// First wait until no move is in progress or due, for at most --timeout if that is given.
        /// Exits with 3 if a needed move cannot begin.
        #[arg(long)]
        wait: bool,
    },
}

/// Parses the healing delay. As on the wire, 0 turns healing off.
fn parse_delay(text: &str) -> Result<Duration, String> {
    match text {
        "off" => Ok(Duration::ZERO),
        _ => parse_duration(text).map_err(|error| format!("{error}; or give `off`")),
    }
}

/// Runs a command. `wait_timeout` limits the wait for moves.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: PlacementCommand,
    wait_timeout: Option<Duration>,
) -> Result<(), Failure> {
    match command {
        PlacementCommand::Set {
            replicas,
            heal_after,
        } => {
            let written = client
                .set_placement(replicas.unwrap_or(0), heal_after)
                .await?;
            let response = response_of(written, |it| &mut it.already_done);
            output::warn(&response.warnings);
            let settings = describe_settings(response.replicas, response.heal_after);
            match format {
                Format::Json => output::json(&json!({
                    "replicas": response.replicas,
                    "heal_after_seconds": seconds(response.heal_after),
                    "already_done": response.already_done,
                    "warnings": response.warnings,
                })),
                Format::Table if response.already_done => {
                    output::line(&format!("{settings}; nothing changed"))
                }
                Format::Table => output::line(&settings),
            }
        }
        PlacementCommand::Show { wait: false } => show(format, &client.placement().await?),
        PlacementCommand::Show { wait: true } => wait_and_show(client, format, wait_timeout).await,
    }
}

async fn wait_and_show(
    client: &Client,
    format: Format,
    wait_timeout: Option<Duration>,
) -> Result<(), Failure> {
    let mut idle_since = Instant::now();
    let is_over = |placement: &Placement| {
        match placement.state() {
            PlacementState::Done => return true,
            PlacementState::Blocked => {}
            PlacementState::Working | PlacementState::Unspecified => idle_since = Instant::now(),
        }
        placement.replicas == 0 || idle_since.elapsed() >= IDLE_TIME
    };
    let placement = follow_moves(client, wait_timeout, is_over).await?;
    let shown = show(format, &placement);
    if placement.state() != PlacementState::Blocked {
        return shown;
    }
    let causes = placement.partitions.iter().filter_map(describe_obstacle);
    let causes = Vec::from_iter(causes).join("\n");
    Err(Failure::Refused(format!(
        "a needed move cannot begin\n{causes}"
    )))
}

fn seconds(duration: Option<prost_types::Duration>) -> i64 {
    duration.unwrap_or_default().seconds
}

/// Formats a delay in the largest unit that divides it.
fn describe_delay(seconds: i64) -> String {
    match seconds {
        all if all % 86_400 == 0 => output::counted(all / 86_400, "day"),
        all if all % 3_600 == 0 => output::counted(all / 3_600, "hour"),
        all if all % 60 == 0 => format!("{} min", all / 60),
        all => format!("{all} s"),
    }
}

pub(crate) fn describe_settings(replicas: u32, delay: Option<prost_types::Duration>) -> String {
    let healing = match seconds(delay) {
        0 => "healing is off".to_owned(),
        all => format!("a silent node is healed after {}", describe_delay(all)),
    };
    match replicas {
        0 => "placement is off: every node has every partition".to_owned(),
        _ => {
            let replicas = output::counted(replicas, "replica");
            format!("{replicas} of each partition; {healing}")
        }
    }
}

/// Returns the nodes that are to get a replica, and those that are to lose theirs.
fn changes(partition: &PartitionPlacement) -> [Vec<u64>; 2] {
    let (target, voters) = (&partition.target_ids, &partition.voter_ids);
    [(target, voters), (voters, target)].map(|(these, those)| {
        Vec::from_iter(these.iter().filter(|id| !those.contains(id)).copied())
    })
}

fn is_moving(partition: &PartitionPlacement) -> bool {
    describe_move(partition).is_some()
}

/// Whether any move is in progress. A blocked move is not: it can last for ever.
pub(super) fn has_running_move(placement: &Placement) -> bool {
    let mut partitions = placement.partitions.iter();
    partitions.any(|it| is_moving(it) && it.blocked.is_empty())
}

pub(crate) fn listed(ids: &[u64]) -> String {
    or_dash(Vec::from_iter(ids.iter().map(u64::to_string)).join(", "))
}

fn or_dash(text: String) -> String {
    if text.is_empty() { "-".into() } else { text }
}

/// Describes a partition's move, such as `from node 2 to node 4`.
pub(crate) fn describe_move(partition: &PartitionPlacement) -> Option<String> {
    let [to, from] = changes(partition);
    let ends = [("from", from), ("to", to)].into_iter();
    let ends = ends.filter(|(_, ids)| !ids.is_empty() && !partition.target_ids.is_empty());
    ends.map(|(word, ids)| format!("{word} node {}", listed(&ids)))
        .reduce(|from, to| format!("{from} {to}"))
}

pub(crate) fn describe_progress(partition: &PartitionPlacement) -> Option<String> {
    let (copied, last) = (partition.copied_log_index?, partition.last_log_index);
    // The length of the log is known only from a leader.
    (last > 0).then(|| format!("{} of {last} entries", copied.min(last)))
}

fn describe_obstacle(partition: &PartitionPlacement) -> Option<String> {
    let (id, cause) = (partition.partition, &partition.blocked);
    (!cause.is_empty()).then(|| format!("partition {id} is blocked: {cause}"))
}

/// Describes the wait for a silent node whose replicas are yet to be healed.
fn describe_silence(placement: &Placement, node: &NodePlacement) -> Option<String> {
    let (id, delay) = (node.node_id, seconds(placement.heal_after));
    let (replicas, _) = counts(placement, node);
    let is_awaited = placement.state() == PlacementState::Working
        && node.silent_for?.seconds < delay
        && !node.leaving
        && replicas > 0;
    is_awaited.then(|| {
        let delay = describe_delay(delay);
        format!("node {id} is silent; waiting for it to return, or to be healed after {delay}")
    })
}

/// Returns the planner's state in a word.
fn describe_state(placement: &Placement) -> String {
    short_name(placement.state().as_str_name(), "PLACEMENT_STATE_")
}

/// Waits until `is_done`, and returns the placement then. Meanwhile it reports each move and each
/// obstacle once on standard error, and shows the copying on a terminal.
pub(super) async fn follow_moves(
    client: &Client,
    wait_timeout: Option<Duration>,
    mut is_done: impl FnMut(&Placement) -> bool,
) -> Result<Placement, Failure> {
    let (bar, began) = (progress::bar(0, "copying entries"), Instant::now());
    let mut told = BTreeSet::new();
    loop {
        let placement = client.placement().await?;
        if is_done(&placement) {
            bar.finish_and_clear();
            return Ok(placement);
        }
        let mut news = BTreeSet::from_iter(placement.warnings.iter().cloned());
        let nodes = placement.nodes.iter();
        news.extend(nodes.filter_map(|node| describe_silence(&placement, node)));
        let (mut copied, mut total) = (0, 0);
        for it in &placement.partitions {
            let id = it.partition;
            news.extend(describe_move(it).map(|text| format!("partition {id} moves {text}")));
            news.extend(describe_obstacle(it));
            if let Some(index) = it.copied_log_index {
                (copied, total) = (copied + index, total + it.last_log_index);
            }
        }
        for line in news.difference(&told) {
            bar.suspend(|| output::print_message(line));
        }
        told = news;
        bar.set_length(total);
        bar.set_position(copied);
        if wait_timeout.is_some_and(|limit| began.elapsed() >= limit) {
            return Err(Failure::Unavailable(
                "the moves are not finished within --timeout, and go on; see `huntctl placement show`"
                    .to_owned(),
            ));
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// Returns the numbers of partitions in which a node votes, and of those that it leads.
fn counts(placement: &Placement, node: &NodePlacement) -> (usize, usize) {
    let (id, all) = (node.node_id, || placement.partitions.iter());
    (
        all().filter(|it| it.voter_ids.contains(&id)).count(),
        all().filter(|it| it.leader_id == id).count(),
    )
}

pub(crate) fn placement_json(placement: &Placement) -> Value {
    let nodes = placement.nodes.iter().map(|node| {
        let (replicas, led) = counts(placement, node);
        json!({
            "node_id": node.node_id,
            "zone": node.zone,
            "pools": node.pools,
            "replicas": replicas,
            "partitions_led": led,
            "leaving": node.leaving,
            "silent_seconds": node.silent_for.map(|it| it.seconds),
        })
    });
    let partitions = placement.partitions.iter().map(|it| {
        json!({
            "partition": it.partition,
            "pool": pool_of(&placement.pools, it.partition),
            "leader_id": it.leader_id,
            "voter_ids": it.voter_ids,
            "target_ids": it.target_ids,
            "moving": is_moving(it),
            "last_log_index": it.last_log_index,
            "copied_log_index": it.copied_log_index,
            "blocked": Some(&it.blocked).filter(|why| !why.is_empty()),
        })
    });
    json!({
        "state": describe_state(placement),
        "replicas": placement.replicas,
        "heal_after_seconds": seconds(placement.heal_after),
        "nodes": nodes.collect::<Value>(),
        "partitions": partitions.collect::<Value>(),
        "pools": placement.pools.iter().map(pool_json).collect::<Value>(),
        "warnings": placement.warnings,
    })
}

fn show(format: Format, placement: &Placement) -> Result<(), Failure> {
    output::warn(&placement.warnings);
    if format == Format::Json {
        return output::json(&placement_json(placement));
    }
    output::line(&describe_settings(placement.replicas, placement.heal_after))?;
    output::line(&format!("state: {}", describe_state(placement)))?;
    let nodes = placement.nodes.iter().map(|node| {
        let (replicas, led) = counts(placement, node);
        let silence = node.silent_for.map(|it| format!("{} s", it.seconds));
        vec![
            node.node_id.to_string(),
            or_dash(node.zone.clone()),
            or_dash(node.pools.join(", ")),
            replicas.to_string(),
            led.to_string(),
            output::yes_or_no(node.leaving),
            or_dash(silence.unwrap_or_default()),
        ]
    });
    let columns = "NODE#,ZONE,POOLS,REPLICAS#,LEADS#,LEAVING,SILENT FOR#";
    output::table(&Vec::from_iter(columns.split(',')), nodes)?;
    let partitions = placement.partitions.iter().map(|it| {
        let cells = [
            Some(it.partition.to_string()),
            pool_of(&placement.pools, it.partition).map(str::to_owned),
            (it.leader_id != 0).then(|| it.leader_id.to_string()),
            Some(listed(&it.voter_ids)),
            describe_move(it),
            describe_progress(it),
            Some(it.blocked.clone()),
        ];
        Vec::from(cells.map(|cell| or_dash(cell.unwrap_or_default())))
    });
    let columns = "PARTITION#,POOL,LEADER#,REPLICAS,MOVE,COPIED,BLOCKED BY";
    output::table(&Vec::from_iter(columns.split(',')), partitions)
}
