//! The use of each resource under a load.
//!
//! Every use is linear in the work. Only the number of log entries is not given by the load: a
//! leader puts all waiting requests into one entry, so the busier a resource is, the fewer entries
//! there are for each request. A resource is exhausted when even the fewest entries leave no room.

use serde::Serialize;

use super::load::{Group, HuntLoad};
use super::profile::{Costs, Profile, Terms};
use super::room::{disk_for_log, disk_needed, memory_needed};

pub(super) const NODES_MAX: u32 = 14;
pub(super) const WORKERS_MAX: u32 = 256;
/// The size and the number of events at which a leader begins a new entry.
const ENTRY_BYTES: f64 = 1_048_576.0;
const ENTRY_EVENTS: f64 = 4_096.0;
/// The growth of the index for each entry. See "Sizing" in storage.md.
const INDEX_BYTES_PER_ENTRY: f64 = 110.0;
/// The bytes that the index stores with the payload of a guess that it repeats.
const REPEATED_EVENT_BYTES: f64 = 35.0;
/// The growth of the index for each byte that it stores.
const INDEX_AMPLIFICATION: f64 = 2.1;
/// The memory that each retained entry takes, in the index and in the state.
const MEMORY_BYTES_PER_ENTRY: f64 = 2.0;
/// The same for an entry whose repeated guesses are too large for a block of the index.
const MEMORY_BYTES_PER_LARGE_ENTRY: f64 = 40.0;
const BLOCK_REPEATED_BYTES_MAX: f64 = 464.0;
/// The size of a registered player in a snapshot.
const SNAPSHOT_BYTES_PER_PLAYER: f64 = 43.0;
/// The share of a machine's cores that its node can keep busy.
pub(super) const CORES_USABLE: f64 = 0.9;
/// The highest multiple of a load that is told apart from no limit.
const MULTIPLE_MAX: f64 = 1e6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Deployment {
    /// The nodes, including those that are down.
    pub nodes: u32,
    /// The partitions that the load is spread over evenly.
    pub partitions: u32,
    pub replicas: u32,
    /// The nodes that are down.
    #[serde(skip)]
    pub down: u32,
    /// Whether the nodes and the load generator share one machine.
    #[serde(skip)]
    pub is_shared: bool,
}

/// Something that a load can exhaust.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, derive_more::Display)]
#[serde(rename_all = "snake_case", tag = "resource", content = "group")]
pub(crate) enum Resource {
    /// The cores of the busiest machine.
    #[display("CPU")]
    Cpu,
    /// The cores that the leader of one partition can use.
    #[display("CPU of one partition")]
    PartitionCpu,
    /// The rate at which a disk writes.
    #[display("disk writes")]
    DiskWrites,
    /// The network of the busiest machine, both directions added.
    #[display("network")]
    Network,
    #[display("memory")]
    Memory,
    #[display("disk space")]
    DiskSpace,
    /// The handlers of this group.
    #[display("handlers of {_0}")]
    Handlers(String),
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Use {
    #[serde(flatten)]
    pub resource: Resource,
    /// The capacity, in cores, bytes, or bytes or events per second.
    pub capacity: f64,
    /// The share that is used; above 1 if it does not suffice.
    #[serde(skip)]
    pub share: f64,
}

/// The multiple of the peak load at which a resource is exhausted.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Limit {
    #[serde(flatten)]
    pub resource: Resource,
    /// The multiple; infinite, and null in JSON, if no realistic load reaches it.
    pub multiple: f64,
}

/// A load on a cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Model<'a> {
    /// The load. A group without a number of workers counts as having one.
    pub load: &'a HuntLoad,
    pub profile: &'a Profile,
    pub deployment: Deployment,
}

/// Returns the entries per second for `work`. `most` is the leaders' limit, in entries per second.
/// Workers' acknowledgements mostly share the entries of requests, and are not counted.
pub(super) fn entries_at(work: &Terms, most: f64) -> f64 {
    // A smooth minimum: some requests share an entry before the leader reaches its limit.
    let shared = 1.0 / (1.0 / work.request).hypot(1.0 / most);
    let least = (work.byte / ENTRY_BYTES).max(work.event / ENTRY_EVENTS);
    shared.max(least.min(work.request))
}

/// Returns the highest value up to `most` that `is_fine`, which must hold for all below it.
pub(super) fn bisect(most: f64, is_fine: impl Fn(f64) -> bool) -> f64 {
    let (mut low, mut high) = (0.0, most);
    for _ in 0..40 {
        let middle = f64::midpoint(low, high);
        *(if is_fine(middle) { &mut low } else { &mut high }) = middle;
    }
    low
}

fn use_of(resource: Resource, used: f64, capacity: f64) -> Use {
    Use {
        resource,
        capacity,
        share: used / capacity,
    }
}

impl Model<'_> {
    /// Returns the shares of all partitions that the busiest node leads, and that it holds.
    fn busiest(&self) -> (f64, f64) {
        let Deployment {
            nodes,
            partitions,
            replicas,
            down,
            ..
        } = self.deployment;
        let up = nodes - down;
        // The replicas of dead nodes are rebuilt on the others, and every node has partition 0.
        let held = (partitions * replicas).div_ceil(up) + u32::from(nodes > replicas);
        let share = |count: u32| f64::from(count.min(partitions)) / f64::from(partitions);
        (share(partitions.div_ceil(up)), share(held))
    }

    /// Returns what one second of `work` costs, without the cost of the idle second.
    fn cost(&self, work: &Terms) -> Costs<f64> {
        let work = Terms {
            second: 0.0,
            ..*work
        };
        Costs::from_fn(|cost| self.profile.costs.values()[cost].of(&work))
    }

    /// Returns what one second at a `multiple` of the peak costs.
    pub(crate) fn cost_at(&self, multiple: f64) -> Costs<f64> {
        let work = self.work(&self.load.peak_rates(multiple));
        Costs::from_fn(|cost| self.profile.costs.values()[cost].of(&work))
    }

    /// Returns the uses that depend on the number of entries.
    fn flows(&self, work: &Terms) -> Vec<Use> {
        let (profile, machine, cost) = (self.profile, self.load.machine, self.cost(work));
        let (replicas, idle) = (
            self.deployment.replicas,
            profile.costs.leader_cpu_seconds.second,
        );
        let written = cost.written_bytes.max(cost.log_bytes);
        if self.deployment.is_shared {
            let all = |cost: fn(&Costs<Terms>) -> &Terms| cost(&profile.costs).second;
            let idle = idle
                + f64::from(self.deployment.nodes - 1) * all(|it| &it.follower_cpu_seconds)
                + all(|it| &it.generator_cpu_seconds);
            let cpu = idle + cost.nodes_cpu(replicas) + cost.generator_cpu_seconds;
            let (cores, disk) = match profile.origin.is_shared {
                true => (
                    profile.saturated_cores,
                    profile.disk_bytes_per_second * f64::from(profile.origin.replicas),
                ),
                false => (machine.cores * CORES_USABLE, profile.disk_bytes_per_second),
            };
            let disk = machine.disk_bytes_per_second.unwrap_or(disk);
            return vec![
                use_of(Resource::Cpu, cpu, cores),
                use_of(Resource::DiskWrites, written * f64::from(replicas), disk),
            ];
        }
        let ((led, held), cores) = (self.busiest(), machine.cores * CORES_USABLE);
        let cpu = idle + led * cost.leader_cpu_seconds + (held - led) * cost.follower_cpu_seconds;
        let links = led * f64::from(replicas - 1) + (held - led);
        let disk = machine
            .disk_bytes_per_second
            .unwrap_or(profile.disk_bytes_per_second);
        let mut uses = vec![
            use_of(Resource::Cpu, cpu, cores),
            use_of(Resource::DiskWrites, held * written, disk),
            use_of(
                Resource::Network,
                led * cost.client_bytes + links * cost.peer_bytes,
                machine.network_bytes_per_second,
            ),
        ];
        // Nothing shows that one partition can use more cores than the profile saw busy.
        if profile.saturated_cores < cores {
            let cpu = idle + cost.leader_cpu_seconds / f64::from(self.deployment.partitions);
            uses.insert(
                1,
                use_of(Resource::PartitionCpu, cpu, profile.saturated_cores),
            );
        }
        uses
    }

    /// Returns the entries per second that are still written when `resource` is exhausted.
    fn fewest_entries(&self, resource: &Resource) -> f64 {
        let machines = match self.deployment.is_shared {
            true => 1,
            false => self.deployment.partitions.min(self.deployment.nodes),
        };
        match resource {
            Resource::Cpu | Resource::PartitionCpu => {
                self.profile.saturated_entries * f64::from(machines)
            }
            _ => 0.0,
        }
    }

    /// Returns the work of one second at these rates.
    pub(super) fn work(&self, rates: &[f64]) -> Terms {
        let given = self.load.work(rates, 0.0);
        let unhindered = f64::from(self.deployment.partitions) / self.profile.entry_seconds;
        // More entries leave less room, and less room makes fewer entries. They meet at one point.
        let entries = bisect(given.request, |entries| {
            let uses = self.flows(&self.load.work(rates, entries));
            let most = uses.iter().map(|it| {
                unhindered * (1.0 - it.share).max(0.0) + self.fewest_entries(&it.resource)
            });
            entries <= entries_at(&given, most.fold(f64::INFINITY, f64::min))
        });
        self.load.work(rates, entries)
    }

    fn average_work(&self, multiple: f64) -> Terms {
        let rates: Vec<_> = self
            .load
            .kinds
            .iter()
            .map(|kind| kind.average * multiple)
            .collect();
        self.work(&rates)
    }

    /// Returns the bytes per second by which the fullest disk grows, at a `multiple` of the average.
    pub(crate) fn growth(&self, multiple: f64) -> f64 {
        let work = self.average_work(multiple);
        let log_bytes = self.cost(&work).log_bytes;
        // The index copies an entry's guesses only if they are at most half of the entry. So the
        // copies cannot exceed half of the log's bytes.
        let repeated = (self.repeated_bytes() * multiple).min(log_bytes / 2.0);
        let index_bytes = work.entry * INDEX_BYTES_PER_ENTRY + repeated * INDEX_AMPLIFICATION;
        self.busiest().1 * (log_bytes + index_bytes)
    }

    /// Returns the players of the node that holds the most.
    fn players(&self) -> f64 {
        self.busiest().1 * f64::from(self.load.players)
    }

    /// Returns the bytes to which the log and its index can grow on the fullest disk.
    pub(super) fn log_bytes_max(&self) -> f64 {
        let snapshot_bytes = self.players() * SNAPSHOT_BYTES_PER_PLAYER;
        disk_for_log(self.load.machine.disk_bytes, snapshot_bytes).max(0.0)
    }

    /// Returns the bytes per second of guesses among `custom` events, which the index repeats. A load
    /// does not say which kinds are `custom`, so this counts all but the one with the most bytes.
    fn repeated_bytes(&self) -> f64 {
        let kinds = self.load.kinds.iter();
        let bytes = kinds.map(|kind| kind.average * (f64::from(kind.bytes) + REPEATED_EVENT_BYTES));
        bytes.clone().sum::<f64>() - bytes.fold(0.0, f64::max)
    }

    /// Returns the events per second that a group's keys allow.
    fn key_capacity(&self, group: &Group) -> f64 {
        // A key's next event is delivered once the last one's acknowledgement is committed.
        f64::from(self.load.keys(group))
            / (group.handler.as_secs_f64() + self.profile.append_seconds)
    }

    /// Returns whether a group has too few keys for the peak, however many workers it has.
    pub(crate) fn lacks_keys(&self, group: &Group) -> bool {
        self.key_capacity(group) < group.rate(&self.load.peak_rates(1.0))
    }

    /// Returns the uses that no number of entries relieves.
    fn others(&self, rates: &[f64], multiple: f64) -> Vec<Use> {
        let (load, profile, mut uses) = (self.load, self.profile, Vec::new());
        // A trial on one machine is too short to fill either.
        if !self.deployment.is_shared {
            let players = self.players() * multiple;
            let kept = load.duration.into_iter().chain(load.retention).min();
            let entry_rate = self.average_work(multiple).entry;
            let entries = self.busiest().1 * entry_rate * kept.unwrap_or_default().as_secs_f64();
            let is_large = self.repeated_bytes() * multiple > entry_rate * BLOCK_REPEATED_BYTES_MAX;
            let entry_bytes = match is_large {
                true => MEMORY_BYTES_PER_LARGE_ENTRY,
                false => MEMORY_BYTES_PER_ENTRY,
            };
            let memory = memory_needed(players * profile.player_bytes + entries * entry_bytes);
            uses.push(use_of(Resource::Memory, memory, load.machine.memory_bytes));
            if let Some(kept) = kept {
                let log_bytes = self.growth(multiple) * kept.as_secs_f64();
                let disk = disk_needed(log_bytes, players * SNAPSHOT_BYTES_PER_PLAYER);
                uses.push(use_of(Resource::DiskSpace, disk, load.machine.disk_bytes));
            }
        }
        uses.extend(load.groups.iter().map(|group| {
            let handlers = f64::from(group.workers.unwrap_or(1) * group.concurrency);
            use_of(
                Resource::Handlers(group.name.clone()),
                group.rate(rates),
                self.key_capacity(group)
                    .min(handlers / group.handler.as_secs_f64()),
            )
        }));
        uses
    }

    pub(crate) fn at_peak(&self, multiple: f64) -> Vec<Use> {
        let rates = self.load.peak_rates(multiple);
        [
            self.flows(&self.work(&rates)),
            self.others(&rates, multiple),
        ]
        .concat()
    }

    pub(crate) fn at_average(&self) -> Vec<Use> {
        let rates = Vec::from_iter(self.load.kinds.iter().map(|it| it.average));
        [self.flows(&self.work(&rates)), self.others(&rates, 1.0)].concat()
    }

    /// Returns the uses at a `multiple` of the peak if each resource had the fewest entries. One of
    /// them is above 1 exactly if the cluster cannot carry that load.
    pub(super) fn at_limit(&self, multiple: f64) -> Vec<Use> {
        let rates = self.load.peak_rates(multiple);
        let given = self.load.work(&rates, 0.0);
        let mut uses = self.flows(&given);
        for (position, it) in uses.iter_mut().enumerate() {
            let entries = entries_at(&given, self.fewest_entries(&it.resource));
            it.share = self.flows(&self.load.work(&rates, entries))[position].share;
        }
        [uses, self.others(&rates, multiple)].concat()
    }

    /// Returns the limit of each resource, in the order of [`Self::at_peak`].
    pub(crate) fn limits(&self) -> Vec<Limit> {
        let uses = self.at_limit(MULTIPLE_MAX).into_iter().enumerate();
        Vec::from_iter(uses.map(|(position, it)| Limit {
            resource: it.resource,
            multiple: match it.share > 1.0 {
                true => bisect(MULTIPLE_MAX, |multiple| {
                    self.at_limit(multiple)[position].share <= 1.0
                }),
                false => f64::INFINITY,
            },
        }))
    }

    /// Returns the resource that is exhausted first.
    pub(crate) fn bottleneck(&self) -> Limit {
        let first = self
            .limits()
            .into_iter()
            .min_by(|a, b| a.multiple.total_cmp(&b.multiple));
        first.expect("there always is a CPU")
    }
}
