//! Constructors of events and expectations, so that a program need not build the protobuf
//! messages itself.

use bytes::Bytes;
use huntlog_proto::v1;
use huntlog_proto::v1::event::Kind;

/// Returns an event of any kind. `player` is empty where the kind needs none.
#[must_use]
pub fn of_kind(hunt: &str, player: &str, kind: Kind) -> v1::Event {
    v1::Event {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        kind: Some(kind),
        ..v1::Event::default()
    }
}

/// Returns the event that creates a hunt, in state draft.
#[must_use]
pub fn hunt_created(hunt: &str, definition: v1::HuntDefinition) -> v1::Event {
    let definition = Some(definition);
    of_kind(hunt, "", Kind::HuntCreated(v1::HuntCreated { definition }))
}

/// Returns the event that opens registration.
#[must_use]
pub fn hunt_opened(hunt: &str) -> v1::Event {
    of_kind(hunt, "", Kind::HuntOpened(v1::HuntOpened {}))
}

/// Returns the event that starts the hunt.
#[must_use]
pub fn hunt_started(hunt: &str) -> v1::Event {
    of_kind(hunt, "", Kind::HuntStarted(v1::HuntStarted {}))
}

/// Returns the event that pauses the hunt.
#[must_use]
pub fn hunt_paused(hunt: &str) -> v1::Event {
    of_kind(hunt, "", Kind::HuntPaused(v1::HuntPaused {}))
}

/// Returns the event that resumes the hunt.
#[must_use]
pub fn hunt_resumed(hunt: &str) -> v1::Event {
    of_kind(hunt, "", Kind::HuntResumed(v1::HuntResumed {}))
}

/// Returns the event that finishes the hunt.
#[must_use]
pub fn hunt_finished(hunt: &str) -> v1::Event {
    of_kind(hunt, "", Kind::HuntFinished(v1::HuntFinished {}))
}

/// Returns the event that cancels the hunt.
#[must_use]
pub fn hunt_cancelled(hunt: &str, reason: &str) -> v1::Event {
    let reason = reason.to_owned();
    of_kind(hunt, "", Kind::HuntCancelled(v1::HuntCancelled { reason }))
}

/// Returns the event that deletes one hunt. [`crate::Client::delete_hunt`] also deletes its tracks.
#[must_use]
pub fn hunt_deleted(hunt: &str) -> v1::Event {
    of_kind(hunt, "", Kind::HuntDeleted(v1::HuntDeleted {}))
}

/// Returns the event that registers a player.
#[must_use]
pub fn player_registered(hunt: &str, player: &str, display_name: &str) -> v1::Event {
    let display_name = display_name.to_owned();
    let kind = Kind::PlayerRegistered(v1::PlayerRegistered {
        display_name,
        ..Default::default()
    });
    of_kind(hunt, player, kind)
}

/// Returns the event that withdraws a player.
#[must_use]
pub fn player_withdrawn(hunt: &str, player: &str) -> v1::Event {
    of_kind(hunt, player, Kind::PlayerWithdrawn(v1::PlayerWithdrawn {}))
}

/// Returns the event that disqualifies a player.
#[must_use]
pub fn player_disqualified(hunt: &str, player: &str, reason: &str) -> v1::Event {
    let reason = reason.to_owned();
    let kind = Kind::PlayerDisqualified(v1::PlayerDisqualified { reason });
    of_kind(hunt, player, kind)
}

/// Returns the event by which a player answers a clue.
#[must_use]
pub fn clue_attempted(hunt: &str, player: &str, clue: &str, answer: &str) -> v1::Event {
    let kind = Kind::ClueAttempted(v1::ClueAttempted {
        clue: clue.to_owned(),
        answer: answer.to_owned(),
    });
    of_kind(hunt, player, kind)
}

/// Returns the event by which a player claims a treasure.
#[must_use]
pub fn treasure_claimed(hunt: &str, player: &str, treasure: &str) -> v1::Event {
    let treasure = treasure.to_owned();
    let kind = Kind::TreasureClaimed(v1::TreasureClaimed { treasure });
    of_kind(hunt, player, kind)
}

/// Returns the event by which a player takes a hint.
#[must_use]
pub fn hint_taken(hunt: &str, player: &str, clue: &str, hint: &str) -> v1::Event {
    let kind = Kind::HintTaken(v1::HintTaken {
        clue: clue.to_owned(),
        hint: hint.to_owned(),
    });
    of_kind(hunt, player, kind)
}

/// Returns an event with a payload of the program's own, which the cluster does not
/// interpret. `player` can be empty.
#[must_use]
pub fn custom(hunt: &str, player: &str, r#type: &str, payload: impl Into<Bytes>) -> v1::Event {
    let kind = Kind::Custom(v1::Custom {
        r#type: r#type.to_owned(),
        payload: payload.into(),
    });
    of_kind(hunt, player, kind)
}

/// Returns the event that announces a text to all players. It is about a clue, or about the
/// whole hunt if `clue` is empty.
#[must_use]
pub fn announced(hunt: &str, clue: &str, text: &str) -> v1::Event {
    let kind = Kind::Announced(v1::Announced {
        clue: clue.to_owned(),
        text: text.to_owned(),
    });
    of_kind(hunt, "", kind)
}

/// Returns the event that hides a player from the scoreboard and the public, or ends that.
#[must_use]
pub fn player_visibility_changed(hunt: &str, player: &str, hidden: bool) -> v1::Event {
    let kind = Kind::PlayerVisibilityChanged(v1::PlayerVisibilityChanged { hidden });
    of_kind(hunt, player, kind)
}

/// Returns the expectation that the hunt has no event yet.
#[must_use]
pub fn expect_no_event(hunt: &str) -> v1::ExpectedRevision {
    v1::ExpectedRevision {
        hunt: hunt.to_owned(),
        expected: Some(v1::expected_revision::Expected::None(())),
    }
}

/// Returns the expectation that the hunt's latest event has this revision.
#[must_use]
pub fn expect_revision(hunt: &str, revision: u64) -> v1::ExpectedRevision {
    v1::ExpectedRevision {
        hunt: hunt.to_owned(),
        expected: Some(v1::expected_revision::Expected::Exactly(revision)),
    }
}

/// Returns the expectation that the hunt has this state revision, which custom events leave alone.
#[must_use]
pub fn expect_state_revision(hunt: &str, revision: u64) -> v1::ExpectedRevision {
    v1::ExpectedRevision {
        hunt: hunt.to_owned(),
        expected: Some(v1::expected_revision::Expected::StateExactly(revision)),
    }
}
