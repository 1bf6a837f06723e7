//! Counts of what happened in a run. A run in which nothing happened proves nothing.

use std::collections::BTreeMap;

use clap::ValueEnum as _;

use super::faults::Fault;
use crate::names::name_of;

/// Counts of the situations that runs are meant to produce.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Coverage {
    pub(super) appends: u64,
    /// Appends of several events.
    pub(super) batches: u64,
    pub(super) duplicates: u64,
    /// Duplicates that leaders received, including those whose client no longer waits.
    pub(super) duplicates_proposed: u64,
    pub(super) retried: u64,
    pub(super) outcomes_dropped: u64,
    pub(super) not_applied: u64,
    pub(super) unknown: u64,
    pub(super) fenced: u64,
    pub(super) sessions_opened: u64,
    pub(super) sessions_forgotten: u64,
    /// Session openings refused because there were too many sessions.
    pub(super) sessions_full: u64,
    /// Acknowledged batches with an idempotency key.
    pub(super) keyed_appends: u64,
    pub(super) keyed_duplicates: u64,
    /// Batches refused because their key was used for other events.
    pub(super) keys_reused: u64,
    /// Batches refused because there were too many keys.
    pub(super) keys_full: u64,
    /// Writes refused for lack of memory or disk space.
    pub(super) no_room: u64,
    /// Keys that were applied again after their window.
    pub(super) keys_expired: u64,
    /// Requests that the bank's tellers have answered.
    pub(super) bank_requests: u64,
    /// Late copies of attempts or openings, and repeated loads, that could be judged.
    pub(super) late_requests: u64,
    /// Checks of acknowledged entries against the disks.
    pub(super) disks_judged: u64,
    /// Checks of a node against its limits.
    pub(super) bounds_judged: u64,
    /// Digests confirmed by a second node.
    pub(super) states_compared: u64,
    /// Expired sessions whose idle time could be checked.
    pub(super) forgettings_judged: u64,
    /// The number of times that deleted history was checked against the retention policy.
    pub(super) retention_judged: u64,
    /// Deletions that were checked in a log whose segments were not in the order of time.
    pub(super) deletions_out_of_order: u64,
    /// Deletions for the size limit that were checked in a log with wrong stamps.
    pub(super) deletions_misdated: u64,
    pub(super) deletions_by_age: u64,
    /// Stamps that were checked against the true time.
    pub(super) stamps_judged: u64,
    /// Reads of a node's log from its first retained offset to its end.
    pub(super) kept_read: u64,
    pub(super) batches_of_forgotten: u64,
    pub(super) reads: u64,
    pub(super) stale_reads: u64,
    /// Deposed leaders that were asked for a write of their successor while their links were held.
    pub(super) deposed_leaders_read: u64,
    pub(super) polls: u64,
    pub(super) claims: u64,
    /// Correct answers whose outcome names the unlocked clues.
    pub(super) unlocked_by_name: u64,
    /// Correct answers that unlocked too many clues to name, so that some are only counted.
    pub(super) unlocked_by_number: u64,
    /// Scoreboards of past moments that were checked.
    pub(super) moments: u64,
    /// Scoreboards after an amendment that were checked.
    pub(super) amendments: u64,
    /// Hunts that were amended during play, and compared with a twin.
    pub(super) twins_compared: u64,
    /// Events of filtered readers that were compared with a plain filter.
    pub(super) filtered_events: u64,
    /// Reads by time or of the newest events that were judged.
    pub(super) bounded_reads: u64,
    /// Lists in pages that were compared with the events.
    pub(super) paged_lists: u64,
    /// Rounds of the game that an error ended before those checks.
    pub(super) games_abandoned: u64,
    /// Hunts whose readers were checked for the entries that they scan.
    pub(super) scans_judged: u64,
    /// Reads and subscriptions of offsets that retention had deleted.
    pub(super) given_up: u64,
    /// Accepted batches that need a raised feature level.
    pub(super) announced: u64,
    /// Batches refused because the feature level they need was not in force.
    pub(super) levels_refused: u64,
    /// Clusters that were started on the directories of a level that is not served.
    pub(super) old_directories: u64,
    /// Leader changes, not counting each partition's first leader.
    pub(super) leader_changes: u64,
    /// Checks that found two partitions with different leaders.
    pub(super) leaders_apart: u64,
    /// Elections called by followers because the leader's connection had broken.
    pub(super) successions: u64,
    /// Elections within the lease of a leader whose port had refused a quorum.
    pub(super) early_elections: u64,
    pub(super) members_added: u64,
    pub(super) members_promoted: u64,
    pub(super) members_removed: u64,
    /// Batches refused because of a revision mismatch.
    pub(super) expectations_failed: u64,
    pub(super) torn_tails: u64,
    pub(super) frames_rewritten: u64,
    pub(super) snapshots_taken: u64,
    pub(super) snapshots_installed: u64,
    /// Snapshots that a leader has offered to an exhausted follower, and that the follower took.
    pub(super) offers_taken: u64,
    /// Cuts that followers near their limit have made in their leaders' messages.
    pub(super) messages_split: u64,
    pub(super) log_truncated: u64,
    pub(super) segments_lost: u64,
    pub(super) segments_stalled: u64,
    /// TCP segments that arrived after their sender had lost the connection.
    pub(super) segments_late: u64,
    pub(super) connections_reset: u64,
    pub(super) requests_repeated: u64,
    pub(super) requests_delayed: u64,
    pub(super) requests_lost: u64,
    /// Worlds with several partitions.
    pub(super) worlds_partitioned: u64,
    /// Leadership transfers that nodes made to balance the leaders.
    pub(super) leaders_balanced: u64,
    /// Acknowledged batches whose partition the client library chose.
    pub(super) routed: u64,
    /// Routed batches with an unknown outcome.
    pub(super) routed_unknown: u64,
    /// Batches refused because they were sent to the wrong partition.
    pub(super) not_here: u64,
    /// Repetitions of such batches that got the same refusal.
    pub(super) not_here_again: u64,
    /// Refused batches that the right partition then accepted.
    pub(super) sent_home: u64,
    /// Subscriptions to all partitions that continued from a printed cursor.
    pub(super) cursors_resumed: u64,
    /// Reads up to a time that were compared with a later read.
    pub(super) exports_judged: u64,
    /// Events checked for their partition and revision.
    pub(super) homes_judged: u64,
    /// Appends timed while another partition had no quorum.
    pub(super) isolation_judged: u64,
    /// Graphs of cuts under which progress was required.
    pub(super) graphs_judged: u64,
    /// Firewalls, elections on slow disks, and wrong clocks under which progress was required.
    pub(super) firewalls_judged: u64,
    pub(super) slow_elections_judged: u64,
    pub(super) clocks_judged: u64,
    /// Shortages of memory or disk under which each kind of write was judged.
    pub(super) shortages_judged: u64,
    /// Large batches that had to cross slow links.
    pub(super) transfers_judged: u64,
    /// Changes of members that were completed in several partitions.
    pub(super) members_followed: u64,
    /// Memberships checked at the moment when a removed node exited.
    pub(super) removals_judged: u64,
    /// Peer messages and heartbeats dropped because of their partition.
    pub(super) messages_cut: u64,
    /// Runs of the backup that have succeeded.
    pub(super) backups: u64,
    pub(super) restores: u64,
    pub(super) restores_to_time: u64,
    /// Restores of a backup that starts at a snapshot.
    pub(super) restores_from_snapshot: u64,
    /// Membership entries checked for their number of voters.
    pub(super) memberships_judged: u64,
    /// Replicas that joined a placed partition as learners.
    pub(super) moves_begun: u64,
    /// Such replicas on nodes that the partition had left before.
    pub(super) moves_back: u64,
    /// Nodes that started with a small disk.
    pub(super) small_disks: u64,
    /// Copies to such nodes that were checked for their size.
    pub(super) copies_judged: u64,
    /// Steps of moves that were checked for the nodes' retention.
    pub(super) retentions_compared: u64,
    /// New replicas that had to have the whole log.
    pub(super) histories_compared: u64,
    /// Nodes with a hung disk that lost all their replicas.
    pub(super) hung_disks_replaced: u64,
    /// Nodes that were added because a needed move was blocked.
    pub(super) added_for_blocked: u64,
    /// Dedicated nodes in placements that came to rest.
    pub(super) dedicated_judged: u64,
    /// Placements that came to rest.
    pub(super) placements_converged: u64,
    /// Worlds whose nodes were all seen to delete the segments of the time of the moves.
    pub(super) segments_freed: u64,
    /// Partitions of pools that took their first writes.
    pub(super) pool_partitions: u64,
    /// Hunts of a pool that an original partition refused.
    pub(super) not_here_by_pool: u64,
    /// Hunts that were read after an erasure.
    pub(super) erasures_read: u64,
    /// Blanked events that a group delivered.
    pub(super) erasures_delivered: u64,
    /// Erased texts that were searched for on a compacted disk.
    pub(super) erasures_compacted: u64,
    pub(super) replicas_dropped: u64,
    /// Replicas that had left a node, and that it had to keep.
    pub(super) drops_refused: u64,
    /// The situations of the durable group; every kind has an entry.
    pub(super) of_group: BTreeMap<&'static str, u64>,
    /// Faults that have taken effect, by kind; every kind has an entry.
    pub(super) faults: BTreeMap<Fault, u64>,
}

impl Coverage {
    pub(super) fn new() -> Self {
        Self {
            faults: Fault::value_variants()
                .iter()
                .map(|fault| (*fault, 0))
                .collect(),
            of_group: crate::groups::COUNTS.map(|name| (name, 0)).into(),
            ..Self::default()
        }
    }

    pub(super) fn faults(&self) -> u64 {
        self.faults.values().sum()
    }

    pub(super) fn rows(&self) -> Vec<(String, u64)> {
        let mut rows: Vec<(String, u64)> = [
            ("appends", self.appends),
            ("batches", self.batches),
            ("duplicates", self.duplicates),
            ("duplicates_proposed", self.duplicates_proposed),
            ("retried", self.retried),
            ("outcomes_dropped", self.outcomes_dropped),
            ("not_applied", self.not_applied),
            ("unknown", self.unknown),
            ("fenced", self.fenced),
            ("sessions_opened", self.sessions_opened),
            ("sessions_forgotten", self.sessions_forgotten),
            ("sessions_full", self.sessions_full),
            ("keyed_appends", self.keyed_appends),
            ("keyed_duplicates", self.keyed_duplicates),
            ("keys_reused", self.keys_reused),
            ("keys_full", self.keys_full),
            ("no_room", self.no_room),
            ("keys_expired", self.keys_expired),
            ("bank_requests", self.bank_requests),
            ("late_requests", self.late_requests),
            ("disks_judged", self.disks_judged),
            ("bounds_judged", self.bounds_judged),
            ("states_compared", self.states_compared),
            ("forgettings_judged", self.forgettings_judged),
            ("retention_judged", self.retention_judged),
            ("deletions_out_of_order", self.deletions_out_of_order),
            ("deletions_misdated", self.deletions_misdated),
            ("deletions_by_age", self.deletions_by_age),
            ("stamps_judged", self.stamps_judged),
            ("kept_read", self.kept_read),
            ("batches_of_forgotten", self.batches_of_forgotten),
            ("reads", self.reads),
            ("stale_reads", self.stale_reads),
            ("deposed_leaders_read", self.deposed_leaders_read),
            ("polls", self.polls),
            ("claims", self.claims),
            ("unlocked_by_name", self.unlocked_by_name),
            ("unlocked_by_number", self.unlocked_by_number),
            ("moments", self.moments),
            ("amendments", self.amendments),
            ("twins_compared", self.twins_compared),
            ("filtered_events", self.filtered_events),
            ("bounded_reads", self.bounded_reads),
            ("paged_lists", self.paged_lists),
            ("games_abandoned", self.games_abandoned),
            ("scans_judged", self.scans_judged),
            ("given_up", self.given_up),
            ("announced", self.announced),
            ("levels_refused", self.levels_refused),
            ("old_directories", self.old_directories),
            ("leader_changes", self.leader_changes),
            ("leaders_apart", self.leaders_apart),
            ("successions", self.successions),
            ("early_elections", self.early_elections),
            ("members_added", self.members_added),
            ("members_promoted", self.members_promoted),
            ("members_removed", self.members_removed),
            ("expectations_failed", self.expectations_failed),
            ("torn_tails", self.torn_tails),
            ("frames_rewritten", self.frames_rewritten),
            ("snapshots_taken", self.snapshots_taken),
            ("snapshots_installed", self.snapshots_installed),
            ("offers_taken", self.offers_taken),
            ("messages_split", self.messages_split),
            ("log_truncated", self.log_truncated),
            ("segments_lost", self.segments_lost),
            ("segments_stalled", self.segments_stalled),
            ("segments_late", self.segments_late),
            ("connections_reset", self.connections_reset),
            ("requests_repeated", self.requests_repeated),
            ("requests_delayed", self.requests_delayed),
            ("requests_lost", self.requests_lost),
            ("worlds_partitioned", self.worlds_partitioned),
            ("leaders_balanced", self.leaders_balanced),
            ("routed", self.routed),
            ("routed_unknown", self.routed_unknown),
            ("not_here", self.not_here),
            ("not_here_again", self.not_here_again),
            ("sent_home", self.sent_home),
            ("cursors_resumed", self.cursors_resumed),
            ("exports_judged", self.exports_judged),
            ("homes_judged", self.homes_judged),
            ("isolation_judged", self.isolation_judged),
            ("graphs_judged", self.graphs_judged),
            ("firewalls_judged", self.firewalls_judged),
            ("slow_elections_judged", self.slow_elections_judged),
            ("clocks_judged", self.clocks_judged),
            ("shortages_judged", self.shortages_judged),
            ("transfers_judged", self.transfers_judged),
            ("members_followed", self.members_followed),
            ("removals_judged", self.removals_judged),
            ("messages_cut", self.messages_cut),
            ("backups", self.backups),
            ("restores", self.restores),
            ("restores_to_time", self.restores_to_time),
            ("restores_from_snapshot", self.restores_from_snapshot),
            ("memberships_judged", self.memberships_judged),
            ("moves_begun", self.moves_begun),
            ("moves_back", self.moves_back),
            ("small_disks", self.small_disks),
            ("copies_judged", self.copies_judged),
            ("retentions_compared", self.retentions_compared),
            ("histories_compared", self.histories_compared),
            ("hung_disks_replaced", self.hung_disks_replaced),
            ("added_for_blocked", self.added_for_blocked),
            ("dedicated_judged", self.dedicated_judged),
            ("placements_converged", self.placements_converged),
            ("segments_freed", self.segments_freed),
            ("pool_partitions", self.pool_partitions),
            ("not_here_by_pool", self.not_here_by_pool),
            ("erasures_read", self.erasures_read),
            ("erasures_delivered", self.erasures_delivered),
            ("erasures_compacted", self.erasures_compacted),
            ("replicas_dropped", self.replicas_dropped),
            ("drops_refused", self.drops_refused),
        ]
        .map(|(name, count)| (name.to_owned(), count))
        .into();
        rows.extend(
            self.of_group
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count)),
        );
        let faults = self.faults.iter();
        rows.extend(faults.map(|(fault, count)| (format!("fault_{}", name_of(fault)), *count)));
        rows.extend(super::thresholds::crossings());
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_lists_faults_that_never_occurred_with_zero() {
        let rows = Coverage::new().rows();
        for fault in Fault::value_variants() {
            let row = (format!("fault_{}", name_of(fault)), 0);
            assert!(rows.contains(&row), "{row:?}");
        }
    }
}
