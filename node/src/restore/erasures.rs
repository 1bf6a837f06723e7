//! The erasures and deletions after a cut, which a restore repeats or undoes.

use std::collections::BTreeSet;

use huntlog_machine::{Event, EventKind, Ruling, RulingKind, View};
use serde::{Deserialize, Serialize};

use super::candidate::{Candidate, Search};
use super::traces::Traces;
use super::{PartitionPlan, Plan, Replay, RestoreError, Source};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Erasure {
    pub hunt: String,
    /// Empty for the deletion of the hunt.
    pub player: String,
}

impl Erasure {
    /// Returns the events that repeat the erasure. A hunt may still be running at the cut, and then
    /// has to be cancelled before its deletion, and before that an amendment has to end. The rules reject what is not needed.
    pub(super) fn events(&self, view: &View) -> impl Iterator<Item = Event> {
        let ruling = |kind| {
            EventKind::Ruling(Box::new(Ruling {
                clue: String::new(),
                reason: String::new(),
                of_amendment: kind == RulingKind::AmendmentEnded,
                kind,
            }))
        };
        let reason = String::new();
        let kinds = match self.player.is_empty() {
            true => vec![
                EventKind::HuntCancelled { reason },
                ruling(RulingKind::HuntDeleted),
            ],
            false => vec![ruling(RulingKind::PlayerErased)],
        };
        let is_amending = view
            .hunt(&self.hunt)
            .is_some_and(|it| it.amending().is_some());
        let end =
            (is_amending && self.player.is_empty()).then(|| ruling(RulingKind::AmendmentEnded));
        end.into_iter().chain(kinds).map(|kind| Event {
            hunt: self.hunt.clone(),
            player: self.player.clone(),
            occurred_at: None,
            kind,
            metadata: Default::default(),
        })
    }

    /// Returns whether `view` still shows the hunt, or the player's texts.
    pub(super) fn is_missing_in(&self, view: &View) -> bool {
        (view.hunt(&self.hunt)).is_some_and(|hunt| !hunt.is_erased(&self.player))
    }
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

        self.undone_erasure_count = all.len();
        let listed = all.into_iter().map(|(hunt, player)| Erasure {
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
    /// Has the restore repeat the erasures that its cuts would undo.
    pub(crate) fn repeat_erasures(&mut self) {
        for planned in &mut self.partitions {
            planned.repeated_erasures = std::mem::take(&mut planned.undone_erasures);
            planned.undone_erasure_count = 0;
        }
    }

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
