//! I11: the size of an entry's results is bounded, even if a small entry unlocks very many
//! clues.

use crate::support::{Replica, attempt, batch, claim, clue, create, event, register, treasure};
use huntlog_machine::limits::{
    CLUES_MAX, ID_BYTES_MAX, RECORD_RESULTS_BYTES_MAX, WINNERS_PER_FRAME_MAX,
};
use huntlog_machine::{
    BatchOutcome, BatchResult, Clue, CommandResult, Effect, Event, EventKind, EventOutcome,
    HuntDefinition, LEVEL_RESULT_LIMITS, Limits, Machine, committed, encode_batch,
    encode_raise_level,
};

fn longest_id(number: usize) -> String {
    format!("{number:0>width$}", width = ID_BYTES_MAX)
}

/// Defines one clue that all others require. The others have the longest ids possible.
fn fan() -> HuntDefinition {
    let others = (1..CLUES_MAX).map(|number| clue(&longest_id(number), &["root"]));
    HuntDefinition {
        clues: [clue("root", &[])].into_iter().chain(others).collect(),
        ..HuntDefinition::default()
    }
}

const KEYS: usize = 40;

fn key(number: usize) -> String {
    format!("key {number}")
}

/// Defines a hunt whose clues are, in order: the key clues, which require nothing; clues that
/// require `root` and the keys selected by `is_required`; and `root` itself.
fn behind_keys(is_required: impl Fn(usize, usize) -> bool) -> HuntDefinition {
    let others = (KEYS..CLUES_MAX - 1).map(|number| {
        let keys = (0..KEYS).filter(|&key| is_required(number, key)).map(key);
        Clue {
            requires: keys.chain(["root".to_owned()]).collect(),
            ..clue(&longest_id(number), &[])
        }
    });
    let keys = (0..KEYS).map(|number| clue(&key(number), &[]));
    HuntDefinition {
        clues: keys.chain(others).chain([clue("root", &[])]).collect(),
        ..HuntDefinition::default()
    }
}

/// Returns a replica with a hunt and `players` players. Session `s` uses its first two batches
/// for this set-up.
fn set_up(
    limits: Limits,
    level: u32,
    definition: HuntDefinition,
    players: usize,
) -> (Replica, u64) {
    let mut replica = Replica::with_limits(limits);
    replica.apply(1, &[encode_raise_level(level)]);
    let epoch = replica.epoch("s", "nonce");
    let setup = vec![
        create("h", definition),
        event("h", "", EventKind::HuntOpened),
        event("h", "", EventKind::HuntStarted),
    ];
    replica.append(1, &batch("s", epoch, 1, setup));
    let registered = (0..players).map(|player| register("h", &player.to_string()));
    replica.append(1, &batch("s", epoch, 2, registered.collect()));
    (replica, epoch)
}

fn solve(players: std::ops::Range<usize>) -> Vec<Event> {
    players
        .map(|player| attempt("h", &player.to_string(), "root", "root"))
        .collect()
}

/// Returns two counts for each event: unlocked clues listed by name, and unlocked clues left
/// unnamed.
fn unlocked(outcome: &BatchOutcome) -> Vec<(usize, u32)> {
    let effects = outcome.iter().map(|outcome| match outcome {
        EventOutcome::Accepted { effects, .. } => effects,
        rejected => panic!("{rejected:?}"),
    });
    effects
        .map(|effects| {
            effects.fold((0, 0), |(named, further), effect| match effect {
                Effect::ClueUnlocked { .. } => (named + 1, further),
                Effect::FurtherUnlocked { count, .. } => (named, further + count),
                _ => (named, further),
            })
        })
        .collect()
}

/// Returns the digest, and the hash of the state.
fn decided_by(replica: &Replica) -> [String; 2] {
    let digest = replica.machine.view().digest().expect("applied").digest;
    [digest, replica.machine.view().state_hash()].map(|hash| hash.to_string())
}

fn applied(result: BatchResult) -> BatchOutcome {
    match result {
        BatchResult::Applied(outcome) | BatchResult::Duplicate(outcome) => outcome,
        result => panic!("{result:?}"),
    }
}

/// Without a limit, the answer to this request of 48 KB would have a gigabyte of names.
#[test]
fn unlocking_thousands_of_clues_for_many_players_keeps_a_small_record() {
    const PLAYERS: usize = 2_000;
    let (mut replica, epoch) = set_up(Limits::default(), LEVEL_RESULT_LIMITS, fan(), PLAYERS);
    let outcome = applied(replica.append(2, &batch("s", epoch, 3, solve(0..PLAYERS))));
    let others = CLUES_MAX - 1;
    assert_eq!(unlocked(&outcome), vec![(0, others as u32); PLAYERS]);
    let logged = replica.log.last().expect("just applied");
    assert!(logged.record.len() < 32 * PLAYERS);
    let entry = logged.entry.as_ref().expect("not a blank");
    let read = committed::events(entry, &logged.record).expect("sound");
    assert_eq!(read.filter(Result::is_ok).count(), PLAYERS);
    // The clues that are not named are found in the player's open clues.
    let last = replica
        .machine
        .view()
        .player("h", "1999")
        .expect("registered");
    assert_eq!(last.open_clues(0).count(), others);
}

/// At level 2, this release has the same digests and state as release 0.2.0, although it no
/// longer stores the name of every unlocked clue. Two batches are tried: one whose result fits
/// the budget for results, and one whose result is too large.
#[test]
fn level_2_keeps_its_digests_with_smaller_records() {
    const DECIDED: [[&str; 2]; 2] = [
        [
            "1dea34d590f885af255d0cb8dece758a",
            "5cb14c5ad35e8139b959734c2736af94",
        ],
        [
            "cb7a32a36ea24e7b846f6bd7e3f98003",
            "b8a73d63960d143232578fb7c96514c6",
        ],
    ];
    let limits = Limits {
        result_budget_bytes: 4 << 20,
        ..Limits::default()
    };
    let (mut replica, epoch) = set_up(limits, 2, fan(), 30);
    let others = CLUES_MAX - 1;
    let mut first = 0;
    for ((sequence, players), decided) in [(3, 5), (4, 20)].into_iter().zip(DECIDED) {
        let sent = batch("s", epoch, sequence, solve(first..first + players));
        first += players;
        let mut decided_now = replica.apply(2, &[encode_batch(&sent)]);
        let CommandResult::Batch(result) = decided_now.results.remove(0) else {
            panic!("a batch was sent");
        };
        let outcome = applied(result);
        assert_eq!(decided_by(&replica), decided);
        let is_cut = sequence == 4;
        assert_eq!(decided_now.record_is_cut, is_cut);
        let logged = replica.log.last().expect("just applied");
        assert_eq!(logged.record.len() < 1 << 20, is_cut);
        assert!(logged.record.len() <= RECORD_RESULTS_BYTES_MAX + 1024);
        // At level 2, a truncated record neither names nor counts the unlocked clues. The
        // effect that carries the count needs level 3.
        let told = if is_cut { (0, 0) } else { (others, 0) };
        let log_index = replica.log.len() as u64 - 1;
        let recorded = replica.recorded(log_index, &encode_batch(&sent));
        let recorded = unlocked(&recorded.expect("it was applied there"));
        assert_eq!(recorded, vec![told; players]);
        let told = if is_cut { (0, others as u32) } else { told };
        assert_eq!(unlocked(&outcome), vec![told; players]);
    }
}

/// Each player lacks a different key, and so unlocks different clues by the same answer.
/// At level 2, digests and state cover all names, and equal those of release 0.2.0.
#[test]
#[ignore = "slow: scripts/test --ci"]
fn players_who_unlock_different_clues_leave_a_small_record() {
    const DECIDED: [[&str; 2]; 2] = [
        [
            "92f392a6fda66a3679933bc6a0bfe152",
            "a2dc7e2a4da7ae13a74a2a7041d5704c",
        ],
        [
            "76b4e1eeb9ee5e01abbe858b4f28a924",
            "8856a9ed9147172035f8f71b9f9ea69c",
        ],
    ];
    let one_key = behind_keys(|number, key| number % KEYS == key);
    let all_but_one = behind_keys(|number, key| number % KEYS != key);
    for (definition, decided) in [one_key, all_but_one].into_iter().zip(DECIDED) {
        for level in [2, LEVEL_RESULT_LIMITS] {
            let limits = Limits {
                result_budget_bytes: 4 << 20,
                ..Limits::default()
            };
            let (mut replica, epoch) = set_up(limits, level, definition.clone(), KEYS);
            let solved = (0..KEYS).flat_map(|player| {
                let keys = (0..KEYS).filter(move |&key| key != player).map(key);
                keys.map(move |key| attempt("h", &player.to_string(), &key, &key))
            });
            replica.append(2, &batch("s", epoch, 3, solved.collect()));
            let outcome = applied(replica.append(2, &batch("s", epoch, 4, solve(0..KEYS))));
            let logged = replica.log.last().expect("just applied");
            assert!(logged.record.len() < 1 << 20);
            for (player, (named, further)) in unlocked(&outcome).into_iter().enumerate() {
                let player = replica.machine.view().player("h", &player.to_string());
                let open = player.expect("registered").open_clues(0).count();
                let lacking = 1;
                assert_eq!(named + further as usize + lacking, open);
            }
            if level < LEVEL_RESULT_LIMITS {
                assert_eq!(decided_by(&replica), decided);
            }
        }
    }
}

fn frames(snapshot: &[u8]) -> Vec<usize> {
    let mut rest = &snapshot[b"huntlog machine".len() + 1..];
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let digits = 1 + rest.iter().take_while(|byte| **byte >= 0x80).count();
        let (length, after) = rest.split_at(digits);
        let length = length.iter().rev();
        let length = length.fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
        frames.push(length);
        rest = &after[length..];
    }
    frames
}

/// Writing or reading a snapshot holds one frame in memory, so frames have a limit.
#[test]
fn snapshots_store_winners_in_frames_of_limited_size() {
    const PLAYERS: usize = 2 * WINNERS_PER_FRAME_MAX + 1;
    let definition = HuntDefinition {
        clues: vec![clue("root", &[])],
        treasures: vec![
            treasure("few", 5, &[]),
            treasure("all", PLAYERS as u32, &[]),
        ],
        ..HuntDefinition::default()
    };
    for level in [2, LEVEL_RESULT_LIMITS] {
        let (mut replica, epoch) = set_up(Limits::default(), level, definition.clone(), 0);
        let players: Vec<_> = (0..PLAYERS).map(longest_id).collect();
        let events = players.iter().flat_map(|player| {
            let claims = ["few", "all"].map(|treasure| claim("h", player, treasure));
            [register("h", player)].into_iter().chain(claims)
        });
        replica.append(2, &batch("s", epoch, 3, events.collect()));
        let mut snapshot = Vec::new();
        let view = replica.machine.view();
        let hash = view.write_to(&mut snapshot).expect("a Vec takes all");
        let restored = Machine::restore(snapshot.as_slice(), Limits::default()).expect("sound");
        assert_eq!(restored.view().state_hash(), hash);
        let hunt = restored.view().hunt("h").expect("created");
        let won: Vec<_> = hunt
            .treasure_stats(usize::MAX)
            .map(|stats| stats.winners)
            .collect();
        assert!(won[1] == players && won[0] == players[..5]);
        let largest = frames(&snapshot).into_iter().max().expect("some");
        let bytes_max = WINNERS_PER_FRAME_MAX * (ID_BYTES_MAX + 2) + 1024;
        assert_eq!(
            largest <= bytes_max,
            level == LEVEL_RESULT_LIMITS,
            "{largest}"
        );
    }
}
