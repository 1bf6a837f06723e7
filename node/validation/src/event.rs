//! The checks of one event, and its conversion from a protobuf message.

use std::collections::BTreeMap;
use std::fmt;

use huntlog_machine::{AnswerRule, Event, EventKind, HuntDefinition, LATEST_LEVEL};
use huntlog_proto::v1::{self, event::Kind};
use prost::Message as _;

use crate::definition::definition_from_proto;
use crate::faults::{Faults, InvalidRequest};
use crate::limits;
use crate::ruling::ruling_from_proto;
use crate::settle::settle_definition;
use crate::time::{duration_from_proto, timestamp_from_proto};

/// Checks an event as far as that needs no state. The paths of faults begin with `event`.
///
/// # Errors
/// Returns every fault, with the path of its field.
pub fn check_event(mut event: v1::Event) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    check_event_bytes(event.encoded_len(), format_args!("event"), &mut faults);
    if let Some((field, text, max)) = limited_text(&event) {
        faults.bytes(text.len(), max, format_args!("event.{field}"));
    }
    let rule = AnswerRule::newest(LATEST_LEVEL);
    match &mut event.kind {
        Some(Kind::PlayerRegistered(registered)) => {
            faults.new_id(&event.player, "event.player");
            check_visibility(registered, "event", &mut faults);
        }
        Some(
            Kind::HuntCreated(v1::HuntCreated {
                definition: Some(definition),
            })
            | Kind::DefinitionReplaced(v1::DefinitionReplaced {
                definition: Some(definition),
            })
            | Kind::DefinitionAmended(v1::DefinitionAmended {
                definition: Some(definition),
                ..
            }),
        ) => settle_definition(definition, rule, "event.definition", &mut faults),
        _ => {}
    }
    if matches!(event.kind, Some(Kind::HuntCreated(_))) {
        faults.new_id(&event.hunt, "event.hunt");
    }
    event_from_proto(event, format_args!("event"), &mut faults);
    faults.finish(())
}

/// Checks that the registration of a tester says whether the tester competes. One who does can take the
/// treasures before anybody else may play.
pub fn check_visibility(registered: &v1::PlayerRegistered, path: &str, faults: &mut Faults) {
    let is_early = registered
        .early_by
        .is_some_and(|it| it != Default::default());
    let message = match (registered.hidden, registered.visible) {
        (true, true) => "a player cannot be both `hidden` and `visible`",
        (false, false) if is_early => {
            "a player with `early_by` needs `hidden`, or `visible` to compete and take treasures before the start"
        }
        _ => return,
    };
    faults.add(format_args!("{path}.player_registered"), message);
}

pub fn check_event_bytes(bytes: usize, path: fmt::Arguments<'_>, faults: &mut Faults) {
    let max = limits::EVENT_BYTES_MAX;
    if bytes > max {
        faults.add(
            path,
            format!("{bytes} bytes are too many for one event, at most {max} are allowed"),
        );
    }
}

/// Returns an event's size-limited text, if it has one, with the field's name and maximum
/// length.
pub fn limited_text(event: &v1::Event) -> Option<(&'static str, &str, usize)> {
    let max = limits::TEXT_BYTES_MAX;
    match event.kind.as_ref()? {
        Kind::HuntCancelled(cancelled) => Some(("hunt_cancelled.reason", &cancelled.reason, max)),
        Kind::PlayerRegistered(registered) => Some((
            "player_registered.display_name",
            &registered.display_name,
            max,
        )),
        Kind::PlayerDisqualified(disqualified) => {
            Some(("player_disqualified.reason", &disqualified.reason, max))
        }
        Kind::ClueAttempted(attempted) => {
            let max = limits::TYPED_ANSWER_BYTES_MAX;
            Some(("clue_attempted.answer", &attempted.answer, max))
        }
        _ => None,
    }
}

fn check_metadata(
    metadata: &BTreeMap<String, String>,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) {
    let (count, max) = (metadata.len(), limits::METADATA_KEYS_MAX);
    if count > max {
        return faults.add(
            path,
            format!("{count} keys are too many, at most {max} are allowed"),
        );
    }
    let mut bytes = 0;
    for (key, value) in metadata {
        faults.id(key, format_args!("{path}[{key:?}]"));
        bytes += key.len() + value.len();
    }
    faults.bytes(bytes, limits::METADATA_BYTES_MAX, path);
}

/// Whether events of a kind name a player.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PlayerUse {
    Required,
    Optional,
    None,
}

/// Checks everything about an event except its size and its state-dependent ids.
pub fn event_from_proto(
    event: v1::Event,
    path: fmt::Arguments<'_>,
    faults: &mut Faults,
) -> Option<Event> {
    faults.id(&event.hunt, format_args!("{path}.hunt"));
    if !event.metadata.is_empty() {
        check_metadata(&event.metadata, format_args!("{path}.metadata"), faults);
    }
    let occurred_at = event
        .occurred_at
        .and_then(|time| timestamp_from_proto(time, format_args!("{path}.occurred_at"), faults));
    // Convert the fields that only this kind of event has.
    let mut player_use = PlayerUse::None;
    let kind = match event.kind {
        None => {
            faults.add(
                format_args!("{path}.kind"),
                "an event kind is needed, and this node knows none in the request",
            );
            return None;
        }
        Some(Kind::HuntCreated(created)) => {
            let path = format_args!("{path}.hunt_created.definition");
            let definition = match created.definition {
                Some(definition) => definition_from_proto(&event.hunt, definition, path, faults),
                None => {
                    faults.add(path, "a definition is needed");
                    HuntDefinition::default()
                }
            };
            EventKind::HuntCreated(Box::new(definition))
        }
        Some(Kind::HuntOpened(v1::HuntOpened {})) => EventKind::HuntOpened,
        Some(Kind::HuntStarted(v1::HuntStarted {})) => EventKind::HuntStarted,
        Some(Kind::HuntPaused(v1::HuntPaused {})) => EventKind::HuntPaused,
        Some(Kind::HuntResumed(v1::HuntResumed {})) => EventKind::HuntResumed,
        Some(Kind::HuntFinished(v1::HuntFinished {})) => EventKind::HuntFinished,
        Some(Kind::HuntCancelled(v1::HuntCancelled { reason })) => {
            EventKind::HuntCancelled { reason }
        }
        Some(Kind::PlayerRegistered(v1::PlayerRegistered {
            display_name,
            hidden,
            early_by,
            visible: _,
        })) => {
            player_use = PlayerUse::Required;
            let early_by_ms = duration_from_proto(
                early_by.unwrap_or_default(),
                format_args!("{path}.player_registered.early_by"),
                faults,
            );
            EventKind::PlayerRegistered {
                display_name,
                hidden,
                early_by_ms,
            }
        }
        Some(Kind::PlayerWithdrawn(v1::PlayerWithdrawn {})) => {
            player_use = PlayerUse::Required;
            EventKind::PlayerWithdrawn
        }
        Some(Kind::PlayerDisqualified(v1::PlayerDisqualified { reason })) => {
            player_use = PlayerUse::Required;
            EventKind::PlayerDisqualified { reason }
        }
        Some(Kind::ClueAttempted(v1::ClueAttempted { clue, answer })) => {
            player_use = PlayerUse::Required;
            faults.id(&clue, format_args!("{path}.clue_attempted.clue"));
            EventKind::ClueAttempted { clue, answer }
        }
        Some(Kind::TreasureClaimed(v1::TreasureClaimed { treasure })) => {
            player_use = PlayerUse::Required;
            faults.id(&treasure, format_args!("{path}.treasure_claimed.treasure"));
            EventKind::TreasureClaimed { treasure }
        }
        Some(Kind::HintTaken(v1::HintTaken { clue, hint })) => {
            player_use = PlayerUse::Required;
            faults.id(&clue, format_args!("{path}.hint_taken.clue"));
            faults.id(&hint, format_args!("{path}.hint_taken.hint"));
            EventKind::HintTaken { clue, hint }
        }
        Some(Kind::Custom(v1::Custom { r#type, payload })) => {
            player_use = PlayerUse::Optional;
            faults.id(&r#type, format_args!("{path}.custom.type"));
            EventKind::Custom {
                type_name: r#type,
                payload,
            }
        }
        Some(Kind::Announced(v1::Announced { clue, text })) => {
            faults.optional_id(&clue, format_args!("{path}.announced.clue"));
            if text.is_empty() || text.len() > limits::ANNOUNCEMENT_BYTES_MAX {
                faults.add(
                    format_args!("{path}.announced.text"),
                    format!(
                        "it has {} bytes, 1 to {} are allowed",
                        text.len(),
                        limits::ANNOUNCEMENT_BYTES_MAX
                    ),
                );
            }
            EventKind::Announced { clue, text }
        }
        Some(kind) => {
            let (ruling, has_player) = ruling_from_proto(&event.hunt, kind, path, faults)?;
            if has_player {
                player_use = PlayerUse::Required;
            }
            EventKind::Ruling(Box::new(ruling))
        }
    };
    // Check the player, depending on whether this kind of event has one.
    match player_use {
        PlayerUse::Required => faults.id(&event.player, format_args!("{path}.player")),
        PlayerUse::Optional => faults.optional_id(&event.player, format_args!("{path}.player")),
        PlayerUse::None if event.player.is_empty() => {}
        PlayerUse::None => faults.add(
            format_args!("{path}.player"),
            "this kind of event concerns no player, leave it empty",
        ),
    }
    Some(Event {
        hunt: event.hunt,
        player: event.player,
        occurred_at,
        metadata: event.metadata,
        kind,
    })
}
