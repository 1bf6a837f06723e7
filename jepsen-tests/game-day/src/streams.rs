//! Many subscriptions, which resume after failures and record what they receive.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, bail};
use clap::ValueEnum;
use futures::StreamExt as _;
use http_body_util::BodyExt as _;
use huntlog_client::proto::{EventType, Filter};
use huntlog_client::{CallError, Client, ClientOptions, Start, Subscription};
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::http::Connection;
use crate::hunt::{self, HUNT};
use crate::schedule::ticks;

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Transport {
    /// The Rust client's subscriptions, which share a few connections.
    Grpc,
    /// Server-sent events, with an HTTP/1.1 connection for each stream.
    Sse,
}

#[derive(Clone, Copy)]
pub(crate) enum Topic {
    Announcements,
    GuessesOf(usize),
    /// A player's guesses and positions.
    PlayOf(usize),
    /// The whole hunt. Server-sent events show its public view.
    Public,
}

#[derive(Clone, Default)]
pub(crate) struct Received {
    /// The offset and the arrival of each event.
    pub events: Vec<(u64, Instant)>,
    /// The offset to resume from.
    pub next_offset: u64,
    pub first_message: Option<Instant>,
    pub last_message: Option<Instant>,
    pub last_error: Option<String>,
}

#[derive(Clone, Default)]
pub(crate) struct Inbox(Arc<Mutex<Received>>);

impl Inbox {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Received> {
        self.0.lock().expect("no holder panics")
    }

    pub(crate) fn offsets(&self) -> Vec<u64> {
        self.lock()
            .events
            .iter()
            .map(|(offset, _)| *offset)
            .collect()
    }

    pub(crate) fn note_message(&self, offsets: impl IntoIterator<Item = u64>) {
        let (mut received, now) = (self.lock(), Instant::now());
        received.first_message.get_or_insert(now);
        received.last_message = Some(now);
        received
            .events
            .extend(offsets.into_iter().map(|offset| (offset, now)));
    }

    async fn note_error_and_pause(&self, error: anyhow::Error) {
        self.lock().last_error = Some(format!("{error:#}"));
        sleep(Duration::from_millis(rand::random_range(100..1_000))).await;
    }
}

/// Dropping it ends the streams.
pub(crate) struct Streams {
    transport: Transport,
    /// Orders in which to try the nodes, each with a client that keeps to it.
    routes: Vec<(Vec<String>, Client)>,
    tasks: JoinSet<()>,
    pub inboxes: Vec<Inbox>,
}

impl Streams {
    pub(crate) fn new(transport: Transport, addresses: &[String], count: usize) -> Result<Self> {
        // With every choice of a second node, the survivors share a dead node's streams evenly.
        let mut routes = Vec::new();
        for first in 0..addresses.len() {
            for second in 0..(addresses.len() - 1).max(1) {
                let mut order = addresses.to_vec();
                order.rotate_left(first);
                order[1..].rotate_left(second);
                let options = ClientOptions {
                    follow_leader: false,
                    ..Default::default()
                };
                let client = Client::connect(&order, options)?;
                routes.push((order, client));
            }
        }
        let inboxes = (0..count).map(|_| Inbox::default()).collect();
        Ok(Self {
            transport,
            routes,
            tasks: JoinSet::new(),
            inboxes,
        })
    }

    pub(crate) fn open(&mut self, number: usize, topic: Topic, start: Start) {
        let (addresses, client) = &self.routes[number % self.routes.len()];
        let inbox = self.inboxes[number].clone();
        if let Start::Offset(offset) = start {
            inbox.lock().next_offset = offset;
        }
        let mut filter = Filter {
            hunts: vec![HUNT.to_owned()],
            ..Default::default()
        };
        let query = match topic {
            Topic::Announcements => {
                filter.push_types(EventType::Announced);
                format!("hunt={HUNT}&type=announced")
            }
            Topic::Public => format!("hunt={HUNT}&public_view=true"),
            Topic::PlayOf(player) => {
                filter.players.push(hunt::player_id(player));
                filter.push_types(EventType::ClueAttempted);
                filter.push_types(EventType::Custom);
                hunt::guesses_query(player) + "&type=custom"
            }
            Topic::GuessesOf(player) => {
                filter.players.push(hunt::player_id(player));
                filter.push_types(EventType::ClueAttempted);
                hunt::guesses_query(player)
            }
        };
        match self.transport {
            Transport::Grpc => self
                .tasks
                .spawn(follow_grpc(client.subscribe(start, Some(filter)), inbox)),
            Transport::Sse => self
                .tasks
                .spawn(follow_sse(addresses.clone(), query, start, inbox)),
        };
    }

    /// Ends all streams and their connections, as a game server does when it restarts.
    pub(crate) async fn disconnect(&mut self) -> Result<()> {
        self.tasks.shutdown().await;
        self.routes = Self::new(self.transport, &self.routes[0].0, 0)?.routes;
        Ok(())
    }

    /// Opens all streams again at once, from their cursors.
    pub(crate) fn resume(&mut self, topic: impl Fn(usize) -> Topic) {
        for number in 0..self.inboxes.len() {
            let offset = self.inboxes[number].lock().next_offset;
            self.open(number, topic(number), Start::Offset(offset));
        }
    }

    /// Opens all streams at the end of the log, and returns how many the nodes hold. They open
    /// over two seconds, so that their progress messages are out of step, as those of players are.
    pub(crate) async fn open_all(&mut self, topic: impl Fn(usize) -> Topic) -> usize {
        let count = self.inboxes.len();
        let mut ticks = std::pin::pin!(ticks(Instant::now(), Duration::from_secs(2), count));
        while let Some((number, _)) = ticks.next().await {
            self.open(number, topic(number), Start::End);
        }
        let deadline = Instant::now() + Duration::from_secs(6);
        while self.count_live() < count && Instant::now() < deadline {
            sleep(Duration::from_millis(100)).await;
        }
        self.count_live()
    }

    /// Counts the streams with a recent message. A node sends one at least every second.
    fn count_live(&self) -> usize {
        let messages = self
            .inboxes
            .iter()
            .filter_map(|inbox| inbox.lock().last_message);
        messages
            .filter(|arrival| arrival.elapsed() < Duration::from_secs(3))
            .count()
    }

    pub(crate) fn any_error(&self) -> Option<String> {
        self.inboxes
            .iter()
            .rev()
            .find_map(|inbox| inbox.lock().last_error.clone())
    }
}

async fn follow_grpc(mut subscription: Subscription, inbox: Inbox) {
    loop {
        match subscription.next_page().await {
            Ok(events) => {
                inbox.note_message(events.iter().map(|event| event.offset));
                inbox.lock().next_offset = subscription.next_offset().unwrap_or(0);
            }
            Err(error @ CallError::Protocol { .. }) => {
                // Resuming would hide that a node has sent events out of order.
                inbox.lock().last_error = Some(error.to_string());
                return;
            }
            Err(error) => inbox.note_error_and_pause(error.into()).await,
        }
    }
}

async fn follow_sse(addresses: Vec<String>, query: String, start: Start, inbox: Inbox) {
    let mut cursor = match start {
        Start::Offset(offset) => format!("0:{offset}"),
        Start::End => "latest".to_owned(),
        Start::Time(_) => unreachable!("no player starts at a time"),
    };
    for address in addresses.iter().cycle() {
        if let Err(error) = read_sse(address, &query, &mut cursor, &inbox).await {
            inbox.note_error_and_pause(error).await;
        }
    }
}

/// Reads one response until it fails, and keeps `cursor` at the last complete message.
async fn read_sse(address: &str, query: &str, cursor: &mut String, inbox: &Inbox) -> Result<()> {
    #[derive(Deserialize)]
    struct Event {
        offset: u64,
    }
    let mut connection = Connection::open(address).await?;
    let mut body = connection
        .request(&format!("/v1/events/stream?{query}&from={cursor}"))
        .await?;
    let mut buffer = Vec::new();
    while let Some(frame) = body.frame().await {
        buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
        let Some(end) = buffer.windows(2).rposition(|pair| pair == b"\n\n") else {
            continue;
        };
        for message in str::from_utf8(&buffer[..end])?.split("\n\n") {
            let field = |name: &str| message.lines().find_map(|line| line.strip_prefix(name));
            let data = field("data: ");
            if field("event: ") == Some("problem") {
                bail!("{}", data.unwrap_or_default());
            }
            let data = data.filter(|_| field("event: ").is_none());
            let event: Option<Event> = data.map(serde_json::from_str).transpose()?;
            inbox.note_message(event.map(|event| event.offset));
            if let Some(id) = field("id: ") {
                id.clone_into(cursor);
            }
        }
        // The game day has one partition, so the cursor is `0:OFFSET@CLUSTER`.
        let offset = cursor.split([':', '@']).nth(1).unwrap_or_default();
        inbox.lock().next_offset = offset.parse()?;
        buffer.drain(..end + 2);
    }
    bail!("the node has ended the stream")
}
