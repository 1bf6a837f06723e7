//! The events in a hunt's history that affect how the events before them are judged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use super::redefinition::clues_opened_otherwise;
use super::settings::{SETTING_BYTES, Setting, Settings, Values, values, values_of_ruling};
use super::world::changes_definition;
use super::{Archive, Change, Past, PastError, Point, Visitor};
use crate::hunt::LogOrder;
use crate::{
    DecodeError, Effect, EventType, Hunt, HuntDefinition, KindRef, Ruling, RulingKind, Timestamp,
};

/// The kinds of rulings that [`Survey::see_ruling`] acts on.
const SURVEYED: [EventType; 8] = [
    EventType::AnswersChanged,
    EventType::ClueChanged,
    EventType::ClueCredited,
    EventType::DefinitionAmended,
    EventType::DefinitionReplaced,
    EventType::HuntReopened,
    EventType::HuntRescheduled,
    EventType::PlayerReassessed,
];

impl<A: Archive> Past<A> {
    /// Takes `survey` through the entries from `first` to `point`. Rulings are younger than the index
    /// of topics, so that index finds them all, and the play is not read.
    pub(super) fn survey(
        &mut self,
        survey: &mut Survey,
        first: u64,
        point: Point,
    ) -> Result<(), PastError<A::Error>> {
        let topics = SURVEYED
            .iter()
            .filter_map(|kind| self.topics.of_kind(*kind));
        let indexes: BTreeSet<u64> = topics
            .flat_map(|entries| entries.iter_from(first))
            .filter(|index| self.hunt.changes.iter_from(*index).next() == Some(*index))
            .chain([self.created_index()])
            .filter(|index| (first..=point.last_index()).contains(index))
            .collect();
        survey.end_offset = point.end_offset;
        // The bound is on the hunt's changes, not on how often they are read.
        let before = self.changes;
        for index in indexes {
            let _ = self.walk((index, index), false, survey)?;
            // Only the effects tell whether a credit that names an attempt has given a solve.
            if survey.moves.last() >= Some(&self.header(index)?.first_offset) {
                self.find_event(index, |event| {
                    if matches!(
                        event.effects.clone().next(),
                        Some(Effect::ClueSolved { .. })
                    ) {
                        survey.moves.remove(&event.offset);
                    }
                    false
                })?;
            }
        }
        self.changes = before;
        Ok(())
    }
}

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The events below this offset have been seen.
    next_offset: u64,
    end_offset: u64,
    /// The number of events that have changed the definition.
    pub(super) definition_changes: usize,
    /// The last definition that an event has given whole.
    definition: HuntDefinition,
    /// The answers to be made wrong that the hunt has not had so far, with their clues.
    pub(super) unseen: BTreeSet<(String, Setting)>,
    /// The offsets of the credits by hand that have only moved a solve.
    pub(super) moves: BTreeSet<u64>,
    state_bytes: u64,
    /// The settings that amendments have fixed.
    pub(super) settings: Settings,
    /// The last settings of each clue, also of a removed one.
    latest: BTreeMap<String, Values>,
    /// The offset of the last replacement of the definition.
    pub(super) replaced_offset: Option<u64>,
    /// The offset of each reopening, with the end that it has replaced.
    reopenings: BTreeMap<u64, Timestamp>,
    /// The last end.
    ends_at: Option<Timestamp>,
    /// Whether the whole definition has been amended.
    pub(super) is_redefined: bool,
    /// The offset of the last such amendment that can have opened or closed a clue.
    pub(super) redefined_offset: Option<u64>,
    /// The players who have been reassessed since.
    pub(super) reassessed: BTreeSet<String>,
    /// The attempts at clues with a limit that amendments have credited, if no change of the
    /// rules has followed. A raise of `max_attempts` that has stopped halfway leaves such credits.
    pub(super) unconfirmed_credits: BTreeSet<LogOrder>,
    /// The offset of the last amendment of each clue's `max_attempts`.
    limit_offsets: BTreeMap<String, u64>,
    /// The clue and the offset of each player's last credit by an amendment, until the win is reassessed.
    credited: BTreeMap<String, (String, u64)>,
}

impl Survey {
    /// Returns a survey that has seen no event. `changed` are the settings to be amended in `real`.
    pub(super) fn new(real: &Hunt, changed: &Settings) -> Self {
        let wrong = changed
            .all()
            .filter(|setting| matches!(setting, (_, Setting::Answer(_), 0)));
        let mut survey = Self {
            unseen: wrong
                .map(|(clue, setting, _)| (clue.to_owned(), setting))
                .collect(),
            ..Self::default()
        };
        survey.see_definition(&real.rules.definition);
        survey
    }

    /// Returns whether a finisher's last credit was not of the last solve, and so had no effect of a win.
    pub(super) fn is_credited_early(&self, id: &str, real: &Hunt) -> bool {
        let (Some((credited, offset)), Some(player)) =
            (self.credited.get(id), real.players.get(id))
        else {
            return false;
        };
        let Some((clue, Some(solve))) = player.solves(&real.rules).last() else {
            return false;
        };
        player.has_finished(&real.rules) && clue != credited && solve.at.offset <= *offset
    }

    /// Returns whether `change` came after the hunt's end, and before that was reopened.
    pub(super) fn is_before_reopening(&self, change: &Change<'_>) -> bool {
        let next = self.reopenings.range(change.offset..).next();
        next.is_some_and(|(_, ended_at)| ended_at.due_ms() <= change.time_ms)
    }

    /// Returns the settings after an amendment of `real` to `definition`.
    pub(super) fn settings_after(
        &self,
        real: &Hunt,
        definition: &HuntDefinition,
        changed: &Settings,
    ) -> Settings {
        let (mut settings, none) = (self.settings.clone(), Values::new());
        for clue in definition.clues.iter().filter(|it| !real.has_clue(&it.id)) {
            settings.fix_changes(self.latest.get(&clue.id).unwrap_or(&none), clue, u64::MAX);
        }
        for (clue, setting, value) in changed.all() {
            settings.fix(clue, setting, value, u64::MAX);
        }
        settings
    }

    fn see(&mut self, clue: &str, setting: Setting) {
        self.unseen.remove(&(clue.to_owned(), setting));
    }

    fn see_definition(&mut self, definition: &HuntDefinition) {
        self.definition = definition.clone();
        self.ends_at = definition.ends_at;
        for clue in &definition.clues {
            for hash in &clue.answer_hashes {
                self.see(&clue.id, Setting::Answer(*hash));
            }
        }
    }

    /// Notes the definition that a hunt has from its beginning.
    fn begin(&mut self, definition: &HuntDefinition) {
        self.see_definition(definition);
        let clues = definition.clues.iter();
        self.latest = clues.map(|it| (it.id.clone(), values(it))).collect();
        self.settings = Settings::default();
    }

    fn see_ruling(&mut self, ruling: &Ruling, player: &str, offset: u64) {
        self.definition_changes += usize::from(changes_definition(&ruling.kind));
        match &ruling.kind {
            RulingKind::DefinitionReplaced(definition) => {
                self.begin(definition);
                self.replaced_offset = Some(offset);
            }
            RulingKind::DefinitionAmended {
                definition,
                started_ms,
            } => {
                if !clues_opened_otherwise(&self.definition, definition, started_ms.is_some())
                    .is_empty()
                {
                    self.redefined_offset = Some(offset);
                    self.reassessed.clear();
                    self.unconfirmed_credits.clear();
                }
                // A lockout is a rule too, but no `Setting`, so the loop below misses its change.
                let old_lockouts = self.definition.clues.iter().map(|clue| &clue.lockout);
                if old_lockouts.ne(definition.clues.iter().map(|clue| &clue.lockout)) {
                    self.unconfirmed_credits.clear();
                }
                self.is_redefined = true;
                self.see_definition(definition);
                for clue in &definition.clues {
                    let new = values(clue);
                    let old = self.latest.entry(clue.id.clone()).or_default();
                    self.settings.fix_changes(old, clue, offset);
                    let added = new.keys().filter(|it| !old.contains_key(it));
                    self.state_bytes += added.count() as u64 * SETTING_BYTES;
                    if *old != new {
                        self.unconfirmed_credits.clear();
                    }
                    if old.get(&Setting::Attempts) != new.get(&Setting::Attempts) {
                        self.limit_offsets.insert(clue.id.clone(), offset);
                    }
                    *old = new;
                }
            }
            RulingKind::PlayerReassessed { win, .. } => {
                self.reassessed.insert(player.to_owned());
                if *win {
                    self.credited.remove(player);
                }
            }
            &RulingKind::ClueCredited {
                attempt_offset,
                rejected_position,
                ..
            } if ruling.of_amendment => {
                let limit = self
                    .latest
                    .get(&ruling.clue)
                    .and_then(|values| values.get(&Setting::Attempts));
                // An accepted attempt can be beyond a limit that was amended later.
                let is_limit_newer = self.limit_offsets.get(&ruling.clue).copied() > attempt_offset;
                if let (Some(attempt_offset), Some(1..)) = (attempt_offset, limit)
                    && (rejected_position > 0 || is_limit_newer)
                {
                    self.unconfirmed_credits
                        .insert(LogOrder::new(attempt_offset, rejected_position));
                }
                self.credited
                    .insert(player.to_owned(), (ruling.clue.clone(), offset));
            }
            RulingKind::ClueCredited {
                attempt_offset: Some(_),
                ..
            } => _ = self.moves.insert(offset),
            RulingKind::HuntRescheduled { ends_at } => self.ends_at = Some(*ends_at),
            RulingKind::HuntReopened { ends_at } => {
                let ended_at = self.ends_at.replace(*ends_at);
                self.reopenings.extend(ended_at.map(|it| (offset, it)));
            }
            _ => {}
        }
        for (setting, value) in values_of_ruling(&ruling.kind) {
            self.see(&ruling.clue, setting);
            let latest = self.latest.entry(ruling.clue.clone()).or_default();
            let old = match setting {
                Setting::Answer(_) if value == 0 => latest.remove(&setting),
                _ => latest.insert(setting, value),
            };
            if ruling.of_amendment {
                self.unconfirmed_credits.clear();
                self.settings.fix(&ruling.clue, setting, value, offset);
                if setting == Setting::Attempts {
                    self.limit_offsets.insert(ruling.clue.clone(), offset);
                }
            } else if old.unwrap_or(0) != value {
                self.settings
                    .note_change_by_hand(&ruling.clue, setting, value);
            }
            self.state_bytes += SETTING_BYTES;
        }
    }
}

impl<A: Archive> Visitor<A> for Survey {
    fn has_passed(&self, change: &Change<'_>) -> bool {
        change.rejected.is_some() || !(self.next_offset..self.end_offset).contains(&change.offset)
    }

    fn visit(&mut self, _: &Past<A>, change: &Change<'_>) -> Result<ControlFlow<()>, DecodeError> {
        self.next_offset = change.offset + 1;
        match change.event.kind {
            KindRef::HuntCreated(definition) => self.begin(&definition.decode()?),
            KindRef::Ruling(ruling) => {
                self.see_ruling(&ruling.decode()?, change.event.player, change.offset)
            }
            _ => {}
        }
        Ok(ControlFlow::Continue(()))
    }

    fn state_bytes(&self) -> u64 {
        self.state_bytes
    }
}
