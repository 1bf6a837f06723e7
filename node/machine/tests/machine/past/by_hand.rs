//! An amendment leaves the effects of events by hand, unless it is meant to overrule them.

use huntlog_machine::past::{Form, Question};
use huntlog_machine::{
    AnswerRule, Event, EventKind, HuntDefinition, LATEST_LEVEL, Ruling, RulingKind, Setting,
    answer_hash,
};

use super::Shelf;
use super::plays::{Game, HUNT, definition, ruling, seconds};
use super::what_if::{amend, answer, is_nothing, points_of, question, what_if};
use crate::support::{attempt, event};

fn answers_changed(remove: &[&str], add: &[&str]) -> Event {
    let hashes = |texts: &[&str]| texts.iter().map(|it| answer_hash(b"salt", it)).collect();
    let (remove, add) = (hashes(remove), hashes(add));
    ruling("", "a", RulingKind::AnswersChanged { add, remove })
}

/// Returns a `DefinitionAmended` by hand. A node marks every such event as an amendment's.
pub(super) fn redefinition(definition: HuntDefinition) -> Event {
    let kind = RulingKind::DefinitionAmended {
        definition: Box::new(definition),
        started_ms: None,
    };
    let marked = Ruling {
        of_amendment: true,
        ..Ruling::new("", kind)
    };
    event(HUNT, "", EventKind::Ruling(Box::new(marked)))
}

fn with_answers(answers: &[&str]) -> HuntDefinition {
    let mut changed = definition();
    changed.clues[0].answer_hashes = answers.iter().map(|it| answer_hash(b"salt", it)).collect();
    changed
}

fn amend_another_clue(game: &mut Game) {
    let mut changed = game.hunt().definition();
    changed.clues[2].points += 1;
    assert_eq!(amend(game, &changed, &[]).amendment.refusals, [""; 0]);
    assert!(is_nothing(&what_if(&game.replica, HUNT, &changed, &[])));
}

fn started() -> Game {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(5_000, Vec::new());
    game
}

#[test]
fn an_event_that_repeats_a_right_answer_does_not_undo_its_rejection() {
    let mut game = started();
    game.append(0, vec![answers_changed(&["a"], &["new"])]);
    amend(&mut game, &definition(), &[]);
    game.append(0, vec![answers_changed(&[], &["a", "new"])]);
    amend(&mut game, &with_answers(&["new"]), &[("a", answer("a"))]);
    game.append(0, vec![attempt(HUNT, "p", "a", "a")]);
    amend_another_clue(&mut game);
    assert_eq!(points_of(&game, "p"), 0);
}

#[test]
fn an_event_that_repeats_a_wrong_answer_does_not_undo_its_acceptance() {
    let mut game = started();
    game.append(0, vec![answers_changed(&[], &["uno"])]);
    amend(&mut game, &definition(), &[("a", answer("uno"))]);
    let guess = attempt(HUNT, "p", "a", "uno");
    game.append(0, vec![answers_changed(&["uno"], &[]), guess]);
    let accepting = with_answers(&["a", "uno"]);
    amend(&mut game, &accepting, &[("a", answer("uno"))]);
    assert_eq!(points_of(&game, "p"), 10);
}

#[test]
fn a_definition_by_hand_counts_only_for_later_play() {
    let mut game = started();
    let mut halved = definition();
    halved.clues[0].points = 5;
    let events = [
        attempt(HUNT, "p", "a", "a"),
        redefinition(halved),
        attempt(HUNT, "q", "a", "a"),
    ];
    game.append(0, events.into());
    amend_another_clue(&mut game);
    assert_eq!(["p", "q"].map(|it| points_of(&game, it)), [10, 5]);
}

#[test]
fn a_clue_with_a_release_or_a_grant_is_removed_only_on_purpose() {
    let grant = ruling("p", "e", RulingKind::AttemptsGranted { extra: 1 });
    for by_hand in [ruling("", "e", RulingKind::ClueReleased), grant] {
        let mut game = started();
        game.append(0, vec![by_hand]);
        let mut changed = definition();
        changed.clues.pop();
        let refused = refusals(&game, Form::File, &changed, &[]);
        assert!(refused[0].starts_with("clues[e] (removed)"), "{refused:?}");
        assert!(refused[0].contains("--overrule"), "{refused:?}");
        amend(&mut game, &changed, &[]);
        assert!(!game.hunt().has_clue("e"));
    }
}

#[test]
fn an_undo_gives_back_a_solve_that_was_kept_despite_the_limit() {
    let mut first = definition();
    first.clues[1].max_attempts = 2;
    let mut game = Game::new(LATEST_LEVEL, first.clone());
    let guesses = [("a", "x"), ("b", "no"), ("b", "no"), ("a", "a"), ("b", "b")];
    game.append(
        5_000,
        guesses.map(|it| attempt(HUNT, "p", it.0, it.1)).into(),
    );
    first.clues[0].answer_hashes.push(answer_hash(b"salt", "x"));
    amend(&mut game, &first, &[]);
    let mut stricter = first.clone();
    stricter.clues[1].max_attempts = 1;
    for (definition, points) in [(&stricter, 10), (&first, 20)] {
        amend(&mut game, definition, &[]);
        assert_eq!(points_of(&game, "p"), points);
    }
}

/// Returns the refusals of a change that is not meant to overrule anything.
fn refusals(
    game: &Game,
    form: Form,
    wanted: &HuntDefinition,
    named: &[(&str, Setting)],
) -> Vec<String> {
    let asked = Question {
        form,
        overrules: false,
        ..question(game.hunt(), wanted, named)
    };
    let mut past = Shelf::of(&game.replica).past(HUNT);
    let what_if = past.what_if(past.present(), game.hunt(), &asked);
    what_if.unwrap().amendment.refusals
}

/// Returns a hunt in which `p` has solved `a` before its answer leaked, and `q` has copied that.
fn leaked() -> Game {
    let mut game = started();
    let [honest, copied] = ["p", "q"].map(|player| attempt(HUNT, player, "a", "a"));
    game.append(0, vec![honest, answers_changed(&["a"], &["new"]), copied]);
    game
}

#[test]
fn a_file_that_reverts_a_correction_is_refused() {
    let mut game = leaked();
    let mut file = definition();
    file.clues[2].points = 1;
    let refused = refusals(&game, Form::File, &file, &[]);
    assert!(
        refused[0].starts_with("clues[a].answers: the file reverts"),
        "{refused:?}"
    );
    file.clues[0] = with_answers(&["new"]).clues.swap_remove(0);
    assert_eq!(refusals(&game, Form::File, &file, &[]), [""; 0]);

    // These changes need no replay.
    let stale = game.hunt().definition();
    let mut later = stale.clone();
    (later.ends_at, later.title) = (seconds(90), "corrected".to_owned());
    amend(&mut game, &later, &[]);
    let refused = refusals(&game, Form::File, &stale, &[]);
    assert!(refused[0].starts_with("ends_at: ") && refused[1].starts_with("title: "));
    assert_eq!(refusals(&game, Form::Options, &stale, &[]), [""; 0]);
}

#[test]
fn a_file_may_revert_an_earlier_file_but_no_option() {
    let amend_by_file = |game: &mut Game, wanted: &HuntDefinition| {
        let asked = Question {
            form: Form::File,
            ..question(game.hunt(), wanted, &[])
        };
        let mut past = Shelf::of(&game.replica).past(HUNT);
        let what_if = past.what_if(past.present(), game.hunt(), &asked).unwrap();
        game.append(0, what_if.amendment.events);
    };
    let mut game = started();
    game.append(0, vec![attempt(HUNT, "p", "a", "a")]);
    let mistyped = with_answers(&["aa"]);
    amend_by_file(&mut game, &mistyped);
    assert_eq!(points_of(&game, "p"), 0);
    assert_eq!(refusals(&game, Form::File, &definition(), &[]), [""; 0]);
    amend_by_file(&mut game, &definition());

    // A later file does not make the file from before an option current again.
    amend(&mut game, &with_answers(&["a", "x"]), &[]);
    amend_by_file(&mut game, &with_answers(&["a", "x", "y"]));
    let refused = refusals(&game, Form::File, &definition(), &[]);
    assert!(refused[0].contains("reverts"), "{refused:?}");

    // Once a file has overruled the option, its own mistakes are free to mend.
    amend_by_file(&mut game, &definition());
    amend_by_file(&mut game, &with_answers(&["x"]));
    assert_eq!(refusals(&game, Form::File, &definition(), &[]), [""; 0]);
}

#[test]
fn a_change_that_takes_the_solves_by_a_replaced_answer_names_their_players() {
    let game = leaked();
    let present = game.hunt().definition();
    let mut exact = present.clone();
    exact.clues[0].is_exact = true;
    exact.clues[0].answer_hashes = vec![AnswerRule::Exact.hash(b"salt", "new")];
    for refused in [
        refusals(&game, Form::Options, &present, &[("a", answer("a"))]),
        refusals(&game, Form::File, &exact, &[]),
    ] {
        assert!(
            refused.concat().contains(r#"takes results from ["p"]"#),
            "{refused:?}"
        );
    }
    // This takes nothing.
    let named = [("a", answer("new"))];
    assert_eq!(refusals(&game, Form::Options, &present, &named), [""; 0]);
}

#[test]
fn a_change_that_does_not_fit_an_earlier_definition_is_refused() {
    let mut game = started();
    let mut extended = definition();
    extended.clues.push(crate::support::clue("f", &[]));
    game.append(0, vec![redefinition(extended.clone())]);
    extended.clues[0].requires = vec!["f".to_owned()];
    let refused = refusals(&game, Form::File, &extended, &[]);
    assert!(refused[0].contains("does not fit"), "{refused:?}");
}

#[test]
fn answers_that_are_matched_in_another_way_cannot_be_compared() {
    let exact = |answers: &[&str]| {
        let mut changed = definition();
        let hashes = answers.iter().map(|it| AnswerRule::Exact.hash(b"salt", it));
        (changed.clues[0].is_exact, changed.clues[0].answer_hashes) = (true, hashes.collect());
        changed
    };
    let mut game = started();
    assert_eq!(refusals(&game, Form::File, &exact(&["a"]), &[]), [""; 0]);

    // The file would bring the removed answer back.
    game.append(0, vec![answers_changed(&["a"], &["new"])]);
    let refused = refusals(&game, Form::File, &exact(&["a", "new"]), &[]);
    assert!(refused[0].contains("cannot be compared"), "{refused:?}");

    // The new answer would miss the guesses before the change by hand.
    let mut game = started();
    game.append(0, vec![redefinition(exact(&["a"]))]);
    let refused = refusals(&game, Form::Options, &exact(&["a", "x"]), &[]);
    assert!(refused[0].contains("cannot be compared"), "{refused:?}");
}
