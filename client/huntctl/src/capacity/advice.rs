//! The plan for a load: a cluster that carries it, and the targets that cannot be met.

use std::time::Duration;

use super::load::{HuntLoad, Machine, partitions_max};
use super::model::{CORES_USABLE, Deployment, Model, NODES_MAX, Resource, Use, WORKERS_MAX};
use super::profile::{Profile, Terms};
use crate::output::counted;

/// The multiple of the peak that a recommended cluster carries. It covers the model's error.
const HEADROOM: f64 = 1.5;
/// A machine that no load exhausts.
const UNLIMITED: Machine = Machine {
    cores: 1e30,
    memory_bytes: 1e30,
    disk_bytes: 1e30,
    disk_bytes_per_second: Some(1e30),
    network_bytes_per_second: 1e30,
};
/// The pool that a plan adds for a track.
pub(crate) const TRACK_POOL: &str = "tracks";

/// A cluster for a load.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The load, in which every group has a number of workers.
    pub load: HuntLoad,
    pub profile: Profile,
    /// The cluster: that of the load file, and the recommended one as far as the file is silent.
    pub deployment: Deployment,
    /// The smallest cluster of the load file's machines that has headroom, if there is one.
    pub recommended: Option<Deployment>,
    /// The recommended workers of each group.
    pub workers: Vec<u32>,
}

fn deployment(load: &HuntLoad, nodes: u32, partitions: u32) -> Deployment {
    let replicas = nodes.min(if load.failures == 2 { 5 } else { 3 });
    Deployment {
        nodes,
        partitions,
        replicas,
        down: 0,
        is_shared: false,
    }
}

impl Deployment {
    /// Returns how many nodes may be down while every partition keeps a quorum.
    pub(crate) fn survives(&self) -> u32 {
        (self.replicas - 1) / 2
    }
}

/// Returns the uses of a node at a `multiple` of the peak, after the load's failures.
fn uses(load: &HuntLoad, profile: &Profile, healthy: Deployment, multiple: f64) -> Vec<Use> {
    let deployment = Deployment {
        down: load.failures.min(healthy.survives()),
        ..healthy
    };
    let model = Model {
        load,
        profile,
        deployment,
    };
    let mut uses = model.at_limit(multiple);
    uses.retain(|it| !matches!(it.resource, Resource::Handlers(_)));
    uses
}

/// Chooses the fewest nodes, and then the fewest partitions, that carry a `multiple` of the peak.
/// Numbers that are given stay.
fn choose(
    load: &HuntLoad,
    profile: &Profile,
    (nodes, partitions): (Option<u32>, Option<u32>),
    multiple: f64,
) -> Option<Deployment> {
    // Two nodes survive no more failures than one.
    let counts = (2 * load.failures + 1..=NODES_MAX).filter(|count| *count != 2);
    let counts = nodes.map_or_else(|| counts.collect(), |given| vec![given]);
    let partitions = partitions.map_or(1..=partitions_max(load.hunts), |given| given..=given);
    let sizes = (counts.into_iter()).flat_map(|it| partitions.clone().map(move |n| (it, n)));
    let mut clusters = sizes.map(|(nodes, partitions)| deployment(load, nodes, partitions));
    clusters.find(|it| (uses(load, profile, *it, multiple).iter()).all(|it| it.share <= 1.0))
}

impl Plan {
    pub(crate) fn new(mut load: HuntLoad, profile: Profile) -> Self {
        let rates = load.peak_rates(HEADROOM);
        let workers = Vec::from_iter(load.groups.iter().map(|group| {
            let busy = group.rate(&rates) * group.handler.as_secs_f64();
            let handlers = busy.min(f64::from(load.keys(group)));
            #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
            let workers = (handlers / f64::from(group.concurrency)).ceil() as u32;
            workers.clamp(1, WORKERS_MAX)
        }));
        for (group, workers) in load.groups.iter_mut().zip(&workers) {
            group.workers.get_or_insert(*workers);
        }
        // Without headroom, a cluster is still judged: one that carries the peak, or the smallest.
        let fitting = |multiple| choose(&load, &profile, (load.nodes, load.partitions), multiple);
        let nodes = load.nodes.unwrap_or(2 * load.failures + 1);
        let smallest = deployment(&load, nodes, load.partitions.unwrap_or(1));
        Self {
            deployment: (fitting(HEADROOM).or_else(|| fitting(1.0))).unwrap_or(smallest),
            recommended: choose(&load, &profile, (None, None), HEADROOM),
            load,
            profile,
            workers,
        }
    }

    /// Returns the cluster with the fewest nodes, and the capacities that it needs for headroom
    /// where the load file's machine has less.
    pub(crate) fn smallest(&self) -> (Deployment, Vec<Use>) {
        let (profile, nodes) = (&self.profile, 2 * self.load.failures + 1);
        if let Some(cluster) = self.recommended.filter(|it| it.nodes == nodes) {
            return (cluster, Vec::new());
        }
        // A larger machine writes more log entries, so the needs are those of an unlimited one.
        let mut load = self.load.clone();
        load.machine = UNLIMITED;
        let widest = deployment(&load, nodes, partitions_max(load.hunts));
        let cluster = choose(&load, profile, (Some(nodes), None), HEADROOM).unwrap_or(widest);
        let given = uses(&self.load, profile, cluster, HEADROOM);
        let mut needs = uses(&load, profile, cluster, HEADROOM);
        needs.retain_mut(|need| {
            let used = need.share * need.capacity;
            // The need is rounded up to whole cores, or to two significant digits.
            let step = 10_f64.powf(used.log10().floor() - 1.0);
            need.capacity = match need.resource {
                Resource::Cpu => (used / CORES_USABLE).ceil(),
                _ => (used / step).ceil() * step,
            };
            let lacks = |it: &Use| it.resource == need.resource && it.capacity < used;
            need.share > 1.0 || given.iter().any(lacks)
        });
        (cluster, needs)
    }

    /// Returns the model of the cluster while `down` nodes are down.
    pub(crate) fn model(&self, down: u32) -> Model<'_> {
        let deployment = Deployment {
            down,
            ..self.deployment
        };
        Model {
            load: &self.load,
            profile: &self.profile,
            deployment,
        }
    }

    /// Returns whether there are too few hunts to load all partitions without a track.
    pub(crate) fn has_track(&self) -> bool {
        self.load.hunts < self.deployment.partitions
    }

    /// Returns the number of dead nodes to plan for: at least one, if the cluster survives that.
    pub(crate) fn down(&self) -> u32 {
        self.load.failures.max(1).min(self.deployment.survives())
    }

    /// Returns the longest retention that leaves a disk its headroom under a load that does not end.
    pub(crate) fn retention_max(&self) -> Duration {
        let model = self.model(self.down());
        let seconds = model.log_bytes_max() / HEADROOM / model.growth(1.0);
        Duration::try_from_secs_f64(seconds.floor()).unwrap_or(Duration::MAX)
    }

    /// Returns the targets that cannot be met.
    pub(crate) fn misses(&self) -> Vec<String> {
        let (load, survives, mut misses) = (&self.load, self.deployment.survives(), Vec::new());
        if survives < load.failures {
            let (failures, needed) = (load.failures, 2 * load.failures + 1);
            misses.push(format!(
                "failures = {failures} needs at least {needed} nodes"
            ));
        }
        let floor = self.profile.append_seconds;
        if load.p99.is_some_and(|target| target.as_secs_f64() < floor) {
            misses.push(format!(
                "the p99 is below the {:.2} ms that a median append took on an idle cluster",
                floor * 1e3
            ));
        }
        let model = self.model(load.failures.min(survives));
        let limits = model.limits().into_iter().zip(self.model(0).limits());
        for (limit, healthy) in limits.filter(|(it, _)| it.multiple < 1.0) {
            let group = load
                .groups
                .iter()
                .find(|it| limit.resource == Resource::Handlers(it.name.clone()));
            let why = match group {
                Some(group) if model.lacks_keys(group) => match group.is_by_hunt {
                    true => {
                        "; more workers do not help, since a hunt has one event in a handler at a time: order by player, or shorten the handler"
                    }
                    false => {
                        "; more workers do not help, since a player has one event in a handler at a time: shorten the handler"
                    }
                },
                Some(group) if group.workers == Some(WORKERS_MAX) => {
                    "; a group can have no more workers, so raise the concurrency"
                }
                None if healthy.multiple >= 1.0 => " while nodes are down",
                _ => "",
            };
            let times = match limit.multiple {
                ..0.01 => "less than 0.01".to_owned(),
                multiple => format!("{multiple:.2}"),
            };
            let resource = limit.resource;
            misses.push(format!(
                "{resource}: enough for {times} times the peak{why}"
            ));
        }
        misses
    }

    /// Returns the ways in which the load lies outside what the profile has measured.
    pub(crate) fn extrapolations(&self) -> Vec<String> {
        let (profile, deployment, mut notes) = (&self.profile, self.deployment, Vec::new());
        let work = self.model(0).work(&self.load.peak_rates(1.0)).values();
        // The first term is the idle second, and the entries follow from the others.
        for ((name, amount), most) in Terms::NAMES
            .iter()
            .zip(work)
            .zip(profile.most.values())
            .skip(1)
        {
            let amount = amount / f64::from(deployment.partitions);
            if amount > most {
                notes.push(format!("{name}: {amount:.0} a second in a partition, and the profile had at most {most:.0}"));
            }
        }
        let bytes_max = profile.payload_bytes_max;
        for kind in self
            .load
            .kinds
            .iter()
            .filter(|it| f64::from(it.bytes) > bytes_max)
        {
            notes.push(format!(
                "{} has {} bytes, and the profile's events had at most {bytes_max}",
                kind.name, kind.bytes
            ));
        }
        if deployment.replicas != profile.origin.replicas {
            let replicas = counted(deployment.replicas, "replica");
            let measured = profile.origin.replicas;
            notes.push(format!("{replicas}, and the profile had {measured}"));
        }
        if deployment.partitions > 1 {
            notes.push(format!(
                "{} partitions with equal loads, and the profile used one",
                deployment.partitions
            ));
        }
        if profile.origin.is_shared {
            notes.push("a machine for each node, and the profile's nodes shared one".to_owned());
        }
        notes
    }
}

#[cfg(test)]
#[path = "advice_tests.rs"]
mod tests;
