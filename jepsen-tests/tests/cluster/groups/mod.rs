//! Durable groups on real nodes.

mod bad_input;
mod commands;
mod failures;
mod losses;
pub(crate) mod operating;
mod restored;

use std::time::Duration;

use huntlog_client::proto::{GetGroupRequest, GroupPartition, ReadRequest};
use huntlog_client::{
    CallError, Client, Delivery, Done, NotDone, WorkerOptions, event, partition_of,
};
use huntlog_jepsen::Cluster;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use crate::support::{
    Answer, LONG_TIMERS, append_batch, client_of, created, prepare, run, start_nodes,
};

const TIMEOUT: Duration = Duration::from_secs(40);
const HUNTS: [&str; 8] = ["h0", "h1", "h2", "h3", "h4", "h5", "h6", "h7"];

/// A cluster with the hunts [`HUNTS`], and the group `g`, which starts after their creation.
pub(crate) struct Stage {
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
}

impl Stage {
    /// Starts the nodes. `policy` holds further arguments of `group create`.
    async fn start(nodes: u64, partitions: u32, policy: &str) -> Self {
        Self::of(prepare(nodes, partitions, LONG_TIMERS), policy).await
    }

    pub(crate) async fn of(mut cluster: Cluster, policy: &str) -> Self {
        start_nodes(&mut cluster).await;
        let client = client_of(&cluster);
        let stage = Self { cluster, client };
        stage.create_hunts(&HUNTS).await;
        stage.order(&format!("create g --player p {policy}")).await;
        stage
    }

    async fn create_hunts(&self, hunts: &[&str]) {
        self.append_events(hunts.iter().copied().map(created)).await;
    }

    async fn append_events(&self, events: impl IntoIterator<Item = huntlog_client::proto::Event>) {
        let events = Vec::from_iter(events);
        for partition in 0..self.cluster.partitions() {
            let producer = self
                .client
                .at(partition)
                .session("players")
                .await
                .expect("opened");
            let is_here = |it: &&huntlog_client::proto::Event| {
                partition_of(&it.hunt, self.cluster.partitions()) == partition
            };
            for event in events.iter().filter(is_here) {
                append_batch(&producer, vec![event.clone()]).await;
            }
        }
    }

    /// Appends an event that the group delivers to each of `hunts`, with `word` as its type.
    pub(crate) async fn append(&self, hunts: &[&str], word: &str) {
        self.append_events(hunts.iter().map(|hunt| event::custom(hunt, "p", word, "")))
            .await;
    }

    /// Runs `huntctl group` with `words`.
    async fn ask(&self, words: &str) -> Answer {
        run(&self.cluster, &format!("group {words}")).await
    }

    pub(crate) async fn order(&self, words: &str) -> Value {
        self.ask(words).await.done()
    }

    /// Waits until the sum of `figure` over the group's partitions is `wanted`.
    async fn reaches(&self, wanted: u64, figure: impl Fn(&GroupPartition) -> u64) {
        let request = GetGroupRequest {
            group: "g".to_owned(),
            ..GetGroupRequest::default()
        };
        let is_reached = async || {
            let group = self.client.get_group(request.clone()).await.ok()?;
            let sum: u64 = group.partitions.iter().map(&figure).sum();
            (group.unread_partitions.is_empty() && sum == wanted).then_some(())
        };
        if let Err(error) = self
            .cluster
            .wait_within(TIMEOUT, "a figure", is_reached)
            .await
        {
            panic!("not {wanted}: {:#}\n{error}", self.order("get g").await);
        }
    }

    async fn lags(&self, events: u64) {
        self.reaches(events, |it| it.lag.expect("a lag").events)
            .await;
    }

    /// Returns the number of events that handlers have appended in partition 0.
    async fn count_effects(&self) -> usize {
        let (mut events, mut count) = (self.client.at(0).read(ReadRequest::default()), 0);
        while let Some(event) = events.next().await.expect("read") {
            count += usize::from(event.session.starts_with("group/g/"));
        }
        count
    }

    /// Starts a worker whose handlers wait for the test.
    pub(crate) fn worker(&self, name: &str) -> Puppet {
        let (begun, handlers) = mpsc::unbounded_channel();
        let options = WorkerOptions {
            name: Some(name.to_owned()),
            ..WorkerOptions::default()
        };
        let run = self.client.worker("g", options).run(move |delivery| {
            let (end, ended) = oneshot::channel();
            let _ = begun.send(Handler { delivery, end });
            async { ended.await.expect("the test lets the handler panic") }
        });
        Puppet {
            handlers,
            run: AbortOnDropHandle::new(tokio::spawn(run)),
        }
    }
}

/// A worker. Dropping it is like killing its process.
pub(crate) struct Puppet {
    handlers: mpsc::UnboundedReceiver<Handler>,
    run: AbortOnDropHandle<Result<(), CallError>>,
}

/// A handler that has begun.
pub(crate) struct Handler {
    delivery: Delivery,
    end: oneshot::Sender<Result<Done, NotDone>>,
}

impl Puppet {
    pub(crate) async fn next(&mut self) -> Handler {
        let next = tokio::time::timeout(TIMEOUT, self.handlers.recv()).await;
        next.expect("a delivery in time").expect("the worker runs")
    }

    /// Waits for one handler for each of the [`HUNTS`].
    async fn all(&mut self) -> Vec<Handler> {
        let mut all = Vec::new();
        while all.len() < HUNTS.len() {
            all.push(self.next().await);
        }
        all.sort_by_key(|it| it.delivery.receipt.hunt.clone());
        assert!(
            all.iter().map(|it| &it.delivery.receipt.hunt).eq(HUNTS),
            "I18"
        );
        all
    }

    /// Waits for the worker's end, and returns its error.
    async fn refusal(self) -> String {
        let ended = tokio::time::timeout(TIMEOUT, self.run)
            .await
            .expect("it ends");
        ended.expect("no panic").expect_err("refused").to_string()
    }
}

impl Handler {
    /// Returns the event's type and the attempt.
    fn seen(&self) -> (&str, u32) {
        match self.delivery.events[0]
            .event
            .as_ref()
            .and_then(|it| it.kind.as_ref())
        {
            Some(huntlog_client::proto::event::Kind::Custom(custom)) => {
                (&custom.r#type, self.delivery.attempt)
            }
            kind => panic!("{kind:?}"),
        }
    }

    pub(crate) fn end(self, result: Result<Done, NotDone>) {
        self.end
            .send(result)
            .expect("the handler was not cancelled");
    }

    fn done(self) {
        self.end(Ok(Done::default()));
    }

    /// Succeeds with one effect, for `hunt`.
    fn append_to(self, hunt: &str) {
        self.end(Ok(Done::appending([event::custom(hunt, "", "badge", "")])));
    }
}
