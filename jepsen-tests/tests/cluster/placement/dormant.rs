//! Replicas that have left a node.

use super::observe::voters;
use super::{
    SETTLES_WITHIN, check_load, forget_removed, place, settled, settled_so, start_removal,
    start_unplaced,
};
use crate::support::{Load, metric_of, run, until, until_within};

const UNLOADED: &str = "a dormant replica is unloaded";
const LOADED: &str = "a replica is loaded again";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_dormant_replica_stays_unloaded_until_it_moves_back() {
    let mut cluster = start_unplaced(4, 2, &[]).await;
    let load = Load::start(&cluster, 1).await;
    load.progress(&cluster, 20).await;
    place(&cluster, None).await;
    let hosts = voters(&settled(&cluster).await)[1].to_vec();
    let former = (1..=4)
        .find(|id| !hosts.contains(id))
        .expect("three of four");
    let spec = cluster.node(former).spec().clone();
    let unloaded = async || {
        let log = std::fs::read_to_string(spec.log_file()).ok()?;
        log.contains(UNLOADED).then_some(())
    };
    until_within(&cluster, SETTLES_WITHIN, UNLOADED, unloaded).await;

    // Neither a restart, nor further appends, nor the doctor's questions load it.
    cluster.node(former).stop().await.expect("stopped");
    cluster.node(former).start().expect("started again");
    settled(&cluster).await;
    load.progress(&cluster, 20).await;
    let reported = async || {
        let answer = run(&cluster, "doctor --fast").await;
        let mut findings = answer.json()["findings"].as_array()?.iter();
        findings
            .any(|it| it["id"] == "dormant_replicas")
            .then_some(())
    };
    until(&cluster, "dormant_replicas", reported).await;
    assert!(metric_of(&spec, "huntlog_dormant_bytes").await > 0.0);
    assert!(!cluster.node(former).log().contains(LOADED));

    start_removal(&cluster, hosts[0]).await.expect("removed");
    forget_removed(&mut cluster, hosts[0]).await;
    settled_so(&cluster, |it| voters(it)[1].contains(&former)).await;
    assert!(cluster.node(former).log().contains(LOADED));
    check_load(&cluster, load).await;
}
