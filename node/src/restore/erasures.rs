//! The erasures and deletions after a cut, which a restore undoes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::candidate::{Candidate, Search};
use super::traces::Traces;
use super::{PartitionPlan, Plan, Replay, RestoreError, Source};

/// Maximum number of erasures that a plan lists for one partition.
const LISTED_MAX: usize = 10_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Erasure {
    pub hunt: String,
    /// Empty for the deletion of the hunt.
    pub player: String,
}

impl PartitionPlan {
    /// Adds the erasures that a source has after the cut to those of the other sources.
    pub(super) fn note_erasures(&mut self, traces: &Traces) {
        let known = std::mem::take(&mut self.undone_erasures);
        let mut all: Vec<_> = known
            .iter()
            .map(|known| (&*known.hunt, &*known.player))
            .collect();
        for view in &traces.states {
            all.extend(view.erasures_from(self.cut_offset));
            self.erasure_end_offset = self.erasure_end_offset.max(view.erasure_end_offset());
        }
        let later = traces
            .erased
            .iter()
            .filter(|(_, offset)| **offset >= self.cut_offset);
        all.extend(later.map(|((hunt, player), _)| (&**hunt, &**player)));
        all.sort_unstable_by_key(|&(hunt, player)| (!player.is_empty(), hunt, player));
        all.dedup();

        self.undone_erasure_count = self.undone_erasure_count.max(all.len());
        let listed = all
            .into_iter()
            .take(LISTED_MAX)
            .map(|(hunt, player)| Erasure {
                hunt: hunt.to_owned(),
                player: player.to_owned(),
            });
        self.undone_erasures = listed.collect();
    }

    /// Returns whether the source may have been written after an erasure that the cut undoes. A
    /// snapshot does not tell an erased name from an empty one.
    pub(crate) fn may_lack_texts(&self) -> bool {
        self.blanked_events > 0
            || self.undone_erasure_count > 0 && self.first_offset > 0 && self.nameless_players > 0
    }
}

impl Plan {
    /// Lists the erasures of a source that is not restored from. Blocks.
    ///
    /// # Errors
    /// When it is of another cluster, or damaged. The erasures before the damage are listed.
    pub(crate) fn search_erasures(
        &mut self,
        source: &Source<'_>,
        replay: Replay<'_>,
    ) -> Result<(), RestoreError> {
        // A restored cluster reuses the offsets after its own cut.
        if source.origin().cluster_id != self.parent_cluster_id {
            let text = "it is of another cluster".to_owned();
            return Err(RestoreError::Incomplete(text));
        }
        let mut fault = None;
        for planned in &mut self.partitions {
            let search = Search {
                partition: planned.partition,
                proven: None,
                to_time_ms: None,
                to_index: None,
                probes: &BTreeSet::new(),
            };
            let copy = Candidate::replay(source, &search, replay);
            planned.note_erasures(&copy.traces);
            fault = fault.or(copy.fault);
        }
        fault.map_or(Ok(()), Err)
    }
}
