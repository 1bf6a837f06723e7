//! The reasons for which the rules of a hunt refuse an event.

use crate::codec::{DecodeError, Put, Reader};
use crate::numbered::numbered_enum;

numbered_enum! {
    /// A reason for which the rules of a hunt refuse an event. The numbers are those
    /// of `huntlog.v1.RejectReason` and never change.
    pub enum RejectReason {
        /// There is no such hunt.
        HuntUnknown = 1 "HUNT_UNKNOWN",
        /// The hunt exists already.
        HuntExists = 2 "HUNT_EXISTS",
        /// The definition has [faults](crate::HuntDefinition::faults).
        DefinitionInvalid = 3 "DEFINITION_INVALID",
        /// The hunt's current state does not allow this transition.
        IllegalTransition = 4 "ILLEGAL_TRANSITION",
        /// The hunt has not started, or is paused.
        HuntNotRunning = 5 "HUNT_NOT_RUNNING",
        /// Registration has not been opened.
        RegistrationClosed = 6 "REGISTRATION_CLOSED",
        /// The hunt has its maximum number of players.
        HuntFull = 7 "HUNT_FULL",
        /// The player has not registered.
        PlayerUnknown = 8 "PLAYER_UNKNOWN",
        /// The player is registered already.
        PlayerExists = 9 "PLAYER_EXISTS",
        /// The player has withdrawn.
        PlayerWithdrawn = 10 "PLAYER_WITHDRAWN",
        /// The player was disqualified.
        PlayerDisqualified = 11 "PLAYER_DISQUALIFIED",
        /// The hunt has no such clue.
        ClueUnknown = 12 "CLUE_UNKNOWN",
        /// The player has not solved what the clue requires.
        ClueLocked = 13 "CLUE_LOCKED",
        /// The player has solved the clue already.
        ClueSolved = 14 "CLUE_SOLVED",
        /// The player has used up the clue's attempts.
        AttemptsExhausted = 15 "ATTEMPTS_EXHAUSTED",
        /// The hunt has no such treasure.
        TreasureUnknown = 16 "TREASURE_UNKNOWN",
        /// The player has not solved what the treasure requires.
        TreasureLocked = 17 "TREASURE_LOCKED",
        /// The treasure has its maximum number of winners.
        TreasureExhausted = 18 "TREASURE_EXHAUSTED",
        /// The player has won the treasure already.
        TreasureAlreadyWon = 19 "TREASURE_ALREADY_WON",
        /// The clue has no such hint.
        HintUnknown = 20 "HINT_UNKNOWN",
        /// The player has taken the hint already.
        HintAlreadyTaken = 21 "HINT_ALREADY_TAKEN",
        /// The hunt is finished or cancelled.
        HuntOver = 22 "HUNT_OVER",
        /// The partition has its maximum number of hunts.
        HuntsFull = 23 "HUNTS_FULL",
        /// The player has to wait after wrong attempts at the clue.
        LockedOut = 24 "LOCKED_OUT",
        /// The player has not solved the clue.
        ClueNotSolved = 25 "CLUE_NOT_SOLVED",
        /// The player is erased.
        PlayerErased = 26 "PLAYER_ERASED",
        /// The hunt is deleted.
        HuntDeleted = 27 "HUNT_DELETED",
        /// An amendment of the hunt has begun, and has not ended yet.
        AmendmentUnfinished = 28 "AMENDMENT_UNFINISHED",
        /// The batch is atomic, and the rules reject another of its events.
        BatchRejected = 29 "BATCH_REJECTED",
    }
}

/// The refusal of an event by the rules of its hunt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) reason: RejectReason,
    /// The log time at which a lockout ends; 0 for other reasons.
    pub(crate) until_ms: u64,
}

impl Rejection {
    pub(crate) fn locked_out(until_ms: u64) -> Self {
        let reason = RejectReason::LockedOut;
        Self { reason, until_ms }
    }
}

impl From<RejectReason> for Rejection {
    fn from(reason: RejectReason) -> Self {
        Self {
            reason,
            until_ms: 0,
        }
    }
}

/// The first event that the rules reject in a batch that is applied whole or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RejectedEvent {
    /// The event's position in the batch, from 0.
    pub position: u32,
    pub reason: RejectReason,
    /// The end of a lockout, or 0. Holding a `Rejection` would make every stored result 8 bytes larger.
    pub(crate) until_ms: u64,
}

impl RejectedEvent {
    pub(crate) fn new(position: u32, Rejection { reason, until_ms }: Rejection) -> Self {
        Self {
            position,
            reason,
            until_ms,
        }
    }

    pub(crate) fn rejection(self) -> Rejection {
        let Self {
            reason, until_ms, ..
        } = self;
        Rejection { reason, until_ms }
    }

    /// Returns the log time at which the lockout ends, if the reason is one.
    #[must_use]
    pub fn locked_until_ms(self) -> Option<u64> {
        (self.reason == RejectReason::LockedOut).then_some(self.until_ms)
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.put_varint(self.position.into());
        out.put_u8(self.reason.number());
        out.put_varint(self.until_ms);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "rejected event";
        let position = reader.varint_u32(what)?;
        let tag = reader.u8(what)?;
        let reason = RejectReason::from_number(tag).ok_or(DecodeError::UnknownTag { what, tag })?;
        let until_ms = reader.varint(what)?;
        Ok(Self {
            position,
            reason,
            until_ms,
        })
    }
}
