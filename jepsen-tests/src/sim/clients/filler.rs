//! A client that fills partition 0, and so the disk of every node, to make retention work.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::{Client, event};

use super::{Phase, Program, Shared};
use crate::sim::random::Random;
use crate::values::definition;

const PACE: Duration = Duration::from_millis(200);
const PAYLOAD_BYTES: usize = 20_000;

pub(in crate::sim) struct Filler(pub(in crate::sim) Random);

/// Appends until something fails.
async fn fill(client: &Client, hunt: &str) -> Option<()> {
    let producer = client.session("filler").await.ok()?;
    let mut next = event::hunt_created(hunt, definition());
    loop {
        producer.append(next).await.ok()?.await.ok()?;
        next = event::custom(hunt, "", "filling", vec![0; PAYLOAD_BYTES]);
        tokio::time::sleep(PACE).await;
    }
}

impl Program for Filler {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let client = shared.connect(ip, None, &mut self.0.clone());
            loop {
                fill(&client, &shared.hunt_here("filler")).await;
                tokio::time::sleep(PACE).await;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn name(&self) -> String {
        "filler".to_owned()
    }
}
