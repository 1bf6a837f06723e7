//! Definitions, players and replayed files, through huntctl.

use huntlog_client::{event, proto};
use serde_json::{Value, json};

use super::{Played, append, rows_of};
use crate::support::{huntctl, succeed};

impl Played {
    /// Writes a file, and returns its path.
    fn file(&self, name: &str, text: &str) -> String {
        let path = self.cluster.dir().join(name);
        std::fs::write(&path, text).expect("written");
        path.display().to_string()
    }

    async fn table(&self, words: &str) -> String {
        let mut command = huntctl(&self.cluster.endpoints());
        command.args(words.split_whitespace());
        String::from_utf8(succeed(command).await.stdout).expect("text")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draft_is_replaced_extended_and_played_with_signed_points_and_exact_answers() {
    let played = Played::start(1, "").await;
    let first = played.file("FIRST.TOML", "clues = [{ id = 'old', answers = ['a'] }]");
    let text = "allow_negative_points = true\nends_at = 2126-01-01T00:00:00Z\n[[clues]]\nid = 'c'\n\
        answers = ['+']\nmatch = 'exact'\npoints = 5\nmax_attempts = 3\nhints = [{ id = 'i', cost = 8 }]";
    let second = played.file("second", text);
    let faulty = played.file("faulty.toml", &text.replace("match = 'exact'", ""));
    let past = played.file("past.toml", &text.replace("2126", "2021"));
    let fault = "line 5: clue `c`: answers[0]";
    played
        .ask(&format!("hunt check {faulty}"))
        .await
        .misused(fault);
    played
        .ask(&format!("hunt create d --file {faulty}"))
        .await
        .refused(fault);
    played
        .ask(&format!("hunt create d --file {past}"))
        .await
        .misused("has passed");
    played
        .ask(&format!("hunt create d --file {first}"))
        .await
        .done();
    played
        .ask(&format!("hunt create d --file {first}"))
        .await
        .refused("exists already");
    played
        .ask(&format!("hunt amend d --yes --file {second}"))
        .await
        .done_quietly();
    played.ask("hunt start d").await.done();
    played
        .ask(&format!("hunt amend d --yes --file {first}"))
        .await
        .refused("has no clue `old`");
    played
        .ask("hunt amend d --yes --starts-at 2021-01-01T00:00Z")
        .await
        .refused("cannot be made by appending");
    played
        .ask("hunt amend d --yes --ends-at 2127-01-01T00:00Z")
        .await
        .done_quietly();
    let hunt = played.ask("hunt get d").await.done();
    assert_eq!(hunt["definition"]["ends_at"], "2127-01-01T00:00:00Z");

    let events = vec![
        event::player_registered("d", "ann", "Ann"),
        event::player_registered("d", "bob", ""),
        event::hint_taken("d", "ann", "c", "i"),
        event::clue_attempted("d", "ann", "c", "E=mc2"),
        event::clue_attempted("d", "bob", "c", "e=MC2"),
    ];
    append(&played.client, events).await;
    let ann = played.ask("player get d ann").await.done();
    let progress = json!([{"clue": "c", "attempts": 1, "attempts_left": 2, "hints": ["i"]}]);
    assert_eq!(ann["progress"], progress);
    played
        .ask("hunt amend d --yes --reject c=typo")
        .await
        .refused("never been a correct answer");
    played
        .ask("hunt amend d --yes --accept c=E=mc2")
        .await
        .done();
    let board = played.ask("hunt scoreboard d").await.done();
    assert_eq!(rows_of(&board), "bob=0 ann=0");
    assert_eq!(board["rows"][1]["signed_points"], -3);
    assert_eq!(board["rows"][1]["display_name"], "Ann");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn players_are_disqualified_after_the_finish_reinstated_and_listed() {
    let played = Played::start(1, "").await;
    played.ask("hunt finish h").await.done();
    played.ask("player disqualify h bob").await.done();
    assert_eq!(played.scoreboard("").await, "ann=0");
    let listed = played.ask("player list h").await.done();
    assert_eq!(listed[1]["status"], "disqualified");
    played.ask("player reinstate h bob").await.done();
    assert_eq!(played.scoreboard("").await, "bob=2 ann=0");

    let adjusted = played.ask("player adjust h bob -5").await.done();
    let cut = json!([{"deduction_cut": {"requested": 5, "applied": 2}}]);
    assert_eq!(adjusted["outcomes"][0]["accepted"]["effects"], cut);
    let read = played.ask("event read --effect deduction_cut").await.done();
    assert_eq!(read["effects"], cut);
    played
        .ask("player credit h ann a --attempt 0")
        .await
        .misused("is not an attempt");
    played
        .ask("player credit h ann a --attempt 6")
        .await
        .done_quietly();
    played
        .ask("hunt history h --player nobody")
        .await
        .refused("NOT_FOUND");
    played
        .ask("hunt history h --clock occurred")
        .await
        .refused("offset 6 has no `occurred_at`");

    let mut request = proto::ListPlayersRequest {
        hunt: "h".to_owned(),
        page_size: 1,
        ..Default::default()
    };
    for id in ["ann", "bob"] {
        let page = played
            .client
            .players(request.clone())
            .await
            .expect("a page");
        assert_eq!(
            (&*page.players[0].id, page.players.len(), page.total),
            (id, 1, 2)
        );
        request.page_token = page.next_page_token;
    }
    assert_eq!(request.page_token, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replayed_hunt_is_told_in_the_times_of_its_file() {
    let played = Played::start(1, "").await;
    let rows = "2024-05-03 10:00,late,two,B,y\n2024-05-02 10:00,late,one,a+,y\n\
        2024-05-01 10:00,early,one,a+,y\n2024-05-01 09:00,late,one,A,n";
    let file = played.file("guesses.csv", rows);
    let replay = format!("replay {file} --hunt r --no-header --timezone UTC");
    played.ask(&replay).await.done_saying("sorted by time");
    for (at, rows) in [
        ("2024-04-01T00:00Z", "late=0 early=0"),
        ("2024-05-01T10:00Z", "early=1 late=0"),
        ("+2d", "early=1 late=1"),
        ("2030-01-01T00:00Z", "late=2 early=1"),
    ] {
        let words = format!("hunt scoreboard r --clock occurred --at {at}");
        assert_eq!(rows_of(&played.ask(&words).await.done()), rows, "{at}");
    }
    let frames = played
        .table("-o json hunt history r --clock occurred --every 1d")
        .await;
    let frames = frames.lines().map(|line| {
        let frame: Value = serde_json::from_str(line).expect("JSON");
        format!(
            "{} {}",
            frame["time"].as_str().expect("a time"),
            rows_of(&frame)
        )
    });
    let wanted = [
        "2024-05-01T09:00:00Z late=0 early=0",
        "2024-05-02T09:00:00Z early=1 late=0",
        "2024-05-03T09:00:00Z early=1 late=1",
        "2024-05-03T10:00:00Z late=2 early=1",
    ];
    assert_eq!(Vec::from_iter(frames), wanted);

    let early = proto::Event {
        occurred_at: Some(prost_types::Timestamp::default()),
        ..event::clue_attempted("r", "early", "two", "no")
    };
    append(&played.client, vec![early]).await;
    played
        .ask("hunt get r --clock occurred --at +1h")
        .await
        .refused("not in order");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_long_names_stay_readable() {
    let played = Played::start(1, "").await;
    let name = |number| format!("Team {number} <&\u{ffff}{}", "宝".repeat(200));
    let players = (0..100).map(|it| event::player_registered("h", &format!("p{it}"), &name(it)));
    append(&played.client, players.collect()).await;
    for words in [
        "hunt scoreboard h",
        "player list h",
        "hunt history h --top 100 --frames 1",
    ] {
        let table = played.table(words).await;
        assert!(table.contains("Team 97 "), "{table}");
        assert!(
            table.lines().all(|line| line.chars().count() <= 125),
            "{table}"
        );
    }

    let plot = played.file("ranks.svg", "");
    played
        .ask(&format!("hunt history h --top 100 --plot {plot}"))
        .await
        .done();
    let plot = std::fs::read_to_string(plot).expect("written");
    assert!(!plot.contains("<&") && !plot.contains('\u{ffff}'));
    let number = |text: &str, name: &str| -> u32 {
        let value = text.split_once(name).and_then(|it| it.1.split('"').next());
        value.expect(name).parse().expect("a number")
    };
    let labels = plot.split("<text").filter(|text| text.contains("Team "));
    let tops = Vec::from_iter(labels.map(|text| number(text, " y=\"")));
    assert_eq!(tops.len(), 98);
    assert!(
        tops.is_sorted_by(|above, below| above + 16 <= *below),
        "{tops:?}"
    );
    assert!(tops[97] < number(&plot, " height=\""));
}
