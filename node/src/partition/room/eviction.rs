//! The eviction of idle sessions while they fill the memory.
//!
//! Nobody can delete a session, and one expires only after a week. A program that opens a session
//! for each request would block all growth for that long.

use std::sync::Arc;

use huntlog_machine::{Demand, encode_evict_sessions};

use super::ledger::{Lack, Need, Verdict};
use super::report::Resource;
use crate::limits;
use crate::partition::Partition;

/// Evicts sessions whenever this node leads and has too many, as the state machine does at its limit.
pub(crate) async fn evict_sessions(partition: Arc<Partition>) {
    let mut rounds = partition
        .replica()
        .rounds(limits::SESSION_EVICTION_INTERVAL);
    loop {
        rounds.tick().await;
        while partition.has_sessions_to_evict() {
            // After a refusal, such as below feature level 14, the next round tries again.
            let Ok(response) = partition.submit(encode_evict_sessions()) else {
                break;
            };
            if !matches!(response.await, Ok(Ok(_))) {
                break;
            }
            partition.room().measure();
        }
    }
}

impl Partition {
    fn has_sessions_to_evict(&self) -> bool {
        let state = self.raft.state();
        let verdict = state
            .leads()
            .then(|| self.judge(&state.voters(), Need::of(Demand::State)));
        let Some(Verdict::Refuse(Lack {
            resource: Resource::Memory,
            ..
        })) = verdict
        else {
            return false;
        };

        // A session protects its producer from duplicates, so a few are kept whatever else is large.
        let memory_bytes = self.room().reading().memory_bytes().unwrap_or(u64::MAX);
        let on_node = memory_bytes / limits::MEMORY_PER_KEPT_SESSION_BYTES;
        let kept = on_node / u64::from(self.total.get());
        let machine = self.replica.machine();
        machine.view().session_count() > kept && machine.has_evictable_session()
    }
}
