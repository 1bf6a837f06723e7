//! Exports of events, scoreboards and guesses.

use std::collections::BTreeSet;

use huntlog_client::event;
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use crate::support::{
    append_batch, assert_contains, clue, hunt_of, long_timeout_client, recorded_hunt, run, run_text,
};

/// Replays the export of `hunt`, and compares the scoreboards. Returns the export's messages.
async fn round_trip(cluster: &Cluster, hunt: &str, flags: &str) -> String {
    let (file, messages) = run_text(cluster, &format!("hunt export {hunt}{flags}")).await;
    std::fs::write(cluster.dir().join("guesses.csv"), file).expect("written");
    let (_, notes) = run_text(cluster, "replay guesses.csv --hunt copy --batch 512").await;
    assert!(
        !notes.contains("skipped") && !notes.contains("taken for"),
        "{notes}"
    );
    let board = async |hunt| {
        let board = run(cluster, &format!("hunt scoreboard {hunt}"))
            .await
            .done();
        let rows = board["rows"].as_array().expect("rows").iter();
        let fields = ["rank", "player", "display_name", "points", "solved"];
        Vec::from_iter(rows.map(|row| fields.map(|it| row[it].clone())))
    };
    assert_eq!(board("copy").await, board(hunt).await);
    messages
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exports_keep_every_text_and_replay_to_the_same_scoreboard() {
    let cluster = Cluster::start_partitioned(1, 3).await.expect("a cluster");
    let definition = hunt_of([
        clue("a", "=x1", 5),
        clue("-b", "two", 2),
        clue("c", "three", 2),
    ]);
    let like_a_row = " a\"\n2024-05-04T10:00:00Z,t,p,g,Y\n";
    let mut events = vec![
        event::hunt_created("h", definition.clone()),
        event::hunt_started("h"),
    ];
    let players = [
        ("idle", "'=A1"),
        ("Ada", "a, \"b\""),
        ("ada", "=1+1"),
        ("@bo", ""),
        ("out", ""),
        ("last", ""),
    ];
    events.extend(players.map(|(id, name)| event::player_registered("h", id, name)));
    events.extend([
        event::clue_attempted("h", "@bo", "-b", "two"),
        event::clue_attempted("h", "@bo", "c", "three"),
        event::clue_attempted("h", "out", "a", "=x1"),
        event::clue_attempted("h", "Ada", "a", like_a_row),
        event::clue_attempted("h", "ada", "a", "=X1"),
        event::player_disqualified("h", "out", ""),
        event::hunt_created("other", definition),
    ]);
    let producer = long_timeout_client(&cluster)
        .session("game")
        .await
        .expect("opened");
    for event in events {
        append_batch(&producer, vec![event]).await;
    }

    let (lines, messages) = run_text(&cluster, "event export").await;
    assert_eq!(messages, "huntctl: exported 15 events\n");
    assert_eq!(lines, run_text(&cluster, "event read -o json").await.0);
    let (line, _) = run_text(&cluster, "event export --hunt h --effect answer_wrong").await;
    let wrong: Value = serde_json::from_str(&line).expect("one line");
    assert_eq!(
        wrong["event"]["clue_attempted"],
        json!({"clue": "a", "answer": like_a_row})
    );
    let (table, _) = run_text(&cluster, "event export --format csv --hunt h --player ada").await;
    let rows = Vec::from_iter(table.lines());
    assert!(
        rows[1].contains(r#",h,5,ada,player_registered,,,"{""display_name"":""=1+1""}",[],"#),
        "{table}"
    );
    assert!(
        rows[2].contains(",h,13,ada,clue_attempted,a,'=X1,{},"),
        "{table}"
    );
    assert_eq!((rows.len(), rows[0].split(',').count()), (3, 17));

    let (table, _) = run_text(&cluster, "hunt scoreboard h --csv").await;
    let starts = [
        "rank,player,name,points,",
        "1,ada,'=1+1,5,1,",
        "2,'@bo,,4,2,",
        "3,idle,''=A1,0,0,,",
        r#"4,Ada,"a, ""b""",0,0,,"#,
        "5,last,",
    ];
    assert_eq!(table.lines().count(), starts.len());
    assert!(
        table
            .lines()
            .zip(starts)
            .all(|(row, start)| row.starts_with(start)),
        "{table}"
    );

    let messages = round_trip(&cluster, "h", "").await;
    assert!(
        messages.contains("4 attempts; left out 1") && !messages.contains("warning"),
        "{messages}"
    );
    let (copy, _) = run_text(&cluster, "event export --hunt copy --effect answer_wrong").await;
    assert_contains!(copy, &json!(like_a_row).to_string());

    run_text(&cluster, "player adjust h ada 1").await;
    // The export does not read the hunt's last event, and is complete all the same.
    append_batch(
        &producer,
        vec![event::custom("h", "ada", "position", vec![0])],
    )
    .await;
    let (_, messages) = run_text(&cluster, "hunt export h").await;
    assert_contains!(messages, "lacks the effects of: points_adjusted\n");
    run(&cluster, "hunt export h --clock occurred")
        .await
        .refused("use --clock log");
    run(&cluster, "hunt export none").await.refused("NOT_FOUND");
    run(&cluster, "event export --hunt none")
        .await
        .refused("NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn the_recorded_hunt_survives_a_round_trip() {
    let recording = recorded_hunt();
    let cluster = Cluster::start(1).await.expect("a cluster");
    std::fs::copy(recording, cluster.dir().join("recorded.csv")).expect("copied");
    run_text(&cluster, "replay recorded.csv --hunt recorded --batch 512").await;
    let messages = round_trip(&cluster, "recorded", " --clock occurred").await;
    assert_eq!(messages, "huntctl: exported 38508 attempts\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_of_several_pages_show_one_moment_during_play() {
    const PLAYERS: usize = 12_000;
    let cluster = Cluster::start(1).await.expect("a cluster");
    let client = long_timeout_client(&cluster);
    let producer = client.session("game").await.expect("opened");
    let ids: Vec<_> = (0..PLAYERS).map(|number| format!("p{number}")).collect();
    let mut events = vec![
        event::hunt_created("h", hunt_of([clue("a", "x", 5), clue("b", "y", 5)])),
        event::hunt_started("h"),
    ];
    events.extend(ids.iter().map(|id| event::player_registered("h", id, "")));
    for batch in events.chunks(1_000) {
        append_batch(&producer, batch.to_vec()).await;
    }

    // Each solve takes a player from the last page to the first.
    let play = async {
        for id in ids.iter().rev() {
            append_batch(&producer, vec![event::clue_attempted("h", id, "a", "x")]).await;
        }
        std::future::pending().await
    };
    let list = async {
        let board = run(&cluster, "hunt scoreboard h --limit 0").await.done();
        let players = run(&cluster, "player list h").await.done();
        [board["rows"].clone(), players]
    };
    let lists = tokio::select! { lists = list => lists, never = play => never };
    for rows in &lists {
        for field in ["player", "rank"] {
            let rows = rows.as_array().expect("rows").iter();
            let distinct: BTreeSet<_> = rows.map(|row| row[field].to_string()).collect();
            assert_eq!(distinct.len(), PLAYERS, "{field}");
        }
    }
}
