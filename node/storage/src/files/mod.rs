//! The file layer for segments, the high-water mark, the identity and snapshots. It guarantees
//! only what an operating system guarantees.
//!
//! Names are relative to the data directory, with `/` between directory and file. A file's
//! bytes and size are durable only after [`File::sync`]. A directory's names are durable only
//! after [`Files::sync_dir`].

#[cfg(target_os = "linux")]
mod direct;
mod os;
mod overlay;
mod read_only;
mod remover;
#[cfg(feature = "simulation")]
mod sim;

pub(crate) use os::OsFiles;
pub(crate) use overlay::OverlayFiles;
pub(crate) use read_only::ReadOnlyFiles;
pub(crate) use remover::DIR as REMOVED_DIR;
#[cfg(feature = "simulation")]
pub use sim::{Crash, SimFiles};

use crate::error::{OpenError, lacks_descriptors};
use crate::limits::DESCRIPTOR_PAUSE;
use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The unit of direct writes.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// A directory tree.
pub(crate) trait Files: Send + Sync {
    /// The full path of a name, for messages.
    fn path(&self, name: &str) -> PathBuf;
    /// Creates a directory if it is absent; the caller syncs its parent.
    fn create_dir(&self, dir: &str) -> io::Result<()>;
    /// The names of the files in a directory, without the directory, sorted.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;
    /// Creates a file, or empties an existing one.
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;
    /// Renames a file, replacing the target.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Readers that have it open can still read it.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Removes a file of the root directory, and waits until its space can be used again.
    fn release(&self, name: &str) -> io::Result<()> {
        self.remove(name).and_then(|()| self.sync_dir(""))
    }
    /// Removes a file that may be large. The name is gone when this returns. The space is freed
    /// in small steps, so that no [`File::sync`] is stalled for long. Readers that have the
    /// file open can still read it, but the handle from [`Self::create`] must no longer be
    /// used.
    fn remove_gradually(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }
    /// Resumes the removals that [`Self::remove_gradually`] had not finished when the last
    /// process ended. The caller must have synced the directories that the files were in.
    fn resume_removing(&self) -> io::Result<()> {
        Ok(())
    }
    /// Makes the directory's names durable.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    fn space(&self) -> io::Result<DiskSpace>;
    /// The disk space that the whole tree takes; 0 if it is not on a disk.
    fn used_bytes(&self) -> u64 {
        0
    }
}

impl dyn Files + '_ {
    /// Returns a function that wraps the I/O error of an operation on a file in an
    /// [`OpenError`].
    pub(crate) fn failed(
        &self,
        operation: &'static str,
        name: &str,
    ) -> impl Fn(io::Error) -> OpenError + use<> {
        let file = self.path(name).display().to_string();
        move |error| OpenError::io(operation, &file, error)
    }

    pub(crate) fn damaged(&self, name: &str, position: u64, what: impl Into<String>) -> OpenError {
        OpenError::Damaged {
            file: self.path(name).display().to_string(),
            position,
            what: what.into(),
        }
    }
}

/// Disk space of the file system that holds the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that any process can still use, as `df` shows them.
    pub free_bytes: u64,
    pub total_bytes: u64,
}

pub(crate) trait File: Send + Sync {
    /// Reads at a position. Fills the whole buffer, except at the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all bytes at a position, extending the file if needed.
    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()>;
    /// Writes the concatenation of `parts`, as [`Self::write_at`] does.
    fn write_parts_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        self.write_at(&parts.concat(), position)
    }
    /// Whether [`Self::write_direct_at`] bypasses the page cache.
    fn takes_direct_writes(&self) -> bool {
        false
    }
    /// Writes whole blocks, as [`Self::write_parts_at`] does, but past the page cache. They are
    /// durable only after a sync all the same.
    fn write_direct_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        self.write_parts_at(parts, position)
    }
    /// Writes zeros over a range that already reads as zeros. That only makes later syncs of the
    /// range cheaper, so files that are not on a disk do nothing.
    fn initialise(&self, _: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    /// Makes the file's bytes and size durable (fdatasync).
    fn sync(&self) -> io::Result<()>;
    fn size(&self) -> io::Result<u64>;
    /// Truncates the file, or extends it with zeros.
    fn set_size(&self, size: u64) -> io::Result<()>;
    /// Drops the file from the page cache, so that the next read comes from the disk. Only
    /// for synced files; pages that stay cached do no harm.
    fn drop_cached(&self) {}
    /// Preallocates disk space and extends the file with zeros to `size`. If there is too
    /// little space, none is taken.
    fn reserve(&self, size: u64) -> io::Result<()>;
}

/// Locks an open file, so that [`Files::remove_gradually`] does not truncate it while it is
/// open.
fn keep_whole(file: &fs::File) -> io::Result<()> {
    // If the lock is already held, the remover is truncating the file. Other errors are
    // harmless: on a file system without locks, the remover truncates nothing.
    let too_late = matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
    // Only removed files are truncated, so report the file as not found.
    if too_late || file.metadata()?.nlink() == 0 {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(())
}

/// Repeats `attempt`, which opens a file, for as long as no file descriptor is free. Meant for
/// callers that would have to treat the error as fatal. Blocks.
pub(crate) fn with_descriptor<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut waits = false;
    loop {
        match attempt() {
            Err(error) if lacks_descriptors(&error) => {
                if !std::mem::replace(&mut waits, true) {
                    tracing::warn!(%error, "the storage is waiting for a free file descriptor");
                }
                std::thread::sleep(DESCRIPTOR_PAUSE);
            }
            done => return done,
        }
    }
}

/// The names of the files in a directory of the operating system, sorted.
fn list(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // A link counts as a file. An operator makes room on a full disk by moving a segment away.
        if !entry.file_type()?.is_dir()
            && let Ok(name) = entry.file_name().into_string()
        {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Reads exactly `length` bytes, or fewer at the end of the file.
pub(crate) fn read_up_to(file: &dyn File, position: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; length];
    let read = file.read_at(&mut buffer, position)?;
    buffer.truncate(read);
    Ok(buffer)
}

/// Reads a whole file of at most `limit` bytes; `None` if there is no such file.
pub(crate) fn read_small(
    files: &dyn Files,
    name: &str,
    limit: usize,
) -> io::Result<Option<Vec<u8>>> {
    let file = match files.open(name) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let size = usize::try_from(file.size()?).unwrap_or(usize::MAX);
    if size > limit {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{size} bytes, more than the {limit} such a file can have"),
        ));
    }
    read_up_to(&*file, 0, size).map(Some)
}

/// Replaces a file atomically: writes and syncs a temporary file, renames it, and syncs the
/// directory.
pub(crate) fn replace(files: &dyn Files, dir: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = format!("{name}.tmp");
    let file = files.create(&temporary)?;
    file.write_at(bytes, 0)?;
    file.sync()?;
    files.rename(&temporary, name)?;
    files.sync_dir(dir)
}
