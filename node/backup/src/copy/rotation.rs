//! Choosing the backup that a run extends, and deleting old generations.

use std::collections::BTreeSet;
use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use huntlog_client::{Client, ClientOptions};

use super::{CopyError, Progress, Settings, Summary, back_up};
use crate::generations::{self, Generation};
use crate::{Directory, FileError};

/// The rules for a directory of generations.
#[derive(Debug, Clone, Copy)]
pub struct Rotation {
    pub keep: NonZeroUsize,
    /// The age at which a generation is followed by another.
    pub age: Duration,
}

/// The result of a run into a directory.
#[derive(Debug)]
pub struct Stored {
    pub directory: Directory,
    pub summary: Summary,
    pub deleted: Vec<PathBuf>,
}

/// Extends the backup in `path`, or its newest generation. With a `rotation`, a directory without a
/// backup gets generations. `note` is told why one is started.
///
/// # Errors
/// As [`back_up`], and when the directory is in use or holds something else.
pub async fn back_up_into(
    client: &Client,
    options: &ClientOptions,
    (path, rotation): (&Path, Option<Rotation>),
    settings: &Settings,
    report: &(dyn Fn(Progress) + Sync),
    note: &(dyn Fn(String) + Sync),
) -> Result<Stored, CopyError> {
    let copy = async |directory: Directory| {
        Ok::<_, CopyError>(Stored {
            summary: back_up(client, options, &directory, settings, report).await?,
            directory,
            deleted: Vec::new(),
        })
    };
    let root = Directory::lock(path)?;
    let all = generations::list(path).map_err(FileError::io("listing", path))?;
    if Directory::find(path).is_some() || all.is_empty() && rotation.is_none() {
        if rotation.is_some() {
            let path = path.display();
            note(format!(
                "{path} is a plain backup, so it is extended and never deleted; generations need a new directory"
            ));
        }
        return copy(root).await;
    }

    let cluster_id = client.cluster_id().await?;
    check_ancestry(client, &all).await?;
    // During a recovery, there is no time for a full copy, and nothing may be deleted.
    let rotation = rotation.filter(|_| !settings.is_stale);
    let mut stored = None;
    if let Some(newest) = all.last() {
        let mut cause = reason_to_end(newest, &cluster_id)?;
        if rotation.is_some_and(|it| it.age.is_zero()) {
            cause.get_or_insert("the age limit is zero".to_owned());
        }
        if cause.is_none() {
            let extended = copy(Directory::lock(newest.directory.location())?).await?;
            // Only that run shows that the cluster still has the history which is about to age out.
            let failed = &extended.summary.failed;
            if (failed.iter()).any(|it| matches!(it.error, CopyError::Overtaken { .. })) {
                cause = Some("retention has overtaken the last".to_owned());
            } else if failed.is_empty() && rotation.is_some_and(|it| newest.age() >= it.age) {
                cause = Some("the last has reached its age, or the clock was changed".to_owned());
            }
            stored = Some(extended).filter(|_| cause.is_none());
        }
        cause.inspect(|it| note(format!("starting a new generation: {it}")));
    }
    let mut stored = match stored {
        Some(stored) => stored,
        None => {
            let next = generations::next(path, all.last());
            let copied = copy(Directory::lock(&next)?).await;
            // This succeeds only if nothing was copied.
            fs::remove_dir(&next).ok();
            copied?
        }
    };
    if let Some(rotation) = rotation.filter(|_| stored.summary.failed.is_empty()) {
        stored.deleted = delete_oldest(path, rotation.keep)?;
    }
    Ok(stored)
}

/// Checks that the cluster is that of a generation, or was restored from one. Otherwise a wrong
/// address, or an empty cluster on a new disk, would in time replace every good generation.
async fn check_ancestry(client: &Client, all: &[Generation]) -> Result<(), CopyError> {
    let manifests = || all.iter().filter_map(Generation::manifest);
    let mut asked = BTreeSet::new();
    for manifest in manifests().rev().filter(|it| asked.insert(&it.cluster_id)) {
        if client.continues_cluster(&manifest.cluster_id).await? {
            return Ok(());
        }
    }
    match manifests().next_back() {
        None => Ok(()),
        Some(newest) => Err(CopyError::OtherCluster {
            theirs: newest.cluster(),
            ours: client.cluster_id().await?,
        }),
    }
}

/// Returns why the `newest` generation is not extended, if it is not.
fn reason_to_end(newest: &Generation, cluster_id: &str) -> Result<Option<String>, FileError> {
    let manifest = match crate::Manifest::load(&newest.directory) {
        Ok(Some(manifest)) => manifest,
        Ok(None) => return Ok(Some("the last has no manifest".to_owned())),
        Err(fault @ FileError::Damaged { .. }) => return Ok(Some(fault.to_string())),
        Err(fault) => return Err(fault),
    };
    Ok(if manifest.cluster_id != cluster_id {
        Some("the cluster was restored".to_owned())
    } else if let Some(Err(_)) = newest.directory.verification() {
        let record = newest.directory.location().join("verification");
        Some(format!(
            "the last has failed its verification; see {}",
            record.display()
        ))
    } else {
        let fault = manifest.size_faults(&newest.directory).next();
        fault.map(|(_, fault)| fault.to_string())
    })
}

/// Deletes what is older than the `keep` newest whole generations, except the last that verified.
fn delete_oldest(path: &Path, keep: NonZeroUsize) -> Result<Vec<PathBuf>, FileError> {
    let all = generations::list(path).map_err(FileError::io("listing", path))?;
    let is_whole = |position: &usize| {
        let (manifest, files) = (all[*position].manifest(), &all[*position].directory);
        manifest.is_some_and(|it| it.is_finished() && it.size_faults(files).next().is_none())
    };
    let whole = Vec::from_iter((0..all.len()).rev().filter(is_whole));
    let has_passed = |position: &usize| all[*position].directory.verification() == Some(Ok(()));
    let verified = whole.iter().copied().find(has_passed);
    let first_kept = whole.get(keep.get() - 1).copied().unwrap_or(0);
    let doomed = (0..first_kept).filter(|position| Some(*position) != verified);
    let delete = |position: usize| {
        let path = all[position].directory.location();
        fs::remove_dir_all(path).map_err(FileError::io("deleting", path))?;
        Ok(path.to_owned())
    };
    doomed.map(delete).collect()
}
