//! An identity's rights, applied to the messages that it sends and gets.

use std::fmt;

use huntlog_access::{Forbidden, Identity, Role, Rule, Subject};
use huntlog_machine::committed::{CommittedEvent, Filter};
use huntlog_machine::{
    DecodeError, EffectType, EventType, Frozen, Hunt, KindRef, View, key_session,
};
use huntlog_proto::encoded::{Events, WorkPage};
use huntlog_proto::v1::{self, effect::Effect, event::Kind};
use huntlog_raft::PartitionId;
use prost::Message as _;

use super::committed::encode_committed;
use super::terms::unquoted;
use crate::limits;

/// Checks that `identity` may append all of `batch`. The error names the first offending field.
pub(crate) fn check_scopes(
    identity: &Identity,
    rule: Rule,
    batch: &v1::Batch,
) -> Result<(), (Forbidden, String)> {
    let check = |subject: Subject<'_>, field: fmt::Arguments<'_>| {
        let decided = identity.decide(rule, subject);
        decided.map(drop).map_err(|lack| (lack, field.to_string()))
    };
    // Each identity has its own keys, so they need no scope.
    if batch.idempotency_key.is_empty() {
        check(
            Subject::Session(&batch.session),
            format_args!("batch.session"),
        )?;
    }
    if identity.lifecycle && identity.hunts.is_everything() {
        return Ok(());
    }
    // Check the lists only up to their length limits, to bound the work. Validation refuses a batch
    // with longer lists anyway.
    for (at, expected) in (0..limits::BATCH_EXPECTED_REVISIONS_MAX).zip(&batch.expected_revisions) {
        check(
            Subject::Hunt(&expected.hunt),
            format_args!("batch.expected_revisions[{at}].hunt"),
        )?;
    }
    for (at, ack) in (0..limits::BATCH_ACKS_MAX).zip(&batch.acks) {
        check(
            Subject::Hunt(&ack.hunt),
            format_args!("batch.acks[{at}].hunt"),
        )?;
    }
    for (at, event) in (0..limits::BATCH_EVENTS_MAX).zip(&batch.events) {
        check(
            Subject::Hunt(&event.hunt),
            format_args!("batch.events[{at}].hunt"),
        )?;
        if event.kind.as_ref().is_some_and(needs_lifecycle) {
            check(
                Subject::OrganiserEvent,
                format_args!("batch.events[{at}].kind"),
            )?;
        }
    }
    Ok(())
}

/// Describes the organisers' events of `batch` for the audit log, without the texts that an erasure
/// covers.
/// Returns `None` if it has none. The session and the sequence identify the batch in the log.
pub(crate) fn describe_organiser_events(identity: &str, batch: &v1::Batch) -> Option<String> {
    let events = batch.events.iter().take(limits::BATCH_EVENTS_MAX);
    let mut events = events
        .filter_map(|event| {
            Some((
                event,
                event.kind.as_ref().filter(|it| is_of_organisers(it))?,
            ))
        })
        .peekable();
    events.peek()?;
    let cut = |text: String| match text.floor_char_boundary(limits::AUDIT_EVENT_BYTES_MAX) {
        end if end < text.len() => format!("{}...", &text[..end]),
        _ => text,
    };
    let mut line = cut(match batch.idempotency_key.as_str() {
        "" => format!("session={:?} sequence={}", batch.session, batch.sequence),
        key => format!(
            "session={:?} sequence=0",
            key_session(identity, &unquoted(key))
        ),
    });
    while line.len() < limits::AUDIT_VALUE_BYTES_MAX - 2 * limits::AUDIT_EVENT_BYTES_MAX
        && let Some((v1::Event { hunt, player, .. }, kind)) = events.next()
    {
        let content = match kind {
            Kind::HuntCreated(_) => "HuntCreated".to_owned(),
            Kind::DefinitionReplaced(_) => "DefinitionReplaced".to_owned(),
            Kind::DefinitionAmended(_) => "DefinitionAmended".to_owned(),
            Kind::AmendmentBegun(_) => "AmendmentBegun".to_owned(),
            Kind::PlayerRenamed(_) => "PlayerRenamed".to_owned(),
            Kind::AnswersChanged(it) => format!("AnswersChanged {{ clue: {:?} }}", it.clue),
            // The name of the variant repeats that of its message.
            _ => {
                let mut kind = kind.clone();
                text_of(&mut kind).map(std::mem::take);
                let whole = format!("{kind:?}");
                let inner = whole
                    .split_once('(')
                    .and_then(|(_, it)| it.strip_suffix(')'));
                inner.unwrap_or(&whole).to_owned()
            }
        };
        line += &cut(format!("; hunt={hunt:?} player={player:?} {content}"));
    }
    Some(match events.count() {
        0 => line,
        more => format!("{line}; and {more} more"),
    })
}

/// Returns the free text of an organiser's event.
fn text_of(kind: &mut Kind) -> Option<&mut String> {
    match kind {
        Kind::HuntCancelled(it) => Some(&mut it.reason),
        Kind::Announced(it) => Some(&mut it.text),
        Kind::PlayerRegistered(it) => Some(&mut it.display_name),
        _ => private_reason_of(kind),
    }
}

/// Returns the reason of an organiser's event, if the public view leaves it out.
fn private_reason_of(kind: &mut Kind) -> Option<&mut String> {
    match kind {
        Kind::PlayerDisqualified(v1::PlayerDisqualified { reason })
        | Kind::ClueCredited(v1::ClueCredited { reason, .. })
        | Kind::ClueRevoked(v1::ClueRevoked { reason, .. })
        | Kind::PointsAdjusted(v1::PointsAdjusted { reason, .. })
        | Kind::PlayerReinstated(v1::PlayerReinstated { reason })
        | Kind::ProgressCorrected(v1::ProgressCorrected { reason, .. })
        | Kind::TreasureCorrected(v1::TreasureCorrected { reason, .. })
        | Kind::HuntRescheduled(v1::HuntRescheduled { reason, .. })
        | Kind::DefinitionAmended(v1::DefinitionAmended { reason, .. })
        | Kind::HuntReopened(v1::HuntReopened { reason, .. }) => Some(reason),
        Kind::HuntCreated(_)
        | Kind::HuntOpened(_)
        | Kind::HuntStarted(_)
        | Kind::HuntPaused(_)
        | Kind::HuntResumed(_)
        | Kind::HuntFinished(_)
        | Kind::HuntCancelled(_)
        | Kind::Announced(_)
        | Kind::AnswersChanged(_)
        | Kind::ClueChanged(_)
        | Kind::AttemptsGranted(_)
        | Kind::PlayerVisibilityChanged(_)
        | Kind::ScoreboardFrozen(_)
        | Kind::ScoreboardThawed(_)
        | Kind::ClueReleased(_)
        | Kind::PlayerRenamed(_)
        | Kind::PlayerErased(_)
        | Kind::HuntDeleted(_)
        | Kind::PlayerReassessed(_)
        | Kind::AmendmentBegun(_)
        | Kind::AmendmentEnded(_)
        | Kind::DefinitionReplaced(_)
        | Kind::PlayerRegistered(_)
        | Kind::PlayerWithdrawn(_)
        | Kind::ClueAttempted(_)
        | Kind::TreasureClaimed(_)
        | Kind::HintTaken(_)
        | Kind::Custom(_) => None,
    }
}

/// Any producer may create a plain stream, such as a wallet. It gains no power over a game by that.
fn needs_lifecycle(kind: &Kind) -> bool {
    match kind {
        Kind::HuntCreated(created) => !created.definition.as_ref().is_some_and(|it| it.no_clues),
        _ => is_of_organisers(kind),
    }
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
        | Kind::ClueReleased(_)
        | Kind::PlayerReinstated(_)
        | Kind::ProgressCorrected(_)
        | Kind::TreasureCorrected(_)
        | Kind::HuntRescheduled(_)
        | Kind::DefinitionAmended(_)
        | Kind::PlayerRenamed(_)
        | Kind::HuntReopened(_)
        | Kind::PlayerErased(_)
        | Kind::HuntDeleted(_)
        | Kind::PlayerReassessed(_)
        | Kind::AmendmentBegun(_)
        | Kind::AmendmentEnded(_)
        | Kind::DefinitionReplaced(_) => true,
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
        | Kind::ProgressCorrected(_)
        | Kind::AmendmentBegun(_)
        | Kind::AmendmentEnded(_) => false,
        Kind::ClueChanged(_)
        | Kind::PlayerVisibilityChanged(_)
        | Kind::PlayerReinstated(_)
        | Kind::TreasureCorrected(_)
        | Kind::HuntRescheduled(_)
        | Kind::DefinitionAmended(_)
        | Kind::PlayerRenamed(_)
        | Kind::HuntReopened(_)
        | Kind::PlayerErased(_)
        | Kind::HuntDeleted(_)
        | Kind::PlayerReassessed(_)
        | Kind::DefinitionReplaced(_)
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

/// Removes the clues that are not public in `hunt`, also from lists of prerequisites.
fn remove_locked_clues(definition: &mut Option<v1::HuntDefinition>, hunt: &Hunt) {
    let Some(v1::HuntDefinition {
        clues, treasures, ..
    }) = definition
    else {
        return;
    };
    clues.retain(|clue| hunt.is_clue_public(&clue.id));
    let keep_public = |ids: &mut Vec<String>| ids.retain(|id| hunt.is_clue_public(id));
    for clue in clues {
        keep_public(&mut clue.requires);
        if let Some(count) = &mut clue.requires_count {
            keep_public(&mut count.of);
        }
    }
    for treasure in treasures {
        keep_public(&mut treasure.requires);
    }
}

/// The part of the hunts that an identity sees. Every event and definition on its way to a
/// caller passes through here.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Visibility<'a> {
    identity: &'a Identity,
    /// Whether the identity sees only the public view.
    public: bool,
    /// The state that tells which players are hidden, and which hunts are frozen.
    view: Option<&'a View>,
}

impl<'a> Visibility<'a> {
    pub(crate) fn of(identity: &'a Identity) -> Self {
        let public = !identity.roles.contains(&Role::Reader);
        Self {
            identity,
            public,
            view: None,
        }
    }

    /// Narrows the visibility to the public view, if the caller has asked for that.
    pub(crate) fn or_public(self, is_asked: bool) -> Self {
        let public = self.public || is_asked;
        Self { public, ..self }
    }

    /// Returns what is left to apply to events that another node has reduced to the public view.
    pub(crate) fn after_public_view(self) -> Self {
        let public = false;
        Self { public, ..self }
    }

    /// Whether the identity sees only the public view.
    pub(crate) fn is_public(self) -> bool {
        self.public
    }

    /// Returns the visibility of events that `view` has applied. The public sees none without a
    /// view.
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
            answer.clues.retain(|it| hunt.is_clue_public(&it.clue));
            remove_locked_clues(&mut answer.definition, hunt);
        }
        let winners = answer.treasures.iter_mut().flat_map(|it| &mut it.winners);
        self.redact_players(Some(hunt), winners);
    }

    /// Replaces the ids of players of `hunt` by their numbers, in the public view. Ids are often
    /// e-mail addresses, and a dictionary attack would reverse a hash.
    pub(crate) fn redact_players<'i>(
        self,
        hunt: Option<&Hunt>,
        ids: impl IntoIterator<Item = &'i mut String>,
    ) {
        if self.public || self.identity.hides_player_ids {
            for id in ids {
                let player = hunt.and_then(|hunt| hunt.player(id));
                *id = player.map_or_else(String::new, |it| super::views::public_id(&it));
            }
        }
    }

    /// Whether an event is neither of a hidden player nor after a freeze that still lasts.
    fn is_disclosed(self, hunt: &str, player: &str, offset: u64) -> bool {
        let view = self.view.filter(|view| offset < view.end_offset());
        view.and_then(|view| view.hunt(hunt)).is_some_and(|hunt| {
            let shows = |hunt: &Hunt| hunt.player(player).is_none_or(|it| !it.is_hidden());
            // A player who was hidden at the freeze stays so until the thaw.
            let is_before = |frozen: &Frozen| offset < frozen.end_offset && shows(&frozen.hunt);
            hunt.frozen().is_none_or(is_before) && shows(hunt)
        })
    }

    /// Returns a filter that selects every event of `wanted` that the identity sees. For the public it
    /// leaves out the private kinds that are frequent, and may select other kinds instead.
    pub(crate) fn filter_to_read(self, wanted: &Filter) -> Filter {
        use EventType::{ClueAttempted, Custom, HintTaken, ProgressCorrected};
        let is_frequent = |kind: &EventType| {
            matches!(kind, ClueAttempted | Custom | HintTaken | ProgressCorrected)
        };
        let has_frequent = !wanted.excludes_custom()
            || wanted.types.iter().any(is_frequent)
            || wanted.effects.contains(&EffectType::AnswerWrong);
        let mut filter = wanted.clone();
        if self.public && has_frequent {
            filter.types = EventType::ALL
                .into_iter()
                .filter(|kind| !is_frequent(kind))
                .collect();
            filter.effects = vec![EffectType::ClueSolved];
            filter.custom_types.clear();
        }
        filter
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
        let event = &committed.event;
        // During a freeze, each spectator passes every solve.
        let is_hidden_attempt = self.public
            && matches!(event.kind, KindRef::ClueAttempted { .. })
            && !self.is_disclosed(event.hunt, event.player, committed.offset);
        if !self.identity.reaches_hunt(event.hunt) || is_hidden_attempt {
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

    /// Removes from a worker's deliveries what the identity may not see. A worker attaches only to
    /// a group whose hunts are all in its scope, so no event is left out.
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
            metadata,
            kind: Some(kind),
            ..
        }) = &mut committed.event
        else {
            return false;
        };
        let present = self.view.and_then(|it| it.hunt(hunt));
        let shown = present.map(|it| it.frozen().map_or(it, |frozen| &frozen.hunt));
        let is_public = || match &*kind {
            // Subscribers need these to remove their copies, also of a frozen or deleted hunt.
            Kind::HuntDeleted(_) => self.view.is_some_and(|it| it.is_deleted(hunt)),
            Kind::PlayerErased(_) => {
                shown.is_some_and(|it| it.player(player).is_some())
                    && self.is_disclosed(hunt, player, 0)
            }
            // The public scoreboard loses a row at once, even while it is frozen.
            Kind::PlayerVisibilityChanged(changed) if changed.hidden => {
                shown.is_some_and(|it| it.player(player).is_some())
            }
            _ => {
                let is_locked = |clue: &str| shown.is_none_or(|it| !it.is_clue_public(clue));
                let names_locked_clue = match &*kind {
                    Kind::ClueChanged(it) => is_locked(&it.clue),
                    Kind::Announced(it) => !it.clue.is_empty() && is_locked(&it.clue),
                    _ => false,
                };
                is_public(kind, &committed.effects)
                    && !names_locked_clue
                    && self.is_disclosed(hunt, player, committed.offset)
            }
        };
        if !self.identity.reaches_hunt(hunt) || self.public && !is_public() {
            return false;
        }
        match kind {
            Kind::ClueAttempted(attempt) if !self.identity.answers => {
                attempt.answer.clear();
                committed.redacted = true;
            }
            Kind::HuntCreated(v1::HuntCreated { definition })
            | Kind::DefinitionReplaced(v1::DefinitionReplaced { definition })
            | Kind::AmendmentBegun(v1::AmendmentBegun { definition, .. })
            | Kind::DefinitionAmended(v1::DefinitionAmended { definition, .. }) => {
                self.redact_definition(definition);
                if let Some(hunt) = shown.filter(|_| self.public) {
                    remove_locked_clues(definition, hunt);
                }
                committed.redacted = !self.identity.answers;
            }
            Kind::AnswersChanged(changed) if !self.identity.answers => {
                (changed.add_hashes, changed.remove_hashes) = Default::default();
                committed.redacted = true;
            }
            Kind::HuntOpened(_)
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
            | Kind::ClueReleased(_)
            | Kind::PlayerReinstated(_)
            | Kind::ProgressCorrected(_)
            | Kind::TreasureCorrected(_)
            | Kind::HuntRescheduled(_)
            | Kind::PlayerRenamed(_)
            | Kind::HuntReopened(_)
            | Kind::PlayerErased(_)
            | Kind::HuntDeleted(_)
            | Kind::PlayerReassessed(_)
            | Kind::AmendmentEnded(_)
            | Kind::PlayerRegistered(_)
            | Kind::PlayerWithdrawn(_)
            | Kind::ClueAttempted(_)
            | Kind::TreasureClaimed(_)
            | Kind::HintTaken(_)
            | Kind::Custom(_) => {}
        }
        if self.public {
            private_reason_of(kind).map(std::mem::take);
            metadata.clear();
            self.redact_players(present, [player]);
            committed.effects.retain(|it| match &it.effect {
                Some(
                    Effect::ClueUnlocked(v1::ClueUnlocked { clue })
                    | Effect::ClueLocked(v1::ClueLocked { clue }),
                ) => shown.is_some_and(|hunt| hunt.is_clue_public(clue)),
                _ => true,
            });
            (committed.session, committed.sequence) = Default::default();
            committed.redacted = true;
        }
        true
    }

    /// Removes the hashes of the right answers, unless the identity may see answers. Answers are
    /// mostly words, so a dictionary attack would reverse the hashes.
    pub(crate) fn redact_definition(self, definition: &mut Option<v1::HuntDefinition>) {
        let sees_answers = self.identity.answers && !self.public;
        if let Some(definition) = definition.as_mut().filter(|_| !sees_answers) {
            definition.answers_cut = true;
            for clue in &mut definition.clues {
                (clue.answer_hashes, clue.answer_salt) = Default::default();
            }
        }
    }
}
