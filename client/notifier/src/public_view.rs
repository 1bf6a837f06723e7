//! What the notifier knows of the public view without asking a node. For all other events, a node
//! decides.

use huntlog_client::proto::{self, EffectType, EventType, effect::Effect, event::Kind};
use huntlog_json::{kind_name, parse_event_type};

/// Whether the public view has no event of this kind.
pub(crate) fn lacks_kind(kind: EventType) -> bool {
    matches!(
        kind,
        EventType::HintTaken
            | EventType::Custom
            | EventType::AnswersChanged
            | EventType::AttemptsGranted
            | EventType::ProgressCorrected
            | EventType::AmendmentBegun
            | EventType::AmendmentEnded
    )
}

/// Whether the public view has no event with this effect.
pub(crate) fn lacks_effect(effect: EffectType) -> bool {
    matches!(effect, EffectType::AnswerWrong | EffectType::HintRevealed)
}

/// Whether the public view lacks this event, whatever the state of its hunt.
pub(crate) fn lacks(committed: &proto::CommittedEvent) -> bool {
    let event = committed.event.as_ref();
    let kind = event.map(kind_name).and_then(parse_event_type);
    let mut effects = committed.effects.iter();
    let is_wrong = effects.any(|it| matches!(it.effect, Some(Effect::AnswerWrong(_))));
    is_wrong || kind.is_some_and(lacks_kind)
}

/// Whether the event is a **notice**: one that tells all players to stop, to go on, or to take care.
///
/// During a freeze, a node withholds notices too, since their revisions would show how much has been
/// played. A chat's line has no revision, so a chat posts them.
pub(crate) fn is_notice(committed: &proto::CommittedEvent) -> bool {
    matches!(
        committed.event.as_ref().and_then(|it| it.kind.as_ref()),
        Some(
            Kind::Announced(_)
                | Kind::HuntPaused(_)
                | Kind::HuntResumed(_)
                | Kind::HuntRescheduled(_)
                | Kind::HuntFinished(_)
                | Kind::HuntReopened(_)
                | Kind::HuntCancelled(_)
        )
    )
}

/// Whether the event hides or shows a player. A chat's line about it would repeat the hidden name.
pub(crate) fn changes_visibility(committed: &proto::CommittedEvent) -> bool {
    let kind = committed.event.as_ref().and_then(|it| it.kind.as_ref());
    matches!(kind, Some(Kind::PlayerVisibilityChanged(_)))
}

/// Returns what a public chat may post of a notice. `public` is the hunt's definition in the public
/// view, which lacks the locked clues.
pub(crate) fn redact_notice(
    mut notice: proto::CommittedEvent,
    public: &proto::HuntDefinition,
) -> Option<proto::CommittedEvent> {
    let is_locked = |clue: &str| public.clues.iter().all(|it| it.id != clue);
    match notice.event.as_mut().and_then(|it| it.kind.as_mut()) {
        Some(Kind::Announced(it)) if !it.clue.is_empty() && is_locked(&it.clue) => return None,
        Some(Kind::HuntRescheduled(it)) => it.reason.clear(),
        Some(Kind::HuntReopened(it)) => it.reason.clear(),
        _ => {}
    }
    Some(notice)
}
