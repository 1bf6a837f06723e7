//! Logs with the formats of level 13 that no generated log has, for the fixture of that level.

use huntlog_machine::groups::{GroupChange, GroupCommand, Policy};
use huntlog_machine::{
    AnswerRule, CommandResult, Event, EventKind, EventOutcome, HuntDefinition, Limits,
    RejectReason, RulingKind, encode_group_command, encode_open_session,
};

use super::by_hand::redefinition;
use super::entries::{append_accepted, begin_amending};
use super::plays::{Game, HUNT, definition, ruling};
use crate::support::{Replica, attempt, claim, create, custom, event};

fn with_metadata(mut event: Event) -> Event {
    event.metadata = [("trace", "7"), ("zoë", "")]
        .map(|(key, value)| (key.into(), value.into()))
        .into();
    event
}

/// Returns a log that ends in the middle of an amendment, so that its snapshot has one.
pub(crate) fn log(limits: Limits) -> Replica {
    let signed = HuntDefinition {
        answer_rule: AnswerRule::Signs,
        ..definition()
    };
    let mut game = Game::with_limits(limits, 13, signed.clone());
    let opening = encode_open_session("load", b"nonce").with_fingerprint(0xF00D);
    let mut policy = Policy::default();
    policy.filter.custom_types = ["position".to_owned()].into();
    let group = encode_group_command(&GroupCommand {
        group: "tracker".to_owned(),
        change: GroupChange::Create {
            policy,
            start: None,
        },
    });
    let results = game.replica.apply(0, &[opening, group]).results;
    assert!(matches!(results[0], CommandResult::SessionOpened { .. }));

    let stream = HuntDefinition {
        has_no_clues: true,
        ..HuntDefinition::default()
    };
    game.append(5_000, Vec::new());
    append_accepted(
        &mut game,
        vec![
            create("stream", stream),
            with_metadata(custom("stream", b"x")),
            event("other", "", EventKind::HuntFinished),
            custom("other", b"after the finish"),
            attempt(HUNT, "p", "a", "-a"),
            with_metadata(attempt(HUNT, "p", "a", "a")),
            attempt(HUNT, "q", "a", "a"),
            claim(HUNT, "p", "gold"),
            ruling("p", "gold", RulingKind::TreasureCorrected(None)),
            event(HUNT, "", EventKind::HuntPaused),
        ],
    );
    let mut changed = signed;
    changed.clues[0].points = 7;
    begin_amending(&mut game, &changed, &[], 3);
    let outcomes = game.append(0, vec![redefinition(definition())]);
    let reason = RejectReason::AmendmentUnfinished;
    assert!(matches!(outcomes.iter().next(), Some(EventOutcome::Rejected(it)) if it == reason));
    game.replica
}
