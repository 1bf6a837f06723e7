//! The parts of an entry that concern groups: their commands, and the acknowledgements in batches.

use std::collections::BTreeMap;

use super::batch::rules_of_new_hunt;
use super::{ApplyContext, Position, VALIDATED};
use crate::codec::batch::{BatchRef, Body};
use crate::codec::event::KindRef;
use crate::groups::{Ack, Decision, GroupChange, GroupCommand, Groups, Stale};
use crate::hunt::{Hunt, UnlockedNames};
use crate::level::LEVEL_GROUP_CONTROLS;
use crate::workflow;
use crate::{CommandResult, EventType, RejectReason};

impl<'e> ApplyContext<'_, 'e> {
    pub(super) fn decision(&mut self) -> (&mut Groups, Decision<'_>) {
        let decision = Decision {
            log_id: self.log_id,
            token: self.view.token_at(self.log_id.index),
            level: self.view.level,
            time_ms: self.view.time_ms,
            end_offset: self.view.end_offset,
            limits: &self.view.limits,
            changed: Vec::new(),
        };
        (&mut self.view.groups, decision)
    }

    pub(super) fn change_group(&mut self, command: GroupCommand) -> CommandResult {
        self.scratch.controlled_group |= !matches!(command.change, GroupChange::Settle(_));
        let (groups, mut decision) = self.decision();
        let result = groups.apply(command, &mut decision);
        let changed = decision.changed;
        self.scratch.record.group(result, &changed);
        CommandResult::Group(result)
    }

    /// Applies all acknowledgements of a batch, or none. Returns the first stale one otherwise.
    pub(super) fn acknowledge(
        &mut self,
        batch: &BatchRef<'e>,
        acks: &[Ack],
        body: &Body<'e>,
        hunts: &[usize],
    ) -> Result<(), (u32, Stale)> {
        let view = &*self.view;
        for (position, ack) in (0..).zip(acks) {
            let checked = view.groups.check_ack(ack, view.end_offset, &view.limits);
            // A receipt of another partition can have a fence that is valid here.
            let hunt = ack.key.ids().0;
            let is_here = view.hunt(hunt).is_some() || view.is_deleted(hunt);
            let checked = is_here
                .then_some(())
                .ok_or(Stale::NotDelivered)
                .and(checked);
            checked.map_err(|why| (position, why))?;
        }
        // A retry appends all effects again, so none may be appended now.
        if acks.iter().any(|ack| view.groups.refuses_rejections(ack))
            && let Err(reason) = (batch.blanked).unwrap_or_else(|| self.try_events(body, hunts))
        {
            let (groups, mut decision) = self.decision();
            groups.fail_rejected(acks, Stale::Rejected(reason), &mut decision);
            return Err((0, Stale::Rejected(reason)));
        }
        acks.iter().for_each(|ack| self.view.groups.apply_ack(ack));
        Ok(())
    }

    /// Counts the rejected events of an applied batch for its group. All acknowledgements of a
    /// batch have the group that its session names.
    pub(super) fn count_rejected_effects(&mut self, acks: &[Ack], count: usize) {
        if let Some(ack) = acks.first()
            && count > 0
            && self.view.level >= LEVEL_GROUP_CONTROLS
        {
            self.view.groups.count_rejected(ack, count);
        }
    }

    /// Judges a batch's events on copies of their hunts, and returns the first rejection.
    fn try_events(&self, body: &Body<'e>, hunts: &[usize]) -> Result<(), RejectReason> {
        let (view, mut events) = (&*self.view, body.events.clone());
        let mut copies: BTreeMap<usize, Option<Hunt>> = BTreeMap::new();
        let (mut names, mut effects) = (UnlockedNames::default(), Vec::new());
        names.level = view.level;
        let (mut offset, mut created) = (view.end_offset, 0);
        while let Some(event) = events.next_with_bytes() {
            let (event, _) = event.expect(VALIDATED);
            let index = hunts[event.hunt_index];
            let copy = copies.entry(index).or_insert_with(|| {
                let touched = &self.hunts[index];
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
                    effects.clear();
                    let decided = hunt.apply(&event, at, &view.limits, &mut names, &mut effects);
                    decided.map_err(|rejection| rejection.reason)?;
                    hunt
                }
                (None, _) if self.hunts[index].is_deleted => return Err(RejectReason::HuntDeleted),
                (none, KindRef::HuntCreated(definition)) => {
                    let rules = rules_of_new_hunt(definition, view.has_room_for_hunt(created))?;
                    created += 1;
                    none.insert(Hunt::created(event.hunt.into(), rules, at))
                }
                (None, _) => return Err(RejectReason::HuntUnknown),
            };
            hunt.revision += 1;
            offset += 1;
        }
        Ok(())
    }
}
