//! Backups.

use std::num::NonZeroU64;
use std::path::PathBuf;

use bytesize::ByteSize;
use clap::Args;
use huntlog_backup::copy::{CopyError, Progress, Settings, Summary, Unapplied, back_up};
use huntlog_backup::{Directory, FileError};
use huntlog_client::proto::ErrorReason;
use huntlog_client::{CallError, Client};
use serde_json::json;

use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::progress;

const FROM_DIRECTORY: &str = "stop the node, and name its directory in `huntlog-node restore --from`, provided that it has every partition";

#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// A new directory, or one with an earlier backup of this cluster, which is then extended.
    #[arg(required_unless_present = "forget")]
    dir: Option<PathBuf>,
    /// The most bytes per second, such as 100MB; 0 means no limit.
    #[arg(long, default_value = "32MiB", value_parser = parse_rate, value_name = "BYTES")]
    rate: u64,
    /// Copy what the reachable nodes have applied. This needs no quorum, and can miss acknowledged
    /// events.
    #[arg(long)]
    stale: bool,
    /// Make no backup, and clear the time of the last one, which ends the warnings about its age.
    #[arg(long, conflicts_with_all = ["dir", "rate", "stale"])]
    forget: bool,
}

fn parse_rate(text: &str) -> Result<u64, String> {
    match text.trim_end_matches("/s").parse::<ByteSize>() {
        Ok(ByteSize(rate @ (0 | 10_000..))) => Ok(rate),
        _ => Err("expected 0, or a size of at least 10KB with its unit, such as 64MiB".to_owned()),
    }
}

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    arguments: BackupArguments,
) -> Result<(), Failure> {
    let client = destination.client()?;
    let Some(path) = arguments.dir else {
        client.record_backup(true).await?;
        return match format {
            Format::Json => output::json(&json!({"forgotten": true})),
            Format::Table => output::line("the time of the last backup is cleared"),
        };
    };
    let directory = Directory::lock(&path).map_err(|error| explain(error.into()))?;
    let settings = Settings {
        is_stale: arguments.stale,
        bytes_per_second: NonZeroU64::new(arguments.rate),
        ..Settings::default()
    };
    let bar = progress::bar(0, "entries");
    let report = |it: Progress| {
        bar.set_length(it.entries_total);
        bar.set_position(it.entries);
        bar.set_message(format!(
            "partition {}, {} in all",
            it.partition,
            ByteSize(it.bytes)
        ));
    };
    let copied = back_up(
        &client,
        &destination.options,
        &directory,
        &settings,
        &report,
    )
    .await;
    bar.finish_and_clear();
    let summary = copied.map_err(if arguments.stale {
        explain_stale
    } else {
        explain
    })?;
    match arguments.stale {
        true => warn_of_omissions(&summary),
        false => record(&client).await,
    }
    if !summary.missing.is_empty() {
        return Err(Failure::Unavailable(format!(
            "{}; the other partitions were copied; if no replica is left, `huntlog-node restore` takes what earlier runs have copied, and needs --accept-loss if that is nothing",
            CopyError::NoReplica(summary.missing)
        )));
    }
    print(format, &summary)
}

fn warn_of_omissions(summary: &Summary) {
    if !summary.unreachable.is_empty() {
        output::warn(&[format!(
            "these nodes did not respond, and may have newer events: {}",
            summary.unreachable.join(", ")
        )]);
    }
    for Unapplied {
        node,
        partition,
        indexes,
    } in &summary.unapplied
    {
        output::warn(&[format!(
            "partition {partition}: log indexes {} to {} are left out, since {node} has not applied them; if it has restarted, its log can prove more of them committed: {FROM_DIRECTORY}",
            indexes.start(),
            indexes.end()
        )]);
    }
}

/// Records the backup's time. The backup is complete even if that fails.
async fn record(client: &Client) {
    if let Err(error) = client.record_backup(false).await {
        output::warn(&[format!(
            "the backup is complete, but its time was not recorded: {error}"
        )]);
    }
}

fn explain_stale(error: CopyError) -> Failure {
    match explain(error) {
        Failure::Unavailable(words) => {
            Failure::Unavailable(format!("{words}; if it fails again, {FROM_DIRECTORY}"))
        }
        failure => failure,
    }
}

fn explain(error: CopyError) -> Failure {
    let words = error.to_string();
    let resumes = "what was copied is kept, and the same command resumes";
    match error {
        CopyError::File(FileError::Io { .. }) => Failure::Other(format!("{words}; {resumes}")),
        CopyError::File(FileError::Unusable { .. }) | CopyError::Config(_) => Failure::Usage(words),
        CopyError::Call(CallError::Unavailable { last, .. }) if last.reason == ErrorReason::NoLeader => {
            Failure::Unavailable(format!("{words}; if the quorum is lost for good, add --stale, and then run `huntlog-node restore`"))
        }
        CopyError::Call(CallError::Unavailable { .. }) | CopyError::NoReplica(_) => {
            Failure::Unavailable(format!("{words}; {resumes}"))
        }
        CopyError::Call(CallError::Refused(it)) if it.code == tonic::Code::Unimplemented => {
            Failure::Refused("backups need release 0.9.0 on at least one node; `huntlog-node restore` also takes a stopped node's directory, of any release".to_owned())
        }
        CopyError::Call(error) => error.into(),
        CopyError::File(_) | CopyError::OtherCluster { .. } | CopyError::Overtaken { .. } => {
            Failure::Refused(words)
        }
    }
}

fn print(format: Format, summary: &Summary) -> Result<(), Failure> {
    let manifest = &summary.manifest;
    let heads = (0_u32..)
        .zip(&manifest.partitions)
        .filter_map(|(partition, it)| {
            let head = it.head.as_ref()?;
            Some(json!({
                "partition": partition,
                "log_index": head.log_index,
                "end_offset": head.end_offset,
                "digest": head.digest,
            }))
        });
    let heads = Vec::from_iter(heads);
    if format == Format::Json {
        return output::json(&json!({
            "cluster_id": manifest.cluster_id,
            "added_bytes": summary.added_bytes,
            "total_bytes": summary.total_bytes,
            "partitions": heads,
        }));
    }
    let columns = [
        ("PARTITION#", "partition"),
        ("LOG INDEX#", "log_index"),
        ("END OFFSET#", "end_offset"),
        ("DIGEST", "digest"),
    ];
    output::table_of_json(&columns, &heads)?;
    let (added, total) = (ByteSize(summary.added_bytes), ByteSize(summary.total_bytes));
    output::line(&format!(
        "backed up cluster {}: {added} added, {total} in all",
        manifest.cluster_id
    ))
}
