//! Exports of events, scoreboards and guesses.

use huntlog_client::event;
use huntlog_client::proto::{Clue, HuntDefinition};
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use crate::disk_faults::is_possible;
use crate::members::ask;
use crate::support::{huntctl, patient_client, recorded_hunt, succeed};

/// Runs huntctl, and returns its output and its messages.
async fn run(cluster: &Cluster, words: &str) -> (String, String) {
    let mut command = huntctl(&cluster.endpoints());
    command.args(words.split(' ')).current_dir(cluster.dir());
    let output = succeed(command).await;
    let [out, messages] =
        [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("text"));
    (out, messages)
}

/// Replays the export of `hunt`, and compares the scoreboards. Returns the export's messages.
async fn round_trip(cluster: &Cluster, hunt: &str, flags: &str) -> String {
    let (file, messages) = run(cluster, &format!("hunt export {hunt}{flags}")).await;
    std::fs::write(cluster.dir().join("guesses.csv"), file).expect("written");
    let (_, notes) = run(cluster, "replay guesses.csv --hunt copy --batch 512").await;
    assert!(
        !notes.contains("skipped") && !notes.contains("taken for"),
        "{notes}"
    );
    let board = async |hunt| {
        let board = ask(&cluster.endpoints(), &["hunt", "scoreboard", hunt])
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
    let clue = |id: &str, answer: &str, points| Clue {
        id: id.to_owned(),
        answers: vec![answer.to_owned()],
        points,
        ..Clue::default()
    };
    let definition = HuntDefinition {
        clues: vec![
            clue("a", "x1", 5),
            clue("-b", "two", 2),
            clue("c", "three", 2),
        ],
        ..HuntDefinition::default()
    };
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
        event::clue_attempted("h", "out", "a", "x1"),
        event::clue_attempted("h", "Ada", "a", like_a_row),
        event::clue_attempted("h", "ada", "a", "=X1"),
        event::player_disqualified("h", "out", ""),
        event::hunt_created("other", definition),
    ]);
    let producer = patient_client(&cluster)
        .session("game")
        .await
        .expect("opened");
    for event in events {
        producer
            .append(event)
            .await
            .expect("queued")
            .await
            .expect("appended");
    }

    let (lines, messages) = run(&cluster, "event export").await;
    assert_eq!(messages, "huntctl: exported 15 events\n");
    assert_eq!(lines, run(&cluster, "event read -o json").await.0);
    let (line, _) = run(&cluster, "event export --hunt h --effect answer_wrong").await;
    let wrong: Value = serde_json::from_str(&line).expect("one line");
    assert_eq!(
        wrong["event"]["clue_attempted"],
        json!({"clue": "a", "answer": like_a_row})
    );
    let (table, _) = run(&cluster, "event export --format csv --hunt h --player ada").await;
    let rows = Vec::from_iter(table.lines());
    assert!(
        rows[1].contains(r#",h,5,ada,player_registered,,,"{""display_name"":""=1+1""}",[],"#),
        "{table}"
    );
    assert!(
        rows[2].contains(",h,13,ada,clue_attempted,a,'=X1,{},"),
        "{table}"
    );
    assert_eq!((rows.len(), rows[0].split(',').count()), (3, 16));

    let (table, _) = run(&cluster, "hunt scoreboard h --csv").await;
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
    let (copy, _) = run(&cluster, "event export --hunt copy --effect answer_wrong").await;
    assert!(copy.contains(&json!(like_a_row).to_string()), "{copy}");

    run(&cluster, "player adjust h ada 1").await;
    let (_, messages) = run(&cluster, "hunt export h").await;
    assert!(
        messages.contains("lacks the effects of: points_adjusted"),
        "{messages}"
    );
    let endpoints = &cluster.endpoints();
    ask(endpoints, &["hunt", "export", "h", "--clock", "occurred"])
        .await
        .refused("use --clock log");
    ask(endpoints, &["hunt", "export", "none"])
        .await
        .refused("NOT_FOUND");
    ask(endpoints, &["event", "export", "--hunt", "none"])
        .await
        .refused("NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn the_recorded_hunt_survives_a_round_trip() {
    let recording = recorded_hunt();
    is_possible(
        recording
            .is_none()
            .then_some("the recorded hunt is not on this machine"),
    );
    let Some(recording) = recording else { return };
    let cluster = Cluster::start(1).await.expect("a cluster");
    std::fs::copy(recording, cluster.dir().join("recorded.csv")).expect("copied");
    run(&cluster, "replay recorded.csv --hunt recorded --batch 512").await;
    let messages = round_trip(&cluster, "recorded", " --clock occurred").await;
    assert_eq!(messages, "huntctl: exported 38508 attempts\n");
}
