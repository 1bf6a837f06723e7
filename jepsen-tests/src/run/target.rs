//! The cluster of a run, as its clients see it.

use huntlog_client::ClientOptions;
use huntlog_tls::Connector;
use tonic::metadata::AsciiMetadataValue;

use crate::cluster::Cluster;
use crate::node::NodeProcess;

#[derive(Debug, Default)]
pub(crate) struct Target {
    /// The ids and client addresses of the nodes at the start.
    pub(super) nodes: Vec<(u64, String)>,
    /// The client library's defaults, with the credentials.
    pub(super) options: ClientOptions,
    /// The same credentials, for requests without the library.
    pub(super) connector: Option<Connector>,
    pub(super) authorization: Option<AsciiMetadataValue>,
    /// The prefix of the run's hunts, sessions and idempotency keys.
    pub(super) prefix: String,
    /// The end of each partition before the run. Retention may have deleted earlier events.
    pub(super) first_offsets: Vec<u64>,
}

impl Target {
    /// Describes a cluster that was started for the run.
    pub(super) fn of(cluster: &Cluster) -> Self {
        let specs = cluster.nodes().iter().map(NodeProcess::spec);
        let secrets = cluster.secrets();
        Self {
            nodes: specs.map(|spec| (spec.id, spec.client_address())).collect(),
            options: ClientOptions {
                tls: secrets.map(|secrets| secrets.tls(Some("root"))),
                ..ClientOptions::default()
            },
            connector: secrets.map(|secrets| secrets.connector(Some("root"))),
            first_offsets: vec![0; cluster.partitions() as usize],
            ..Self::default()
        }
    }

    pub(super) fn partitions(&self) -> u32 {
        u32::try_from(self.first_offsets.len()).expect("a few")
    }
}
