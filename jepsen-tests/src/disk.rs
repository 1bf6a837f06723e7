//! A disk for a single node: ext4 or XFS on a loop device. The disk's power can be cut.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rustix::ioctl::{self, Opcode, Setter};
use tempfile::TempDir;

use crate::command::{CommandError, run};
use crate::lock::LockFile;

/// The name prefix of every directory that holds a disk image. The cleanup of leftovers removes
/// only directories with this prefix.
const PREFIX: &str = "huntlog-disk-";
const IMAGE: &str = "image";
/// `EXT4_IOC_SHUTDOWN` of linux/fs/ext4/ext4.h: `_IOR('X', 125, __u32)`. XFS has the same call.
const EXT4_IOC_SHUTDOWN: Opcode = ioctl::opcode::read::<u32>(b'X', 125);
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: neither data nor the journal is written out.
const NO_LOG_FLUSH: u32 = 2;
/// The command that makes ext4. No blocks are reserved for root, so that full means full.
const MAKE_EXT4: &[&str] = &["mkfs.ext4", "-q", "-m", "0", "-E", "nodiscard"];
const MAKE_XFS: &[&str] = &["mkfs.xfs", "-q", "-f", "-K"];
/// The time to wait for a killed process to release the file system.
const BUSY_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error("{what}: {source}")]
    Io { what: String, source: io::Error },
    #[error(transparent)]
    Command(#[from] CommandError),
}

impl DiskError {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}

/// A file system on a loop device of its own. As on a real machine, a power cut keeps only
/// synced data and whatever the kernel happened to write back. Unmounted and removed when
/// dropped.
#[derive(Debug)]
pub struct LoopDisk {
    dir: TempDir,
    /// The lock that tells other processes that this disk is in use.
    _lock: LockFile,
    mount_point: PathBuf,
}

impl LoopDisk {
    /// The reason why such disks do not work here, or `None` if they do. They need
    /// root, loop devices, `mkfs.ext4` and a kernel that can shut ext4 down. The first
    /// call makes a disk to find out.
    pub fn unavailable() -> Option<&'static str> {
        static REASON: OnceLock<Option<String>> = OnceLock::new();
        let attempt = || -> Result<(), DiskError> {
            Self::remove_leftovers();
            let dir = own_directory()?;
            // The mount point is within the disk's own directory, so that
            // `remove_leftovers` removes it too if this process is killed.
            let mount_point = dir.path().join("mount");
            let disk = Self::create_in(dir, &mount_point, 8 << 20, MAKE_EXT4)?;
            disk.shut_down()?;
            disk.remount()
        };
        REASON
            .get_or_init(|| attempt().err().map(|error| error.to_string()))
            .as_deref()
    }

    /// Makes a disk of `size_bytes` and mounts it at `mount_point`, which is created.
    /// Blocks take space on the host only once they are written. The file system is ext4, or
    /// XFS if `JEPSEN_XFS` is set. XFS needs 300 MB or more.
    pub fn create(mount_point: &Path, size_bytes: u64) -> Result<Self, DiskError> {
        let make = std::env::var_os("JEPSEN_XFS").map_or(MAKE_EXT4, |_| MAKE_XFS);
        Self::create_in(own_directory()?, mount_point, size_bytes, make)
    }

    fn create_in(
        dir: TempDir,
        mount_point: &Path,
        size_bytes: u64,
        make: &[&str],
    ) -> Result<Self, DiskError> {
        let image = dir.path().join(IMAGE);
        let lock = LockFile::hold(&image)
            .and_then(|lock| {
                lock.file().set_len(size_bytes)?;
                Ok(lock)
            })
            .map_err(DiskError::io(format!("making {}", image.display())))?;
        run(Command::new(make[0]).args(&make[1..]).arg(&image))?;
        fs::create_dir_all(mount_point)
            .map_err(DiskError::io(format!("making {}", mount_point.display())))?;
        let disk = Self {
            dir,
            _lock: lock,
            mount_point: mount_point.to_owned(),
        };
        disk.mount()?;
        Ok(disk)
    }

    pub fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// The device's numbers as the kernel writes them: `major:minor`.
    pub(crate) fn device(&self) -> Result<String, DiskError> {
        let what = format!("looking at {}", self.mount_point.display());
        let found = rustix::fs::stat(&self.mount_point)
            .map_err(|error| DiskError::io(what)(error.into()))?;
        let (major, minor) = (
            rustix::fs::major(found.st_dev),
            rustix::fs::minor(found.st_dev),
        );
        Ok(format!("{major}:{minor}"))
    }

    fn mount(&self) -> Result<(), DiskError> {
        let image = self.dir.path().join(IMAGE);
        // Unmounting also frees the loop device.
        run(Command::new("mount")
            .args(["-o", "loop"])
            .args([&image, &self.mount_point]))?;
        Ok(())
    }

    /// Cuts the power: from now on nothing reaches the disk, and writes fail with EIO.
    /// The caller must then kill the processes that use the disk without delay.
    pub fn shut_down(&self) -> Result<(), DiskError> {
        let what = || format!("shutting {} down", self.mount_point.display());
        let root = File::open(&self.mount_point).map_err(DiskError::io(what()))?;
        #[expect(unsafe_code, reason = "the kernel has no safe call for this")]
        // SAFETY: the ioctl reads a u32 through a pointer, and the setter passes such a
        // pointer. `root` is on a file system that we created.
        let done = unsafe {
            let flags = Setter::<EXT4_IOC_SHUTDOWN, u32>::new(NO_LOG_FLUSH);
            ioctl::ioctl(&root, flags)
        };
        done.map_err(|error| DiskError::io(what())(error.into()))
    }

    /// Restores the power by remounting the file system, which leaves only the data that
    /// reached the disk. Waits until killed processes have released the file system.
    pub fn remount(&self) -> Result<(), DiskError> {
        let deadline = Instant::now() + BUSY_LIMIT;
        while let Err(error) = run(Command::new("umount").arg(&self.mount_point)) {
            if Instant::now() > deadline {
                return Err(error.into());
            }
            // Poll, because nothing signals when the file system stops being busy.
            std::thread::sleep(Duration::from_millis(5));
        }
        // Another mount namespace can have a copy of the mount: each `ip -n` makes one. `mount`
        // would then return the file system that is shut down. Removing the directory detaches
        // all copies (mount_namespaces(7)).
        fs::remove_dir(&self.mount_point)
            .and_then(|()| fs::create_dir(&self.mount_point))
            .map_err(DiskError::io(format!(
                "renewing {}",
                self.mount_point.display()
            )))?;
        // A namespace that is being destroyed releases the loop device a moment later.
        while !devices_of(&self.dir.path().join(IMAGE)).is_empty() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.mount()
    }

    /// Fills the disk with a ballast file until only `free_bytes` are free, and returns the
    /// file's path. Removing the file frees the space again. A second call resizes the file.
    pub fn fill(&self, free_bytes: u64) -> Result<PathBuf, DiskError> {
        let ballast = self.mount_point.join("ballast");
        let space = rustix::fs::statvfs(&self.mount_point)
            .map_err(|error| DiskError::io("asking for room")(error.into()))?;
        let room = space.f_bavail.saturating_mul(space.f_frsize);
        let filled = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&ballast)
            .and_then(|file| {
                let held = file.metadata()?.len();
                let taken = (held + room).saturating_sub(free_bytes);
                if taken > held {
                    let all = rustix::fs::FallocateFlags::empty();
                    rustix::fs::fallocate(&file, all, 0, taken)?;
                } else {
                    file.set_len(taken)?;
                }
                file.sync_all()
            });
        if filled.is_err() {
            // The partly written file would still take up space.
            let _ = fs::remove_file(&ballast);
        }
        filled.map_err(DiskError::io(format!("filling {}", ballast.display())))?;
        Ok(ballast)
    }

    /// Blocks all writers until [`Self::thaw`]: a disk that hangs.
    pub fn freeze(&self) -> Result<(), DiskError> {
        run(Command::new("fsfreeze").arg("-f").arg(&self.mount_point))?;
        Ok(())
    }

    /// Lets the writers continue.
    ///
    /// # Errors
    /// When the file system is not frozen.
    pub fn thaw(&self) -> Result<(), DiskError> {
        run(Command::new("fsfreeze").arg("-u").arg(&self.mount_point))?;
        Ok(())
    }

    /// Unmounts and removes the disks that killed processes left behind. A disk in the
    /// temporary directory is a leftover if its name has our prefix and its image is not
    /// locked.
    pub fn remove_leftovers() {
        let Ok(entries) = fs::read_dir(std::env::temp_dir()) else {
            return;
        };
        for entry in entries.flatten() {
            if !entry.file_name().to_string_lossy().starts_with(PREFIX) {
                continue;
            }
            let image = entry.path().join(IMAGE);
            if let Ok(Some(_lock)) = LockFile::take_over(&image) {
                unmount_image(&image);
                // A directory that cannot be removed is found again next time.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // Thaw first, because a frozen file system cannot be unmounted. Unmount lazily,
        // because a killed process may still have files open.
        let _ = self.thaw();
        let _ = run(Command::new("umount").arg("--lazy").arg(&self.mount_point));
    }
}

fn own_directory() -> Result<TempDir, DiskError> {
    TempDir::with_prefix(PREFIX).map_err(DiskError::io("making a temporary directory"))
}

/// Returns the loop devices that are backed by `image`, one on each line.
fn devices_of(image: &Path) -> String {
    let listed = run(Command::new("losetup")
        .args(["--noheadings", "--output", "NAME", "--associated"])
        .arg(image));
    listed.map_or(String::new(), |output| {
        String::from_utf8_lossy(&output.stdout).into_owned()
    })
}

/// Unmounts every loop device that is backed by `image`.
fn unmount_image(image: &Path) {
    for device in devices_of(image).split_whitespace() {
        let _ = run(Command::new("umount").args(["--all-targets", "--lazy", device]));
        let _ = run(Command::new("losetup").args(["--detach", device]));
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::process::Stdio;

    use super::*;

    fn disk_of(size_bytes: u64) -> (TempDir, LoopDisk) {
        assert_eq!(LoopDisk::unavailable(), None);
        let dir = TempDir::with_prefix("huntlog-test-").expect("a directory");
        let disk = LoopDisk::create(&dir.path().join("mount"), size_bytes).expect("a disk");
        (dir, disk)
    }

    #[test]
    #[ignore = "needs root: scripts/test --ci"]
    fn a_power_cut_loses_only_unsynced_data() {
        let (_dir, disk) = disk_of(16 << 20);
        let path = |name: &str| disk.mount_point().join(name);
        let (synced, unsynced) = (path("synced"), path("unsynced"));
        for path in [&synced, &unsynced] {
            fs::write(path, "first").expect("written");
        }
        let all = File::open(&synced).expect("there");
        all.sync_all().expect("synced");
        File::open(disk.mount_point())
            .and_then(|root| root.sync_all())
            .expect("synced");
        let append = |path: &Path, sync: bool| {
            let mut file = File::options().append(true).open(path).expect("there");
            file.write_all(b" second").expect("written");
            if sync {
                file.sync_data().expect("synced");
            }
        };
        append(&unsynced, false);
        append(&synced, true);
        disk.shut_down().expect("shut down");
        assert!(
            File::open(&synced).is_err() || fs::write(path("late"), "x").is_err(),
            "nothing works on a disk without power"
        );
        drop(all);
        // Another process's mount namespace keeps the shut-down file system mounted.
        let mut neighbour = Command::new("unshare")
            .args(["--mount", "sh", "-c", "echo; cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("started");
        neighbour
            .stdout
            .as_mut()
            .expect("piped")
            .read_exact(&mut [0])
            .expect("it runs");
        disk.remount().expect("mounted again");
        neighbour.wait().expect("it ends with its input");
        assert_eq!(fs::read(&synced).expect("there"), b"first second");
        assert_ne!(
            fs::read(&unsynced).unwrap_or_default(),
            b"first second",
            "what was not synced is gone"
        );
        assert!(!path("late").exists());
    }

    #[test]
    #[ignore = "needs root: scripts/test --ci"]
    fn leftovers_of_a_killed_process_are_removed() {
        let (_dir, disk) = disk_of(8 << 20);
        let (mount_point, image) = (disk.mount_point().to_owned(), disk.dir.path().join(IMAGE));
        LoopDisk::remove_leftovers();
        assert!(image.exists(), "a disk in use is no leftover");
        let unlocked = disk._lock.file().unlock();
        unlocked.expect("unlocked, as when a process ends");
        std::mem::forget(disk);
        LoopDisk::remove_leftovers();
        let mounts = fs::read_to_string("/proc/self/mounts").expect("readable");
        assert!(!mounts.contains(&mount_point.display().to_string()));
        assert!(!image.exists());
    }

    #[test]
    #[ignore = "needs root: scripts/test --ci"]
    fn refilling_a_disk_leaves_the_requested_free_space() {
        let (_dir, disk) = disk_of(32 << 20);
        let fits = |bytes: u64| {
            let file = File::create(disk.mount_point().join("probe")).expect("made");
            let all = rustix::fs::FallocateFlags::empty();
            let fits = rustix::fs::fallocate(&file, all, 0, bytes).is_ok();
            // Removing the file would not do: a process that another test is starting can still
            // have it open. ext4 also frees blocks only when it commits its journal.
            file.set_len(0).expect("emptied");
            rustix::fs::syncfs(&file).expect("synced");
            fits
        };
        for free in [4 << 20, 1 << 20, 8 << 20] {
            disk.fill(free).expect("filled");
            assert!(fits(free / 2) && !fits(free * 2), "{free} bytes");
        }
    }

    #[test]
    #[ignore = "needs root: scripts/test --ci"]
    fn a_dropped_disk_leaves_nothing_mounted() {
        let (_dir, disk) = disk_of(8 << 20);
        let (mount_point, image) = (disk.mount_point().to_owned(), disk.dir.path().join(IMAGE));
        let mounted = |path: &Path| {
            let mounts = fs::read_to_string("/proc/self/mounts").expect("readable");
            mounts.contains(&path.display().to_string())
        };
        disk.freeze().expect("frozen");
        assert!(mounted(&mount_point) && image.exists());
        drop(disk);
        assert!(!mounted(&mount_point) && !image.exists());
    }
}
