//! The worker of a group.

use std::sync::{Arc, Mutex};

use huntlog_client::{Client, ClientOptions, Done, Notice, WorkerOptions};
use tokio::sync::Notify;

use crate::peer::Peers;

#[tokio::test]
async fn a_worker_that_leaves_learns_that_its_last_settlement_is_refused() {
    let peers = Peers::start(1);
    let client = Client::connect(peers.addresses(), ClientOptions::default()).expect("valid");
    let (stop, notices) = (Arc::new(Notify::new()), Arc::new(Mutex::new(Vec::new())));
    let observed = notices.clone();
    let observe = move |_, notice: Notice<'_>| match notice {
        Notice::Confirmed(_) => observed.lock().expect("no panic").push("confirmed"),
        Notice::Refused(..) => observed.lock().expect("no panic").push("refused"),
        _ => {}
    };
    let worker = client.worker("g", WorkerOptions::default());
    let worker = worker.observe(observe).until(stop.clone().notified_owned());
    let stopping_handler = move |_| {
        stop.notify_one();
        async {
            // The worker stops before the handler ends.
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            Ok(Done::default())
        }
    };
    worker.run(stopping_handler).await.expect("it leaves");
    assert_eq!(*notices.lock().expect("no panic"), ["refused"]);
}
