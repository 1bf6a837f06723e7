//! The first replay: it verifies the source, and finds the cuts.

use huntlog_backup::Head;
use huntlog_machine::View;
use serde::Serialize;

use super::source::{SourceLog, apply, decode};
use super::{Replay, RestoreError, Source};
use crate::limits;
use crate::partition::wall_clock_ms;

/// The cuts of a restore, and the parts that it leaves out.
#[derive(Debug, Clone, Serialize)]
pub struct Plan {
    /// The id of the source's cluster.
    pub parent_cluster_id: String,
    /// The partitions that exist at partition 0's cut, by number.
    pub partitions: Vec<PartitionPlan>,
    /// The partitions of pools that were added after that cut.
    pub left_out_partitions: Vec<u32>,
}

/// The cut of one partition.
#[derive(Debug, Clone, Default, Serialize)]
pub struct PartitionPlan {
    /// The partition.
    pub partition: u32,
    /// The first offset whose event is kept. The state covers the earlier ones too.
    pub first_offset: u64,
    /// The last entry that is kept; `None` if the source has none.
    pub cut_log_index: Option<u64>,
    /// The offset after the last event that is kept.
    pub cut_offset: u64,
    /// The log time at the cut; 0 if no entry has one.
    pub cut_time_ms: u64,
    /// The digest at the cut.
    pub digest: String,
    /// The parts of the source that are left out.
    pub left_out: Vec<String>,
    /// The consumer groups, which will be paused.
    pub groups: Vec<String>,
    /// The number of hunts whose scheduled start or end has passed since the cut.
    pub overdue_hunt_count: usize,
    /// The first of those hunts.
    pub overdue_hunts: Vec<String>,
    /// The number of partitions that the state at the cut lists. Only partition 0 lists all pools.
    #[serde(skip)]
    listed: u32,
}

/// The log times that a partition's source covers; `None` where it sets no limit.
#[derive(Default)]
struct Times {
    /// The time of the snapshot at its start.
    base_ms: Option<u64>,
    first_entry_ms: Option<u64>,
    last_entry_ms: u64,
    complete_until_ms: Option<u64>,
}

/// Verifies `source` by replaying it, and cuts each partition at its end, or after its last entry
/// at or before `to_time_ms`. Blocks.
///
/// # Errors
/// When the source is damaged before a cut, or does not cover the time.
pub fn plan(
    source: &dyn Source,
    to_time_ms: Option<u64>,
    replay: Replay<'_>,
) -> Result<Plan, RestoreError> {
    let (mut partitions, mut times) = (Vec::new(), Vec::new());
    let (mut partition, mut total) = (0, source.partitions());
    while partition < total {
        let log = source.open(partition, &replay.rules(partition))?;
        let (planned, covered) = plan_partition(log, to_time_ms, replay)?;
        if partition == 0 {
            total = total.max(planned.listed);
        }
        partitions.push(planned);
        times.push(covered);
        partition += 1;
    }
    if partitions.iter().all(|it| it.cut_log_index.is_none()) {
        let text = "the source has no entry that is known to be committed; use another";
        return Err(RestoreError::Incomplete(text.to_owned()));
    }
    let from_ms = times.iter().filter_map(|it| it.base_ms).max();
    let from_ms = from_ms.or(times.iter().filter_map(|it| it.first_entry_ms).min());
    // In a stale copy or a data directory, nothing shows that an idle partition has missed no entry.
    let newest_ms = times.iter().map(|it| it.last_entry_ms).max().unwrap_or(0);
    let ends = times.iter().map(|it| {
        it.complete_until_ms
            .unwrap_or(newest_ms)
            .max(it.last_entry_ms)
    });
    let (from_ms, to_ms) = (from_ms.unwrap_or(0), ends.min().unwrap_or(0));
    if to_time_ms.is_some_and(|time_ms| !(from_ms..=to_ms).contains(&time_ms)) {
        return Err(RestoreError::Time { from_ms, to_ms });
    }
    Ok(Plan {
        parent_cluster_id: source.cluster_id().to_owned(),
        partitions,
        left_out_partitions: (total..source.total_partitions()).collect(),
    })
}

fn plan_partition(
    log: SourceLog<'_>,
    to_time_ms: Option<u64>,
    replay: Replay<'_>,
) -> Result<(PartitionPlan, Times), RestoreError> {
    let SourceLog {
        mut machine,
        chunks,
        head,
        mut left_out,
    } = log;
    let first_offset = machine.view().end_offset();
    let mut times = Times {
        base_ms: Some(machine.view().time_ms()).filter(|ms| *ms > 0),
        last_entry_ms: machine.view().time_ms(),
        complete_until_ms: head.and_then(|it| it.complete_until_ms),
        ..Times::default()
    };
    let mut cut = None;
    let replayed = (|| {
        let mut is_verified = has_reached(machine.view(), head);
        for chunk in chunks {
            let entries = chunk?;
            for entry in &entries {
                let stamp_ms = decode(entry).map(|it| it.stamp_ms());
                let stamp_ms = stamp_ms.filter(|_| !planted!(CutOneEntryLate));
                let time_ms = machine.view().time_ms().max(stamp_ms.unwrap_or(0));
                if cut.is_none() && to_time_ms.is_some_and(|to_ms| time_ms > to_ms) {
                    cut = Some(describe(machine.view()));
                }
                times.last_entry_ms = apply(&mut machine, entry)?.time_ms;
                if times.last_entry_ms > 0 {
                    times.first_entry_ms.get_or_insert(times.last_entry_ms);
                }
                is_verified |= has_reached(machine.view(), head);
            }
            (replay.progress)(entries.iter().map(|it| it.payload.len() as u64).sum());
        }
        match head.filter(|_| !is_verified) {
            None => Ok(()),
            Some(head) => Err(RestoreError::Digest {
                partition: machine.view().partition().0,
                log_index: head.log_index,
                digest: head.digest.clone(),
            }),
        }
    })();

    let end = describe(machine.view());
    let mut planned = match (cut, replayed) {
        (None, replayed) => replayed.map(|()| end)?,
        (Some(cut), replayed) => {
            let entries = end.cut_log_index.unwrap_or(0) - cut.cut_log_index.unwrap_or(0);
            let events = end.cut_offset - cut.cut_offset;
            left_out.push(format!(
                "{events} events in {entries} entries after --to-time"
            ));
            // A time before the damage can still be restored.
            left_out.extend(
                replayed
                    .err()
                    .map(|error| format!("all later entries: {error}")),
            );
            cut
        }
    };
    if planned.cut_log_index.is_none() {
        left_out.push("everything, since the source has no committed entry of it".to_owned());
    }
    (planned.first_offset, planned.left_out) = (first_offset, left_out);
    Ok((planned, times))
}

fn has_reached(view: &View, head: Option<&Head>) -> bool {
    let both = view.digest().zip(head);
    both.is_some_and(|(ours, head)| {
        ours.index == head.log_index && hex::encode(ours.digest.0) == head.digest
    })
}

pub(super) fn describe(view: &View) -> PartitionPlan {
    let overdue = || view.due_by(u64::try_from(wall_clock_ms()).unwrap_or(0));
    PartitionPlan {
        partition: view.partition().0,
        cut_log_index: view.last_applied().map(|id| id.index),
        cut_offset: view.end_offset(),
        cut_time_ms: view.time_ms(),
        digest: view
            .digest()
            .map(|it| hex::encode(it.digest.0))
            .unwrap_or_default(),
        groups: view.groups().map(|group| group.name.to_string()).collect(),
        overdue_hunt_count: overdue().count(),
        overdue_hunts: overdue()
            .take(limits::HUNTS_DUE_NAMED_MAX)
            .map(Into::into)
            .collect(),
        listed: view.layout().total(),
        ..PartitionPlan::default()
    }
}
