//! Metrics of gRPC requests, by method and outcome.

use std::time::Duration;

use huntlog_access::{METHODS, Permission, Rule, Scopes};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::{Registry, Unit},
};

use super::metric_set::{Level, metric_set, register, unit};
use super::{labels::RpcPort, measures::Seconds};

/// A gRPC method, as a metric label. Paths come from the network, so only known methods get
/// a label of their own. All others share the label `other`.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub struct Method(&'static str, Option<Rule>);

impl Method {
    /// The unary append.
    pub const APPEND: Self = Self(
        "huntlog.v1.EventService/Append",
        Some(Rule(Permission::Produce, Scopes::Both)),
    );
    /// The stream of appends.
    pub(crate) const APPEND_STREAM: Self = Self(
        "huntlog.v1.EventService/AppendStream",
        Some(Rule(Permission::Produce, Scopes::Both)),
    );

    /// Whether the method streams its requests or answers. A stream's duration says nothing
    /// about latency.
    pub(crate) fn is_stream(self) -> bool {
        let streams = [
            "/Amend",
            "/AppendStream",
            "/Beats",
            "/GetScoreboardHistory",
            "/InstallSnapshot",
            "/Read",
            "/ReadAll",
            "/ReadLog",
            "/ServerReflectionInfo",
            "/Subscribe",
            "/SubscribeAll",
            "/Watch",
            "/WatchCluster",
            "/Work",
        ];
        streams.iter().any(|name| self.0.ends_with(name))
    }

    /// Finds the method of a request's path, such as `/huntlog.v1.EventService/Append`.
    pub(crate) fn from_path(path: &str) -> Self {
        let path = path.strip_prefix('/').unwrap_or(path);
        let known = METHODS.binary_search_by_key(&path, |(name, _)| name);
        known.map_or(Self("other", None), |index| {
            Self(METHODS[index].0, Some(METHODS[index].1))
        })
    }

    /// Returns the permission that the method needs; `None` for an unknown method.
    pub(crate) fn permission(self) -> Option<Permission> {
        self.1.map(|rule| rule.0)
    }

    /// Returns the method's rule of access. That of an unknown method admits no identity.
    pub(crate) fn rule(self) -> Rule {
        self.1.unwrap_or(Rule(Permission::Peer, Scopes::Both))
    }

    /// Whether the method is for operators. Such calls can be slow by nature, for example
    /// snapshots and membership changes.
    pub(crate) fn is_administrative(self) -> bool {
        self.0.starts_with("huntlog.v1.AdminService/")
    }

    /// Whether the method reads events, the state of hunts or the log, and so runs in the read pool.
    pub(crate) fn is_read(self) -> bool {
        use Permission::{Read, ReadAnswers, Watch};
        matches!(self.permission(), Some(Read | ReadAnswers | Watch))
            || self.0.ends_with("/ReadLog")
    }

    pub(crate) fn watches_cluster(self) -> bool {
        self.0.ends_with("/WatchCluster")
    }

    pub(crate) fn appends(self) -> bool {
        self.0.starts_with("huntlog.v1.EventService/Append")
    }

    pub(crate) fn takes_large_messages(self) -> bool {
        self.appends() || self.0 == "huntlog.v1.GroupService/Work"
    }

    /// Returns the label's text: `huntlog.v1.EventService/Append`, or `other`.
    pub(crate) fn name(self) -> &'static str {
        self.0
    }
}

/// The names of gRPC's status codes, indexed by their numbers.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OutcomeLabels {
    side: &'static str,
    port: RpcPort,
    method: &'static str,
    code: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct MethodLabels {
    side: &'static str,
    port: RpcPort,
    method: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct StatusLabels {
    port: RpcPort,
    code: &'static str,
}

/// The only value of the label `side`.
const SIDE: &str = "server";

impl MethodLabels {
    fn new(port: RpcPort, method: Method) -> Self {
        Self {
            side: SIDE,
            port,
            method: method.0,
        }
    }
}

metric_set! {
    Families {
        outcomes: Family<OutcomeLabels, Counter> = "rpc",
            "Requests and streams that ended, by method and gRPC status code";
        statuses: Family<StatusLabels, Counter> = "rpc_statuses",
            "Requests and streams that ended, by gRPC status code; every series starts at 0";
        seconds: Family<MethodLabels, Seconds> = "rpc" in Unit::Seconds,
            "Time from a unary request's arrival to the end of its response";
        streams: Family<MethodLabels, Level> = "streams", "Open streams";
    }
}

/// Requests by method and outcome.
#[derive(Clone, Debug)]
pub struct RpcMetrics(Families);

impl RpcMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let families = Families::register(registry);
        // Create the series now, so that a node without streams reports 0 instead of no value.
        let labels = MethodLabels::new(RpcPort::Client, Method::APPEND_STREAM);
        families.streams.get_or_create(&labels).set(0);
        // Likewise, `rate` would miss the first burst of a status whose series is new.
        for port in RpcPort::ALL {
            for code in CODES {
                drop(
                    families
                        .statuses
                        .get_or_create(&StatusLabels { port: *port, code }),
                );
            }
        }
        Self(families)
    }

    /// Counts a stream as open until [`Self::observe`] counts its end.
    pub(crate) fn note_arrival(&self, port: RpcPort, method: Method) {
        if method.is_stream() {
            let labels = MethodLabels::new(port, method);
            self.0.streams.get_or_create(&labels).inc();
        }
    }

    /// Counts a request that ended with the gRPC status `code` (a `tonic::Code` as its
    /// number).
    pub fn observe(&self, port: RpcPort, method: Method, code: i32, elapsed: Duration) {
        let code = usize::try_from(code).ok().and_then(|code| CODES.get(code));
        let code = *code.unwrap_or(&"UNKNOWN");
        self.0
            .statuses
            .get_or_create(&StatusLabels { port, code })
            .inc();
        let labels = OutcomeLabels {
            side: SIDE,
            port,
            method: method.0,
            code,
        };
        self.0.outcomes.get_or_create(&labels).inc();
        let labels = MethodLabels::new(port, method);
        if method.is_stream() {
            self.0.streams.get_or_create(&labels).dec();
        } else {
            self.0.seconds.get_or_create(&labels).observe(elapsed);
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_types::FileDescriptorSet;

    use super::*;

    #[test]
    fn every_method_of_the_contract_is_known() {
        assert!(METHODS.is_sorted_by_key(|(name, _)| name));
        let set =
            FileDescriptorSet::decode(huntlog_proto::FILE_DESCRIPTOR_SET).expect("descriptors");
        let mut methods = Vec::new();
        for file in &set.file {
            for service in &file.service {
                for method in &service.method {
                    methods.push(format!(
                        "{}.{}/{}",
                        file.package(),
                        service.name(),
                        method.name()
                    ));
                    let known = Method::from_path(&methods[methods.len() - 1]);
                    let streams = method.client_streaming() || method.server_streaming();
                    assert_eq!(known.is_stream(), streams, "{known:?}");
                }
            }
        }
        methods.sort_unstable();
        let ours: Vec<_> = METHODS
            .iter()
            .map(|(name, _)| *name)
            .filter(|m| m.starts_with("huntlog."))
            .collect();
        assert_eq!(ours, methods);
    }

    #[test]
    fn unknown_methods_share_one_label() {
        let name = |path| Method::from_path(path).name();
        assert_eq!(
            name("/huntlog.v1.EventService/Read"),
            "huntlog.v1.EventService/Read"
        );
        assert_eq!(name("/huntlog.v1.EventService/Wread"), "other");
        assert_eq!(name(""), "other");
    }
}
