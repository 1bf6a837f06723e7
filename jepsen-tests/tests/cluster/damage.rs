//! Damage to a node's data directory, one kind after another. The node repairs the
//! damage and logs that, or refuses to start. A refusal names the file, the position,
//! the missing data and the remedy.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use huntlog_jepsen::Cluster;
use huntlog_machine::{LATEST_LEVEL, release_of};

use crate::support::{
    Acknowledged, Load, assert_contains, bring_up, check_all_nodes, check_all_nodes_from, copy_dir,
    each_event, edit_file, end_offset, ended, get, metric, start_nodes, take_snapshot,
};

/// The exit status of a node that refuses its data.
const REFUSED: i32 = 4;
/// The node whose directory is damaged.
const VICTIM: u64 = 1;

/// The expected reaction of a node to its directory.
enum Verdict {
    /// The node runs, has all its data, and logs `says`. `sound` is true if an inspection
    /// before the start finds nothing to repair.
    Runs { says: &'static str, sound: bool },
    /// The node refuses to start, and its log has all of these texts.
    Refuses(&'static [&'static str]),
}

use Verdict::{Refuses, Runs};

/// The remedy that a node names when it refuses damaged data.
const REJOIN: &str = "rejoin the cluster under a new node id";

type Row = (&'static str, fn(&Path), Verdict);

fn segments(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("segments")).expect("there are segments");
    let mut paths: Vec<_> = entries.map(|e| e.expect("readable").path()).collect();
    paths.sort();
    paths
}

fn newest_segment(dir: &Path) -> PathBuf {
    segments(dir).pop().expect("there is one")
}

fn snapshots(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("snapshots")).expect("there are snapshots");
    let paths = entries.map(|entry| entry.expect("readable").path());
    let snapshots = paths.filter(|path| path.extension().is_some_and(|e| e == "snapshot"));
    snapshots.collect()
}

fn newest_snapshot(dir: &Path) -> PathBuf {
    snapshots(dir).into_iter().max().expect("there is one")
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).expect("there");
    change(&mut bytes);
    fs::write(path, bytes).expect("written");
}

/// The end of the written bytes. The preallocated space after them is zero.
fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).expect("some") + 1
}

const ROWS: &[Row] = &[
    (
        "the index removed",
        |dir| fs::remove_dir_all(dir.join("index")).expect("removed"),
        Runs {
            says: r#""index":"Rebuilt"#,
            sound: false,
        },
    ),
    (
        "the index garbled",
        |dir| {
            change(&dir.join("index/db"), |bytes| {
                (0..bytes.len())
                    .step_by(97)
                    .for_each(|at| bytes[at] ^= 0xff);
            });
        },
        Runs {
            says: r#""index":"Rebuilt"#,
            sound: false,
        },
    ),
    (
        "the high-water mark zeroed",
        |dir| change(&dir.join("mark"), |bytes| bytes.fill(0)),
        Runs {
            says: "the high-water mark is missing or damaged",
            sound: true,
        },
    ),
    (
        "a snapshot's header flipped",
        |dir| change(&newest_snapshot(dir), |bytes| bytes[20] ^= 1),
        Runs {
            says: "set aside",
            sound: false,
        },
    ),
    (
        "a snapshot's state flipped",
        |dir| flip(&newest_snapshot(dir)),
        Runs {
            says: "set aside",
            sound: false,
        },
    ),
    (
        "a torn tail",
        |dir| {
            change(&newest_segment(dir), |bytes| {
                // Skip 16 bytes, because the last batch may end in zeros, which `used` does not
                // count. The batch's real end lies within these 16 bytes.
                let end = used(bytes) + 16;
                bytes[end..end + 100].fill(7);
            });
        },
        Runs {
            says: "cut a torn tail",
            sound: true,
        },
    ),
    (
        "the last frame flipped",
        |dir| {
            change(&newest_segment(dir), |bytes| {
                let last = used(bytes) - 2;
                bytes[last] ^= 1;
            });
        },
        Refuses(&[
            ".segment is damaged at byte",
            "synced through segment",
            REJOIN,
        ]),
    ),
    (
        "the first frame flipped",
        |dir| change(&newest_segment(dir), |bytes| bytes[70] ^= 1),
        Refuses(&[".segment is damaged at byte 64", "missing", REJOIN]),
    ),
    (
        "a page of the newest segment zeroed",
        |dir| {
            change(&newest_segment(dir), |bytes| {
                let end = used(bytes).min(4096);
                bytes[..end].fill(0);
            });
        },
        Refuses(&[
            ".segment is damaged at byte 0",
            "synced through segment",
            REJOIN,
        ]),
    ),
    (
        "the tail of the newest segment cut",
        |dir| {
            change(&newest_segment(dir), |bytes| {
                let end = used(bytes) - 20;
                bytes.truncate(end);
            });
        },
        Refuses(&[
            ".segment is damaged at byte",
            "synced through segment",
            REJOIN,
        ]),
    ),
    (
        "the oldest segment's first frame flipped",
        |dir| change(&segments(dir)[0], |bytes| bytes[70] ^= 1),
        Refuses(&["1.segment is damaged at byte 64", "cannot be read", REJOIN]),
    ),
    (
        "the oldest segment removed",
        |dir| fs::remove_file(&segments(dir)[0]).expect("removed"),
        Refuses(&[
            "1.segment is damaged at byte 0",
            "the segment is missing",
            REJOIN,
        ]),
    ),
    (
        "the newest segment removed",
        |dir| fs::remove_file(newest_segment(dir)).expect("removed"),
        Refuses(&[
            ".segment is damaged at byte 0",
            "this segment is missing",
            REJOIN,
        ]),
    ),
    (
        "the identity flipped",
        |dir| change(&dir.join("identity"), |bytes| bytes[12] ^= 1),
        Refuses(&["identity is damaged at byte 0", REJOIN]),
    ),
    (
        "the identity removed",
        |dir| fs::remove_file(dir.join("identity")).expect("removed"),
        Refuses(&[
            "identity is damaged at byte 0",
            "is missing, though the log is in use",
            REJOIN,
        ]),
    ),
    (
        "files among the segments that are none",
        |dir| {
            for stray in ["1.segment", "99.segment"] {
                fs::copy(&segments(dir)[0], dir.join("segments").join(stray)).expect("copied");
            }
        },
        Runs {
            says: "this file is not a segment and is ignored",
            sound: true,
        },
    ),
    (
        "one slot of the high-water mark flipped",
        |dir| change(&dir.join("mark"), |bytes| bytes[20] ^= 1),
        Runs {
            says: "one of the two slots of the high-water mark is damaged",
            sound: false,
        },
    ),
    (
        "the data version removed",
        |dir| fs::remove_file(dir.join("data-version")).expect("removed"),
        Refuses(&["data-version is damaged at byte 0", "is missing", REJOIN]),
    ),
    (
        "a newer data version",
        |dir| {
            change(&dir.join("data-version"), |bytes| {
                let text = String::from_utf8(bytes.clone()).expect("text");
                let release = release_of(LATEST_LEVEL).expect("this one reads it");
                let newer = text.replace(&format!("version: {LATEST_LEVEL}"), "version: 99");
                *bytes = newer.replace(release, "9.8.7").into_bytes();
            });
        },
        Refuses(&[
            "has data version 99, this release reads versions up to",
            "run release 9.8.7 or a newer one",
        ]),
    ),
];

/// Makes a cluster whose victim has several segments and two snapshots, and stops the
/// victim.
async fn cluster_with_history() -> (Cluster, Acknowledged) {
    let (cluster, acknowledged, _) = stopped_after_history().await;
    (cluster, acknowledged)
}

/// Does the same as [`cluster_with_history`], and also returns the offset at the first
/// of the two snapshots.
async fn stopped_after_history() -> (Cluster, Acknowledged, u64) {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let mut acknowledged = Acknowledged::new();
    let mut first_snapshot_offset = 0;
    for round in 0..2 {
        let load = Load::start(&cluster, 4).await;
        load.progress(&cluster, 50).await;
        acknowledged.extend(load.finish().await);
        cluster.wait_ready().await.expect("all is applied");
        if round == 0 {
            first_snapshot_offset = end_offset(&cluster).await;
        }
        // Each node takes its own snapshots, of the entries that it has applied.
        take_snapshot(&cluster, VICTIM).await;
        cluster.node(VICTIM).stop().await.expect("stopped");
        bring_up(&mut cluster, VICTIM).await;
    }
    cluster.node(VICTIM).stop().await.expect("stopped");
    (cluster, acknowledged, first_snapshot_offset)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn damage_is_repaired_or_refused_and_always_reported() {
    let (mut cluster, acknowledged) = cluster_with_history().await;
    inflict_all(&mut cluster, ROWS, 0, &acknowledged).await;
}

/// Inflicts each kind of damage on the stopped victim, one after another. The nodes
/// retain the events from `from_offset` on.
#[expect(clippy::print_stdout, reason = "a failure is the last one's printed")]
async fn inflict_all(
    cluster: &mut Cluster,
    rows: &[Row],
    from_offset: u64,
    acknowledged: &Acknowledged,
) {
    let dir = cluster.node(VICTIM).spec().data_dir();
    let copy = cluster.dir().join("before");
    for (damage, inflict, verdict) in rows {
        println!("{damage}");
        copy_dir(&dir, &copy);
        inflict(&dir);
        let found = cluster.node(VICTIM).inspect().await.expect("readable");
        let findings = found["findings"].as_array().expect("a list");
        let has = |severity: &str| findings.iter().any(|f| f["severity"] == severity);
        let known = cluster.node(VICTIM).log().len();
        cluster.node(VICTIM).start().expect("started");
        match verdict {
            Runs { says, sound } => {
                assert!(!has("refused"), "{damage}: {findings:?}");
                assert_eq!(!has("repaired"), *sound, "{damage}: {findings:?}");
                cluster.wait_ready().await.expect(damage);
                check_all_nodes_from(cluster, from_offset, acknowledged).await;
                let log = cluster.node(VICTIM).log().split_off(known);
                assert!(log.contains(says), "{damage}: {log}");
                cluster.node(VICTIM).stop().await.expect("stopped");
            }
            Refuses(says) => {
                assert!(has("refused"), "{damage}: {findings:?}");
                let status = ended(cluster.node(VICTIM)).await;
                let log = cluster.node(VICTIM).log().split_off(known);
                assert_eq!(status, REFUSED, "{damage}: {log}");
                for output in *says {
                    assert!(log.contains(output), "{damage}: {output:?} is not in {log}");
                }
                // Restore the directory from the copy. The other nodes accept the copy, because
                // it has the victim's original identity.
                fs::remove_dir_all(&dir).expect("removed");
                copy_dir(&copy, &dir);
            }
        }
        fs::remove_dir_all(&copy).expect("removed");
        let log = cluster.node(VICTIM).log();
        assert!(!log.contains("panicked at"), "{damage}: {log}");
    }
    bring_up(cluster, VICTIM).await;
    check_all_nodes_from(cluster, from_offset, acknowledged).await;
}

/// Damage to snapshots that a node needs because retention has deleted the start of its log.
/// The second row adds to the damage of the first.
const ROWS_RELEASED: &[Row] = &[
    (
        "the newest of two snapshots flipped",
        |dir| flip(&newest_snapshot(dir)),
        Runs {
            says: "set aside",
            sound: false,
        },
    ),
    (
        "all snapshots flipped",
        |dir| snapshots(dir).iter().for_each(|path| flip(path)),
        Refuses(&[".snapshot", "no readable snapshot covers them", REJOIN]),
    ),
    (
        "all snapshots removed",
        |dir| {
            fs::remove_dir_all(dir.join("snapshots")).expect("removed");
        },
        Refuses(&["snapshots", "no readable snapshot covers them", REJOIN]),
    ),
    (
        "all snapshots and the index removed",
        |dir| {
            fs::remove_dir_all(dir.join("snapshots")).expect("removed");
            fs::remove_dir_all(dir.join("index")).expect("removed");
        },
        Refuses(&["snapshots", "no readable snapshot covers them", REJOIN]),
    ),
];

fn flip(path: &Path) {
    change(path, |bytes| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
    });
}

/// Counts how often retention has deleted history, according to the node's output.
fn releases(log: &str) -> usize {
    log.matches("deleting the history before this log index")
        .count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_released_log_survives_one_damaged_snapshot_and_is_refused_without_any() {
    let (mut cluster, mut acknowledged, from_offset) = stopped_after_history().await;
    // Retention is enabled only now, because it makes a node take extra snapshots. The test
    // needs a node with only its first two snapshots.
    let config = cluster.node(VICTIM).spec().config_file();
    change(&config, |bytes| {
        bytes.extend(b"\n[retention]\nmax_age_seconds = 1\n");
    });
    acknowledged.retain(|_, offsets| offsets.iter().all(|offset| *offset >= from_offset));
    cluster.node(VICTIM).start().expect("started");
    let deadline = Instant::now() + Duration::from_secs(30);
    while releases(&cluster.node(VICTIM).log()) == 0 {
        assert!(Instant::now() < deadline, "{}", cluster.node(VICTIM).log());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // Turn retention off for the next start.
    edit_file(config, |text| {
        text.replace("max_age_seconds = 1", "max_age_seconds = 0")
    });
    // The node is killed at once, because the next round of retention would delete the
    // log up to the second snapshot.
    cluster.node(VICTIM).kill().await.expect("killed");
    assert_eq!(releases(&cluster.node(VICTIM).log()), 1);
    inflict_all(&mut cluster, ROWS_RELEASED, from_offset, &acknowledged).await;
}

/// Entries older than the newest snapshot are read only on request, not when the node
/// starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_old_entry_is_named_and_never_served() {
    let (mut cluster, acknowledged) = cluster_with_history().await;
    let dir = cluster.node(VICTIM).spec().data_dir();
    let oldest = segments(&dir).swap_remove(0);
    change(&oldest, |bytes| {
        // The damage is in the middle of a position report, whose payload is all
        // sevens.
        let report = bytes.windows(40).position(|window| window == [7; 40]);
        bytes[report.expect("a position report") + 20] ^= 1;
    });
    let found = cluster.node(VICTIM).inspect().await.expect("readable");
    let file = oldest.display().to_string();
    assert_eq!(found["findings"][0]["severity"], "refused", "{found}");
    assert_eq!(found["findings"][0]["file"], file, "{found}");
    bring_up(&mut cluster, VICTIM).await;
    let end = end_offset(&cluster).await;
    let status = each_event(&cluster, VICTIM, 0, 0..end, drop)
        .await
        .expect_err("an entry is missing");
    assert!(
        status.message().contains("is damaged at byte"),
        "{status:?}"
    );
    assert!(cluster.node(VICTIM).log().contains(&file));
    cluster.node(VICTIM).kill().await.expect("killed");
    check_all_nodes(&cluster, &acknowledged).await;
}

/// The scrub reads entries that no client requests. Readiness and the metrics report
/// the damage it finds, and the node goes on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn the_scrub_detects_damage_on_a_running_node() {
    let (mut cluster, mut acknowledged) = cluster_with_history().await;
    let oldest = segments(&cluster.node(VICTIM).spec().data_dir()).swap_remove(0);
    bring_up(&mut cluster, VICTIM).await;
    let sound = fs::read(&oldest).expect("readable");
    let report = sound.windows(40).position(|window| window == [7; 40]);
    let position = report.expect("a position report") + 20;
    let original = sound[position];
    let position = position as u64;
    let file = fs::File::options()
        .write(true)
        .open(&oldest)
        .expect("there");
    file.write_all_at(&[8], position).expect("written");

    let admin = cluster.node(VICTIM).spec().admin_address();
    let deadline = Instant::now() + Duration::from_secs(60);
    let output = loop {
        let output = get(&admin, "/readyz").await;
        if output.contains("segment_damaged") {
            break output;
        }
        assert!(Instant::now() < deadline, "{output}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let name = oldest.file_name().expect("a file").to_string_lossy();
    for part in [&*name, "is damaged at byte", "rejoin under a new node id"] {
        assert!(output.contains(part), "{part:?} is not in {output}");
    }
    let metrics = get(&admin, "/metrics").await;
    assert_contains!(metrics, "huntlog_storage_damaged_segments 1\n");
    assert!(metric(&metrics, "huntlog_storage_scrubbed_bytes_total") > 0.0);
    let log = cluster.node(VICTIM).log();
    assert_eq!(log.matches("a segment is damaged").count(), 1, "{log}");

    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    acknowledged.extend(load.finish().await);
    cluster.wait_ready().await.expect("it goes on");
    file.write_all_at(&[original], position).expect("put right");
    check_all_nodes(&cluster, &acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_of_another_node_or_cluster_is_refused() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let mut other = Cluster::prepare(1, "").expect("files");
    edit_file(other.node(1).spec().config_file(), |text| {
        text.replace(r#"name = "test""#, r#"name = "other""#)
    });
    start_nodes(&mut other).await;
    let mut namesake = Cluster::start(1).await.expect("one of the same name");
    namesake.node(1).stop().await.expect("stopped");
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 20).await;
    other.node(1).stop().await.expect("stopped");
    cluster.node(VICTIM).stop().await.expect("stopped");
    load.progress(&cluster, 20).await;
    cluster.node(2).stop().await.expect("stopped");
    let own = cluster.node(VICTIM).spec().data_dir();
    let aside = cluster.dir().join("aside");
    fs::rename(&own, &aside).expect("moved");
    let foreign = [
        (
            cluster.node(2).spec().data_dir(),
            "the data directory belongs to node id 2",
        ),
        (
            other.node(1).spec().data_dir(),
            "the data directory belongs to cluster",
        ),
        // Only the other members can tell that this directory is from another cluster of
        // the same name.
        (
            namesake.node(1).spec().data_dir(),
            "it was emptied or belongs to another node",
        ),
    ];
    cluster.node(2).start().expect("started");
    for (directory, says) in foreign {
        let known = cluster.node(VICTIM).log().len();
        copy_dir(&directory, &own);
        cluster.node(VICTIM).start().expect("started");
        let status = ended(cluster.node(VICTIM)).await;
        let log = cluster.node(VICTIM).log().split_off(known);
        assert_eq!(status, REFUSED, "{log}");
        assert_contains!(log, says);
        fs::remove_dir_all(&own).expect("removed");
    }
    fs::rename(&aside, &own).expect("moved back");
    bring_up(&mut cluster, VICTIM).await;
    load.check(&cluster).await;
}
