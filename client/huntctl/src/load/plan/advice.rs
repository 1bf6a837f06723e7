//! The plan for a load: a cluster that carries it, and the targets that cannot be met.

use std::time::Duration;

use huntlog_client::limits;

use super::load::HuntLoad;
use super::model::{Deployment, Model, NODES_MAX, Resource, WORKERS_MAX};
use super::profile::{Profile, Terms};

/// The multiple of the peak that a recommended cluster carries. It covers the model's error.
const HEADROOM: f64 = 1.5;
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
    /// The smallest cluster that has headroom, or the one that comes closest.
    pub recommended: Deployment,
    /// Whether it has headroom.
    pub has_headroom: bool,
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

/// Chooses the fewest nodes, and then the fewest partitions, unless they are given. Also returns
/// whether that cluster has headroom.
fn choose(
    load: &HuntLoad,
    profile: &Profile,
    nodes: Option<u32>,
    partitions: Option<u32>,
) -> (Deployment, bool) {
    // Two nodes survive no more failures than one.
    let counts = (2 * load.failures + 1..=NODES_MAX).filter(|count| *count != 2);
    let counts = nodes.map_or_else(|| counts.collect(), |given| vec![given]);
    let partitions = partitions.map_or(1..=limits::PARTITIONS, |given| given..=given);
    let mut best: Option<(f64, Deployment)> = None;
    for (nodes, partitions) in counts
        .into_iter()
        .flat_map(|it| partitions.clone().map(move |count| (it, count)))
    {
        let healthy = deployment(load, nodes, partitions);
        let deployment = Deployment {
            down: load.failures.min(healthy.survives()),
            ..healthy
        };
        let uses = Model {
            load,
            profile,
            deployment,
        }
        .at_limit(HEADROOM);
        let of_nodes = uses
            .iter()
            .filter(|it| !matches!(it.resource, Resource::Handlers(_)));
        let share = of_nodes.map(|it| it.share).fold(0.0, f64::max);
        if share <= 1.0 {
            return (healthy, true);
        }
        // A larger cluster has to be worth its size.
        if best.is_none_or(|(least, _)| share < 0.95 * least) {
            best = Some((share, healthy));
        }
    }
    (best.expect("there is at least one candidate").1, false)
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
        let (recommended, has_headroom) = choose(&load, &profile, None, None);
        Self {
            deployment: choose(&load, &profile, load.nodes, load.partitions).0,
            recommended,
            has_headroom,
            load,
            profile,
            workers,
        }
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
        let seconds = self.load.machine.disk_bytes / HEADROOM / self.model(self.down()).growth(1.0);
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
            misses.push(format!(
                "{}: enough for {:.2} times the peak{why}",
                limit.resource, limit.multiple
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
            notes.push(format!(
                "{} replicas, and the profile had {}",
                deployment.replicas, profile.origin.replicas
            ));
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
