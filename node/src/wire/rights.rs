//! An identity's rights, applied to the messages that it sends and gets.

use huntlog_access::{Forbidden, Identity, Role};
use huntlog_machine::history::CommittedEvent;
use huntlog_machine::{DecodeError, Frozen, Hunt, KindRef, View};
use huntlog_proto::encoded::{Events, WorkPage};
use huntlog_proto::v1::{self, effect::Effect, event::Kind};
use huntlog_raft::PartitionId;
use prost::Message as _;

use super::committed::encode_committed;
use crate::limits;

/// Checks that `identity` may append all of `batch`. The error names the first offending field.
pub(crate) fn check_scopes(
    identity: &Identity,
    batch: &v1::Batch,
) -> Result<(), (Forbidden, String)> {
    let session = identity.check_session(&batch.session);
    session.map_err(|lack| (lack, "batch.session".to_owned()))?;
    if identity.lifecycle && identity.hunts.is_everything() {
        return Ok(());
    }
    // Check the lists only up to their length limits, to bound the work. Validation refuses a batch
    // with longer lists anyway.
    let expected = batch
        .expected_revisions
        .iter()
        .take(limits::BATCH_EXPECTED_REVISIONS_MAX);
    for (at, expected) in expected.enumerate() {
        let hunt = identity.check_hunt(&expected.hunt);
        hunt.map_err(|lack| (lack, format!("batch.expected_revisions[{at}].hunt")))?;
    }
    for (at, ack) in batch.acks.iter().take(limits::BATCH_ACKS_MAX).enumerate() {
        let hunt = identity.check_hunt(&ack.hunt);
        hunt.map_err(|lack| (lack, format!("batch.acks[{at}].hunt")))?;
    }
    for (at, event) in batch
        .events
        .iter()
        .take(limits::BATCH_EVENTS_MAX)
        .enumerate()
    {
        let hunt = identity.check_hunt(&event.hunt);
        hunt.map_err(|lack| (lack, format!("batch.events[{at}].hunt")))?;
        if !identity.lifecycle && event.kind.as_ref().is_some_and(is_of_organisers) {
            return Err((Forbidden::Lifecycle, format!("batch.events[{at}].kind")));
        }
    }
    Ok(())
}

fn is_of_organisers(kind: &Kind) -> bool {
    match kind {
        Kind::HuntCreated(_)
        | Kind::HuntOpened(_)
        | Kind::HuntStarted(_)
        | Kind::HuntPaused(_)
        | Kind::HuntResumed(_)
        | Kind::HuntFinished(_)
        | Kind::HuntCancelled(_)
        | Kind::PlayerDisqualified(_)
        | Kind::Announced(_)
        | Kind::AnswersChanged(_)
        | Kind::ClueChanged(_)
        | Kind::ClueCredited(_)
        | Kind::ClueRevoked(_)
        | Kind::PointsAdjusted(_)
        | Kind::AttemptsGranted(_)
        | Kind::PlayerVisibilityChanged(_)
        | Kind::ScoreboardFrozen(_)
        | Kind::ScoreboardThawed(_)
        | Kind::ClueReleased(_) => true,
        Kind::PlayerRegistered(it) => it.hidden || it.early_by.is_some(),
        Kind::PlayerWithdrawn(_)
        | Kind::ClueAttempted(_)
        | Kind::TreasureClaimed(_)
        | Kind::HintTaken(_)
        | Kind::Custom(_) => false,
    }
}

/// Whether the public view includes an event of `kind` with these `effects`. The view shows the
/// progress of hunts and players, but nothing that helps a rival: no wrong attempt, hint or
/// position.
fn is_public(kind: &Kind, effects: &[v1::Effect]) -> bool {
    match kind {
        Kind::ClueAttempted(_) => effects
            .iter()
            .any(|it| matches!(it.effect, Some(Effect::ClueSolved(_)))),
        Kind::HintTaken(_)
        | Kind::Custom(_)
        | Kind::AnswersChanged(_)
        | Kind::AttemptsGranted(_)
        | Kind::PlayerVisibilityChanged(_) => false,
        Kind::ClueChanged(_)
        | Kind::ClueCredited(_)
        | Kind::ClueRevoked(_)
        | Kind::PointsAdjusted(_)
        | Kind::ScoreboardFrozen(_)
        | Kind::ScoreboardThawed(_)
        | Kind::ClueReleased(_)
        | Kind::HuntCreated(_)
        | Kind::HuntOpened(_)
        | Kind::HuntStarted(_)
        | Kind::HuntPaused(_)
        | Kind::HuntResumed(_)
        | Kind::HuntFinished(_)
        | Kind::HuntCancelled(_)
        | Kind::PlayerRegistered(_)
        | Kind::PlayerWithdrawn(_)
        | Kind::PlayerDisqualified(_)
        | Kind::TreasureClaimed(_)
        | Kind::Announced(_) => true,
    }
}

/// The part of the hunts that an identity sees. Every event and definition on its way to a
/// caller passes through here.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sight<'a> {
    identity: &'a Identity,
    /// Whether the identity sees only the public view.
    public: bool,
    /// The state that tells which players are hidden, and which hunts are frozen.
    view: Option<&'a View>,
}

impl<'a> Sight<'a> {
    pub(crate) fn of(identity: &'a Identity) -> Self {
        let public = !identity.roles.contains(&Role::Reader);
        Self {
            identity,
            public,
            view: None,
        }
    }

    /// Whether the identity sees only the public view.
    pub(crate) fn is_public(self) -> bool {
        self.public
    }

    /// Returns the sight of events that `view` has applied. The public sees none without a view.
    pub(crate) fn within(self, view: Option<&'a View>) -> Self {
        Self { view, ..self }
    }

    /// Returns the copy that stands in for `hunt`, if the identity may not see its present.
    pub(crate) fn frozen(self, hunt: &Hunt) -> Option<&Frozen> {
        hunt.frozen().filter(|_| self.public)
    }

    /// Removes from `answer`, which is about `hunt`, what the identity may not see.
    pub(crate) fn redact_hunt(self, hunt: &Hunt, answer: &mut v1::Hunt) {
        self.redact_definition(&mut answer.definition);
        if self.public {
            answer.players -= hunt.hidden_player_count();
            answer.state_revision = 0;
        }
    }

    /// Whether an event is neither of a hidden player nor after a freeze that still lasts.
    fn is_disclosed(self, hunt: &str, player: &str, offset: u64) -> bool {
        let view = self.view.filter(|view| offset < view.end_offset());
        view.and_then(|view| view.hunt(hunt)).is_some_and(|hunt| {
            let shows = |hunt: &Hunt| hunt.player(player).is_none_or(|it| !it.is_hidden());
            // A player who was hidden at the freeze stays so until the thaw.
            let is_before = |frozen: &Frozen| offset < frozen.end_offset && shows(&frozen.hunt);
            shows(hunt) && hunt.frozen().is_none_or(is_before)
        })
    }

    /// Whether some events are left out.
    pub(crate) fn hides_events(self) -> bool {
        self.public || !self.identity.hunts.is_everything()
    }

    /// Whether the identity sees every event, unredacted.
    pub(crate) fn is_whole(self) -> bool {
        self.identity.answers && !self.hides_events()
    }

    /// Adds an event of this node's log to `events`, omitting what the identity may not see.
    /// Returns the number of events added. Fails as [`encode_committed`] does.
    pub(crate) fn add_committed(
        self,
        partition: PartitionId,
        log_index: u64,
        committed: &CommittedEvent<'_>,
        events: &mut Events,
    ) -> Result<u64, DecodeError> {
        if !self.identity.reaches_hunt(committed.event.hunt) {
            return Ok(0);
        }
        // Custom events are the bulk of a log and hold no answers, so they are never decoded.
        match (
            self.public,
            matches!(committed.event.kind, KindRef::Custom { .. }),
        ) {
            (true, true) => Ok(0),
            (false, custom) if custom || self.identity.answers => {
                encode_committed(partition, log_index, committed, events).map(|()| 1)
            }
            _ => {
                let mut whole = Events::default();
                encode_committed(partition, log_index, committed, &mut whole)?;
                let whole = whole
                    .decode()
                    .expect("it has just been encoded")
                    .into_iter();
                Ok(whole.map(|event| self.add_decoded(event, events)).sum())
            }
        }
    }

    /// Adds `committed` to `events`, omitting what the identity may not see. Returns the number of
    /// events added.
    pub(crate) fn add_decoded(self, mut committed: v1::CommittedEvent, events: &mut Events) -> u64 {
        let is_seen = self.redact_event(&mut committed);
        if is_seen {
            events.add(|out| committed.encode_raw(out));
        }
        is_seen.into()
    }

    /// Removes from a worker's deliveries what the identity may not see. A worker attaches only to a
    /// group whose hunts are all in its scope, so no event is left out.
    pub(crate) fn redact_deliveries(self, page: WorkPage) -> WorkPage {
        if self.identity.answers {
            return page;
        }
        let mut response = page.into_response();
        for delivery in &mut response.deliveries {
            delivery.events.retain_mut(|event| self.redact_event(event));
        }
        response.into()
    }

    /// Removes the parts that the identity may not see. Returns whether it may see the event.
    fn redact_event(self, committed: &mut v1::CommittedEvent) -> bool {
        let Some(v1::Event {
            hunt,
            player,
            kind: Some(kind),
            ..
        }) = &mut committed.event
        else {
            return false;
        };
        let is_public = || {
            is_public(kind, &committed.effects) && self.is_disclosed(hunt, player, committed.offset)
        };
        if !self.identity.reaches_hunt(hunt) || self.public && !is_public() {
            return false;
        }
        match kind {
            Kind::ClueAttempted(attempt) if !self.identity.answers => {
                attempt.answer.clear();
                committed.redacted = true;
            }
            Kind::HuntCreated(created) => {
                self.redact_definition(&mut created.definition);
                committed.redacted = !self.identity.answers;
            }
            Kind::AnswersChanged(changed) if !self.identity.answers => {
                (changed.add_hashes, changed.remove_hashes) = Default::default();
                committed.redacted = true;
            }
            Kind::PlayerDisqualified(v1::PlayerDisqualified { reason })
            | Kind::ClueCredited(v1::ClueCredited { reason, .. })
            | Kind::ClueRevoked(v1::ClueRevoked { reason, .. })
            | Kind::PointsAdjusted(v1::PointsAdjusted { reason, .. })
                if self.public =>
            {
                reason.clear()
            }
            _ => {}
        }
        if self.public {
            (committed.session, committed.sequence) = Default::default();
            committed.redacted = true;
        }
        true
    }

    /// Removes the hashes of the right answers, unless the identity may see answers. Answers are
    /// mostly words, so a dictionary attack would reverse the hashes.
    pub(crate) fn redact_definition(self, definition: &mut Option<v1::HuntDefinition>) {
        if let Some(definition) = definition.as_mut().filter(|_| !self.identity.answers) {
            definition.answers_cut = true;
            for clue in &mut definition.clues {
                (clue.answer_hashes, clue.answer_salt) = Default::default();
            }
        }
    }
}
