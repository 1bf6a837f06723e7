//! Removal of large files, step by step.
//!
//! A file system frees a deleted file in one journal transaction. With the mount option
//! `discard`, it also reports every freed block to the disk. Every fdatasync waits for that
//! transaction, including the log's: for a file of 64 MiB it took 20 ms, and more when
//! several nodes shared a disk. So a removed file is only renamed at first, and a thread
//! then truncates it in small transactions.

use crate::limits::REMOVED_FILES_MAX;
use parking_lot::Mutex;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

/// Directory of removed files whose space is not freed yet; their names are numbers.
pub(crate) const DIR: &str = "removed";
/// Bytes freed in one transaction.
const STEP_BYTES: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct Remover {
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The queue of the remover's thread. Queue and thread are created at the first removal.
    /// When the queue is dropped, the thread removes the remaining files and ends.
    queue: Option<SyncSender<Removed>>,
    /// The last number given to a file.
    last: u64,
}

#[derive(Debug)]
struct Removed {
    path: PathBuf,
    /// The directory that the file was in.
    from: PathBuf,
}

impl Remover {
    pub(super) fn new(root: &Path) -> Self {
        Self {
            dir: root.join(DIR),
            state: Mutex::default(),
        }
    }

    /// Resumes the removals that an earlier process did not finish.
    pub(super) fn resume(&self) -> io::Result<()> {
        let listed = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            listed => listed?,
        };
        for entry in listed {
            let entry = entry?;
            let name = entry.file_name();
            let number = name.to_str().and_then(|name| name.parse::<u64>().ok());
            if number.is_some() && entry.file_type()?.is_file() {
                self.state.lock().enqueue(Removed {
                    path: entry.path(),
                    from: self.dir.clone(),
                })?;
            }
        }
        Ok(())
    }

    /// Removes a file; its name is gone when this returns.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        match state.set_aside(&self.dir, path) {
            Ok(removed) => state.enqueue(removed),
            // Delete the file directly: a full disk may have no room to create `removed/`.
            Err(_) => fs::remove_file(path),
        }
    }
}

impl State {
    fn set_aside(&mut self, dir: &Path, path: &Path) -> io::Result<Removed> {
        fs::create_dir_all(dir)?;
        let removed = loop {
            self.last += 1;
            let unused = dir.join(self.last.to_string());
            if !unused.exists() {
                break unused;
            }
        };
        fs::rename(path, &removed)?;
        Ok(Removed {
            path: removed,
            from: path.parent().unwrap_or(path).to_owned(),
        })
    }

    fn enqueue(&mut self, removed: Removed) -> io::Result<()> {
        if self.queue.is_none() {
            match spawn() {
                Ok(queue) => self.queue = Some(queue),
                Err(error) => {
                    tracing::warn!(%error, "cannot start the thread that removes files incrementally");
                }
            }
        }
        let unsent = match &self.queue {
            Some(queue) => queue.try_send(removed).err().map(|error| match error {
                TrySendError::Full(removed) | TrySendError::Disconnected(removed) => removed,
            }),
            None => Some(removed),
        };
        unsent.map_or(Ok(()), |removed| fs::remove_file(removed.path))
    }
}

fn spawn() -> io::Result<SyncSender<Removed>> {
    let (sender, receiver) = sync_channel(REMOVED_FILES_MAX);
    std::thread::Builder::new()
        .name("file-remover".to_owned())
        .spawn(move || run(&receiver))?;
    Ok(sender)
}

fn run(files: &Receiver<Removed>) {
    while let Ok(removed) = files.recv() {
        let file = fs::File::options().write(true).open(&removed.path);
        if let Ok(file) = &file
            && let Err(error) = cut_down(file, &removed.from)
        {
            let file = removed.path.display();
            tracing::warn!(%file, %error, "a file cannot be removed incrementally");
        }
        // The file stays locked until it is unlinked, so that nobody can open it meanwhile.
        if let Err(error) = fs::remove_file(&removed.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            let file = removed.path.display();
            tracing::warn!(%file, %error, "a removed file stays until the next start");
        }
    }
}

/// Truncates a removed file step by step, unless it is still in use. `from` is the
/// directory that the file was in.
fn cut_down(file: &fs::File, from: &Path) -> io::Result<()> {
    let found = file.metadata()?;
    // A file that has another hard link, or is open for reading, must stay whole.
    if found.nlink() > 1 || file.try_lock().is_err() {
        return Ok(());
    }
    // Make the rename durable first, or a power cut could bring back the truncated file under
    // its old name. If its directory has been removed since, that removal is made durable.
    let dir = match (fs::File::open(from), from.parent()) {
        (Err(error), Some(parent)) if error.kind() == io::ErrorKind::NotFound => {
            fs::File::open(parent)
        }
        (opened, _) => opened,
    };
    dir?.sync_all()?;
    let mut size = found.size();
    while size > STEP_BYTES {
        size -= STEP_BYTES;
        file.set_len(size)?;
        file.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{Files, OsFiles};
    use super::*;

    const NAME: &str = "segments/a";
    const FILE_BYTES: u64 = 10 << 20;

    struct World {
        dir: tempfile::TempDir,
        files: OsFiles,
        queue: Receiver<Removed>,
    }

    impl World {
        /// Creates a directory with one file, and a remover whose thread the test runs
        /// itself.
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let files = OsFiles::new(dir.path());
            files.create_dir("segments").unwrap();
            let bytes = vec![7; 10 << 20];
            files.create(NAME).unwrap().write_at(&bytes, 0).unwrap();
            let (sender, queue) = sync_channel(2);
            files.remover().state.lock().queue = Some(sender);
            Self { dir, files, queue }
        }

        /// Runs the remover's thread until its queue is empty.
        fn run(&self) {
            drop(self.files.remover().state.lock().queue.take());
            run(&self.queue);
            assert_eq!(self.files.list(DIR).unwrap_or_default(), [""; 0]);
        }

        /// Opens the file without a lock, unlike the storage.
        fn open_unlocked(&self) -> fs::File {
            fs::File::open(self.dir.path().join(NAME)).unwrap()
        }
    }

    fn size(file: &fs::File) -> u64 {
        file.metadata().unwrap().size()
    }

    #[test]
    fn a_removed_file_is_renamed_at_once_and_truncated_in_steps() {
        let world = World::new();
        let unlocked = world.open_unlocked();
        world.files.remove_gradually(NAME).unwrap();
        assert!(world.files.list("segments").unwrap().is_empty());
        assert_eq!(size(&unlocked), FILE_BYTES);
        world.run();
        assert_eq!(size(&unlocked), FILE_BYTES - 2 * STEP_BYTES);
        let again = world.files.remove_gradually(NAME);
        assert_eq!(again.unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_file_is_truncated_in_steps_even_if_its_directory_is_gone() {
        let world = World::new();
        let unlocked = world.open_unlocked();
        world.files.remove_gradually(NAME).unwrap();
        fs::remove_dir(world.files.path("segments")).unwrap();
        world.run();
        assert_eq!(size(&unlocked), FILE_BYTES - 2 * STEP_BYTES);
    }

    #[test]
    fn an_open_file_is_not_truncated() {
        let world = World::new();
        let open = world.files.open(NAME).unwrap();
        world.files.remove_gradually(NAME).unwrap();
        world.run();
        assert_eq!(open.size().unwrap(), FILE_BYTES);
    }

    #[test]
    fn a_hard_linked_file_is_not_truncated() {
        let world = World::new();
        let other = world.dir.path().join("other");
        fs::hard_link(world.dir.path().join(NAME), &other).unwrap();
        world.files.remove_gradually(NAME).unwrap();
        world.run();
        assert_eq!(fs::metadata(other).unwrap().size(), FILE_BYTES);
    }

    #[test]
    fn opening_a_file_under_removal_fails_with_not_found() {
        let world = World::new();
        let cutting = world.open_unlocked();
        cutting.try_lock().unwrap();
        let error = world.files.open(NAME).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        drop(cutting);
        let opened = world.open_unlocked();
        world.files.remove(NAME).unwrap();
        let error = super::super::keep_whole(&opened).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn removal_resumes_after_a_restart() {
        let world = World::new();
        world.files.remove_gradually(NAME).unwrap();
        let dir = world.dir.path().join(DIR);
        fs::write(dir.join("of somebody else"), "kept").unwrap();

        let files = OsFiles::new(world.dir.path());
        let (sender, queue) = sync_channel(2);
        files.remover().state.lock().queue = Some(sender);
        files.resume_removing().unwrap();
        // A newly removed file does not reuse the leftover file's number.
        files.create(NAME).unwrap().write_at(b"another", 0).unwrap();
        files.remove_gradually(NAME).unwrap();
        assert_eq!(files.list(DIR).unwrap(), ["1", "2", "of somebody else"]);
        drop(files.remover().state.lock().queue.take());
        run(&queue);
        assert_eq!(files.list(DIR).unwrap(), ["of somebody else"]);
    }

    /// The thread's queue is limited, here to two files (I11 of `docs/internals/invariants.md`).
    #[test]
    fn a_file_is_removed_at_once_if_the_queue_is_full() {
        let world = World::new();
        world.files.remove_gradually(NAME).unwrap();
        for _ in 0..3 {
            world.files.create(NAME).unwrap();
            world.files.remove_gradually(NAME).unwrap();
            assert!(world.files.list("segments").unwrap().is_empty());
        }
        assert_eq!(world.files.list(DIR).unwrap().len(), 2);
        world.run();
    }

    #[test]
    fn a_file_is_removed_at_once_if_the_removal_directory_is_unusable() {
        let world = World::new();
        fs::write(world.dir.path().join(DIR), "in the way").unwrap();
        world.files.remove_gradually(NAME).unwrap();
        assert!(world.files.list("segments").unwrap().is_empty());
    }
}
