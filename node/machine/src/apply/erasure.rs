//! The parts of an entry that concern erased players and deleted hunts.

use std::collections::BTreeSet;

use super::{ApplyContext, VALIDATED};
use crate::codec::batch::BatchRef;
use crate::codec::entry::EncodedCommandRef;
use crate::erasure::DeletedHunt;
use crate::level::LEVEL_REPEATED_ERASURES;
use crate::{EventRef, KindRef};

impl<'e> ApplyContext<'_, 'e> {
    /// Marks the entry if it brings texts that are erased already. The log has them even if their
    /// batch is refused.
    pub(super) fn note_erased_texts(
        &mut self,
        batch: &BatchRef<'e>,
        command: &EncodedCommandRef<'e>,
    ) {
        let (mut indexes, mut hunts) = (command.hunts, Vec::new());
        while let Some(index) = indexes.next().expect(VALIDATED) {
            hunts.push(&self.hunts[index]);
        }
        let is_erased = |event: EventRef<'_>| {
            // A blanked ruling has had a text or metadata, and must decide as it did then.
            let is_bare = !event.is_erased
                && event.metadata.is_none()
                && matches!(event.kind, KindRef::Ruling(ruling) if !ruling.has_text());
            if is_bare && self.view.level >= LEVEL_REPEATED_ERASURES {
                return false;
            }
            let slot = hunts[event.hunt_index].slot;
            slot.is_some_and(|it| self.view.hunts.at(it).game.erased.contains(event.player))
        };
        if hunts.iter().any(|it| it.is_deleted)
            || hunts.iter().any(|it| it.has_erased)
                && batch.events().expect(VALIDATED).flatten().any(is_erased)
        {
            (self.view.erasures).mark(self.log_id.index, self.view.time_ms);
        }
    }

    /// Removes the hunts that the entry has deleted, and the failure reasons that may quote erased
    /// texts. It comes last, since it moves other hunts' slots.
    pub(super) fn finish_erasures(&mut self) {
        let (view, log_index) = (&mut *self.view, self.log_id.index);
        let mut erased = BTreeSet::new();
        let mut needs_compaction = view.level < LEVEL_REPEATED_ERASURES;
        for (offset, hunt, player) in std::mem::take(&mut self.erased) {
            view.erasures.end_offset = offset + 1;
            erased.insert((hunt, player));
            let slot = view.hunts.slot(hunt);
            let first = slot.and_then(|slot| view.hunts.at(slot).game.erased.offsets.get(player));
            needs_compaction |= first.is_none_or(|first| *first == offset);
            let Some(slot) = slot.filter(|_| player.is_empty()) else {
                continue;
            };
            let hunt = view.hunts.at(slot);
            let created = hunt.entries.iter_from(0).next().unwrap_or(0);
            let deleted = DeletedHunt {
                revision: hunt.revision,
                offset,
                entries: [created, log_index],
            };
            view.hunts.delete(slot, deleted, self.hunt_names);
        }
        if needs_compaction {
            view.erasures.mark(log_index, view.time_ms);
        }
        // The key of a whole hunt may have failed at any player's event.
        for hunt in BTreeSet::from_iter(erased.iter().map(|(hunt, _)| *hunt)) {
            let is_deleted = erased.contains(&(hunt, ""));
            view.groups.erase_reasons(hunt, |player| {
                is_deleted || player.is_empty() || erased.contains(&(hunt, player))
            });
        }
    }
}
