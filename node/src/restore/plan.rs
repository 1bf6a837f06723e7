//! The first replay: it verifies the sources, and finds each partition's best source and its cut.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::ErrorKind;

use huntlog_backup::{FileError, name_partitions};
use huntlog_machine::{LogId, Pool};
use serde::{Deserialize, Serialize};

use super::candidate::{Candidate, Search};
use super::source::committed_by_majority;
use super::{Erasure, Placement, Replay, RestoreError, Source};
use crate::partition::time_in_words;

/// The cuts of a restore, and the parts that it leaves out.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub parent_cluster_id: String,
    /// The partitions that exist at the cuts, by number.
    pub partitions: Vec<PartitionPlan>,
    /// The partitions of pools that were added after the cuts.
    pub left_out_partitions: Vec<u32>,
    /// The pools that exist at their own partitions' cuts, and not yet at that of partition 0.
    pub added_pools: Vec<Pool>,
    /// Whether the cut becomes the time of the last backup, of which a first backup has no record.
    pub sets_backup_time: bool,
    /// The newer generations whose erasures may be missing from the lists, each with the reason.
    pub unsearched_generations: Vec<String>,
    /// The new cluster, if each node restores only its share.
    #[serde(flatten)]
    pub placement: Option<Placement>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PartitionPlan {
    pub partition: u32,
    /// The path of its source; `None` if none has an entry of it.
    pub source: Option<String>,
    /// The time up to which every acknowledged batch is known to be kept.
    pub complete_until_ms: Option<u64>,
    /// The size of the entries that are kept.
    pub log_bytes: u64,
    /// The first offset whose event is kept. The state covers the earlier ones too.
    pub first_offset: u64,
    /// The last entry that is kept; `None` if the source has none.
    pub cut_log_index: Option<u64>,
    pub cut_log_id: Option<LogId>,
    /// The offset after the last event that is kept.
    pub cut_offset: u64,
    /// The log time at the cut; 0 if no entry has one.
    pub cut_time_ms: u64,
    pub digest: String,
    pub left_out: Vec<String>,
    /// The consumer groups, which will be paused.
    pub groups: Vec<String>,
    /// The number of hunts whose scheduled start or end has passed since the cut.
    pub overdue_hunt_count: usize,
    /// The first of those hunts.
    pub overdue_hunts: Vec<String>,
    /// The erasures and deletions that the sources have after the cut, if the restore repeats them.
    #[serde(default)]
    pub repeated_erasures: Vec<Erasure>,
    /// The same, if it does not.
    pub undone_erasures: Vec<Erasure>,
    pub undone_erasure_count: usize,
    /// The number of kept events whose texts are gone, because the source is newer than such an erasure.
    #[serde(default)]
    pub blanked_events: u64,
    /// The number of players without a name at the cut, whether it was erased or never given.
    #[serde(default)]
    pub nameless_players: usize,
    /// The offset after the last erasure in any source.
    #[serde(skip)]
    pub erasure_end_offset: u64,
    /// The pools that the state at the cut lists. Only partition 0 lists all.
    #[serde(skip)]
    pub pools: Vec<Pool>,
    /// The time of the last restore before the cut; 0 if there was none.
    #[serde(skip)]
    pub restored_at_ms: u64,
    /// Whether the state at the cut has the time of a backup.
    #[serde(skip)]
    pub has_backup_time: bool,
}

/// The operator's choices.
#[derive(Debug, Clone, Copy, Default)]
pub struct Goal {
    /// The time after which everything is left out.
    pub to_time_ms: Option<u64>,
    /// Whether a partition may end where its sources are damaged or outdated.
    pub accepts_loss: bool,
}

/// The copies of one partition, the best first.
struct Copies(Vec<Candidate>);

/// Verifies `sources` by replaying them, and cuts each partition at the end of its best copy, or after
/// its last entry at or before the goal's time. Blocks.
///
/// # Errors
/// When the sources contradict each other, lack or have damaged something before a cut, or do not
/// cover the time.
pub fn plan(sources: &[Source<'_>], goal: Goal, replay: Replay<'_>) -> Result<Plan, RestoreError> {
    let first = sources[0].origin();
    check_cluster(sources, &first.name, &first.cluster_id)?;
    let known = sources.iter().map(|it| it.origin().total_partitions);
    let known = known.max().unwrap_or(0);
    let find = |partition| Copies::find(sources, partition, goal.to_time_ms, replay);
    let mut all = (0..known).map(find).collect::<Result<Vec<_>, _>>()?;

    // The other partitions must not lose their pools because partition 0 lags or is damaged.
    let listed = all[0].best().cut.pools.last();
    let mut total = listed.map_or(first.partitions, |it| it.partitions().end);
    let mut added_pools = Vec::new();
    while let Some(pool) =
        (all.iter().flat_map(|it| &it.best().cut.pools)).find(|it| it.first == total)
    {
        total = pool.partitions().end;
        added_pools.push(pool.clone());
    }
    all.truncate(total as usize);
    all.extend((known..total).map(find).collect::<Result<Vec<_>, _>>()?);

    let losses = Vec::from_iter(all.iter().map(|it| it.loss(goal.to_time_ms)));
    let lossy = all
        .iter_mut()
        .zip(&losses)
        .filter(|(_, loss)| loss.is_some());
    // A read that fails can succeed later, and always can under another user. A later release can
    // read what this one cannot.
    let is_unread = |fault: &mut RestoreError| match fault {
        RestoreError::Backup(FileError::Io { source, .. }) => {
            !goal.accepts_loss || source.kind() == ErrorKind::PermissionDenied
        }
        _ => !goal.accepts_loss && fault.needs_later_release(),
    };
    if let Some(fault) = lossy
        .flat_map(|(it, _)| &mut it.0)
        .find_map(|it| it.fault.take_if(is_unread))
    {
        return Err(fault);
    }
    check_coverage(&all, &losses, goal)?;
    let partitions = all.into_iter().zip(losses);
    let partitions =
        Vec::from_iter(partitions.map(|(it, loss)| it.into_plan(loss, goal.to_time_ms)));
    if partitions.iter().all(|it| it.cut_log_index.is_none()) {
        let text = "the source has no intact entry that is known to be committed; use another";
        return Err(RestoreError::Incomplete(text.to_owned()));
    }
    let has_backup = sources.iter().any(|it| matches!(it, Source::Backup(_)));
    Ok(Plan {
        parent_cluster_id: first.cluster_id.clone(),
        sets_backup_time: has_backup && !partitions[0].has_backup_time,
        partitions,
        left_out_partitions: (total..known).collect(),
        added_pools,
        unsearched_generations: Vec::new(),
        placement: None,
    })
}

/// Checks that all `sources` are of the cluster that `name` is of.
pub(super) fn check_cluster(
    sources: &[Source<'_>],
    name: &str,
    cluster_id: &str,
) -> Result<(), RestoreError> {
    let mut origins = sources.iter().map(Source::origin);
    match origins.find(|it| it.cluster_id != cluster_id) {
        None => Ok(()),
        Some(other) => Err(RestoreError::Incomplete(format!(
            "{name} and {} are of different clusters, {cluster_id} and {}; leave one out; a restored cluster has a new id",
            other.name, other.cluster_id
        ))),
    }
}

/// Checks that the partitions cover the goal's time, and lose nothing unless that is accepted.
fn check_coverage(
    all: &[Copies],
    losses: &[Option<String>],
    goal: Goal,
) -> Result<(), RestoreError> {
    let candidates = || all.iter().flat_map(|it| &it.0);
    let starts = all.iter().filter_map(|it| it.best().base).map(|(_, ms)| ms);
    let from_ms = starts.filter(|ms| *ms > 0).max();
    let from_ms = from_ms.or(candidates().filter_map(|it| it.first_entry_ms).min());
    let newest_ms = candidates().map(|it| it.last_entry_ms).max().unwrap_or(0);
    let end_of = |it: &Copies| match it.0.iter().any(|it| it.is_open_ended) {
        true => it.complete_until_ms().max(newest_ms),
        false => it.complete_until_ms(),
    };
    let whole = all.iter().zip(losses).filter(|(_, loss)| loss.is_none());
    let to_ms = whole.map(|(it, _)| end_of(it)).min();
    let (from_ms, to_ms) = (from_ms.unwrap_or(0), to_ms.unwrap_or(u64::MAX));

    let lost = (0..)
        .zip(losses)
        .filter_map(|(id, loss)| Some((id, loss.as_ref()?)));
    let (ids, causes): (Vec<u32>, Vec<_>) = lost
        .map(|(id, it)| (id, format!("partition {id}: {it}")))
        .unzip();
    if !ids.is_empty() && !goal.accepts_loss {
        let usable_ms = all
            .iter()
            .map(end_of)
            .min()
            .filter(|ms| *ms >= from_ms.max(1));
        let usable = usable_ms.map(|ms| {
            format!(
                "; all partitions are intact up to --to-time {}",
                time_in_words(ms)
            )
        });
        return Err(RestoreError::Incomplete(format!(
            "events would be lost in {}; {}; add a source with another --from, or --accept-loss restores all that is intact{}",
            name_partitions(&ids),
            causes.join("; "),
            usable.unwrap_or_default()
        )));
    }
    let to_ms = to_ms.min(all.iter().map(end_of).max().unwrap_or(0));
    match goal
        .to_time_ms
        .is_some_and(|ms| !(from_ms..=to_ms).contains(&ms))
    {
        true => Err(RestoreError::Time { from_ms, to_ms }),
        false => Ok(()),
    }
}

impl Copies {
    /// Replays each source's copy of `partition`, and checks that they have one history.
    fn find(
        sources: &[Source<'_>],
        partition: u32,
        to_time_ms: Option<u64>,
        replay: Replay<'_>,
    ) -> Result<Self, RestoreError> {
        let tails = Vec::from_iter(sources.iter().filter_map(|it| it.tail(partition)));
        let proven = committed_by_majority(&tails);
        let claims = sources.iter().map(|it| it.claim(partition, proven));
        let mut probes = BTreeSet::from_iter(claims.filter_map(|it| it.last));
        let mut copies = loop {
            let search = Search {
                partition,
                proven,
                to_time_ms,
                to_index: None,
                probes: &probes,
            };
            let copies = sources
                .iter()
                .map(|it| Candidate::replay(it, &search, replay));
            let copies = Vec::from_iter(copies);
            // A damaged copy ends before its claim, so the others have to be compared there too.
            let ends = BTreeSet::from_iter(copies.iter().filter_map(|it| it.last));
            if copies.len() == 1 || ends.is_subset(&probes) {
                break copies;
            }
            probes.extend(ends);
        };
        check_agreement(&copies)?;
        copies.sort_by_key(|it| {
            let base_ms = it.base.map_or(0, |(_, ms)| ms);
            let too_new_ms = to_time_ms.map(|ms| base_ms.saturating_sub(ms));
            let is_outdated = it.claim.outdated.is_some();
            (
                too_new_ms,
                Reverse(it.cut.cut_log_index),
                it.is_wrong(),
                it.incompleteness(),
                is_outdated,
            )
        });
        prefer_texts(&mut copies, to_time_ms);
        // The states are dropped here, or those of all partitions would be in memory at once.
        for position in 0..copies.len() {
            let traces = std::mem::take(&mut copies[position].traces);
            copies[0].cut.note_erasures(&traces);
        }
        Ok(Self(copies))
    }

    fn best(&self) -> &Candidate {
        &self.0[0]
    }

    /// Returns the latest time that is proved by a copy which has no more through the cut than the best.
    fn complete_until_ms(&self) -> u64 {
        let cut = self.best().cut.cut_log_index;
        let usable = self
            .0
            .iter()
            .filter(|it| it.cut.cut_log_index <= cut && !it.is_wrong());
        usable.map(|it| it.complete_until_ms).max().unwrap_or(0)
    }

    /// Returns why the best copy is known to lack acknowledged entries, if it is.
    fn loss(&self, to_time_ms: Option<u64>) -> Option<String> {
        let best = self.best();
        if to_time_ms.is_some_and(|ms| ms < best.last_entry_ms || ms <= self.complete_until_ms()) {
            return None;
        }
        let hiding = self
            .0
            .iter()
            .filter(|it| it.claim.last > best.last || best.is_wrong());
        let mut causes =
            Vec::from_iter(hiding.filter_map(|it| Some(it.fault.as_ref()?.to_string())));
        // A backup is older than a damaged directory, so only another directory makes up for that.
        let is_damaged = self.0.iter().any(|it| it.claim.is_damaged)
            && !self.0.iter().any(|it| it.is_open_ended);
        if is_damaged || self.0.iter().all(|it| it.claim.outdated.is_some()) {
            let outdated = |it: &Candidate| {
                Some(format!(
                    "{} {}",
                    it.cut.source.as_ref()?,
                    it.claim.outdated?
                ))
            };
            causes.extend(self.0.iter().filter_map(outdated));
        }
        (!causes.is_empty()).then(|| causes.join("; "))
    }

    /// Describes the texts that the best copy lacks because it was written after an erasure that
    /// the cut undoes. Names an older copy that may still have them, if there is one.
    fn missing_texts(&self) -> Option<String> {
        let best = &self.best().cut;
        let what = match best.blanked_events {
            _ if !best.may_lack_texts() => return None,
            0 => "the names of players who were erased before the source was written".to_owned(),
            count => format!(
                "the names, answers and payloads of {count} events, which were ERASED before the source was written"
            ),
        };
        let earlier = self.0.iter().find(|copy| {
            copy.cut.blanked_events == 0 && copy.last.is_some() && copy.last < best.cut_log_index
        });
        Some(match earlier {
            Some(copy) => format!(
                "{what}; {} is older, and reaches to --to-time {}",
                copy.cut.source.as_deref().unwrap_or(""),
                time_in_words(copy.complete_until_ms)
            ),
            None => format!("{what}; only an older backup or an uncompacted node can have them"),
        })
    }

    fn into_plan(mut self, loss: Option<String>, to_time_ms: Option<u64>) -> PartitionPlan {
        let until_ms = self.complete_until_ms().min(to_time_ms.unwrap_or(u64::MAX));
        let faults = self.0.iter().filter_map(|it| it.fault.as_ref());
        let mut notes = match loss {
            Some(cause) => vec![format!("all events after its cut are LOST: {cause}")],
            None => faults
                .map(|it| format!("a part that is not needed: {it}"))
                .collect(),
        };
        let longest = self
            .0
            .iter()
            .filter(|it| it.last.is_some())
            .map(|it| &it.cut)
            .min_by_key(|it| it.first_offset);
        notes.extend(
            longest
                .filter(|it| it.first_offset < self.best().cut.first_offset)
                .map(|it| {
                    let (name, first, end) = (
                        it.source.as_deref().unwrap_or(""),
                        it.first_offset,
                        it.cut_offset,
                    );
                    format!("the longer history of {name}, {first}..{end}, which ends earlier or lacks erased names")
                }),
        );
        notes.extend(self.missing_texts());
        let mut planned = self.0.swap_remove(0).cut;
        planned.left_out.extend(notes);
        planned.complete_until_ms = Some(until_ms).filter(|ms| *ms > 0);
        if planned.cut_log_index.is_none() {
            planned.source = None;
            let text = "everything, since no source has a committed entry of it";
            planned.left_out.push(text.to_owned());
        }
        planned
    }
}

/// Puts a copy first that has texts which the best one lacks, if it ends only idle entries earlier. Every
/// backup is followed by such an entry, so an older generation never quite reaches a later cut.
fn prefer_texts(copies: &mut [Candidate], to_time_ms: Option<u64>) {
    let best = &copies[0];
    let lacks = |copy: &Candidate| (copy.cut.nameless_players, copy.cut.blanked_events);
    let better = copies.iter().position(|copy| {
        (best.last_change..=best.cut.cut_log_index).contains(&copy.cut.cut_log_index)
            && !copy.is_wrong()
            && lacks(copy) < lacks(best)
            && copy.incompleteness() < best.incompleteness()
    });
    if let Some(position) = better.filter(|_| !best.is_wrong()) {
        copies[position].complete_until_ms =
            best.complete_until_ms.min(to_time_ms.unwrap_or(u64::MAX));
        copies.swap(0, position);
    }
}

/// Checks that the copies have the same digest wherever two of them have one.
fn check_agreement(copies: &[Candidate]) -> Result<(), RestoreError> {
    for (position, one) in copies.iter().enumerate() {
        for other in &copies[..position] {
            let differs = |(index, digest): &(&u64, &huntlog_machine::Digest)| {
                other.digests.get(*index).is_some_and(|it| it != *digest)
            };
            if let Some((index, _)) = one.digests.iter().find(differs) {
                let [first, second] = [other, one].map(|it| it.cut.source.as_deref().unwrap_or(""));
                return Err(RestoreError::Incomplete(format!(
                    "the histories of {first} and {second} have diverged, at or before log index {index} of partition {}, as when a node was set back to an older copy; name only the sources of the history to keep",
                    one.cut.partition
                )));
            }
        }
    }
    Ok(())
}
