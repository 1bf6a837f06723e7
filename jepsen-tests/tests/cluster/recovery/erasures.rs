//! Erased texts leave the backups, and a restore repeats the erasures that it knows.

use std::fs;
use std::path::Path;
use std::time::Duration;

use huntlog_client::event;
use huntlog_client::proto::{self, event::Kind};
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use super::stored::{RETENTION, delete_history};
use super::{
    back_up, dry_run, flip, node_command, now, restore_from, restored, source_of, text, verify,
};
use crate::support::{
    append, assert_contains, created, long_timeout_client, offsets_of, prepare, run, start_cluster,
};

const NAME: &str = "Marker Name";
const KEEP: &[&str] = &["--keep=2"];

/// Registers a player in `pier`, and drafts `trial`. Returns a time before any later event.
async fn register(cluster: &Cluster) -> String {
    let events = vec![
        created("pier"),
        event::hunt_opened("pier"),
        event::player_registered("pier", "o'hara", NAME),
        created("trial"),
    ];
    offsets_of(&append(&long_timeout_client(cluster), events).await);
    let time = now();
    // The log's time has whole milliseconds.
    tokio::time::sleep(Duration::from_millis(2)).await;
    time
}

async fn erase(cluster: &Cluster) {
    let events = vec![
        event::of_kind("pier", "o'hara", Kind::PlayerErased(proto::PlayerErased {})),
        event::of_kind("trial", "", Kind::HuntDeleted(proto::HuntDeleted {})),
    ];
    offsets_of(&append(&long_timeout_client(cluster), events).await);
}

#[track_caller]
fn assert_lists_both(plan: &Value) {
    let both = json!([{"hunt": "trial", "player": ""}, {"hunt": "pier", "player": "o'hara"}]);
    assert_eq!(plan["partitions"][0]["repeated_erasures"], both);
    assert_eq!(plan["partitions"][0]["undone_erasure_count"], 0);
}

fn has_name(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|it| has_name(&it.expect("listed").path())),
        Err(_) => String::from_utf8_lossy(&fs::read(path).expect("read")).contains(NAME),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erased_texts_age_out_of_an_idle_clusters_generations() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("backups");
    register(&cluster).await;
    back_up(&cluster, &dir, KEEP).await.done();
    erase(&cluster).await;
    // These are the runs of the packaged timers, with a shorter age.
    for is_kept in [true, false] {
        dry_run(&[&dir], &["--record"]).await.done();
        let flags = ["--keep=2", "--generation-age=1ms"];
        back_up(&cluster, &dir, &flags).await.done();
        assert_eq!(has_name(&dir), is_kept);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_repeats_the_erasures_after_its_cut_unless_told_otherwise() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let (client, dir) = (long_timeout_client(&cluster), cluster.dir().join("backup"));
    let running = vec![
        created("quay"),
        event::hunt_started("quay"),
        event::player_registered("quay", "bo", NAME),
    ];
    offsets_of(&append(&client, running).await);
    let time = register(&cluster).await;
    back_up(&cluster, &dir, &[]).await.done();
    erase(&cluster).await;
    let later = vec![
        event::hunt_finished("quay"),
        event::hunt_deleted("quay"),
        created("unborn"),
        event::hunt_deleted("unborn"),
    ];
    offsets_of(&append(&client, later).await);
    back_up(&cluster, &dir, &[]).await.done();

    for (flags, hunts, is_named) in [(&[][..], 1, false), (&["--undo-erasures"], 3, true)] {
        let (new, _) = restored(1, &[&dir], &[&["--to-time", &time], flags].concat()).await;
        for line in ["hunt scoreboard pier", "event read"] {
            let shown = run(&new, line).await;
            assert_eq!(
                (shown.status, shown.text().contains(NAME)),
                (0, is_named),
                "{line}"
            );
        }
        let listed = run(&new, "hunt list").await.done();
        assert_eq!(listed.as_array().map(Vec::len), Some(hunts), "{listed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_lists_the_erasures_that_any_source_has_after_the_cut() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let [old, new] = ["old", "new"].map(|it| cluster.dir().join(it));
    let time = register(&cluster).await;
    back_up(&cluster, &old, &[]).await.done();
    back_up(&cluster, &new, &[]).await.done();
    erase(&cluster).await;
    back_up(&cluster, &new, &[]).await.done();

    let whole = verify(&new).await.done();
    assert_eq!(whole["partitions"][0]["repeated_erasures"], json!([]));
    let plan = dry_run(&[&old, &new], &["--to-time", &time]).await.done();
    assert_eq!(source_of(&plan, 0), old);
    assert_lists_both(&plan);
    let flags = ["--from", text(&new), "--to-time", &time, "--undo-erasures"];
    let table = node_command(&[&["restore", "--dry-run"], &flags[..]].concat()).await;
    assert_contains!(
        table.text(),
        "\n  huntctl hunt delete 'trial'\n",
        r"huntctl player erase 'pier' 'o'\''hara'",
        "after the intact end of the sources is undone",
    );

    // A written plan has the list, and still matches its checksum.
    let target = prepare(1, 1, "");
    let (config, file) = (
        target.nodes()[0].spec().config_file(),
        old.with_extension("json"),
    );
    let members = ["--replicas=1", "--members", text(&config)];
    let flags = ["--to-time", &time, "--write-plan", text(&file)];
    let flags = [&flags[..], &members[..]].concat();
    restore_from(&[&new], &flags).await.done();
    let flags = ["--plan", text(&file), "--config", text(&config)];
    assert_lists_both(&dry_run(&[&new], &flags).await.done());

    // Damage after the erasures does not hide them.
    back_up(&cluster, &new, &[]).await.done();
    flip(&new.join("p0-000003.segment"), 10);
    let flags = ["--accept-loss", "--to-time", &time];
    assert_lists_both(&dry_run(&[&new], &flags).await.done());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_restore_from_an_older_generation_searches_the_newer_or_names_it() {
    let cluster = start_cluster(1, RETENTION).await;
    super::play(&cluster, "first").await;
    let dir = cluster.dir().join("backups");
    let time = register(&cluster).await;
    let first = back_up(&cluster, &dir, KEEP).await.done();
    erase(&cluster).await;
    delete_history(&cluster).await;
    let second = back_up(&cluster, &dir, KEEP).await.done();

    let plan = dry_run(&[&dir], &["--to-time", &time]).await.done();
    assert_eq!(plan["partitions"][0]["source"], first["directory"]);
    assert_eq!(plan["unsearched_generations"], json!([]));
    assert_lists_both(&plan);

    let second = second["directory"].as_str().expect("a path");
    flip(&Path::new(second).join("p0-000001.snapshot"), 10);
    let plan = dry_run(&[&dir], &["--to-time", &time]).await.done();
    assert_contains!(plan["unsearched_generations"].to_string(), second);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undone_deletion_takes_the_generation_with_its_texts_and_lists_its_erased_players() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("backups");
    register(&cluster).await;
    let whole = back_up(&cluster, &dir, KEEP).await.done()["directory"].take();
    let time = now();
    tokio::time::sleep(Duration::from_millis(2)).await;
    let events = vec![
        event::of_kind("pier", "o'hara", Kind::PlayerErased(proto::PlayerErased {})),
        event::hunt_cancelled("pier", ""),
        event::hunt_deleted("pier"),
    ];
    offsets_of(&append(&long_timeout_client(&cluster), events).await);
    let second = back_up(&cluster, &dir, &["--keep=2", "--generation-age=1ms"])
        .await
        .done();
    let blanked = Path::new(second["directory"].as_str().expect("a path"));

    let plan = dry_run(&[&dir], &["--to-time", &time]).await.done();
    assert_eq!(plan["partitions"][0]["source"], whole);
    let both = json!([{"hunt": "pier", "player": ""}, {"hunt": "pier", "player": "o'hara"}]);
    assert_eq!(plan["partitions"][0]["repeated_erasures"], both);
    let plan = dry_run(&[blanked], &["--to-time", &time]).await.done();
    assert_eq!(plan["partitions"][0]["blanked_events"], 1);
    assert_contains!(plan["partitions"][0]["left_out"].to_string(), "ERASED");
    assert_eq!(
        verify(blanked).await.done()["partitions"][0]["blanked_events"],
        0
    );

    let target = prepare(1, 1, "");
    let (config, file) = (
        target.nodes()[0].spec().config_file(),
        dir.with_extension("json"),
    );
    let flags = [
        "--to-time",
        &time,
        "--write-plan",
        text(&file),
        "--replicas=1",
        "--members",
        text(&config),
    ];
    restore_from(&[&dir], &flags).await.done();
    let flags = ["--plan", text(&file), "--config", text(&config)];
    assert_eq!(
        dry_run(&[&dir], &flags).await.done()["partitions"][0]["source"],
        whole
    );
    assert_contains!(
        dry_run(&[blanked], &flags).await.error,
        "all of the plan's texts"
    );
}
