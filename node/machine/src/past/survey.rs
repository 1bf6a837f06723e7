//! The events in a hunt's history that affect how the events before them are judged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::inferred::OldAmendments;
use super::redefinition::OwedEffects;
use super::timeline::{Recorded, Timeline, changes_definition};
use super::{Archive, Change, Form, Past, PastError, Point, Question, Visitor};
use crate::definition::Key;
use crate::hunt::Position;
use crate::spelled;
use crate::{
    DecodeError, Effect, EventType, Hunt, HuntDefinition, KindRef, Limits, Ruling, RulingKind,
    Setting, Timestamp,
};

/// The kinds of rulings that [`Survey::see_ruling`] acts on.
const SURVEYED: [EventType; 10] = [
    EventType::AmendmentBegun,
    EventType::AmendmentEnded,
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

/// An amendment whose end the survey has not reached.
#[derive(Debug)]
pub(super) struct Unfinished {
    pub(super) before: Arc<HuntDefinition>,
    /// `None` below feature level 13. Such an amendment is taken to end with its entry.
    target: Option<HuntDefinition>,
    is_of_file: bool,
    /// The settings that its events have named so far.
    named: BTreeSet<(String, Setting)>,
}

impl Unfinished {
    /// Returns the question that the amendment answers, in place of `asked`.
    pub(super) fn question(&self, asked: &Question) -> Question {
        let definition = self
            .target
            .clone()
            .expect("older ones end with their entries");
        let is_repair = self.named.is_empty() && self.before.changed_keys(&definition).is_empty();
        Question {
            definition,
            form: if is_repair {
                Form::Repair
            } else {
                Form::Options
            },
            named: self.named.clone(),
            ..asked.clone()
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The events below this offset have been seen.
    next_offset: u64,
    end_offset: u64,
    state_bytes: u64,
    recorded: Recorded,
    /// The changes by hand, and the amendments that have ended.
    pub(super) timeline: Timeline,
    pub(super) unfinished: Option<Unfinished>,
    /// The number of events that have changed `timeline`, or have begun an amendment.
    pub(super) timeline_changes: usize,
    /// The offsets of the credits by hand that have only moved a solve.
    pub(super) moves: BTreeSet<u64>,
    /// The offset of the last replacement of the definition.
    pub(super) replaced_offset: Option<u64>,
    /// The offset of each reopening, with the end that it has replaced.
    reopenings: BTreeMap<u64, Timestamp>,
    pub(super) owed: OwedEffects,
    pub(super) old: OldAmendments,

    /// The definition that the question asks for.
    wanted: HuntDefinition,
    /// The keys that a correction has changed from their wanted value to another. A file is no such
    /// correction, since the next file is usually that one with a mistake mended.
    pub(super) corrected: BTreeSet<Key>,
    /// The clues whose answers a correction has changed.
    pub(super) with_corrected_answers: BTreeSet<String>,
    /// The answers that the question names as wrong, and that have not been right so far.
    pub(super) unseen: BTreeSet<(String, [u8; 32])>,
}

impl Survey {
    /// Returns a survey that has seen no event, and can also go on from the `real` hunt at `at`.
    pub(super) fn new(real: &Hunt, question: &Question, at: Position) -> Self {
        let answers = question.named.iter().filter_map(|named| match named {
            (clue, Setting::Answer(hash)) => Some((clue.clone(), *hash)),
            _ => None,
        });
        let mut survey = Self {
            recorded: Recorded::new(real.id(), real.definition(), at)
                .expect("the hunt has this definition"),
            wanted: question.definition.clone(),
            unseen: answers.collect(),
            ..Self::default()
        };
        survey.see_answers(&question.definition);
        survey.see_answers(&real.rules.definition);
        survey
    }

    /// Returns whether `change` came after the hunt's end, and before that was reopened.
    pub(super) fn is_before_reopening(&self, change: &Change<'_>) -> bool {
        let next = self.reopenings.range(change.offset..).next();
        next.is_some_and(|(_, ended_at)| ended_at.due_ms() <= change.time_ms)
    }

    /// An answer counts as seen with all of its spellings, once the hunt has accepted one of them.
    fn see_answers(&mut self, definition: &HuntDefinition) {
        if self.unseen.is_empty() {
            return;
        }
        for clue in &definition.clues {
            let forms = BTreeSet::from_iter(clue.answer_hashes.iter().map(spelled::form_part));
            let of_clue = (clue.id.clone(), [0; 32])..=(clue.id.clone(), [u8::MAX; 32]);
            let named = Vec::from_iter(self.unseen.range(of_clue).map(|(_, hash)| *hash));
            let accepted = named
                .iter()
                .filter(|hash| forms.contains(spelled::form_part(hash)));
            let seen = BTreeSet::from_iter(accepted.map(spelled::answer_part));
            for hash in named
                .iter()
                .filter(|hash| seen.contains(spelled::answer_part(hash)))
            {
                self.unseen.remove(&(clue.id.clone(), *hash));
            }
        }
    }

    /// Notes a change from `before` to the recorded definition. Returns that, and the changed keys.
    fn see_change(
        &mut self,
        before: &HuntDefinition,
        is_of_file: bool,
    ) -> (HuntDefinition, Vec<Key>) {
        let after = self.recorded.hunt().definition();
        let keys = before.changed_keys(&after);
        if is_of_file {
            // This file has already overruled the corrections of the keys that it has made as wanted.
            let unwanted = BTreeSet::from_iter(after.changed_keys(&self.wanted));
            self.corrected.retain(|key| unwanted.contains(key));
        } else {
            let unwanted = BTreeSet::from_iter(before.changed_keys(&self.wanted));
            let corrected = keys.iter().filter(|key| !unwanted.contains(key));
            self.corrected.extend(corrected.cloned());
            let clues = keys.iter().filter_map(Key::clue_of_answer);
            self.with_corrected_answers.extend(clues.map(str::to_owned));
        }
        self.see_answers(before);
        self.timeline_changes += 1;
        (after, keys)
    }

    fn begin_amendment(&mut self, target: Option<HuntDefinition>, is_of_file: bool) {
        self.timeline_changes += 1;
        self.unfinished = Some(Unfinished {
            before: self.recorded.hunt().definition().into(),
            target,
            is_of_file,
            named: BTreeSet::new(),
        });
    }

    /// Adds the unfinished amendment to the timeline, as far as it has changed the definition.
    fn end_amendment(&mut self, offset: u64) {
        let Some(Unfinished {
            before,
            named,
            is_of_file,
            ..
        }) = self.unfinished.take()
        else {
            return;
        };
        let (after, _) = self.see_change(&before, is_of_file);
        let named = named.iter().map(|it| Key::of_setting(&it.0, it.1));
        (self.timeline).note_amendment([before, after.into()], &named.collect(), offset);
        self.state_bytes += 2 * self.recorded.hunt().size_bytes();
    }

    fn see_ruling(&mut self, ruling: &Ruling, player: &str, at: Position, limits: &Limits) {
        if self.recorded.is_of_amendment(ruling, at) {
            self.see_amendment(ruling, player, at);
            self.recorded.follow(ruling, at, limits);
        } else if changes_definition(&ruling.kind) {
            self.see_change_by_hand(ruling, at, limits);
        } else if let RulingKind::ClueCredited {
            attempt_offset: Some(_),
            ..
        } = ruling.kind
        {
            self.moves.insert(at.offset);
        }
    }

    fn see_amendment(&mut self, ruling: &Ruling, player: &str, at: Position) {
        match &ruling.kind {
            RulingKind::AmendmentBegun { target, is_of_file } => {
                self.begin_amendment(Some((**target).clone()), *is_of_file);
            }
            RulingKind::AmendmentEnded => self.end_amendment(at.offset),
            kind if changes_definition(kind) && self.unfinished.is_none() => {
                self.begin_amendment(None, false);
            }
            _ => {}
        }
        if let Some(unfinished) = &mut self.unfinished {
            let named = settings_of(&ruling.kind).into_iter();
            (unfinished.named).extend(named.map(|setting| (ruling.clue.clone(), setting)));
        }
        (self.owed).see(ruling, player, self.recorded.hunt(), at.offset);
        if !at.records_amendments {
            self.old.see(ruling, self.recorded.hunt(), at.offset);
        }
    }

    fn see_change_by_hand(&mut self, ruling: &Ruling, at: Position, limits: &Limits) {
        self.end_amendment(at.offset - 1);
        let before = self.recorded.hunt().definition();
        self.recorded.follow(ruling, at, limits);
        let (after, keys) = self.see_change(&before, false);
        match ruling.kind {
            RulingKind::DefinitionReplaced(_) => {
                self.replaced_offset = Some(at.offset);
                self.timeline = Timeline::starting_at(at.offset);
                self.corrected.clear();
                self.with_corrected_answers.clear();
            }
            // Play that an earlier end has taken away counts again.
            RulingKind::HuntReopened { .. } => {
                (self.reopenings).extend(before.ends_at.map(|it| (at.offset, it)));
                let definitions = [before, after].map(Arc::new);
                (self.timeline).note_amendment(definitions, &BTreeSet::new(), at.offset);
                self.state_bytes += 2 * self.recorded.hunt().size_bytes();
            }
            _ => {
                self.state_bytes += size_of_val(&keys[..]) as u64;
                self.timeline.note_change_by_hand(keys);
            }
        }
    }
}

/// Returns the settings that a ruling names.
fn settings_of(kind: &RulingKind) -> Vec<Setting> {
    match kind {
        RulingKind::AnswersChanged { add, remove } => {
            let hashes = add.iter().chain(remove);
            hashes.map(|hash| Setting::Answer(*hash)).collect()
        }
        RulingKind::ClueChanged {
            points,
            max_attempts,
        } => {
            let points = points.map(|_| Setting::Points).into_iter();
            points
                .chain(max_attempts.map(|_| Setting::Attempts))
                .collect()
        }
        _ => Vec::new(),
    }
}

impl<A: Archive> Visitor<A> for Survey {
    fn has_passed(&self, change: &Change<'_>) -> bool {
        change.rejected.is_some() || !(self.next_offset..self.end_offset).contains(&change.offset)
    }

    fn visit(
        &mut self,
        past: &Past<A>,
        change: &Change<'_>,
    ) -> Result<ControlFlow<()>, DecodeError> {
        self.next_offset = change.offset + 1;
        let at = past.position(change);
        match change.event.kind {
            KindRef::HuntCreated(definition) => {
                self.recorded = Recorded::new(change.event.hunt, definition.decode()?, at)?;
            }
            KindRef::Ruling(ruling) => {
                self.see_ruling(&ruling.decode()?, change.event.player, at, &past.limits);
            }
            _ => {}
        }
        Ok(ControlFlow::Continue(()))
    }

    fn leave_entry(&mut self, _: &mut Past<A>, _: u64) {
        if !self.recorded.is_amending {
            self.end_amendment(self.next_offset.saturating_sub(1));
        }
    }

    fn state_bytes(&self) -> u64 {
        self.state_bytes
    }
}
