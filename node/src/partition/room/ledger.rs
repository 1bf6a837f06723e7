//! A leader's record of the nodes' room, and its decision whether a quorum can take a command.
//!
//! Reports are up to a second old, and a second of registrations can fill a small node. So each
//! report grants a *credit*, and the leader counts what it admits against that. Say that a follower
//! reports 100 MB of credit while commands that can take 10 MB are in flight. The leader may then
//! admit another 90 MB. It asks for a new report when half of the credit is spent, and makes callers
//! wait when all of it is.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_machine::Demand;
use huntlog_raft::NodeId;

use super::report::{Bytes, Report, Resource};

/// The node and the resource that keep a command out of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lack {
    pub(crate) node: NodeId,
    pub(crate) resource: Resource,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Admit,
    /// No quorum has room.
    Refuse(Lack),
    /// The leader has no room, but these voters have, and they are a quorum.
    HandOver(Lack, BTreeSet<NodeId>),
}

#[derive(Debug, Clone, Copy)]
struct Account {
    report: Report,
    /// The value of [`Ledger::resolved`] when the report was asked for. The report covers those commands.
    covered: Bytes,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The last report of each member, this node included; `None` while the member does not respond.
    accounts: BTreeMap<NodeId, Option<Account>>,
    /// The most that all commands can take which this node has admitted since its start.
    pub(super) admitted: Bytes,
    /// The part of that whose commands are applied, or have failed.
    pub(super) resolved: Bytes,
}

impl Ledger {
    pub(super) fn note_report(&mut self, node: NodeId, report: Report, covered: Bytes) {
        self.accounts
            .insert(node, Some(Account { report, covered }));
    }

    pub(super) fn note_silence(&mut self, node: NodeId) {
        self.accounts.insert(node, None);
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.accounts.retain(|node, _| is_member(*node));
    }

    /// Returns the number of members, as far as they have been asked.
    pub(super) fn node_count(&self) -> u64 {
        self.accounts.len().max(1) as u64
    }

    /// Returns the last report of `node`, unless it is silent. A node that has not been asked yet
    /// is taken to have room.
    fn account(&self, node: NodeId) -> Option<Account> {
        let unknown = Account {
            report: Report::UNKNOWN,
            covered: Bytes::default(),
        };
        self.accounts.get(&node).copied().unwrap_or(Some(unknown))
    }

    pub(super) fn report_of(&self, node: NodeId) -> Option<Report> {
        Some(self.account(node)?.report)
    }

    /// Returns whether this node has spent one of `parts` equal parts of an account's credit.
    fn has_spent(&self, account: &Account, parts: u64) -> bool {
        let spent = self.admitted.less(account.covered);
        let credit = account.report.credit;
        spent.memory >= credit.memory / parts || spent.disk >= credit.disk / parts
    }

    /// Returns whether every node that responds has room for anything, and credit left. This is the
    /// usual case, and needs no list of voters.
    pub(super) fn is_ample(&self, parts: u64) -> bool {
        self.accounts.values().flatten().all(|account| {
            let lack = account.report.shortages.lack_for(Demand::State);
            lack.is_none() && !self.has_spent(account, parts)
        })
    }

    /// Returns whether `leader` and a quorum of `voters` have credit left, of one of `parts` equal parts.
    pub(super) fn has_credit(&self, leader: NodeId, voters: &BTreeSet<NodeId>, parts: u64) -> bool {
        let poll = self.poll(voters, |account| {
            self.has_spent(account, parts).then_some(())
        });
        !poll.against.contains_key(&leader) && (poll.has_quorum || poll.against.is_empty())
    }

    /// Decides whether `leader` may propose a command of the class `demand`.
    pub(super) fn judge(
        &self,
        leader: NodeId,
        voters: &BTreeSet<NodeId>,
        demand: Demand,
    ) -> Verdict {
        let poll = self.poll(voters, |account| account.report.shortages.lack_for(demand));
        let own = poll.against.get_key_value(&leader);
        // If the others are only silent, the cause is not room, and Raft reports it.
        let Some((&node, &resource)) = own.or(poll.against.first_key_value()) else {
            return Verdict::Admit;
        };
        let lack = Lack { node, resource };
        match (poll.has_quorum, own) {
            (true, None) => Verdict::Admit,
            (true, Some(_)) => Verdict::HandOver(lack, poll.in_favour),
            (false, _) => Verdict::Refuse(lack),
        }
    }

    /// Divides the `voters` that respond by whether they have an `objection`.
    fn poll<T>(
        &self,
        voters: &BTreeSet<NodeId>,
        objection: impl Fn(&Account) -> Option<T>,
    ) -> Poll<T> {
        let mut in_favour = BTreeSet::new();
        let mut against = BTreeMap::new();
        for &node in voters {
            match self.account(node).map(|account| objection(&account)) {
                Some(Some(objection)) => drop(against.insert(node, objection)),
                Some(None) => drop(in_favour.insert(node)),
                None => {}
            }
        }
        Poll {
            has_quorum: 2 * in_favour.len() > voters.len(),
            in_favour,
            against,
        }
    }
}

struct Poll<T> {
    in_favour: BTreeSet<NodeId>,
    against: BTreeMap<NodeId, T>,
    has_quorum: bool,
}

#[cfg(test)]
mod tests {
    use huntlog_validation::room::Shortage::{self, Critical, Exhausted, Full, Low, Severe};

    use super::super::report::Shortages;
    use super::*;

    const LEADER: NodeId = NodeId(1);

    fn voters() -> BTreeSet<NodeId> {
        (1..=3).map(NodeId).collect()
    }

    /// Returns a ledger with these levels of memory. A node without one is down.
    fn ledger(levels: [Option<Shortage>; 3]) -> Ledger {
        let mut ledger = Ledger::default();
        for (node, level) in voters().into_iter().zip(levels) {
            let shortages = Shortages {
                memory: level,
                disk: None,
            };
            let credit = Bytes {
                memory: 100,
                disk: 100,
            };
            match level {
                Some(_) => ledger.note_report(node, Report { shortages, credit }, Bytes::default()),
                None => ledger.note_silence(node),
            }
        }
        ledger
    }

    fn lack(node: u64) -> Lack {
        Lack {
            node: NodeId(node),
            resource: Resource::Memory,
        }
    }

    #[test]
    fn growth_needs_room_on_the_leader_and_on_a_quorum() {
        let others = BTreeSet::from([NodeId(2), NodeId(3)]);
        for (levels, verdict) in [
            ([Some(Low), Some(Low), Some(Exhausted)], Verdict::Admit),
            ([Some(Low), None, None], Verdict::Admit),
            (
                [Some(Low), Some(Full), Some(Full)],
                Verdict::Refuse(lack(2)),
            ),
            ([Some(Low), None, Some(Full)], Verdict::Refuse(lack(3))),
            ([Some(Full), Some(Low), None], Verdict::Refuse(lack(1))),
            (
                [Some(Full), Some(Low), Some(Low)],
                Verdict::HandOver(lack(1), others),
            ),
        ] {
            let found = ledger(levels).judge(LEADER, &voters(), Demand::State);
            assert_eq!(found, verdict, "{levels:?}");
        }
    }

    #[test]
    fn each_level_refuses_only_its_own_classes() {
        for (level, admitted) in [
            (Low, 5),
            (Full, 4),
            (Severe, 3),
            (Critical, 2),
            (Exhausted, 1),
        ] {
            let ledger = ledger([Some(level); 3]);
            let verdicts = Demand::GREATEST_FIRST.map(|it| ledger.judge(LEADER, &voters(), it));
            let (refused, rest) = verdicts.split_at(verdicts.len() - admitted);
            assert!(refused.iter().all(|it| *it == Verdict::Refuse(lack(1))));
            assert!(rest.iter().all(|it| *it == Verdict::Admit));
        }
    }

    #[test]
    fn a_new_report_renews_the_credit_only_for_resolved_commands() {
        let mut ledger = ledger([Some(Low), Some(Low), None]);
        let renew = |ledger: &mut Ledger, node| {
            let report = ledger.report_of(NodeId(node)).expect("it responds");
            ledger.note_report(NodeId(node), report, ledger.resolved);
            ledger.has_credit(LEADER, &voters(), 1)
        };
        ledger.admitted.memory = 99;
        assert!(ledger.has_credit(LEADER, &voters(), 1));
        assert!(!ledger.has_credit(LEADER, &voters(), 2));
        ledger.admitted.memory = 100;
        assert!(!renew(&mut ledger, 1));
        assert!(!renew(&mut ledger, 2));

        ledger.resolved.memory = 50;
        assert!(!renew(&mut ledger, 1), "the only follower is needed too");
        assert!(renew(&mut ledger, 2));
    }
}
