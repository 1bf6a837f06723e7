//! The effects of accepted events, and their encoding.
//!
//! Most effects concern the clue, treasure or hint that their event names, so the
//! encoding leaves those names out and decoding borrows them from the event.

use crate::codec::event::KindRef;
use crate::codec::{DecodeError, Put, Reader};
use crate::level::LEVEL_RECORDED_AMENDMENTS;
use crate::numbered::numbered_enum;
use crate::{EncodedRuling, HuntState, LEVEL_CORRECTION_EFFECTS, LEVEL_GROUPS};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect<'a> {
    /// The answer is not among the right ones.
    AnswerWrong {
        clue: &'a str,
    },
    /// The answer is right.
    ClueSolved {
        clue: &'a str,
        /// The number of the solve, from 1; 0 for a player who holds no places.
        rank: u32,
        points: u32,
    },
    /// The player may attempt a further clue.
    ClueUnlocked {
        clue: &'a str,
    },
    /// More clues were unlocked than this entry can list by name. They appear among the
    /// player's open clues.
    FurtherUnlocked {
        count: u32,
        /// A hash over the set of clues, so that records and digests cover them all.
        hash: u64,
    },
    TreasureWon {
        treasure: &'a str,
        /// The number of the win, from 1; 0 for a player who holds no places.
        rank: u32,
        points: u32,
    },
    /// The player has solved every clue.
    HuntWon {
        /// The number of the finish, from 1; 0 for a player who holds no places.
        rank: u32,
    },
    HuntStateChanged {
        from: HuntState,
        to: HuntState,
    },
    HintRevealed {
        clue: &'a str,
        hint: &'a str,
        /// Points taken from the player: the hint's cost, or all points if the player had
        /// fewer.
        cost: u32,
    },
    /// The player had fewer points than the event was to take, and the hunt allows no negative points.
    DeductionCut {
        requested: u64,
        applied: u64,
    },
    /// A correction has locked or removed a clue that was open to the player.
    ClueLocked {
        clue: &'a str,
    },
    /// More clues were locked than this entry can list by name.
    FurtherLocked {
        count: u32,
    },
    /// A correction has taken the solve back.
    SolveRevoked {
        clue: &'a str,
    },
    /// The player had solved every clue, and after a correction no longer has.
    WinRevoked,
    /// A correction has taken the treasure away.
    TreasureRevoked {
        treasure: &'a str,
    },
}

numbered_enum! {
    /// A kind of effect without its content, as used by filters. The numbers are those of
    /// `huntlog.v1.EffectType` and never change.
    pub enum EffectType {
        AnswerWrong = ANSWER_WRONG,
        ClueSolved = CLUE_SOLVED,
        ClueUnlocked = CLUE_UNLOCKED,
        TreasureWon = TREASURE_WON,
        HuntWon = HUNT_WON,
        HuntStateChanged = HUNT_STATE_CHANGED,
        HintRevealed = HINT_REVEALED,
        DeductionCut = DEDUCTION_CUT,
        ClueLocked = CLUE_LOCKED,
        SolveRevoked = SOLVE_REVOKED,
        WinRevoked = WIN_REVOKED,
        TreasureRevoked = TREASURE_REVOKED,
    }
}

impl EffectType {
    /// Returns the lowest feature level at which a group's filter may name the effect.
    pub(crate) fn level(self) -> u32 {
        match self {
            Self::ClueLocked | Self::SolveRevoked | Self::WinRevoked => LEVEL_CORRECTION_EFFECTS,
            Self::TreasureRevoked => LEVEL_RECORDED_AMENDMENTS,
            _ => LEVEL_GROUPS,
        }
    }
}

impl Effect<'_> {
    /// Returns the kind without its content. Unlocked clues are one kind, named or not.
    #[must_use]
    pub(crate) fn effect_type(&self) -> EffectType {
        match self {
            Self::AnswerWrong { .. } => EffectType::AnswerWrong,
            Self::ClueSolved { .. } => EffectType::ClueSolved,
            Self::ClueUnlocked { .. } | Self::FurtherUnlocked { .. } => EffectType::ClueUnlocked,
            Self::TreasureWon { .. } => EffectType::TreasureWon,
            Self::HuntWon { .. } => EffectType::HuntWon,
            Self::HuntStateChanged { .. } => EffectType::HuntStateChanged,
            Self::HintRevealed { .. } => EffectType::HintRevealed,
            Self::DeductionCut { .. } => EffectType::DeductionCut,
            Self::ClueLocked { .. } | Self::FurtherLocked { .. } => EffectType::ClueLocked,
            Self::SolveRevoked { .. } => EffectType::SolveRevoked,
            Self::WinRevoked => EffectType::WinRevoked,
            Self::TreasureRevoked { .. } => EffectType::TreasureRevoked,
        }
    }
}

/// The names in an event, which its effects need not repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct EventNames<'a> {
    clue: &'a str,
    treasure: &'a str,
    hint: &'a str,
}

impl<'a> EventNames<'a> {
    pub(crate) fn of(kind: &KindRef<'a>) -> Self {
        match *kind {
            KindRef::ClueAttempted { clue, .. } => Self {
                clue,
                ..Self::default()
            },
            KindRef::Ruling(EncodedRuling { clue, .. }) => Self {
                clue,
                treasure: clue,
                ..Self::default()
            },
            KindRef::TreasureClaimed { treasure } => Self {
                treasure,
                ..Self::default()
            },
            KindRef::HintTaken { clue, hint } => Self {
                clue,
                hint,
                ..Self::default()
            },
            _ => Self::default(),
        }
    }
}

const ANSWER_WRONG: u8 = 1;
const CLUE_SOLVED: u8 = 2;
const CLUE_UNLOCKED: u8 = 3;
const TREASURE_WON: u8 = 4;
const HUNT_WON: u8 = 5;
const HUNT_STATE_CHANGED: u8 = 6;
const HINT_REVEALED: u8 = 7;
const FURTHER_UNLOCKED: u8 = 8;
const DEDUCTION_CUT: u8 = 9;
const CLUE_LOCKED: u8 = 10;
const FURTHER_LOCKED: u8 = 11;
const SOLVE_REVOKED: u8 = 12;
const WIN_REVOKED: u8 = 13;
const TREASURE_REVOKED: u8 = 14;

/// Appends an effect, without the names that [`EventNames`] holds.
pub(crate) fn put_effect(out: &mut Vec<u8>, effect: &Effect<'_>) {
    match *effect {
        Effect::AnswerWrong { .. } => out.put_u8(ANSWER_WRONG),
        Effect::ClueSolved { rank, points, .. } => {
            out.put_u8(CLUE_SOLVED);
            out.put_varint(rank.into());
            out.put_varint(points.into());
        }
        Effect::ClueUnlocked { clue } => {
            out.put_u8(CLUE_UNLOCKED);
            out.put_str(clue);
        }
        Effect::FurtherUnlocked { count, hash } => {
            out.put_u8(FURTHER_UNLOCKED);
            out.put_varint(count.into());
            out.put_raw(&hash.to_le_bytes());
        }
        Effect::TreasureWon { rank, points, .. } => {
            out.put_u8(TREASURE_WON);
            out.put_varint(rank.into());
            out.put_varint(points.into());
        }
        Effect::HuntWon { rank } => {
            out.put_u8(HUNT_WON);
            out.put_varint(rank.into());
        }
        Effect::HuntStateChanged { from, to } => {
            out.put_u8(HUNT_STATE_CHANGED);
            out.put_u8(from.number());
            out.put_u8(to.number());
        }
        Effect::HintRevealed { cost, .. } => {
            out.put_u8(HINT_REVEALED);
            out.put_varint(cost.into());
        }
        Effect::DeductionCut { requested, applied } => {
            out.put_u8(DEDUCTION_CUT);
            out.put_varint(requested);
            out.put_varint(applied);
        }
        Effect::ClueLocked { clue } => {
            out.put_u8(CLUE_LOCKED);
            out.put_str(clue);
        }
        Effect::FurtherLocked { count } => {
            out.put_u8(FURTHER_LOCKED);
            out.put_varint(count.into());
        }
        Effect::SolveRevoked { .. } => out.put_u8(SOLVE_REVOKED),
        Effect::WinRevoked => out.put_u8(WIN_REVOKED),
        Effect::TreasureRevoked { .. } => out.put_u8(TREASURE_REVOKED),
    }
}

fn read_effect<'a>(
    reader: &mut Reader<'a>,
    own: EventNames<'a>,
) -> Result<Effect<'a>, DecodeError> {
    Ok(match reader.u8("effect")? {
        ANSWER_WRONG => Effect::AnswerWrong { clue: own.clue },
        CLUE_SOLVED => Effect::ClueSolved {
            clue: own.clue,
            rank: reader.varint_u32("rank")?,
            points: reader.varint_u32("points")?,
        },
        CLUE_UNLOCKED => Effect::ClueUnlocked {
            clue: reader.str("clue")?,
        },
        FURTHER_UNLOCKED => Effect::FurtherUnlocked {
            count: reader.varint_u32("clues")?,
            hash: u64::from_le_bytes(reader.array("clues")?),
        },
        TREASURE_WON => Effect::TreasureWon {
            treasure: own.treasure,
            rank: reader.varint_u32("rank")?,
            points: reader.varint_u32("points")?,
        },
        HUNT_WON => Effect::HuntWon {
            rank: reader.varint_u32("rank")?,
        },
        HUNT_STATE_CHANGED => Effect::HuntStateChanged {
            from: HuntState::read(reader)?,
            to: HuntState::read(reader)?,
        },
        HINT_REVEALED => Effect::HintRevealed {
            clue: own.clue,
            hint: own.hint,
            cost: reader.varint_u32("cost")?,
        },
        DEDUCTION_CUT => Effect::DeductionCut {
            requested: reader.varint("points")?,
            applied: reader.varint("points")?,
        },
        CLUE_LOCKED => Effect::ClueLocked {
            clue: reader.str("clue")?,
        },
        FURTHER_LOCKED => Effect::FurtherLocked {
            count: reader.varint_u32("clues")?,
        },
        SOLVE_REVOKED => Effect::SolveRevoked { clue: own.clue },
        WIN_REVOKED => Effect::WinRevoked,
        TREASURE_REVOKED => Effect::TreasureRevoked {
            treasure: own.treasure,
        },
        tag => {
            return Err(DecodeError::UnknownTag {
                what: "effect",
                tag,
            });
        }
    })
}

/// The effects of one event, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Effects<'a> {
    encoded: &'a [u8],
    own: EventNames<'a>,
}

impl<'a> Effects<'a> {
    /// Checks the encoding, so that iterating cannot fail.
    pub(crate) fn decode(encoded: &'a [u8], own: EventNames<'a>) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(encoded);
        while !reader.is_empty() {
            read_effect(&mut reader, own)?;
        }
        Ok(Self { encoded, own })
    }

    /// Wraps effects that the machine has just encoded, without a check. The names that
    /// would come from the event are empty.
    pub(crate) fn just_put(encoded: &'a [u8]) -> Self {
        let own = EventNames::default();
        Self { encoded, own }
    }

    /// Returns the encoded length of the effects that are left.
    pub(crate) fn encoded_len(&self) -> usize {
        self.encoded.len()
    }
}

impl<'a> Iterator for Effects<'a> {
    type Item = Effect<'a>;

    fn next(&mut self) -> Option<Effect<'a>> {
        if self.encoded.is_empty() {
            return None;
        }
        let mut reader = Reader::new(self.encoded);
        let effect = read_effect(&mut reader, self.own).expect("checked when decoded");
        self.encoded = reader.rest();
        Some(effect)
    }
}
