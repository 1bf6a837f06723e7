//! A backup in a directory of the file system.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::{FileError, MANIFEST, Medium};

const TEMPORARY: &str = "backup.tmp";

/// The bytes between two syncs. A long sync would stall the log of a node on the same disk (D7).
const SYNC_BYTES: usize = 1 << 20;

/// The directory of a backup.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    _lock: Option<File>,
}

impl Directory {
    /// Returns the directory for reading, if it has a manifest.
    #[must_use]
    pub fn find(path: &Path) -> Option<Self> {
        path.join(MANIFEST).exists().then(|| Self {
            path: path.to_owned(),
            _lock: None,
        })
    }

    /// Creates the directory if it is missing, and locks it against other backups.
    ///
    /// # Errors
    /// When it holds something other than a backup, or is locked.
    pub fn lock(path: &Path) -> Result<Self, FileError> {
        let dir = || path.display().to_string();
        let failed = |source| FileError::Io {
            operation: "opening the directory",
            file: dir(),
            source,
        };
        let unusable = |why| Err(FileError::Unusable { dir: dir(), why });
        // The log has the answers that players typed.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(failed)?;
        let parent = File::open(path.join("..")).and_then(|parent| parent.sync_all());
        // A parent that cannot be read had to have this directory already.
        parent.ok();
        let lock = File::open(path).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return unusable("is in use by another backup; wait until that one has ended");
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        if !path.join(MANIFEST).exists() {
            for entry in fs::read_dir(path).map_err(failed)? {
                let name = entry.map_err(failed)?.file_name();
                if name != "lost+found" && name != TEMPORARY {
                    return unusable("is not empty, and has no backup.json; name a new directory");
                }
            }
        }
        Ok(Self {
            path: path.to_owned(),
            _lock: Some(lock),
        })
    }
}

impl Medium for Directory {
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
        let temporary = self.path.join(TEMPORARY);
        let write = || {
            let mut options = File::options();
            options.write(true).create(true).truncate(true).mode(0o600);
            let mut file = options.open(&temporary)?;
            for chunk in bytes.chunks(SYNC_BYTES) {
                file.write_all(chunk)?;
                file.sync_data()?;
            }
            fs::rename(&temporary, self.path.join(name))?;
            File::open(&self.path)?.sync_all()
        };
        // On a full disk, the space matters more than the error of the removal.
        write().inspect_err(|_| drop(fs::remove_file(&temporary)))
    }
}
