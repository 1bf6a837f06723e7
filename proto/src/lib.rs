//! The wire contract of huntlog, generated from the files under `proto/`.
//!
//! Conversions between these messages and the domain types live in the node's `wire`
//! module and in the client library.

#![warn(missing_docs)]

/// The public contract, package `huntlog.v1`.
#[allow(missing_docs, unused_qualifications, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("huntlog.v1");
}

/// The protocol between nodes, package `huntlog.peer.v1`.
#[allow(missing_docs, unused_qualifications, clippy::all, clippy::pedantic)]
pub mod peer {
    tonic::include_proto!("huntlog.peer.v1");
}

pub mod codec;
mod decoded_size;
#[doc(hidden)]
pub mod disposition;
pub mod encoded;
mod encoded_append;
pub mod keepalive;
pub mod resolver;
mod sized_codec;

const REASON_PREFIX: &str = "ERROR_REASON_";

impl v1::ErrorReason {
    /// Returns the reason's name as it appears in errors: the enum value's name without the
    /// prefix `ERROR_REASON_`.
    #[must_use]
    pub fn name(self) -> &'static str {
        let name = self.as_str_name();
        name.strip_prefix(REASON_PREFIX).unwrap_or(name)
    }

    /// Returns the reason with this [`name`](Self::name), if this release knows it.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::from_str_name(&format!("{REASON_PREFIX}{name}"))
    }
}

impl v1::CursorPattern {
    /// Returns the cursor after the event at `offset`, which is not the last of its page.
    #[must_use]
    pub fn after(&self, offset: u64) -> String {
        format!("{}{}{}", self.head, offset + 1, self.tail)
    }
}

/// The start of a reader at the first event, which fails if deleted events can match.
pub const BEGINNING: &str = "beginning";

/// The start of a reader at the first event that can be read.
pub const EARLIEST: &str = "earliest";

/// The start of a reader at the end of the log.
pub const LATEST: &str = "latest";

/// The header that carries a cluster id. In an answer it names the node's own cluster. In a
/// request it names the intended cluster, and nodes of any other cluster refuse the request.
pub const CLUSTER_ID_HEADER: &str = "huntlog-cluster-id";

/// The request header that names the partition of an `AppendStream` call. It lets the node name
/// that partition's leader in the response headers. The default is partition 0.
pub const PARTITION_HEADER: &str = "huntlog-partition";

/// The response header that marks a read or a subscription as omitting events that the caller
/// has no right to see.
pub const FILTERED_HEADER: &str = "huntlog-filtered";

/// The request header by which a reader or subscriber asks for the public view. Its value is ignored.
pub const PUBLIC_VIEW_HEADER: &str = "huntlog-public-view";

/// The request header by which a reader, subscriber or worker announces that it knows pools, and so
/// covers their partitions. Its value is ignored.
pub const POOLS_HEADER: &str = "huntlog-knows-pools";

/// The request header by which a client asks for [receipts](keepalive) on its connection. Its value
/// is ignored.
pub const RECEIPTS_HEADER: &str = "huntlog-receipts";

/// The domain of the `ErrorInfo` in the status of a failed call.
pub const ERROR_DOMAIN: &str = "huntlog";

/// The encoded `FileDescriptorSet` of both packages, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/huntlog.bin"));
