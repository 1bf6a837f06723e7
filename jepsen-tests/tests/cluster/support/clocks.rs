//! Wall clocks that a test sets.

use std::fs;
use std::time::SystemTime;

use huntlog_jepsen::Cluster;
use prost_types::Timestamp;

use super::libfaketime;

/// Makes each node take its wall clock from a file, so that [`set_clocks`] works while it runs.
pub(crate) fn fake_clocks(cluster: &mut Cluster) {
    for id in 1..=cluster.nodes().len() as u64 {
        set_clocks(cluster, &[id], 0);
        let file = cluster.dir().join(format!("clock-{id}"));
        let node = cluster.node(id);
        node.set_env("LD_PRELOAD", &libfaketime());
        node.set_env("FAKETIME_TIMESTAMP_FILE", &file.to_string_lossy());
        node.set_env("FAKETIME_NO_CACHE", "1");
        node.set_env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }
}

pub(crate) fn set_clocks(cluster: &Cluster, ids: &[u64], ahead_seconds: i64) {
    for id in ids {
        // A node must not read half of the file.
        let draft = cluster.dir().join("clock");
        fs::write(&draft, format!("{ahead_seconds:+}\n")).expect("written");
        fs::rename(draft, cluster.dir().join(format!("clock-{id}"))).expect("renamed");
    }
}

/// Checks a stamp against the host's clock plus `ahead_seconds`. The write was sent at `sent`.
#[track_caller]
pub(crate) fn assert_stamp(stamp: Option<Timestamp>, sent: SystemTime, ahead_seconds: i64) {
    let seconds = |time| Timestamp::from(time).seconds + ahead_seconds;
    let (earliest, latest) = (seconds(sent) - 3, seconds(SystemTime::now()) + 3);
    let stamp = stamp.expect("a stamp").seconds;
    assert!(
        (earliest..=latest).contains(&stamp),
        "the stamp is off by {} s",
        stamp - latest + 3
    );
}

/// Makes the stopped nodes believe their clocks at the next start, as after a long outage.
pub(crate) fn forget_clocks(cluster: &Cluster) {
    for node in cluster.nodes() {
        let _ = fs::remove_file(node.spec().data_dir().join("clock"));
    }
}
