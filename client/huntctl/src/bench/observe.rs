//! The resources that the nodes and this process use under load.

use futures::future::join_all;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use super::figures::Figures;
use crate::exposition::{Exposition, Scraper};
use crate::failure::Failure;
use crate::output;

/// The admin addresses at which the nodes' metrics are observed.
pub(super) struct Observer {
    scraper: Scraper,
    pub addresses: Vec<String>,
}

/// The metrics at one moment.
#[derive(Debug)]
pub(super) struct Observation {
    nodes: Vec<Exposition>,
    generator: Usage,
    machine: Option<MachineCounters>,
}

/// The resources that a process has used.
#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    cpu_seconds: f64,
    resident_bytes: f64,
}

impl Usage {
    /// Returns the usage of this process. The memory is zero if /proc cannot be read.
    fn own() -> Self {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let pages = Stat::from_file("/proc/self/stat").map_or(0, |stat| stat.rss);
        Self {
            cpu_seconds: cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9,
            resident_bytes: pages as f64 * rustix::param::page_size() as f64,
        }
    }
}

/// Counters of the machine that this process runs on.
#[derive(Debug, Clone, Copy)]
struct MachineCounters {
    ticks: u64,
    stolen_ticks: u64,
    tcp_segments: u64,
}

impl MachineCounters {
    fn read() -> Option<Self> {
        // The first line is: cpu user nice system idle iowait irq softirq steal ...
        let stats = std::fs::read_to_string("/proc/stat").ok()?;
        let columns = stats.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = columns.map_while(|column| column.parse().ok()).collect();
        Some(Self {
            ticks: ticks.iter().sum(),
            stolen_ticks: *ticks.get(7)?,
            tcp_segments: tcp_segments_sent()?,
        })
    }
}

/// Reads one column of the kernel's table. procfs refuses the whole table if any column is missing.
fn tcp_segments_sent() -> Option<u64> {
    let table = std::fs::read_to_string("/proc/net/snmp").ok()?;
    let mut rows = table.lines().filter(|row| row.starts_with("Tcp:"));
    let mut columns = rows.next()?.split(' ').zip(rows.next()?.split(' '));
    columns.find(|(name, _)| *name == "OutSegs")?.1.parse().ok()
}

impl Observer {
    /// Creates an observer of these admin addresses. Unless it `needs_all`, one that does not
    /// respond is left out, with a notice.
    pub(super) async fn new(
        scraper: Scraper,
        wanted: Vec<String>,
        needs_all: bool,
    ) -> Result<Self, Failure> {
        let answers = join_all(wanted.iter().map(|a| scraper.fetch_metrics(a))).await;
        let mut addresses = Vec::new();
        for (address, answer) in wanted.into_iter().zip(answers) {
            match answer {
                Ok(_) => addresses.push(address),
                Err(error) if needs_all => {
                    let words = format!("cannot read the nodes' metrics: {error}");
                    return Err(Failure::Unavailable(words));
                }
                Err(error) => output::print_message(&format!(
                    "this node's resource use is not measured: {error}"
                )),
            }
        }
        Ok(Self { scraper, addresses })
    }

    /// Observes again, and returns the resources used since `before`.
    pub(super) async fn since(&self, before: Observation) -> Usages {
        let after = self.observe().await;
        Usages { before, after }
    }

    /// Fetches the metrics of all nodes. If any node does not answer, the metrics of all nodes
    /// are left out, because partial sums would mislead.
    pub(super) async fn observe(&self) -> Observation {
        let answers = join_all(self.addresses.iter().map(|a| self.scraper.fetch_metrics(a))).await;
        let nodes: Result<Vec<_>, String> = answers.into_iter().collect();
        Observation {
            nodes: nodes.unwrap_or_else(|error| {
                output::print_message(&format!("the nodes' resource use is not measured: {error}"));
                Vec::new()
            }),
            generator: Usage::own(),
            machine: MachineCounters::read(),
        }
    }
}

impl Observation {
    pub(super) fn largest_log(&self) -> Option<f64> {
        self.most("huntlog_storage_segments_bytes")
    }

    pub(super) fn largest_memory(&self) -> Option<f64> {
        self.most(RESIDENT)
    }

    fn most(&self, name: &str) -> Option<f64> {
        let values = self.nodes.iter().map(|node| node.value(name));
        values.max_by(f64::total_cmp)
    }
}

/// The resources used between two observations.
#[derive(Debug)]
pub(super) struct Usages {
    before: Observation,
    pub after: Observation,
}

impl Usages {
    fn pairs(&self) -> impl Iterator<Item = (&Exposition, &Exposition)> {
        let complete = self.before.nodes.len() == self.after.nodes.len();
        let nodes = self.before.nodes.iter().zip(&self.after.nodes);
        nodes.filter(move |_| complete)
    }

    /// Returns the increase of each node's metrics.
    pub(super) fn increases(&self) -> Vec<Exposition> {
        Vec::from_iter(self.pairs().map(|(before, after)| after.since(before)))
    }

    pub(super) fn generator_cpu_seconds(&self) -> f64 {
        self.after.generator.cpu_seconds - self.before.generator.cpu_seconds
    }

    /// Adds the figures of the nodes and of this process, for a load of `events`.
    pub(super) fn add_to(&self, figures: &mut Figures, events: u64) {
        let events = events as f64;
        figures.insert("generator_memory", self.after.generator.resident_bytes);
        if events > 0.0 {
            figures.insert("generator_cpu", self.generator_cpu_seconds() / events * 1e6);
        }
        let mut added = Exposition::default();
        self.increases().iter().for_each(|node| added.add(node));
        self.add_costs_of_entry(&added, figures);
        if self.pairs().next().is_none() {
            return;
        }
        let [began, ended] = [&self.before, &self.after].map(|moment| moment.most(TERM));
        let mut insert = |name, value: Option<f64>| figures.extend(value.map(|it| (name, it)));
        insert("memory", self.after.largest_memory());
        insert("memory_before", self.before.largest_memory());
        insert("memory_peak", self.after.most(RESIDENT_PEAK));
        insert("terms", ended.zip(began).map(|(to, from)| to - from));
        let per_event = |metric| (events > 0.0).then(|| added.value(metric) / events);
        insert("cpu", per_event(CPU).map(|seconds| seconds * 1e6));
        insert("written", per_event(WRITTEN));
        insert("kept", per_event("huntlog_storage_segments_bytes"));
        let syncs = added.value("huntlog_storage_sync_seconds_count");
        let applied = added.value("huntlog_events_accepted_total");
        insert("events_per_sync", (syncs > 0.0).then(|| applied / syncs));
        insert(
            "entries_per_sync",
            added.mean("huntlog_storage_sync_writes"),
        );
        insert("events_per_entry", added.mean("huntlog_entry_events"));
        for (mean, p99, histogram) in STAGES {
            insert(mean, added.mean(histogram).map(|it| it * 1e3));
            insert(p99, added.quantile(histogram, 0.99).map(|it| it * 1e3));
        }
    }

    /// Adds counts that vary less than times do, and the steal, which explains much of the rest.
    fn add_costs_of_entry(&self, added: &Exposition, figures: &mut Figures) {
        let machine = self.before.machine.zip(self.after.machine);
        let grown = |counter: fn(MachineCounters) -> u64| {
            machine.map_or(0.0, |(before, after)| {
                counter(after).saturating_sub(counter(before)) as f64
            })
        };
        let ticks = grown(|it| it.ticks);
        if ticks > 0.0 {
            figures.insert("steal_percent", 100.0 * grown(|it| it.stolen_ticks) / ticks);
        }
        let entries = added.value("huntlog_entry_events_count");
        let totals = [
            ("cpu_per_entry", added.value(CPU) * 1e3),
            (
                "switches_per_entry",
                added.value("process_context_switches_total"),
            ),
            (
                "messages_per_entry",
                added.value("huntlog_peer_messages_total"),
            ),
            ("segments_per_entry", grown(|it| it.tcp_segments)),
        ];
        // A total of 0 is unknown: not every system counts switches and segments.
        let known = totals
            .into_iter()
            .filter(|(_, total)| entries > 0.0 && *total > 0.0);
        figures.extend(known.map(|(name, total)| (name, total / entries)));
    }

    pub(super) fn nodes(&self, observer: &Observer, events: u64) -> Vec<NodeUsage> {
        let nodes = self.pairs().zip(&observer.addresses);
        let nodes = nodes.map(|((before, after), address)| {
            let added = after.since(before);
            let cpu_seconds = added.value(CPU);
            NodeUsage {
                metrics: address.clone(),
                leads: after.value("huntlog_is_leader") > 0.0,
                cpu_seconds,
                cpu_seconds_per_million: (events > 0).then(|| cpu_seconds / events as f64 * 1e6),
                memory_bytes: after.value(RESIDENT),
                memory_peak_bytes: after.value(RESIDENT_PEAK),
                written_bytes: added.value(WRITTEN),
                events: added.value("huntlog_events_accepted_total"),
            }
        });
        nodes.collect()
    }
}

/// The resources that a node used under load.
#[derive(Debug, Serialize)]
pub(crate) struct NodeUsage {
    /// The node's admin address.
    pub metrics: String,
    /// Whether the node was the leader at the end.
    pub leads: bool,
    pub cpu_seconds: f64,
    /// CPU time per million events of the load.
    pub cpu_seconds_per_million: Option<f64>,
    pub memory_bytes: f64,
    pub memory_peak_bytes: f64,
    pub written_bytes: f64,
    pub events: f64,
}

const CPU: &str = "process_cpu_seconds_total";
const RESIDENT: &str = "process_resident_memory_bytes";
const RESIDENT_PEAK: &str = "process_resident_memory_peak_bytes";
const TERM: &str = "huntlog_term";
const WRITTEN: &str = "process_disk_written_bytes_total";

/// For each stage of an append: the figure for its mean, the figure for its 99th
/// percentile, and the nodes' histogram that both come from.
const STAGES: [(&str, &str, &str); 5] = [
    ("queue_mean", "queue_p99", "huntlog_proposer_queue_seconds"),
    ("sync_mean", "sync_p99", "huntlog_storage_sync_seconds"),
    ("commit_mean", "commit_p99", "huntlog_commit_seconds"),
    ("apply_mean", "apply_p99", "huntlog_apply_seconds"),
    ("append_mean", "append_p99", "huntlog_append_seconds"),
];
