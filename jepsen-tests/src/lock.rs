//! Lock files, which distinguish files in use from a dead process's leftovers. The kernel
//! releases a lock when its holder exits for any reason.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A locked file, removed when dropped.
#[derive(Debug)]
pub(crate) struct LockFile {
    file: File,
    path: PathBuf,
}

impl LockFile {
    /// Creates the file and locks it.
    pub(crate) fn hold(path: &Path) -> io::Result<Self> {
        loop {
            let file = File::options()
                .create(true)
                .truncate(false)
                .write(true)
                .open(path)?;
            file.lock()?;
            // Another process may have removed the file as a leftover before this process locked
            // it.
            if is_at(&file, path) {
                return Ok(Self::of(file, path));
            }
        }
    }

    /// Takes over the lock of a process that has exited. Returns `None` if the lock cannot be
    /// taken. A missing file is an error, because a live process may be about to create it.
    pub(crate) fn take_over(path: &Path) -> io::Result<Option<Self>> {
        let file = File::open(path)?;
        match file.try_lock() {
            Ok(()) if is_at(&file, path) => Ok(Some(Self::of(file, path))),
            Ok(()) | Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    fn of(file: File, path: &Path) -> Self {
        Self {
            file,
            path: path.to_owned(),
        }
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // The file may have been removed with its directory.
        let _ = fs::remove_file(&self.path);
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    let identity = |found: fs::Metadata| (found.dev(), found.ino());
    match (file.metadata(), fs::metadata(path)) {
        (Ok(held), Ok(there)) => identity(held) == identity(there),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn only_a_released_lock_can_be_taken_over() {
        let dir = TempDir::new().expect("a directory");
        let path = dir.path().join("lock");
        let held = LockFile::hold(&path).expect("locked");
        assert!(LockFile::take_over(&path).expect("readable").is_none());
        held.file().unlock().expect("as when its holder dies");
        let taken = LockFile::take_over(&path).expect("readable");
        assert!(taken.is_some());
        drop(taken);
        assert!(!path.exists());
    }

    #[test]
    fn a_lock_file_deleted_before_locking_is_recreated() {
        let dir = TempDir::new().expect("a directory");
        let path = dir.path().join("lock");
        let leftover = LockFile::hold(&path).expect("locked");
        let waiting = std::thread::spawn({
            let path = path.clone();
            move || LockFile::hold(&path).expect("locked")
        });
        drop(leftover);
        let held = waiting.join().expect("it ends");
        assert!(is_at(held.file(), &path));
    }
}
