//! The followers' filters, and a plain implementation of what they select.

use huntlog_client::proto::effect::Effect;
use huntlog_client::proto::event::Kind;
use huntlog_client::proto::{CommittedEvent, EffectType, EventType, Filter};
use prost_types::Timestamp;

use super::twins::Twins;
use super::{CUSTOM_TYPES, PLAYERS};
use crate::sim::random::Random;

#[derive(Debug, Clone)]
pub(super) struct Selection {
    pub(super) filter: Filter,
    /// Whether the reader asks for the public view.
    pub(super) is_public: bool,
    pub(super) from_time: Option<Timestamp>,
}

/// Draws `count` selections. Many differ from the one before only in their players, or not at all.
pub(super) fn draw(count: usize, twins: &Twins, random: &mut Random) -> Vec<Selection> {
    use EventType::{ClueAttempted, Custom, TreasureClaimed};
    let (hunt, twin) = (&twins.hunt, &twins.twin);
    let mut filter = Filter::default();
    let next = |position| {
        if position == 0 || random.one_in(3) {
            let hunts: [&[&String]; 4] = [&[], &[hunt], &[twin], &[hunt, twin]];
            let types: [&[EventType]; 4] = [&[], &[], &[ClueAttempted], &[Custom, TreasureClaimed]];
            filter.hunts = random.pick(&hunts).iter().copied().cloned().collect();
            filter.types = random
                .pick(&types)
                .iter()
                .map(|kind| *kind as i32)
                .collect();
            filter.effects = random
                .one_in(3)
                .then_some(EffectType::ClueSolved as i32)
                .into_iter()
                .collect();
            let has_custom_type = random.one_in(3);
            filter.custom_types =
                Vec::from_iter(has_custom_type.then(|| CUSTOM_TYPES[1].to_owned()));
        }
        // Without hunts or players, a follower would spend its time on the events of other clients.
        let players = random.below(3).max(filter.hunts.is_empty().into());
        filter.players = (0..players)
            .map(|_| (*random.pick(&PLAYERS)).to_owned())
            .collect();
        Selection {
            is_public: players == 0 && random.one_in(3),
            filter: filter.clone(),
            // For a subscriber that starts at once, this is in the future.
            from_time: (twins.created_at.filter(|_| random.one_in(4)))
                .map(|time| later(time, random.below(1_000))),
        }
    };
    (0..count).map(next).collect()
}

pub(in crate::sim::clients) fn later(time: Timestamp, millis: u64) -> Timestamp {
    let nanos = time.nanos + i32::try_from(millis * 1_000_000).expect("at most a second");
    Timestamp { nanos, ..time }.normalized()
}

/// Whether `committed` was logged before `time`.
pub(in crate::sim::clients) fn is_before(committed: &CommittedEvent, time: Timestamp) -> bool {
    let own = committed.committed_at.expect("a time");
    (own.seconds, own.nanos) < (time.seconds, time.nanos)
}

/// Returns the type of an event of play. The filters name no other types.
fn type_of_play(committed: &CommittedEvent) -> Option<EventType> {
    match committed.event.as_ref()?.kind.as_ref()? {
        Kind::ClueAttempted(_) => Some(EventType::ClueAttempted),
        Kind::TreasureClaimed(_) => Some(EventType::TreasureClaimed),
        Kind::Custom(_) => Some(EventType::Custom),
        _ => None,
    }
}

impl Selection {
    /// Whether [`Self::selects`] knows the answer. Of the public view, it knows only the rules for play.
    pub(super) fn can_judge(&self, committed: &CommittedEvent) -> bool {
        !self.is_public || type_of_play(committed).is_some()
    }

    pub(super) fn selects(&self, committed: &CommittedEvent) -> bool {
        let Filter {
            hunts,
            players,
            types,
            effects,
            custom_types,
        } = &self.filter;
        let (event, kind) = (
            committed.event.as_ref().expect("an event"),
            type_of_play(committed),
        );
        let is_solve = committed
            .effects
            .iter()
            .any(|effect| matches!(effect.effect, Some(Effect::ClueSolved(_))));
        let has_topic = types.is_empty() && effects.is_empty() && custom_types.is_empty()
            || matches!(&event.kind, Some(Kind::Custom(it)) if custom_types.contains(&it.r#type))
            || kind.is_some_and(|kind| types.contains(&kind.into()))
            || is_solve && effects.contains(&EffectType::ClueSolved.into());
        let is_visible = !self.is_public || is_solve || kind == Some(EventType::TreasureClaimed);
        (hunts.is_empty() || hunts.contains(&event.hunt))
            && (players.is_empty() || players.contains(&event.player))
            && has_topic
            && !self
                .from_time
                .is_some_and(|time| is_before(committed, time))
            && is_visible
    }
}
