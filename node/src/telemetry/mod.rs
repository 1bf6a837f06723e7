//! A node's telemetry: log lines, metrics and health.

pub use self::{
    attempts::Attempts,
    health::{Health, HealthState, Trouble, TroubleKind, Warning},
    labels::{ForwardResult, Job, ProposalResult, Side, SnapshotKind},
    log_queue::LogQueue,
    logs::{LogError, init_logs},
    measures::{Seconds, Sizes},
    metrics::{
        Metrics, NodeMetrics, PartitionMetrics, ProposerMetrics, ReplicaMetrics, StorageMetrics,
    },
    rpc::{Method, RpcMetrics},
};

mod attempts;
mod health;
mod labels;
mod log_queue;
mod logs;
mod measures;
mod metrics;
mod process;
mod rpc;
#[cfg(test)]
mod tests;
