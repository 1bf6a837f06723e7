//! Page views, as a web server with a pool of connections would forward them.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use tokio::sync::{Mutex, Semaphore};

use super::Game;
use crate::http::Connection;
use crate::hunt::{self, SCOREBOARD_PATH};
use crate::samples::Sample;
use crate::schedule::open_loop;

/// Further requests wait, and that counts as latency. The bound leaves open files for the streams.
const REQUESTS_IN_FLIGHT: usize = 1_024;

pub(super) struct PageView {
    pub player: Sample,
    pub scoreboard: Option<Sample>,
    pub guesses: Option<Sample>,
}

enum Read {
    Path(String),
    /// A query, and the first offset.
    Events(String, u64),
}

struct Pool {
    permits: Semaphore,
    /// The live nodes, each with its idle connections.
    nodes: Mutex<Vec<(String, Vec<Connection>)>>,
}

pub(super) async fn view(game: &Game, addresses: &[String]) -> Vec<PageView> {
    let nodes = addresses
        .iter()
        .map(|address| (address.clone(), Vec::new()));
    let pool = Arc::new(Pool {
        permits: Semaphore::new(REQUESTS_IN_FLIGHT),
        nodes: Mutex::new(nodes.collect()),
    });
    open_loop(game.ticks(game.options.page_views), |number, due| {
        let (pool, player) = (Arc::clone(&pool), game.random_player());
        let from_offset = game.recent_offset();
        async move {
            let sample = |read| Box::pin(Sample::of(due, pool.read(number, read)));
            let own_page = sample(Read::Path(hunt::player_path(player)));
            if number % 5 != 4 {
                return PageView {
                    player: own_page.await,
                    scoreboard: None,
                    guesses: None,
                };
            }
            let (player, scoreboard, guesses) = tokio::join!(
                own_page,
                sample(Read::Path(SCOREBOARD_PATH.to_owned())),
                sample(Read::Events(hunt::guesses_query(player), from_offset)),
            );
            PageView {
                player,
                scoreboard: Some(scoreboard),
                guesses: Some(guesses),
            }
        }
    })
    .await
}

impl Pool {
    /// A request that was sent is not retried, so that every refusal shows.
    async fn read(&self, turn: usize, read: Read) -> Result<()> {
        let _permit = self.permits.acquire().await?;
        let (address, mut connection) = self.take(turn).await?;
        let result = match read {
            Read::Path(path) => connection.get(&path).await,
            Read::Events(query, offset) => {
                connection.count_events_from(&query, offset).await.map(drop)
            }
        };
        let mut nodes = self.nodes.lock().await;
        if let Some((_, idle)) = nodes.iter_mut().find(|(node, _)| *node == address) {
            idle.push(connection);
        }
        result.context(address)
    }

    /// Returns a connection to the node whose turn it is. Forgets a node that no longer listens.
    async fn take(&self, turn: usize) -> Result<(String, Connection)> {
        loop {
            let mut nodes = self.nodes.lock().await;
            let Some(index) = turn.checked_rem(nodes.len()) else {
                bail!("no node is listening");
            };
            let address = nodes[index].0.clone();
            while let Some(connection) = nodes[index].1.pop() {
                if !connection.is_closed() {
                    return Ok((address, connection));
                }
            }
            drop(nodes);
            match Connection::open(&address).await {
                Err(error) if is_refusal(&error) => {
                    self.nodes.lock().await.retain(|(node, _)| *node != address)
                }
                opened => return Ok((address, opened?)),
            }
        }
    }
}

fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref().map(std::io::Error::kind) == Some(std::io::ErrorKind::ConnectionRefused)
}
