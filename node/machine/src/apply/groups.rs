//! The parts of an entry that concern groups: their commands, and the acknowledgements in batches.

use super::ApplyContext;
use crate::CommandResult;
use crate::codec::batch::{BatchRef, Body};
use crate::groups::{Ack, Decision, GroupChange, GroupCommand, Groups, Stale};
use crate::level::LEVEL_GROUP_CONTROLS;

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
            && let Err(rejected) = self.trial(batch, body, hunts)
        {
            let reason = rejected.reason;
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
}
