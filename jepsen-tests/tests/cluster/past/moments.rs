//! I21 on real nodes: a past moment is the same everywhere, whatever has happened to a node.

use huntlog_client::proto::{self, moment::Moment};
use huntlog_client::{Client, ClientOptions};
use huntlog_jepsen::Cluster;
use huntlog_jepsen::past::{Checked, Round};
use rand::{RngExt as _, SeedableRng as _};

use crate::support::interpreter;
use crate::support::{ask, bring_up, direct_client, huntctl_on, recorded_hunt, succeed};

/// Returns a dozen scoreboards of `hunt`, as one node folds it without its cache.
async fn scoreboards(endpoint: &str, hunt: &str, revision: u64) -> Vec<Vec<proto::ScoreboardRow>> {
    let client = direct_client(endpoint);
    let mut scoreboards = Vec::new();
    for revision in (1..=12).map(|part| (revision * part).div_ceil(12)) {
        let request = proto::GetScoreboardRequest {
            hunt: hunt.to_owned(),
            at: Some(proto::Moment {
                moment: Some(Moment::Revision(revision)),
                without_cache: true,
                partition: None,
            }),
            ..Default::default()
        };
        scoreboards.push(client.scoreboard(request).await.expect("folded").rows);
    }
    scoreboards
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all past"]
async fn moments_and_amendments_stay_correct_across_leader_kills() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let endpoints = cluster.endpoints();
    let client = Client::connect(endpoints.clone(), ClientOptions::default()).expect("addresses");
    let producer = client.session("historian").await.expect("opened");
    let mut random = rand::rngs::StdRng::seed_from_u64(21);
    let mut checked = Checked::default();
    let hunts = Vec::from_iter((0..6).map(|number| format!("h{number}")));
    for hunt in &hunts {
        let leader = cluster.leader().await.expect("a leader");
        let round = Round::new(&client, &producer, hunt, |n| random.random_range(0..n));
        let (played, killed) = tokio::join!(round.run(&mut checked), cluster.node(leader).kill());
        played.expect("every answer is right");
        killed.expect("killed");
        bring_up(&mut cluster, leader).await;
    }
    assert!(
        checked.moments > 50 && checked.amendments == 6,
        "{checked:?}"
    );

    for hunt in &hunts {
        let revision =
            ask(&endpoints, &format!("hunt get {hunt}")).await.done()["revision"].as_u64();
        let revision = revision.expect("a revision");
        let first = scoreboards(&endpoints[0], hunt, revision).await;
        for endpoint in &endpoints[1..] {
            assert_eq!(
                scoreboards(endpoint, hunt, revision).await,
                first,
                "{hunt} at {endpoint}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all past"]
async fn a_thousand_moments_of_the_real_hunt_equal_a_fold_in_python() {
    let (recording, python) = (recorded_hunt(), interpreter());
    let cluster = Cluster::start(1).await.expect("a cluster");
    let endpoints = cluster.endpoints();
    let mut replay = huntctl_on(&cluster, "replay --hunt real --sessions 3 --batch 32");
    replay.arg(recording);
    succeed(replay).await;
    let read = huntctl_on(&cluster, "-o json event read --hunt real --limit 0");
    let events = cluster.dir().join("events.json");
    std::fs::write(&events, succeed(read).await.stdout).expect("written");
    let mut fold = tokio::process::Command::new(python);
    fold.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/python/past_test.py"))
        .arg(&endpoints[0])
        .arg(events)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .kill_on_drop(true);
    succeed(fold).await;
}
