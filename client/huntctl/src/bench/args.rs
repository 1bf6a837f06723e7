//! The command line of `huntctl bench`, and its checks.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Args, Subcommand, ValueEnum};
use huntlog_client::limits;
use huntlog_util::time::parse_duration;

use super::assertion::{Assertion, parse_assertions};
use super::figures::{self, Kind};
use super::payload::STAMP_BYTES;
use crate::failure::{Failure, usage};
use crate::flags::{destination_parser, parse_nodes};

/// The maximum total size of the appends in flight, in bytes. The load generator holds them in
/// memory.
const OUTSTANDING_BYTES_MAX: u64 = 1 << 30;
/// The maximum number of players to register before the load begins, over all hunts.
const PLAYERS_MAX: u64 = 10_000_000;

/// The size of the client library's buffer for an open loop.
const OPEN_LOOP_BUFFER_BYTES: usize = 64 << 20;

/// The number of ports of a spawned node: clients, peers, metrics.
const PORTS_PER_NODE: u16 = 3;

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Write to a local disk as a node's log does, and time each fdatasync. An append waits
    /// for the fdatasync of a quorum of nodes. Needs no cluster.
    Disk(DiskArguments),
}

/// The benchmarks of a cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Append events and time their acknowledgements.
    Append(AppendArguments),
    /// Read history in sequence.
    Read(ReadArguments),
    /// Append events and time their delivery to subscribers.
    E2e(DeliveryArguments),
    /// Append, read history and follow the log, all at once.
    Mix(MixArguments),
    /// Kill the leader of a spawned cluster repeatedly, and measure the time until the next
    /// append is acknowledged, in the last of the partitions that the node has led.
    Failover(FailoverArguments),
    /// Fill a spawned cluster, then kill a node and measure the time until it is ready again.
    Restart(RestartArguments),
    /// Open many connections to the first endpoint at once, ask for the node's status on each,
    /// and hold them all open.
    Connect(ConnectArguments),
    /// Let the workers of a group consume a backlog, or follow a steady load.
    Group(GroupArguments),
    /// Play a recorded hunt among position reports, then query its past.
    Past(PastArguments),
}

/// The cluster to measure, and the conditions on its figures.
#[derive(Debug, Clone, Args)]
pub(crate) struct CommonArguments {
    /// Start a cluster of this many nodes for the benchmark, with the huntlog-node beside
    /// this binary, and remove it at the end. The nodes inherit environment variables such
    /// as HUNTLOG_RAFT__HEARTBEAT_MS.
    #[arg(long, value_parser = parse_nodes, value_name = "NODES")]
    pub spawn: Option<u16>,
    /// The spawned cluster's number of partitions. The benchmark begins when their leaders are
    /// spread evenly [default: 1].
    #[arg(long, requires = "spawn", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub partitions: Option<u32>,
    /// Make the spawned cluster require mutual TLS, with certificates of its own.
    #[arg(long, requires = "spawn")]
    pub spawn_tls: bool,
    /// The first port for the spawned nodes; each node takes three ports. By default free ports
    /// are chosen.
    #[arg(long, requires = "spawn", value_name = "PORT")]
    pub spawn_port: Option<u16>,
    /// The directory for the spawned nodes' files, which are removed at the end. Only a
    /// real disk gives real figures [default: the system's directory for temporary
    /// files].
    #[arg(long, requires = "spawn", value_name = "DIRECTORY", value_parser = destination_parser())]
    pub spawn_dir: Option<PathBuf>,
    /// The nodes' admin addresses, where /metrics is read
    /// [default: each member's host, at its client port + 2].
    #[arg(
        long,
        conflicts_with = "spawn",
        value_delimiter = ',',
        value_name = "ADDRESSES"
    )]
    pub metrics: Vec<String>,
    /// The number of measurements; the result is the median of each figure.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub runs: u16,
    /// Conditions on the figures, by name, such as 'p99<50ms,rate>100000'. If one does
    /// not hold, the exit status is 3.
    #[arg(long, value_name = "CONDITIONS")]
    pub assert: Option<String>,
    /// Cancel and delete the hunts that the run has made, also if it fails or is interrupted.
    #[arg(long)]
    pub clean_up: bool,
}

/// The cluster of a profile or of a trial.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(crate) struct TargetArguments {
    /// Start a cluster of this many nodes, and remove it at the end.
    #[arg(long, value_parser = parse_nodes, value_name = "NODES")]
    pub spawn: Option<u16>,
    /// Make the spawned cluster require mutual TLS.
    #[arg(long, requires = "spawn")]
    pub spawn_tls: bool,
    /// The directory for the spawned nodes' files, on the disk to measure [default: the system's
    /// directory for temporary files].
    #[arg(long, requires = "spawn", value_name = "DIRECTORY", value_parser = destination_parser())]
    pub spawn_dir: Option<PathBuf>,
    /// The admin addresses of all nodes of a running cluster [default: each member's host, at its
    /// client port + 2].
    #[arg(
        long,
        conflicts_with = "spawn",
        value_delimiter = ',',
        value_name = "ADDRESSES"
    )]
    pub metrics: Vec<String>,
    /// Cancel and delete the hunts that the run has made, also if it fails or is interrupted.
    #[arg(long)]
    pub clean_up: bool,
}

impl TargetArguments {
    pub(super) fn common(&self, partitions: Option<u32>) -> CommonArguments {
        CommonArguments {
            spawn: self.spawn,
            partitions,
            spawn_tls: self.spawn_tls,
            spawn_port: None,
            spawn_dir: self.spawn_dir.clone(),
            metrics: self.metrics.clone(),
            clean_up: self.clean_up,
            runs: 1,
            assert: None,
        }
    }
}

/// The options of a trial.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct TrialArguments {
    /// How long to run it, from 1s to 1h.
    #[arg(long, requires = "verify", default_value = "30s", value_parser = |text: &str| duration_from(1, text))]
    pub duration: Duration,
    /// Kill the spawned cluster's leader half way.
    #[arg(long, requires = "verify", conflicts_with = "find_limit")]
    pub kill_leader: bool,
    /// Then overload the cluster in steps, to find its highest rate and its bottleneck.
    #[arg(long, requires = "verify")]
    pub find_limit: bool,
}

/// The load: the events, and how they are appended.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct LoadArguments {
    /// The size of an event's payload, in bytes.
    #[arg(long, default_value_t = 256, value_parser = event_bytes())]
    pub event_bytes: u32,
    /// The number of events in a request.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..=4_096))]
    pub batch: u16,
    /// The number of sessions to append under. Each stays in one partition. If there are
    /// fewer sessions than partitions, each sends its requests to all partitions in turn.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub sessions: u32,
    /// The number of requests in flight in each session: each response starts the next request (a
    /// closed loop) [default: 16].
    #[arg(long, conflicts_with = "rate", value_parser = clap::value_parser!(u16).range(1..=32))]
    pub in_flight: Option<u16>,
    /// The number of connections that carry the sessions.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    pub connections: u16,
    /// The number of events to send per second, however slow the responses are (an open
    /// loop). Latencies are then measured from the time at which a request was due, so that
    /// they include the delay after a stall.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub rate: Option<u64>,
    /// Submit each event by itself, and let the client library gather the events into requests, as a
    /// game server does whose players share one producer. Needs --batch 1.
    #[arg(long, requires = "rate", conflicts_with_all = ["verify", "keys", "in_flight"])]
    pub shared_producer: bool,
    /// The number of hunts that the events are spread over; rounded up, so that all partitions
    /// have equally many.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub hunts: u32,
    /// Put all of the load on this partition.
    #[arg(long, value_name = "PARTITION")]
    pub only_partition: Option<u32>,
    /// Put the load on the partitions of this pool, instead of on those that the cluster was
    /// formed with.
    #[arg(long, conflicts_with_all = ["only_partition", "spawn"], value_name = "POOL")]
    pub pool: Option<String>,
    /// Append to a new track with this many shards, at most one for each partition of the pool.
    #[arg(long, requires = "pool", conflicts_with_all = ["hunts", "players"])]
    pub shards: Option<u32>,
    /// The number of players to register in each hunt first. With 0, the events name
    /// players that are not registered.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100_000))]
    pub players: u32,
    /// The duration of the measurement.
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    pub duration: Duration,
    /// The duration of appending before the measurement; 0s means none.
    #[arg(long, default_value = "2s", value_parser = parse_warm_up)]
    pub warm_up: Duration,
    /// Also print the figures of every second. A request counts in the second in which it
    /// completes.
    #[arg(long)]
    pub timeline: bool,
    /// Read everything back afterwards: no acknowledged event may be missing, out of
    /// order, or duplicated.
    #[arg(long)]
    pub verify: bool,
    /// Send each request with a new idempotency key, over this protocol. No session is opened, and
    /// --sessions x --in-flight is the number of callers. The keys stay for a day, and a minute of
    /// this can use up all that the identity may have.
    #[arg(long, value_enum, value_name = "PROTOCOL", conflicts_with_all = ["rate", "verify", "connections"])]
    pub keys: Option<Protocol>,
    /// Keep the keys for ten minutes instead of a day.
    #[arg(long, requires = "keys", conflicts_with_all = ["rate", "verify", "connections"])]
    pub short_window: bool,
    /// Let each caller append to one hunt, and expect its revision. With fewer --hunts than callers
    /// they race, and a loser tries again. Needs --keys grpc.
    #[arg(long, requires = "keys", conflicts_with_all = ["rate", "verify", "connections"])]
    pub guarded: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Protocol {
    /// The client library, with one stream to each leader.
    Grpc,
    /// JSON over HTTP/1.1 without TLS, with one connection for each caller.
    Http,
}

#[derive(Debug, Args)]
pub(crate) struct AppendArguments {
    #[command(flatten)]
    pub common: CommonArguments,
    #[command(flatten)]
    pub load: LoadArguments,
}

#[derive(Debug, Args)]
pub(crate) struct DeliveryArguments {
    #[command(flatten)]
    pub common: CommonArguments,
    #[command(flatten)]
    pub load: LoadArguments,
    /// The number of subscribers, each of which receives everything.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub subscribers: u16,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct HistoryArguments {
    /// The number of events to read. A spawned cluster is filled first; an existing cluster
    /// must already have this many.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub events: u64,
    /// The payload size of the events that fill a spawned cluster, in bytes.
    #[arg(long, requires = "spawn", default_value_t = 256, value_parser = event_bytes())]
    pub event_bytes: u32,
}

#[derive(Debug, Args)]
pub(crate) struct ReadArguments {
    #[command(flatten)]
    pub common: CommonArguments,
    #[command(flatten)]
    pub history: HistoryArguments,
    /// The number of readers at once, each of which reads all events.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub readers: u16,
    /// The first offset to read, in each partition.
    #[arg(long, conflicts_with = "spawn", default_value_t = 0)]
    pub from: u64,
    /// Read a node's own copy, which can be out of date, without asking the leader.
    #[arg(long)]
    pub stale: bool,
}

#[derive(Debug, Args)]
pub(crate) struct MixArguments {
    #[command(flatten)]
    pub delivery: DeliveryArguments,
    /// The number of readers, each of which reads the log from its start, again and
    /// again.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub readers: u16,
}

#[derive(Debug, Args)]
pub(crate) struct FailoverArguments {
    #[command(flatten)]
    pub common: CommonArguments,
    /// The number of times to kill the leader.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub kills: u16,
    /// Freeze the leader with SIGSTOP, as if its machine had vanished. It is killed after the
    /// failover.
    #[arg(long)]
    pub freeze: bool,
    /// The number of events in a request.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=4_096))]
    pub batch: u16,
    /// The size of an event's payload, in bytes.
    #[arg(long, default_value_t = 256, value_parser = event_bytes())]
    pub event_bytes: u32,
    /// The number of requests in flight, in each partition.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=32))]
    pub in_flight: u16,
}

#[derive(Debug, Args)]
pub(crate) struct RestartArguments {
    #[command(flatten)]
    pub common: CommonArguments,
    #[command(flatten)]
    pub history: HistoryArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ConnectArguments {
    #[command(flatten)]
    pub common: CommonArguments,
    /// The number of connections, at most 8,192.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..=8_192))]
    pub connections: u16,
    /// The most connections that are being opened at one time [default: all].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub at_once: Option<u16>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct GroupArguments {
    #[command(flatten)]
    pub common: CommonArguments,
    /// The number of events in the backlog.
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub events: u64,
    /// Append this many events a second while the workers run, instead of a backlog before.
    #[arg(long, conflicts_with = "events", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub rate: Option<u64>,
    /// The duration of the measurement at that rate.
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    pub duration: Duration,
    /// The size of an event's payload, in bytes.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(16..=16_384))]
    pub event_bytes: u32,
    /// The number of hunts that the events are spread over.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=3_000))]
    pub hunts: u32,
    /// The number of workers, each with connections of its own; 0 measures the load alone.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(0..=256))]
    pub workers: u16,
    /// The most deliveries that a worker has in flight.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=4_096))]
    pub credit: u32,
    /// The most events in one delivery.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub key_batch: u32,
    /// Append one event with the acknowledgement of each.
    #[arg(long)]
    pub append: bool,
    /// Make the 20 players of each hunt the keys, and let this percentage of them fail forever.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=95))]
    pub failing: Option<u8>,
    /// The number of further groups, each with a worker, on a kind of event that does not occur.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=255))]
    pub idle_groups: u16,
    /// The number of times to kill the leader meanwhile. The events have to last for that long.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=1_000))]
    pub kills: u16,
}

#[derive(Debug, Args)]
pub(crate) struct PastArguments {
    #[command(flatten)]
    pub common: CommonArguments,
    /// The recorded hunt, as for `replay`.
    pub recording: PathBuf,
    /// The number of position reports between its guesses.
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub events: u64,
    /// The size of a position report's payload, in bytes.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=512))]
    pub event_bytes: u32,
    /// The number of further hunts, among which the recorded teams are divided.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    pub hunts: u32,
    /// The number of random moments to ask for.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=10_000_000))]
    pub moments: u32,
    /// The number of callers, each with one request in flight.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub callers: u16,
}

#[derive(Debug, Args)]
pub(crate) struct DiskArguments {
    /// A directory on the disk, such as a node's data_dir. The benchmark briefly needs 128
    /// MiB there: it creates the next file of 64 MiB before it removes the previous one.
    #[arg(default_value = ".", value_name = "DIRECTORY", value_parser = destination_parser())]
    pub directory: PathBuf,
    /// The number of bytes to write before each fdatasync.
    #[arg(long, default_value_t = 16_384, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    pub bytes: u32,
    /// The duration of the measurement.
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    pub duration: Duration,
    /// The number of measurements; the result is the median of each figure.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub runs: u16,
    /// Conditions on the figures, by name, such as 'p99<10ms,max<100ms'. If one does not
    /// hold, the exit status is 3.
    #[arg(long, value_name = "CONDITIONS")]
    pub assert: Option<String>,
}

impl BenchCommand {
    pub(crate) fn kinds(&self) -> Vec<&'static Kind> {
        match self {
            Self::Cluster(command) => command.kinds(),
            Self::Disk(_) => figures::SYNCS.iter().collect(),
        }
    }

    /// Checks everything that can be checked before anything is started.
    pub(super) fn check(&self, endpoints_given: bool) -> Result<Vec<Assertion>, Failure> {
        let asserted = match self {
            Self::Cluster(command) => {
                command.check()?;
                &command.common().assert
            }
            Self::Disk(_) if endpoints_given => {
                return usage("`bench disk` measures a local disk: leave --endpoints out");
            }
            Self::Disk(arguments) => &arguments.assert,
        };
        let parse = |text| parse_assertions(text, &self.kinds());
        let assertions = asserted.as_deref().map_or(Ok(Vec::new()), parse);
        assertions.map_err(|why| Failure::Usage(format!("--assert: {why}")))
    }
}

impl ClusterCommand {
    pub(crate) fn common(&self) -> &CommonArguments {
        match self {
            Self::Append(arguments) => &arguments.common,
            Self::Read(arguments) => &arguments.common,
            Self::E2e(arguments) => &arguments.common,
            Self::Mix(arguments) => &arguments.delivery.common,
            Self::Failover(arguments) => &arguments.common,
            Self::Restart(arguments) => &arguments.common,
            Self::Connect(arguments) => &arguments.common,
            Self::Group(arguments) => &arguments.common,
            Self::Past(arguments) => &arguments.common,
        }
    }

    fn kinds(&self) -> Vec<&'static Kind> {
        let sets: &[&'static [Kind]] = match self {
            Self::Append(_) => &[figures::APPENDS, figures::NODES],
            Self::Read(_) => &[figures::READS, figures::NODES],
            Self::E2e(_) => &[figures::APPENDS, figures::DELIVERIES, figures::NODES],
            Self::Mix(_) => &[
                figures::APPENDS,
                figures::DELIVERIES,
                figures::READS,
                figures::NODES,
            ],
            Self::Failover(_) => &[figures::FAILOVERS],
            Self::Restart(_) => &[figures::RESTARTS],
            Self::Group(_) => &[figures::GROUPS, figures::NODES],
            Self::Past(_) => &[figures::PAST],
            Self::Connect(_) => &[figures::CONNECTIONS],
        };
        sets.iter().copied().flatten().collect()
    }

    fn check(&self) -> Result<(), Failure> {
        let common = self.common();
        if let (Some(port), Some(nodes)) = (common.spawn_port, common.spawn)
            && (port == 0 || port.checked_add(nodes * PORTS_PER_NODE - 1).is_none())
        {
            return usage("--spawn-port leaves no room for three ports a node up to 65535");
        }
        match self {
            Self::Append(arguments) => arguments.load.check(0)?,
            Self::E2e(arguments) => arguments.load.check(STAMP_BYTES)?,
            Self::Mix(arguments) => arguments.delivery.load.check(STAMP_BYTES)?,
            Self::Failover(arguments) => {
                if common.runs > 1 {
                    return usage("failover is repeated by --kills, not by --runs");
                }
                check_batch(arguments.batch, arguments.event_bytes)?;
                need_spawn("failover kills leaders", common)?;
            }
            Self::Restart(_) => need_spawn("restart kills nodes", common)?,
            Self::Group(arguments) if arguments.kills > 0 => {
                need_spawn("--kills kills leaders", common)?
            }
            Self::Read(_) | Self::Connect(_) | Self::Group(_) | Self::Past(_) => {}
        }
        Ok(())
    }
}

impl LoadArguments {
    /// Returns the number of requests in flight in each session of a closed loop.
    pub(crate) fn in_flight(&self) -> u16 {
        self.in_flight.unwrap_or(16)
    }

    fn check(&self, least_event_bytes: usize) -> Result<(), Failure> {
        check_batch(self.batch, self.event_bytes)?;
        if (self.event_bytes as usize) < least_event_bytes {
            return usage(&format!(
                "--event-bytes must be at least {least_event_bytes} here: each event carries its scheduled send time"
            ));
        }
        if self.shared_producer && self.batch != 1 {
            return usage("--shared-producer submits single events: add --batch 1");
        }
        if u32::from(self.connections) > self.sessions {
            return usage("--connections is above --sessions: some connections would be idle");
        }
        if u64::from(self.hunts) * u64::from(self.players) > PLAYERS_MAX {
            return usage("--hunts x --players is above 10,000,000 players to register first");
        }
        if let Some(rate) = self.rate {
            if (rate as f64) * self.duration.as_secs_f64() < f64::from(self.batch) {
                return usage("--rate is too low to send one --batch within --duration");
            }
        } else if self.outstanding_bytes() > OUTSTANDING_BYTES_MAX {
            return usage(
                "--sessions x --in-flight x --batch x --event-bytes is above 1 GiB in flight",
            );
        }
        Ok(())
    }

    /// Returns the size of the client library's buffer. In a closed loop it is twice the bytes
    /// in flight, and at least 64 MiB. In an open loop it is 64 MiB, enough to absorb a stall
    /// of about a second.
    pub(crate) fn buffer_bytes(&self) -> usize {
        let wanted = match self.rate {
            Some(_) => 0,
            None => usize::try_from(self.outstanding_bytes() * 2).unwrap_or(usize::MAX),
        };
        wanted.max(OPEN_LOOP_BUFFER_BYTES)
    }

    /// Returns the number of bytes in flight in a closed loop.
    fn outstanding_bytes(&self) -> u64 {
        u64::from(self.sessions)
            * u64::from(self.in_flight())
            * u64::from(self.batch)
            * (u64::from(self.event_bytes) + limits::EVENT_OVERHEAD_BYTES as u64)
    }
}

fn check_batch(batch: u16, event_bytes: u32) -> Result<(), Failure> {
    if batch > most_in_a_batch(event_bytes) {
        return usage("--batch x --event-bytes is above 4 MiB, the most a request may have");
    }
    Ok(())
}

/// Returns how many events with a payload of `event_bytes` fit into one request.
pub(crate) fn most_in_a_batch(event_bytes: u32) -> u16 {
    // An event's ids and framing come on top of its payload.
    let event_bytes = event_bytes as usize + limits::EVENT_OVERHEAD_BYTES;
    u16::try_from(limits::BATCH_BYTES / event_bytes).unwrap_or(u16::MAX)
}

fn need_spawn(what: &str, common: &CommonArguments) -> Result<(), Failure> {
    match common.spawn {
        None => usage(&format!(
            "{what}, so it needs --spawn to start its own cluster"
        )),
        Some(..3) => usage(&format!("{what}, so --spawn needs at least 3 nodes")),
        Some(_) => Ok(()),
    }
}

/// Parses the size of a payload. The maximum leaves room for the event's ids and framing.
fn event_bytes() -> RangedU64ValueParser<u32> {
    let most = limits::EVENT_BYTES - 2 * limits::EVENT_OVERHEAD_BYTES;
    RangedU64ValueParser::new().range(1..=most as u64)
}

pub(crate) fn duration_from(seconds_min: u64, text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    let fits = (Duration::from_secs(seconds_min)..=Duration::from_hours(1)).contains(&duration);
    fits.then_some(duration)
        .ok_or(format!("it must be from {seconds_min}s to 1h"))
}

fn parse_warm_up(text: &str) -> Result<Duration, String> {
    if text == "0s" {
        Ok(Duration::ZERO)
    } else {
        parse_duration(text).map_err(|error| error.to_string())
    }
}
