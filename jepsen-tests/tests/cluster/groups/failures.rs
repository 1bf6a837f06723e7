//! Redeliveries and attempts when nodes and workers fail.

use std::time::{Duration, Instant};

use huntlog_client::{Done, NotDone, WorkerOptions, partition_of};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::{HUNTS, Handler, Stage};
use crate::support::{direct_client, no_node_panicked, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_kills_pauses_and_drains_cause_no_redelivery() {
    let mut stage = Stage::start(3, 2, "").await;
    let mut worker = stage.worker("w");
    let faults = ["kill", "pause", "drain", "none"];
    for fault in faults {
        stage.append(&HUNTS, fault).await;
    }
    for fault in faults {
        let mut handlers = worker.all().await;
        assert!(
            handlers.iter().all(|it| it.seen() == (fault, 1)),
            "I20: before {fault}"
        );
        let leader = stage.cluster.leader().await.expect("a leader");
        // Half of the deliveries are in flight during the fault; the others are not yet confirmed.
        handlers.drain(..4).for_each(Handler::done);
        let node = stage.cluster.node(leader);
        let drain = format!("node drain --node {}", node.spec().client_address());
        match fault {
            "kill" => node.kill().await.expect("killed"),
            "pause" => node.pause().expect("paused"),
            "drain" => drop(run(&stage.cluster, &drain).await.done()),
            _ => {}
        }
        for handler in handlers {
            let hunt = handler.delivery.receipt.hunt.clone();
            handler.append_to(&hunt);
        }
        let left = faults.iter().rev().take_while(|it| **it != fault).count();
        stage.lags((left * HUNTS.len()) as u64).await;
        match fault {
            "kill" => stage.cluster.node(leader).start().expect("started"),
            "pause" => stage.cluster.node(leader).resume().expect("goes on"),
            _ => continue,
        }
        stage.cluster.wait_ready().await.expect("ready");
    }
    assert!(worker.handlers.is_empty(), "I17");
    let in_first = HUNTS[4..]
        .iter()
        .filter(|hunt| partition_of(hunt, 2) == 0)
        .count();
    assert_eq!(stage.count_effects().await, faults.len() * in_first, "I19");
    no_node_panicked(&stage.cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_workers_events_are_redelivered_after_its_lease() {
    let mut stage = Stage::start(3, 1, "--lease 2s --backoff 10ms").await;
    stage.append(&["h0"], "one").await;
    let mut first = stage.worker("first");
    let held = first.next().await;
    drop(first);
    let (died, mut second) = (Instant::now(), stage.worker("second"));
    let again = second.next().await;
    assert!(died.elapsed() >= Duration::from_secs(2), "I18");
    assert!(again.delivery.fence > held.delivery.fence);

    // The first death may have outrun the announcement of its start. This one cannot.
    drop(second);
    let attempt = again.delivery.attempt + 1;
    let mut second = stage.worker("replacement");
    let again = second.next().await;
    assert_eq!(again.seen(), ("one", attempt));

    // If the leader dies too, nobody knows what was in flight, and no attempt is counted.
    drop(second);
    let leader = stage.cluster.leader().await.expect("a leader");
    stage.cluster.node(leader).kill().await.expect("killed");
    let mut third = stage.worker("third");
    let last = third.next().await;
    assert!(last.seen() == ("one", attempt) && last.delivery.fence > again.delivery.fence);
    last.done();
    stage.lags(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_share_moves_only_once_its_owner_has_finished() {
    let stage = Stage::start(1, 1, "").await;
    let mut first = stage.worker("first");
    stage.append(&HUNTS, "one").await;
    stage.append(&HUNTS, "two").await;
    let handlers = first.all().await;
    let mut second = stage.worker("second");
    let shares = |it: &huntlog_client::proto::GroupPartition| {
        it.workers.get(1).map_or(0, |it| it.shares.into())
    };
    stage.reaches(1, |it| (shares(it) >= 128 - 8).into()).await;
    assert!(second.handlers.is_empty(), "I18");

    handlers.into_iter().for_each(Handler::done);
    let mut moved = 0;
    for _ in HUNTS {
        let handler = tokio::select! {
            handler = first.next() => handler,
            handler = second.next() => { moved += 1; handler }
        };
        assert_eq!(handler.seen(), ("two", 1), "I20");
        handler.done();
    }
    assert!(moved > 0, "no share with a hunt has moved");
    stage.reaches(128, shares).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_key_backs_off_while_others_continue() {
    let stage = Stage::start(1, 2, "--backoff 300ms --jitter 0 --max-deliveries 3").await;
    let mut worker = stage.worker("w");
    stage.append(&["h0"], "poison").await;
    stage.append(&["h0"], "after").await;

    // A dependency that is down costs no attempt.
    let delay = Duration::from_millis(100);
    worker
        .next()
        .await
        .end(Err(NotDone::Unavailable(Some(delay))));
    let mut handler = worker.next().await;
    for (attempt, backoff_ms) in [(1, 300), (2, 600)] {
        assert_eq!(handler.seen(), ("poison", attempt));
        let failed = Instant::now();
        match attempt {
            1 => handler.end(Err(NotDone::retry("no"))),
            _ => drop(handler),
        }
        handler = worker.next().await;
        assert!(
            failed.elapsed() >= Duration::from_millis(backoff_ms - 10),
            "I20"
        );
    }
    assert_eq!(
        stage.order("keys g").await[0]["reason"],
        "the handler panicked"
    );
    let elsewhere = HUNTS
        .iter()
        .find(|it| partition_of(it, 2) != partition_of("h0", 2));
    handler.append_to(elsewhere.expect("one of eight"));
    stage.reaches(1, |it| it.held_keys.into()).await;
    let held = &stage.order("keys g").await[0];
    assert!(
        held["attempts"] == 3
            && held["reason"]
                .as_str()
                .is_some_and(|it| it.contains("SPANS_PARTITIONS")),
        "{held}"
    );

    stage.append(&HUNTS, "other").await;
    for _ in 1..HUNTS.len() {
        let handler = worker.next().await;
        assert!(handler.seen() == ("other", 1) && handler.delivery.receipt.hunt != "h0");
        handler.done();
    }
    stage.lags(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_handler_fails_while_blocking_handlers_run_concurrently() {
    let stage = Stage::start(1, 1, "--max-deliveries 1 --on-exhausted park").await;
    stage.append(&HUNTS, "one").await;
    let options = WorkerOptions {
        handler_timeout: Duration::from_secs(2),
        ..WorkerOptions::default()
    };
    let (all_begun, test_ended) = (
        std::sync::Barrier::new(HUNTS.len()),
        std::sync::Arc::new(std::sync::OnceLock::new()),
    );
    let ended = test_ended.clone();
    let worker = stage
        .client
        .worker("g", options)
        .run_blocking(move |delivery| {
            all_begun.wait();
            if delivery.receipt.hunt == "h0" {
                ended.wait();
            }
            Ok(Done::default())
        });
    tokio::select! {
        ended = worker => panic!("{ended:?}"),
        () = stage.lags(0) => test_ended.set(()).expect("once"),
    }
    let parked = stage.order("parked list g").await;
    assert!(
        parked[1].is_null() && parked[0]["reason"] == "the handler took longer than 2s",
        "{parked}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconnect_causes_no_redelivery() {
    let mut stage = Stage::start(1, 1, "").await;
    stage.append(&HUNTS, "one").await;
    stage.append(&HUNTS, "two").await;

    // The worker's connections go through a relay, which drops them all when it is told to.
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let relayed = direct_client(&relay.local_addr().expect("bound").to_string());
    let (node, (cut, mut cuts)) = (stage.cluster.endpoints().remove(0), mpsc::channel(1));
    let _relay = AbortOnDropHandle::new(tokio::spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Ok((mut near, _)) = relay.accept() => {
                    let mut far = TcpStream::connect(&node).await.expect("it listens");
                    connections.spawn(async move { copy_bidirectional(&mut near, &mut far).await });
                }
                Some(()) = cuts.recv() => connections.shutdown().await,
            }
        }
    }));
    stage.client = relayed;
    let mut worker = stage.worker("w");

    for word in ["one", "two"] {
        let mut handlers = worker.all().await;
        assert!(handlers.iter().all(|it| it.seen() == (word, 1)), "I20");
        handlers.drain(..4).for_each(Handler::done);
        cut.send(()).await.expect("it relays");
        stage.lags(if word == "one" { 12 } else { 4 }).await;
        handlers.into_iter().for_each(Handler::done);
    }
    stage.lags(0).await;
    assert!(worker.handlers.is_empty(), "I20");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_of_the_leader_is_not_taken_for_a_workers_silence() {
    let mut stage = Stage::start(1, 1, "--lease 2s --max-deliveries 1").await;
    stage.append(&["h0"], "one").await;
    let mut worker = stage.worker("w");
    let before = worker.next().await;
    stage.cluster.node(1).pause().expect("paused");
    // The host waits 3.5 s for a worker with this lease.
    tokio::time::sleep(Duration::from_secs(4)).await;
    stage.cluster.node(1).resume().expect("goes on");
    let after = worker.next().await;
    assert_eq!(
        (after.seen(), after.delivery.fence),
        (("one", 1), before.delivery.fence)
    );
}
