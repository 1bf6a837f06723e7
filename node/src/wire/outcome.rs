//! The outcomes of batches and their events.

use huntlog_machine::limits::{UNLOCKED_BYTES_PER_EVENT_MIN, UNLOCKED_FRAMING_BYTES};
use huntlog_machine::{BatchOutcome, Effect, Effects, EventOutcome};
use huntlog_proto::v1;
use huntlog_raft::PartitionId;

use super::time::{deadline_of_ms, timestamp_of_ms};
use crate::limits::UNLOCKED_BYTES_PER_RESPONSE;

/// Builds the answer to a batch that is in the log, appended by this request or by an earlier
/// one. `outcome` is `None` if the batch is so old that its outcomes are no longer kept.
///
/// The answer must fit the default message limit of gRPC clients, or a client would see a
/// failure although its batch is applied. At feature levels 1 and 2 the machine lists every
/// unlocked clue by name, so this function replaces lists that do not fit with a count.
pub fn append_response(
    partition: PartitionId,
    session: String,
    sequence: u64,
    duplicate: bool,
    outcome: Option<&BatchOutcome>,
) -> v1::AppendResponse {
    let mut unlocked_left = UNLOCKED_BYTES_PER_RESPONSE;
    let outcomes: Vec<_> = outcome
        .into_iter()
        .flat_map(BatchOutcome::iter)
        .map(|outcome| outcome_to_proto(outcome, &mut unlocked_left))
        .collect();
    v1::AppendResponse {
        partition: partition.0,
        session,
        sequence,
        duplicate,
        outcomes_dropped: outcomes.is_empty(),
        outcomes,
        log_index: outcome.map_or(0, |outcome| outcome.log_index),
        committed_at: outcome.map(|outcome| timestamp_of_ms(outcome.time_ms)),
        rejection: None,
    }
}

fn outcome_to_proto(outcome: EventOutcome<'_>, unlocked_left: &mut usize) -> v1::EventOutcome {
    use v1::event_outcome::Outcome;
    let outcome = match outcome {
        EventOutcome::Accepted {
            offset,
            revision,
            effects,
        } => Outcome::Accepted(v1::Accepted {
            offset,
            revision,
            effects: effects_to_proto(effects, unlocked_left),
        }),
        EventOutcome::Rejected(reason) => Outcome::Rejected(v1::Rejected {
            reason: reason.number().into(),
            until: None,
        }),
        EventOutcome::LockedOut { until_ms } => Outcome::Rejected(v1::Rejected {
            reason: v1::RejectReason::LockedOut.into(),
            until: Some(deadline_of_ms(until_ms)),
        }),
    };
    v1::EventOutcome {
        outcome: Some(outcome),
    }
}

/// Converts the effects of an event. A long list of unlocked clues is charged to the byte
/// budget `unlocked_left`. If the list does not fit, it is replaced with a count.
fn effects_to_proto(effects: Effects<'_>, unlocked_left: &mut usize) -> Vec<v1::Effect> {
    let names = effects.filter_map(|effect| match effect {
        Effect::ClueUnlocked { clue } => Some(clue),
        _ => None,
    });
    let (count, bytes) = names.fold((0, 0), |(count, bytes), clue| {
        (count + 1, bytes + clue.len() + UNLOCKED_FRAMING_BYTES)
    });
    if bytes > UNLOCKED_BYTES_PER_EVENT_MIN {
        let Some(left) = unlocked_left.checked_sub(bytes) else {
            // Unlocked clues are an event's last effects, so the count that replaces them goes
            // last too.
            let others = effects.filter(|effect| !matches!(effect, Effect::ClueUnlocked { .. }));
            let further = further_unlocked(count);
            return others.map(effect_to_proto).chain([further]).collect();
        };
        *unlocked_left = left;
    }
    effects.map(effect_to_proto).collect()
}

pub(crate) fn effect_to_proto(effect: Effect<'_>) -> v1::Effect {
    use v1::effect::Effect as Wire;
    let effect = match effect {
        Effect::AnswerWrong { clue } => Wire::AnswerWrong(v1::AnswerWrong {
            clue: clue.to_owned(),
        }),
        Effect::ClueSolved { clue, rank, points } => Wire::ClueSolved(v1::ClueSolved {
            clue: clue.to_owned(),
            rank,
            points,
        }),
        Effect::ClueUnlocked { clue } => Wire::ClueUnlocked(v1::ClueUnlocked {
            clue: clue.to_owned(),
        }),
        Effect::FurtherUnlocked { count, .. } => return further_unlocked(count),
        Effect::TreasureWon {
            treasure,
            rank,
            points,
        } => Wire::TreasureWon(v1::TreasureWon {
            treasure: treasure.to_owned(),
            rank,
            points,
        }),
        Effect::HuntWon { rank } => Wire::HuntWon(v1::HuntWon { rank }),
        Effect::HuntStateChanged { from, to } => Wire::HuntStateChanged(v1::HuntStateChanged {
            from_state: from.number().into(),
            to_state: to.number().into(),
        }),
        Effect::HintRevealed { clue, hint, cost } => Wire::HintRevealed(v1::HintRevealed {
            clue: clue.to_owned(),
            hint: hint.to_owned(),
            cost,
        }),
        Effect::DeductionCut { requested, applied } => {
            Wire::DeductionCut(v1::DeductionCut { requested, applied })
        }
        Effect::ClueLocked { clue } => Wire::ClueLocked(v1::ClueLocked {
            clue: clue.to_owned(),
        }),
        Effect::FurtherLocked { count } => {
            Wire::FurtherCluesLocked(v1::FurtherCluesLocked { count })
        }
        Effect::SolveRevoked { clue } => Wire::SolveRevoked(v1::SolveRevoked {
            clue: clue.to_owned(),
        }),
        Effect::WinRevoked => Wire::WinRevoked(v1::WinRevoked {}),
        Effect::TreasureRevoked { treasure } => Wire::TreasureRevoked(v1::TreasureRevoked {
            treasure: treasure.to_owned(),
        }),
    };
    v1::Effect {
        effect: Some(effect),
    }
}

fn further_unlocked(count: u32) -> v1::Effect {
    let further = v1::FurtherCluesUnlocked { count };
    v1::Effect {
        effect: Some(v1::effect::Effect::FurtherCluesUnlocked(further)),
    }
}

#[cfg(test)]
mod tests {
    use huntlog_machine::{EventType, HuntState, PlayerStatus, RejectReason};

    use super::*;

    /// Returns the value names of the protobuf enum `E` without `prefix`, starting at number 1.
    fn names<E>(prefix: &str, name: impl Fn(&E) -> &'static str) -> Vec<String>
    where
        E: TryFrom<i32>,
    {
        (1..)
            .map_while(|number| E::try_from(number).ok())
            .map(|value| {
                let name = name(&value);
                name.strip_prefix(prefix)
                    .unwrap_or_else(|| panic!("{name} begins with {prefix}"))
                    .to_owned()
            })
            .collect()
    }

    /// Checks that the numbers count up from 1, as those of the contract do.
    fn assert_in_order(numbers: impl Iterator<Item = u8>) {
        for (position, number) in numbers.enumerate() {
            assert_eq!(usize::from(number), position + 1);
        }
    }

    #[test]
    fn reject_reasons_have_the_contracts_numbers() {
        let wire = names("REJECT_REASON_", v1::RejectReason::as_str_name);
        let ours: Vec<_> = RejectReason::ALL.iter().map(|r| r.name()).collect();
        assert_eq!(wire, ours);
        assert_in_order(RejectReason::ALL.into_iter().map(RejectReason::number));
    }

    #[test]
    fn hunt_states_have_the_contracts_numbers() {
        let wire = names("HUNT_STATE_", v1::HuntState::as_str_name);
        let ours: Vec<_> = HuntState::ALL.iter().map(|s| s.name()).collect();
        assert_eq!(wire, ours);
        assert_in_order(HuntState::ALL.into_iter().map(HuntState::number));
    }

    #[test]
    fn event_types_have_the_contracts_numbers() {
        let wire = names("EVENT_TYPE_", v1::EventType::as_str_name);
        let ours: Vec<_> = EventType::ALL.iter().map(|t| t.name()).collect();
        let upper_snake = |camel: &str| {
            let mut name = String::new();
            for (position, character) in camel.chars().enumerate() {
                if position > 0 && character.is_ascii_uppercase() {
                    name.push('_');
                }
                name.push(character.to_ascii_uppercase());
            }
            name
        };
        assert_eq!(wire, ours.into_iter().map(upper_snake).collect::<Vec<_>>());
        assert_in_order(EventType::ALL.into_iter().map(EventType::number));
    }

    #[test]
    fn player_statuses_have_the_contracts_numbers() {
        let wire = names("PLAYER_STATUS_", v1::PlayerStatus::as_str_name);
        assert_eq!(wire, ["ACTIVE", "WITHDRAWN", "DISQUALIFIED"]);
        assert_eq!(PlayerStatus::Active as i32, v1::PlayerStatus::Active as i32);
        assert_eq!(
            PlayerStatus::Withdrawn as i32,
            v1::PlayerStatus::Withdrawn as i32
        );
        assert_eq!(
            PlayerStatus::Disqualified as i32,
            v1::PlayerStatus::Disqualified as i32
        );
    }
}
