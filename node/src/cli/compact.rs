//! `huntlog-node compact`: rewrites a stopped node's data directory.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use huntlog_machine::{LATEST_LEVEL, LevelRange};
use huntlog_raft::{MachineRules, NodeId, PartitionId, Peers};
use huntlog_storage::{Identity, Options, Storage, Vote};
use huntlog_util::path::absolute;
use huntlog_util::text::printable;
use indicatif::{BinaryBytes, ProgressBar, ProgressStyle};

use super::{ExitStatus, RunArgs};
use crate::auth::{Audit, Policy, Security};
use crate::cluster::{NodeIdentity, load_or_mint};
use crate::compact::{CompactError, Compaction, Verdict, ask_to_drop, check_level};
use crate::config::Config;
use crate::limits;
use crate::platform::{OsPlatform, Platform as _};
use crate::restore::last_members;
use crate::server::NodeError;
use crate::telemetry::{Health, Metrics};
use crate::transport::secure_dialer;

/// The arguments of `compact`.
#[derive(Debug, Args)]
pub struct CompactArgs {
    /// Also drop the replicas that have moved to other nodes, as far as the running cluster confirms
    /// that it no longer needs them.
    #[arg(long)]
    pub drop_dormant: bool,
    /// Only say what would be dropped, and how much room is needed.
    #[arg(long)]
    pub dry_run: bool,
    /// The configuration that the node runs with.
    #[command(flatten)]
    pub node: RunArgs,
}

#[derive(Debug, thiserror::Error)]
pub enum CompactFailure {
    #[error("{0} is not the data directory of a node that has run; check node.data_dir")]
    NoDirectory(String),
    #[error(
        "the node could not read files that root writes; run this as the node's user, with `sudo -u '#{0}'`"
    )]
    Root(u32),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(
        "the cluster does not say whether partition {0} can be dropped ({1}); nothing was changed; the other nodes have to be running"
    )]
    Unconfirmed(PartitionId, String),
    #[error("{0}; the data directory is whole, and the node can be started")]
    Compact(#[from] CompactError),
    #[error(
        "the new directory is written, but does not open now: {0}; the next start finishes the compaction"
    )]
    Unfinished(#[source] NodeError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl CompactFailure {
    pub fn exit_status(&self) -> ExitStatus {
        match self {
            Self::NoDirectory(_) | Self::Root(_) => ExitStatus::Configuration,
            Self::Node(error) | Self::Unfinished(error) => ExitStatus::of(error),
            Self::Unconfirmed(..) | Self::Io(_) | Self::Compact(CompactError::Io(_)) => {
                ExitStatus::Environment
            }
            Self::Compact(CompactError::Refused(_)) => ExitStatus::Data,
            Self::Compact(_) => ExitStatus::Faults,
        }
    }
}

fn options() -> Options {
    Options {
        data_version_max: LATEST_LEVEL,
        ..Options::default()
    }
}

fn open(config: &Config) -> Result<Storage, NodeError> {
    Ok(OsPlatform::default()
        .open_storage(&config.node, options())?
        .0)
}

impl CompactArgs {
    /// Compacts the data directory of `config`, and tells `report` of it.
    pub fn compact(&self, config: &Config, report: &mut impl Write) -> Result<(), CompactFailure> {
        let dir = &absolute(&config.node.data_dir);
        if Identity::read(dir).map_err(NodeError::from)?.is_none() {
            return Err(CompactFailure::NoDirectory(dir.display().to_string()));
        }
        // Even an opening writes files, which the node has to be able to read.
        let owner = dir.join("identity").metadata()?.uid();
        if owner != 0 && rustix::process::geteuid().is_root() {
            return Err(CompactFailure::Root(owner));
        }
        let (storage, id) = (open(config)?, NodeId(config.node.id));
        let partitions = u32::try_from(config.cluster.partitions).expect("it is validated");
        let identity = load_or_mint(
            &storage,
            &config.cluster.name,
            id,
            LevelRange::SUPPORTED,
            partitions,
        );
        let identity = identity.map_err(NodeError::from)?;
        let rules = |id: PartitionId| MachineRules {
            limits: OsPlatform::default().machine_limits(),
            ignore_digests_through: config.raft.ignored_digests(id.0),
            levels: LevelRange::SUPPORTED,
        };
        storage.check_replaceable()?;
        check_level(&storage, &rules(PartitionId(0)))?;
        if let Some(delay) = healing_delay(&storage) {
            let seconds = delay.as_secs();
            writeln!(
                report,
                "Warning: once this node has been down for {seconds}s, the cluster rebuilds its replicas elsewhere, which can copy erased texts to compacted nodes. Run `huntctl placement set --heal-after off` now, and set it back to {seconds}s after the last node."
            )?;
        }
        let mut dropped = BTreeMap::new();
        if self.drop_dormant {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            dropped = runtime.block_on(confirm_drops(&storage, config, &identity, report))?;
        }

        let kept = storage
            .partitions()
            .into_iter()
            .filter(|id| !dropped.contains_key(id));
        let kept_bytes: u64 = kept.map(|id| stored_bytes(&storage, id)).sum();
        let needed = kept_bytes + used_bytes(&dir.join("index"))? + options().segment_bytes;
        let (before, free) = (used_bytes(dir)?, storage.disk_space()?.free_bytes);
        let [needs, has] = [needed, free].map(BinaryBytes);
        writeln!(
            report,
            "Compacting {} needs up to {needs} of free space, and {has} is free.",
            dir.display()
        )?;
        if needed > free {
            writeln!(
                report,
                "It fits only if enough is erased. If the disk fills up, the old directory stays."
            )?;
        }
        if self.dry_run {
            return Ok(writeln!(report, "Nothing was rewritten.")?);
        }
        report.flush()?;

        let style =
            ProgressStyle::with_template("rewriting {wide_bar} {bytes}/{total_bytes} {eta}");
        let bar = ProgressBar::new(kept_bytes).with_style(style.expect("a template of known keys"));
        let note =
            |text: String| bar.suspend(|| drop(writeln!(io::stderr(), "huntlog-node: {text}")));
        let compaction = Compaction {
            rules: &rules,
            dropped,
            progress: &|bytes| {
                let tenths = |done: u64| 10 * done / kept_bytes.max(1);
                // A journal gets lines instead of the bar.
                if bar.is_hidden() && tenths(bar.position()) < tenths(bar.position() + bytes) {
                    note(format!(
                        "{} % rewritten",
                        10 * tenths(bar.position() + bytes)
                    ));
                }
                bar.inc(bytes);
            },
            left_out: &|what| note(format!("left out of {what}")),
        };
        let target = Options {
            reserve_bytes: 0,
            ..options()
        };
        let replaced = storage.replace_with(target, |it| compaction.rewrite(&storage, it));
        bar.finish_and_clear();
        replaced?;
        storage.close().map_err(io::Error::other)?;
        // The opening moves the new storage into place.
        let reopened = open(config).map_err(CompactFailure::Unfinished)?;
        reopened.close().map_err(io::Error::other)?;
        let [before, after] = [before, used_bytes(dir)?].map(BinaryBytes);
        Ok(writeln!(
            report,
            "Compacted from {before} to {after}. Start the node."
        )?)
    }
}

/// Returns the time after which other nodes take over this node's replicas, if any can. Damage is
/// left for the rewrite to report.
fn healing_delay(storage: &Storage) -> Option<Duration> {
    let nodes = last_members(storage, PartitionId(0)).ok()?.nodes;
    let row = nodes.values().find_map(|node| node.assignment.as_ref())?;
    (nodes.len() > row.replicas as usize && !row.heal_after.is_zero()).then_some(row.heal_after)
}

/// Returns the replicas that the cluster allows this node to drop.
async fn confirm_drops(
    storage: &Storage,
    config: &Config,
    identity: &NodeIdentity,
    report: &mut impl Write,
) -> Result<BTreeMap<PartitionId, Vote>, CompactFailure> {
    let metrics = Metrics::new(
        env!("CARGO_PKG_VERSION"),
        config.node.id,
        &config.cluster.name,
    );
    let (audit, _) = Audit::new(NodeId(config.node.id), None, metrics.security.clone());
    let policy = Policy::read(config).map_err(NodeError::from)?;
    let security = Security::new(
        config.clone(),
        policy,
        audit,
        metrics.security.clone(),
        Health::starting(),
    );
    let peers = Arc::new(Peers::new(
        identity.local(),
        secure_dialer(OsPlatform::default().dialer(), security),
    ));
    let members = identity.members().map_err(NodeError::from)?;
    let mut dropped = BTreeMap::new();
    let logs = storage
        .partitions()
        .into_iter()
        .map(|id| storage.partition(id));
    for log in logs.filter(|log| log.id().0 > 0 && log.last().is_some() && members.len() > 1) {
        // This node's stop may have started elections.
        let (id, deadline) = (log.id(), Instant::now() + limits::COMPACT_CONFIRM_TIMEOUT);
        let verdict = loop {
            match ask_to_drop(&peers, &members, &log).await {
                Err(_) if Instant::now() < deadline => {
                    tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await
                }
                verdict => {
                    break verdict.map_err(|it| {
                        CompactFailure::Unconfirmed(id, printable(&it).to_string())
                    })?;
                }
            }
        };
        match verdict {
            Verdict::Hosted => {}
            Verdict::Keep(reason) => writeln!(
                report,
                "Partition {id} is dormant here, but stays: {}.",
                printable(&reason)
            )?,
            Verdict::Drop(vote) => {
                let bytes = BinaryBytes(stored_bytes(storage, id));
                writeln!(
                    report,
                    "Partition {id} is dormant here, and its {bytes} can be dropped."
                )?;
                dropped.insert(id, vote);
            }
        }
    }
    Ok(dropped)
}

/// Returns the size of a partition's entries and snapshots.
fn stored_bytes(storage: &Storage, id: PartitionId) -> u64 {
    let log = storage.partition(id);
    let mut next = log.history_start();
    let mut bytes: u64 = storage
        .snapshots()
        .list(id)
        .iter()
        .map(|it| it.size_bytes)
        .sum();
    while let Some((count @ 1.., size)) =
        log.measure(next..next + limits::COMPACT_ENTRIES_MAX, usize::MAX)
    {
        (next, bytes) = (next + count, bytes + size);
    }
    bytes
}

fn used_bytes(path: &Path) -> io::Result<u64> {
    let Ok(metadata) = path.symlink_metadata() else {
        return Ok(0);
    };
    match metadata.is_dir() && !path.ends_with("lost+found") {
        true => path
            .read_dir()?
            .map(|entry| used_bytes(&entry?.path()))
            .sum(),
        false => Ok(metadata.len().min(512 * metadata.blocks())),
    }
}
