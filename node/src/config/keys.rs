//! The keys of the configuration: the values that the file, the environment and the command
//! line can set. The table in this file is the only list of keys. The configuration's structs,
//! flags, variables, help and hints are derived from it, as are `cluster-configs/reference.toml`
//! and `docs/reference/configuration.md`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use huntlog_ids::{PARTITIONS_MAX, POOL_NAME_RULE, is_pool_name};
use huntlog_validation::room::MEMORY_BYTES_MIN;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::fault::{Findings, Location};
use super::log::{LogFormat, LogLevel};
use super::members::{Member, members};
use super::raw::{RawConfig, RawValue, boolean, number, parsed, text};
use super::security::{ClientProof, TlsMode, host_names, is_set, names};
use crate::limits::{RAFT_TIMER_MIN_MS, RETENTION_BYTES_MIN};

/// The description of a key, without its value.
#[derive(Debug)]
pub struct Key {
    /// The key's path, `section.name`.
    pub path: &'static str,
    pub help: &'static str,
    /// The default value, as TOML spells it; `None` when the key must be set.
    pub default: fn() -> Option<String>,
}

pub(super) fn section_of(path: &str) -> &str {
    path.split_once('.').map_or(path, |(section, _)| section)
}

/// Returns the flag that sets the key `path`, without the leading dashes.
pub fn flag(path: &str) -> String {
    path.replace(['.', '_'], "-")
}

pub(super) const VARIABLE_PREFIX: &str = "HUNTLOG_";

pub fn variable(path: &str) -> String {
    VARIABLE_PREFIX.to_owned() + &path.replace('.', "__").to_uppercase()
}

/// Generates the configuration's structs and their parsing code from a table of sections. For
/// each key the table gives the help, the type, the default, and the function that reads a
/// value and reports its faults. For a required key, the default is an `Err` that tells the
/// operator what to write.
macro_rules! keys {
    ($(
        #[doc = $about:literal]
        $section:ident: $Section:ident {$(
            $(#[doc = $help:literal])+
            $key:ident: $type:ty = $default:expr, $read:expr;
        )+}
    )+) => {
        /// Every key, grouped by section.
        pub static KEYS: &[Key] = &[$($(Key {
            path: concat!(stringify!($section), ".", stringify!($key)),
            help: concat!($($help),+),
            default: || spelled::<$type>($default),
        }),+),+];

        /// A validated configuration.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Config {
            $(#[doc = $about] pub $section: $Section,)+
        }

        impl Config {
            /// Returns every key with its effective value.
            pub fn values(&self) -> Vec<(&'static str, serde_json::Value)> {
                vec![$($((
                    concat!(stringify!($section), ".", stringify!($key)),
                    serde_json::to_value(&self.$section.$key).unwrap_or_default(),
                )),+),+]
            }
        }

        $(#[doc = $about]
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $Section {
            $($(#[doc = $help])+ pub $key: $type,)+
        })+

        /// The value of each key, with the place at which to report its faults; `None` when the
        /// value is missing or faulty.
        #[derive(Debug)]
        pub(super) struct Settings {
            $(pub $section: settings::$Section,)+
        }

        mod settings {
            use crate::config::keys::*;

            $(#[derive(Debug)]
            pub(crate) struct $Section {
                $(pub $key: Option<($type, Location)>,)+
            })+
        }

        impl Settings {
            /// Reads every key, and continues after faulty ones.
            pub(crate) fn read(raw: &RawConfig<'_>, findings: &mut Findings) -> Self {
                Self {$($section: settings::$Section {$(
                    $key: {
                        let path = concat!(stringify!($section), ".", stringify!($key));
                        read_key(raw, path, $default, $read, findings)
                    },
                )+},)+}
            }

            /// Returns the configuration, if no value is missing or faulty.
            pub(crate) fn config(self) -> Option<Config> {
                Some(Config {$(
                    $section: $Section {$($key: self.$section.$key?.0,)+},
                )+})
            }
        }
    };
}

keys! {
    /// The node itself.
    node: NodeConfig {
        /// This node's ID. It is tied to the node's data: a node that has lost its data must rejoin
        /// under a new ID.
        id: u64 = Err("choose an ID that no other node of the cluster has ever used"),
            number(1, i64::MAX as u64);
        /// The directory for the log, its index and the snapshots, used by this node only. It is
        /// created if missing. Relative paths, in all keys, start at the working directory.
        data_dir: PathBuf = Err("choose a directory that only this node uses"),
            text("the path of a directory", data_dir);
        /// The failure domain of this node, such as a rack or an availability zone: up to 64
        /// letters, digits, '.', '_' or '-'. Placement spreads each partition over zones.
        zone: String = Ok(String::new()),
            text("up to 64 ASCII letters, digits, '.', '_' or '-', starting with a letter or digit", zone);
        /// The pools to which placement dedicates this node; "default" stands for the partitions
        /// that the cluster was formed with. Empty: the node takes partitions of any pool that has
        /// too few dedicated nodes.
        pools: Vec<String> = Ok(Vec::new()), pool_names;
        /// The memory that the node may use, at least 134217728 (128 MiB). Set it if the node
        /// shares its machine, or cannot see its container's limit. A lower limit of the machine
        /// or the cgroup still applies. 0 uses only those.
        memory_bytes: u64 = Ok(0), zero_or_at_least(MEMORY_BYTES_MIN);
    }
    /// The cluster that the node belongs to.
    cluster: ClusterConfig {
        /// The cluster's name, the same on all its nodes; nodes with another name are rejected. 1
        /// to 64 letters, digits, '.', '_' or '-'.
        name: String = Err("use the same name on all nodes of the cluster"),
            text("1 to 64 ASCII letters, digits, '.', '_' or '-', starting with a letter or digit", cluster_name);
        /// The nodes that form the cluster, including this one; use the same list on all of them.
        /// Each has an `id`, and a `peer_address` and a `client_address` (host:port) at which other
        /// nodes and clients reach it. Three nodes tolerate one failure, five tolerate two. The
        /// list is used only with a new data directory; after that, membership is stored in the
        /// log. Omit the key (an explicit `[]` is an error) to make the node wait for `huntctl
        /// cluster init` or `huntctl member add`. An empty variable or flag cancels the file's list.
        initial_members: Vec<Member> = Ok(Vec::new()), members;
        /// The number of partitions, 1 to 64, each with its own leader. It must be the same on all
        /// nodes, and cannot be changed once the cluster is formed; `huntctl pool add` adds more.
        /// One is fastest for single events and for nodes that share cores; several help with large
        /// batches over many hunts, once the leader's CPU is the limit.
        partitions: u64 = Ok(1), number(1, PARTITIONS_MAX.into());
        /// Leader balancing across partitions: the seconds that a node must be ready before it is
        /// given leaderships, and that a new leader keeps its partition. 0 disables balancing.
        balance_after_seconds: u64 = Ok(10), number(0, 24 * 3600);
    }
    /// The node's listening addresses. Port 0 is any port that the system finds free.
    listen: ListenConfig {
        /// The IP address and port for clients (gRPC and HTTP). 0.0.0.0 listens on all addresses, and port 0
        /// picks a free port. Clients and peers are given the member's addresses, not these.
        client: SocketAddr = Ok(local(7650)), listen_address;
        /// The IP address and port for other nodes (gRPC). Unless TLS is required, anyone who can
        /// connect to it can act as a node.
        peer: SocketAddr = Ok(local(7651)), listen_address;
        /// The IP address and port for /metrics, /livez and /readyz (HTTP).
        admin: SocketAddr = Ok(local(7652)), listen_address;
        /// Whether other machines can read /metrics without authenticating.
        metrics_open: bool = Ok(false), boolean;
    }
    /// The certificates, as PEM files. An empty path is not set.
    tls: TlsConfig {
        /// off, permissive (accept TLS and plaintext), required, or auto: required if any file in
        /// this section is set, otherwise off. An empty path counts as not set.
        mode: TlsMode = Ok(TlsMode::Auto), text("one of auto, off, permissive, required", variant::<TlsMode>);
        /// The PEM file with this node's certificate, followed by any intermediates.
        cert: PathBuf = Ok(PathBuf::new()), parsed("a path");
        /// The PEM file with the private key of `tls.cert`.
        key: PathBuf = Ok(PathBuf::new()), parsed("a path");
        /// The PEM file with the CA certificates that this node trusts.
        ca: PathBuf = Ok(PathBuf::new()), parsed("a path");
        /// The certificate for connections between nodes, if it differs from `tls.cert`.
        peer_cert: PathBuf = Ok(PathBuf::new()), parsed("a path");
        /// The private key of `tls.peer_cert`.
        peer_key: PathBuf = Ok(PathBuf::new()), parsed("a path");
        /// The CA certificates for other nodes, if they differ from `tls.ca`.
        peer_ca: PathBuf = Ok(PathBuf::new()), parsed("a path");
    }
    /// The callers that the node admits.
    security: SecurityConfig {
        /// Whether the node may listen beyond loopback without requiring TLS. Anyone who can
        /// connect to its ports then has full access.
        insecure: bool = Ok(false), boolean;
        /// The file that lists identities and their permissions. Required with TLS.
        access_file: PathBuf = Ok(PathBuf::new()), parsed("a path");
        /// How clients authenticate: `certificate_or_token`, or `certificate`.
        clients: ClientProof = Ok(ClientProof::CertificateOrToken),
            text("one of certificate_or_token, certificate", variant::<ClientProof>);
    }
    /// The log of administrative calls and refused callers.
    audit: AuditConfig {
        /// The audit log, which records administrative calls and denied requests. If empty, it is
        /// audit.log in the data directory.
        path: PathBuf = Ok(PathBuf::new()), parsed("a path");
    }
    /// HTTP on the client port, for callers without a token or a certificate.
    http: HttpConfig {
        /// Whether callers without a token or a certificate may use HTTP although `listen.client`
        /// is not on loopback.
        anonymous: bool = Ok(false), boolean;
        /// The host names that anonymous HTTP callers may use, besides localhost and IP addresses.
        /// Separate them by commas in a flag or a variable.
        hosts: Vec<String> = Ok(Vec::new()), host_names;
    }
    /// The admin port.
    admin: AdminConfig {
        /// The host names that the admin port accepts, besides localhost. Separate them by commas
        /// in a flag or a variable.
        hosts: Vec<String> = Ok(Vec::new()), host_names;
    }
    /// Raft's timers, and the digests to ignore.
    raft: RaftConfig {
        /// Milliseconds between the leader's heartbeats. If a response takes longer, the next
        /// heartbeat waits for it. An idle partition skips every other one, if
        /// `raft.election_max_ms` is at least six times this. Use the same Raft timers on all nodes.
        heartbeat_ms: u64 = Ok(30), number(RAFT_TIMER_MIN_MS, RAFT_TIMER_MAX_MS);
        /// The lower bound of the election timeout. A follower that hears nothing from its leader
        /// waits for the leader's lease to end, then for a random time between this value and
        /// `raft.election_max_ms`, and starts an election. Lower values detect a dead leader
        /// sooner, but may depose a slow one. Must be at least twice `raft.heartbeat_ms`, and below
        /// `raft.election_max_ms`.
        election_min_ms: u64 = Ok(100), number(RAFT_TIMER_MIN_MS, RAFT_TIMER_MAX_MS);
        /// The upper bound of the election timeout, and the length of the leader's lease, during
        /// which followers grant no votes. A failover takes up to twice this time if the
        /// leader is cut off or its machine fails. If only its process dies, followers do not wait
        /// for the lease. Use at least 2.5 times the longest round trip between nodes, measured while
        /// the link is busy.
        election_max_ms: u64 = Ok(200), number(RAFT_TIMER_MIN_MS, RAFT_TIMER_MAX_MS);
        /// For recovery from a digest mismatch. Log entries carry the leader's digest of its state,
        /// and a replica whose state differs stops. If the leader was wrong, this skips the check
        /// up to and including the given log index. Set it on every node, only after comparing
        /// their reports, and only to the index that they name. 0 checks all digests.
        ignore_digests_through: u64 = Ok(0), number(0, i64::MAX as u64);
        /// The partition to which `raft.ignore_digests_through` applies.
        ignore_digests_partition: u64 = Ok(0), number(0, (PARTITIONS_MAX - 1).into());
    }
    /// The triggers of a snapshot. A snapshot is taken when the first of them is reached.
    snapshot: SnapshotConfig {
        /// Take a snapshot after this many bytes of log, summed over all partitions. Higher values
        /// slow down restarts, lower values cause more writes. Taking a snapshot deletes no events.
        /// With `retention.max_bytes`, the interval is at most a tenth of that limit or 64 MiB,
        /// whichever is larger.
        every_bytes: u64 = Ok(256 << 20), number(1 << 20, 1 << 40);
        /// Also take a snapshot after this many seconds, if there are new entries.
        every_seconds: u64 = Ok(600), number(1, 7 * 24 * 3600);
    }
    /// The limits of the history. Events beyond either of them may be deleted.
    retention: RetentionConfig {
        /// Events older than this many seconds, by the cluster's time, may be deleted, but only up
        /// to the second-newest snapshot. Each node applies its own retention; events that one node
        /// lacks can be read from another that still has them. 0 keeps events forever.
        max_age_seconds: u64 = Ok(0), number(0, 100 * 366 * 24 * 3600);
        /// Delete the oldest events while the log is larger than this, at least 134217728 (128
        /// MiB). The log can exceed the limit by a tenth and two segments of 64 MiB. After a
        /// restore, a join, a move or a wrong clock, it can reach about twice the limit. 0 sets no
        /// limit.
        max_bytes: u64 = Ok(0), zero_or_at_least(RETENTION_BYTES_MIN);
    }
    /// The filter and the format of log lines.
    log: LogConfig {
        /// error, warn, info, debug or trace for huntlog's own messages, while libraries log only
        /// warnings and errors; or a filter such as `info,openraft=debug`. `RUST_LOG` overrides it.
        level: LogLevel = Ok(LogLevel("info".to_owned())),
            parsed("error, warn, info, debug, trace, or a filter such as info,openraft=debug");
        /// human, json (one object per line), or auto: human if standard error is a terminal,
        /// otherwise json.
        format: LogFormat = Ok(LogFormat::Auto), text("one of auto, human, json", variant::<LogFormat>);
        /// Log a warning, with the time spent in each stage, for a request that takes at least this
        /// many milliseconds. `huntctl debug slow` shows the latest ones. 0 disables this.
        slow_request_ms: u64 = Ok(500), number(0, 3_600_000);
    }
}

impl Config {
    pub(crate) fn audit_path(&self) -> PathBuf {
        match is_set(&self.audit.path) {
            true => self.audit.path.clone(),
            false => self.node.data_dir.join("audit.log"),
        }
    }
}

impl TlsConfig {
    /// Returns the mode, with `auto` resolved.
    pub(crate) fn mode_in_force(&self) -> TlsMode {
        let files = [
            &self.cert,
            &self.key,
            &self.ca,
            &self.peer_cert,
            &self.peer_key,
            &self.peer_ca,
        ];
        self.mode
            .resolve(files.into_iter().any(|file| is_set(file)))
    }
}

/// The upper limit of Raft's timers. With longer ones an outage would go unnoticed for too
/// long.
const RAFT_TIMER_MAX_MS: u64 = 60_000;

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Formats a default as TOML, which for these values is the same as JSON.
fn spelled<T: Serialize>(default: Result<T, &str>) -> Option<String> {
    serde_json::to_string(&default.ok()?).ok()
}

fn read_key<T>(
    raw: &RawConfig<'_>,
    path: &str,
    default: Result<T, &str>,
    read: impl Fn(&RawValue<'_>, &mut Findings) -> Option<T>,
    findings: &mut Findings,
) -> Option<(T, Location)> {
    let last = |name: &str| raw.iter().rfind(|raw| raw.name == name);
    if let Some(raw) = last(path) {
        return read(raw, findings).map(|value| (value, raw.place));
    }
    let place = last(section_of(path)).map_or(Location::END_OF_FILE, |section| section.place);
    let value = default.map_err(|advice| {
        findings.error(place, format!("{path} is not set; {advice}"));
    });
    value.ok().map(|value| (value, place))
}

fn listen_address(raw: &RawValue<'_>, findings: &mut Findings) -> Option<SocketAddr> {
    let expected = "an IP address and a port such as 127.0.0.1:7650, 0.0.0.0:7650 or [::1]:7650";
    text(expected, |address| address.parse().ok())(raw, findings)
}

fn data_dir(path: &str) -> Option<PathBuf> {
    (!path.trim().is_empty()).then(|| path.into())
}

/// Accepts a name that is safe to use in paths, labels and messages.
fn cluster_name(name: &str) -> Option<String> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let sound = name.len() <= 64
        && name.bytes().all(allowed)
        && name.starts_with(|first: char| first.is_ascii_alphanumeric());
    sound.then(|| name.to_owned())
}

fn zone(name: &str) -> Option<String> {
    name.is_empty()
        .then(String::new)
        .or_else(|| cluster_name(name))
}

fn pool_names(raw: &RawValue<'_>, findings: &mut Findings) -> Option<Vec<String>> {
    let pools = names(raw, |name| is_pool_name(name).then(|| name.to_owned()));
    let pools = pools.filter(|pools| pools.len() <= PARTITIONS_MAX as usize);
    pools.or_else(|| {
        raw.must_be(
            format!("a list of pools' names, each {POOL_NAME_RULE}"),
            findings,
        )
    })
}

/// Finds the variant of an enum by its serialised name.
fn variant<T: DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_value(name.into()).ok()
}

/// Reads the retention's size limit, which must be 0 or at least the size of two segments.
/// Returns the reader of a size in bytes that is either 0 or at least `least`.
fn zero_or_at_least(least: u64) -> impl Fn(&RawValue<'_>, &mut Findings) -> Option<u64> {
    move |raw, findings| match number(0, 1 << 50)(raw, findings)? {
        bytes if (1..least).contains(&bytes) => {
            raw.must_be(format!("0, or at least {least}"), findings)
        }
        bytes => Some(bytes),
    }
}
