//! The trial of a batch that is applied whole or not at all: an atomic one, or a handler's output.
//!
//! Its events are judged on copies of their hunts, so that each sees the effects of those before it.

use std::collections::BTreeMap;

use super::batch::rules_of_new_hunt;
use super::{ApplyContext, Position, VALIDATED};
use crate::codec::batch::{BatchRef, Body};
use crate::codec::event::{EventRef, KindRef};
use crate::hunt::{Hunt, UnlockedNames};
use crate::reject::Rejection;
use crate::{EventType, RejectReason, RejectedEvent, workflow};

/// The state that the events of a trial have made so far.
#[derive(Default)]
struct Trial {
    /// The hunts that have events, by their indexes in the entry. `None` if one does not exist.
    copies: BTreeMap<usize, Option<Hunt>>,
    created: u64,
    names: UnlockedNames,
    effects: Vec<u8>,
}

impl<'e> ApplyContext<'_, 'e> {
    /// Returns the first event of a batch that the rules would reject. Changes nothing.
    pub(super) fn trial(
        &self,
        batch: &BatchRef<'e>,
        body: &Body<'e>,
        hunts: &[usize],
    ) -> Result<(), RejectedEvent> {
        if let Some(result) = batch.recorded_trial() {
            return result;
        }
        let mut trial = Trial::default();
        trial.names.level = self.view.level;
        for (position, event) in (0..).zip(body.events.clone()) {
            let event = event.expect(VALIDATED);
            let offset = self.view.end_offset + u64::from(position);
            let decided = self.try_event(&mut trial, hunts[event.hunt_index], &event, offset);
            decided.map_err(|rejection| RejectedEvent::new(position, rejection))?;
        }
        Ok(())
    }

    /// Judges an event of the entry's hunt `index`, and applies it to the copy.
    fn try_event(
        &self,
        trial: &mut Trial,
        index: usize,
        event: &EventRef<'e>,
        offset: u64,
    ) -> Result<(), Rejection> {
        let view = &*self.view;
        let touched = &self.hunts[index];
        let copy = trial.copies.entry(index).or_insert_with(|| {
            let mut hunt = Hunt::clone(view.hunts.at(touched.slot?));
            hunt.revision = touched.revision;
            Some(hunt)
        });
        let at = Position {
            offset,
            ..self.position(copy.as_ref().map_or(0, |hunt| hunt.revision))
        };
        let hunt = match (copy, event.kind) {
            (Some(hunt), KindRef::Custom { .. }) => {
                hunt.check_not_erased(event.player, EventType::Custom)?;
                workflow::check_custom(hunt.state, view.level)?;
                hunt
            }
            (Some(hunt), _) => {
                trial.effects.clear();
                hunt.apply(
                    event,
                    at,
                    &view.limits,
                    &mut trial.names,
                    &mut trial.effects,
                )?;
                hunt
            }
            (None, _) if touched.is_deleted => return Err(RejectReason::HuntDeleted.into()),
            (none, KindRef::HuntCreated(definition)) => {
                let rules = rules_of_new_hunt(definition, view.has_room_for_hunt(trial.created))?;
                trial.created += 1;
                none.insert(Hunt::created(event.hunt.into(), rules, at))
            }
            (None, _) => return Err(RejectReason::HuntUnknown.into()),
        };
        hunt.revision += 1;
        Ok(())
    }
}
