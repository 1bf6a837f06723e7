//! The settings of clues that amendments make hold from the start.
//!
//! An amendment fixes single settings, and each answer is one. A change by hand before the
//! amendment no longer touches those settings. All other changes by hand count from their own time,
//! so an answer that was replaced was still right until then.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::{Archive, Change, Past, PastError, Point, Visitor};
use crate::{
    Clue, DecodeError, DefinitionFault, Hunt, HuntDefinition, KindRef, Ruling, RulingKind,
    Timestamp,
};

/// Something about a clue that rulings can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// Whether the answer with this hash is right.
    Answer([u8; 32]),
    /// The points for a solve.
    Points,
    /// The most attempts.
    Attempts,
}

/// A hash that no answer has. It keeps a clue valid while none of its answers is right.
const NO_ANSWER: [u8; 32] = [0; 32];

/// The value of a setting, with 1 for a right answer and 0 for a wrong one.
#[derive(Debug, Clone, Copy)]
struct Fixed {
    value: u32,
    /// The offset from which changes by hand apply again.
    until_offset: u64,
}

/// Fixed settings, by clue.
#[derive(Debug, Clone, Default)]
pub(super) struct Settings(BTreeMap<String, BTreeMap<Setting, Fixed>>);

/// The settings of a clue, without its wrong answers.
type Values = BTreeMap<Setting, u32>;

fn values(clue: &Clue) -> Values {
    let answers = clue.answer_hashes.iter();
    let numbers = [
        (Setting::Points, clue.points),
        (Setting::Attempts, clue.max_attempts),
    ];
    (answers
        .map(|hash| (Setting::Answer(*hash), 1))
        .chain(numbers))
    .collect()
}

fn values_of_ruling(kind: &RulingKind) -> Vec<(Setting, u32)> {
    match kind {
        RulingKind::AnswersChanged { add, remove } => {
            let removed = remove.iter().map(|hash| (Setting::Answer(*hash), 0));
            let added = add.iter().map(|hash| (Setting::Answer(*hash), 1));
            removed.chain(added).collect()
        }
        &RulingKind::ClueChanged {
            points,
            max_attempts,
        } => {
            let points = points.map(|value| (Setting::Points, value));
            let attempts = max_attempts.map(|value| (Setting::Attempts, value));
            points.into_iter().chain(attempts).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the rulings that give settings these values.
fn rulings_of(values: impl Iterator<Item = (Setting, u32)>) -> [Option<RulingKind>; 2] {
    let (mut add, mut remove, mut points, mut max_attempts) = (Vec::new(), Vec::new(), None, None);
    for (setting, value) in values {
        match setting {
            Setting::Answer(hash) if value == 1 => add.push(hash),
            Setting::Answer(hash) => remove.push(hash),
            Setting::Points => points = Some(value),
            Setting::Attempts => max_attempts = Some(value),
        }
    }
    [
        (add.len() + remove.len() > 0).then_some(RulingKind::AnswersChanged { add, remove }),
        (points.or(max_attempts)).map(|_| RulingKind::ClueChanged {
            points,
            max_attempts,
        }),
    ]
}

impl Settings {
    /// Returns the settings in which `definition` differs from `real`, and those that are `named`.
    pub(super) fn changed(
        real: &Hunt,
        definition: &HuntDefinition,
        named: &BTreeSet<(String, Setting)>,
    ) -> Self {
        let mut changed = Self::default();
        for clue in &definition.clues {
            let Some(index) = real.rules.clue(&clue.id) else {
                continue;
            };
            changed.fix_changes(&values(&real.rules.definition.clues[index]), clue, u64::MAX);
            let new = values(clue);
            let named = named.range((clue.id.clone(), Setting::Answer(NO_ANSWER))..);
            for (_, setting) in named.take_while(|it| it.0 == clue.id) {
                let value = new.get(setting).copied().unwrap_or(0);
                changed.fix(&clue.id, *setting, value, u64::MAX);
            }
        }
        changed
    }

    /// Fixes the settings in which `clue` differs from the `old` values.
    fn fix_changes(&mut self, old: &Values, clue: &Clue, until_offset: u64) {
        let new = values(clue);
        let settings = old.keys().chain(new.keys());
        for setting in settings.filter(|it| old.get(it) != new.get(it)) {
            let value = new.get(setting).copied().unwrap_or(0);
            self.fix(&clue.id, *setting, value, until_offset);
        }
    }

    fn fix(&mut self, clue: &str, setting: Setting, value: u32, until_offset: u64) {
        let fixed = Fixed {
            value,
            until_offset,
        };
        let of_clue = self.0.entry(clue.to_owned()).or_default();
        of_clue.insert(setting, fixed);
    }

    fn of_clue(&self, clue: &str) -> impl Iterator<Item = (Setting, u32)> {
        let fixed = self.0.get(clue).into_iter().flatten();
        fixed.map(|(setting, fixed)| (*setting, fixed.value))
    }

    pub(super) fn has_clue(&self, clue: &str) -> bool {
        self.0.contains_key(clue)
    }

    pub(super) fn value(&self, clue: &str, setting: Setting) -> Option<u32> {
        Some(self.0.get(clue)?.get(&setting)?.value)
    }

    /// Returns these settings, overridden by `later` ones.
    pub(super) fn then(&self, later: &Self) -> Self {
        let mut both = self.clone();
        for (clue, fixed) in &later.0 {
            both.0.entry(clue.clone()).or_default().extend(fixed);
        }
        both
    }

    /// Gives `clue` its first settings: the fixed ones, and otherwise those it was `created` with.
    pub(super) fn initialise(&self, clue: &mut Clue, created: Option<&Clue>) {
        let mut all = created.map(values).unwrap_or_default();
        all.extend(self.of_clue(&clue.id));
        let number = |setting| all.get(&setting).copied().unwrap_or(0);
        (clue.points, clue.max_attempts) = (number(Setting::Points), number(Setting::Attempts));
        let right = all.into_iter().filter_map(|it| match it {
            (Setting::Answer(hash), 1) => Some(hash),
            _ => None,
        });
        clue.answer_hashes = right.collect();
        if clue.answer_hashes.is_empty() {
            clue.answer_hashes.push(NO_ANSWER);
        }
    }

    /// Returns a change by hand at `offset` without the settings that are fixed then; `None` if
    /// nothing is left of it.
    pub(super) fn unfixed(&self, ruling: &Ruling, offset: u64) -> Option<RulingKind> {
        let fixed = self.0.get(&ruling.clue);
        let is_open = |(setting, _): &(Setting, u32)| {
            let fixed = fixed.and_then(|it| it.get(setting));
            fixed.is_none_or(|it| it.until_offset <= offset)
        };
        let open = values_of_ruling(&ruling.kind).into_iter().filter(is_open);
        let mut kind = rulings_of(open).into_iter().flatten().next()?;
        if let (RulingKind::AnswersChanged { add, .. }, Some(_)) = (&mut kind, fixed) {
            add.push(NO_ANSWER);
        }
        Some(kind)
    }

    /// Returns the rulings that fix the settings of `clue`. Those that it has already are left out,
    /// unless `all` are wanted.
    pub(super) fn rulings(&self, clue: &Clue, all: bool) -> [Option<RulingKind>; 2] {
        let present = values(clue);
        let is_due = |(setting, value): &(Setting, u32)| {
            all || present.get(setting).copied().unwrap_or(0) != *value
        };
        rulings_of(self.of_clue(&clue.id).filter(is_due))
    }
}

impl<A: Archive> Past<A> {
    /// Returns what the organisers have changed in `real` up to `point`. Fails if
    /// `changed` makes an answer wrong that has never been right, which is likely a typing error.
    pub(super) fn survey(
        &mut self,
        point: Point,
        real: &Hunt,
        changed: &Settings,
    ) -> Result<Amended, PastError<A::Error>> {
        let mut survey = Survey {
            point,
            amended: Amended::default(),
            unseen: changed.clone(),
            state_bytes: 0,
        };
        let is_wrong = |setting: &Setting, fixed: &mut Fixed| {
            matches!(setting, Setting::Answer(_)) && fixed.value == 0
        };
        (survey.unseen.0.values_mut()).for_each(|fixed| fixed.retain(is_wrong));
        survey.see_definition(&real.rules.definition);
        if !real.amended.is_empty() || survey.first_unseen().is_some() {
            // The bound is on the hunt's changes, not on how often they are read.
            let before = self.changes;
            let _ = self.walk((0, point.last_index()), false, &mut survey)?;
            self.changes = before;
        }
        match survey.first_unseen() {
            None => Ok(survey.amended),
            Some(clue) => Err(PastError::Definition(vec![DefinitionFault {
                path: "remove_answers".to_owned(),
                message: format!("one of them has never been a correct answer of `{clue}`"),
            }])),
        }
    }
}

/// The events in a hunt's history that affect how the events before them are judged.
#[derive(Debug, Default)]
pub(super) struct Amended {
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
    /// The offset of the last amendment of the whole definition.
    pub(super) redefined_offset: Option<u64>,
    /// The players who have been reassessed since.
    pub(super) reassessed: BTreeSet<String>,
    /// The clue and the offset of each player's last credit by an amendment, until the win is reassessed.
    credited: BTreeMap<String, (String, u64)>,
}

impl Amended {
    /// Returns the players whose last credit was not of their last solve, and so had no effect of a win.
    pub(super) fn credited_early(&self, real: &Hunt) -> BTreeSet<Arc<str>> {
        let players = self.credited.iter().filter_map(|(id, (credited, offset))| {
            let player = real.players.get(id.as_str())?;
            let (clue, solve) = player.solves(&real.rules).last()?;
            (clue != credited && solve?.at.offset <= *offset).then(|| Arc::clone(&player.id))
        });
        players.collect()
    }

    /// Returns whether `change` came after the hunt's end, and before that was reopened.
    pub(super) fn is_before_reopening(&self, change: &Change<'_>) -> bool {
        let next = self.reopenings.range(change.offset..).next();
        next.is_some_and(|(_, ended_at)| ended_at.due_ms() <= change.time_ms)
    }

    /// Returns the fixed settings, with those of the clues that `definition` adds to `real`.
    pub(super) fn with_added(&self, real: &Hunt, definition: &HuntDefinition) -> Settings {
        let (mut settings, none) = (self.settings.clone(), Values::new());
        for clue in definition.clues.iter().filter(|it| !real.has_clue(&it.id)) {
            settings.fix_changes(self.latest.get(&clue.id).unwrap_or(&none), clue, u64::MAX);
        }
        settings
    }
}

/// A pass over a hunt's changes of its definition.
struct Survey {
    point: Point,
    amended: Amended,
    /// The answers that the hunt has not had so far.
    unseen: Settings,
    state_bytes: u64,
}

impl Survey {
    fn see(&mut self, clue: &str, setting: Setting) {
        if let Some(unseen) = self.unseen.0.get_mut(clue) {
            unseen.remove(&setting);
        }
    }

    fn see_definition(&mut self, definition: &HuntDefinition) {
        self.amended.ends_at = definition.ends_at;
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
        self.amended.latest = clues.map(|it| (it.id.clone(), values(it))).collect();
        self.amended.settings = Settings::default();
    }

    fn see_ruling(&mut self, ruling: &Ruling, player: &str, offset: u64) {
        let fixed_bytes = size_of::<(Setting, Fixed)>() as u64;
        match &ruling.kind {
            RulingKind::DefinitionReplaced(definition) => {
                self.begin(definition);
                self.amended.replaced_offset = Some(offset);
            }
            RulingKind::DefinitionAmended { definition, .. } => {
                self.see_definition(definition);
                self.amended.redefined_offset = Some(offset);
                self.amended.reassessed.clear();
                for clue in &definition.clues {
                    let new = values(clue);
                    let old = self.amended.latest.entry(clue.id.clone()).or_default();
                    self.amended.settings.fix_changes(old, clue, offset);
                    let added = new.keys().filter(|it| !old.contains_key(it));
                    self.state_bytes += added.count() as u64 * fixed_bytes;
                    *old = new;
                }
            }
            RulingKind::PlayerReassessed { win, .. } => {
                self.amended.reassessed.insert(player.to_owned());
                if *win {
                    self.amended.credited.remove(player);
                }
            }
            RulingKind::ClueCredited { .. } if ruling.of_amendment => {
                self.amended
                    .credited
                    .insert(player.to_owned(), (ruling.clue.clone(), offset));
            }
            RulingKind::HuntRescheduled { ends_at } => self.amended.ends_at = Some(*ends_at),
            RulingKind::HuntReopened { ends_at } => {
                let ended_at = self.amended.ends_at.replace(*ends_at);
                (self.amended.reopenings).extend(ended_at.map(|it| (offset, it)));
            }
            _ => {}
        }
        for (setting, value) in values_of_ruling(&ruling.kind) {
            self.see(&ruling.clue, setting);
            let latest = self.amended.latest.entry(ruling.clue.clone()).or_default();
            match setting {
                Setting::Answer(_) if value == 0 => latest.remove(&setting),
                _ => latest.insert(setting, value),
            };
            if ruling.of_amendment {
                (self.amended.settings).fix(&ruling.clue, setting, value, offset);
                self.state_bytes += fixed_bytes;
            }
        }
    }

    fn first_unseen(&self) -> Option<&str> {
        let mut clues = self.unseen.0.iter();
        Some(clues.find(|(_, unseen)| !unseen.is_empty())?.0)
    }
}

impl<A: Archive> Visitor<A> for Survey {
    fn visit(&mut self, _: &Past<A>, change: &Change<'_>) -> Result<ControlFlow<()>, DecodeError> {
        if self.point.is_before(change.offset) {
            return Ok(ControlFlow::Break(()));
        }
        match change.event.kind {
            _ if change.rejected.is_some() => {}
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

/// The question that a what-if answers.
#[derive(Debug, Clone)]
pub struct Question {
    pub definition: HuntDefinition,
    /// Settings of clues that count as changed although they equal the hunt's, so that a change by
    /// hand can be extended to the past.
    pub named: BTreeSet<(String, Setting)>,
    /// The numbers of the changed outcomes to keep.
    pub listed: std::ops::Range<u64>,
    /// The highest feature level of the amendment's events.
    pub level: u32,
}
