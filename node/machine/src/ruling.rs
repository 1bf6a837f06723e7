//! Rulings: the events by which organisers correct a hunt, or steer what its players see.
//!
//! Rulings are rare, so they share one representation, which is decoded only when it is needed.
//!
//! ```text
//! ruling  = clue:str content:bytes
//! content = reason:str of_amendment:flag fields-of-the-kind
//! ```

use crate::codec::definition::{EncodedDefinition, put_definition};
use crate::codec::extension::OF_FILE;
use crate::codec::{DecodeError, Put, Reader};
use crate::level::LEVEL_AMENDED_FILES;
use crate::{EventType, HuntDefinition, Timestamp};

/// A decision of the organisers. [`EventType::level`] gives the feature level of each kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruling {
    /// The clue concerned, or the treasure; empty where the kind needs neither.
    pub clue: String,
    pub reason: String,
    /// Whether a what-if has computed the ruling. Between the beginning and the end of an amendment, a
    /// later what-if leaves it out, and judges the whole history by the amended definition instead.
    pub of_amendment: bool,
    pub kind: RulingKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RulingKind {
    /// Changes the right answers for later attempts. Both lists hold hashes.
    AnswersChanged {
        add: Vec<[u8; 32]>,
        remove: Vec<[u8; 32]>,
    },
    /// Changes the clue for later attempts. `None` keeps a value.
    ClueChanged {
        points: Option<u32>,
        /// The most attempts of a player; 0 means no limit.
        max_attempts: Option<u32>,
    },
    /// Counts the clue as solved by the player. If it is solved already, the solve moves to the
    /// given attempt.
    ClueCredited {
        /// The offset of the attempt that counts, which breaks ties; `None` for the ruling's own.
        attempt_offset: Option<u64>,
        /// 0 for an accepted attempt. A rejected attempt has no offset, so this is its position,
        /// from 1, among the hunt's rejected events just before `attempt_offset`.
        rejected_position: u32,
        /// The log's time of the attempt, milliseconds since 1970; `None` for the ruling's own.
        solved_ms: Option<u64>,
        without_points: bool,
    },
    /// Takes a solve, and its points, from the player.
    ClueRevoked,
    PointsAdjusted {
        delta: i64,
    },
    /// Gives the player more attempts at the clue, and ends a lockout.
    AttemptsGranted {
        extra: u32,
    },
    /// Hides the player from the scoreboard and from all statistics, or ends that.
    PlayerVisibilityChanged {
        hidden: bool,
    },
    /// Keeps the public's view of the hunt as it is now.
    ScoreboardFrozen,
    /// Shows the public the present again.
    ScoreboardThawed,
    /// Unlocks the clue for every player. The clock's event names no clue: it releases all clues
    /// that are due, and its effects name them.
    ClueReleased,
    /// Takes back the player's disqualification or withdrawal.
    PlayerReinstated,
    /// Replaces the record of the player's progress at the clue. The player's points stay.
    ProgressCorrected(Progress),
    /// Gives the player the treasure and its points, or moves the player's claim. `None` takes the
    /// treasure and its points away.
    TreasureCorrected(Option<Claim>),
    HuntRescheduled {
        /// The new end, which has to be in the future.
        ends_at: Timestamp,
    },
    /// Replaces the definition of a hunt that nobody has played yet.
    DefinitionReplaced(Box<HuntDefinition>),
    /// Changes the definition for later play.
    DefinitionAmended {
        definition: Box<HuntDefinition>,
        /// The past log time from which timed clues count; `None` keeps it.
        started_ms: Option<u64>,
    },
    PlayerRenamed {
        display_name: String,
    },
    /// Lets a hunt that its end has finished run until a new one.
    HuntReopened {
        ends_at: Timestamp,
    },
    /// Makes the player's texts unreadable. The player need not be registered.
    PlayerErased,
    /// Makes the hunt's texts unreadable, and removes all of its state but the id.
    HuntDeleted,
    /// Changes nothing. Its effects tell what a change of the definition has done to the player.
    PlayerReassessed {
        /// The clues to report as unlocked or locked. A clue that does not exist is locked.
        clues: Vec<String>,
        /// Whether to report the player's win, or its loss.
        win: bool,
    },
    /// Begins an amendment to this definition. Until its end, nobody plays.
    AmendmentBegun {
        target: Box<HuntDefinition>,
        /// Whether the organiser gave the whole definition.
        is_of_file: bool,
    },
    AmendmentEnded,
}

/// The record of a player's progress at one clue, besides the solve itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progress {
    pub attempts: u32,
    /// The log time at which a lockout ends; 0 if there is none.
    pub locked_until_ms: u64,
    pub hints: Vec<String>,
    /// The points that the solve is worth; ignored unless the clue is solved.
    pub solve_points: u32,
}

/// A successful claim of a treasure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Claim {
    /// The number of winners before this one.
    pub place: u32,
    /// The offset of the claim, which breaks ties.
    pub offset: u64,
    /// As in [`RulingKind::ClueCredited`].
    pub rejected_position: u32,
}

impl RulingKind {
    /// Returns the lowest feature level at which a log may hold the ruling.
    pub(crate) fn level(&self) -> u32 {
        let level = self.event_type().level();
        match self {
            Self::AmendmentBegun {
                target,
                is_of_file: true,
            } => LEVEL_AMENDED_FILES.max(target.level()),
            Self::DefinitionReplaced(definition)
            | Self::DefinitionAmended { definition, .. }
            | Self::AmendmentBegun {
                target: definition, ..
            } => level.max(definition.level()),
            _ => level,
        }
    }

    /// Returns the kind without its content.
    #[must_use]
    pub(crate) fn event_type(&self) -> EventType {
        match self {
            Self::AnswersChanged { .. } => EventType::AnswersChanged,
            Self::ClueChanged { .. } => EventType::ClueChanged,
            Self::ClueCredited { .. } => EventType::ClueCredited,
            Self::ClueRevoked => EventType::ClueRevoked,
            Self::PointsAdjusted { .. } => EventType::PointsAdjusted,
            Self::AttemptsGranted { .. } => EventType::AttemptsGranted,
            Self::PlayerVisibilityChanged { .. } => EventType::PlayerVisibilityChanged,
            Self::ScoreboardFrozen => EventType::ScoreboardFrozen,
            Self::ScoreboardThawed => EventType::ScoreboardThawed,
            Self::ClueReleased => EventType::ClueReleased,
            Self::PlayerReinstated => EventType::PlayerReinstated,
            Self::ProgressCorrected(_) => EventType::ProgressCorrected,
            Self::TreasureCorrected(_) => EventType::TreasureCorrected,
            Self::HuntRescheduled { .. } => EventType::HuntRescheduled,
            Self::DefinitionReplaced(_) => EventType::DefinitionReplaced,
            Self::DefinitionAmended { .. } => EventType::DefinitionAmended,
            Self::PlayerRenamed { .. } => EventType::PlayerRenamed,
            Self::HuntReopened { .. } => EventType::HuntReopened,
            Self::PlayerErased => EventType::PlayerErased,
            Self::HuntDeleted => EventType::HuntDeleted,
            Self::PlayerReassessed { .. } => EventType::PlayerReassessed,
            Self::AmendmentBegun { .. } => EventType::AmendmentBegun,
            Self::AmendmentEnded => EventType::AmendmentEnded,
        }
    }
}

impl Ruling {
    /// Creates a ruling by hand, without a reason.
    #[must_use]
    pub fn new(clue: &str, kind: RulingKind) -> Self {
        Self {
            clue: clue.to_owned(),
            reason: String::new(),
            of_amendment: false,
            kind,
        }
    }

    /// Encodes everything but the clue and the kind's number.
    pub(crate) fn content(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_str(&self.reason);
        out.put_flag(self.of_amendment);
        match &self.kind {
            RulingKind::AnswersChanged { add, remove } => {
                out.put_list(add, |out, hash| out.put_raw(hash));
                out.put_list(remove, |out, hash| out.put_raw(hash));
            }
            RulingKind::ClueChanged {
                points,
                max_attempts,
            } => {
                out.put_option(points.map(u64::from), Put::put_varint);
                out.put_option(max_attempts.map(u64::from), Put::put_varint);
            }
            RulingKind::ClueCredited {
                attempt_offset,
                rejected_position,
                solved_ms,
                without_points,
            } => {
                out.put_option(*attempt_offset, Put::put_varint);
                out.put_varint((*rejected_position).into());
                out.put_option(*solved_ms, Put::put_varint);
                out.put_flag(*without_points);
            }
            RulingKind::PointsAdjusted { delta } => out.put_zigzag(*delta),
            RulingKind::AttemptsGranted { extra } => out.put_varint((*extra).into()),
            RulingKind::PlayerVisibilityChanged { hidden } => out.put_flag(*hidden),
            RulingKind::ProgressCorrected(progress) => {
                out.put_varint(progress.attempts.into());
                out.put_varint(progress.locked_until_ms);
                out.put_list(&progress.hints, |out, hint| out.put_str(hint));
                out.put_varint(progress.solve_points.into());
            }
            RulingKind::TreasureCorrected(claim) => out.put_option(*claim, |out, claim| {
                out.put_varint(claim.place.into());
                out.put_varint(claim.offset);
                out.put_varint(claim.rejected_position.into());
            }),
            RulingKind::HuntRescheduled { ends_at } | RulingKind::HuntReopened { ends_at } => {
                out.put_timestamp(*ends_at);
            }
            RulingKind::DefinitionReplaced(definition) => out.put_bytes(&encoded(definition)),
            RulingKind::AmendmentBegun { target, is_of_file } => {
                let mut marked = target.clone();
                if *is_of_file {
                    marked.extensions.set(OF_FILE, &[1]);
                }
                out.put_bytes(&encoded(&marked));
            }
            RulingKind::DefinitionAmended {
                definition,
                started_ms,
            } => {
                out.put_bytes(&encoded(definition));
                out.put_option(*started_ms, Put::put_varint);
            }
            RulingKind::PlayerRenamed { display_name } => out.put_str(display_name),
            RulingKind::PlayerReassessed { clues, win } => {
                out.put_list(clues, |out, clue| out.put_str(clue));
                out.put_flag(*win);
            }
            RulingKind::ClueRevoked
            | RulingKind::PlayerReinstated
            | RulingKind::PlayerErased
            | RulingKind::HuntDeleted
            | RulingKind::AmendmentEnded
            | RulingKind::ScoreboardFrozen
            | RulingKind::ScoreboardThawed
            | RulingKind::ClueReleased => {}
        }
        out
    }
}

pub(crate) fn encoded(definition: &HuntDefinition) -> Vec<u8> {
    let mut encoded = Vec::new();
    put_definition(&mut encoded, definition);
    encoded
}

/// A ruling, not yet decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncodedRuling<'a> {
    pub(crate) event_type: EventType,
    pub(crate) clue: &'a str,
    pub(crate) content: &'a [u8],
    /// Whether the reason and the name in `content` count as empty.
    pub(crate) is_erased: bool,
}

impl<'a> EncodedRuling<'a> {
    /// Returns a ruling of the clock, which has no content.
    pub(crate) fn of_clock(event_type: EventType) -> Self {
        Self {
            event_type,
            clue: "",
            content: &[0, 0],
            is_erased: false,
        }
    }

    /// Returns the clue concerned; empty where the kind needs none.
    #[must_use]
    pub fn clue(&self) -> &'a str {
        self.clue
    }

    /// Returns whether it has a name or a reason, whose length is the first byte of the content.
    pub(crate) fn has_text(&self) -> bool {
        self.event_type == EventType::PlayerRenamed || !self.content.starts_with(&[0])
    }

    pub fn decode(&self) -> Result<Ruling, DecodeError> {
        let what = "ruling";
        let mut reader = Reader::new(self.content);
        let text = |text: &str| if self.is_erased { "" } else { text }.to_owned();
        let (reason, of_amendment) = (text(reader.str(what)?), reader.flag(what)?);
        let kind = match self.event_type {
            EventType::AnswersChanged => RulingKind::AnswersChanged {
                add: reader.list(what, |reader| reader.array(what))?,
                remove: reader.list(what, |reader| reader.array(what))?,
            },
            EventType::ClueChanged => RulingKind::ClueChanged {
                points: reader.option(what, |reader| reader.varint_u32(what))?,
                max_attempts: reader.option(what, |reader| reader.varint_u32(what))?,
            },
            EventType::ClueCredited => RulingKind::ClueCredited {
                attempt_offset: reader.option(what, |reader| reader.varint(what))?,
                rejected_position: reader.varint_u32(what)?,
                solved_ms: reader.option(what, |reader| reader.varint(what))?,
                without_points: reader.flag(what)?,
            },
            EventType::ClueRevoked => RulingKind::ClueRevoked,
            EventType::PointsAdjusted => RulingKind::PointsAdjusted {
                delta: reader.zigzag(what)?,
            },
            EventType::AttemptsGranted => RulingKind::AttemptsGranted {
                extra: reader.varint_u32(what)?,
            },
            EventType::PlayerVisibilityChanged => RulingKind::PlayerVisibilityChanged {
                hidden: reader.flag(what)?,
            },
            EventType::ScoreboardFrozen => RulingKind::ScoreboardFrozen,
            EventType::ScoreboardThawed => RulingKind::ScoreboardThawed,
            EventType::ClueReleased => RulingKind::ClueReleased,
            EventType::PlayerReinstated => RulingKind::PlayerReinstated,
            EventType::ProgressCorrected => RulingKind::ProgressCorrected(Progress {
                attempts: reader.varint_u32(what)?,
                locked_until_ms: reader.varint(what)?,
                hints: reader.list(what, |reader| reader.string(what))?,
                solve_points: reader.varint_u32(what)?,
            }),
            EventType::TreasureCorrected => {
                RulingKind::TreasureCorrected(reader.option(what, |reader| {
                    Ok(Claim {
                        place: reader.varint_u32(what)?,
                        offset: reader.varint(what)?,
                        rejected_position: reader.varint_u32(what)?,
                    })
                })?)
            }
            EventType::HuntRescheduled => RulingKind::HuntRescheduled {
                ends_at: reader.timestamp()?,
            },
            EventType::DefinitionReplaced => {
                let definition = EncodedDefinition(reader.bytes(what)?).decode()?;
                RulingKind::DefinitionReplaced(Box::new(definition))
            }
            EventType::DefinitionAmended => RulingKind::DefinitionAmended {
                definition: Box::new(EncodedDefinition(reader.bytes(what)?).decode()?),
                started_ms: reader.option(what, |reader| reader.varint(what))?,
            },
            EventType::PlayerRenamed => RulingKind::PlayerRenamed {
                display_name: text(reader.str(what)?),
            },
            EventType::HuntReopened => RulingKind::HuntReopened {
                ends_at: reader.timestamp()?,
            },
            EventType::PlayerErased => RulingKind::PlayerErased,
            EventType::HuntDeleted => RulingKind::HuntDeleted,
            EventType::PlayerReassessed => RulingKind::PlayerReassessed {
                clues: reader.list(what, |reader| reader.string(what))?,
                win: reader.flag(what)?,
            },
            EventType::AmendmentBegun => {
                let mut target = Box::new(EncodedDefinition(reader.bytes(what)?).decode()?);
                let is_of_file = target.extensions.remove(OF_FILE);
                RulingKind::AmendmentBegun { target, is_of_file }
            }
            EventType::AmendmentEnded => RulingKind::AmendmentEnded,
            other => {
                return Err(DecodeError::UnknownTag {
                    what,
                    tag: other.number(),
                });
            }
        };
        reader.finish(what)?;
        Ok(Ruling {
            clue: self.clue.to_owned(),
            reason,
            of_amendment,
            kind,
        })
    }
}
