//! Facts about this host, and about the data directory on it.

use std::path::Path;
use std::{fs, io};

use procfs_core::process::{MountInfo, MountInfos};
use procfs_core::{FromRead as _, Meminfo, ProcessCGroup, ProcessCGroups};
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

/// Returns the host's memory, capped by the limits of the process's cgroups and by `ulimit -m`.
pub(super) fn memory_bytes() -> Option<u64> {
    let total = Meminfo::from_file("/proc/meminfo").ok()?.mem_total;
    let groups = ProcessCGroups::from_file("/proc/self/cgroup")
        .into_iter()
        .flatten();
    let limits = groups.filter_map(|group| memory_limit("/sys/fs/cgroup", &group));
    let resident = rustix::process::getrlimit(rustix::process::Resource::Rss).current;
    limits.chain(resident).chain([total]).min()
}

/// Returns the lowest limit of a cgroup and its ancestors. Above `memory.high`, the kernel throttles.
fn memory_limit(root: &str, group: &ProcessCGroup) -> Option<u64> {
    // cgroup v2 has a single hierarchy, number 0. cgroup v1 has one for each controller.
    let (controller, files) = match group.hierarchy {
        0 => ("", &["memory.max", "memory.high"][..]),
        _ if group.controllers == ["memory"] => ("/memory", &["memory.limit_in_bytes"][..]),
        _ => return None,
    };
    let dirs = Path::new(&group.pathname).ancestors().map(Path::display);
    let paths = dirs.flat_map(|dir| {
        files
            .iter()
            .map(move |file| format!("{root}{controller}{dir}/{file}"))
    });
    paths
        .filter_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok())
        .min()
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_memory_limit_of_a_cgroup_and_its_ancestors_counts() {
        let root = tempfile::tempdir().expect("a directory");
        fs::create_dir_all(root.path().join("slice/unit")).expect("made");
        let group = ProcessCGroup {
            hierarchy: 0,
            controllers: Vec::new(),
            pathname: "/slice/unit".to_owned(),
        };
        for (file, text, limit) in [
            ("slice/unit/memory.max", "max\n", None),
            ("slice/memory.max", "3000\n", Some(3000)),
            ("slice/unit/memory.high", "2000\n", Some(2000)),
            ("slice/memory.high", "2500\n", Some(2000)),
        ] {
            fs::write(root.path().join(file), text).expect("written");
            let root = root.path().to_str().expect("UTF-8");
            assert_eq!(memory_limit(root, &group), limit, "{file}");
        }
    }
}
