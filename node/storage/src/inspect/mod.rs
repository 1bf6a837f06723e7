//! Read-only inspection of a data directory: its contents, and how a node would start with it.
//!
//! Nothing is written: every file is opened for reading. sled changes its files even when it
//! only reads, so the index is copied to the temporary directory and opened there. Meanwhile, a
//! shared lock keeps nodes from starting on the data directory.

mod index;
mod log;
mod report;
mod segments;

pub(crate) use index::copy as copy_index;
pub(crate) use report::IdentityInspection;
pub use report::{
    Finding, FrameCounts, IndexInspection, Inspection, PartitionInspection, RecordsInspection,
    SegmentInspection, Severity, SnapshotInspection,
};

use crate::data_version::{self, DataVersion, FIRST_DATA_VERSION};
use crate::error::{OpenError, newer};
use crate::files::{Files, ReadOnlyFiles};
use crate::identity::Identity;
use crate::open::LOCK;
use crate::recovery::States;
use crate::segment;
use crate::snapshot::{self, RawSnapshot, SnapshotInfo, SnapshotReader};
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

const REJOIN: &str = "move this directory away and rejoin the cluster under a new node id, or restore the file from a copy of this very directory";

/// A hook for the progress of an inspection: bytes read and bytes in total, both
/// approximate.
pub(crate) type InspectProgressHook = Arc<dyn Fn(u64, u64) + Send + Sync>;

#[derive(Clone)]
pub struct InspectOptions {
    /// Whether to verify every checksum, and to compare the index with the segments. Otherwise
    /// the inspection reads only what a node reads at startup.
    pub verify: bool,
    /// The newest data version that can be opened; a higher one is a finding.
    pub data_version_max: u32,
    pub on_progress: Option<InspectProgressHook>,
}

impl Default for InspectOptions {
    fn default() -> Self {
        Self {
            verify: false,
            data_version_max: FIRST_DATA_VERSION,
            on_progress: None,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    #[error(
        "{path} is not a data directory: it has neither {} nor {}",
        data_version::NAME,
        segment::DIR
    )]
    NotADataDirectory { path: String },
    #[error(
        "a compaction of {path} was interrupted; start the node or run `huntlog-node compact` to finish it"
    )]
    Compacting { path: String },
    #[error("{path} is in use by a node{}; stop it first, because concurrent writes would look like damage", holder.map(|p| format!(" (pid {p})")).unwrap_or_default())]
    InUse {
        path: String,
        /// The node's process id, if the lock file has it.
        holder: Option<u32>,
    },
    #[error("{operation} failed on {path}: {source}")]
    Io {
        operation: &'static str,
        path: String,
        #[source]
        source: io::Error,
    },
}

type Check<T> = fn(T) -> Option<String>;

/// Inspects a data directory that no node has open, and changes nothing in it. Blocks.
/// Meanwhile no node can start on the directory, as if another node had it open.
///
/// `identity` and `snapshot` return the faults in content that is opaque to storage.
///
/// # Errors
/// If a node has the directory open, or if there is no such directory. Damage inside it is
/// a [`Finding`].
pub fn inspect(
    dir: &Path,
    options: &InspectOptions,
    identity: Check<Identity>,
    snapshot: Check<SnapshotReader>,
) -> Result<Inspection, InspectError> {
    let _lock = lock_for_reading(dir)?;
    let mut inspector = Inspector::new(dir, options).map_err(io_error("read", dir))?;
    let inspected = inspector.inspect(identity, snapshot);
    inspected.map_err(io_error("read", dir))?;
    Ok(inspector.inspection)
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> InspectError {
    let path = path.display().to_string();
    move |source| InspectError::Io {
        operation,
        path,
        source,
    }
}

/// Checks that `dir` is a data directory, and keeps nodes from starting on it.
pub(crate) fn lock_for_reading(dir: &Path) -> Result<Option<fs::File>, InspectError> {
    fs::read_dir(dir).map_err(io_error("open", dir))?;
    let has = |name| dir.join(name).exists();
    if has(crate::replacement::COMMITTED) {
        let path = dir.display().to_string();
        return Err(InspectError::Compacting { path });
    }
    if !has(data_version::NAME) && !has(segment::DIR) {
        return Err(InspectError::NotADataDirectory {
            path: dir.display().to_string(),
        });
    }
    lock(dir)
}

/// Takes a shared lock, which keeps nodes from starting on the directory; `None` if there
/// is no lock file, because no node ever started there.
fn lock(dir: &Path) -> Result<Option<fs::File>, InspectError> {
    let path = dir.join(LOCK);
    let io = io_error("lock", &path);
    let mut file = match fs::File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io(error)),
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(fs::TryLockError::WouldBlock) => {
            let mut holder = String::new();
            // The holder's id is only for the message, so a failed read does not matter.
            let _ = file.read_to_string(&mut holder);
            Err(InspectError::InUse {
                path: path.display().to_string(),
                holder: holder.trim().parse().ok(),
            })
        }
        Err(fs::TryLockError::Error(error)) => Err(io(error)),
    }
}

struct Inspector<'a> {
    dir: &'a Path,
    files: Arc<dyn Files>,
    options: &'a InspectOptions,
    inspection: Inspection,
    identity_missing: bool,
    bytes_done: u64,
    bytes_all: u64,
}

impl<'a> Inspector<'a> {
    fn new(dir: &'a Path, options: &'a InspectOptions) -> io::Result<Self> {
        Ok(Self {
            dir,
            files: Arc::new(ReadOnlyFiles::new(dir)),
            options,
            inspection: Inspection {
                dir: dir.to_owned(),
                data_version: None,
                in_use: None,
                identity: None,
                mark: None,
                synced_to: None,
                segments: Vec::new(),
                partitions: Vec::new(),
                snapshots: Vec::new(),
                index: index::look_at(dir)?,
                findings: Vec::new(),
                verified: options.verify,
            },
            identity_missing: false,
            bytes_done: 0,
            bytes_all: 0,
        })
    }

    fn add_finding(
        &mut self,
        severity: Severity,
        file: impl Into<String>,
        position: Option<u64>,
        what: impl Into<String>,
        what_to_do: impl Into<String>,
    ) {
        self.inspection.findings.push(Finding {
            severity,
            file: file.into(),
            position,
            what: what.into(),
            what_to_do: what_to_do.into(),
        });
    }

    fn say_path(&mut self, severity: Severity, name: &str, what: &str, what_to_do: &str) {
        let file = self.files.path(name).display().to_string();
        self.add_finding(severity, file, None, what, what_to_do);
    }

    /// Adds a finding for an error that would keep a node from opening the directory.
    fn refused(&mut self, error: OpenError) {
        match error {
            OpenError::Damaged {
                file,
                position,
                what,
            } => self.add_finding(Severity::Refused, file, Some(position), what, REJOIN),
            OpenError::Version {
                path,
                found,
                supported,
                release,
            } => {
                self.inspection.data_version = Some(found);
                self.add_finding(
                    Severity::Refused,
                    path,
                    None,
                    format!(
                        "the data version is {found}, this release reads versions up to {supported}"
                    ),
                    format!("use {}", newer(&release)),
                );
            }
            OpenError::Io { file, source, .. } if source.kind() == io::ErrorKind::IsADirectory => {
                let what_to_do = "move it away";
                self.add_finding(
                    Severity::Refused,
                    file,
                    None,
                    source.to_string(),
                    what_to_do,
                );
            }
            OpenError::Io {
                operation,
                file,
                source,
            } => self.add_finding(
                Severity::Refused,
                file,
                None,
                format!("{operation} failed: {source}"),
                "check the disk",
            ),
            other @ (OpenError::Locked { .. } | OpenError::Clock | OpenError::Index { .. }) => {
                let dir = self.dir.display().to_string();
                self.add_finding(Severity::Refused, dir, None, other.to_string(), REJOIN);
            }
        }
    }

    fn read(&mut self, bytes: u64) {
        self.bytes_done += bytes;
        if let Some(hook) = &self.options.on_progress {
            hook(self.bytes_done.min(self.bytes_all), self.bytes_all);
        }
    }

    fn inspect(&mut self, check: Check<Identity>, load: Check<SnapshotReader>) -> io::Result<()> {
        match Identity::load(&*self.files) {
            Ok(identity) => {
                self.identity_missing = identity.is_none();
                if let Some(what) = identity.clone().and_then(check) {
                    self.say_path(Severity::Refused, crate::identity::NAME, &what, REJOIN);
                }
                self.inspection.identity = identity.map(|identity| IdentityInspection {
                    cluster_id: identity.cluster_id,
                    cluster_name: identity.cluster_name,
                    node_id: identity.node_id,
                    node_uuid: identity.node_uuid,
                    members_bytes: identity.members.len(),
                });
            }
            Err(error) => self.refused(error),
        }
        let snapshots = match self.files.list(snapshot::DIR) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        self.bytes_all = self.bytes_to_read(&snapshots)?;
        let mut states = States::new();
        match DataVersion::load(&*self.files, self.options.data_version_max) {
            Ok(Some(version)) => {
                self.inspection.data_version = Some(version.version);
                self.inspection.in_use = Some(version.in_use);
                states = self.log(version)?;
            }
            Ok(None) => {
                let what = "the data version is missing, though the directory was in use";
                self.say_path(Severity::Refused, data_version::NAME, what, REJOIN);
            }
            Err(error) => self.refused(error),
        }
        for name in &snapshots {
            self.snapshot(name, load)?;
        }
        self.reach(&states, &snapshots);
        self.remarks();
        self.bytes_done = self.bytes_all;
        self.read(0);
        Ok(())
    }

    /// Whether to read the frames of sealed segments: with `--verify`, or if the index needs a
    /// rebuild, because the node would then read them at startup.
    fn reads_all_segments(&self) -> bool {
        let index = &self.inspection.index;
        self.options.verify || !index.present || index.rebuild_marked
    }

    /// Returns the total number of bytes to read, for progress reports.
    fn bytes_to_read(&self, snapshots: &[String]) -> io::Result<u64> {
        if !self.options.verify {
            return Ok(0);
        }
        let mut bytes = 0;
        let segments = self.files.list(segment::DIR).unwrap_or_default();
        for name in &segments {
            // Each segment is read twice: to verify its frames, and to check the locations in
            // the index.
            bytes += 2 * fs::metadata(self.dir.join(segment::DIR).join(name))?.len();
        }
        for name in snapshots {
            bytes += fs::metadata(self.dir.join(snapshot::DIR).join(name))?.len();
        }
        Ok(bytes)
    }

    fn snapshot(&mut self, listed: &str, load: Check<SnapshotReader>) -> io::Result<()> {
        let name = format!("{}/{listed}", snapshot::DIR);
        if !listed.ends_with(".snapshot") {
            let (what, what_to_do) = match listed.ends_with(".tmp") {
                true => (
                    "a snapshot that was not finished",
                    "nothing: the next start removes it",
                ),
                false => (
                    "not a snapshot in use, such as a damaged one that was set aside",
                    "look at it, or remove it",
                ),
            };
            self.say_path(Severity::Note, &name, what, what_to_do);
            return Ok(());
        }
        let files = self.files.clone();
        let whole = self.options.verify;
        let verdict = snapshot::verify(&*files, &name, whole, &mut |bytes| self.read(bytes))?;
        let file = files.path(&name).display().to_string();
        let misnamed = verdict
            .header
            .is_some_and(|(partition, id)| !snapshot::file_names(partition, id).contains(&name));
        let fault = verdict.fault.or(misnamed.then(|| {
            let what = "the file's name is another snapshot's".to_owned();
            (0, what)
        }));
        let fault = fault.or_else(|| {
            let (partition, log_id) = verdict.header?;
            let info = SnapshotInfo {
                partition,
                log_id,
                size_bytes: verdict.size_bytes,
                path: files.path(&name),
            };
            let reader = SnapshotReader::open(RawSnapshot::new(files.open(&name).ok()?, info));
            Some((0, format!("it cannot be loaded: {}", load(reader.ok()?)?)))
        });
        self.inspection.snapshots.push(SnapshotInspection {
            file: file.clone(),
            partition: verdict.header.map(|(partition, _)| partition),
            last: verdict.header.map(|(_, id)| id),
            size_bytes: verdict.size_bytes,
            checksum_ok: fault.is_none(),
        });
        if let Some((position, what)) = fault {
            let what_to_do =
                "nothing: the node sets it aside and uses an older one, the log, or another node's";
            self.add_finding(Severity::Repaired, file, Some(position), what, what_to_do);
        }
        Ok(())
    }

    /// Checks that each partition's state can be rebuilt from the undamaged snapshots and
    /// the kept log.
    fn reach(&mut self, states: &States, names: &[String]) {
        for (partition, state) in states {
            let whole =
                self.inspection.snapshots.iter().filter(|snapshot| {
                    snapshot.checksum_ok && snapshot.partition == Some(*partition)
                });
            let newest = whole
                .filter_map(|snapshot| snapshot.last)
                .max_by_key(|id| id.index);
            let Err(missing) = snapshot::to_replay(state, newest.map(|id| id.index)) else {
                continue;
            };
            let lost = snapshot::lost_file(names, *partition, missing.start);
            let file = self.files.path(&lost).display().to_string();
            // No older snapshot can stand in for the damaged ones, so drop the findings that
            // call their damage repairable.
            let findings = &mut self.inspection.findings;
            findings.retain(|finding| {
                finding.severity != Severity::Repaired
                    || snapshot::place_of_path(&finding.file)
                        .is_none_or(|(of, id)| of != *partition || id.index < missing.start)
            });
            let what = snapshot::describe(&missing, *partition);
            self.add_finding(Severity::Refused, file, Some(0), what, REJOIN);
        }
    }

    /// Adds the findings that need no further reading, and sorts all findings.
    fn remarks(&mut self) {
        let used = self.inspection.in_use == Some(true);
        let index = crate::index::DIR;
        if used && !self.inspection.index.present {
            let what = "the index is missing";
            let what_to_do = "nothing: the next start rebuilds the index and the apply records from the segments";
            self.say_path(Severity::Repaired, index, what, what_to_do);
        }
        if self.inspection.index.rebuild_marked {
            let what = "a lookup found the index damaged";
            let what_to_do = "nothing: the next start rebuilds the index and the apply records from the segments";
            self.say_path(Severity::Repaired, crate::index::REBUILD, what, what_to_do);
        }
        // The worst findings come first.
        let findings = &mut self.inspection.findings;
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    }
}
