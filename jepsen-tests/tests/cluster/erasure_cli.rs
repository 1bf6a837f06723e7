//! Erasing players and deleting hunts, with huntctl and the client library.

use huntlog_client::{Client, event};
use huntlog_jepsen::Cluster;
use huntlog_tls::issue::valid_for;
use serde_json::json;
use tokio::process::Command;

use crate::support::{
    Answer, append, assert_contains, client_of, created, huntctl, huntctl_on, offsets_of, prepare,
    run, run_text, start_nodes, transcript, until,
};

const SHARDS: [&str; 3] = ["@gps/pier#0", "@gps/pier#1", "@steps/pier#0"];

/// Starts the hunt `pier`, which has two tracks. Each text of the player `ada` has `secret` in it.
async fn play(cluster: &Cluster) -> Client {
    let client = client_of(cluster);
    let events = vec![
        created("pier"),
        event::hunt_started("pier"),
        event::player_registered("pier", "ada", "Ada secret"),
        event::player_registered("pier", "bo", "Bo"),
        event::clue_attempted("pier", "ada", "bollard", "secret"),
        event::clue_attempted("pier", "ada", "bollard", "seven"),
    ];
    offsets_of(&append(&client, events).await);
    let steps = "
        pool add gps --partitions 2
        pool add steps --partitions 1
        track create gps pier --shards 2
        track create steps pier --shards 1
    ";
    transcript(cluster, steps).await;
    for shard in SHARDS {
        let fix = event::custom(shard, "ada", "fix", "secret");
        offsets_of(&append(&client, vec![fix]).await);
    }
    client
}

async fn hunts(cluster: &Cluster) -> Vec<String> {
    let page = client_of(cluster).hunts(Default::default()).await;
    let hunts = page.expect("a page").hunts.into_iter();
    hunts.map(|it| it.id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_player_has_no_texts_in_any_track_and_the_export_replays() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let client = play(&cluster).await;
    let steps = "
        player erase pier ada => 2 give --yes
        player erase peir ada --yes => 3 NOT_FOUND
        player erase pier adda --yes => 3 or its tracks has the player
    ";
    transcript(&cluster, steps).await;
    let (before, _) = run_text(&cluster, "event export --player ada").await;
    assert_eq!(before.matches("secret").count(), 5, "{before}");
    assert!(!before.contains("erased"), "{before}");

    let erased = run(&cluster, "player erase pier ada --yes").await;
    assert_contains!(
        erased.error,
        "ada: registered",
        "cannot be undone",
        SHARDS[2]
    );
    assert!(!erased.error.contains("secret"), "{}", erased.error);
    assert_eq!(
        erased.done_saying("huntlog-node compact"),
        json!({"hunt": "pier", "player": "ada", "shards": SHARDS})
    );
    let again = client.erase_player("pier", "ada").await;
    assert_eq!(again.expect("repeated"), SHARDS);
    for (line, mark) in [
        ("event read", "(erased)"),
        ("event export", r#""erased":true"#),
        ("event export --format csv", r#"""erased"":true"#),
    ] {
        let (text, _) = run_text(&cluster, line).await;
        assert!(!text.contains("secret"), "{text}");
        assert_eq!(text.matches(mark).count(), 5, "{text}");
    }

    let (file, messages) = run_text(&cluster, "hunt export pier").await;
    assert_contains!(messages, "2 attempts; 1 with erased answers");
    std::fs::write(cluster.dir().join("guesses.csv"), file).expect("written");
    run_text(&cluster, "replay guesses.csv --hunt copy").await;
    let board = run(&cluster, "hunt scoreboard copy").await.done();
    assert_eq!(board["rows"][0]["player"], "ada");
    assert_eq!(board["rows"][0]["points"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_player_whom_only_a_track_names_is_erased() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let client = play(&cluster).await;
    let fix = event::custom(SHARDS[2], "guest", "fix", "whereabouts");
    offsets_of(&append(&client, vec![fix]).await);
    run(&cluster, "player erase pier guest --yes").await.done();
    let (text, _) = run_text(&cluster, "event export").await;
    assert!(!text.contains("whereabouts"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_whose_events_were_all_rejected_or_refused_is_erased() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let client = play(&cluster).await;
    let refused = vec![event::player_registered("pier", "stale", "Stan Stale")];
    let expected = vec![event::expect_no_event("pier")];
    let refused = client
        .append_keyed_expecting("key", refused, expected)
        .await;
    refused.expect_err("the hunt has events");
    run(&cluster, "hunt finish pier").await.done();
    let late = event::player_registered("pier", "late", "Lottie Late");
    append(&client, vec![late]).await;
    let steps = "
        player erase pier late --yes
        player erase pier stale --yes
        player erase pier ltae --yes => 3 NOT_FOUND
    ";
    transcript(&cluster, steps).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_spares_the_tracks_of_a_running_hunt_and_finishes_when_repeated() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let client = play(&cluster).await;
    let namesake = "@gps/pier#7";
    offsets_of(&append(&client, vec![created(namesake)]).await);
    let unrelated = run(&cluster, "hunt release pier nope").await.error;
    assert_contains!(unrelated, "huntctl: 1 of 1 events rejected");
    let steps = "
        hunt delete pier => 2 give --yes
        hunt delete peir --yes => 3 NOT_FOUND
        hunt delete pier --yes => 3 finish or cancel
        hunt announce pier Lunch => quiet
        hunt pause pier
        hunt start pier => 3 pier is in state paused
        hunt finish pier => quiet
        hunt start @steps/pier#0
    ";
    transcript(&cluster, steps).await;
    assert_eq!(client.shards_of("pier").await.expect("found"), SHARDS);

    // This is what an interrupted deletion leaves.
    for hunt in ["pier", SHARDS[0]] {
        offsets_of(&append(&client, vec![event::hunt_deleted(hunt)]).await);
    }
    let deleted = run(&cluster, "hunt delete pier --yes").await;
    assert_eq!(deleted.done_saying("compact")["shards"], json!(SHARDS[1..]));
    assert_eq!(hunts(&cluster).await, [namesake]);
    assert_eq!(client.delete_hunt("pier").await, Ok(Vec::new()));
    assert_contains!(
        run_text(&cluster, "event export --hunt pier").await.0,
        "hunt_deleted"
    );
    let again = append(&client, vec![created("pier")]).await;
    assert_contains!(format!("{again:?}"), "HuntDeleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_right_or_scope_changes_nothing() {
    let identities = [
        ("narrow", "lifecycle = true\nhunts = ['pier']"),
        ("game", "hunts = ['pier', '@gps/pier#*']"),
        ("staff", "lifecycle = true\nhunts = ['pier', '@gps/pier#*']"),
    ];
    let tables = identities.map(|(name, rights)| {
        format!("[[identity]]\nname = '{name}'\nroles = ['producer', 'reader']\n{rights}\n")
    });
    let mut cluster = prepare(1, 1, "");
    let secrets = cluster.secure(&tables.concat());
    start_nodes(&mut cluster).await;
    let definition = "clues = [{ id = 'c', answers = ['a'], points = 1 }]\n";
    std::fs::write(cluster.dir().join("h.toml"), definition).expect("written");
    let steps = "
        hunt create pier --file h.toml
        pool add gps --partitions 1
        track create gps pier --shards 1
    ";
    transcript(&cluster, steps).await;
    let delete = async |name: &str| {
        secrets.issue(name, &format!("client/{name}"), valid_for(90));
        let mut command = huntctl(&cluster.endpoints());
        command.args(secrets.flags(name));
        Answer::of(command.args(["hunt", "delete", "pier", "--yes"])).await
    };
    delete("narrow").await.refused("@gps/pier#0");
    delete("game").await.refused("lifecycle");
    transcript(&cluster, "hunt get pier\ntrack show gps pier").await;
    delete("staff").await.done();
    assert_eq!(run(&cluster, "hunt list").await.done(), json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_benchmark_that_fails_or_is_interrupted_deletes_only_its_own_hunts() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    offsets_of(&append(&client_of(&cluster), vec![created("bench-other")]).await);
    let bench = "bench append --clean-up --rate 200 --batch 2 --warm-up 0s";
    let steps = format!(
        "pool add gps --partitions 2
        {bench} --duration 300ms --pool gps --shards 2
        {bench} --duration 300ms --hunts 3 --players 1 --assert rate>1000000 => 3 rate"
    );
    transcript(&cluster, &steps).await;
    assert_eq!(hunts(&cluster).await, ["bench-other"]);

    let mut command = huntctl_on(&cluster, &format!("{bench} --duration 1m"));
    let mut running = command.spawn().expect("huntctl starts");
    let has_hunt = async || (hunts(&cluster).await.len() > 1).then_some(());
    until(&cluster, "the benchmark's hunt", has_hunt).await;
    let id = running.id().expect("it runs").to_string();
    Answer::of(Command::new("kill").arg(id)).await.done();
    assert_eq!(running.wait().await.expect("it ends").code(), Some(1));
    assert_eq!(hunts(&cluster).await, ["bench-other"]);
}
