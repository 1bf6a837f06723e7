//! The plan of a run, and the check that this machine can carry it out.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

use super::error::RunError;
use super::faults::{Fault, Nemesis};
use super::requirements::Requirement;
use crate::names::name_of;

/// The replicas of each partition under the workload `placement`.
pub(super) const REPLICAS: u32 = 3;

/// The workload of a run's clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Appends, repeated batches, linearizable and stale reads on every node, and
    /// subscriptions that move between nodes.
    Log,
    /// Players claim treasures that only some of them can win.
    Claim,
    /// Producers take over each other's sessions, and crash.
    Sessions,
    /// The same as `log`, while nodes are replaced by new ones.
    Membership,
    /// The same as `log`, on a placed cluster of at least four nodes. Nodes are added, and others
    /// are removed, either live or after they were lost and healed.
    Placement,
    /// The workloads `log`, `claim` and `sessions` at the same time.
    Mixed,
    /// Like `log`, but each session writes to all partitions, routed by the client library.
    Spread,
    /// Like `log`, beside a durable group whose workers fail, die and append with their
    /// acknowledgements.
    Group,
    /// Like `log`, beside tellers who move money between streams with conditional writes.
    Bank,
}

impl Workload {
    /// Returns the number of nodes that the cluster begins with, if `asked` are asked for.
    #[must_use]
    pub fn nodes(self, asked: u64) -> u64 {
        match self {
            Self::Placement => asked.max(u64::from(REPLICAS) + 1),
            _ => asked,
        }
    }

    pub(super) fn changes_members(self) -> bool {
        matches!(self, Self::Membership | Self::Placement)
    }
}

#[derive(Debug, Clone)]
pub struct Plan {
    pub workload: Workload,
    pub nemesis: Nemesis,
    /// The length of the run.
    pub time: Duration,
    /// Operations a second, all clients together.
    pub rate: u32,
    pub nodes: u64,
    pub partitions: u32,
    /// The seed of the faults and their times. With real processes, a seed reproduces a run
    /// only approximately.
    pub seed: u64,
    pub out: PathBuf,
    /// Whether each node has a network namespace of its own. Otherwise all nodes are on
    /// the loopback interface, and there can be no network faults.
    pub namespaces: bool,
    pub tls: bool,
}

impl Plan {
    /// The reason why this machine cannot carry out the plan, if it cannot:
    /// [`RunError::Requirement`], [`RunError::Loopback`], [`RunError::Middlebox`] or
    /// [`RunError::NoRoom`].
    #[must_use]
    pub fn missing(&self) -> Option<RunError> {
        if self.needs_middlebox() && (self.partitions == 1 || self.tls) {
            return Some(RunError::Middlebox);
        }
        if self.workload == Workload::Placement && self.nemesis == Nemesis::One(Fault::DiskFull) {
            return Some(RunError::NoRoom);
        }
        let mut needed = self.nemesis.requirements();
        if self.namespaces {
            needed.push(Requirement::Namespaces);
        } else if needed.contains(&Requirement::Namespaces) {
            let unsuited = RunError::Loopback(name_of(&self.nemesis));
            return Some(match Requirement::Namespaces.missing() {
                Some(why) => RunError::Requirement(format!("{why}; {unsuited}")),
                None => unsuited,
            });
        }
        let missing = needed.into_iter().find_map(Requirement::missing);
        missing.map(RunError::Requirement)
    }

    pub(super) fn needs_middlebox(&self) -> bool {
        self.nemesis == Nemesis::One(Fault::OnePartitionQuorum)
    }

    /// The reason why this machine cannot give each node a network namespace, if it
    /// cannot.
    #[must_use]
    pub fn namespaces_missing() -> Option<String> {
        Requirement::Namespaces.missing()
    }
}
