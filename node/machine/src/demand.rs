//! How much room a command needs, for a node whose memory or disk is short.
//!
//! Nothing in the log depends on this. A leader asks before it proposes a command, and a follower
//! before it takes an entry.

use crate::codec::batch::{BatchRef, CommandRef};
use crate::codec::event::EventRef;
use crate::groups::{GroupChange, GroupCommand};
use crate::{EventType, Machine, PoolCommand};

/// The classes of commands. A node that runs short of memory refuses the greatest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    /// The command frees state, leads to that, or keeps the cluster running.
    Essential,
    /// The command finishes work that the log has accepted before, such as a repeat of a batch.
    Progress,
    /// The command adds events, but no state.
    Events,
    /// The command adds a little state for other work: a new session, or a handler's output.
    Upkeep,
    /// The command adds state.
    State,
}

impl Demand {
    /// All classes, the greatest first.
    pub const GREATEST_FIRST: [Self; 5] = [
        Self::State,
        Self::Upkeep,
        Self::Events,
        Self::Progress,
        Self::Essential,
    ];

    /// Returns whether a command of this class can add state in proportion to its size.
    #[must_use]
    pub fn adds_state(self) -> bool {
        self >= Self::Upkeep
    }

    fn of_event(kind: EventType) -> Self {
        match kind {
            // A hunt has to end before it can be deleted.
            EventType::HuntFinished
            | EventType::HuntCancelled
            | EventType::HuntDeleted
            | EventType::PlayerErased => Self::Essential,
            EventType::Custom
            | EventType::Announced
            | EventType::HuntOpened
            | EventType::HuntStarted
            | EventType::HuntPaused
            | EventType::HuntResumed
            | EventType::HuntRescheduled
            | EventType::ScoreboardThawed => Self::Events,
            _ => Self::State,
        }
    }
}

impl CommandRef<'_> {
    /// Returns whether this is a batch of `Custom` events only, whose payloads never become state.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        let Self::Batch(batch) = self else {
            return false;
        };
        let mut events = batch.events().into_iter().flatten().flatten();
        events.all(|event| event.kind.event_type() == EventType::Custom)
    }
}

impl Machine {
    /// Returns the class of `command`, if it were applied next.
    #[must_use]
    pub fn demand_of(&self, command: &CommandRef<'_>) -> Demand {
        match command {
            CommandRef::Batch(batch) => self.demand_of_batch(batch),
            CommandRef::OpenSession { name, .. } => match self.view().session(name) {
                Some(_) => Demand::Progress,
                None => Demand::Upkeep,
            },
            CommandRef::Group(bytes) => match GroupCommand::decode(bytes) {
                Ok(command) => self.demand_of_group(&command),
                Err(_) => Demand::State,
            },
            CommandRef::Pool(PoolCommand::Reserve(_)) => Demand::State,
            CommandRef::Pool(_)
            | CommandRef::RaiseLevel { .. }
            | CommandRef::Partitions { .. }
            | CommandRef::Fork(_)
            | CommandRef::EvictSessions
            | CommandRef::BackupTime { .. } => Demand::Essential,
        }
    }

    fn demand_of_batch(&self, batch: &BatchRef<'_>) -> Demand {
        let events = batch.events().into_iter().flatten().flatten();
        let demands = events.map(|event| self.demand_of_event(&event));
        let of_events = demands.max().unwrap_or(Demand::State);
        if of_events == Demand::Essential {
            return of_events;
        }
        if self.has_applied(batch) {
            return Demand::Progress;
        }
        if batch.acks().is_ok_and(|acks| !acks.is_empty()) {
            return Demand::Upkeep;
        }
        match batch.key_owner {
            // A new key is state itself.
            Some(_) => Demand::State,
            None => of_events,
        }
    }

    fn demand_of_event(&self, event: &EventRef<'_>) -> Demand {
        let demand = Demand::of_event(event.kind.event_type());
        let is_amending = || {
            self.view()
                .hunt(event.hunt)
                .is_some_and(|it| it.amending().is_some())
        };
        // A hunt accepts no other growth until its amendment has ended, and cannot end either.
        match demand == Demand::State && is_amending() {
            true => Demand::Progress,
            false => demand,
        }
    }

    pub(crate) fn has_applied(&self, batch: &BatchRef<'_>) -> bool {
        if batch.key_owner.is_some() {
            let quoted = batch.quoted_key();
            return self.holds_key(batch.session) || quoted.is_some_and(|it| self.holds_key_id(it));
        }
        let session = self.view().session(batch.session);
        session.is_some_and(|session| batch.sequence <= session.last_sequence)
    }

    fn demand_of_group(&self, command: &GroupCommand) -> Demand {
        let exists = self.view().group(&command.group).is_some();
        match command.change {
            GroupChange::Delete => Demand::Essential,
            GroupChange::Create { .. } if !exists => Demand::State,
            _ => Demand::Progress,
        }
    }
}
