//! The wait of a repeatable request for the next leader.

use huntlog_proto::v1::ErrorReason::{
    self, Draining, LeadershipLost, NoLeader, NodeFailed, NotLeader, Unreachable,
};
use huntlog_raft::NodeId;
use tokio::time::{Duration, Instant, timeout};
use tonic::Status;
use tonic_types::StatusExt as _;

use super::call::Call;
use crate::limits::{LEADER_CHECK_INTERVAL, RETRY_DELAY_NO_LEADER};
use crate::partition::Partition;

/// Paces the attempts of one request.
#[derive(Default)]
pub(crate) struct FailoverWait {
    first_failure: Option<Instant>,
    last_tried: Option<NodeId>,
    delay: Duration,
}

impl FailoverWait {
    /// Waits for a new leader, but briefly, since the old one may recover. Returns whether to try again.
    pub(crate) async fn pause(&mut self, partition: &Partition, call: &Call) -> bool {
        let waited = self.first_failure.get_or_insert(Instant::now()).elapsed();
        if call.time_left() < 2 * LEADER_CHECK_INTERVAL || !partition.lead().expects_leader(waited)
        {
            return false;
        }
        let mut leaders = partition.watch_leader();
        self.delay = (2 * self.delay).clamp(RETRY_DELAY_NO_LEADER / 4, LEADER_CHECK_INTERVAL);
        if let Ok(()) = timeout(self.delay, leaders.other_than(self.last_tried)).await {
            // A new leader refuses writes only for a round trip.
            (self.last_tried, self.delay) = (leaders.leader(), Duration::ZERO);
        }
        true
    }
}

/// Whether the next leader may serve a request that has failed with `status`.
pub(crate) fn is_failover(status: &Status) -> bool {
    let info = status.get_details_error_info();
    let reason = info.and_then(|info| ErrorReason::named(&info.reason));
    matches!(
        reason,
        Some(NoLeader | NotLeader | LeadershipLost | Unreachable | Draining | NodeFailed)
    )
}
