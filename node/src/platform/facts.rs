//! Facts about this host, and about the data directory on it.

use std::path::Path;
use std::{fs, io};

use procfs_core::FromRead as _;
use procfs_core::process::{MountInfo, MountInfos};
use rustix::fs::{StatVfsMountFlags, statvfs};

use crate::limits;

/// The kernel's files that describe a host. The environment, the command line and the list
/// of all mounts are left out, because they can hold names or secrets.
const DESCRIBING: [&str; 7] = [
    "/proc/sys/kernel/osrelease",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/self/limits",
    "/proc/pressure/cpu",
    "/proc/pressure/io",
    "/proc/pressure/memory",
];

/// Returns the mount that holds `dir`. The longest matching mount point wins, and on a tie the
/// one listed last.
pub(super) fn mount_of(dir: &Path) -> Option<MountInfo> {
    let dir = dir.canonicalize().ok()?;
    let mounts = MountInfos::from_file("/proc/self/mountinfo").ok()?;
    mounts
        .into_iter()
        .filter(|mount| dir.starts_with(&mount.mount_point))
        .max_by_key(|mount| mount.mount_point.components().count())
}

/// Checks whether the data directory is deleted, read-only or out of inodes. Writes to an open
/// segment may not reveal this: they succeed even on a deleted file.
pub(super) fn data_dir_fault(dir: &Path) -> Option<String> {
    ["data-version", "identity", "segments"]
        .into_iter()
        .find_map(|name| {
            let fault = match statvfs(dir.join(name)) {
                Err(error) => error.to_string(),
                Ok(disk) if disk.f_flag.contains(StatVfsMountFlags::RDONLY) => {
                    "it is read-only".to_owned()
                }
                Ok(disk) if disk.f_files > 0 && disk.f_favail == 0 => "no inode is free".to_owned(),
                Ok(_) => return None,
            };
            Some(format!("{}: {fault}", dir.join(name).display()))
        })
}

/// Returns a human-readable description of the host and the files in `data_dir`. Blocks.
pub(crate) fn describe_host(data_dir: &Path) -> String {
    let mount = mount_of(data_dir).map(|mount| {
        let mut flags: Vec<_> = mount.mount_options.into_keys().collect();
        flags.sort_unstable();
        format!("{} {}\n", mount.fs_type, flags.join(","))
    });
    let cores = std::thread::available_parallelism().map(|cores| format!("{cores}\n"));
    let parts = DESCRIBING.map(|file| (file, fs::read_to_string(file)));
    let parts = parts.into_iter().chain([
        ("cores", cores),
        ("mount", mount.ok_or(io::ErrorKind::NotFound.into())),
        (
            "segments",
            list_files(&data_dir.join("segments"), "segment"),
        ),
        (
            "snapshots",
            list_files(&data_dir.join("snapshots"), "snapshot"),
        ),
    ]);
    let sections = parts.map(|(name, text)| match text {
        Ok(text) => format!("# {name}\n{text}\n"),
        Err(error) => format!("# {name}\ncannot be read: {error}\n\n"),
    });
    sections.collect()
}

/// Lists the newest files with this extension, each with its size in bytes.
fn list_files(dir: &Path, extension: &str) -> io::Result<String> {
    let files = fs::read_dir(dir)?.flatten();
    let mut lines: Vec<String> = files
        .filter(|file| file.path().extension().is_some_and(|it| it == extension))
        .filter_map(|file| {
            Some(format!(
                "{} {}\n",
                file.file_name().to_str()?,
                file.metadata().ok()?.len()
            ))
        })
        .collect();
    lines.sort_unstable();
    Ok(lines[lines.len().saturating_sub(limits::DESCRIBED_FILES_MAX)..].concat())
}
