//! The compaction of a node's disk before its process starts, and its checks (I26, I37, I39).
//!
//! It reads a copy of the disk, and replaces the contents in one step. The steps of the replacement on
//! a real disk are not simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use huntlog_ids::{LogId, NodeId, PartitionId};
use huntlog_machine::{EntryRef, LevelRange, Limits};
use huntlog_node::cluster::load_or_mint;
use huntlog_node::compact::{CompactError, Compaction, Verdict, ask_to_drop, check_level};
use huntlog_raft::{MachineRules, MemberNode, Peers};
use huntlog_storage::{Crash, LogEntry, PartitionLog, Storage, Vote};

use super::clients::Shared;
use super::disk::Disk;
use super::faults::Fault;
use super::invariants::markers_in;
use crate::history::Phase as FaultPhase;

/// The time-out of the question whether a replica may be dropped. It is short, so that the node is
/// back soon after the faults have ended.
const ASK_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The work of `huntlog-node compact` on one node.
pub(super) struct Compactor {
    node: u64,
    disk: Disk,
    groups: Vec<Shared>,
    rules: MachineRules,
}

/// Returns the entries of `range`, up to the first that cannot be read.
fn read(log: &PartitionLog, mut range: Range<u64>) -> Vec<LogEntry> {
    let mut all = Vec::new();
    while !range.is_empty() {
        let entries = log.read_history(range.clone(), usize::MAX);
        let entries = entries.unwrap_or_default();
        let Some(last) = entries.last() else { break };
        range.start = last.id.index + 1;
        all.extend(entries);
    }
    all
}

fn end_of(log: &PartitionLog) -> u64 {
    log.last().map_or(0, |last| last.index + 1)
}

/// Returns what blanking keeps of an entry. Raft's own entries keep their bytes.
fn essence(entry: LogEntry) -> (LogId, Result<u64, Bytes>) {
    let fingerprint = EntryRef::decode(&entry.payload).map(|it| it.fingerprint());
    (entry.id, fingerprint.ok().ok_or(entry.payload))
}

/// Checks that a compaction has kept a replica, or only its vote and last log id if it `is_dropped`.
fn kept([old, new]: [&Storage; 2], id: PartitionId, is_dropped: bool) -> Result<(), &'static str> {
    let (before, after) = (old.partition(id), new.partition(id));
    let vote = |log: &PartitionLog| log.vote().map(|it| (it.term, it.node_id, it.committed));
    let entries = |log: &PartitionLog| {
        // History that no snapshot precedes can be left out.
        let start = Some(after.history_start()).filter(|_| before.history_start() > 0);
        let all = read(log, start.unwrap_or(0)..end_of(log));
        Vec::from_iter(all.into_iter().map(essence))
    };
    let dropped = before.last().filter(|_| is_dropped);
    if vote(&after) < vote(&before) {
        Err("its vote")
    } else if new.compacted(id).dropped != dropped.max(old.compacted(id).dropped) {
        Err("the last log id of a dropped replica")
    } else if !is_dropped && (after.last(), entries(&after)) != (before.last(), entries(&before)) {
        Err("entries")
    } else {
        Ok(())
    }
}

impl Compactor {
    pub(super) fn new(node: u64, disk: Disk, groups: Vec<Shared>, limits: Limits) -> Self {
        Self {
            node,
            disk,
            groups,
            rules: MachineRules {
                limits,
                ignore_digests_through: 0,
                levels: LevelRange::SUPPORTED,
            },
        }
    }

    /// Compacts the disk of the stopped node. If it `drops`, dormant replicas go too.
    pub(super) async fn run(self, drops: bool) {
        // The node's own start reports a disk that cannot be opened.
        let Ok(source) = self.disk.copy().open_offline() else {
            return;
        };
        let dropped = match drops {
            true => self.ask_all(&source).await,
            false => BTreeMap::new(),
        };
        let Err(error) = self.rewrite(&source, dropped) else {
            return;
        };
        let invariant = match error.downcast_ref::<CompactError>() {
            Some(CompactError::Refused(_)) => return tracing::info!(%error, "not compacted"),
            Some(CompactError::Differs(..)) => "I37",
            _ => "I12",
        };
        let violation = format!("{invariant}: node {} is not compacted: {error}", self.node);
        self.groups[0].judged(Err(violation));
    }

    /// Only asks which replicas the running node could drop. A stopped voter would be refused just
    /// because it does not respond, which would hide a wrong check of the membership.
    pub(super) async fn only_ask(self) {
        let Ok(source) = self.disk.copy().open_offline() else {
            return;
        };
        self.ask_all(&source).await;
    }

    /// Returns the replicas that the cluster allows the node to drop.
    async fn ask_all(&self, source: &Storage) -> BTreeMap<PartitionId, Vote> {
        let Some((peers, members)) = self.connect(source) else {
            return BTreeMap::new();
        };
        let mut questions = Vec::new();
        for shared in &self.groups[1..] {
            let log = source.partition(PartitionId(shared.partition));
            questions.push(self.ask(shared, &peers, &members, log));
        }
        let responses = join_all(questions).await;
        responses.into_iter().flatten().collect()
    }

    fn connect(&self, source: &Storage) -> Option<(Peers, BTreeMap<NodeId, MemberNode>)> {
        let (shared, name) = (&self.groups[0], source.identity()?.cluster_name);
        let (id, partitions) = (NodeId(self.node), shared.layout.original);
        let identity = load_or_mint(source, &name, id, self.rules.levels, partitions).ok()?;
        let peers = Peers::new(identity.local(), shared.way.dialer(self.node));
        Some((peers, identity.members().ok()?))
    }

    async fn ask(
        &self,
        shared: &Shared,
        peers: &Peers,
        members: &BTreeMap<NodeId, MemberNode>,
        log: PartitionLog,
    ) -> Option<(PartitionId, Vote)> {
        log.last()?;
        let membership = shared.seen.lock().replicas.membership();
        let verdict = tokio::time::timeout(ASK_TIMEOUT, ask_to_drop(peers, members, &log)).await;
        let verdict = verdict.ok()?.ok()?;
        tracing::info!(partition = shared.partition, ?verdict, "asked to drop");
        shared.coverage.lock().drops_refused += u64::from(matches!(verdict, Verdict::Keep(_)));
        let Verdict::Drop(vote) = verdict else {
            return None;
        };
        let leader = (vote.term, vote.node_id.0);
        let judged = (shared.seen.lock().replicas).may_drop(self.node, membership, leader);
        shared.judged(judged);
        Some((log.id(), vote))
    }

    fn rewrite(
        &self,
        source: &Storage,
        dropped: BTreeMap<PartitionId, Vote>,
    ) -> Result<(), Box<dyn Error>> {
        check_level(source, &self.rules)?;
        let compaction = Compaction {
            rules: &|_| self.rules.clone(),
            dropped,
            progress: &|_| (),
            left_out: &|what| tracing::info!(%what, "left out of a compaction"),
        };
        let disk = Disk::scratch();
        let target = disk.open_offline()?;
        // On a real disk, this file stays.
        target.save_identity(&source.identity().ok_or("it has no identity")?)?;
        compaction.rewrite(source, &target)?;
        target.close()?;
        disk.crash(Crash::Power);

        let target = disk.open_offline()?;
        self.judge([source, &target], &disk, &compaction.dropped);
        target.close()?;
        self.disk.replace_contents(&disk);
        self.groups[0].fault(Fault::Compact, FaultPhase::Start, &[self.node]);
        self.groups[0].coverage.lock().replicas_dropped += compaction.dropped.len() as u64;
        Ok(())
    }

    /// Checks the `new` storage, which is on `disk`.
    fn judge(&self, [old, new]: [&Storage; 2], disk: &Disk, dropped: &BTreeMap<PartitionId, Vote>) {
        let node = self.node;
        let found = BTreeSet::from_iter(disk.contents().iter().flat_map(|it| markers_in(it)));
        for shared in &self.groups {
            let id = PartitionId(shared.partition);
            let judged = kept([old, new], id, dropped.contains_key(&id));
            shared.judged(judged.map_err(|it| format!("I26: compacting node {node} loses {it}")));

            // An entry that is not applied yet can repeat an erased text. The node is clean no more
            // once it applies that.
            let (log, through) = (new.partition(id), new.compacted(id).clean_through);
            let rest = read(&log, through + 1..end_of(&log));
            let late = BTreeSet::from_iter(rest.iter().flat_map(|it| markers_in(&it.payload)));
            let through = log.last().map_or(u64::MAX, |_| through);
            let judged = (shared.erased.lock()).removed(node, (id.0, through), &(&found - &late));
            shared.coverage.lock().erasures_compacted += judged.as_ref().map_or(0, |count| *count);
            shared.judged(judged.map(drop));
        }
    }
}
