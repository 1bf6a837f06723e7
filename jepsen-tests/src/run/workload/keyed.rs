//! The part of the workload `log` that appends with idempotency keys.

use std::sync::Arc;

use rand::RngExt as _;
use tokio::time::timeout;

use super::super::stage::{Pace, Stage};
use super::clients::{LIBRARYS, random_timeout};
use super::keys::Lane;
use crate::keyed::KeyedAppender;

/// Runs the appender `name`. It uses the run's common client, and those of single nodes.
pub(super) async fn run(stage: Arc<Stage>, name: String, lane: Arc<Lane>, mut pace: Pace) {
    let mut random = stage.random(&name);
    let mut appender = KeyedAppender::new(random.random());
    appender.prefix.clone_from(&stage.target.prefix);
    while pace.next(&stage).await {
        let Some(hunt) = lane.next(1) else {
            return;
        };
        let node = stage.node(&mut random);
        let clients = [&stage.client, &node.client];
        let turn = appender.take_turn(&stage.recorder, clients, &hunt.name, || stage.value());
        let calls = timeout(random_timeout(&mut random, LIBRARYS), turn).await;
        for call in calls.unwrap_or_default() {
            stage.note(call.violation);
            drop(stage.heard_append(call.response));
        }
    }
}
