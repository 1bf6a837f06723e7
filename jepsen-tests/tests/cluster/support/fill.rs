//! Fills a log with large batches.

use std::collections::VecDeque;

use huntlog_client::proto::Event;
use huntlog_client::{Appended, Client, Producer, Ticket, event};
use huntlog_jepsen::Cluster;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::task::JoinSet;

use super::{Acknowledged, HUNT, long_timeout_client, offsets_of, open_hunt};

pub(crate) fn bar(total: u64, what: &'static str) -> ProgressBar {
    let style = "{prefix} {bar:40} {pos}/{len}, {eta} to go";
    ProgressBar::new(total)
        .with_style(ProgressStyle::with_template(style).expect("a template"))
        .with_prefix(what)
}

pub(crate) fn positions(events: usize, payload_bytes: usize) -> Vec<Event> {
    vec![event::custom(HUNT, "", "position", vec![7; payload_bytes]); events]
}

/// Makes a MiB of events: either a few large events, or a full batch of small ones.
pub(crate) fn mebibyte(number: u64) -> Vec<Event> {
    match number % 8 {
        0 => positions(4096, 256),
        _ => positions(4, 256 << 10),
    }
}

/// Appends batches with one session, with several in flight.
pub(crate) struct Filler {
    producer: Producer,
    sent: VecDeque<Ticket<Appended>>,
    acknowledged: Acknowledged,
}

impl Filler {
    const WINDOW: usize = 4;

    pub(crate) async fn open(client: &Client, session: &str) -> Self {
        Self {
            producer: client.session(session).await.expect("a session"),
            sent: VecDeque::new(),
            acknowledged: Acknowledged::new(),
        }
    }

    pub(crate) async fn append(&mut self, events: Vec<Event>) {
        if self.sent.len() == Self::WINDOW {
            self.take_answer().await;
        }
        let ticket = self.producer.append_batch(events).await.expect("room");
        self.sent.push_back(ticket);
    }

    async fn take_answer(&mut self) {
        let ticket = self.sent.pop_front().expect("one was sent");
        let appended = ticket.await.expect("acknowledged");
        let offsets = offsets_of(&appended);
        let batch = (self.producer.session().to_owned(), appended.sequence);
        self.acknowledged.insert(batch, offsets);
    }

    pub(crate) async fn finish(mut self) -> Acknowledged {
        while !self.sent.is_empty() {
            self.take_answer().await;
        }
        self.acknowledged
    }
}

/// Appends `batches` batches; `make` makes each from its number.
pub(crate) async fn fill(
    cluster: &Cluster,
    batches: u64,
    make: fn(u64) -> Vec<Event>,
) -> Acknowledged {
    const FILLERS: u64 = 4;
    let client = long_timeout_client(cluster);
    open_hunt(&client).await;
    let progress = bar(batches, "batches written");
    let mut tasks = JoinSet::new();
    for number in 0..FILLERS {
        let mut filler = Filler::open(&client, &format!("filler-{number}")).await;
        let progress = progress.clone();
        tasks.spawn(async move {
            for batch in (0..batches).filter(|batch| batch % FILLERS == number) {
                filler.append(make(batch / FILLERS)).await;
                progress.inc(1);
            }
            filler.finish().await
        });
    }
    let mut all = Acknowledged::new();
    while let Some(acknowledged) = tasks.join_next().await {
        all.extend(acknowledged.expect("no producer panicked"));
    }
    progress.finish_and_clear();
    all
}
