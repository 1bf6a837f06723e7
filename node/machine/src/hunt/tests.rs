//! The rankings, and the shortcuts of corrections, against plain computations over all players.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::{
    Claim, Clue, EncodedRuling, Hint, HuntDefinition, LATEST_LEVEL, Progress, Ruling, RulingKind,
    Treasure, answer_hash,
};

const PLAYERS: &[&str] = &["p", "q", "r", "s"];
/// The ids of clues, treasures and hints alike.
const IDS: &[&str] = &["a", "b", "a", "b", "c"];

#[derive(Debug, Clone)]
enum Act {
    Play(KindRef<'static>),
    Rule(Ruling),
}

/// Makes a definition from ids of one letter each.
fn definition([clues, treasures, hints]: [&str; 3], allow_negative_points: bool) -> HuntDefinition {
    let hint = |id: char| Hint {
        id: id.into(),
        cost: 3,
    };
    let clue = |id: char| Clue {
        id: id.into(),
        points: 10,
        answer_hashes: vec![answer_hash(b"", "1")],
        hints: hints.chars().map(hint).collect(),
        ..Clue::default()
    };
    let treasure = |id: char| Treasure {
        id: id.into(),
        limit: 3,
        points: 5,
        ..Treasure::default()
    };
    HuntDefinition {
        clues: clues.chars().map(clue).collect(),
        treasures: treasures.chars().map(treasure).collect(),
        allow_negative_points,
        ..HuntDefinition::default()
    }
}

fn amended(ids: [&str; 3], allow_negative_points: bool) -> RulingKind {
    RulingKind::DefinitionAmended {
        definition: Box::new(definition(ids, allow_negative_points)),
        started_ms: None,
    }
}

fn solve(clue: &'static str) -> KindRef<'static> {
    KindRef::ClueAttempted {
        clue,
        answer: "1",
        normalised: "1",
    }
}

fn acts() -> impl Strategy<Value = Act> {
    let ids = prop_oneof![3 => Just("ab"), 1 => select(vec!["a", "ba", "abc", "cab"])];
    let definitions = (
        proptest::array::uniform3(ids),
        proptest::bool::weighted(0.2),
    );
    let claims = (0..3_u32, 0..80_u64).prop_map(|(place, offset)| Claim {
        place,
        offset,
        rejected_position: 0,
    });
    let rulings = prop_oneof![
        3 => definitions.prop_map(|(ids, is_negative)| amended(ids, is_negative)),
        3 => proptest::option::of(0..80_u64).prop_map(|attempt_offset| RulingKind::ClueCredited {
            attempt_offset,
            rejected_position: 0,
            solved_ms: None,
            without_points: false,
        }),
        2 => Just(RulingKind::ClueRevoked),
        2 => Just(RulingKind::PlayerReinstated),
        1 => Just(RulingKind::ProgressCorrected(Progress::default())),
        1 => (-40..10_i64).prop_map(|delta| RulingKind::PointsAdjusted { delta }),
        1 => any::<bool>().prop_map(|hidden| RulingKind::PlayerVisibilityChanged { hidden }),
        2 => proptest::option::of(claims).prop_map(RulingKind::TreasureCorrected),
    ];
    let plays = prop_oneof![
        5 => select(IDS).prop_map(solve),
        3 => select(IDS).prop_map(|treasure| KindRef::TreasureClaimed { treasure }),
        3 => (select(IDS), select(IDS)).prop_map(|(clue, hint)| KindRef::HintTaken { clue, hint }),
        1 => select(vec![KindRef::PlayerWithdrawn, KindRef::PlayerDisqualified { reason: "" }]),
    ];
    let rule = |(id, kind, of_amendment)| {
        Act::Rule(Ruling {
            of_amendment,
            ..Ruling::new(id, kind)
        })
    };
    prop_oneof![
        plays.prop_map(Act::Play),
        (select(IDS), rulings, any::<bool>()).prop_map(rule)
    ]
}

fn position(offset: u64, level: u32) -> Position {
    Position {
        offset,
        time_ms: offset,
        revision: offset,
        rejected_position: 0,
        tracks_changes: level >= 6,
        has_ranks: level >= 8,
        is_amendable: level >= 11,
        records_amendments: level >= 13,
    }
}

fn running_hunt(level: u32) -> Hunt {
    let rules = Rules::new(definition(["ab"; 3], false)).unwrap();
    let mut hunt = Hunt::created("h".into(), rules, position(0, level));
    hunt.state = HuntState::Running;
    for id in PLAYERS {
        hunt.register(id, "", false, 0, &Limits::default()).unwrap();
    }
    hunt
}

/// Returns whether the event is accepted.
fn apply(hunt: &mut Hunt, player: &str, act: &Act, level: u32) -> bool {
    let content;
    let kind = match act {
        Act::Play(kind) => *kind,
        Act::Rule(ruling) => {
            content = ruling.content();
            KindRef::Ruling(EncodedRuling {
                event_type: ruling.kind.event_type(),
                clue: &ruling.clue,
                content: &content,
                is_erased: false,
            })
        }
    };
    let event = EventRef {
        hunt_index: 0,
        hunt: "h",
        player,
        occurred_at: None,
        kind,
        is_erased: false,
        metadata: None,
    };
    let mut names = UnlockedNames::default();
    names.level = level;
    hunt.revision += 1;
    let at = position(hunt.revision, level);
    hunt.apply(&event, at, &Limits::default(), &mut names, &mut Vec::new())
        .is_ok()
}

fn assert_rankings(hunt: &Hunt) {
    let ranked = hunt
        .game
        .players
        .values()
        .filter(|player| player.is_ranked());
    let mut standings: Vec<_> = ranked.map(|player| player.standing()).collect();
    standings.sort();
    assert!(hunt.game.rankings.scoreboard.iter_from(0).eq(&standings));

    let mut finishers: Vec<_> = hunt.game.players.values().collect();
    finishers.retain(|player| !player.hidden && player.has_finished(&hunt.rules));
    assert_eq!(hunt.game.finishers as usize, finishers.len());
    finishers.retain(|player| player.holds_places());
    finishers.sort_by_key(|player| {
        (
            player.positions.last().map(Solve::order),
            player.registration,
        )
    });
    assert_eq!(hunt.game.rankings.finishes.len(), finishers.len());
    for id in hunt.game.players.keys() {
        let place = finishers.iter().position(|player| player.id == *id);
        assert_eq!(
            hunt.finish_rank(id) as usize,
            place.map_or(0, |place| place + 1)
        );
    }
}

/// Asserts that a new definition has had the result of reindexing every player.
fn assert_reindexed(before: &Hunt, after: &Hunt) {
    let (old, rules) = (&before.rules.definition, &after.rules);
    let clues: Vec<_> = old.clues.iter().map(|clue| rules.clue(&clue.id)).collect();
    let treasures: Vec<_> = old
        .treasures
        .iter()
        .map(|treasure| rules.treasure(&treasure.id))
        .collect();
    let hint = |&(clue, hint): &(usize, usize)| {
        let (id, clue) = (&old.clues[clue].hints[hint].id, clues[clue]?);
        let mut hints = rules.definition.clues[clue].hints.iter();
        Some((clue, hints.position(|hint| hint.id == *id)?))
    };
    for (id, actual) in &after.game.players {
        let mut expected = Player::clone(&before.game.players[id]);
        expected.add_points(0, rules);
        expected.reindex(&clues, &treasures, hint).unwrap();
        assert_eq!(actual.points, expected.points);
        assert_eq!(actual.gains, expected.gains);
        assert_eq!(actual.solved, expected.solved);
        assert_eq!(actual.attempts, expected.attempts);
        assert_eq!(actual.hints, expected.hints);
        assert_eq!(actual.treasures, expected.treasures);
        assert!((0..3).all(|clue| actual.has_solved(clue) == actual.solved.contains(&clue)));
    }
}

proptest! {
    #[test]
    fn rankings_and_new_definitions_match_the_plain_computation(
        first_level in select(vec![1, 6, 8, LATEST_LEVEL]),
        steps in proptest::collection::vec((select(PLAYERS), acts()), 0..100),
    ) {
        let mut hunt = running_hunt(first_level);
        let mut level = first_level;
        for (player, act) in steps {
            if matches!(act, Act::Rule(_)) {
                level = LATEST_LEVEL;
            }
            let before = hunt.clone();
            apply(&mut hunt, player, &act, level);
            assert_rankings(&hunt);
            assert_rankings(&before);
            if !Arc::ptr_eq(&before.rules, &hunt.rules) {
                assert_reindexed(&before, &hunt);
            }
        }

        // A restore derives the rankings from the players.
        let mut restored = Hunt::new("h".into(), Rules::clone(&hunt.rules), false);
        restored.game_mut().finishers = hunt.game.finishers;
        for player in hunt.game.players.values() {
            restored.add_player(Player::clone(player));
        }
        assert_rankings(&restored);
    }
}

#[test]
fn a_new_definition_copies_players_only_if_an_index_moves_and_never_their_solves() {
    for (ids, is_shared) in [("ab", true), ("abc", true), ("cab", false)] {
        let mut hunt = running_hunt(LATEST_LEVEL);
        assert!(apply(&mut hunt, "p", &Act::Play(solve("a")), LATEST_LEVEL));
        let before = Arc::clone(&hunt.game.players["p"]);
        let amendment = Act::Rule(Ruling::new("", amended([ids; 3], false)));
        assert!(apply(&mut hunt, "", &amendment, LATEST_LEVEL));
        assert_eq!(
            Arc::ptr_eq(&before, &hunt.game.players["p"]),
            is_shared,
            "{ids}"
        );
        assert!(Arc::ptr_eq(
            &before.positions,
            &hunt.game.players["p"].positions
        ));
    }
}
