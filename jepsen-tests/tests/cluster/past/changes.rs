//! Changes of a hunt from its opening to its reopening, through huntctl.

use huntlog_client::event;
use serde_json::{Value, json};

use super::{Played, rows_of};
use crate::support::{append, assert_contains, run, run_text, transcript};

const FIRST: &str = "answer_rule = 2\nstarts_at = 2126-01-01T00:00:00Z\nmax_players = 2\n\
    [[clues]]\nid = 'c'\nanswers = ['-3.5']\npoints = 5\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_hunt_is_postponed_and_a_running_one_amended_whole_or_not_at_all() {
    let played = Played::start(1, "").await;
    let roomy = FIRST.replace("max_players = 2", "max_players = 3");
    let exact =
        format!("title = 'New'\n{roomy}match = 'exact'\n[[clues]]\nid = 'd'\nanswers = ['d']");
    // Only a replacement takes a file of this size.
    let clue = |it| {
        format!(
            "[[clues]]\nid = 'c{it}'\nanswers = ['a']\ntitle = '{}'\n",
            "x".repeat(900)
        )
    };
    played.file(
        "large.toml",
        &(FIRST.to_owned() + &(0..100).map(clue).collect::<String>()),
    );
    played.file("first.toml", FIRST);
    played.file("roomy.toml", &roomy);
    played.file("exact.toml", &exact);
    played.file("mixed.toml", &FIRST.replace("points = 5", "points = 50"));
    played.file("broken.toml", &format!("{roomy}requires = ['x']"));
    played.file("typo.toml", &roomy.replace("id = 'c'", "id = 'C'"));
    let steps = "
        hunt create d --file first.toml
        hunt open d
        player register d ann
        hunt amend d --yes --starts-at 2127-01-01T00:00Z --ends-at 2127-01-02T00:00Z => quiet
    ";
    transcript(&played.cluster, steps).await;
    let table = run_text(&played.cluster, "hunt get d").await.0;
    assert_contains!(
        table,
        "1 player\nstarts_at: 2127-01-01T00:00:00Z\nends_at: 2127-01-02"
    );
    let steps = "
        hunt amend d --yes --file large.toml
        player register d bob
        player register d cy => 3 rejected
        hunt amend d --yes --file roomy.toml
        player register d cy
        hunt start d
    ";
    transcript(&played.cluster, steps).await;

    let answer = |player, answer| vec![event::clue_attempted("d", player, "c", answer)];
    append(
        &played.client,
        [answer("ann", "35"), answer("bob", "-3.5")].concat(),
    )
    .await;
    let before = run(&played.cluster, "hunt get d").await.done();
    let steps = "
        hunt amend d --yes --file mixed.toml => 3 max_players: the hunt has started
        hunt amend d --yes --file broken.toml => 3 line 8
        hunt amend d --yes --file typo.toml => 3 clues[c] (removed): players have solved it
    ";
    transcript(&played.cluster, steps).await;
    let after = run(&played.cluster, "hunt get d").await.done();
    assert_eq!(after["revision"], before["revision"]);

    let amend = "hunt amend d --yes --file exact.toml";
    let keys = json!([
        "title",
        "clues[c].answers",
        "clues[c].match",
        "clues[d] (added)"
    ]);
    let amended = run(&played.cluster, amend).await.done();
    assert_eq!(amended["what_if"]["changed_keys"], keys);
    assert_eq!(run(&played.cluster, amend).await.done()["appended"], 0);
    append(&played.client, answer("cy", "35")).await;
    let board = run(&played.cluster, "hunt scoreboard d").await.done();
    assert_eq!(rows_of(&board), "bob=5 ann=0 cy=0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_name_shows_at_every_moment_and_only_the_clock_s_finish_is_reopened() {
    let played = Played::start(1, "").await;
    let steps = "
        player rename h bob Rude
        player rename h nobody Polite => 3 rejected
        player adjust h bob 1
        player rename h bob Polite
    ";
    transcript(&played.cluster, steps).await;
    for words in [
        "hunt scoreboard h --at rev:10",
        "player get h bob --at rev:10",
        "player list h --at rev:10",
        "hunt history h --changes",
        "hunt export h",
    ] {
        let table = run_text(&played.cluster, words).await.0;
        assert!(
            table.contains("Polite") && !table.contains("Rude"),
            "{table}"
        );
    }

    let warned = run_text(&played.cluster, "hunt whatif h --ends-at 2021-01-01T00:00Z")
        .await
        .1;
    assert_contains!(warned, "which has passed", "this finishes the hunt");
    let reopen = "hunt reopen h --ends-at 2126-01-01T00:00Z";
    let steps = format!(
        "{reopen} => 3 only a hunt that\nhunt amend h --yes --ends-at 2021-01-01T00:00Z => 0 this finishes the hunt"
    );
    transcript(&played.cluster, &steps).await;
    assert_eq!(played.scoreboard("").await, "bob=1 ann=0");
    let steps = format!(
        "hunt amend h --yes --ends-at 2126-01-01T00:00Z => 3 ends_at: the hunt is finished
        hunt reopen h --ends-at 2022-01-01T00:00Z => 3 must be in the future
        {reopen} => 0 counts again
        player register h cy
        hunt finish h
        {reopen} => 3 only a hunt that"
    );
    // The clock finishes the hunt with the next entry at the latest.
    append(&played.client, vec![event::announced("other", "", "tick")]).await;
    transcript(&played.cluster, &steps).await;
    assert_eq!(played.scoreboard("").await, "bob=3 ann=0 cy=0");

    // A change after the finish reaches the last frame, and moves no frame.
    let before = run(&played.cluster, "hunt history h --frames 5")
        .await
        .documents();
    transcript(
        &played.cluster,
        "player erase h bob --yes\nplayer adjust h cy 9",
    )
    .await;
    let after = run(&played.cluster, "hunt history h --frames 5")
        .await
        .documents();
    let times = |frames: &[Value]| -> Vec<Value> {
        frames.iter().map(|frame| frame["time"].clone()).collect()
    };
    assert_eq!(times(&after), times(&before));
    assert_eq!(rows_of(&after[4]), "cy=9 bob=3 ann=0");
}
