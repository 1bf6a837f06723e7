//! The data directory that a restore writes.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use huntlog_machine::LATEST_LEVEL;
use huntlog_storage::{Options, Storage};
use huntlog_util::path::{absolute, create_dir, inherit_owner};

use super::{RestoreArgs, RestoreFailure};
use crate::config::Config;
use crate::platform::RestoreMarker;
use crate::restore::{self, Plan, Replay, RestoreError, Source};

impl RestoreArgs {
    /// Writes the data directory, and returns the last line for the operator.
    pub(super) fn write(
        &self,
        sources: &[Source<'_>],
        plan: &Plan,
        replay: Replay<'_>,
        config: &Config,
    ) -> Result<String, RestoreFailure> {
        // A node may have started there meanwhile.
        let dir = &self.check_target(config)?;
        if config.node.data_dir.is_relative() {
            let relative = config.node.data_dir.display();
            writeln!(
                io::stderr(),
                "huntlog-node: warning: node.data_dir {relative} is relative; a node that starts in another working directory than this command forms an empty cluster instead"
            )?;
        }
        let options = Options {
            data_version_max: LATEST_LEVEL,
            ..Options::default()
        };
        create_dir(dir, 0o700).map_err(unwritten)?;
        let marker = RestoreMarker::create(dir).map_err(unwritten)?;
        let (storage, _) = Storage::open(dir, options).map_err(unwritten)?;
        restore::write(sources, plan, replay, config, &storage)?;
        storage.close().map_err(unwritten)?;
        inherit_owners(dir).map_err(unwritten)?;
        marker.remove().map_err(unwritten)?;
        let Some(file) = &self.plan else {
            return Ok(format!(
                "Restored into {}. Start this node, and the others with empty data directories.\n{}",
                dir.display(),
                expected_members(config)
            ));
        };
        let done = done_file(file, config);
        if let Err(error) = fs::write(&done, "") {
            let done = done.display();
            writeln!(
                io::stderr(),
                "huntlog-node: warning: {done} cannot be written ({error}), so nothing refuses this plan a second time; delete the plan once the cluster runs"
            )?;
        }
        Ok(format!(
            "Restored into {}. Restore the other nodes by the same plan, and start them all.",
            dir.display()
        ))
    }

    /// Checks that the node of `config` can be restored, and returns its absolute data directory.
    pub(super) fn check_target(&self, config: &Config) -> Result<PathBuf, RestoreFailure> {
        let (own_id, dir) = (config.node.id, &config.node.data_dir);
        let dir = absolute(dir);
        let lowest = config.cluster.initial_members.iter().map(|it| it.id).min();
        let mut fault = match &self.plan {
            None => lowest.filter(|id| *id != own_id).map(|lowest| format!(
                "this is node {own_id}, and node {lowest} forms the cluster: restore only there, and start the others with empty data directories. {}",
                expected_members(config)
            )),
            Some(file) => Some(done_file(file, config)).filter(|it| it.exists()).map(|done| format!(
                "node {own_id} was restored by this plan before, and a second time would repeat its votes and epochs; write a new plan for all nodes, or if it never ran, remove {}",
                done.display()
            )),
        };
        let existing = dir.ancestors().find_map(|it| it.canonicalize().ok());
        let mut sources = self.from.iter().filter_map(|it| it.canonicalize().ok());
        // Other errors are reported when the directory is created.
        let names = fs::read_dir(&dir).into_iter().flatten().flatten();
        let name = names
            .map(|it| it.file_name())
            .filter(|it| it != "lost+found")
            .min();
        if let Some(name) = name.filter(|_| fault.is_none()) {
            return Err(RestoreFailure::NotEmpty(dir.display().to_string(), name));
        }
        if sources.any(|source| existing.as_ref().is_some_and(|it| it.starts_with(&source))) {
            fault.get_or_insert(format!(
                "node.data_dir {} is inside a source; choose a directory outside it",
                dir.display()
            ));
        }
        fault.map_or(Ok(dir), |text| Err(RestoreFailure::Configuration(text)))
    }
}

/// Says whom the restored node will wait for. The list may be older than a change of the members.
fn expected_members(config: &Config) -> String {
    let members = config.cluster.initial_members.iter();
    let members = members.map(|member| format!("node {} at {}", member.id, member.peer_address));
    match Vec::from_iter(members).join(", ").as_str() {
        "" => {
            "cluster.initial_members is not set, so form the cluster with `huntctl cluster init`."
                .to_owned()
        }
        members => format!(
            "The cluster forms once all of cluster.initial_members run: {members}. If that list is out of date, correct it on every node first."
        ),
    }
}

fn unwritten(error: impl std::error::Error + Send + Sync + 'static) -> RestoreError {
    RestoreError::Write(error.into())
}

/// Returns the file that says that the node of `config` was restored by the plan in `file`.
fn done_file(file: &Path, config: &Config) -> PathBuf {
    file.with_added_extension(format!("node{}.done", config.node.id))
}

/// Gives all that root has written in `dir` to the owner of `dir`.
fn inherit_owners(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name() != "lost+found" {
            inherit_owner(&entry.path())?;
            if entry.file_type()?.is_dir() {
                inherit_owners(&entry.path())?;
            }
        }
    }
    Ok(())
}
