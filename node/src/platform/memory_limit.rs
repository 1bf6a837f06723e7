//! The memory that the kernel allows this process.

use std::fs;
use std::path::Path;

use procfs_core::{FromRead as _, ProcessCGroup, ProcessCGroups};
use rustix::process::{Resource, getrlimit};

/// Returns the lowest limit of all sources that can be read. Sandboxes hide or change some of them.
pub(super) fn find() -> Option<u64> {
    let resident = getrlimit(Resource::Rss).current;
    let of_files = in_files(Path::new("/"));
    [physical_memory(), resident, of_files]
        .into_iter()
        .flatten()
        .min()
}

#[expect(unsafe_code, reason = "rustix has no portable form of this call")]
fn physical_memory() -> Option<u64> {
    // SAFETY: the call only returns a number.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    let pages = u64::try_from(pages).ok()?;
    pages.checked_mul(rustix::param::page_size() as u64)
}

/// Returns the lowest limit in the `proc` and `sys` directories of `root`.
fn in_files(root: &Path) -> Option<u64> {
    // LXC shows a container's limit here, and not to `sysconf`.
    let total_kib = number_after(&root.join("proc/meminfo"), "MemTotal:");
    let total = total_kib.and_then(|kib| kib.checked_mul(1024));
    let groups = ProcessCGroups::from_file(root.join("proc/self/cgroup"));
    let groups = groups.into_iter().flatten();
    let of_groups = groups.filter_map(|group| of_cgroup(&root.join("sys/fs/cgroup"), &group));
    of_groups.chain(total).min()
}

/// Returns the lowest limit of a cgroup and its ancestors.
fn of_cgroup(mount: &Path, group: &ProcessCGroup) -> Option<u64> {
    // cgroup v2 has a single hierarchy, number 0. cgroup v1 has one for each controller.
    let (mount, sources) = match group.hierarchy {
        // Above `memory.high`, the kernel throttles.
        0 => (mount.to_owned(), [("memory.max", ""), ("memory.high", "")]),
        // The second figure also covers the ancestors that a container cannot see.
        _ if group.controllers.iter().any(|it| it == "memory") => (
            mount.join(group.controllers.join(",")),
            [
                ("memory.limit_in_bytes", ""),
                ("memory.stat", "hierarchical_memory_limit "),
            ],
        ),
        _ => return None,
    };
    let path = Path::new(group.pathname.trim_start_matches('/'));
    let limits = path.ancestors().flat_map(|dir| {
        sources.map(|(file, label)| number_after(&mount.join(dir).join(file), label))
    });
    limits.flatten().min()
}

/// Returns the number that follows `label` at the start of one of a file's lines.
fn number_after(file: &Path, label: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes the files one after the other, and checks the limit that is found after each.
    fn check(steps: &[(&str, &str, Option<u64>)]) {
        let root = tempfile::tempdir().expect("a directory");
        for (file, text, limit) in steps {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            fs::write(path, text).expect("written");
            assert_eq!(in_files(root.path()), *limit, "{file}");
        }
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        check(&[
            ("proc/self/cgroup", "0::/slice/unit\n", None),
            ("sys/fs/cgroup/slice/unit/memory.max", "max\n", None),
            ("sys/fs/cgroup/slice/memory.max", "3000\n", Some(3000)),
            ("sys/fs/cgroup/slice/unit/memory.high", "2000\n", Some(2000)),
            ("sys/fs/cgroup/slice/memory.high", "2500\n", Some(2000)),
        ]);
    }

    #[test]
    fn a_container_finds_the_limit_of_a_parent_that_it_cannot_see() {
        let stat = "cache 0\nhierarchical_memory_limit 4000\nhierarchical_memsw_limit 1\n";
        let own = "sys/fs/cgroup/memory/memory.limit_in_bytes";
        check(&[
            ("proc/self/cgroup", "4:memory:/ecs/task/container\n", None),
            (own, "9000\n", Some(9000)),
            ("sys/fs/cgroup/memory/memory.stat", stat, Some(4000)),
        ]);
    }

    #[test]
    fn a_source_that_does_not_parse_hides_no_other() {
        check(&[
            (
                "proc/meminfo",
                "MemTotal:  8 kB\nMemFree:  1 kB\n",
                Some(8192),
            ),
            ("proc/self/cgroup", "nonsense", Some(8192)),
            ("proc/meminfo", "nonsense", None),
            ("proc/self/cgroup", "0::/\n", None),
            ("sys/fs/cgroup/memory.max", "3000\n", Some(3000)),
        ]);
    }
}
