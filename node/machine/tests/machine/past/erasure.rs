//! Erased players and deleted hunts: the rules, and blanking (I37, I38).

use std::io::Read as _;

use bytes::Bytes;
use huntlog_machine::committed::{self, Filter};
use huntlog_machine::groups::{
    Ack, Control, GroupChange, GroupCommand, Key, OnRejected, Policy, Settle, Stale,
};
use huntlog_machine::{
    BatchResult, BlankedSnapshot, Blanker, Event, EventKind, EventOutcome, HuntDefinition,
    KeyWindow, LATEST_LEVEL, Limits, Machine, Refusal, RejectReason, Ruling, RulingKind, View,
    answer_hash, encode_batch, encode_group_command, encode_raise_level,
};
use proptest::prelude::*;
use proptest::sample::select;

use super::keys::KEYS;
use super::plays::{
    CLUES, Entries, Game, HUNT, PLAYERS, any_latest_entries, any_play, definition, entries_of,
    plain_definition, ruling,
};
use super::what_if::{amend, board, what_if};
use super::{Shelf, describe};
use crate::groups;
use crate::support::{
    Replica, announce, attempt, batch, claim, create, custom, event, register, small_definition,
};

fn erase(player: &str) -> Event {
    ruling(player, "", RulingKind::PlayerErased)
}

fn delete(hunt: &str) -> Event {
    Event {
        hunt: hunt.into(),
        ..ruling("", "", RulingKind::HuntDeleted)
    }
}

fn cancel(hunt: &str, reason: &str) -> Event {
    let reason = reason.into();
    event(hunt, "", EventKind::HuntCancelled { reason })
}

fn report(player: &str, payload: &[u8]) -> Event {
    let player = player.into();
    Event {
        player,
        ..custom(HUNT, payload)
    }
}

fn rejections(game: &mut Game, events: Vec<Event>) -> Vec<Option<RejectReason>> {
    let outcome = game.append(1, events);
    let reason = |it: EventOutcome<'_>| match it {
        EventOutcome::Accepted { .. } => None,
        EventOutcome::Rejected(reason) => Some(reason),
        EventOutcome::LockedOut { .. } => Some(RejectReason::LockedOut),
    };
    outcome.iter().map(reason).collect()
}

/// Returns a game of the latest level whose hunt is running.
fn running() -> Game {
    let mut game = Game::new(LATEST_LEVEL, plain_definition());
    game.append(5_000, Vec::new());
    game
}

fn snapshot(view: &View) -> Vec<u8> {
    let mut bytes = Vec::new();
    view.write_to(&mut bytes).unwrap();
    bytes
}

/// Applies the log again, with the entries that are `chosen` blanked, and checks that nothing else
/// changes.
pub(crate) fn blanked(replica: &Replica, chosen: impl Fn(usize) -> bool) -> Replica {
    let view = replica.machine.view();
    let mut copy = Replica::with_limits(view.limits().clone());
    for (index, logged) in replica.log.iter().enumerate() {
        let Some(entry) = &logged.entry else {
            copy.blank();
            continue;
        };
        let blanked = view.blank_entry(entry, &logged.record).unwrap();
        assert!(blanked.is_none() || view.may_blank(entry));
        let blanked = blanked.filter(|_| chosen(index));
        if let Some(blanked) = &blanked {
            assert_eq!(view.blank_entry(blanked, &logged.record), Ok(None));
            let fingerprint = |it| huntlog_machine::EntryRef::decode(it).unwrap().fingerprint();
            assert_eq!(fingerprint(blanked), fingerprint(entry));
        }
        let applied = copy.apply_entry(blanked.unwrap_or(entry.clone()));
        let decisions = |record| huntlog_machine::record::without_changes(record).unwrap();
        let record = applied.expect("I37").record;
        assert_eq!(decisions(&record), decisions(&logged.record), "I37");
    }
    assert_eq!(copy.machine.view().state_hash(), view.state_hash(), "I37");
    copy
}

/// Cancels and deletes every hunt. An amendment has to end before that.
pub(crate) fn delete_all(replica: &mut Replica) {
    replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    let view = replica.machine.view().clone();
    for (number, hunt) in view.hunts(None, usize::MAX).enumerate() {
        let mut events = vec![cancel(hunt.id(), ""), delete(hunt.id())];
        if hunt.amending().is_some() {
            let mut ended = Ruling::new("", RulingKind::AmendmentEnded);
            ended.of_amendment = true;
            events.insert(0, event(hunt.id(), "", EventKind::Ruling(Box::new(ended))));
        }
        let session = huntlog_machine::key_session(crate::keys::OWNER, &format!("delete-{number}"));
        let command = encode_batch(&batch(&session, 0, 0, events))
            .with_key(crate::keys::OWNER, KeyWindow::Day);
        replica.apply(0, &[command]);
    }
    assert_eq!(replica.machine.view().hunt_count(), 0);
}

/// Generates plays in which players are erased, and a hunt may be deleted.
pub(crate) fn any_entries_with_erasures() -> impl Strategy<Value = Entries> {
    let more = prop_oneof![
        4 => select(&PLAYERS[..]).prop_map(erase),
        4 => select(&PLAYERS[..]).prop_map(|player| report(player, b"here")),
        1 => select(&[HUNT, "other"][..]).prop_map(delete),
    ];
    let more = prop::collection::vec((any::<prop::sample::Index>(), more), 1..8);
    (any_latest_entries(), more).prop_map(|(mut entries, more)| {
        for (place, event) in more {
            let place = place.index(entries.len());
            let events = &mut entries[place].1;
            events.insert(events.len() / 2, event);
        }
        entries
    })
}

/// Returns every event as a reader gets it.
fn read(replica: &Replica) -> Vec<String> {
    let mut blanker = Blanker::new(replica.machine.view());
    let mut all = Vec::new();
    for logged in &replica.log {
        let Some(entry) = &logged.entry else { continue };
        for committed in committed::events(entry, &logged.record).unwrap() {
            let mut committed = committed.unwrap();
            blanker.blank(&mut committed);
            let (event, effects) = (committed.event, Vec::from_iter(committed.effects));
            let (offset, is_erased) = (committed.offset, event.is_erased);
            all.push(format!(
                "{offset} {is_erased} {:?} {effects:?}",
                event.to_owned()
            ));
        }
    }
    all
}

fn any_changes() -> impl Strategy<Value = Vec<(usize, usize, u32)>> {
    prop::collection::vec((0..KEYS.len(), 0..CLUES.len(), 0..4_u32), 1..3)
}

fn changed(game: &Game, changes: &[(usize, usize, u32)]) -> Option<HuntDefinition> {
    let mut definition = game.replica.machine.view().hunt(HUNT)?.definition();
    for &(key, clue, number) in changes {
        if clue < definition.clues.len() && !definition.treasures.is_empty() {
            KEYS[key].1(&mut definition, clue, number);
        }
    }
    definition.faults().is_empty().then_some(definition)
}

proptest! {
    #[test]
    fn blanking_any_entries_changes_no_decision_read_or_what_if(
        entries in any_entries_with_erasures(),
        chosen in any::<u64>(),
        changes in any_changes(),
    ) {
        let game = Game::new(LATEST_LEVEL, definition()).play(&entries);
        let copy = blanked(&game.replica, |index| chosen >> (index % 64) & 1 == 1);
        prop_assert_eq!(read(&copy), read(&game.replica));
        let view = game.replica.machine.view();
        let restored = Machine::restore(&snapshot(view)[..], Limits::default()).unwrap();
        prop_assert_eq!(restored.view().state_hash(), view.state_hash());
        if let Some(definition) = changed(&game, &changes) {
            let [ours, theirs] = [&game.replica, &copy].map(|it| format!("{:?}", what_if(it, HUNT, &definition, &[])));
            prop_assert_eq!(ours, theirs);
        }
    }

    #[test]
    fn an_erasure_moves_nobody_in_a_what_if_that_accepts_no_further_answer(
        entries in any_latest_entries(),
        erased in prop::sample::subsequence(&PLAYERS[..], 1..=5),
        changes in any_changes(),
    ) {
        let mut game = Game::new(LATEST_LEVEL, definition()).play(&entries);
        let hashing = |it: &HuntDefinition| {
            let clues = it.clues.iter().map(|it| (it.id.clone(), it.answer_hashes.clone(), it.answer_salt.clone(), it.is_exact));
            (it.answer_rule, Vec::from_iter(clues))
        };
        let own = game.hunt().definition();
        let definition = changed(&game, &changes).filter(|it| hashing(it) == hashing(&own)).unwrap_or(own);
        let results = |game: &Game| {
            let what_if = what_if(&game.replica, HUNT, &definition, &[]);
            (board(game.hunt()), what_if.ranks, what_if.amendment.event_count)
        };
        game.append(0, Vec::new());
        let before = results(&game);
        game.append(0, erased.into_iter().map(erase).collect());
        prop_assert_eq!(results(&game), before);
    }

    #[test]
    fn a_play_of_any_level_keeps_its_moments_when_its_players_are_erased(
        level in 1..=LATEST_LEVEL,
        entries in entries_of(any_play()),
    ) {
        let mut game = Game::new(level, plain_definition()).play(&entries);
        let end_offset = game.replica.machine.view().end_offset();
        let moments = |replica: &Replica| {
            let moment = |offset| {
                let mut past = Shelf::of(replica).past(HUNT);
                let point = past.locate(huntlog_machine::past::Moment::Offset(offset)).ok()?;
                let fold = past.fold_to(point).unwrap();
                // Only `t` has a name.
                Some(describe(fold.hunt(), 0).replace("\"T\"", "\"\""))
            };
            Vec::from_iter((0..end_offset).step_by(3).map(moment))
        };
        let before = moments(&game.replica);
        prop_assert!(before.iter().any(Option::is_some));
        game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
        game.append(0, PLAYERS.map(erase).into());
        prop_assert_eq!(&moments(&game.replica), &before);
        prop_assert_eq!(moments(&blanked(&game.replica, |_| true)), before);
    }

    #[test]
    fn blanking_changes_no_acknowledgement(acts in groups::any_acts(), parks: bool) {
        let mut replica = Replica::new();
        groups::run(&mut replica, parks, &acts);
        delete_all(&mut replica);
        blanked(&replica, |_| true);
    }
}

#[test]
fn a_rewritten_log_and_its_snapshots_have_no_erased_text_and_all_others() {
    let mut game = running();
    let texts = |player: &str| {
        let text = |field: &str| format!("{field}-of-{player}");
        let registered = EventKind::PlayerRegistered {
            display_name: text("name"),
            hidden: false,
            early_by_ms: 0,
        };
        let adjusted = Ruling {
            reason: text("reason"),
            ..Ruling::new("", RulingKind::PointsAdjusted { delta: 1 })
        };
        let (display_name, reason) = (text("rename"), text("ban"));
        vec![
            event(HUNT, player, registered),
            attempt(HUNT, player, "a", &text("wrong")),
            attempt(HUNT, player, "b", &text("locked")),
            report(player, text("position").repeat(200).as_bytes()),
            ruling(player, "", RulingKind::PlayerRenamed { display_name }),
            event(HUNT, player, EventKind::Ruling(Box::new(adjusted))),
            event(HUNT, player, EventKind::PlayerDisqualified { reason }),
        ]
    };
    game.append(1, [texts("ada"), texts("bob")].concat());
    game.append(1, vec![ruling("", "", RulingKind::ScoreboardFrozen)]);
    let (early, early_digest) = (game.snapshot(), game.replica.machine.view().digest());
    game.append(1, vec![erase("ada"), report("ada", b"late-of-ada")]);
    let refused = batch("nobody", 0, 1, vec![report("ada", b"refused-of-ada")]);
    game.replica.append(0, &refused);
    game.append(
        1,
        vec![
            announce(HUNT, "", "news-of-all"),
            cancel(HUNT, "end-of-all"),
        ],
    );

    let found = |game: &Game, owner: &str| {
        let (view, mut bytes) = (game.replica.machine.view(), Vec::new());
        let mut base = BlankedSnapshot::new(&early[..], view.clone()).unwrap();
        base.read_to_end(&mut bytes).unwrap();
        let restored = Machine::restore(&bytes[..], Limits::default()).unwrap();
        assert_eq!(restored.view().digest(), early_digest);
        bytes.extend(snapshot(view));
        for logged in blanked(&game.replica, |_| true).log {
            bytes.extend(logged.entry.unwrap_or(Bytes::new()));
            bytes.extend(logged.record);
        }
        let text = String::from_utf8_lossy(&bytes)
            .to_lowercase()
            .replace('-', "");
        let fields = [
            "name", "wrong", "locked", "position", "rename", "reason", "ban", "late", "refused",
            "news", "end",
        ];
        fields
            .iter()
            .filter(|it| text.contains(&format!("{it}of{owner}")))
            .count()
    };
    assert_eq!(
        ["ada", "bob", "all"].map(|it| found(&game, it)),
        [0, 7, 2],
        "I39"
    );
    game.append(1, vec![delete(HUNT)]);
    assert_eq!(
        ["ada", "bob", "all"].map(|it| found(&game, it)),
        [0, 0, 0],
        "I39"
    );
}

#[test]
fn an_erased_player_keeps_the_score_and_causes_no_further_event() {
    let mut game = running();
    game.append(1, vec![register(HUNT, "t"), attempt(HUNT, "t", "a", "a")]);
    let before = board(game.hunt());
    let display_name = "new".into();
    let events = vec![
        erase("t"),
        erase("t"),
        erase("stranger"),
        report("p", b""),
        ruling("t", "", RulingKind::PointsAdjusted { delta: 0 }),
        report("t", b""),
        report("stranger", b""),
        register(HUNT, "stranger"),
        claim(HUNT, "t", "gold"),
        ruling("t", "", RulingKind::PlayerRenamed { display_name }),
    ];
    let expected = [[None; 5], [Some(RejectReason::PlayerErased); 5]].concat();
    assert_eq!(rejections(&mut game, events), expected);
    assert_eq!((game.hunt().name_of("t"), board(game.hunt())), ("", before));
}

/// With only the answers that were right at the time, the rival would get the treasure.
#[test]
fn an_amendment_after_an_erasure_leaves_a_treasure_that_an_earlier_one_gave() {
    let mut definition = plain_definition();
    definition.treasures[0].limit = 1;
    let mut game = Game::new(LATEST_LEVEL, definition.clone());
    let play = |player, answer| {
        [
            attempt(HUNT, player, "a", answer),
            claim(HUNT, player, "gold"),
        ]
    };
    game.append(5_000, [play("p", "variant"), play("q", "a")].concat());
    let variant = answer_hash(b"salt", "variant");
    definition.clues[0].answer_hashes.push(variant);
    amend(&mut game, &definition, &[]);
    let (add, remove) = (Vec::new(), vec![variant]);
    let removed = ruling("", "a", RulingKind::AnswersChanged { add, remove });
    game.append(1, vec![removed, erase("p")]);

    let mut definition = game.hunt().definition();
    definition.clues[0].points = 20;
    amend(&mut game, &definition, &[]);
    let gold = game.hunt().treasure_stats(9).next().unwrap();
    assert_eq!(
        (gold.winners, game.hunt().player("p").unwrap().points()),
        (vec!["p"], 25)
    );
}

#[test]
fn a_deleted_hunt_frees_its_place_but_not_its_id_and_can_still_be_read() {
    use RejectReason::{HuntDeleted, HuntsFull, IllegalTransition};
    let limits = Limits {
        hunts_max: 3,
        ..Limits::default()
    };
    let mut game = Game::with_limits(limits, LATEST_LEVEL, plain_definition());
    let new = |id: &str| create(id, small_definition());
    let events = vec![
        new("third"),
        new("fourth"),
        delete(HUNT),
        delete("other"),
        custom("other", b""),
    ];
    let expected = [
        None,
        Some(HuntsFull),
        Some(IllegalTransition),
        None,
        Some(HuntDeleted),
    ];
    assert_eq!(rejections(&mut game, events), expected);
    let deleted_at = game.replica.log.len() as u64 - 1;

    // `other` was due to start, and `third` has moved to its slot.
    game.append(9_000, Vec::new());
    let events = vec![
        new("other"),
        delete("other"),
        custom("other", b""),
        delete("third"),
    ];
    let expected = [
        Some(HuntDeleted),
        Some(HuntDeleted),
        Some(HuntDeleted),
        None,
    ];
    assert_eq!(rejections(&mut game, events), expected);
    let view = game.replica.machine.view();
    assert_eq!(
        Vec::from_iter(view.hunts(None, 9).map(|it| it.id())),
        [HUNT]
    );
    let filter = Filter {
        hunts: vec!["other".into()],
        ..Filter::default()
    };
    let next = [0, deleted_at, deleted_at + 1].map(|from| view.next_concerned(&filter, from));
    assert_eq!(next, [Some(2), Some(deleted_at), None]);
}

#[test]
fn deleted_hunts_count_towards_the_limit_of_ids_which_level_14_raises() {
    let limits = Limits {
        hunts_max: 3,
        ..Limits::default()
    };
    for (level, ids_max) in [(13, 30), (14, 1_500)] {
        let mut game = Game::with_limits(limits.clone(), level, plain_definition());
        let before = game.replica.machine.counters().hunt_ids;
        let mut churn = |id: String| {
            rejections(
                &mut game,
                vec![create(&id, small_definition()), delete(&id)],
            )[0]
        };
        let created = (0..1_600).take_while(|it| churn(it.to_string()).is_none());
        assert_eq!(created.count() as u64, ids_max - before);
        assert_eq!(game.replica.machine.counters().hunt_ids, ids_max);
    }
}

#[test]
fn marks_follow_late_events_and_keep_the_first_time_of_each_day() {
    const DAY_MS: u64 = 86_400_000;
    let mut game = running();
    let marks = |game: &Game| {
        let marks = game.replica.machine.view().erasure_marks().iter();
        Vec::from_iter(marks.map(|it| (game.replica.log.len() as u64 - it.log_index, it.time_ms)))
    };
    game.append(0, vec![erase("p")]);
    let first_ms = game.time_ms;
    game.append(9, vec![report("q", b"")]);
    assert_eq!(marks(&game), [(2, first_ms)]);
    game.append(9, vec![report("p", b"")]);
    assert_eq!(marks(&game), [(1, first_ms)]);
    game.append(DAY_MS, vec![erase("q")]);
    assert_eq!(marks(&game), [(2, first_ms), (1, game.time_ms)]);
    for _ in 0..20 {
        game.append(DAY_MS, vec![report("p", b"")]);
    }
    assert_eq!(marks(&game)[0], (16, game.time_ms - 15 * DAY_MS));
}

#[test]
fn a_group_forgets_erased_reasons_and_settles_a_deleted_hunt() {
    let mut game = running();
    let change = |game: &mut Game, change| {
        let group = "g".to_owned();
        (game.replica).apply(0, &[encode_group_command(&GroupCommand { group, change })]);
        game.replica.machine.view().group("g").unwrap().clone()
    };
    let policy = Policy {
        on_rejected: OnRejected::Retry,
        ..Policy::default()
    };
    let start = Some(0);
    let version = change(&mut game, GroupChange::Create { policy, start }).version;
    let joined = Settle {
        term: 1,
        version,
        joined: vec![("w".into(), 1)],
        ..Settle::default()
    };
    let key = Key::new(HUNT, "");
    let fence = change(&mut game, GroupChange::Settle(joined))
        .shards
        .grant_of(&key)
        .1;
    let keys =
        [(HUNT, "p"), (HUNT, "q"), (HUNT, ""), ("other", "p")].map(|it| Key::new(it.0, it.1));
    for key in &keys {
        let control = Control::Hold(key.clone(), "quote".into());
        change(
            &mut game,
            GroupChange::Control {
                request: 0,
                control,
            },
        );
    }
    game.append(0, vec![erase("p")]);
    let group = game.replica.machine.view().group("g").unwrap();
    let reasons = keys.map(|it| group.key(&it).unwrap().reason.clone().unwrap().to_string());
    assert_eq!(reasons, ["erased", "quote", "erased", "quote"]);

    let epoch = game.replica.epoch("w", "nonce");
    let acknowledge = |game: &mut Game, sequence, events| {
        let ack = Ack {
            group: "g".into(),
            worker: "w".into(),
            key: key.clone(),
            first_offset: 1,
            last_offset: 1,
            fence,
            replay: false,
        };
        let command = encode_batch(&batch("w", epoch, sequence, events)).with_acks(&[ack]);
        match game.replica.apply(0, &[command]).results.remove(0) {
            huntlog_machine::CommandResult::Batch(result) => result,
            other => panic!("{other:?}"),
        }
    };
    // The reason of this refusal depends on an answer that the deletion blanks.
    let refused = acknowledge(&mut game, 1, vec![attempt(HUNT, "q", "a", "a"); 2]);
    let why = Stale::Rejected(RejectReason::ClueSolved);
    assert!(
        matches!(refused, BatchResult::Refused(Refusal::AckStale { why: it, .. }) if it == why)
    );
    game.append(0, vec![cancel(HUNT, ""), delete(HUNT)]);
    let applied = acknowledge(&mut game, 2, vec![custom("other", b"")]);
    assert!(matches!(applied, BatchResult::Applied(_)), "{applied:?}");
    blanked(&game.replica, |_| true);
}

#[test]
fn only_a_ruling_with_a_text_needs_another_compaction_after_an_erasure() {
    let mut game = running();
    let marks = |game: &Game| game.replica.machine.view().erasure_marks().to_vec();
    game.append(0, vec![erase("p")]);
    let first = marks(&game);
    let adjusted = Ruling::new("", RulingKind::PointsAdjusted { delta: 1 });
    game.append(0, vec![erase("p"), ruling("p", "", adjusted.kind.clone())]);
    assert_eq!(marks(&game), first);
    let explained = Ruling {
        reason: "private".into(),
        ..adjusted
    };
    game.append(
        0,
        vec![event(HUNT, "p", EventKind::Ruling(Box::new(explained)))],
    );
    assert_ne!(marks(&game), first);
}
