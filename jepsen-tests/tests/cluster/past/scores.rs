//! Definitions, players and replayed files, through huntctl.

use huntlog_client::{event, proto};
use serde_json::{Value, json};

use super::{Played, rows_of};
use crate::support::{append, assert_contains, on_fixture, run, run_text, start_nodes, transcript};

impl Played {
    async fn table(&self, words: &str) -> String {
        run_text(&self.cluster, words).await.0
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draft_is_replaced_extended_and_played_with_signed_points_and_exact_answers() {
    let played = Played::start(1, "").await;
    played.file("FIRST.TOML", "clues = [{ id = 'old', answers = ['a'] }]");
    let text = "allow_negative_points = true\nends_at = 2126-01-01T00:00:00Z\n[[clues]]\nid = 'c'\n\
        answers = ['+']\nmatch = 'exact'\npoints = 5\nmax_attempts = 3\nhints = [{ id = 'i', cost = 8 }]";
    played.file("second", text);
    played.file("faulty.toml", &text.replace("match = 'exact'", ""));
    played.file("past.toml", &text.replace("2126", "2021"));
    let steps = "
        hunt check faulty.toml => 2 line 5: clue `c`: answers[0]
        hunt create d --file faulty.toml => 3 line 5: clue `c`: answers[0]
        hunt create d --file past.toml => 3 has passed
        hunt create d --file FIRST.TOML
        hunt create d --file FIRST.TOML => 3 exists already
        hunt amend d --yes --file second => quiet
        hunt start d
        hunt amend d --yes --ends-at 2127-01-01T00:00Z => quiet
    ";
    transcript(&played.cluster, steps).await;
    let hunt = run(&played.cluster, "hunt get d").await.done();
    assert_eq!(hunt["definition"]["ends_at"], "2127-01-01T00:00:00Z");

    let events = vec![
        event::player_registered("d", "ann", "Ann"),
        event::player_registered("d", "bob", ""),
        event::hint_taken("d", "ann", "c", "i"),
        event::clue_attempted("d", "ann", "c", "E=mc2"),
        event::clue_attempted("d", "bob", "c", "e=MC2"),
    ];
    append(&played.client, events).await;
    let ann = run(&played.cluster, "player get d ann").await.done();
    let progress = json!([{"clue": "c", "attempts": 1, "attempts_left": 2, "hints": ["i"]}]);
    assert_eq!(ann["progress"], progress);
    run(&played.cluster, "hunt amend d --yes --reject c=typo")
        .await
        .refused("never been a correct answer");
    run(&played.cluster, "hunt amend d --yes --accept c=E=mc2")
        .await
        .done();
    let board = run(&played.cluster, "hunt scoreboard d").await.done();
    assert_eq!(rows_of(&board), "bob=0 ann=0");
    assert_eq!(board["rows"][1]["signed_points"], -3);
    assert_eq!(board["rows"][1]["display_name"], "Ann");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signs_count_in_a_new_hunt_and_in_its_corrections() {
    // The right answer, a wrong attempt and a right one.
    let cases = [
        ("-5", "5", "−5"),
        ("5", "-5", "5."),
        ("3.14", "31.4", "3,14"),
        ("15", "1.5", "15!"),
        ("1/2", "12", "½"),
        ("C++", "C#", "c++"),
        ("12-24-36", "1-224-36", "122436"),
    ];
    let played = Played::start(1, "").await;
    let clues = cases.iter().enumerate().map(|(clue, (answer, ..))| {
        format!("[[clues]]\nid = 'c{clue}'\nanswers = ['{answer}']\npoints = 1\n")
    });
    played.file("signs.toml", &String::from_iter(clues));
    let checked = run(&played.cluster, "hunt check signs.toml").await.done();
    assert_eq!(checked["answers"][4]["accepts"], serde_json::json!(["1/2"]));
    assert_eq!(checked["answers"][6]["accepts"][2], "122436");
    let steps = "
        hunt create s --file signs.toml
        hunt start s
        player register s ann
        player register s bob
    ";
    transcript(&played.cluster, steps).await;
    let attempts = cases
        .iter()
        .enumerate()
        .flat_map(|(clue, (_, wrong, right))| {
            [("ann", wrong), ("bob", right)]
                .map(|(player, text)| event::clue_attempted("s", player, &format!("c{clue}"), text))
        });
    append(&played.client, attempts.collect()).await;
    let board = async || rows_of(&run(&played.cluster, "hunt scoreboard s").await.done());
    assert_eq!(board().await, "bob=7 ann=0");

    for (change, rows) in [
        ("--accept c2=314", "bob=7 ann=0"),
        ("--accept c2=31,4", "bob=7 ann=1"),
        ("--file signs.toml --overrule", "bob=7 ann=0"),
    ] {
        let words = format!("hunt amend s --yes {change}");
        run(&played.cluster, &words).await.done();
        assert_eq!(board().await, rows, "{change}");
    }
    let changed = r#"event append {"hunt":"s","answers_changed":{"clue":"c1","add":["-5"]}}"#;
    run(&played.cluster, changed).await.done();
    append(
        &played.client,
        vec![event::clue_attempted("s", "ann", "c1", "- 5")],
    )
    .await;
    assert_eq!(board().await, "bob=7 ann=1");

    // An answer goes with its spellings, except those that another answer is or has.
    for (change, rows) in [
        ("--reject c6=12-24-36 --accept c6=1-224-36", "bob=7 ann=2"),
        ("--reject c6=1-224-36 --accept c6=other", "bob=6 ann=1"),
        ("--accept c2=3:14", "bob=6 ann=1"),
        ("--reject c2=3:14", "bob=6 ann=1"),
    ] {
        let words = format!("hunt amend s --yes {change}");
        run(&played.cluster, &words).await.done();
        assert_eq!(board().await, rows, "{change}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistyped_file_is_mended_without_overruling_and_drops_no_won_treasure() {
    let played = Played::start(1, "").await;
    let text = "clues = [{ id = 'c', answers = ['right'], points = 1 }]\n\
        treasures = [{ id = 'chest', limit = 2, points = 2 }, { id = 'flag', limit = 1 }]";
    played.file("good.toml", text);
    played.file("answer.toml", &text.replace("right", "rihgt"));
    played.file("chest.toml", &text.replace("chest", "chset"));
    played.file("flag.toml", &text.replace("flag", "banner"));
    let steps = "
        hunt create m --file good.toml
        hunt start m
        player register m ann
        player register m bob
    ";
    transcript(&played.cluster, steps).await;
    let play = vec![
        event::clue_attempted("m", "ann", "c", "right"),
        event::clue_attempted("m", "bob", "c", "right"),
        event::treasure_claimed("m", "bob", "chest"),
    ];
    append(&played.client, play).await;
    let steps = "
        hunt amend m --yes --file answer.toml
        hunt amend m --yes --file good.toml
        hunt amend m --yes --file chest.toml => 3 treasures[chest] (removed): players have won it
        hunt amend m --yes --file flag.toml
    ";
    transcript(&played.cluster, steps).await;
    let board = run(&played.cluster, "hunt scoreboard m").await.done();
    assert_eq!(rows_of(&board), "bob=3 ann=1");

    let credits = run(&played.cluster, "event read --hunt m --type clue_credited").await;
    let credits = credits.documents().into_iter();
    let ranks = credits.map(|it| it["effects"][0]["clue_solved"]["rank"].clone());
    assert_eq!(Vec::from_iter(ranks), [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_hunts_get_the_rule_of_signs_and_others_keep_theirs() {
    let mut cluster = on_fixture(12);
    start_nodes(&mut cluster).await;
    let clues = "clues = [{ id = 'c', answers = ['-5'] }]";
    for (name, rule) in [
        ("open.toml", ""),
        ("folding.toml", "answer_rule = 2\n"),
        ("signs.toml", "answer_rule = 4\n"),
    ] {
        std::fs::write(cluster.dir().join(name), format!("{rule}{clues}")).expect("written");
    }
    let steps = "
        hunt create kept --file folding.toml
        hunt create moved --file folding.toml
        hunt start kept
        hunt start moved
        hunt create new --file open.toml
        hunt amend kept --yes --file open.toml
        hunt amend moved --yes --file signs.toml
    ";
    transcript(&cluster, steps).await;
    for (hunt, rule) in [("kept", 2), ("moved", 4), ("new", 4)] {
        let found = run(&cluster, &format!("hunt get {hunt}")).await.done();
        assert_eq!(found["definition"]["answer_rule"], rule, "{hunt}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_head_start_needs_a_choice_between_hidden_and_visible() {
    let played = Played::start(1, "").await;
    let steps = "
        player register h cy --early-by 1h => 3 needs `hidden`
        event append {\"hunt\":\"h\",\"player\":\"cy\",\"player_registered\":{\"early_by\":\"1h\"}} => 2 needs `hidden`
        player register h cy --early-by 1h --hidden --visible => 2 cannot be used with
        player register h cy --early-by 1h --visible => quiet
        player register h tester --early-by 1h --hidden => quiet
    ";
    transcript(&played.cluster, steps).await;
    assert_eq!(played.scoreboard("").await, "bob=2 ann=0 cy=0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_guesses_at_no_team_and_an_erasure_removes_its_name() {
    let played = Played::start(1, "").await;
    played.file(
        "owls.csv",
        "2024-05-01T10:00Z,Owls,p,x,y\n2024-05-01T11:00Z,owls,q,z,y",
    );
    let steps = "
        replay owls.csv --hunt r --no-header => 2 one team or two
        replay owls.csv --hunt r --no-header --exact-names
        player erase r team-001 --yes
    ";
    transcript(&played.cluster, steps).await;
    let all =
        played.table("hunt scoreboard r").await + &played.table("event export --hunt r").await;
    assert!(all.contains("owls") && !all.contains("Owls"), "{all}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn players_are_disqualified_after_the_finish_reinstated_and_listed() {
    let played = Played::start(1, "").await;
    run(&played.cluster, "hunt finish h").await.done();
    run(&played.cluster, "player disqualify h bob").await.done();
    assert_eq!(played.scoreboard("").await, "ann=0");
    let listed = run(&played.cluster, "player list h").await.done();
    assert_eq!(listed[1]["status"], "disqualified");
    run(&played.cluster, "player reinstate h bob").await.done();
    assert_eq!(played.scoreboard("").await, "bob=2 ann=0");

    let adjusted = run(&played.cluster, "player adjust h bob -5").await.done();
    let cut = json!([{"deduction_cut": {"requested": 5, "applied": 2}}]);
    assert_eq!(adjusted["outcomes"][0]["accepted"]["effects"], cut);
    let read = run(&played.cluster, "event read --effect deduction_cut")
        .await
        .done();
    assert_eq!(read["effects"], cut);
    let steps = "
        player credit h ann a --attempt 0 => 2 is not an attempt
        player credit h ann a --attempt 6 => quiet
        hunt history h --player nobody => 3 NOT_FOUND
        hunt history h --clock occurred => 3 offset 6 has no `occurred_at`
    ";
    transcript(&played.cluster, steps).await;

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
async fn a_replayed_hunt_uses_the_timestamps_of_its_file() {
    let played = Played::start(1, "").await;
    let rows = "2024-05-03 10:00,late,two,B,y\n2024-05-02 10:00,late,one,a+,y\n\
        2024-05-01 10:00,early,one,a+,y\n2024-05-01 09:00,late,one,A,n";
    played.file("guesses.csv", rows);
    run(
        &played.cluster,
        "replay guesses.csv --hunt r --no-header --timezone UTC",
    )
    .await
    .done_saying("sorted by time");
    for (at, rows) in [
        ("2024-04-01T00:00Z", "team-001=0 team-002=0"),
        ("2024-05-01T10:00Z", "team-002=1 team-001=0"),
        ("+2d", "team-002=1 team-001=1"),
        ("2030-01-01T00:00Z", "team-001=2 team-002=1"),
    ] {
        let words = format!("hunt scoreboard r --clock occurred --at {at}");
        assert_eq!(
            rows_of(&run(&played.cluster, &words).await.done()),
            rows,
            "{at}"
        );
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
        "2024-05-01T09:00:00Z team-001=0 team-002=0",
        "2024-05-02T09:00:00Z team-002=1 team-001=0",
        "2024-05-03T09:00:00Z team-002=1 team-001=1",
        "2024-05-03T10:00:00Z team-001=2 team-002=1",
    ];
    assert_eq!(Vec::from_iter(frames), wanted);

    let early = proto::Event {
        occurred_at: Some(prost_types::Timestamp::default()),
        ..event::clue_attempted("r", "team-002", "two", "no")
    };
    append(&played.client, vec![early]).await;
    run(&played.cluster, "hunt get r --clock occurred --at +1h")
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
        assert_contains!(table, "Team 97 ");
        assert!(
            table.lines().all(|line| line.chars().count() <= 125),
            "{table}"
        );
    }

    run(&played.cluster, "hunt history h --top 100 --plot ranks.svg")
        .await
        .done();
    let plot = std::fs::read_to_string(played.cluster.dir().join("ranks.svg")).expect("written");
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
