//! The choice among several sources, and the sources that do not belong together.

use std::fs;
use std::path::Path;

use huntlog_jepsen::Cluster;

use super::stored::{RETENTION, delete_history_with, files, with_fixture_of};
use super::writers::Writers;
use super::{add_pool, assert_reaches, back_up, dry_run, play, source_of, verify};
use crate::support::{copy_dir, end_offset_of, hunt_in, start_cluster, start_nodes};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_killed_under_load_loses_nothing() {
    let mut cluster = Cluster::start_partitioned(1, 2).await.expect("a cluster");
    let writers = Writers::start(&cluster).await;
    // No later entry proves the last one of an idle partition to be committed.
    add_pool(&cluster, "1").await;
    play(&cluster, "@late/idle").await;
    let idle_end = end_offset_of(&cluster, 2).await;
    writers.progress(&cluster, &[0, 1]).await;
    cluster.node(1).kill().await.expect("killed");

    let data_dir = cluster.node(1).spec().data_dir();
    fs::remove_dir_all(data_dir.join("index")).expect("removed");
    let plan = verify(&data_dir).await.done();
    assert_reaches(&plan, &[writers.ends(), vec![idle_end]].concat());
}

#[tokio::test]
async fn sources_of_different_clusters_are_refused() {
    let ((_first_files, first), (_second_files, second)) = (with_fixture_of(1), with_fixture_of(2));
    let refused = dry_run(&[first, second], &["--accept-loss"]).await;
    refused.failed(5, "different clusters");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_around_a_reverted_directory_are_never_joined() {
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let data_dir = cluster.node(1).spec().data_dir();
    let [backup, copy, discarded] =
        ["backup", "copy", "discarded"].map(|it| cluster.dir().join(it));
    cluster.node(1).stop().await.expect("stopped");
    copy_dir(&data_dir, &copy);
    start_nodes(&mut cluster).await;
    play(&cluster, "first").await;
    back_up(&cluster, &backup, &[]).await.done();
    let before = files(&backup);

    cluster.node(1).stop().await.expect("stopped");
    fs::rename(&data_dir, &discarded).expect("moved");
    fs::rename(&copy, &data_dir).expect("moved");
    start_nodes(&mut cluster).await;
    // The log is first shorter than the backup, and then repeats its terms and indexes.
    for hunts in [&[][..], &["second", "third"]] {
        for hunt in hunts {
            play(&cluster, hunt).await;
        }
        let refused = back_up(&cluster, &backup, &[]).await;
        refused.refused("history differs");
        assert!(files(&backup) == before);
    }

    cluster.node(1).stop().await.expect("stopped");
    for sources in [[&backup, &data_dir], [&data_dir, &discarded]] {
        dry_run(&sources, &[]).await.failed(5, "have diverged");
    }
    dry_run(&[&backup, &discarded], &[]).await.done();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_reverted_partition_changes_no_generation_even_if_one_is_due() {
    let mut cluster = Cluster::start_partitioned(1, 2).await.expect("a cluster");
    let data_dir = cluster.node(1).spec().data_dir();
    let [dir, copy] = ["backups", "copy"].map(|it| cluster.dir().join(it));
    // Partition 0 is idle, so its log is the same in both histories.
    cluster.node(1).stop().await.expect("stopped");
    copy_dir(&data_dir, &copy);
    start_nodes(&mut cluster).await;
    play(&cluster, &hunt_in("hunt", 1, 2)).await;
    let first = back_up(&cluster, &dir, &["--keep=1"]).await.done();
    let generation = Path::new(first["directory"].as_str().expect("a path"));
    let contents = || {
        Vec::from_iter(
            files(&dir)
                .into_iter()
                .map(|(path, (_, bytes))| (path, bytes)),
        )
    };
    let before = contents();

    cluster.node(1).stop().await.expect("stopped");
    fs::remove_dir_all(&data_dir).expect("removed");
    fs::rename(&copy, &data_dir).expect("moved");
    start_nodes(&mut cluster).await;
    play(&cluster, &hunt_in("hunt", 0, 2)).await;
    let due = back_up(&cluster, &dir, &["--keep=1", "--generation-age=1ms"]).await;
    due.refused("of partition 1");
    assert!(contents() == before && generation.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_source_does_not_narrow_a_newer_ones_time_range() {
    let cluster = Cluster::start_partitioned(1, 2).await.expect("a cluster");
    let [old, new] = ["old", "new"].map(|it| cluster.dir().join(it));
    super::play_in_each(&cluster, "first").await;
    back_up(&cluster, &old, &[]).await.done();
    let time = super::now();
    super::play_in_each(&cluster, "second").await;
    back_up(&cluster, &new, &[]).await.done();
    dry_run(&[&old, &new], &["--to-time", &time]).await.done();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn the_longest_history_wins_among_equally_recent_sources() {
    let cluster = start_cluster(1, RETENTION).await;
    let (long, short) = (cluster.dir().join("long"), cluster.dir().join("short"));
    play(&cluster, "first").await;
    // A stale run does not record its time, so it adds no entry.
    let copy = async |dir: &Path| back_up(&cluster, dir, &["--stale"]).await.done();
    delete_history_with(&cluster, async || drop(copy(&long).await)).await;
    let (of_long, of_short) = (copy(&long).await, copy(&short).await);
    assert_eq!(of_long["partitions"], of_short["partitions"]);
    let alone = verify(&short).await.done();
    assert!(alone["partitions"][0]["first_offset"].as_u64() > Some(0));

    for sources in [[&long, &short], [&short, &long]] {
        let plan = dry_run(&sources, &[]).await.done();
        assert_eq!(source_of(&plan, 0), long);
        assert_eq!(plan["partitions"][0]["first_offset"], 0);
    }

    // A later entry counts for more than a longer history.
    play(&cluster, "second").await;
    copy(&short).await;
    let plan = dry_run(&[&long, &short], &[]).await.done();
    assert_eq!(source_of(&plan, 0), short);
}
