//! A node's telemetry: log lines, metrics, health and slow requests.

pub use huntlog_conditions::Condition;

pub use self::{
    attempts::Attempts,
    group_metrics::GroupMetrics,
    health::{Health, HealthState, UnreadyReason},
    labels::{ForwardResult, Job, ProposalResult, RpcPort, SnapshotKind},
    line_rate::LineRate,
    log_queue::LogQueue,
    logs::{LogError, init_logs},
    measures::{Seconds, Sizes},
    metrics::{DiskMetrics, Metrics, NodeMetrics, PeerMetrics, SecurityMetrics, StorageMetrics},
    partition_metrics::{PartitionMetrics, ProposerMetrics, ReplicaMetrics},
    recent::{LineRing, Recent},
    rpc::{Method, RpcMetrics},
    slow::{AppendTrace, SlowLog, Stage},
};
pub(crate) use metrics::Traffic;

pub use old_consumers::{OldConsumer, OldConsumers};
pub(crate) use warned::Warned;

mod attempts;
mod group_metrics;
mod health;
mod labels;
mod line_rate;
mod log_queue;
mod logs;
mod measures;
mod metric_set;
mod metrics;
mod old_consumers;
mod partition_metrics;
mod process;
mod recent;
mod rpc;
mod slow;
#[cfg(test)]
mod tests;
mod warned;
