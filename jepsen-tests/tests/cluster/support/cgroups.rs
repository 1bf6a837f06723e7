//! Memory limits, by cgroups of version 1.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use huntlog_jepsen::Cluster;

use super::started_by;

/// Gives each node a cgroup with its limit, from its next start on. The groups must outlive the nodes.
pub(crate) fn limit_memory(cluster: &mut Cluster, limits_mib: &[u64]) -> Vec<MemoryGroup> {
    let program = started_by(cluster.dir(), "echo $$ >\"$GROUP\"\nexec \"$node\" \"$@\"");
    let mut groups = Vec::new();
    for (node, limit_mib) in cluster.nodes_mut().iter_mut().zip(limits_mib) {
        let group = MemoryGroup::new(&node.spec().id.to_string(), limit_mib << 20);
        node.set_program(&program);
        node.set_env("GROUP", &group.processes().to_string_lossy());
        groups.push(group);
    }
    groups
}

/// A child of this process's cgroup. It is removed when dropped, which must follow the end of its processes.
pub(crate) struct MemoryGroup(PathBuf);

impl MemoryGroup {
    pub(crate) fn new(name: &str, limit_bytes: u64) -> Self {
        let own = fs::read_to_string("/proc/self/cgroup").expect("Linux");
        let own = own.lines().find_map(|line| line.split_once(":memory:"));
        let (_, own) = own.expect("this test needs a memory cgroup of version 1");
        let pid = std::process::id();
        let group = Self(format!("/sys/fs/cgroup/memory{own}/huntlog-{pid}-{name}").into());
        fs::create_dir(&group.0).expect("a cgroup");
        fs::write(
            group.0.join("memory.limit_in_bytes"),
            limit_bytes.to_string(),
        )
        .expect("set");
        group
    }

    /// Returns the file into which a process's id is written to move it here.
    pub(crate) fn processes(&self) -> PathBuf {
        self.0.join("cgroup.procs")
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        // The kernel takes the threads of a dead process out of the group a little later.
        let deadline = Instant::now() + Duration::from_secs(10);
        while let Err(error) = fs::remove_dir(&self.0) {
            assert!(Instant::now() < deadline, "the group stays in use: {error}");
            std::thread::yield_now();
        }
    }
}
