//! huntctl against a cluster with four partitions.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::start_three;
use crate::support::{hunt_in, run, transcript};

#[tokio::test]
async fn commands_reach_every_partition() {
    let cluster = &start_three(4, 0).await;
    let definition = json!({"clues": [{"id": "c", "points": 1, "answers": ["a"]}]});
    let lines = [0, 1, 2, 3].map(|partition| {
        let hunt = hunt_in("hunt", partition, 4);
        let created = json!({"hunt": hunt, "hunt_created": {"definition": definition}});
        format!("{created}\n{}\n", json!({"hunt": hunt, "hunt_opened": {}}))
    });
    std::fs::write(cluster.dir().join("events"), lines.concat()).expect("written");
    run(cluster, "event append --file events").await.done();

    // A cursor continues in the middle of a partition, without a gap or a duplicate.
    for verb in ["read", "tail"] {
        let first = run(cluster, &format!("event {verb} --from 0 --limit 3")).await;
        let cursor = first.error.split_whitespace().last().expect("a cursor");
        let rest = run(cluster, &format!("event {verb} --from {cursor} --limit 5")).await;
        assert_eq!((first.status, rest.status), (0, 0), "{}", rest.error);
        let events = [first.documents(), rest.documents()].concat();
        let events = BTreeSet::from_iter(events.iter().map(Value::to_string));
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
        let rows = run(cluster, line).await.done();
        let rows = rows.as_array().expect(line).iter();
        let partitions = BTreeSet::from_iter(rows.filter_map(|row| row["partition"].as_u64()));
        assert_eq!(partitions, BTreeSet::from([0, 1, 2, 3]), "{line}");
    }
    let steps = "
        event append --file events --atomic => 3 is in partition 3
        event read --from 1 => 3 its own offsets
        event tail --from 0:1,1:1 => 3 lacks partition 2
        snapshot --partition 4 => 2 no partition 4
    ";
    transcript(cluster, steps).await;
}

#[tokio::test]
async fn a_hunt_is_played_and_verified_in_its_own_partition() {
    let cluster = &start_three(4, 0).await;
    let hunt = hunt_in("hunt", 3, 4);
    assert_eq!(
        run(cluster, &format!("hunt locate {hunt}")).await.done()["partition"],
        3
    );
    run(
        cluster,
        &format!("play --hunt {hunt} --events 100 --ledger ledger"),
    )
    .await
    .done();
    let verified = run(cluster, "verify --ledger ledger").await.done();
    let partitions = run(cluster, "cluster partitions").await.done();
    assert_eq!(partitions[3]["end_offset"], verified["end_offset"]);
    assert!(
        partitions[3]["bytes_since_snapshot"].as_u64() > Some(0),
        "{partitions}"
    );
}
