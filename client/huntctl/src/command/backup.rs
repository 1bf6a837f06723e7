//! Backups.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use huntlog_backup::copy::{
    CopyError, Failed, Progress, Rotation, Settings, Stored, Summary, Unapplied, back_up_into,
};
use huntlog_backup::{FileError, name_partitions};
use huntlog_client::proto::ErrorReason;
use huntlog_client::{CallError, Client};
use huntlog_util::time::{TimeError, parse_duration};
use serde_json::json;

use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::progress;

const FROM_DIRECTORY: &str =
    "stop the node, and add its directory to `huntlog-node restore` with another --from";

#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// A new directory, or one with an earlier backup of this cluster, which is then extended.
    #[arg(required_unless_present = "forget", value_parser = PathBufValueParser::new().try_map(huntlog_util::path::destination))]
    dir: Option<PathBuf>,
    /// The most bytes per second, such as 100MB; 0 means no limit.
    #[arg(long, default_value = "32MiB", value_parser = parse_rate, value_name = "BYTES")]
    rate: u64,
    /// Copy what the reachable nodes have applied. This needs no quorum, and can miss acknowledged
    /// events.
    #[arg(long)]
    stale: bool,
    /// Keep this many generations in the directory, each a whole backup, and delete older ones. The
    /// last one that was verified is always kept.
    #[arg(long, value_name = "COUNT", overrides_with = "keep")]
    keep: Option<NonZeroUsize>,
    /// The age at which a new generation is started; 0s starts one now.
    #[arg(long, default_value = "7d", value_parser = parse_age, value_name = "DURATION", requires = "keep", overrides_with = "generation_age")]
    generation_age: Duration,
    /// Make no backup, and clear the time of the last one, which ends the warnings about its age.
    #[arg(long, conflicts_with_all = ["dir", "rate", "stale", "keep"])]
    forget: bool,
}

fn parse_age(text: &str) -> Result<Duration, TimeError> {
    match parse_duration(text) {
        Err(TimeError::Zero) => Ok(Duration::ZERO),
        parsed => parsed,
    }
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
    let rotation = arguments.keep.map(|keep| Rotation {
        keep,
        age: arguments.generation_age,
    });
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
    let note = |line| bar.suspend(|| output::warn(&[line]));
    let (options, target) = (&destination.options, (path.as_path(), rotation));
    let copied = back_up_into(&client, options, target, &settings, &report, &note).await;
    bar.finish_and_clear();
    let stored = copied.map_err(|error| explain(error.to_string(), error, arguments.stale))?;
    let location = stored.directory.location().display();
    if arguments.stale {
        warn_of_omissions(&stored.summary);
    }
    let causes = Vec::from_iter(stored.summary.failed.iter().map(Failed::to_string));
    if !causes.is_empty() {
        let mut words = causes.join("; ");
        let failed = &stored.summary.failed;
        let mut partitions = 0..stored.summary.manifest.total_partitions();
        if partitions.any(|partition| failed.iter().all(|it| it.partition != partition)) {
            words += &format!("; the other partitions were copied into {location}");
        }
        // A lasting fault decides the status, so that a timer does not try again in vain.
        let errors = stored.summary.failed.into_iter().map(|it| it.error);
        let worst = errors.min_by_key(CopyError::is_transient);
        return Err(explain(
            words,
            worst.expect("one has failed"),
            arguments.stale,
        ));
    }
    if let Some(Err(fault)) = stored.directory.verification() {
        return Err(Failure::Refused(format!(
            "{location} was extended, but has failed its last verification: {fault}; name a new directory, or repair this one and run `huntlog-node restore --dry-run --record`"
        )));
    }
    if !arguments.stale {
        record(&client).await;
    }
    print(format, &stored)
}

fn warn_of_omissions(summary: &Summary) {
    if !summary.with_quorum.is_empty() {
        let verb = if summary.with_quorum.len() == 1 {
            "has"
        } else {
            "have"
        };
        output::warn(&[format!(
            "{} still {verb} a quorum, and this copy misses what is acknowledged there from now on; before a restore, stop all producers and workers and run this again, or stop the nodes and add their directories with --from",
            name_partitions(&summary.with_quorum)
        )]);
    }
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

fn explain(words: String, error: CopyError, is_stale: bool) -> Failure {
    let resumes = "what was copied is kept, and the same command resumes";
    match error {
        _ if is_stale && error.is_transient() => Failure::Unavailable(format!(
            "{words}; if it fails again, {FROM_DIRECTORY}; if no replica is left, a restore takes what earlier runs have copied, and needs --accept-loss if that is nothing"
        )),
        CopyError::File(FileError::Io {
            operation: "writing",
            ..
        }) => Failure::Other(format!("{words}; {resumes}")),
        CopyError::File(FileError::Io { .. }) => Failure::Other(words),
        CopyError::File(FileError::Unusable { .. }) | CopyError::Config(_) => Failure::Usage(words),
        CopyError::Call(CallError::Unavailable { last, .. })
            if last.reason == ErrorReason::NoLeader =>
        {
            Failure::Unavailable(format!(
                "{words}; if the quorum is lost for good, stop all nodes and name their directories in `huntlog-node restore --from`, or add --stale"
            ))
        }
        CopyError::Call(CallError::Unavailable { .. }) | CopyError::NoReplica => {
            Failure::Unavailable(format!("{words}; {resumes}"))
        }
        CopyError::Call(ref it) if !matches!(it, CallError::Refused(_)) => Failure::Other(words),
        _ => Failure::Refused(words),
    }
}

fn print(format: Format, stored: &Stored) -> Result<(), Failure> {
    let (summary, manifest) = (&stored.summary, &stored.summary.manifest);
    let directory = stored.directory.location().to_string_lossy();
    let deleted = Vec::from_iter(stored.deleted.iter().map(|it| it.to_string_lossy()));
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
            "directory": directory,
            "deleted_generations": deleted,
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
    for path in deleted {
        output::line(&format!("deleted the old generation {path}"))?;
    }
    let (added, total) = (ByteSize(summary.added_bytes), ByteSize(summary.total_bytes));
    output::line(&format!(
        "backed up cluster {} into {directory}: {added} added, {total} in all",
        manifest.cluster_id
    ))
}
