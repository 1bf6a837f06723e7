//! The hunts that rightly differ from a replay of their events.
//!
//! An amendment brings every player to its target. But some results have causes that no replay repeats,
//! and an unrelated amendment must not take those back.

use std::collections::BTreeSet;

use crate::hunt::Position;
use crate::{DecodeError, EventRef, KindRef, RulingKind};

/// The evidence of such causes that a replay has met.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Whether the hunt has an amendment from below feature level 11, which could correct players without
    /// changing the definition. Or play from below level 6, whose solves have no place in the log.
    is_old: bool,
    /// The players and clues of real solves that the replay lacks, as after a `DefinitionAmended` by hand.
    solves: BTreeSet<(String, String)>,
    /// The players who have been corrected since an amendment last ended with its settings. Their
    /// solves may be due to an unfinished amendment.
    corrected: BTreeSet<String>,
}

impl Evidence {
    pub(super) fn is_found(&self) -> bool {
        self.is_old || !self.solves.is_empty()
    }

    /// Notes an accepted event, at its `recorded` position.
    pub(super) fn see(
        &mut self,
        event: &EventRef<'_>,
        recorded: Position,
    ) -> Result<(), DecodeError> {
        self.is_old |= !recorded.tracks_changes;
        let KindRef::Ruling(ruling) = event.kind else {
            return Ok(());
        };
        let ruling = ruling.decode()?;
        if let RulingKind::ClueCredited { .. } = ruling.kind {
            self.solves.remove(&(event.player.to_owned(), ruling.clue));
        }
        if ruling.of_amendment {
            self.is_old |= !recorded.is_amendable;
            match ruling.kind {
                RulingKind::AnswersChanged { .. } | RulingKind::ClueChanged { .. } => {
                    self.corrected.clear()
                }
                // These open no clue, and so explain no solve.
                RulingKind::PlayerReassessed { .. } | RulingKind::PointsAdjusted { .. } => {}
                _ => _ = self.corrected.insert(event.player.to_owned()),
            }
        }
        Ok(())
    }

    /// Notes an attempt that is the place of a real solve, which neither world has.
    pub(super) fn see_missing_solve(&mut self, player: &str, clue: &str) {
        if !self.corrected.contains(player) {
            self.solves.insert((player.to_owned(), clue.to_owned()));
        }
    }
}
