//! The operating system's files.

use super::remover::Remover;
use super::{DiskSpace, File, Files};
use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Files below one directory.
#[derive(Debug)]
pub(crate) struct OsFiles {
    root: PathBuf,
    remover: Remover,
}

impl OsFiles {
    pub(crate) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            remover: Remover::new(root),
        }
    }

    #[cfg(test)]
    pub(super) fn remover(&self) -> &Remover {
        &self.remover
    }
}

/// Adds up the allocated blocks below `dir`, as `du` does. Files that vanish meanwhile count as empty.
fn used_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => used_bytes(&entry.path()),
        Ok(found) => found.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Whether `file` is on ext4 or XFS. macOS numbers its file systems differently, and APFS copies
/// on write.
fn overwrites_in_place(file: &fs::File) -> bool {
    cfg!(target_os = "linux")
        && rustix::fs::fstatfs(file).is_ok_and(|found| matches!(found.f_type, 0xEF53 | 0x5846_5342))
}

impl Files for OsFiles {
    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        fs::create_dir_all(self.path(dir))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        super::list(&self.path(dir))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = fs::File::options()
            .read(true)
            .write(true)
            .open(self.path(name))?;
        super::keep_whole(&file)?;
        Ok(Arc::new(file))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = fs::File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(self.path(name))?;
        Ok(Arc::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn remove_gradually(&self, name: &str) -> io::Result<()> {
        self.remover.remove(&self.path(name))
    }

    fn resume_removing(&self) -> io::Result<()> {
        self.remover.resume()
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        fs::File::open(self.path(dir))?.sync_all()
    }

    /// btrfs frees space only with its next commit, which a directory's sync does not force.
    #[cfg(target_os = "linux")]
    fn release(&self, name: &str) -> io::Result<()> {
        self.remove(name)?;
        Ok(rustix::fs::syncfs(fs::File::open(&self.root)?)?)
    }

    fn used_bytes(&self) -> u64 {
        used_bytes(&self.path(""))
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let found = rustix::fs::statvfs(&self.root)?;
        Ok(DiskSpace {
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        })
    }
}

impl File for fs::File {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut read = 0;
        while read < buffer.len() {
            match FileExt::read_at(self, &mut buffer[read..], position + read as u64) {
                Ok(0) => break,
                Ok(n) => read += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, position)
    }

    fn write_parts_at(&self, parts: &[&[u8]], mut position: u64) -> io::Result<()> {
        if let [bytes] = parts {
            return FileExt::write_all_at(self, bytes, position);
        }
        let mut slices: Vec<_> = parts.iter().map(|part| io::IoSlice::new(part)).collect();
        let mut rest = slices.as_mut_slice();
        while !rest.is_empty() {
            let written = rustix::io::retry_on_intr(|| rustix::io::pwritev(self, rest, position))?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            position += written as u64;
            io::IoSlice::advance_slices(&mut rest, written);
        }
        Ok(())
    }

    /// Only ext4 and XFS are tested with direct writes between cached reads.
    #[cfg(target_os = "linux")]
    fn takes_direct_writes(&self) -> bool {
        overwrites_in_place(self) && super::direct::is_supported(self)
    }

    #[cfg(target_os = "linux")]
    fn write_direct_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        use io::ErrorKind::{InvalidInput, OutOfMemory};
        match super::direct::write(self, parts, position) {
            // These are no faults of the disk. A limit on the file's size can cut a write inside a
            // block, for example, and only a cached write then names the cause.
            Err(error) if matches!(error.kind(), InvalidInput | OutOfMemory) => {
                self.write_parts_at(parts, position)
            }
            written => written,
        }
    }

    fn initialise(&self, range: Range<u64>) -> io::Result<()> {
        // On a copy-on-write file system, the zeros would use up the reserved space instead.
        if !overwrites_in_place(self) {
            return Ok(());
        }
        // One large write would create a large folio, which every later write would dirty.
        const PAGE: [u8; 4096] = [0; 4096];
        let end = range.end;
        range.step_by(PAGE.len()).try_for_each(|at| {
            let left = usize::try_from(end - at).unwrap_or(usize::MAX);
            FileExt::write_all_at(self, &PAGE[..left.min(PAGE.len())], at)
        })
    }

    fn sync(&self) -> io::Result<()> {
        // On macOS the standard library uses F_FULLFSYNC, which also flushes the disk's cache.
        self.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.set_len(size)
    }

    fn drop_cached(&self) {
        // This is only advice. If the system ignores it, reads come from the page cache.
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(self, 0, None, rustix::fs::Advice::DontNeed).ok();
    }

    fn reserve(&self, size: u64) -> io::Result<()> {
        let before = self.metadata()?.len();
        // On macOS, rustix would truncate a longer file.
        let size = size.max(before);
        let reserved = rustix::fs::fallocate(self, rustix::fs::FallocateFlags::empty(), 0, size);
        reserved.map_err(|error| {
            // Free any partial allocation, which would otherwise keep the disk full.
            match self.set_len(before) {
                Ok(()) => error.into(),
                Err(error) => error,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_vectored_write_is_continued() {
        // One system call takes at most 1,024 parts.
        let bytes: Vec<u8> = (0..5000_u32).flat_map(u32::to_le_bytes).collect();
        let parts: Vec<&[u8]> = bytes.chunks(7).collect();
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file().write_parts_at(&parts, 3).expect("written");
        assert_eq!(fs::read(file.path()).expect("readable")[3..], bytes);
    }

    #[test]
    fn a_direct_write_that_the_kernel_refuses_goes_through_the_page_cache() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file()
            .write_direct_at(&[b"ab"], 1)
            .expect("written");
        assert_eq!(fs::read(file.path()).expect("readable"), b"\0ab");
    }

    #[test]
    fn a_failed_vectored_write_is_reported() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read_only = fs::File::open(file.path()).expect("opened");
        assert!(read_only.write_parts_at(&[b"a", b"b"], 0).is_err());
    }
}
