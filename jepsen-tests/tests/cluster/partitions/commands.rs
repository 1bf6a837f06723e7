//! huntctl against a cluster with four partitions.

use std::collections::BTreeSet;

use huntlog_client::partition_of;
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use super::start_three;
use crate::support::huntctl;

/// Runs huntctl and checks its exit code. Returns its JSON documents and its messages.
async fn run(cluster: &Cluster, line: &str, code: i32) -> (Vec<Value>, String) {
    let mut command = huntctl(&cluster.endpoints());
    command.current_dir(cluster.dir()).args(["-o", "json"]);
    let output = command
        .args(line.split(' '))
        .output()
        .await
        .expect("it starts");
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    let documents = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let documents = documents.collect::<Result<_, _>>().expect("JSON");
    (documents, String::from_utf8(output.stderr).expect("UTF-8"))
}

async fn answer(cluster: &Cluster, line: &str) -> Value {
    run(cluster, line, 0).await.0.remove(0)
}

fn hunt_in(partition: u32) -> String {
    let mut ids = (0..1_000).map(|n| format!("hunt-{n}"));
    ids.find(|id| partition_of(id, 4) == partition)
        .expect("ids are spread")
}

#[tokio::test]
async fn commands_reach_every_partition() {
    let cluster = &start_three(4, 0).await;
    let definition = json!({"clues": [{"id": "c", "points": 1, "answers": ["a"]}]});
    let lines = [0, 1, 2, 3].map(hunt_in).map(|hunt| {
        let created = json!({"hunt": hunt, "hunt_created": {"definition": definition}});
        format!("{created}\n{}\n", json!({"hunt": hunt, "hunt_opened": {}}))
    });
    std::fs::write(cluster.dir().join("events"), lines.concat()).expect("written");
    run(cluster, "event append --file events", 0).await;

    // A cursor continues in the middle of a partition, without a gap or a duplicate.
    for verb in ["read", "tail"] {
        let (first, told) = run(cluster, &format!("event {verb} --from 0 --limit 3"), 0).await;
        let cursor = told.split_whitespace().last().expect("a cursor");
        let (rest, _) = run(
            cluster,
            &format!("event {verb} --from {cursor} --limit 5"),
            0,
        )
        .await;
        let events = BTreeSet::from_iter(first.iter().chain(&rest).map(Value::to_string));
        assert_eq!(events.len(), 8, "{verb} from {cursor}: {events:?}");
    }
    for line in [
        "hunt list",
        "session list",
        "snapshot",
        "cluster partitions",
        "cluster accept-time --until 2099-01-01T00:00:00Z",
        "leader transfer --to 2",
    ] {
        let rows = answer(cluster, line).await;
        let rows = rows.as_array().expect(line).iter();
        let partitions = BTreeSet::from_iter(rows.filter_map(|row| row["partition"].as_u64()));
        assert_eq!(partitions, BTreeSet::from([0, 1, 2, 3]), "{line}");
    }
    for (line, code, words) in [
        (
            "event append --file events --atomic",
            3,
            "is in partition 3",
        ),
        ("event read --from 1", 2, "its own offsets"),
        (
            "event tail --from 0:1,1:1",
            2,
            "it has 2, the cluster has 4",
        ),
        ("snapshot --partition 4", 2, "no partition 4"),
    ] {
        let (_, told) = run(cluster, line, code).await;
        assert!(told.contains(words), "{line}: {told}");
    }
}

#[tokio::test]
async fn a_hunt_is_played_and_verified_in_its_own_partition() {
    let cluster = &start_three(4, 0).await;
    let hunt = hunt_in(3);
    assert_eq!(
        answer(cluster, &format!("hunt locate {hunt}")).await["partition"],
        3
    );
    answer(
        cluster,
        &format!("play --hunt {hunt} --events 100 --ledger ledger"),
    )
    .await;
    let verified = answer(cluster, "verify --ledger ledger").await;
    let partitions = answer(cluster, "cluster partitions").await;
    assert_eq!(partitions[3]["end_offset"], verified["end_offset"]);
    assert!(
        partitions[3]["bytes_since_snapshot"].as_u64() > Some(0),
        "{partitions}"
    );
}
