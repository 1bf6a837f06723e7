//! The directories that `--from` names, and the choice among generations.

use std::path::Path;

use huntlog_backup::generations::{self, Generation};
use huntlog_backup::{Directory, Manifest};
use huntlog_machine::LATEST_LEVEL;
use huntlog_storage::{InspectError, ReadOnlyError, ReadOnlyStorage};

use super::RestoreFailure;
use crate::restore::{
    self, BackupSource, DirectorySource, Goal, Plan, Replay, RestoreError, Source,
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
            let is_intact = Manifest::load(&backup).is_ok_and(|it| it.is_some());
            self.backups.push(backup);
            return Ok((!is_intact && accepts_loss).then(|| {
                format!("{name} has no intact backup.json, and its spare can be older.")
            }));
        }
        let all = generations::list(path)
            .map_err(|error| RestoreFailure::Unreadable(name.clone(), error))?;
        if !all.is_empty() {
            let is_passed_over = all.last().is_some_and(|it| !is_finished(it));
            self.generations.push(all);
            return Ok(
                is_passed_over.then(|| format!("The newest generation in {name} is unfinished."))
            );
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

    /// Returns the sources, with the newest finished generation but `skipped`. Newer ones of the same
    /// cluster are added if they are unfinished, and older ones with `accepts_loss`.
    pub(super) fn sources(
        &self,
        skipped: usize,
        accepts_loss: bool,
    ) -> Result<Vec<Source<'_>>, RestoreError> {
        let mut generations = Vec::new();
        for all in &self.generations {
            let finished = (0..all.len())
                .rev()
                .filter(|it| is_finished(&all[*it]))
                .nth(skipped);
            let Some(chosen) = finished.or(all.iter().rposition(|it| it.manifest().is_some()))
            else {
                continue;
            };
            let newer = all[chosen + 1..].iter().filter(|it| !is_finished(it));
            let older = all[..chosen].iter().filter(|_| accepts_loss);
            let others = newer
                .chain(older.rev())
                .filter(|it| cluster_of(it) == cluster_of(&all[chosen]));
            generations.extend([&all[chosen]].into_iter().chain(others));
        }
        self.with(generations, accepts_loss)
    }

    /// Returns the sources, with all generations of a cluster. A plan's digests show which will do.
    pub(super) fn sources_of(&self, cluster_id: &str) -> Result<Vec<Source<'_>>, RestoreError> {
        let all = self.generations.iter().flatten().rev();
        self.with(
            all.filter(|it| cluster_of(it) == Some(cluster_id))
                .collect(),
            true,
        )
    }

    fn with<'a>(
        &'a self,
        generations: Vec<&'a Generation>,
        accepts_loss: bool,
    ) -> Result<Vec<Source<'a>>, RestoreError> {
        let backups = self
            .backups
            .iter()
            .chain(generations.into_iter().map(|it| &it.directory));
        let backups = backups.map(|it| BackupSource::open(it, accepts_loss).map(Source::Backup));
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

    /// Plans with the newest generation that covers the goal's time.
    pub(super) fn plan(
        &self,
        goal: Goal,
        replay: Replay<'_>,
    ) -> Result<(Vec<Source<'_>>, Plan), RestoreError> {
        let attempt = |skipped| {
            let sources = self.sources(skipped, goal.accepts_loss)?;
            restore::plan(&sources, goal, replay).map(|plan| (sources, plan))
        };
        let newest = attempt(0);
        let Some(time_ms) = goal.to_time_ms else {
            return newest;
        };
        // A restored cluster has nothing of the time between its cut and its restore.
        let covers = |(_, plan): &(_, Plan)| plan.partitions[0].restored_at_ms <= time_ms;
        let is_too_late =
            matches!(newest, Err(RestoreError::Time { to_ms, .. }) if time_ms > to_ms);
        if is_too_late || newest.as_ref().is_ok_and(covers) {
            return newest;
        }
        let counts = self
            .generations
            .iter()
            .map(|all| all.iter().filter(|it| is_finished(it)).count());
        let older = (1..counts.max().unwrap_or(0))
            .filter_map(|skipped| attempt(skipped).ok())
            .find(covers);
        older.map_or(newest, Ok)
    }
}
