//! Random plays of one hunt, with every rule and ruling.

use huntlog_machine::{
    BatchOutcome, BatchResult, Claim, Clue, Event, EventKind, Hint, HuntDefinition, LEVEL_RULINGS,
    Limits, Lockout, Progress, RequiredCount, Ruling, RulingKind, Timestamp, answer_hash,
    encode_raise_level,
};
use proptest::prelude::*;
use proptest::sample::select;

use crate::support::{
    Replica, attempt, batch, claim, clue, create, custom, event, register, treasure,
};

pub(crate) const HUNT: &str = "h";
pub(super) const PLAYERS: [&str; 5] = ["p", "q", "r", "s", "t"];
pub(super) const CLUES: [&str; 5] = ["a", "b", "c", "d", "e"];

pub(super) fn seconds(seconds: i64) -> Option<Timestamp> {
    Some(Timestamp { seconds, nanos: 0 })
}

/// Returns a definition that feature level 1 can hold.
pub(super) fn plain_definition() -> HuntDefinition {
    let mut clues = vec![
        clue("a", &[]),
        clue("b", &["a"]),
        clue("c", &[]),
        clue("d", &["b"]),
        clue("e", &[]),
    ];
    clues[2].max_attempts = 2;
    clues[4].hints = vec![Hint {
        id: "look".into(),
        cost: 15,
    }];
    HuntDefinition {
        clues,
        treasures: vec![treasure("gold", 2, &["a"])],
        starts_at: seconds(5),
        ends_at: seconds(60),
        ..HuntDefinition::default()
    }
}

pub(crate) fn definition() -> HuntDefinition {
    let mut definition = HuntDefinition {
        freeze_at: seconds(40),
        time_per_solve_ms: 2_000,
        ..plain_definition()
    };
    let count = |count, of: &[&str]| {
        Some(RequiredCount {
            count,
            of: of.iter().map(|&id| id.into()).collect(),
        })
    };
    definition.clues[0].lockout = Some(Lockout {
        after: 2,
        initial_ms: 1_000,
        factor: 3,
        max_ms: 5_000,
    });
    definition.clues[2].unlock_after_ms = Some(10_000);
    definition.clues[3] = Clue {
        requires_count: count(2, &[]),
        unlock_after_ms: Some(30_000),
        ..clue("d", &[])
    };
    definition.clues[4].requires_count = count(1, &["b", "c"]);
    definition
}

pub(crate) fn ruling(player: &str, clue: &str, kind: RulingKind) -> Event {
    event(
        HUNT,
        player,
        EventKind::Ruling(Box::new(Ruling::new(clue, kind))),
    )
}

/// Generates the events of players, which any feature level can hold.
pub(super) fn any_play() -> impl Strategy<Value = Event> + Clone {
    let place = || (select(&PLAYERS[..]), select(&CLUES[..]));
    let hint = || EventKind::HintTaken {
        clue: "e".into(),
        hint: "look".into(),
    };
    prop_oneof![
        12 => place().prop_map(|(player, clue)| attempt(HUNT, player, clue, clue)),
        12 => (place(), select(&["x", "y"][..])).prop_map(|((player, clue), answer)| attempt(HUNT, player, clue, answer)),
        4 => place().prop_map(|(player, _)| attempt(HUNT, player, "a", "z")),
        3 => place().prop_map(|(player, _)| claim(HUNT, player, "gold")),
        2 => place().prop_map(move |(player, _)| event(HUNT, player, hint())),
        1 => place().prop_map(|(player, _)| register(HUNT, player)),
        // A large report makes the record repeat the entry's changes.
        5 => select(&[HUNT, "other"][..]).prop_map(|hunt| custom(hunt, &[7; 900])),
    ]
}

pub(crate) fn any_ruling() -> impl Strategy<Value = Event> + Clone {
    use RulingKind::*;
    let hashes = || select(&["x", "a", "c"][..]).prop_map(|it| vec![answer_hash(b"salt", it)]);
    let of_player = prop_oneof![
        3 => (prop::option::of(0..60_u64), any::<bool>()).prop_map(|(attempt_offset, without_points)| ClueCredited {
            attempt_offset,
            rejected_position: 0,
            solved_ms: None,
            without_points,
        }),
        3 => Just(ClueRevoked),
        2 => (-20..20_i64).prop_map(|delta| PointsAdjusted { delta }),
        2 => (0..3_u32).prop_map(|extra| AttemptsGranted { extra }),
        4 => any::<bool>().prop_map(|hidden| PlayerVisibilityChanged { hidden }),
    ];
    let of_hunt = prop_oneof![
        hashes().prop_map(|add| AnswersChanged {
            add,
            remove: Vec::new()
        }),
        hashes().prop_map(|remove| AnswersChanged {
            add: Vec::new(),
            remove
        }),
        (prop::option::of(0..20_u32), prop::option::of(0..4_u32)).prop_map(
            |(points, max_attempts)| ClueChanged {
                points,
                max_attempts
            }
        ),
        select(vec![ScoreboardFrozen, ScoreboardThawed, ClueReleased]),
    ];
    prop_oneof![
        2 => (select(&PLAYERS[..]), select(&CLUES[..]), of_player).prop_map(|(player, clue, kind)| ruling(player, clue, kind)),
        1 => (select(&CLUES[..]), of_hunt).prop_map(|(clue, kind)| ruling("", clue, kind)),
    ]
}

/// Generates the events that put a player out, or back in.
pub(super) fn any_status() -> impl Strategy<Value = Event> + Clone {
    (select(&PLAYERS[..]), 0..5).prop_map(|(player, which)| match which {
        0 => event(HUNT, player, EventKind::PlayerWithdrawn),
        1 | 2 => event(
            HUNT,
            player,
            EventKind::PlayerDisqualified {
                reason: String::new(),
            },
        ),
        _ => ruling(player, "", RulingKind::PlayerReinstated),
    })
}

/// Generates the events that feature level 8 adds or changes.
pub(crate) fn any_level_8_event() -> impl Strategy<Value = Event> + Clone {
    use RulingKind::*;
    let progress = (0..3_u32, 0..50_000_u64, 0..2_usize, 0..20_u32).prop_map(|it| Progress {
        attempts: it.0,
        locked_until_ms: it.1,
        hints: vec!["look".to_owned(); it.2],
        solve_points: it.3,
    });
    let claim =
        (0..3_u32, 0..60_u64, 0..2_u32).prop_map(|(place, offset, rejected_position)| Claim {
            place,
            offset,
            rejected_position,
        });
    let player = || select(&PLAYERS[..]);
    let replaced = DefinitionReplaced(Box::new(definition()));
    prop_oneof![
        4 => any_status(),
        2 => (player(), select(&CLUES[..]), progress).prop_map(|it| ruling(it.0, it.1, ProgressCorrected(it.2))),
        2 => (player(), prop::option::of(claim)).prop_map(|it| ruling(it.0, "gold", TreasureCorrected(it.1))),
        1 => (30..90_i64).prop_map(|it| ruling("", "", HuntRescheduled { ends_at: seconds(it).unwrap() })),
        1 => Just(ruling("", "", replaced)),
    ]
}

/// Generates the events that feature level 11 adds.
pub(crate) fn any_level_11_event() -> impl Strategy<Value = Event> + Clone {
    use RulingKind::*;
    let changes =
        prop::collection::vec((0..super::keys::KEYS.len(), 0..CLUES.len(), 0..4_u32), 1..4);
    let amended = (changes, prop::option::of(0..9_000_u64)).prop_map(|(changes, started_ms)| {
        let mut definition = Box::new(definition());
        for (key, clue, number) in changes {
            super::keys::KEYS[key].1(&mut definition, clue, number);
        }
        ruling(
            "",
            "",
            DefinitionAmended {
                definition,
                started_ms,
            },
        )
    });
    prop_oneof![
        amended,
        (select(&PLAYERS[..]), "[a-z]{0,3}").prop_map(|(player, display_name)| ruling(
            player,
            "",
            PlayerRenamed { display_name }
        )),
        (50..200_i64).prop_map(|it| ruling(
            "",
            "",
            HuntReopened {
                ends_at: seconds(it).unwrap()
            }
        )),
    ]
    .boxed()
}

/// Generates plays with every kind of event.
pub(crate) fn any_latest_entries() -> impl Strategy<Value = Entries> {
    entries_of(
        prop_oneof![8 => any_play(), 2 => any_ruling(), 1 => any_level_8_event(), 1 => any_level_11_event()],
    )
}

/// The entries of a play, each with the time since the one before.
pub(crate) type Entries = Vec<(u64, Vec<Event>)>;

pub(super) fn entries_of(event: impl Strategy<Value = Event>) -> impl Strategy<Value = Entries> {
    let step_ms = prop_oneof![2 => Just(0), 6 => 0..2_000_u64, 1 => 0..15_000_u64];
    prop::collection::vec((step_ms, prop::collection::vec(event, 0..7)), 1..45)
}

/// Generates plays in which the organisers take part.
pub(crate) fn any_entries() -> impl Strategy<Value = Entries> {
    entries_of(prop_oneof![4 => any_play(), 1 => any_ruling()])
}

/// A replica with one session.
pub(crate) struct Game {
    pub(crate) replica: Replica,
    pub(super) time_ms: u64,
    sequence: u64,
}

impl Game {
    /// Creates the hunt at feature `level`, with the first four players. From level 6 on, `r`
    /// is hidden and `s` is a tester.
    pub(crate) fn new(level: u32, definition: HuntDefinition) -> Self {
        Self::with_limits(Limits::default(), level, definition)
    }

    pub(crate) fn with_limits(limits: Limits, level: u32, definition: HuntDefinition) -> Self {
        let mut game = Self {
            replica: Replica::with_limits(limits),
            time_ms: 1_000,
            sequence: 0,
        };
        game.replica.epoch("s", "nonce");
        game.replica.apply(0, &[encode_raise_level(level)]);
        let has_testers = level >= LEVEL_RULINGS;
        let registered = |player: &str| {
            let (hidden, early_by_ms) = (
                has_testers && player == "r",
                3_000 * u64::from(has_testers && player == "s"),
            );
            event(
                HUNT,
                player,
                EventKind::PlayerRegistered {
                    display_name: String::new(),
                    hidden,
                    early_by_ms,
                },
            )
        };
        game.append(0, vec![create("other", plain_definition())]);
        // An attempt that comes before the creation, in the same entry.
        let setup = [
            attempt(HUNT, "p", "a", "a"),
            create(HUNT, definition),
            event(HUNT, "", EventKind::HuntOpened),
        ];
        game.append(
            1,
            setup
                .into_iter()
                .chain(PLAYERS[..4].iter().map(|it| registered(it)))
                .collect(),
        );
        game
    }

    /// Continues the game whose log `replica` has applied.
    pub(super) fn resume(replica: Replica) -> Self {
        let view = replica.machine.view();
        Self {
            time_ms: view.time_ms(),
            sequence: view.session("s").expect("opened").last_sequence,
            replica,
        }
    }

    pub(crate) fn play(mut self, entries: &Entries) -> Self {
        for (step_ms, events) in entries {
            self.append(*step_ms, events.clone());
        }
        self
    }

    pub(super) fn append(&mut self, step_ms: u64, events: Vec<Event>) -> BatchOutcome {
        (self.time_ms, self.sequence) = (self.time_ms + step_ms, self.sequence + 1);
        match self
            .replica
            .append(self.time_ms, &batch("s", 0, self.sequence, events))
        {
            BatchResult::Applied(outcome) => outcome,
            result => panic!("{result:?}"),
        }
    }

    pub(super) fn hunt(&self) -> &huntlog_machine::Hunt {
        self.replica.machine.view().hunt(HUNT).expect("created")
    }

    pub(super) fn snapshot(&self) -> Vec<u8> {
        let mut snapshot = Vec::new();
        self.replica
            .machine
            .view()
            .write_to(&mut snapshot)
            .expect("a Vec takes all");
        snapshot
    }
}
