//! The erasures and deletions after a cut, which a restore undoes.

use std::collections::BTreeSet;

use huntlog_machine::View;
use serde::{Deserialize, Serialize};

use super::candidate::{Candidate, Search};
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
    /// Lists the erasures that `end` has after the cut, unless another state has shown later ones.
    pub(super) fn note_erasures(&mut self, end: &View) {
        if end.erasure_end_offset() <= self.erasure_end_offset {
            return;
        }
        let listed = end.erasures_from(self.cut_offset).take(LISTED_MAX);
        let listed = listed.map(|(hunt, player)| Erasure {
            hunt: hunt.to_owned(),
            player: player.to_owned(),
        });
        self.undone_erasures = listed.collect();
        self.undone_erasure_count = end.erasures_from(self.cut_offset).count();
        self.erasure_end_offset = end.erasure_end_offset();
    }
}

impl Plan {
    /// Lists the erasures of a source that is not restored from. Blocks.
    ///
    /// # Errors
    /// When it is of another cluster, or damaged. The erasures before the damage are listed.
    pub fn search_erasures(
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
                probes: &BTreeSet::new(),
            };
            let copy = Candidate::replay(source, &search, replay);
            if let Some(end) = &copy.end {
                planned.note_erasures(end);
            }
            fault = fault.or(copy.fault);
        }
        fault.map_or(Ok(()), Err)
    }
}
