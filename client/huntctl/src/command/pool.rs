//! Commands for pools of partitions, and for the tracks in them.

use huntlog_client::proto::HuntState;
use huntlog_client::{Client, proto};
use huntlog_ids::pool_named_by;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::lookup;
use crate::output::{self, Format};
use crate::repeated::response_of;

/// The consequence of ending a shard, which cannot be undone.
const SHARD_OVER: &str = "rejects its players' events";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum PoolCommand {
    /// Add partitions for the hunts whose ids start with @NAME/. A pool cannot be resized or
    /// removed. Safe to repeat.
    Add {
        /// 1 to 32 lower-case ASCII letters, digits, '-' or '_'.
        name: String,
        /// The number of partitions to add. A cluster has at most 64 in all.
        #[arg(long)]
        partitions: u32,
        /// Add the pool even if subscribers or workers that do not know pools are connected. They
        /// will miss its events.
        #[arg(long)]
        force: bool,
    },
    /// List the pools and their partitions.
    List,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum TrackCommand {
    /// Create the shards that take a hunt's custom events, as hunts in a pool. Safe to repeat.
    Create {
        pool: String,
        hunt: String,
        /// The number of shards, which cannot be changed. Players are spread over them.
        #[arg(long)]
        shards: u32,
    },
    /// Show a track's shards, with their partitions, states and revisions.
    Show { pool: String, hunt: String },
}

pub(crate) fn pool_of(pools: &[proto::Pool], partition: u32) -> Option<&str> {
    let pool = pools.iter().rfind(|it| it.first_partition <= partition)?;
    Some(&pool.name)
}

/// Returns the warning for creating `hunt`, if its id names a pool that does not exist.
pub(super) async fn missing_pool_warning(client: &Client, hunt: &str) -> Option<String> {
    let name = pool_named_by(hunt)?;
    client.layout().await.ok()?.pool(name).is_none().then(|| {
        format!("there is no pool {name}: {hunt} is outside the pools, and no pool can have that name now")
    })
}

/// Returns the warning for cancelling `hunt`, if it is a shard of a track.
pub(super) async fn shard_warning(client: &Client, hunt: &str) -> Option<String> {
    let pool = pool_named_by(hunt)?;
    let (owner, _) = hunt.split_once('/')?.1.rsplit_once('#')?;
    let track = client.track(pool, owner).await.ok()?;
    let is_shard = track.hunts().iter().any(|id| id == hunt);
    is_shard.then(|| format!("{hunt} is a shard of the track of {owner}, and now {SHARD_OVER}"))
}

pub(crate) fn pool_json(pool: &proto::Pool) -> Value {
    json!({
        "name": pool.name,
        "first_partition": pool.first_partition,
        "partition_count": pool.partition_count,
    })
}

pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: PoolCommand,
) -> Result<(), Failure> {
    let PoolCommand::Add {
        name,
        partitions,
        force,
    } = command
    else {
        let rows = Vec::from_iter(client.status().await?.pools.iter().map(pool_json));
        let columns = [
            ("POOL", "name"),
            ("FIRST PARTITION#", "first_partition"),
            ("PARTITIONS#", "partition_count"),
        ];
        return output::rows(format, &columns, rows);
    };
    let written = client.add_pool(&name, partitions, force).await?;
    let response = response_of(written, |it| &mut it.already_done);
    output::warn(&response.warnings);
    let pool = response.pool.unwrap_or_default();
    if format == Format::Json {
        let mut object = pool_json(&pool);
        object["already_done"] = response.already_done.into();
        object["warnings"] = response.warnings.into();
        return output::json(&object);
    }
    let state = match response.already_done {
        true => "was there already",
        false => "is added",
    };
    output::line(&format!(
        "pool {name} {state}: {} from number {}, for hunts whose ids start with @{name}/",
        output::counted(pool.partition_count, "partition"),
        pool.first_partition
    ))
}

pub(crate) async fn run_track(
    client: &Client,
    format: Format,
    command: TrackCommand,
) -> Result<(), Failure> {
    let (TrackCommand::Create { pool, hunt, .. } | TrackCommand::Show { pool, hunt }) = &command;
    let track = match command {
        TrackCommand::Create { shards, .. } => client.create_track(pool, hunt, shards).await?,
        TrackCommand::Show { .. } => client.track(pool, hunt).await?,
    };
    let mut rows = Vec::new();
    for (shard, id) in track.hunts().iter().enumerate() {
        let found = lookup::hunt(client, id).await?;
        let partition = client.locate(id).await?;
        let state = huntlog_json::hunt_state(found.state);
        if matches!(found.state(), HuntState::Cancelled | HuntState::Finished) {
            output::warn(&[format!("the shard {id} is {state}, and {SHARD_OVER}")]);
        }
        rows.push(json!({
            "shard": shard, "hunt": id, "partition": partition, "revision": found.revision,
            "state": state,
        }));
    }
    let columns = [
        ("SHARD#", "shard"),
        ("HUNT", "hunt"),
        ("PARTITION#", "partition"),
        ("REVISION#", "revision"),
        ("STATE", "state"),
    ];
    match format {
        Format::Json => output::json(&json!({"pool": pool, "hunt": hunt, "shards": rows})),
        Format::Table => output::table_of_json(&columns, &rows),
    }
}
