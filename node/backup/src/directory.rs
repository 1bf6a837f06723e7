//! A backup in a directory of the file system.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use huntlog_util::path::{create_dir, inherit_owner};

use crate::manifest::SPARE;
use crate::{BackupStore, FileError, MANIFEST, generations};

const TEMPORARY: &str = "backup.tmp";
const VERIFICATION: &str = "verification";
const PASSED: &str = "passed";

/// The bytes between two syncs. A long sync would stall the log of a node on the same disk (D7).
const SYNC_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    _lock: Option<File>,
}

impl Directory {
    pub(crate) fn at(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            _lock: None,
        }
    }

    /// Returns the directory for reading, if it has a manifest or its spare.
    #[must_use]
    pub fn find(path: &Path) -> Option<Self> {
        let has = |name| path.join(name).exists();
        (has(MANIFEST) || has(SPARE)).then(|| Self::at(path))
    }

    #[must_use]
    pub fn location(&self) -> &Path {
        &self.path
    }

    /// Creates the directory if it is missing, and locks it against other backups.
    ///
    /// # Errors
    /// When it holds something other than a backup or generations, or is locked.
    pub(crate) fn lock(path: &Path) -> Result<Self, FileError> {
        let failed = FileError::io("opening the directory", path);
        let unusable = |why: &str| FileError::Unusable {
            dir: path.display().to_string(),
            why: why.to_owned(),
        };
        // The log has the answers that players typed.
        create_dir(path, 0o700).map_err(&failed)?;
        let parent = File::open(path.join("..")).and_then(|parent| parent.sync_all());
        // A parent that cannot be read had to have this directory already.
        parent.ok();
        let lock = File::open(path).map_err(&failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                unusable("is in use by another backup; wait until that one has ended")
            }
            TryLockError::Error(error) => failed(error),
        })?;
        if !path.join(MANIFEST).exists() {
            let names = fs::read_dir(path).map_err(&failed)?.flatten();
            let mut names = Vec::from_iter(names.map(|entry| entry.file_name()));
            names.retain(|name| name != "lost+found" && name != TEMPORARY);
            // A stray file among generations must not end the schedule.
            if names.iter().all(|it| generations::parse_name(it).is_none())
                && let Some(name) = names.iter().min()
            {
                return Err(unusable(&format!(
                    "is not empty, and has no backup.json: it has {name:?}; name a new directory"
                )));
            }
        }
        Ok(Self {
            path: path.to_owned(),
            _lock: Some(lock),
        })
    }

    /// Returns the result of the last full verification, if one was recorded.
    #[must_use]
    pub fn verification(&self) -> Option<Result<(), String>> {
        let text = fs::read_to_string(self.path.join(VERIFICATION)).ok()?;
        Some(match text.trim() {
            PASSED => Ok(()),
            fault => Err(fault.to_owned()),
        })
    }

    /// Records the result of a full verification. A backup may be running meanwhile.
    pub fn record_verification(&self, fault: Option<&str>) -> Result<(), FileError> {
        let text = format!("{}\n", fault.unwrap_or(PASSED));
        let written = self.replace("verification.tmp", VERIFICATION, text.as_bytes());
        written.map_err(FileError::io("recording the result in", &self.path))
    }

    fn replace(&self, temporary: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.path.join(temporary);
        let write = || {
            // A run that was killed can have left one, and under another user.
            fs::remove_file(&temporary).ok();
            let mut options = File::options();
            let mut file = options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&temporary)?;
            inherit_owner(&temporary)?;
            for chunk in bytes.chunks(SYNC_BYTES) {
                file.write_all(chunk)?;
                file.sync_data()?;
            }
            // Without this advice, the check would read the page cache and not the disk.
            #[cfg(target_os = "linux")]
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).ok();
            if fs::read(&temporary)? != bytes {
                return Err(io::Error::other(
                    "the disk returns other bytes than were written",
                ));
            }
            fs::rename(&temporary, self.path.join(name))?;
            File::open(&self.path)?.sync_all()
        };
        // On a full disk, the space matters more than the error of the removal.
        write().inspect_err(|_| drop(fs::remove_file(&temporary)))
    }
}

impl BackupStore for Directory {
    fn path(&self, name: &str) -> String {
        self.path.join(name).display().to_string()
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.path.join(name))?.len())
    }

    fn read(&self, name: &str) -> io::Result<Bytes> {
        fs::read(self.path.join(name)).map(Bytes::from)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.replace(TEMPORARY, name, bytes)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }
}
