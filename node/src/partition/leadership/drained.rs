//! Drained nodes: an operator has taken them out of service.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use huntlog_raft::NodeId;
use parking_lot::Mutex;

/// The drained nodes, as far as this node knows.
#[derive(Debug, Default)]
pub(super) struct DrainedNodes {
    own: AtomicBool,
    others: Mutex<BTreeSet<NodeId>>,
}

impl DrainedNodes {
    pub(super) fn own_node(&self) -> bool {
        self.own.load(Ordering::Relaxed)
    }

    pub(super) fn set_own_node(&self, drained: bool) {
        self.own.store(drained, Ordering::Relaxed);
    }

    pub(super) fn others(&self) -> BTreeSet<NodeId> {
        self.others.lock().clone()
    }

    pub(super) fn note(&self, node: NodeId, drained: bool) {
        let mut others = self.others.lock();
        match drained {
            true => others.insert(node),
            false => others.remove(&node),
        };
    }
}
