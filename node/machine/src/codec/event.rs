//! The encoding of events in the body of a batch.

use bytes::Bytes;

use super::definition::{EncodedDefinition, put_definition};
use super::hunts::HuntTable;
use super::metadata::MetadataRef;
use super::{DecodeError, Put, Reader};
use crate::{EncodedRuling, Event, EventKind, EventType, LEVEL_RULINGS, Timestamp, normalise};

const KIND_MASK: u8 = 0x0f;
/// The escape value for kinds whose number does not fit into [`KIND_MASK`]. The real number
/// follows the head byte.
const KIND_FOLLOWS: u8 = 15;
const HAS_PLAYER: u8 = 0x10;
const HAS_OCCURRED_AT: u8 = 0x20;
/// The flag for an answer that differs from its normal form. The normal form then follows
/// the answer.
const HAS_NORMALISED: u8 = 0x40;
/// The same bit for a registration: `hidden` and `early_by_ms` follow the display name.
const HAS_STANDING: u8 = 0x40;
const IS_ERASED: u8 = 0x80;

/// Appends an event of the hunt with the index `hunt`, without its metadata.
pub(crate) fn put_event(out: &mut Vec<u8>, hunt: usize, event: &Event, is_erased: bool) {
    // The head: kind and flags.
    let normalised = match &event.kind {
        EventKind::ClueAttempted { answer, .. } => Some(normalise(answer)).filter(|n| n != answer),
        _ => None,
    };
    let kind = event.kind.event_type().number();
    let mut head = kind.min(KIND_FOLLOWS);
    if !event.player.is_empty() {
        head |= HAS_PLAYER;
    }
    if event.occurred_at.is_some() {
        head |= HAS_OCCURRED_AT;
    }
    if is_erased {
        head |= IS_ERASED;
    }
    if normalised.is_some() {
        head |= HAS_NORMALISED;
    }
    if matches!(event.kind, EventKind::PlayerRegistered { .. })
        && event.kind.level() == LEVEL_RULINGS
    {
        head |= HAS_STANDING;
    }
    out.put_u8(head);
    if kind >= KIND_FOLLOWS {
        out.put_varint(kind.into());
    }

    // The fields common to all kinds.
    out.put_len(hunt);
    if !event.player.is_empty() {
        out.put_str(&event.player);
    }
    if let Some(time) = event.occurred_at {
        out.put_timestamp(time);
    }

    // The content of this kind.
    match &event.kind {
        EventKind::HuntCreated(definition) => {
            let mut encoded = Vec::new();
            put_definition(&mut encoded, definition);
            out.put_bytes(&encoded);
        }
        EventKind::HuntOpened
        | EventKind::HuntStarted
        | EventKind::HuntPaused
        | EventKind::HuntResumed
        | EventKind::HuntFinished
        | EventKind::PlayerWithdrawn => {}
        EventKind::HuntCancelled { reason } | EventKind::PlayerDisqualified { reason } => {
            out.put_str(reason);
        }
        EventKind::PlayerRegistered {
            display_name,
            hidden,
            early_by_ms,
        } => {
            out.put_str(display_name);
            if head & HAS_STANDING != 0 {
                out.put_flag(*hidden);
                out.put_varint(*early_by_ms);
            }
        }
        EventKind::Ruling(ruling) => {
            out.put_str(&ruling.clue);
            out.put_bytes(&ruling.content());
        }
        EventKind::ClueAttempted { clue, answer } => {
            out.put_str(clue);
            out.put_str(answer);
            if let Some(normalised) = normalised {
                out.put_str(&normalised);
            }
        }
        EventKind::TreasureClaimed { treasure } => out.put_str(treasure),
        EventKind::HintTaken { clue, hint } => {
            out.put_str(clue);
            out.put_str(hint);
        }
        EventKind::Custom { type_name, payload } => {
            out.put_str(type_name);
            out.put_bytes(payload);
        }
        EventKind::Announced { clue, text } => {
            out.put_str(clue);
            out.put_str(text);
        }
    }
}

/// One event, borrowed from an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventRef<'a> {
    pub(crate) hunt_index: usize,
    pub hunt: &'a str,
    /// The player's id; empty where the kind needs no player.
    pub player: &'a str,
    /// The time at which the event happened, by the client's clock.
    pub occurred_at: Option<Timestamp>,
    pub metadata: Option<MetadataRef<'a>>,
    pub kind: KindRef<'a>,
    /// Whether its texts are blanked. Such an attempt is never right.
    pub is_erased: bool,
}

/// [`EventKind`], borrowed from an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KindRef<'a> {
    HuntCreated(EncodedDefinition<'a>),
    HuntOpened,
    HuntStarted,
    HuntPaused,
    HuntResumed,
    HuntFinished,
    HuntCancelled {
        reason: &'a str,
    },
    PlayerRegistered {
        display_name: &'a str,
        hidden: bool,
        early_by_ms: u64,
    },
    PlayerWithdrawn,
    PlayerDisqualified {
        reason: &'a str,
    },
    ClueAttempted {
        clue: &'a str,
        answer: &'a str,
        /// The answer's normal form, from which its hash is made. The node that took the
        /// request computes it, because the Unicode tables of replicas can differ.
        normalised: &'a str,
    },
    TreasureClaimed {
        treasure: &'a str,
    },
    HintTaken {
        clue: &'a str,
        hint: &'a str,
    },
    Custom {
        type_name: &'a str,
        payload: &'a [u8],
    },
    Announced {
        clue: &'a str,
        text: &'a str,
    },
    Ruling(EncodedRuling<'a>),
}

impl KindRef<'_> {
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
            Self::Ruling(ruling) => ruling.event_type,
        }
    }

    /// Decodes the whole content. Returns the lowest feature level at which a log may hold it.
    #[inline]
    pub(crate) fn validate(&self) -> Result<u32, DecodeError> {
        Ok(match self {
            Self::HuntCreated(definition) => definition.decode()?.level(),
            Self::Ruling(ruling) => ruling.decode()?.kind.level(),
            Self::PlayerRegistered { hidden: true, .. }
            | Self::PlayerRegistered {
                early_by_ms: 1.., ..
            } => LEVEL_RULINGS,
            kind => kind.event_type().level(),
        })
    }
}

/// Returns about the size of an event's encoding, so that a large batch is not copied as it grows.
pub(crate) fn size_hint(event: &Event) -> usize {
    let content = match &event.kind {
        EventKind::Custom { type_name, payload } => type_name.len() + payload.len(),
        _ => 32,
    };
    24 + event.player.len() + content
}

impl<'a> EventRef<'a> {
    /// Returns an event that the clock brings.
    pub(crate) fn of_clock(hunt: &'a str, kind: EventType) -> Result<Self, DecodeError> {
        let kind = match kind {
            EventType::HuntStarted => KindRef::HuntStarted,
            EventType::HuntFinished => KindRef::HuntFinished,
            EventType::ClueReleased | EventType::ScoreboardFrozen => {
                KindRef::Ruling(EncodedRuling::of_clock(kind))
            }
            other => {
                return Err(DecodeError::UnknownTag {
                    what: "clock event",
                    tag: other.number(),
                });
            }
        };
        Ok(Self {
            hunt_index: 0,
            hunt,
            player: "",
            occurred_at: None,
            metadata: None,
            kind,
            is_erased: false,
        })
    }

    /// Decodes an event of `hunt` that was copied out of its batch.
    pub(crate) fn decode(bytes: &'a [u8], hunt: &'a str) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let event = Self::read_with(&mut reader, |reader| {
            reader.varint("hunt index").map(|_| (0, hunt))
        })?;
        reader.finish("event")?;
        event.kind.validate()?;
        Ok(event)
    }

    #[inline]
    pub(crate) fn read(
        reader: &mut Reader<'a>,
        hunts: &HuntTable<'a>,
    ) -> Result<Self, DecodeError> {
        Self::read_with(reader, |reader| {
            hunts
                .read_index(reader)
                .map(|index| (index, hunts.name(index)))
        })
    }

    #[inline]
    pub(crate) fn read_with(
        reader: &mut Reader<'a>,
        read_hunt: impl FnOnce(&mut Reader<'a>) -> Result<(usize, &'a str), DecodeError>,
    ) -> Result<Self, DecodeError> {
        let metadata = MetadataRef::read(reader)?;

        // The head: kind and flags. The flags must be valid for the kind.
        let head = reader.u8("event")?;
        let unknown = DecodeError::UnknownTag {
            what: "event",
            tag: head,
        };
        let event_type = match head & KIND_MASK {
            KIND_FOLLOWS => Self::read_kind(reader)?,
            number => EventType::from_number(number).ok_or(unknown)?,
        };
        let has_flag = matches!(
            event_type,
            EventType::ClueAttempted | EventType::PlayerRegistered
        );
        if head & HAS_NORMALISED != 0 && !has_flag {
            return Err(unknown);
        }

        // The fields common to all kinds.
        let (hunt_index, hunt) = read_hunt(reader)?;
        let player = if head & HAS_PLAYER == 0 {
            ""
        } else {
            reader.str("player")?
        };
        let occurred_at = if head & HAS_OCCURRED_AT == 0 {
            None
        } else {
            Some(reader.timestamp()?)
        };

        // The content of this kind.
        let kind = match event_type {
            EventType::HuntCreated => {
                KindRef::HuntCreated(EncodedDefinition(reader.bytes("definition")?))
            }
            EventType::HuntOpened => KindRef::HuntOpened,
            EventType::HuntStarted => KindRef::HuntStarted,
            EventType::HuntPaused => KindRef::HuntPaused,
            EventType::HuntResumed => KindRef::HuntResumed,
            EventType::HuntFinished => KindRef::HuntFinished,
            EventType::HuntCancelled => KindRef::HuntCancelled {
                reason: reader.str("reason")?,
            },
            EventType::PlayerRegistered => Self::read_registration(reader, head)?,
            EventType::PlayerWithdrawn => KindRef::PlayerWithdrawn,
            EventType::PlayerDisqualified => KindRef::PlayerDisqualified {
                reason: reader.str("reason")?,
            },
            EventType::ClueAttempted => {
                let clue = reader.str("clue")?;
                let answer = reader.str("answer")?;
                let normalised = if head & HAS_NORMALISED == 0 {
                    answer
                } else {
                    reader.str("normalised answer")?
                };
                KindRef::ClueAttempted {
                    clue,
                    answer,
                    normalised,
                }
            }
            EventType::TreasureClaimed => KindRef::TreasureClaimed {
                treasure: reader.str("treasure")?,
            },
            EventType::HintTaken => KindRef::HintTaken {
                clue: reader.str("clue")?,
                hint: reader.str("hint")?,
            },
            EventType::Custom => KindRef::Custom {
                type_name: reader.str("type")?,
                payload: reader.bytes("payload")?,
            },
            EventType::Announced => KindRef::Announced {
                clue: reader.str("clue")?,
                text: reader.str("text")?,
            },
            event_type => KindRef::Ruling(EncodedRuling {
                event_type,
                clue: reader.str("clue")?,
                content: reader.bytes("ruling")?,
                is_erased: head & IS_ERASED != 0,
            }),
        };
        Ok(Self {
            hunt_index,
            hunt,
            player,
            occurred_at,
            metadata,
            kind,
            is_erased: head & IS_ERASED != 0,
        })
    }

    fn read_registration(reader: &mut Reader<'a>, head: u8) -> Result<KindRef<'a>, DecodeError> {
        let (what, display_name) = ("registration", reader.str("display name")?);
        let (hidden, early_by_ms) = match head & HAS_STANDING {
            0 => (false, 0),
            // The defaults are encoded by omission only.
            _ => Some((reader.flag(what)?, reader.varint(what)?))
                .filter(|it| *it != (false, 0))
                .ok_or(DecodeError::Contradiction { what })?,
        };
        Ok(KindRef::PlayerRegistered {
            display_name,
            hidden,
            early_by_ms,
        })
    }

    /// Reads a kind whose number follows the head. A number that fits into the head is
    /// refused, so that each event has only one encoding.
    #[cold]
    fn read_kind(reader: &mut Reader<'a>) -> Result<EventType, DecodeError> {
        let what = "kind of event";
        u8::try_from(reader.varint(what)?)
            .ok()
            .filter(|number| *number >= KIND_FOLLOWS)
            .and_then(EventType::from_number)
            .ok_or(DecodeError::OutOfRange { what })
    }

    pub fn to_owned(&self) -> Result<Event, DecodeError> {
        let kind = match self.kind {
            KindRef::HuntCreated(definition) => {
                EventKind::HuntCreated(Box::new(definition.decode()?))
            }
            KindRef::HuntOpened => EventKind::HuntOpened,
            KindRef::HuntStarted => EventKind::HuntStarted,
            KindRef::HuntPaused => EventKind::HuntPaused,
            KindRef::HuntResumed => EventKind::HuntResumed,
            KindRef::HuntFinished => EventKind::HuntFinished,
            KindRef::HuntCancelled { reason } => EventKind::HuntCancelled {
                reason: reason.to_owned(),
            },
            KindRef::PlayerRegistered {
                display_name,
                hidden,
                early_by_ms,
            } => EventKind::PlayerRegistered {
                display_name: display_name.to_owned(),
                hidden,
                early_by_ms,
            },
            KindRef::Ruling(ruling) => EventKind::Ruling(Box::new(ruling.decode()?)),
            KindRef::PlayerWithdrawn => EventKind::PlayerWithdrawn,
            KindRef::PlayerDisqualified { reason } => EventKind::PlayerDisqualified {
                reason: reason.to_owned(),
            },
            KindRef::ClueAttempted { clue, answer, .. } => EventKind::ClueAttempted {
                clue: clue.to_owned(),
                answer: answer.to_owned(),
            },
            KindRef::TreasureClaimed { treasure } => EventKind::TreasureClaimed {
                treasure: treasure.to_owned(),
            },
            KindRef::HintTaken { clue, hint } => EventKind::HintTaken {
                clue: clue.to_owned(),
                hint: hint.to_owned(),
            },
            KindRef::Custom { type_name, payload } => EventKind::Custom {
                type_name: type_name.to_owned(),
                payload: Bytes::copy_from_slice(payload),
            },
            KindRef::Announced { clue, text } => EventKind::Announced {
                clue: clue.to_owned(),
                text: text.to_owned(),
            },
        };
        let metadata = self.metadata.into_iter().flat_map(MetadataRef::entries);
        Ok(Event {
            hunt: self.hunt.to_owned(),
            player: self.player.to_owned(),
            occurred_at: self.occurred_at,
            metadata: metadata
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
            kind,
        })
    }
}
