//! The twin's definition over time, by the rules in `docs/organising/corrections.md`.
//!
//! A knob is a value that both amendments and events by hand change. A change by hand counts from
//! its own time, and an amendment from the start. An amendment back to the value of the last change by
//! hand restores the knob's values over time.

use huntlog_machine::{Clue, Event, HuntDefinition, RulingKind, Setting};

use super::by_hand::redefinition;
use super::plays::ruling;

pub(super) struct Knob {
    get: fn(&HuntDefinition) -> u32,
    /// Sets a value that `get` has returned, or one made from a number below 4.
    pub(super) set: fn(&mut HuntDefinition, u32),
    /// Returns the clue and the setting, if an option can name the knob.
    pub(super) setting: fn(&HuntDefinition) -> Option<(&'static str, Setting)>,
}

fn clue<'d>(definition: &'d HuntDefinition, id: &str) -> &'d Clue {
    definition.clues.iter().find(|it| it.id == id).unwrap()
}

fn clue_mut<'d>(definition: &'d mut HuntDefinition, id: &str) -> &'d mut Clue {
    definition.clues.iter_mut().find(|it| it.id == id).unwrap()
}

fn hash(definition: &HuntDefinition, id: &str, answer: &str) -> [u8; 32] {
    let clue = clue(definition, id);
    (clue.answer_rule(definition.answer_rule)).hash(&clue.answer_salt, answer)
}

macro_rules! answer {
    ($clue:literal, $answer:literal) => {
        Knob {
            get: |it| {
                (clue(it, $clue)
                    .answer_hashes
                    .contains(&hash(it, $clue, $answer)))
                .into()
            },
            set: |it, value| {
                let hash = hash(it, $clue, $answer);
                let hashes = &mut clue_mut(it, $clue).answer_hashes;
                hashes.retain(|it| *it != hash);
                hashes.extend((value % 2 == 1).then_some(hash));
            },
            setting: |it| Some(($clue, Setting::Answer(hash(it, $clue, $answer)))),
        }
    };
}

macro_rules! number {
    ($clue:literal, $field:ident, $setting:ident) => {
        Knob {
            get: |it| clue(it, $clue).$field,
            set: |it, value| clue_mut(it, $clue).$field = value,
            setting: |_| Some(($clue, Setting::$setting)),
        }
    };
}

pub(super) const KNOBS: [Knob; 9] = [
    answer!("a", "a"),
    answer!("a", "x"),
    answer!("b", "x"),
    number!("a", points, Points),
    number!("a", max_attempts, Attempts),
    number!("b", max_attempts, Attempts),
    Knob {
        get: |it| clue(it, "b").requires.len().try_into().unwrap(),
        set: |it, value| clue_mut(it, "b").requires = vec!["a".to_owned(); value as usize % 2],
        setting: |_| None,
    },
    Knob {
        get: |it| (it.time_per_solve_ms / 1_000).try_into().unwrap(),
        set: |it, value| it.time_per_solve_ms = 1_000 * u64::from(value),
        setting: |_| None,
    },
    // By hand, this one is changed by a whole definition.
    Knob {
        get: |it| clue(it, "c").points,
        set: |it, value| clue_mut(it, "c").points = value,
        setting: |_| None,
    },
];

#[derive(Clone)]
struct Timeline {
    /// The value at the start, and after each event by hand.
    values: Vec<u32>,
    /// The values before the first amendment since the knob was last changed by hand.
    unamended: Option<Vec<u32>>,
}

#[derive(Clone)]
pub(super) struct Timelines {
    present: HuntDefinition,
    knobs: [Timeline; KNOBS.len()],
}

impl Timelines {
    pub(super) fn new(present: HuntDefinition) -> Self {
        let knobs = KNOBS.map(|knob| Timeline {
            values: vec![(knob.get)(&present)],
            unamended: None,
        });
        Self { present, knobs }
    }

    pub(super) fn present(&self) -> HuntDefinition {
        self.present.clone()
    }

    /// Returns the definition at the start, and after each event by hand.
    pub(super) fn all(&self) -> impl Iterator<Item = HuntDefinition> {
        (0..self.knobs[0].values.len()).map(|at| {
            let mut definition = self.present();
            for (knob, timeline) in KNOBS.iter().zip(&self.knobs) {
                (knob.set)(&mut definition, timeline.values[at]);
            }
            definition
        })
    }

    /// Notes a change by hand, and returns its event; `None` if the definition would be invalid.
    pub(super) fn change_by_hand(&mut self, number: usize, value: u32) -> Option<Event> {
        let (knob, mut changed) = (&KNOBS[number], self.present());
        (knob.set)(&mut changed, value);
        if !changed.faults().is_empty() {
            return None;
        }
        let value = (knob.get)(&changed);
        if value != (knob.get)(&self.present) {
            self.knobs[number].unamended = None;
        }
        for (knob, timeline) in KNOBS.iter().zip(&mut self.knobs) {
            timeline.values.push((knob.get)(&changed));
            if let Some(values) = &mut timeline.unamended {
                values.push(*values.last().unwrap());
            }
        }
        self.present = changed;

        let Some((clue, setting)) = (knob.setting)(&self.present) else {
            return Some(redefinition(self.present()));
        };
        let kind = match setting {
            Setting::Answer(hash) => RulingKind::AnswersChanged {
                add: Vec::from_iter((value == 1).then_some(hash)),
                remove: Vec::from_iter((value == 0).then_some(hash)),
            },
            _ => RulingKind::ClueChanged {
                points: (setting == Setting::Points).then_some(value),
                max_attempts: (setting == Setting::Attempts).then_some(value),
            },
        };
        Some(ruling("", clue, kind))
    }

    /// Returns the timelines after an amendment to `wanted` that names a knob. Returns `None` for an
    /// invalid definition, and for new hashes of a replaced answer, whose text only the script knows.
    pub(super) fn amended(&self, wanted: &HuntDefinition, named: Option<usize>) -> Option<Self> {
        let mut amended = Self {
            present: wanted.clone(),
            knobs: self.knobs.clone(),
        };
        for (number, (knob, timeline)) in KNOBS.iter().zip(&mut amended.knobs).enumerate() {
            let Timeline { values, unamended } = timeline;
            let is_replaced =
                (unamended.iter().flatten().chain(&*values)).any(|it| *it != values[0]);
            if is_replaced && (knob.setting)(wanted) != (knob.setting)(&self.present) {
                return None;
            }
            let value = (knob.get)(wanted);
            if value != (knob.get)(&self.present) {
                unamended.get_or_insert_with(|| values.clone());
            } else if named != Some(number) {
                continue;
            }
            match unamended.as_ref().filter(|it| it.last() == Some(&value)) {
                Some(unamended) => values.clone_from(unamended),
                None => values.fill(value),
            }
        }
        let is_valid = amended.all().all(|it| it.faults().is_empty());
        is_valid.then_some(amended)
    }
}
