//! The settings of a group, and their encoding.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Key;
use crate::codec::extension::{Extensions, HUNT_PREFIXES, Record, read_prefixes};
use crate::codec::{DecodeError, Put, Reader};
use crate::committed::Filter;
use crate::{EffectType, EventType};

/// The settings of a group. The filter and the order are fixed when the group is created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    pub filter: Filter,
    /// The events that stay in order.
    pub order: KeyOrder,
    /// The time for which a silent worker keeps its shards.
    pub lease_ms: u32,
    /// The most attempts at one event; 0 means no limit.
    pub max_deliveries: u32,
    pub backoff: Backoff,
    /// The fate of an event whose last attempt fails.
    pub on_exhausted: OnExhausted,
    /// The fate of a delivery if a hunt's rules reject one of its effects.
    pub on_rejected: OnRejected,
    pub max_in_flight: u32,
    pub key_batch: u32,
    pub extensions: Extensions,
}

/// The events that a group keeps in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyOrder {
    /// Those of one hunt.
    Hunt,
    /// Those of one player in a hunt. A hunt's events without a player form one more key.
    Player,
}

/// The fate of an event whose last attempt fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnExhausted {
    /// The key waits for an operator, and its order is kept.
    HoldKey,
    /// The event is parked, and the key goes on.
    ParkEvent,
}

/// The fate of a delivery if a hunt's rules reject one of its effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnRejected {
    /// The delivery is done, and its other effects are appended.
    Done = 0,
    /// No effect is appended, and the attempt has failed.
    Retry = 1,
    /// No effect is appended, and the event is parked.
    Park = 2,
}

/// Exponential backoff with jitter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub initial_ms: u32,
    pub max_ms: u32,
    /// Each delay as a percentage of the one before.
    pub factor_percent: u32,
    /// The most that jitter takes off a delay, as a percentage of it.
    pub jitter_percent: u32,
}

/// Enough steps for a factor of 101 % to lead from 1 ms to the longest delay there is.
const BACKOFF_STEPS_MAX: u32 = 2_048;

impl Backoff {
    /// Returns the delay after failed attempt number `attempt` at the event at `offset`. The jitter
    /// is a hash, so it is the same on all replicas and differs between events.
    #[must_use]
    pub(crate) fn delay_ms(&self, group: &str, offset: u64, attempt: u32) -> u64 {
        let max_ms = u64::from(self.max_ms);
        let mut delay_ms = u64::from(self.initial_ms).min(max_ms);
        for _ in 1..attempt.min(BACKOFF_STEPS_MAX) {
            let next_ms = (delay_ms * u64::from(self.factor_percent)).div_ceil(100);
            if next_ms.min(max_ms) == std::mem::replace(&mut delay_ms, next_ms.min(max_ms)) {
                break;
            }
        }
        let seed = offset ^ u64::from(attempt).rotate_right(16);
        let jitter_max_ms = delay_ms * u64::from(self.jitter_percent.min(100)) / 100;
        delay_ms - xxh3_64_with_seed(group.as_bytes(), seed) % (jitter_max_ms + 1)
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            filter: Filter::default(),
            order: KeyOrder::Hunt,
            lease_ms: 10_000,
            max_deliveries: 10,
            backoff: Backoff {
                initial_ms: 1_000,
                max_ms: 600_000,
                factor_percent: 200,
                jitter_percent: 20,
            },
            on_exhausted: OnExhausted::HoldKey,
            on_rejected: OnRejected::Park,
            max_in_flight: 256,
            key_batch: 1,
            extensions: Extensions::default(),
        }
    }
}

/// The bit in the encoding of a policy that announces the filter's custom types.
const HAS_CUSTOM_TYPES: u8 = 8;

impl Policy {
    /// Returns the key of an event with these ids.
    #[must_use]
    pub fn key_of(&self, hunt: &str, player: &str) -> Key {
        Key::new(hunt, self.player_of_key(player))
    }

    /// Returns the player of the key of an event of `player`: empty if keys are hunts.
    #[must_use]
    pub fn player_of_key<'a>(&self, player: &'a str) -> &'a str {
        match self.order {
            KeyOrder::Hunt => "",
            KeyOrder::Player => player,
        }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let (filter, backoff) = (&self.filter, self.backoff);
        out.put_list(&filter.hunts, |out, id| out.put_str(id));
        out.put_list(&filter.players, |out, id| out.put_str(id));
        out.put_list(&filter.types, |out, kind| out.put_u8(kind.number()));
        out.put_list(&filter.effects, |out, kind| out.put_u8(kind.number()));
        self.all_extensions().put(out);
        out.put_flag(self.order == KeyOrder::Player);
        // Below feature level 7 this byte is a flag.
        let parks = self.on_exhausted == OnExhausted::ParkEvent;
        let fates = u8::from(parks) | (self.on_rejected as u8) << 1;
        if filter.custom_types.is_empty() {
            out.put_u8(fates);
        } else {
            out.put_u8(fates | HAS_CUSTOM_TYPES);
            let names = Vec::from_iter(&filter.custom_types);
            out.put_list(&names, |out, name| out.put_str(name));
        }
        for number in [
            self.lease_ms,
            self.max_deliveries,
            backoff.initial_ms,
            backoff.max_ms,
            backoff.factor_percent,
            backoff.jitter_percent,
            self.max_in_flight,
            self.key_batch,
        ] {
            out.put_varint(number.into());
        }
    }

    /// Returns the extensions, with those that stand for fields.
    fn all_extensions(&self) -> Extensions {
        let mut extensions = self.extensions.clone();
        if !self.filter.hunt_prefixes.is_empty() {
            let mut value = Vec::new();
            value.put_list(&self.filter.hunt_prefixes, |out, prefix| {
                out.put_str(prefix)
            });
            extensions.set(HUNT_PREFIXES, &value);
        }
        extensions
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "policy";
        let unknown = DecodeError::OutOfRange { what };
        let mut filter = Filter {
            hunts: reader.list(what, |reader| reader.string(what))?,
            players: reader.list(what, |reader| reader.string(what))?,
            types: reader.list(what, |reader| {
                EventType::from_number(reader.u8(what)?).ok_or(unknown)
            })?,
            effects: reader.list(what, |reader| {
                EffectType::from_number(reader.u8(what)?).ok_or(unknown)
            })?,
            ..Filter::default()
        };
        let mut extensions = Extensions::read(reader, Record::Policy)?;
        if let Some(value) = extensions.get(HUNT_PREFIXES) {
            filter.hunt_prefixes = read_prefixes(value)?;
            extensions.remove(HUNT_PREFIXES);
        }
        let (is_by_player, fates) = (reader.flag(what)?, reader.u8(what)?);
        if fates & HAS_CUSTOM_TYPES != 0 {
            let names = reader.list(what, |reader| reader.string(what))?;
            filter.custom_types = names.into_iter().collect();
        }
        Ok(Self {
            filter,
            order: match is_by_player {
                true => KeyOrder::Player,
                false => KeyOrder::Hunt,
            },
            on_exhausted: match fates & 1 {
                0 => OnExhausted::HoldKey,
                _ => OnExhausted::ParkEvent,
            },
            on_rejected: match (fates & !HAS_CUSTOM_TYPES) >> 1 {
                0 => OnRejected::Done,
                1 => OnRejected::Retry,
                2 => OnRejected::Park,
                _ => return Err(unknown),
            },
            lease_ms: reader.varint_u32(what)?,
            max_deliveries: reader.varint_u32(what)?,
            backoff: Backoff {
                initial_ms: reader.varint_u32(what)?,
                max_ms: reader.varint_u32(what)?,
                factor_percent: reader.varint_u32(what)?,
                jitter_percent: reader.varint_u32(what)?,
            },
            max_in_flight: reader.varint_u32(what)?,
            key_batch: reader.varint_u32(what)?,
            extensions,
        })
    }
}
