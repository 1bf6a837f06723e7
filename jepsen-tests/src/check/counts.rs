//! The numbers of operations and faults in a history.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::{History, Kind, Op, Phase, Process};

/// The minimum that a run must have done to get a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Minimum {
    /// Answered operations.
    pub ok_ops: u64,
    pub faults: u64,
}

/// The outcomes of the operations of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcomes {
    pub ok: u64,
    /// Operations that did not happen.
    pub fail: u64,
    /// Operations whose outcome is unknown.
    pub info: u64,
}

impl Outcomes {
    pub fn add(&mut self, other: Self) {
        self.ok += other.ok;
        self.fail += other.fail;
        self.info += other.info;
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// The outcomes, keyed by operation name (the field `f` of an event).
    pub ops: BTreeMap<String, Outcomes>,
    pub faults: BTreeMap<String, u64>,
}

impl Counts {
    pub(super) fn new(history: &History) -> Self {
        let mut counts = Self::default();
        for event in history.events() {
            match (&event.op, event.process) {
                (Op::Fault(fault), _) => {
                    if fault.phase == Phase::Start {
                        *counts.faults.entry(fault.name.clone()).or_default() += 1;
                    }
                }
                (op, Process::Client(_)) => {
                    let outcomes = counts.ops.entry(op.f().to_owned()).or_default();
                    match event.kind {
                        Kind::Invoke => {}
                        Kind::Ok => outcomes.ok += 1,
                        Kind::Fail => outcomes.fail += 1,
                        Kind::Info => outcomes.info += 1,
                    }
                }
                (_, Process::Nemesis) => {}
            }
        }
        counts
    }

    #[must_use]
    pub fn total(&self) -> Outcomes {
        let mut total = Outcomes::default();
        for outcomes in self.ops.values() {
            total.add(*outcomes);
        }
        total
    }

    #[must_use]
    pub fn faults_landed(&self) -> u64 {
        self.faults.values().sum()
    }

    pub(super) fn below(&self, minimum: Minimum) -> Vec<String> {
        let mut reasons = Vec::new();
        // An operator's changes are no evidence that the workload has run.
        let changes = ["change", "saw"].into_iter();
        let changes: u64 = changes.filter_map(|f| Some(self.ops.get(f)?.ok)).sum();
        for (what, is, needed) in [
            ("ok operations", self.total().ok - changes, minimum.ok_ops),
            ("landed faults", self.faults_landed(), minimum.faults),
        ] {
            if is < needed {
                reasons.push(format!("{is} {what}, where at least {needed} are needed"));
            }
        }
        reasons
    }
}
