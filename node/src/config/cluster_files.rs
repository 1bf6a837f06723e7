//! Compares the configuration files of a cluster's nodes. The `check` command does this when it
//! is given several files.

use std::path::PathBuf;

use super::fault::{Fault, Severity};
use super::keys::Config;
use super::members::Member;

/// Returns the disagreements between files with the same `cluster.name`. Each file is compared
/// with the first file of its cluster, and node ids must be unique in the cluster. A
/// disagreement is reported for the later of the two files.
pub(crate) fn disagreements(files: &[(PathBuf, Config)]) -> Vec<Fault> {
    let mut faults = Vec::new();
    for (index, (path, config)) in files.iter().enumerate() {
        let mut fault = |severity, text| {
            let origin = path.display().to_string();
            faults.push(Fault {
                origin,
                severity,
                text,
            });
        };
        let mut earlier = files[..index]
            .iter()
            .filter(|(_, other)| other.cluster.name == config.cluster.name);
        let id = config.node.id;
        if let Some((other, _)) = earlier.clone().find(|(_, other)| other.node.id == id) {
            let other = other.display();
            let text =
                format!("node.id is {id}, as in {other}; each node of a cluster needs its own id");
            fault(Severity::Error, text);
        }
        let Some((other, first)) = earlier.next() else {
            continue;
        };
        let other = other.display();
        // A node that was added later has no list of initial members.
        let both = [first, config].map(sorted_members);
        if both.iter().all(|members| !members.is_empty()) && both[0] != both[1] {
            let text = format!(
                "cluster.initial_members differs from {other}; all nodes of a cluster need the same list"
            );
            fault(Severity::Error, text);
        }
        if first.raft != config.raft {
            let text = format!(
                "the timers of [raft] differ from {other}; use the same on all nodes of a cluster"
            );
            fault(Severity::Warning, text);
        }
    }
    faults
}

fn sorted_members(config: &Config) -> Vec<&Member> {
    let mut members: Vec<_> = config.cluster.initial_members.iter().collect();
    members.sort_unstable_by_key(|member| member.id);
    members
}
