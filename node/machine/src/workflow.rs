//! The life cycle of a hunt as one table: the effect of each kind of event in each state.
//! The rules work from this table, and the documentation's diagram is drawn from it.

use std::fmt::Write as _;

use crate::codec::{DecodeError, Reader};
use crate::level::LEVEL_LATE_CUSTOM;
use crate::numbered::numbered_enum;
use crate::{EventType, RejectReason};

numbered_enum! {
    /// The state of a hunt. The numbers are those of `huntlog.v1.HuntState` and never change.
    pub enum HuntState {
        /// Created, not yet open to players.
        Draft = 1 "DRAFT",
        /// Players may register.
        Open = 2 "OPEN",
        /// Clues can be attempted; players may still register.
        Running = 3 "RUNNING",
        Paused = 4 "PAUSED",
        Finished = 5 "FINISHED",
        /// Ended for another reason.
        Cancelled = 6 "CANCELLED",
    }
}

impl HuntState {
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let tag = reader.u8("hunt state")?;
        Self::from_number(tag).ok_or(DecodeError::UnknownTag {
            what: "hunt state",
            tag,
        })
    }
}

/// The effect of an event on the state of a hunt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    To(HuntState),
    /// The event is allowed in this state and does not change it. Other rules may still reject
    /// the event.
    Stay,
    /// The state forbids the event.
    Refuse(RejectReason),
}

use HuntState::{Cancelled, Draft, Finished, Open, Paused, Running};
use Step::{Stay, To};

const WRONG: Step = Step::Refuse(RejectReason::IllegalTransition);
const IDLE: Step = Step::Refuse(RejectReason::HuntNotRunning);
const SHUT: Step = Step::Refuse(RejectReason::RegistrationClosed);
const OVER: Step = Step::Refuse(RejectReason::HuntOver);
const EXISTS: Step = Step::Refuse(RejectReason::HuntExists);

/// The steps, with a row for each kind of event and a column for each state, both in the
/// order of their numbers. A hunt that does not exist has no column: `HuntCreated`
/// creates it in DRAFT, everything else is refused as HUNT_UNKNOWN.
///
/// Position reports, chat (`Custom`) and announcements are useful before the start, so
/// they are accepted in any state until the hunt is over. Corrections are accepted after the
/// finish too, which is when most mistakes come to light, and from feature level 8 on so is a
/// disqualification. From level 13 on so is `Custom`, since a handler can be behind at the finish.
/// A tester plays in OPEN as in RUNNING.
#[rustfmt::skip]
const TABLE: [(EventType, [Step; 6]); 38] = [
    //                              DRAFT          OPEN           RUNNING        PAUSED         FINISHED CANCELLED
    (EventType::HuntCreated,        [EXISTS,        EXISTS,        EXISTS,        EXISTS,        EXISTS,  EXISTS]),
    (EventType::HuntOpened,         [To(Open),      WRONG,         WRONG,         WRONG,         OVER,    OVER]),
    (EventType::HuntStarted,        [To(Running),   To(Running),   WRONG,         WRONG,         OVER,    OVER]),
    (EventType::HuntPaused,         [WRONG,         WRONG,         To(Paused),    WRONG,         OVER,    OVER]),
    (EventType::HuntResumed,        [WRONG,         WRONG,         WRONG,         To(Running),   OVER,    OVER]),
    (EventType::HuntFinished,       [WRONG,         WRONG,         To(Finished),  To(Finished),  OVER,    OVER]),
    (EventType::HuntCancelled,      [To(Cancelled), To(Cancelled), To(Cancelled), To(Cancelled), OVER,    OVER]),
    (EventType::PlayerRegistered,   [SHUT,          Stay,          Stay,          Stay,          OVER,    OVER]),
    (EventType::PlayerWithdrawn,    [Stay,          Stay,          Stay,          Stay,          OVER,    OVER]),
    (EventType::PlayerDisqualified, [Stay,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::ClueAttempted,      [IDLE,          IDLE,          Stay,          IDLE,          OVER,    OVER]),
    (EventType::TreasureClaimed,    [IDLE,          IDLE,          Stay,          IDLE,          OVER,    OVER]),
    (EventType::HintTaken,          [IDLE,          IDLE,          Stay,          IDLE,          OVER,    OVER]),
    (EventType::Custom,             [Stay,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::Announced,          [Stay,          Stay,          Stay,          Stay,          OVER,    OVER]),
    (EventType::AnswersChanged,     [Stay,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::ClueChanged,        [Stay,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::ClueCredited,       [IDLE,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::ClueRevoked,        [IDLE,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::PointsAdjusted,     [IDLE,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::AttemptsGranted,    [IDLE,          Stay,          Stay,          Stay,          OVER,    OVER]),
    (EventType::PlayerVisibilityChanged, [Stay,          Stay,          Stay,          Stay,          Stay,    Stay]),
    (EventType::ScoreboardFrozen,   [IDLE,          IDLE,          Stay,          Stay,          OVER,    OVER]),
    (EventType::ScoreboardThawed,   [WRONG,         WRONG,         Stay,          Stay,          Stay,    Stay]),
    (EventType::ClueReleased,       [Stay,          Stay,          Stay,          Stay,          OVER,    OVER]),
    (EventType::PlayerReinstated,   [Stay,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::ProgressCorrected,  [IDLE,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::TreasureCorrected,  [IDLE,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::HuntRescheduled,    [Stay,          Stay,          Stay,          Stay,          OVER,    OVER]),
    (EventType::DefinitionReplaced, [Stay,          Stay,          WRONG,         WRONG,         OVER,    OVER]),
    (EventType::DefinitionAmended,  [Stay,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::PlayerRenamed,      [Stay,          Stay,          Stay,          Stay,          Stay,    Stay]),
    (EventType::HuntReopened,       [WRONG,         WRONG,         WRONG,         WRONG,         To(Running), OVER]),
    (EventType::PlayerErased,       [Stay,          Stay,          Stay,          Stay,          Stay,    Stay]),
    (EventType::HuntDeleted,        [Stay,          WRONG,         WRONG,         WRONG,         Stay,    Stay]),
    (EventType::PlayerReassessed,   [IDLE,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::AmendmentBegun,     [Stay,          Stay,          Stay,          Stay,          Stay,    OVER]),
    (EventType::AmendmentEnded,     [Stay,          Stay,          Stay,          Stay,          Stay,    OVER]),
];

/// The scheduled events. Each row has the field of the hunt's definition that gives the due
/// time, the kind of event, and the states in which the event fires.
const CLOCK: [(Clock, EventType, &[HuntState]); 2] = [
    (Clock::StartsAt, EventType::HuntStarted, &[Draft, Open]),
    (Clock::EndsAt, EventType::HuntFinished, &[Running, Paused]),
];

/// A time in the definition at which the hunt changes by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clock {
    StartsAt,
    EndsAt,
}

impl Clock {
    fn name(self) -> &'static str {
        match self {
            Self::StartsAt => "starts_at",
            Self::EndsAt => "ends_at",
        }
    }
}

#[must_use]
pub(crate) fn step(state: HuntState, kind: EventType) -> Step {
    let (_, row) = TABLE[usize::from(kind.number()) - 1];
    row[usize::from(state.number()) - 1]
}

/// Accepts or rejects a `Custom` event by the state of its hunt, at feature level `level`.
pub(crate) fn check_custom(state: HuntState, level: u32) -> Result<(), RejectReason> {
    match step(state, EventType::Custom) {
        Step::Refuse(reason) => Err(reason),
        _ if state == Finished && level < LEVEL_LATE_CUSTOM => Err(RejectReason::HuntOver),
        _ => Ok(()),
    }
}

/// Returns the scheduled event that a hunt in this state waits for, and the field of the hunt's
/// definition that gives its due time. That field may be unset.
pub(crate) fn awaited(state: HuntState) -> Option<(Clock, EventType)> {
    CLOCK
        .iter()
        .find(|(_, _, states)| states.contains(&state))
        .map(|&(clock, kind, _)| (clock, kind))
}

/// Draws the transitions as a Mermaid state diagram.
#[must_use]
pub fn mermaid() -> String {
    let mut diagram = String::from("stateDiagram-v2\n    [*] --> DRAFT: HuntCreated\n");
    for (kind, row) in TABLE {
        for (from, step) in HuntState::ALL.into_iter().zip(row) {
            let To(to) = step else { continue };
            let clock = CLOCK
                .iter()
                .find(|(_, event, states)| *event == kind && states.contains(&from))
                .map(|(clock, _, _)| format!(", or the clock at {}", clock.name()))
                .unwrap_or_default();
            let (from, to, kind) = (from.name(), to.name(), kind.name());
            writeln!(diagram, "    {from} --> {to}: {kind}{clock}").expect("a String takes all");
        }
    }
    for state in [Finished, Cancelled] {
        writeln!(diagram, "    {} --> [*]", state.name()).expect("a String takes all");
    }
    diagram
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_positions_match_event_and_state_numbers() {
        for (position, (kind, _)) in TABLE.into_iter().enumerate() {
            assert_eq!(usize::from(kind.number()), position + 1);
        }
        for (position, state) in HuntState::ALL.into_iter().enumerate() {
            assert_eq!(usize::from(state.number()), position + 1);
        }
    }

    #[test]
    fn only_a_reopening_leaves_a_terminal_state() {
        for state in [Finished, Cancelled] {
            for kind in EventType::ALL {
                // Only the organisers' decisions and custom events are accepted there.
                let is_ruling =
                    kind >= EventType::AnswersChanged || kind == EventType::PlayerDisqualified;
                let may_stay = is_ruling || (state, kind) == (Finished, EventType::Custom);
                let step = step(state, kind);
                let is_kept = matches!(step, Step::Refuse(_)) || (may_stay && step == Stay);
                assert_eq!(
                    !is_kept,
                    (state, kind) == (Finished, EventType::HuntReopened)
                );
            }
            assert_eq!(awaited(state), None);
        }
    }

    #[test]
    fn the_clock_makes_only_legal_transitions() {
        for (_, kind, states) in CLOCK {
            for &state in states {
                assert!(matches!(step(state, kind), To(_)), "{kind:?} in {state:?}");
            }
        }
    }

    #[test]
    fn the_diagram_has_every_transition() {
        let diagram = mermaid();
        let transitions = TABLE
            .iter()
            .flat_map(|(_, row)| row)
            .filter(|step| matches!(step, To(_)))
            .count();
        assert_eq!(diagram.lines().count(), 1 + 1 + transitions + 2);
        assert!(diagram.contains("OPEN --> RUNNING: HuntStarted, or the clock at starts_at\n"));
    }
}
