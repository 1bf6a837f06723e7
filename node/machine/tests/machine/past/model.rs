//! A model of the rules of feature level 6, and of what level 8 changes in new hunts. It keeps plain
//! lists, and derives every statistic from them each time.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_machine::{
    Clue, Event, EventKind, EventOutcome, Hunt, HuntDefinition, LATEST_LEVEL, RulingKind,
    answer_hash,
};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::plays::{Entries, Game, HUNT, PLAYERS, any_entries, definition};
use crate::text;

#[derive(Clone, Default)]
struct Player {
    id: String,
    hidden: bool,
    early_by_ms: u64,
    points: u64,
    /// Each solved clue, with its offset and its points.
    solves: Vec<(String, u64, u64)>,
    attempts: Vec<String>,
    extra: BTreeMap<String, usize>,
    locked_until_ms: BTreeMap<String, u64>,
    has_gold: bool,
    has_hint: bool,
    /// The offsets of the claim, and of the last adjustment upwards.
    claim: Option<u64>,
    raise: Option<u64>,
    adjusted: i64,
}

impl Player {
    fn has(&self, clue: &str) -> bool {
        self.solves.iter().any(|(solved, ..)| solved == clue)
    }

    fn last_gain(&self) -> Option<u64> {
        let solves = self.solves.iter().filter(|it| it.2 > 0).map(|it| it.1);
        solves
            .chain(self.claim.filter(|_| self.has_gold))
            .chain(self.raise.filter(|_| self.adjusted > 0))
            .max()
    }

    /// Takes points, and returns the effect if there are too few and `says_so`.
    fn deduct(&mut self, points: u64, says_so: bool) -> Vec<String> {
        let applied = points.min(self.points);
        self.points -= applied;
        Vec::from_iter((says_so && applied < points).then(|| format!("only {applied} of {points}")))
    }

    fn used(&self, clue: &str) -> usize {
        let attempts = self.attempts.iter().filter(|it| *it == clue).count();
        attempts.saturating_sub(self.extra.get(clue).copied().unwrap_or(0))
    }
}

#[derive(Clone, Default)]
struct Model {
    definition: HuntDefinition,
    players: Vec<Player>,
    released: BTreeSet<String>,
    time_ms: u64,
    started_ms: Option<u64>,
    was_frozen: bool,
    frozen: Option<Box<Model>>,
    is_level_8: bool,
    is_level_12: bool,
    is_level_13: bool,
    /// The clue, treasure or finish of each rank that was given.
    ranked: Vec<String>,
}

type Decided = Result<Vec<String>, String>;

fn refuse<T>(reason: &str) -> Result<T, String> {
    Err(format!("rejected {reason}"))
}

impl Model {
    fn tick(&mut self, time_ms: u64) {
        self.time_ms = time_ms;
        if time_ms >= 5_000 {
            self.started_ms.get_or_insert(time_ms);
        }
        if time_ms >= 40_000 && !self.was_frozen {
            self.freeze();
        }
    }

    fn freeze(&mut self) {
        self.was_frozen = true;
        self.frozen = Some(Box::new(self.clone()));
    }

    fn seen(&self) -> impl Iterator<Item = &Player> {
        self.players.iter().filter(|player| !player.hidden)
    }

    /// Returns the rank of a player who has just achieved `what`, as others who `have` it have.
    fn rank(&mut self, who: usize, what: &str, have: impl Fn(&Player) -> bool) -> usize {
        if self.players[who].hidden {
            return 0;
        }
        self.ranked.push(what.to_owned());
        match self.is_level_8 {
            true => self.ranked.iter().filter(|it| *it == what).count(),
            false => self.seen().filter(|it| have(it)).count(),
        }
    }

    fn clue(&mut self, id: &str) -> &mut Clue {
        self.definition
            .clues
            .iter_mut()
            .find(|clue| clue.id == id)
            .unwrap()
    }

    fn open(&self, player: &Player) -> Vec<String> {
        let start_ms = self
            .started_ms
            .or((player.early_by_ms > 0).then_some(5_000));
        let since_ms =
            start_ms.and_then(|start_ms| (self.time_ms + player.early_by_ms).checked_sub(start_ms));
        let is_after = |after_ms| {
            since_ms
                .is_some_and(|since_ms| since_ms + 2_000 * player.solves.len() as u64 >= after_ms)
        };
        let unlocked = [
            ("a", true),
            ("b", player.has("a")),
            ("c", is_after(10_000)),
            ("d", player.solves.len() >= 2 || is_after(30_000)),
            ("e", player.has("b") || player.has("c")),
        ];
        let open = unlocked
            .into_iter()
            .filter(|(clue, is)| (*is || self.released.contains(*clue)) && !player.has(clue));
        open.map(|(clue, _)| clue.to_owned()).collect()
    }

    fn shown(&self, player: &Player) -> Vec<String> {
        if self.time_ms + player.early_by_ms < 5_000 {
            return Vec::new();
        }
        self.open(player)
    }

    fn solve(&mut self, who: usize, clue: &str, offset: u64, points: u64) -> Vec<String> {
        let before = self.open(&self.players[who]);
        self.players[who]
            .solves
            .push((clue.to_owned(), offset, points));
        self.players[who].points += points;
        let player = &self.players[who].clone();
        let rank = self.rank(who, clue, |it| it.has(clue));
        let mut effects = vec![format!("{clue} solved #{rank} +{points}")];
        effects.extend(
            self.open(player)
                .iter()
                .filter(|it| !before.contains(it))
                .map(|it| format!("{it} unlocked")),
        );
        effects.extend((player.solves.len() == 5).then(|| {
            format!(
                "hunt won #{}",
                self.rank(who, "all", |it| it.solves.len() == 5)
            )
        }));
        effects
    }

    fn decide(&mut self, event: &Event, offset: u64) -> Decided {
        let who = self
            .players
            .iter()
            .position(|player| player.id == event.player);
        match &event.kind {
            EventKind::Ruling(ruling) => self.rule(who, &ruling.clue, &ruling.kind, offset),
            EventKind::Custom { .. } if self.is_level_13 => Ok(Vec::new()),
            _ if self.time_ms >= 60_000 => refuse("HUNT_OVER"),
            EventKind::Custom { .. } => Ok(Vec::new()),
            EventKind::PlayerRegistered { .. } if who.is_some() => refuse("PLAYER_EXISTS"),
            EventKind::PlayerRegistered { .. } => {
                self.players.push(Player {
                    id: event.player.clone(),
                    ..Player::default()
                });
                Ok(Vec::new())
            }
            _ if self.time_ms + who.map_or(0, |who| self.players[who].early_by_ms) < 5_000 => {
                refuse("HUNT_NOT_RUNNING")
            }
            kind => self.play(
                who.map_or_else(|| refuse("PLAYER_UNKNOWN"), Ok)?,
                kind,
                offset,
            ),
        }
    }

    fn play(&mut self, who: usize, kind: &EventKind, offset: u64) -> Decided {
        let (open, winners) = (
            self.open(&self.players[who]),
            self.seen().filter(|it| it.has_gold).count(),
        );
        let (time_ms, definition) = (self.time_ms, self.definition.clone());
        let player = &mut self.players[who];
        match kind {
            EventKind::ClueAttempted { clue, .. } | EventKind::HintTaken { clue, .. }
                if player.has(clue) =>
            {
                refuse("CLUE_SOLVED")
            }
            EventKind::ClueAttempted { clue, .. } | EventKind::HintTaken { clue, .. }
                if !open.contains(clue) =>
            {
                refuse("CLUE_LOCKED")
            }
            EventKind::ClueAttempted { clue, answer } => {
                let known = definition.clues.iter().find(|it| it.id == *clue).unwrap();
                if (1..=player.used(clue)).contains(&(known.max_attempts as usize)) {
                    return refuse("ATTEMPTS_EXHAUSTED");
                }
                if let Some(until_ms) = player.locked_until_ms.get(clue).filter(|it| time_ms < **it)
                {
                    return refuse(&format!("LOCKED_OUT until {until_ms}"));
                }
                player.attempts.push(clue.clone());
                if known.answer_hashes.contains(&answer_hash(b"salt", answer)) {
                    return Ok(self.solve(who, clue, offset, known.points.into()));
                }
                let pause_ms = [0, 0, 1_000, 3_000]
                    .get(player.used(clue))
                    .unwrap_or(&5_000);
                player
                    .locked_until_ms
                    .extend((clue == "a").then(|| (clue.clone(), time_ms + pause_ms)));
                Ok(vec![format!("{clue} wrong")])
            }
            EventKind::HintTaken { .. } if player.has_hint => refuse("HINT_ALREADY_TAKEN"),
            EventKind::HintTaken { .. } => {
                let cost = player.points.min(15);
                player.has_hint = true;
                let cut = player.deduct(15, self.is_level_8);
                Ok([vec![format!("e/look revealed -{cost}")], cut].concat())
            }
            _ if player.has_gold => refuse("TREASURE_ALREADY_WON"),
            _ if !player.has("a") => refuse("TREASURE_LOCKED"),
            _ if winners == 2 && !player.hidden => refuse("TREASURE_EXHAUSTED"),
            _ => {
                (player.has_gold, player.points) = (true, player.points + 5);
                player.claim = Some(offset);
                let rank = self.rank(who, "gold", |it| it.has_gold);
                Ok(vec![format!("gold won #{rank} +5")])
            }
        }
    }

    fn rule(&mut self, who: Option<usize>, clue: &str, kind: &RulingKind, offset: u64) -> Decided {
        use RulingKind::*;
        let who = who.map_or_else(|| refuse("PLAYER_UNKNOWN"), Ok);
        match kind {
            AttemptsGranted { .. } | ScoreboardFrozen | ClueReleased if self.time_ms >= 60_000 => {
                return refuse("HUNT_OVER");
            }
            ScoreboardFrozen if self.started_ms.is_none() => {
                return refuse("HUNT_NOT_RUNNING");
            }
            ScoreboardFrozen if self.frozen.is_none() => self.freeze(),
            ScoreboardThawed if self.frozen.is_some() => {
                (self.frozen, self.was_frozen) = (None, self.time_ms >= 40_000)
            }
            ScoreboardFrozen | ScoreboardThawed => return refuse("ILLEGAL_TRANSITION"),
            ClueReleased => {
                return Ok(Vec::from_iter(
                    self.released
                        .insert(clue.to_owned())
                        .then(|| format!("{clue} unlocked")),
                ));
            }
            AnswersChanged { add, remove } => {
                let clue = self.clue(clue);
                let answers = Vec::from_iter(
                    clue.answer_hashes
                        .iter()
                        .filter(|it| !remove.contains(it))
                        .chain(add)
                        .copied(),
                );
                if answers.is_empty() {
                    return refuse("DEFINITION_INVALID");
                }
                clue.answer_hashes = answers;
            }
            ClueChanged {
                points,
                max_attempts,
            } => {
                let clue = self.clue(clue);
                (clue.points, clue.max_attempts) = (
                    points.unwrap_or(clue.points),
                    max_attempts.unwrap_or(clue.max_attempts),
                );
            }
            ClueCredited {
                attempt_offset,
                without_points,
                ..
            } => {
                let (who, at) = (who?, attempt_offset.unwrap_or(offset).min(offset));
                let points = u64::from(self.clue(clue).points) * u64::from(!without_points);
                match self.players[who]
                    .solves
                    .iter_mut()
                    .find(|(solved, ..)| solved == clue)
                {
                    None => return Ok(self.solve(who, clue, at, points)),
                    Some(_) if attempt_offset.is_none() => return refuse("CLUE_SOLVED"),
                    Some(solve) => solve.1 = at,
                }
            }
            ClueRevoked => {
                let who = who?;
                let before = self.shown(&self.players[who]);
                let player = &mut self.players[who];
                let Some(place) = player.solves.iter().position(|(solved, ..)| solved == clue)
                else {
                    return refuse("CLUE_NOT_SOLVED");
                };
                let points = player.solves.remove(place).2;
                let cut = player.deduct(points, self.is_level_8);
                if !self.is_level_12 {
                    return Ok(cut);
                }
                let mut effects = vec![format!("{clue} revoked")];
                effects.extend((player.solves.len() == 4).then(|| "win revoked".to_owned()));
                let after = self.shown(&self.players[who]);
                for (from, to, verb) in [(&before, &after, "locked"), (&after, &before, "unlocked")]
                {
                    let changed = from.iter().filter(|clue| !to.contains(clue));
                    effects.extend(changed.map(|clue| format!("{clue} {verb}")));
                }
                return Ok([effects, cut].concat());
            }
            PointsAdjusted { delta } => {
                let player = &mut self.players[who?];
                player.adjusted += delta;
                if *delta <= 0 {
                    return Ok(player.deduct(delta.unsigned_abs(), self.is_level_8));
                }
                (player.points, player.raise) =
                    (player.points + delta.unsigned_abs(), Some(offset));
            }
            AttemptsGranted { extra } => {
                let player = &mut self.players[who?];
                *player.extra.entry(clue.to_owned()).or_default() += *extra as usize;
                player.locked_until_ms.remove(clue);
            }
            PlayerVisibilityChanged { hidden } => {
                let (who, winners) = (who?, self.seen().filter(|it| it.has_gold).count());
                let player = &mut self.players[who];
                let loses_gold = player.hidden && !hidden && player.has_gold && winners == 2;
                player.has_gold &= !loses_gold;
                player.hidden = *hidden;
                if let Some(then) = self.frozen.as_mut().and_then(|it| it.players.get_mut(who)) {
                    then.hidden |= hidden;
                }
                return Ok(player.deduct(5 * u64::from(loses_gold), self.is_level_8));
            }
            other => unreachable!("{other:?}"),
        }
        Ok(Vec::new())
    }

    fn compare(&self, hunt: &Hunt) {
        let mut board = Vec::from_iter(self.seen().map(|it| {
            (
                &*it.id,
                it.points,
                it.solves.iter().map(|solve| solve.1).max(),
            )
        }));
        board.sort_by_key(|(id, points, last)| {
            let player = self.seen().find(|it| it.id == *id).unwrap();
            let gain = player.last_gain().filter(|_| self.is_level_8);
            (u64::MAX - points, gain, last.unwrap_or(u64::MAX))
        });
        let rows = hunt.scoreboard(0, 9).rows.into_iter();
        assert_eq!(
            Vec::from_iter(rows.map(|it| (
                it.player,
                it.points,
                it.last_solve.map(|solve| solve.offset)
            ))),
            board
        );
        for stats in hunt.clue_stats() {
            let attempts = self
                .seen()
                .flat_map(|it| &it.attempts)
                .filter(|it| *it == stats.clue)
                .count();
            assert_eq!(
                (stats.attempts as usize, stats.solves as usize),
                (
                    attempts,
                    self.seen().filter(|it| it.has(stats.clue)).count()
                )
            );
        }
        let winners = BTreeSet::from_iter(hunt.treasure_stats(9).flat_map(|it| it.winners));
        assert_eq!(
            winners,
            self.seen()
                .filter(|it| it.has_gold)
                .map(|it| &*it.id)
                .collect(),
            "I8"
        );
        assert_eq!(
            hunt.finishers() as usize,
            self.seen().filter(|it| it.solves.len() == 5).count()
        );
        for model in &self.players {
            let player = hunt.player(&model.id).unwrap();
            assert_eq!(
                (player.points(), player.is_hidden()),
                (model.points, model.hidden)
            );
            assert_eq!(
                Vec::from_iter(player.open_clues(self.time_ms)),
                self.shown(model)
            );
        }
    }
}

/// Plays on the machine and the model, and returns the outcomes.
fn run(level: u32, entries: Entries) -> Vec<String> {
    let mut game = Game::new(level, definition());
    let player = |&id: &&str| Player {
        id: id.into(),
        hidden: id == "r",
        early_by_ms: 3_000 * u64::from(id == "s"),
        ..Player::default()
    };
    let mut model = Model {
        definition: definition(),
        players: PLAYERS[..4].iter().map(player).collect(),
        is_level_8: level >= 8,
        is_level_12: level >= 12,
        is_level_13: level >= 13,
        ..Model::default()
    };
    let mut all = Vec::new();
    for (step_ms, events) in entries {
        let outcomes = game.append(step_ms, events.clone());
        model.tick(game.time_ms);
        for (event, outcome) in events
            .iter()
            .zip(&outcomes)
            .filter(|(event, _)| event.hunt == HUNT)
        {
            let (offset, decided) = match outcome {
                EventOutcome::Accepted {
                    offset, effects, ..
                } => (offset, Ok(effects.map(|it| text::effect(&it)).collect())),
                rejected => (0, Err(text::outcome(&rejected))),
            };
            assert_eq!(decided, model.decide(event, offset), "{event:?}");
            all.push(format!("{decided:?}"));
        }
        model.compare(game.hunt());
        assert_eq!(game.hunt().frozen().is_some(), model.frozen.is_some());
        if let Some((frozen, then)) = game.hunt().frozen().zip(model.frozen.as_ref()) {
            then.compare(&frozen.hunt);
        }
    }
    all
}

proptest! {
    #[test]
    fn the_machine_matches_the_model(level in 7..=LATEST_LEVEL, entries in any_entries()) {
        run(level, entries);
    }
}

#[test]
fn the_random_plays_reach_every_new_decision() {
    let mut runner = TestRunner::deterministic();
    let outcomes = (0..100).flat_map(|_| {
        run(
            LATEST_LEVEL,
            any_entries().new_tree(&mut runner).unwrap().current(),
        )
    });
    let outcomes = Vec::from_iter(outcomes).concat();
    for wanted in [
        "LOCKED_OUT",
        "CLUE_NOT_SOLVED",
        "ATTEMPTS_EXHAUSTED",
        "DEFINITION_INVALID",
        "ILLEGAL_TRANSITION",
        "TREASURE_EXHAUSTED",
        "HUNT_OVER",
        "solved #0",
        "gold won #0",
        "hunt won #1",
        "c unlocked",
        "d unlocked",
        "e unlocked",
        "only 0 of",
    ] {
        assert!(outcomes.contains(wanted), "{wanted}");
    }
}
