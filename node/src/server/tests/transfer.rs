//! Leadership is handed over under load.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::task::JoinSet;

use super::*;

const PRODUCERS: usize = 64;
const TRANSFERS: usize = 10;

#[derive(Default)]
pub(super) struct Responses {
    pub(super) applied: AtomicU64,
    not_applied: AtomicU64,
    unknown: AtomicU64,
}

/// Appends one batch after the other, wherever there is a leader, until told to
/// `stop`.
pub(super) async fn produce(
    partitions: Vec<Arc<Partition>>,
    session: String,
    epoch: u64,
    answers: Arc<Responses>,
    stop: Arc<AtomicBool>,
) {
    let mut sequence = 1;
    while !stop.load(Ordering::Relaxed) {
        let leads = |partition: &&Arc<Partition>| partition.raft().state().leads();
        let written = match partitions.iter().find(leads) {
            Some(leader) => match leader.submit(batch(&session, epoch, sequence)) {
                Ok(receiver) => receiver.await.expect("an answer"),
                Err(error) => Err(error),
            },
            None => Err(WriteError::NoLeader),
        };
        let (count, pause) = match written {
            Ok(_) => {
                sequence += 1;
                (&answers.applied, Duration::ZERO)
            }
            Err(error) if error.not_applied() => {
                (&answers.not_applied, limits::RETRY_DELAY_NO_LEADER)
            }
            Err(_) => (&answers.unknown, limits::RETRY_DELAY_NO_LEADER),
        };
        count.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(pause).await;
    }
}

/// I10: appends in flight are finished before another node leads. Later ones are refused as
/// not applied.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: scripts/test --ci"]
async fn a_transfer_under_load_leaves_no_outcome_unknown() {
    let nodes = Nodes::start(3).await;
    let (answers, stop) = (Arc::<Responses>::default(), Arc::<AtomicBool>::default());
    let partitions: Vec<_> = (1..=3).map(|id| nodes.partition(NodeId(id))).collect();
    let mut producers = JoinSet::new();
    for number in 0..PRODUCERS {
        let session = format!("s{number}");
        let opened = nodes.write(opening(&session)).await.expect("committed");
        let CommandResult::SessionOpened { epoch, .. } = opened else {
            panic!("{opened:?}");
        };
        let (answers, stop) = (answers.clone(), stop.clone());
        producers.spawn(produce(partitions.clone(), session, epoch, answers, stop));
    }
    for _ in 0..TRANSFERS {
        let before = answers.applied.load(Ordering::Relaxed);
        let leader = nodes.partition(nodes.leader());
        let named = nodes.followers()[0];
        let next = leader.lead().transfer(&BTreeSet::from([named])).await;
        assert_eq!(next.expect("handed over"), named);
        nodes.ready(named).await;
        let goes_on = async {
            while answers.applied.load(Ordering::Relaxed) < before + 10 * PRODUCERS as u64 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, goes_on)
            .await
            .expect("appends go on");
    }
    stop.store(true, Ordering::Relaxed);
    while let Some(ended) = producers.join_next().await {
        ended.expect("a producer ends by itself");
    }
    assert_eq!(answers.unknown.load(Ordering::Relaxed), 0);
    let refused = answers.not_applied.load(Ordering::Relaxed);
    assert!(refused > 0, "none met a transfer");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn held_appends_resume_when_released() {
    let nodes = Nodes::start(1).await;
    let opened = nodes.write(opening("s")).await.expect("committed");
    let CommandResult::SessionOpened { epoch, .. } = opened else {
        panic!("{opened:?}");
    };
    let partition = nodes.partition(NodeId(1));
    // An idle proposer holds no in-flight permit, so this does not block.
    let held = partition
        .lead()
        .hold_appends()
        .await
        .expect("nothing in flight");
    let mut answer = partition.submit(batch("s", epoch, 1)).expect("queued");
    let early = tokio::time::timeout(2 * limits::QUORUM_CHECK_INTERVAL, &mut answer).await;
    assert!(early.is_err(), "it is held");
    drop(held);
    let answer = tokio::time::timeout(TIMEOUT, answer).await;
    answer
        .expect("in time")
        .expect("an answer")
        .expect("applied");
    nodes.stop_all().await;
}

/// A follower waits for the answer to a forwarded request only until the leader is replaced.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_sees_that_its_leader_was_deposed() {
    let mut nodes = Nodes::start(3).await;
    let leader = nodes.leader();
    let mut deposed = nodes.partition(nodes.followers()[0]).deposed(leader);
    let early = tokio::time::timeout(2 * limits::DEPOSED_RESPONSE_GRACE, &mut deposed).await;
    assert!(early.is_err(), "it leads");
    nodes.stop(leader).await;
    let seen = tokio::time::timeout(TIMEOUT, deposed).await;
    seen.expect("another one leads");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_sends_no_entries_that_a_follower_has() {
    const ENTRY_BYTES: usize = 64 * 1024;
    let nodes = Nodes::start(3).await;
    for number in 0..64 {
        let large = encode_open_session(&format!("s{number}"), &[7; ENTRY_BYTES]);
        nodes.write(large).await.expect("applied");
    }
    let [successor, bystander] = nodes.followers()[..] else {
        panic!("there are two followers")
    };
    nodes.ready(bystander).await;
    let received = nodes
        .context(bystander)
        .metrics()
        .node
        .traffic("peer")
        .received;
    let before = received.get();
    let leader = nodes.partition(nodes.leader());
    let successors = [successor].into();
    leader.lead().transfer(&successors).await.expect("it leads");
    nodes.ready(bystander).await;
    let sent = received.get() - before;
    assert!(sent < ENTRY_BYTES as u64, "{sent} bytes");
    nodes.stop_all().await;
}
