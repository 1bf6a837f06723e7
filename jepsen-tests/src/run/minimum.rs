//! The minimum that a run must have done to get a verdict. If one kind of operation
//! never happened, the run shows nothing about that kind, however many other operations
//! there were.

use std::collections::BTreeMap;

use super::faults::{Mix, Nemesis};
use super::plan::{Plan, Workload};
use crate::check::{Counts, Minimum};
use crate::names::name_of;

/// A class of operations, by how often they occur. Each class has its own minimum.
#[derive(Debug, Clone, Copy)]
enum Kind {
    /// A workload's main operations. The minimum for each is a quarter of the overall minimum.
    Write,
    /// Operations whose frequency is proportional to the run's request rate.
    Paced,
    /// Operations at intervals that do not depend on the rate.
    Timed,
}

/// The fault name under which a history records the replacement of a member.
pub(super) const REPLACED: &str = "replace-member";
/// The same for a member that is lost, and removed once its replicas are healed.
pub(super) const HEALED: &str = "heal-member";
/// The minimum for each kind, however short or slow a run is.
const LEAST: u64 = 2;

fn kinds(workload: Workload) -> Vec<(&'static str, Kind)> {
    let log = [
        ("append", Kind::Write),
        ("resend", Kind::Paced),
        ("read", Kind::Paced),
        ("stale", Kind::Paced),
        ("poll", Kind::Timed),
    ];
    let claim = [("claim", Kind::Write), ("who", Kind::Paced)];
    let sessions = [
        ("append", Kind::Write),
        ("open", Kind::Paced),
        ("read", Kind::Paced),
        ("stale", Kind::Paced),
        ("poll", Kind::Timed),
    ];
    match workload {
        Workload::Log
        | Workload::Membership
        | Workload::Placement
        | Workload::Group
        | Workload::Bank => log.to_vec(),
        Workload::Spread => log
            .into_iter()
            .filter(|(name, _)| *name != "resend")
            .collect(),
        Workload::Claim => claim.to_vec(),
        Workload::Sessions => sessions.to_vec(),
        Workload::Mixed => [&log[..], &claim, &[("open", Kind::Paced)]].concat(),
    }
}

impl Plan {
    /// The minimum for a verdict. At least 5% of the planned operations must succeed, and no
    /// fewer than 100. Unless the nemesis is `none`, it must inject one fault per 20 seconds of
    /// the run, and at least one.
    #[must_use]
    pub fn minimum(&self) -> Minimum {
        let seconds = self.time.as_secs();
        Minimum {
            ok_ops: (u64::from(self.rate) * seconds / 20).max(100),
            faults: match self.nemesis {
                Nemesis::Mix(Mix::None) => 0,
                _ => (seconds / 20).max(1),
            },
        }
    }

    /// The minimum number of ok operations of each kind, keyed by the operation's name in the
    /// history.
    #[must_use]
    pub fn minimum_of_kinds(&self) -> BTreeMap<&'static str, u64> {
        let all = self.minimum().ok_ops;
        let of = |kind| match kind {
            Kind::Write => all / 4,
            Kind::Paced => (all / 100).max(LEAST),
            Kind::Timed => (self.time.as_secs() / 4).max(LEAST),
        };
        let kinds = kinds(self.workload).into_iter();
        kinds.map(|(name, kind)| (name, of(kind))).collect()
    }

    /// The reasons why the run is not enough for a verdict, other than too few operations
    /// in total.
    pub(super) fn lacking(&self, counts: &Counts) -> Vec<String> {
        let mut reasons = Vec::new();
        for (name, needed) in self.minimum_of_kinds() {
            let ok = counts.ops.get(name).map_or(0, |outcomes| outcomes.ok);
            if ok < needed {
                reasons.push(format!(
                    "{ok} ok operations {name}, where at least {needed} are needed"
                ));
            }
        }
        // Count only the nemesis's faults. The history also records member replacements as
        // faults.
        let landed = |name: &str| counts.faults.get(name).copied().unwrap_or_default();
        let faults = self.nemesis.faults();
        let injected: u64 = faults.iter().map(|fault| landed(&name_of(fault))).sum();
        let needed = self.minimum().faults;
        if injected < needed {
            reasons.push(format!(
                "{injected} faults of the nemesis {}, where at least {needed} are needed",
                name_of(&self.nemesis)
            ));
        }
        if self.workload.changes_members() && landed(REPLACED) == 0 {
            reasons.push("no member was replaced".to_owned());
        }
        if self.workload == Workload::Placement && landed(HEALED) == 0 {
            reasons.push("no lost member was healed".to_owned());
        }
        reasons
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::faults::Fault;
    use super::*;
    use crate::check::Outcomes;

    fn plan(workload: Workload, nemesis: Nemesis) -> Plan {
        Plan {
            workload,
            nemesis,
            time: Duration::from_secs(60),
            rate: 500,
            nodes: 3,
            partitions: 1,
            seed: 1,
            out: "out".into(),
            namespaces: false,
            tls: false,
        }
    }

    fn counts(ops: &[&str], faults: &[&str]) -> Counts {
        let many = Outcomes {
            ok: 10_000,
            ..Outcomes::default()
        };
        Counts {
            ops: ops.iter().map(|f| ((*f).to_owned(), many)).collect(),
            faults: faults.iter().map(|name| ((*name).to_owned(), 3)).collect(),
        }
    }

    #[test]
    fn a_missing_kind_of_operation_is_reported() {
        let plan = plan(Workload::Mixed, Nemesis::Mix(Mix::None));
        let kinds: Vec<&str> = plan.minimum_of_kinds().into_keys().collect();
        assert_eq!(plan.lacking(&counts(&kinds, &[])), [""; 0]);
        for kind in &kinds {
            let others: Vec<&str> = kinds
                .iter()
                .copied()
                .filter(|other| other != kind)
                .collect();
            let reasons = plan.lacking(&counts(&others, &[]));
            let [reason] = &reasons[..] else {
                panic!("{kind}: {reasons:?}");
            };
            assert!(reason.contains(kind), "{reason}");
        }
    }

    #[test]
    fn a_member_replacement_does_not_count_as_a_nemesis_fault() {
        let plan = plan(Workload::Membership, Nemesis::One(Fault::KillLeader));
        let kinds: Vec<&str> = plan.minimum_of_kinds().into_keys().collect();
        let lacking = |faults: &[&str]| plan.lacking(&counts(&kinds, faults));
        assert_eq!(lacking(&["kill-leader", REPLACED]), [""; 0]);
        let reasons = lacking(&[REPLACED]);
        assert!(reasons[0].contains("kill-leader"), "{reasons:?}");
        assert_eq!(lacking(&["kill-leader"]), ["no member was replaced"]);
    }

    #[test]
    fn a_placement_run_without_a_healed_member_has_no_verdict() {
        let plan = plan(Workload::Placement, Nemesis::Mix(Mix::None));
        let kinds: Vec<&str> = plan.minimum_of_kinds().into_keys().collect();
        let lacking = |faults: &[&str]| plan.lacking(&counts(&kinds, faults));
        assert_eq!(lacking(&[REPLACED, HEALED]), [""; 0]);
        assert_eq!(lacking(&[REPLACED]), ["no lost member was healed"]);
        assert_eq!(lacking(&[HEALED]), ["no member was replaced"]);
    }
}
