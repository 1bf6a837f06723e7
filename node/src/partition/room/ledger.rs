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
use crate::limits;

/// The room that a command needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Need {
    demand: Demand,
    /// The most memory that the command itself can add.
    pub(super) memory_bytes: u64,
}

impl Need {
    /// Returns the need of a command that can add `memory_bytes`, unless its class adds no state.
    pub(super) fn new(demand: Demand, memory_bytes: u64) -> Self {
        Self {
            demand,
            memory_bytes: if demand.adds_state() { memory_bytes } else { 0 },
        }
    }

    /// Returns the need of a small command.
    pub(super) fn of(demand: Demand) -> Self {
        Self::new(demand, 0)
    }

    fn lack_in(self, report: &Report) -> Option<Resource> {
        let is_too_large = self.memory_bytes > report.headroom_bytes;
        let lack = report.shortages.lack_for(self.demand);
        lack.or(is_too_large.then_some(Resource::Memory))
    }
}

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
    /// A quorum has room only with a voter that has just fallen silent, and may soon be back.
    Wait,
    /// The leader has no room, but these voters have, and they are a quorum.
    HandOver(Lack, BTreeSet<NodeId>),
}

#[derive(Debug, Clone, Copy)]
struct Account {
    report: Report,
    /// The value of [`Ledger::resolved`] when the report was asked for. The report covers those commands.
    covered: Bytes,
    /// The number of hellos that the member has missed since.
    missed: u32,
}

impl Account {
    /// A node that has not been asked yet is taken to have room.
    const UNKNOWN: Self = Self {
        report: Report::UNKNOWN,
        covered: Bytes { memory: 0, disk: 0 },
        missed: 0,
    };
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The last report of each member, this node included.
    accounts: BTreeMap<NodeId, Account>,
    /// The most that all commands can take which this node has admitted since its start.
    pub(super) admitted: Bytes,
    /// The part of that whose commands are applied, or have failed.
    pub(super) resolved: Bytes,
}

impl Ledger {
    pub(super) fn note_report(&mut self, node: NodeId, report: Report, covered: Bytes) {
        let account = Account {
            report,
            covered,
            missed: 0,
        };
        self.accounts.insert(node, account);
    }

    pub(super) fn note_silence(&mut self, node: NodeId) {
        let account = self.accounts.entry(node).or_insert(Account::UNKNOWN);
        account.missed = account.missed.saturating_add(1);
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.accounts.retain(|node, _| is_member(*node));
    }

    /// Returns the number of members, as far as they have been asked.
    pub(super) fn node_count(&self) -> u64 {
        self.accounts.len().max(1) as u64
    }

    fn account(&self, node: NodeId) -> &Account {
        self.accounts.get(&node).unwrap_or(&Account::UNKNOWN)
    }

    /// Returns the last report of `node`, unless it is silent.
    pub(super) fn report_of(&self, node: NodeId) -> Option<Report> {
        let account = self.account(node);
        (account.missed == 0).then_some(account.report)
    }

    /// Returns whether this node has spent one of `parts` equal parts of an account's credit, or so
    /// much that `need` may not fit beside it.
    fn has_spent(&self, account: &Account, parts: u64, need: Need) -> bool {
        let spent = self.admitted.less(account.covered);
        let credit = account.report.credit;
        let headroom_bytes = account.report.headroom_bytes.saturating_sub(spent.memory);
        spent.memory >= credit.memory / parts
            || spent.disk >= credit.disk / parts
            || need.memory_bytes > headroom_bytes
    }

    /// Returns whether every node that responds has room for `need`, and credit left. This is the
    /// usual case, and needs no list of voters.
    pub(super) fn is_ample(&self, parts: u64, need: Need) -> bool {
        let mut responding = self.accounts.values().filter(|it| it.missed == 0);
        responding.all(|it| need.lack_in(&it.report).is_none() && !self.has_spent(it, parts, need))
    }

    /// Returns whether `leader` and a quorum of `voters` have credit left, of one of `parts` equal parts.
    pub(super) fn has_credit(
        &self,
        leader: NodeId,
        voters: &BTreeSet<NodeId>,
        parts: u64,
        need: Need,
    ) -> bool {
        let poll = self.poll(voters, |account| {
            self.has_spent(account, parts, need).then_some(())
        });
        !poll.against.contains_key(&leader) && (poll.has_quorum || poll.against.is_empty())
    }

    /// Decides whether `leader` may propose a command.
    pub(super) fn judge(&self, leader: NodeId, voters: &BTreeSet<NodeId>, need: Need) -> Verdict {
        let poll = self.poll(voters, |account| need.lack_in(&account.report));
        let own = poll.against.get_key_value(&leader);
        // If the others are only silent, the cause is not room, and Raft reports it.
        let Some((&node, &resource)) = own.or(poll.against.first_key_value()) else {
            return Verdict::Admit;
        };
        let lack = Lack { node, resource };
        match (poll.has_quorum, own) {
            (true, None) => Verdict::Admit,
            (true, Some(_)) => Verdict::HandOver(lack, poll.in_favour),
            (false, _) if poll.may_have_quorum => Verdict::Wait,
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
        let mut awaited = 0;
        for &node in voters {
            let account = self.account(node);
            match (account.missed, objection(account)) {
                (0, Some(objection)) => drop(against.insert(node, objection)),
                (0, None) => drop(in_favour.insert(node)),
                (..=limits::HELLOS_AWAITED_MAX, None) => awaited += 1,
                _ => {}
            }
        }
        Poll {
            has_quorum: 2 * in_favour.len() > voters.len(),
            may_have_quorum: 2 * (in_favour.len() + awaited) > voters.len(),
            in_favour,
            against,
        }
    }
}

struct Poll<T> {
    in_favour: BTreeSet<NodeId>,
    against: BTreeMap<NodeId, T>,
    has_quorum: bool,
    /// Whether there is a quorum with the voters that were in favour until a moment ago.
    may_have_quorum: bool,
}

#[cfg(test)]
mod tests {
    use huntlog_validation::room::Shortage::{self, Critical, Exhausted, Full, Low, Severe};

    use super::super::report::Shortages;
    use super::*;

    const LEADER: NodeId = NodeId(1);
    const GROWTH: Need = Need {
        demand: Demand::State,
        memory_bytes: 0,
    };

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
            let report = Report {
                shortages,
                credit,
                headroom_bytes: 1_000,
            };
            match level {
                Some(_) => ledger.note_report(node, report, Bytes::default()),
                None => (0..=limits::HELLOS_AWAITED_MAX).for_each(|_| ledger.note_silence(node)),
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
            let found = ledger(levels).judge(LEADER, &voters(), GROWTH);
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
            let verdicts =
                Demand::GREATEST_FIRST.map(|it| ledger.judge(LEADER, &voters(), Need::of(it)));
            let (refused, rest) = verdicts.split_at(verdicts.len() - admitted);
            assert!(refused.iter().all(|it| *it == Verdict::Refuse(lack(1))));
            assert!(rest.iter().all(|it| *it == Verdict::Admit));
        }
    }

    #[test]
    fn callers_wait_a_while_for_a_silent_node_that_had_room() {
        let mut ledger = ledger([Some(Low), Some(Low), Some(Full)]);
        for _ in 0..limits::HELLOS_AWAITED_MAX {
            ledger.note_silence(NodeId(2));
            assert_eq!(ledger.judge(LEADER, &voters(), GROWTH), Verdict::Wait);
        }
        ledger.note_silence(NodeId(2));
        assert_eq!(
            ledger.judge(LEADER, &voters(), GROWTH),
            Verdict::Refuse(lack(3))
        );
    }

    #[test]
    fn a_large_command_has_to_fit_alone_and_beside_those_in_flight() {
        let mut ledger = ledger([Some(Low); 3]);
        let judge = |demand, bytes| ledger.judge(LEADER, &voters(), Need::new(demand, bytes));
        assert_eq!(judge(Demand::State, 1_000), Verdict::Admit);
        assert_eq!(judge(Demand::State, 1_001), Verdict::Refuse(lack(1)));
        assert_eq!(judge(Demand::Progress, 1_001), Verdict::Admit);

        ledger.admitted.memory = 10;
        let fits = |bytes| ledger.has_credit(LEADER, &voters(), 1, Need::new(Demand::State, bytes));
        assert!(fits(990));
        assert!(!fits(991));
    }

    #[test]
    fn a_new_report_renews_the_credit_only_for_resolved_commands() {
        let mut ledger = ledger([Some(Low), Some(Low), None]);
        let renew = |ledger: &mut Ledger, node| {
            let report = ledger.report_of(NodeId(node)).expect("it responds");
            ledger.note_report(NodeId(node), report, ledger.resolved);
            ledger.has_credit(LEADER, &voters(), 1, GROWTH)
        };
        ledger.admitted.memory = 99;
        assert!(ledger.has_credit(LEADER, &voters(), 1, GROWTH));
        assert!(!ledger.has_credit(LEADER, &voters(), 2, GROWTH));
        ledger.admitted.memory = 100;
        assert!(!renew(&mut ledger, 1));
        assert!(!renew(&mut ledger, 2));

        ledger.resolved.memory = 50;
        assert!(!renew(&mut ledger, 1), "the only follower is needed too");
        assert!(renew(&mut ledger, 2));
    }
}
