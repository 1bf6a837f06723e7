//! Batches and events as clients submit them: owned types, mirrors of `huntlog.v1.Batch`
//! and `huntlog.v1.Event`.

use bytes::Bytes;

use crate::level::{FIRST_LEVEL, LEVEL_CORRECTIONS, LEVEL_RULINGS, LEVELS};
use crate::{HuntDefinition, Ruling, Timestamp};

/// The events of one append, logged as a whole. (session, sequence) identifies the batch
/// for ever.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The producer's session.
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
    pub fn counter(self) -> &'static str {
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
    /// The id of the hunt concerned.
    pub hunt: String,
    /// The player's id; empty where the kind needs no player.
    pub player: String,
    /// The time at which the event happened, by the client's clock.
    pub occurred_at: Option<Timestamp>,
    /// The kind of event, with its content.
    pub kind: EventKind,
}

/// A kind of event, with its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// Creates the hunt, in state DRAFT.
    HuntCreated(Box<HuntDefinition>),
    /// Opens registration.
    HuntOpened,
    /// Starts the hunt.
    HuntStarted,
    /// Suspends a running hunt.
    HuntPaused,
    /// Resumes a paused hunt.
    HuntResumed,
    /// Ends the hunt as planned.
    HuntFinished,
    /// Ends the hunt without results.
    HuntCancelled {
        /// The reason, for people to read.
        reason: String,
    },
    /// Registers the player for the hunt.
    PlayerRegistered {
        /// The display name.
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
        /// The reason, for people to read.
        reason: String,
    },
    /// The player answers a clue.
    ClueAttempted {
        /// The clue's id.
        clue: String,
        /// The answer as typed.
        answer: String,
    },
    /// The player claims a treasure.
    TreasureClaimed {
        /// The treasure's id.
        treasure: String,
    },
    /// The player takes a hint.
    HintTaken {
        /// The clue's id.
        clue: String,
        /// The hint's id.
        hint: String,
    },
    /// Reports an opaque, high-volume event: a position, a chat line.
    Custom {
        /// The application's name for the type.
        type_name: String,
        /// The application's bytes.
        payload: Bytes,
    },
    /// Announces something to all players, such as an erratum.
    Announced {
        /// The id of the clue concerned; empty when the announcement is about the hunt.
        clue: String,
        /// The organisers' text, for people to read.
        text: String,
    },
    /// A decision of the organisers.
    Ruling(Box<Ruling>),
}

impl EventKind {
    /// Returns the lowest feature level at which a log may hold the event.
    #[must_use]
    pub fn level(&self) -> u32 {
        match self {
            Self::HuntCreated(definition) => definition.level(),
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

/// A kind of event without its content, as used by filters, the workflow table and the
/// log's encoding. The numbers are those of `huntlog.v1.EventType` and never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum EventType {
    /// [`EventKind::HuntCreated`]
    HuntCreated = 1,
    /// [`EventKind::HuntOpened`]
    HuntOpened = 2,
    /// [`EventKind::HuntStarted`]
    HuntStarted = 3,
    /// [`EventKind::HuntPaused`]
    HuntPaused = 4,
    /// [`EventKind::HuntResumed`]
    HuntResumed = 5,
    /// [`EventKind::HuntFinished`]
    HuntFinished = 6,
    /// [`EventKind::HuntCancelled`]
    HuntCancelled = 7,
    /// [`EventKind::PlayerRegistered`]
    PlayerRegistered = 8,
    /// [`EventKind::PlayerWithdrawn`]
    PlayerWithdrawn = 9,
    /// [`EventKind::PlayerDisqualified`]
    PlayerDisqualified = 10,
    /// [`EventKind::ClueAttempted`]
    ClueAttempted = 11,
    /// [`EventKind::TreasureClaimed`]
    TreasureClaimed = 12,
    /// [`EventKind::HintTaken`]
    HintTaken = 13,
    /// [`EventKind::Custom`]
    Custom = 14,
    /// [`EventKind::Announced`]
    Announced = 15,
    /// [`RulingKind::AnswersChanged`](crate::RulingKind::AnswersChanged)
    AnswersChanged = 16,
    /// [`RulingKind::ClueChanged`](crate::RulingKind::ClueChanged)
    ClueChanged = 17,
    /// [`RulingKind::ClueCredited`](crate::RulingKind::ClueCredited)
    ClueCredited = 18,
    /// [`RulingKind::ClueRevoked`](crate::RulingKind::ClueRevoked)
    ClueRevoked = 19,
    /// [`RulingKind::PointsAdjusted`](crate::RulingKind::PointsAdjusted)
    PointsAdjusted = 20,
    /// [`RulingKind::AttemptsGranted`](crate::RulingKind::AttemptsGranted)
    AttemptsGranted = 21,
    /// [`RulingKind::PlayerVisibilityChanged`](crate::RulingKind::PlayerVisibilityChanged)
    PlayerVisibilityChanged = 22,
    /// [`RulingKind::ScoreboardFrozen`](crate::RulingKind::ScoreboardFrozen)
    ScoreboardFrozen = 23,
    /// [`RulingKind::ScoreboardThawed`](crate::RulingKind::ScoreboardThawed)
    ScoreboardThawed = 24,
    /// [`RulingKind::ClueReleased`](crate::RulingKind::ClueReleased)
    ClueReleased = 25,
    /// [`RulingKind::PlayerReinstated`](crate::RulingKind::PlayerReinstated)
    PlayerReinstated = 26,
    /// [`RulingKind::ProgressCorrected`](crate::RulingKind::ProgressCorrected)
    ProgressCorrected = 27,
    /// [`RulingKind::TreasureCorrected`](crate::RulingKind::TreasureCorrected)
    TreasureCorrected = 28,
    /// [`RulingKind::HuntRescheduled`](crate::RulingKind::HuntRescheduled)
    HuntRescheduled = 29,
    /// [`RulingKind::DefinitionReplaced`](crate::RulingKind::DefinitionReplaced)
    DefinitionReplaced = 30,
}

impl EventType {
    /// Every kind, in the order of their numbers.
    pub const ALL: [Self; 30] = [
        Self::HuntCreated,
        Self::HuntOpened,
        Self::HuntStarted,
        Self::HuntPaused,
        Self::HuntResumed,
        Self::HuntFinished,
        Self::HuntCancelled,
        Self::PlayerRegistered,
        Self::PlayerWithdrawn,
        Self::PlayerDisqualified,
        Self::ClueAttempted,
        Self::TreasureClaimed,
        Self::HintTaken,
        Self::Custom,
        Self::Announced,
        Self::AnswersChanged,
        Self::ClueChanged,
        Self::ClueCredited,
        Self::ClueRevoked,
        Self::PointsAdjusted,
        Self::AttemptsGranted,
        Self::PlayerVisibilityChanged,
        Self::ScoreboardFrozen,
        Self::ScoreboardThawed,
        Self::ClueReleased,
        Self::PlayerReinstated,
        Self::ProgressCorrected,
        Self::TreasureCorrected,
        Self::HuntRescheduled,
        Self::DefinitionReplaced,
    ];

    /// Returns the lowest feature level at which a log may hold the event.
    #[must_use]
    pub fn level(self) -> u32 {
        match self {
            Self::Announced => LEVELS,
            _ if self > Self::ClueReleased => LEVEL_CORRECTIONS,
            _ if self > Self::Announced => LEVEL_RULINGS,
            _ => FIRST_LEVEL,
        }
    }

    /// Returns the kind's number, 1 to 30.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Returns the kind with this number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// Returns the kind's name in the wire contract.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::HuntCreated => "HuntCreated",
            Self::HuntOpened => "HuntOpened",
            Self::HuntStarted => "HuntStarted",
            Self::HuntPaused => "HuntPaused",
            Self::HuntResumed => "HuntResumed",
            Self::HuntFinished => "HuntFinished",
            Self::HuntCancelled => "HuntCancelled",
            Self::PlayerRegistered => "PlayerRegistered",
            Self::PlayerWithdrawn => "PlayerWithdrawn",
            Self::PlayerDisqualified => "PlayerDisqualified",
            Self::ClueAttempted => "ClueAttempted",
            Self::TreasureClaimed => "TreasureClaimed",
            Self::HintTaken => "HintTaken",
            Self::Custom => "Custom",
            Self::Announced => "Announced",
            Self::AnswersChanged => "AnswersChanged",
            Self::ClueChanged => "ClueChanged",
            Self::ClueCredited => "ClueCredited",
            Self::ClueRevoked => "ClueRevoked",
            Self::PointsAdjusted => "PointsAdjusted",
            Self::AttemptsGranted => "AttemptsGranted",
            Self::PlayerVisibilityChanged => "PlayerVisibilityChanged",
            Self::ScoreboardFrozen => "ScoreboardFrozen",
            Self::ScoreboardThawed => "ScoreboardThawed",
            Self::ClueReleased => "ClueReleased",
            Self::PlayerReinstated => "PlayerReinstated",
            Self::ProgressCorrected => "ProgressCorrected",
            Self::TreasureCorrected => "TreasureCorrected",
            Self::HuntRescheduled => "HuntRescheduled",
            Self::DefinitionReplaced => "DefinitionReplaced",
        }
    }
}
