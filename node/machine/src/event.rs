//! Batches and events as clients submit them: owned types, mirrors of `huntlog.v1.Batch`
//! and `huntlog.v1.Event`.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::level::{
    FIRST_LEVEL, LEVEL_AMENDMENTS, LEVEL_CORRECTION_EFFECTS, LEVEL_CORRECTIONS,
    LEVEL_RECORDED_AMENDMENTS, LEVEL_RULINGS, LEVEL_VERSIONING,
};
use crate::numbered::numbered_enum;
use crate::{HuntDefinition, Ruling, Timestamp};

/// The events of one append, logged as a whole. (session, sequence) identifies the batch
/// for ever.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub session: String,
    /// The session's epoch, as returned by its opening.
    pub epoch: u64,
    /// The batch's number in the session: from 1, one higher for each batch.
    pub sequence: u64,
    /// Expected revisions of hunts. All must hold for the batch to be applied.
    pub expected: Vec<(String, ExpectedRevision)>,
    /// The events, in order.
    pub events: Vec<Event>,
}

/// The latest revision that a batch expects of a hunt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedRevision {
    /// The hunt has no event yet.
    None,
    /// The hunt's latest revision.
    Exactly(u64),
    /// The hunt's state revision: the number of its accepted events that are not `Custom`, counted
    /// from feature level 6 on.
    StateExactly(u64),
}

impl ExpectedRevision {
    /// Returns the revision as a number: 0 for a hunt without events.
    #[must_use]
    pub fn revision(self) -> u64 {
        match self {
            Self::None => 0,
            Self::Exactly(revision) | Self::StateExactly(revision) => revision,
        }
    }

    /// Returns the name of the counter that is compared.
    #[must_use]
    pub(crate) fn counter(self) -> &'static str {
        match self {
            Self::None | Self::Exactly(_) => "revision",
            Self::StateExactly(_) => "state revision",
        }
    }

    /// Returns the lowest feature level at which a log may hold the expectation.
    pub(crate) fn level(self) -> u32 {
        match self {
            Self::None | Self::Exactly(_) => FIRST_LEVEL,
            Self::StateExactly(_) => LEVEL_RULINGS,
        }
    }
}

/// One fact that a client submits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub hunt: String,
    /// The player's id; empty where the kind needs no player.
    pub player: String,
    /// The time at which the event happened, by the client's clock.
    pub occurred_at: Option<Timestamp>,
    /// The application's own notes, which no rule reads.
    pub metadata: BTreeMap<String, String>,
    pub kind: EventKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// Creates the hunt, in state DRAFT.
    HuntCreated(Box<HuntDefinition>),
    HuntOpened,
    HuntStarted,
    HuntPaused,
    /// Resumes a paused hunt.
    HuntResumed,
    HuntFinished,
    /// Ends the hunt without results.
    HuntCancelled {
        reason: String,
    },
    PlayerRegistered {
        display_name: String,
        /// Whether the player is left out of the scoreboard and of all statistics.
        hidden: bool,
        /// A tester's head start, in milliseconds; 0 for other players.
        early_by_ms: u64,
    },
    /// Withdraws the player from the hunt.
    PlayerWithdrawn,
    /// Excludes the player from the hunt.
    PlayerDisqualified {
        reason: String,
    },
    ClueAttempted {
        clue: String,
        /// The answer as typed.
        answer: String,
    },
    TreasureClaimed {
        treasure: String,
    },
    HintTaken {
        clue: String,
        hint: String,
    },
    /// Reports an opaque, high-volume event: a position, a chat line.
    Custom {
        type_name: String,
        payload: Bytes,
    },
    /// Announces something to all players, such as an erratum.
    Announced {
        /// The id of the clue concerned; empty when the announcement is about the hunt.
        clue: String,
        text: String,
    },
    /// A decision of the organisers.
    Ruling(Box<Ruling>),
}

impl EventKind {
    /// Returns the lowest feature level at which a log may hold the event.
    #[must_use]
    pub(crate) fn level(&self) -> u32 {
        match self {
            Self::HuntCreated(definition) => definition.level(),
            Self::Ruling(ruling) => ruling.kind.level(),
            Self::PlayerRegistered { hidden: true, .. }
            | Self::PlayerRegistered {
                early_by_ms: 1.., ..
            } => LEVEL_RULINGS,
            kind => kind.event_type().level(),
        }
    }

    /// Returns the kind without its content.
    #[must_use]
    pub fn event_type(&self) -> EventType {
        match self {
            Self::HuntCreated(_) => EventType::HuntCreated,
            Self::HuntOpened => EventType::HuntOpened,
            Self::HuntStarted => EventType::HuntStarted,
            Self::HuntPaused => EventType::HuntPaused,
            Self::HuntResumed => EventType::HuntResumed,
            Self::HuntFinished => EventType::HuntFinished,
            Self::HuntCancelled { .. } => EventType::HuntCancelled,
            Self::PlayerRegistered { .. } => EventType::PlayerRegistered,
            Self::PlayerWithdrawn => EventType::PlayerWithdrawn,
            Self::PlayerDisqualified { .. } => EventType::PlayerDisqualified,
            Self::ClueAttempted { .. } => EventType::ClueAttempted,
            Self::TreasureClaimed { .. } => EventType::TreasureClaimed,
            Self::HintTaken { .. } => EventType::HintTaken,
            Self::Custom { .. } => EventType::Custom,
            Self::Announced { .. } => EventType::Announced,
            Self::Ruling(ruling) => ruling.kind.event_type(),
        }
    }
}

numbered_enum! {
    /// A kind of event without its content, as used by filters, the workflow table and the
    /// log's encoding. The numbers are those of `huntlog.v1.EventType` and never change.
    pub enum EventType {
        HuntCreated = 1 "HuntCreated",
        HuntOpened = 2 "HuntOpened",
        HuntStarted = 3 "HuntStarted",
        HuntPaused = 4 "HuntPaused",
        HuntResumed = 5 "HuntResumed",
        HuntFinished = 6 "HuntFinished",
        HuntCancelled = 7 "HuntCancelled",
        PlayerRegistered = 8 "PlayerRegistered",
        PlayerWithdrawn = 9 "PlayerWithdrawn",
        PlayerDisqualified = 10 "PlayerDisqualified",
        ClueAttempted = 11 "ClueAttempted",
        TreasureClaimed = 12 "TreasureClaimed",
        HintTaken = 13 "HintTaken",
        Custom = 14 "Custom",
        Announced = 15 "Announced",
        /// The first of the kinds of [`Ruling`].
        AnswersChanged = 16 "AnswersChanged",
        ClueChanged = 17 "ClueChanged",
        ClueCredited = 18 "ClueCredited",
        ClueRevoked = 19 "ClueRevoked",
        PointsAdjusted = 20 "PointsAdjusted",
        AttemptsGranted = 21 "AttemptsGranted",
        PlayerVisibilityChanged = 22 "PlayerVisibilityChanged",
        ScoreboardFrozen = 23 "ScoreboardFrozen",
        ScoreboardThawed = 24 "ScoreboardThawed",
        ClueReleased = 25 "ClueReleased",
        PlayerReinstated = 26 "PlayerReinstated",
        ProgressCorrected = 27 "ProgressCorrected",
        TreasureCorrected = 28 "TreasureCorrected",
        HuntRescheduled = 29 "HuntRescheduled",
        DefinitionReplaced = 30 "DefinitionReplaced",
        DefinitionAmended = 31 "DefinitionAmended",
        PlayerRenamed = 32 "PlayerRenamed",
        HuntReopened = 33 "HuntReopened",
        PlayerErased = 34 "PlayerErased",
        HuntDeleted = 35 "HuntDeleted",
        PlayerReassessed = 36 "PlayerReassessed",
        AmendmentBegun = 37 "AmendmentBegun",
        AmendmentEnded = 38 "AmendmentEnded",
    }
}

impl EventType {
    /// Returns the lowest feature level at which a log may hold the event.
    #[must_use]
    pub fn level(self) -> u32 {
        match self {
            Self::Announced => LEVEL_VERSIONING,
            Self::AmendmentBegun | Self::AmendmentEnded => LEVEL_RECORDED_AMENDMENTS,
            Self::PlayerReassessed => LEVEL_CORRECTION_EFFECTS,
            _ if self > Self::DefinitionReplaced => LEVEL_AMENDMENTS,
            _ if self > Self::ClueReleased => LEVEL_CORRECTIONS,
            _ if self > Self::Announced => LEVEL_RULINGS,
            _ => FIRST_LEVEL,
        }
    }

    pub(crate) fn is_play(self) -> bool {
        matches!(
            self,
            Self::ClueAttempted | Self::TreasureClaimed | Self::HintTaken
        )
    }
}
