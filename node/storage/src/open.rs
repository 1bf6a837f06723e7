//! Opening a data directory: lock, data version, identity, snapshots, log, index, in this
//! order.

use crate::data_version::{DataVersion, NAME};
use crate::error::OpenError;
use crate::files::{Files, OsFiles};
use crate::identity::Identity;
use crate::index::keys::claims;
use crate::index::{self, Index, IndexError, KeyValue, Maintenance, ShrinkingStore};
use crate::indexer::{IndexQueue, Indexer};
use crate::live::{Live, Partitions};
use crate::options::{IndexReport, OpenReport, OpenStep, Options};
use crate::owner::Owner;
use crate::pipeline::{Driver, Pipeline};
use crate::recovery::{
    Context, PriorKnowledge, Recovered, ReplayError, States, bring_up_to_date, recover,
};
use crate::reserve::{check_room, with_reserve};
use crate::segment_files::SegmentFiles;
use crate::snapshot::{self, Catalogue, SnapshotStore};
use crate::state::PartitionState;
use crate::storage::Storage;
use crate::writer::Writer;
use crate::{replacement, segment};
use huntlog_ids::PartitionId;
use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

pub(crate) const LOCK: &str = "lock";

/// A function that opens the existing index. If its argument is `true`, it replaces the index
/// with an empty one.
type IndexOpener<'a> = dyn Fn(bool) -> Result<Arc<dyn KeyValue>, IndexError> + 'a;

impl Storage {
    /// Opens the directory, creating it if needed, and starts the writer. Blocks.
    ///
    /// # Errors
    /// If another process has the directory open, if synced bytes are missing, if this
    /// release does not know the data version, or if the disk fails. An error leaves
    /// acknowledged data unchanged.
    pub fn open(dir: &Path, options: Options) -> Result<(Storage, OpenReport), OpenError> {
        Self::open_on_disk(dir, options, true)
    }

    /// Opens the directory without threads, so that a benchmark sets the pace with [`Storage::step`].
    #[cfg(feature = "bench")]
    pub fn open_stepped(dir: &Path, options: Options) -> Result<(Storage, OpenReport), OpenError> {
        Self::open_on_disk(dir, options, false)
    }

    fn open_on_disk(
        dir: &Path,
        options: Options,
        has_threads: bool,
    ) -> Result<(Storage, OpenReport), OpenError> {
        // sled panics if the clock shows a time before 1970.
        if SystemTime::now() < UNIX_EPOCH {
            return Err(OpenError::Clock);
        }
        let io = |operation| move |error| OpenError::io(operation, dir.display(), error);
        fs::create_dir_all(dir).map_err(io("create"))?;
        let absolute = dir.canonicalize().map_err(io("open"))?;
        // A parent that cannot be read has had this directory before.
        if let Some(Ok(parent)) = absolute.parent().map(fs::File::open) {
            parent.sync_all().map_err(io("sync the parent of"))?;
        }
        let lock = lock(dir)?;
        replacement::settle(dir).map_err(io("finish the compaction of"))?;
        let files = Arc::new(OsFiles::new(dir));
        files.sync_dir("").map_err(io("sync"))?;
        ShrinkingStore::remove_copy(&*files).map_err(io("remove the copy of the index in"))?;
        let index_dir = dir.join(index::DIR);
        let cache_bytes = options.index_cache_bytes;
        let open_index = |anew: bool| -> Result<Arc<dyn KeyValue>, IndexError> {
            if anew && index_dir.exists() {
                fs::remove_dir_all(&index_dir).map_err(|error| {
                    IndexError::Damage(format!("it cannot be removed for a rebuild: {error}"))
                })?;
            }
            Ok(Arc::new(ShrinkingStore::open(files.clone(), cache_bytes)?))
        };
        let mut salt = [0; 16];
        fs::File::open("/dev/urandom")
            .and_then(|mut random| random.read_exact(&mut salt))
            .map_err(|error| OpenError::io("read", "/dev/urandom", error))?;
        open_with(
            files.clone(),
            &open_index,
            options,
            has_threads.then_some(lock),
            salt,
        )
    }

    /// Opens a storage on a simulated disk. It has no threads, so the caller does the work
    /// with [`Storage::step`].
    #[cfg(feature = "simulation")]
    pub fn open_simulated(
        files: &crate::files::SimFiles,
        index: &index::SimIndex,
        options: Options,
    ) -> Result<(Storage, OpenReport), OpenError> {
        let open_index = |anew: bool| -> Result<Arc<dyn KeyValue>, IndexError> {
            if anew {
                index.clear();
            }
            Ok(Arc::new(index.clone()))
        };
        open_with(
            Arc::new(files.clone()),
            &open_index,
            options,
            None,
            *b"simulated salt 1",
        )
    }
}

/// Takes the directory's lock, which the operating system releases on any kind of process exit.
fn lock(dir: &Path) -> Result<fs::File, OpenError> {
    let path = dir.join(LOCK);
    let io = |error| OpenError::io("lock", path.display(), error);
    let mut file = fs::File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(io)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(fs::TryLockError::WouldBlock) => {
            let mut holder = String::new();
            // The holder's id is only for the message, so a failed read does not matter.
            let _ = file.read_to_string(&mut holder);
            return Err(OpenError::Locked {
                path: path.display().to_string(),
                holder: holder.trim().parse().ok(),
            });
        }
        Err(fs::TryLockError::Error(error)) => return Err(io(error)),
    }
    // The padding lets the id be overwritten in place. A full copy-on-write file system can refuse
    // even that, which must not stop the start: the id is only for a message.
    write!(file, "{:<10}", std::process::id()).ok();
    Ok(file)
}

pub(crate) fn open_with(
    files: Arc<dyn Files>,
    open_index: &IndexOpener<'_>,
    options: Options,
    lock: Option<fs::File>,
    fresh_salt: [u8; 16],
) -> Result<(Storage, OpenReport), OpenError> {
    with_reserve(&*files, options.reserve_bytes, || {
        // A clone shares the lock, so no other process gets it between two attempts.
        let lock = lock.as_ref().map(fs::File::try_clone).transpose();
        let lock = lock.map_err(files.failed("lock", LOCK))?;
        open_once(files.clone(), open_index, &options, lock, fresh_salt)
    })
}

fn open_once(
    files: Arc<dyn Files>,
    open_index: &IndexOpener<'_>,
    options: &Options,
    lock: Option<fs::File>,
    fresh_salt: [u8; 16],
) -> Result<(Storage, OpenReport), OpenError> {
    let started = Instant::now();
    settle_names(&*files)?;
    // Check the version first: if a later release wrote the directory, its other files may be
    // unreadable.
    let version = DataVersion::load(&*files, options.data_version_max)?;
    let identity = Identity::load(&*files)?;
    let version = match version {
        Some(version) => version,
        None => first_version(&*files, identity.is_some(), fresh_salt)?,
    };
    let catalogue = Catalogue::open(files.clone())?;
    let markers = replacement::load_markers(&*files)?;

    // The log is the source of truth, and the index follows it.
    let context = Context {
        files: &files,
        salt: version.salt,
        options,
    };
    let known = PriorKnowledge {
        in_use: version.in_use || identity.is_some(),
        identified: identity.is_some(),
    };
    check_room(&*files, options.reserve_bytes)?;
    let recovered = recover(&context, known)?;
    let version = mark_in_use(&*files, version)?;
    let (index, index_report) = open_and_replay(&context, open_index, &recovered, version.version)?;
    // The index's directory may be new, so its name has to be synced.
    files.sync_dir("").map_err(files.failed("sync", ""))?;
    let logs = load_logs(&*files, recovered.engine.states(), &index)?;

    let report = OpenReport {
        fresh: recovered.fresh,
        cut: recovered.cut,
        frames_rewritten: recovered.frames_rewritten,
        index: index_report,
        segments: recovered.engine.closed().len() + 1,
        log_bytes: recovered.log_bytes,
        took: started.elapsed(),
    };

    // A simulated directory has no lock, and no thread.
    let driver = match lock {
        Some(_) => Driver::Threads,
        None => Driver::Caller(options.on_queued.clone()),
    };
    let claimed = logs.iter().map(|(id, log)| (*id, log.claims.clone()));
    let kept_starts = logs.iter().map(|(id, log)| (*id, log.state.kept_start()));
    let maintenance = Maintenance::resume(kept_starts.collect());
    let queue = IndexQueue::new(lock.is_some(), options.unindexed_bytes);
    let indexer = Indexer::new(index, claimed.collect(), maintenance, queue);
    let segments = SegmentFiles::new(files.clone(), version.salt);
    let pipeline = Pipeline::new(
        files,
        Partitions::new(logs, options.tail_bytes),
        Writer::new(recovered.engine, segments, options.queue_bytes),
        indexer,
        driver,
        options,
    );
    let owner = Owner::start(pipeline, lock)?;
    let snapshots = SnapshotStore::new(owner.clone(), catalogue);
    Ok((
        Storage::new(owner, snapshots, identity, version, markers),
        report,
    ))
}

/// Creates the directories, and syncs them. If the last process was killed between a rename and
/// the directory's sync, the new name is visible but not durable. It must be synced before
/// anything relies on it.
fn settle_names(files: &dyn Files) -> Result<(), OpenError> {
    for dir in [segment::DIR, snapshot::DIR] {
        files.create_dir(dir).map_err(files.failed("create", dir))?;
    }
    for dir in ["", segment::DIR, snapshot::DIR] {
        files.sync_dir(dir).map_err(files.failed("sync", dir))?;
    }
    // Free the space of removed files now, since on a full disk the first write needs it.
    // This is safe: the syncs above made the removal of their old names durable.
    if let Err(error) = files.resume_removing() {
        tracing::warn!(%error, "files that were removed before this start keep their space");
    }
    Ok(())
}

/// Writes the data version of a directory that was never in use.
fn first_version(
    files: &dyn Files,
    identified: bool,
    fresh_salt: [u8; 16],
) -> Result<DataVersion, OpenError> {
    let segments = files
        .list(segment::DIR)
        .map_err(files.failed("list", segment::DIR))?;
    if identified
        || segments
            .iter()
            .any(|name| segment::number_of(name).is_some())
    {
        let what = "the data version is missing, though the directory was in use";
        return Err(files.damaged(NAME, 0, what));
    }
    save_version(files, DataVersion::fresh(fresh_salt))
}

/// Marks the directory as in use, now that its first segment is synced: from now on, a
/// missing log is data loss.
fn mark_in_use(files: &dyn Files, version: DataVersion) -> Result<DataVersion, OpenError> {
    if version.in_use {
        return Ok(version);
    }
    let in_use = true;
    save_version(files, DataVersion { in_use, ..version })
}

fn save_version(files: &dyn Files, version: DataVersion) -> Result<DataVersion, OpenError> {
    match version.save(files) {
        Ok(()) => Ok(version),
        Err(error) => Err(files.failed("write", NAME)(error)),
    }
}

/// Loads the logs of all partitions, with their records and committed ids from the index.
fn load_logs(
    files: &dyn Files,
    states: &States,
    index: &Index,
) -> Result<BTreeMap<PartitionId, Live>, OpenError> {
    let load = |id: PartitionId, state: &PartitionState| {
        let mut claims = index.claims(id)?;
        claims::remove(&mut claims, 0..state.kept_start());
        // The index is written after the log, so a committed id that is not in the log is
        // wrong.
        let committed = index.committed(id)?.filter(|id| {
            state.purged.is_some_and(|purged| id.index <= purged.index)
                || state.id_at(id.index) == Some(*id)
        });
        Ok((id, Live::recovered(state.clone(), committed, claims)))
    };
    let logs = states.iter().map(|(id, state)| load(*id, state));
    let logs: Result<_, IndexError> = logs.collect();
    logs.map_err(|fault| unusable(files, fault))
}

fn unusable(files: &dyn Files, fault: IndexError) -> OpenError {
    OpenError::Index {
        path: files.path(index::DIR).display().to_string(),
        reason: fault.reason(),
    }
}

/// Opens the index and brings it up to date; rebuilds it if it is damaged in any way.
fn open_and_replay(
    context: &Context<'_>,
    open_index: &IndexOpener<'_>,
    recovered: &Recovered,
    data_version: u32,
) -> Result<(Index, IndexReport), OpenError> {
    let files = &**context.files;
    let closed: Vec<(u64, u64, u64)> = recovered
        .engine
        .closed()
        .iter()
        .map(|segment| (segment.number, segment.end, segment.footer.entries()))
        .collect();
    let replay = |step| -> Result<_, ReplayError> {
        let index = Index::new(open_index(step == OpenStep::Rebuild)?);
        index.set_data_version(data_version);
        let was_empty = index.cursor() == Ok(None) && !closed.is_empty();
        let frames = bring_up_to_date(context, &index, &closed, &recovered.first_batch, step)?;
        Ok((index, was_empty, frames))
    };

    let marked = files.open(index::REBUILD).is_ok();
    let mut anew = marked.then(|| "a lookup found it damaged".to_owned());
    let (index, was_empty, frames) = loop {
        let step = match anew {
            Some(_) => OpenStep::Rebuild,
            None => OpenStep::Replay,
        };
        let fault = match replay(step) {
            Ok(replayed) => break replayed,
            Err(ReplayError::Log(error)) => return Err(error),
            Err(ReplayError::Index(fault)) => fault,
        };
        // A full disk leaves the index intact, and a rebuild would take even more space.
        if fault.is_disk_full() {
            let full = std::io::Error::new(std::io::ErrorKind::StorageFull, fault.reason());
            let index = files.path(index::DIR);
            return Err(OpenError::io("opening the index", index.display(), full));
        }
        if anew.is_some() {
            return Err(unusable(files, fault));
        }
        let reason = fault.reason();
        tracing::error!(
            reason,
            "the index is damaged; rebuilding it from the segments"
        );
        anew = Some(reason);
    };

    if marked {
        index.sync().map_err(|fault| unusable(files, fault))?;
        files
            .remove(index::REBUILD)
            .and_then(|()| files.sync_dir(""))
            .map_err(files.failed("remove", index::REBUILD))?;
    }
    let reason = anew.or_else(|| was_empty.then(|| "it was empty".to_owned()));
    let report = match reason {
        Some(reason) => IndexReport::Rebuilt { reason, frames },
        None => IndexReport::Replayed { frames },
    };
    Ok((index, report))
}
