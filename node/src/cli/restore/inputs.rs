//! The directories that `--from` names, and the choice among generations.

use std::path::Path;

use huntlog_backup::generations::{self, Generation};
use huntlog_backup::{BackupStore as _, Directory, FileError, MANIFEST, Manifest};
use huntlog_machine::LATEST_LEVEL;
use huntlog_storage::{InspectError, ReadOnlyError, ReadOnlyStorage};

use super::RestoreFailure;
use crate::restore::{
    self, BackupSource, DirectorySource, Goal, PartitionPlan, Plan, Replay, RestoreError, Source,
};

/// The opened directories.
#[derive(Default)]
pub(super) struct Inputs {
    pub backups: Vec<Directory>,
    /// The generations of each directory that has some, oldest first.
    pub generations: Vec<Vec<Generation>>,
    pub nodes: Vec<(String, ReadOnlyStorage)>,
}

pub(super) fn is_finished(generation: &Generation) -> bool {
    generation.manifest().is_some_and(Manifest::is_finished)
}

fn cluster_of(generation: &Generation) -> Option<&str> {
    Some(&generation.manifest()?.cluster_id)
}

/// Returns the positions of the generations that a restore can start from, newest first: the finished
/// ones, and each cluster's first.
fn usable(all: &[Generation]) -> impl Iterator<Item = usize> {
    (0..all.len()).rev().filter(|position| {
        let (cluster, older) = (cluster_of(&all[*position]), &all[..*position]);
        let is_first = cluster.is_some() && older.iter().all(|it| cluster_of(it) != cluster);
        is_finished(&all[*position]) || is_first
    })
}

/// Checks that the manifest of `backup` is intact. Returns a warning if that loss is accepted.
fn check_manifest(backup: &Directory, accepts_loss: bool) -> Result<Option<String>, RestoreError> {
    let fault = match Manifest::load(backup) {
        Ok(Some(_)) => return Ok(None),
        Ok(None) => format!("{} is missing", backup.path(MANIFEST)),
        Err(fault @ FileError::Damaged { .. }) => fault.to_string(),
        Err(fault) => return Err(fault.into()),
    };
    let rest = match Manifest::load_either(backup) {
        Some(_) => "uses its spare, which can be older",
        None => "leaves this backup out, and all that only it has is LOST",
    };
    let text = format!("{fault}; --accept-loss {rest}");
    match accepts_loss {
        true => Ok(Some(text)),
        false => Err(RestoreError::Incomplete(text)),
    }
}

impl Inputs {
    /// Opens one more directory. Returns what the operator should know about it.
    pub(super) fn add(
        &mut self,
        path: &Path,
        accepts_loss: bool,
    ) -> Result<Option<String>, RestoreFailure> {
        let path = &std::path::absolute(path).unwrap_or(path.to_owned());
        let name = path.display().to_string();
        if let Some(backup) = Directory::find(path) {
            let warning = check_manifest(&backup, accepts_loss)?;
            if Manifest::load_either(&backup).is_some() {
                self.backups.push(backup);
            }
            return Ok(warning);
        }
        let all = generations::list(path)
            .map_err(|error| RestoreFailure::Unreadable(name.clone(), error))?;
        if let Some(newest) = all.last() {
            let (directory, name) = (&newest.directory, newest.directory.location().display());
            let warning = match Directory::find(directory.location()) {
                // A copy to another site was interrupted, or the generation has just been started.
                None => Some(format!("{name} has no manifest, and is passed over.")),
                Some(_) => check_manifest(directory, accepts_loss)?
                    .or((!is_finished(newest)).then(|| {
                    format!(
                        "{name} is unfinished. To leave it out, name an older generation in --from."
                    )
                })),
            };
            self.generations.push(all);
            return Ok(warning);
        }
        let opened = match accepts_loss {
            true => ReadOnlyStorage::salvage(path, LATEST_LEVEL),
            false => ReadOnlyStorage::open(path, LATEST_LEVEL),
        };
        let opened = match opened {
            Ok(opened) => opened,
            Err(ReadOnlyError::Unusable(InspectError::NotADataDirectory { path })) => {
                return Err(RestoreFailure::NoSource(path));
            }
            Err(ReadOnlyError::Open(error)) if error.is_lasting() && accepts_loss => {
                return Ok(Some(format!("All that only {name} has is LOST: {error}")));
            }
            Err(error) => return Err(error.into()),
        };
        let warning = match (&opened.damage, &opened.index_fault) {
            (Some(damage), _) => Some(format!(
                "{damage}. What only this directory has after that is LOST."
            )),
            (None, Some(fault)) => Some(format!(
                "The index of {name} cannot be read ({fault}), so fewer entries may be known to be committed."
            )),
            (None, None) => None,
        };
        self.nodes.push((name, opened));
        Ok(warning)
    }

    /// Returns the sources, with the newest usable generation but `skipped`. Newer ones of the same
    /// cluster are added if they are unfinished, and older ones with `accepts_loss`.
    pub(super) fn sources(
        &self,
        skipped: usize,
        accepts_loss: bool,
    ) -> Result<Vec<Source<'_>>, RestoreError> {
        let mut generations = Vec::new();
        for all in &self.generations {
            let Some(chosen) = usable(all).take(skipped + 1).last() else {
                continue;
            };
            let newer = all[chosen + 1..].iter().filter(|it| !is_finished(it));
            let older = all[..chosen].iter().filter(|_| accepts_loss);
            let others = newer
                .chain(older.rev())
                .filter(|it| cluster_of(it) == cluster_of(&all[chosen]));
            generations.extend([&all[chosen]].into_iter().chain(others));
        }
        self.with(generations)
    }

    /// Returns the sources, with all generations of a cluster. A plan's digests show which will do.
    pub(super) fn sources_of(&self, cluster_id: &str) -> Result<Vec<Source<'_>>, RestoreError> {
        let all = self.generations.iter().flatten().rev();
        let all = all.filter(|it| cluster_of(it) == Some(cluster_id));
        self.with(all.collect())
    }

    fn with<'a>(
        &'a self,
        generations: Vec<&'a Generation>,
    ) -> Result<Vec<Source<'a>>, RestoreError> {
        let backups = self
            .backups
            .iter()
            .chain(generations.into_iter().map(|it| &it.directory));
        let backups = backups.map(|it| BackupSource::open(it).map(Source::Backup));
        let nodes = self
            .nodes
            .iter()
            .map(|(name, it)| DirectorySource::open(name.clone(), it).map(Source::Directory));
        let sources = backups.chain(nodes).collect::<Result<Vec<_>, _>>()?;
        match sources.is_empty() {
            true => Err(RestoreError::Incomplete(
                "no source can be read; use another".to_owned(),
            )),
            false => Ok(sources),
        }
    }

    /// Adds to `plan` the erasures in the generations that are newer than its `sources`.
    pub(super) fn search_newer(&self, sources: &[Source<'_>], plan: &mut Plan, replay: Replay<'_>) {
        let names = Vec::from_iter(sources.iter().map(|it| Path::new(&it.origin().name)));
        let is_unused = |it: &&Generation| !names.contains(&it.directory.location());
        for all in &self.generations {
            for newer in all.iter().skip_while(is_unused).filter(is_unused) {
                let source = BackupSource::open(&newer.directory).map(Source::Backup);
                if let Err(fault) = source.and_then(|it| plan.search_erasures(&it, replay)) {
                    let name = newer.directory.location().display();
                    plan.unsearched_generations.push(format!("{name}: {fault}"));
                }
            }
        }
    }

    /// Plans with one generation, or with all if that one lacks the texts of an undone erasure.
    pub(super) fn plan(
        &self,
        goal: Goal,
        replay: Replay<'_>,
    ) -> Result<(Vec<Source<'_>>, Plan), RestoreError> {
        let (sources, mut plan) = self.plan_with_newest(goal, replay)?;
        if !plan.partitions.iter().any(PartitionPlan::may_lack_texts) {
            return Ok((sources, plan));
        }
        let all = self.sources_of(&plan.parent_cluster_id)?;
        if all.len() > sources.len() {
            match restore::plan(&all, goal, replay) {
                Ok(better) => return Ok((all, better)),
                Err(fault) => plan
                    .unsearched_generations
                    .push(format!("the other generations: {fault}")),
            }
        }
        Ok((sources, plan))
    }

    /// Plans with the newest generation that covers the goal's time.
    fn plan_with_newest(
        &self,
        goal: Goal,
        replay: Replay<'_>,
    ) -> Result<(Vec<Source<'_>>, Plan), RestoreError> {
        let attempt = |skipped| {
            let sources = self.sources(skipped, goal.accepts_loss)?;
            restore::plan(&sources, goal, replay).map(|plan| (sources, plan))
        };
        let mut result = attempt(0);
        let Some(time_ms) = goal.to_time_ms else {
            return result;
        };
        // A restored cluster has nothing of the time between its cut and its restore.
        let covers = |(_, plan): &(_, Plan)| plan.partitions[0].restored_at_ms <= time_ms;
        let counts = self.generations.iter().map(|all| usable(all).count());
        for skipped in 1..counts.max().unwrap_or(0) {
            result = match result {
                Ok(planned) if covers(&planned) => return Ok(planned),
                Err(RestoreError::Time { to_ms, .. }) if time_ms > to_ms => break,
                Ok(_) | Err(RestoreError::Time { .. }) => attempt(skipped),
                // The damage is the news, unless an older generation makes up for it.
                Err(fault) => attempt(skipped).ok().filter(covers).ok_or(fault),
            };
        }
        result
    }
}
