//! A node's telemetry: log lines, metrics, health and slow requests.

pub use huntlog_conditions::Condition;

pub(crate) use attempts::Attempts;
pub(crate) use group_metrics::GroupMetrics;
pub use health::Health;
pub(crate) use health::{HealthState, UnreadyReason};
pub use labels::{ForwardResult, Job, ProposalResult, RpcPort, SnapshotKind};
pub(crate) use line_rate::LineRate;
pub use log_queue::LogQueue;
pub use logs::init_logs;
pub use metrics::Metrics;
pub(crate) use metrics::{SecurityMetrics, Traffic};
pub(crate) use old_consumers::{OldConsumer, OldConsumers};
pub(crate) use partition_metrics::PartitionMetrics;
pub(crate) use recent::{LineRing, Recent};
pub use rpc::Method;
pub(crate) use slow::{AppendTrace, Stage};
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
