//! Bursts of reads at the leader, beside a trickle of guesses.

use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use clap::{Args, ValueEnum};
use futures::{FutureExt as _, StreamExt as _};
use huntlog_client::{Producer, event};
use huntlog_tls::{Authorities, Connector, Keys};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::http::Connection;
use crate::hunt::{self, GUESSES_EACH, HUNT, SCOREBOARD_PATH};
use crate::process::Process;
use crate::samples::{Sample, Summary};
use crate::schedule::{TIMEOUT, in_time, on_own_thread, open_loop, steady_ticks};
use crate::streams::{Streams, Topic, Transport};

const GUESSES_PER_SECOND: usize = 100;
const SHORT_QUERIES_PER_SECOND: usize = 50;
/// The time for which guesses run before and after a burst.
const MARGIN: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct Options {
    /// The scenarios to run [default: all].
    scenarios: Vec<Scenario>,
    /// The players in the hunt, each with 21 events.
    #[arg(long, default_value = "10000")]
    players: NonZeroUsize,
    /// The bursts of each scenario.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The readers in a burst [default: the scenario's].
    #[arg(long)]
    readers: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Scenario {
    /// 3,000 reads of the scoreboard, on open connections.
    Scoreboard,
    /// 200 players list their own guesses.
    Histories,
    /// 200 scans of the whole hunt for one event in a thousand, and short queries beside them.
    Scans,
    /// One announcement to 4,000 SSE streams of the hunt's announcements.
    Announcement,
    /// 3,000 mutual TLS handshakes.
    Handshakes,
}

pub(crate) async fn run(huntctl: &Path, options: &Options) -> Result<()> {
    let scenarios = match &options.scenarios[..] {
        [] => Scenario::value_variants(),
        chosen => chosen,
    };
    let players = options.players.get();
    for &scenario in scenarios {
        let cluster = Cluster::start(huntctl, 3, scenario == Scenario::Handshakes)?;
        let organiser = hunt::create(&cluster.endpoints().client()?, players).await?;
        // A node skips the log entries that lack a type, so scans need their rare one in each.
        let moves = |player: usize| {
            scenario == Scenario::Scans && player.is_multiple_of(hunt::BATCH_EVENTS - 1)
        };
        hunt::fill(&organiser, players, |player| moves(player).into()).await?;
        Summary::print_header(&format!("{scenario:?}"));
        let cpu_before = Process::own().cpu_time()?;
        let (mut with_election, mut failed, mut longest_ms) = (0, 0, 0.0_f64);
        for number in 1..=options.rounds {
            // The nodes finish what the set-up or the last round has left.
            sleep(Duration::from_secs(1)).await;
            let leader = cluster.leader().await?;
            let address = &cluster.nodes[leader.index].client_address;
            let round = Round {
                cluster: &cluster,
                address,
                players,
            };
            let readers = |default| options.readers.unwrap_or(default);
            let outcome = match scenario {
                Scenario::Scoreboard => round.scoreboard(readers(3_000)).await?,
                Scenario::Histories => round.histories(readers(200)).await?,
                Scenario::Scans => round.scans(readers(200)).await?,
                Scenario::Announcement => round.announcement(readers(4_000), &organiser).await?,
                Scenario::Handshakes => round.handshakes(readers(3_000)).await?,
            };
            let terms = cluster.leader().await?.term.saturating_sub(leader.term);
            with_election += usize::from(terms > 0);
            println!("round {number}: {terms} new terms");
            for (kind, samples) in &outcome.reads {
                let reads = Summary::of(samples);
                reads.print(&format!("  {kind}"));
                failed += reads.failures;
            }
            let guesses = Summary::of(&outcome.guesses);
            guesses.print("  guess");
            // The readers then close all their connections at once, which is a burst of its own.
            let samples = outcome.reads.iter().flat_map(|(_, samples)| samples);
            let last_read = samples.map(|read| read.ended).max();
            let ended_earlier = |guess: &&Sample| Some(guess.ended) <= last_read;
            Summary::of(outcome.guesses.iter().filter(ended_earlier))
                .print("  guess before the last read");
            longest_ms = longest_ms.max(guesses.max_ms);
        }
        println!(
            "{scenario:?}: an election in {with_election} of {} rounds, longest guess \
             {longest_ms:.0} ms, {failed} failed reads, generator's CPU time {:.1?}",
            options.rounds,
            Process::own().cpu_time()? - cpu_before
        );
    }
    Ok(())
}

struct Round<'a> {
    cluster: &'a Cluster,
    /// The leader's address.
    address: &'a str,
    players: usize,
}

/// The samples of each kind of read.
type Reads = Vec<(&'static str, Vec<Sample>)>;

struct Outcome {
    reads: Reads,
    guesses: Vec<Sample>,
}

impl Round<'_> {
    async fn scoreboard(&self, readers: usize) -> Result<Outcome> {
        let reads = self
            .connect(readers)
            .await?
            .into_iter()
            .map(|mut connection| async move {
                connection.get(SCOREBOARD_PATH).await?;
                Ok(connection)
            });
        self.beside_guesses(async { Ok(vec![("scoreboard", at_once(reads).await)]) })
            .await
    }

    async fn histories(&self, readers: usize) -> Result<Outcome> {
        let players = self.players;
        let reads = self
            .connect(readers)
            .await?
            .into_iter()
            .map(|mut connection| async move {
                let query = hunt::guesses_query(rand::random_range(0..players));
                let count = connection.count_events(&query).await?;
                ensure!(
                    count >= GUESSES_EACH as usize,
                    "{query} has only {count} events"
                );
                Ok(connection)
            });
        self.beside_guesses(async { Ok(vec![("own guesses", at_once(reads).await)]) })
            .await
    }

    async fn scans(&self, readers: usize) -> Result<Outcome> {
        let scans = self
            .connect(readers)
            .await?
            .into_iter()
            .map(|mut connection| async move {
                connection
                    .count_events(&format!("hunt={HUNT}&type=custom"))
                    .await?;
                Ok(connection)
            });
        self.beside_guesses(async {
            let scans = at_once(scans).shared();
            let ticks = steady_ticks(SHORT_QUERIES_PER_SECOND).take_until(scans.clone());
            let queries = open_loop(ticks, |number, due| {
                let (address, path) = (
                    self.address.to_owned(),
                    hunt::player_path(number % self.players),
                );
                Sample::of(due, async move {
                    Connection::open(&address).await?.get(&path).await
                })
            });
            Ok(vec![("short query", queries.await), ("scan", scans.await)])
        })
        .await
    }

    async fn announcement(&self, readers: usize, organiser: &Producer) -> Result<Outcome> {
        let mut streams = Streams::new(Transport::Sse, &[self.address.to_owned()], readers)?;
        streams.open_all(|_| Topic::Announcements).await;
        self.beside_guesses(async {
            let due = Instant::now();
            hunt::append(
                organiser,
                event::announced(HUNT, "", "The bridge is closed."),
            )
            .await?;
            let mut deliveries = Vec::new();
            for inbox in &streams.inboxes {
                while inbox.lock().events.is_empty() && due.elapsed() < TIMEOUT {
                    sleep(Duration::from_millis(20)).await;
                }
                deliveries.push(match inbox.lock().events[..] {
                    [(_, arrival)] => Sample::between(due, arrival),
                    _ => Sample::ending_now::<()>(due, &Err(anyhow!("not delivered once"))),
                });
            }
            Ok(vec![("delivery", deliveries)])
        })
        .await
    }

    async fn handshakes(&self, readers: usize) -> Result<Outcome> {
        let [ca, cert, key] = self.cluster.tls_files();
        let connector = Arc::new(Connector::new(
            Authorities::read(&ca)?,
            Some(Keys::read(&cert, &key)?),
        ));
        let handshakes = (0..readers).map(|_| {
            let (connector, address) = (Arc::clone(&connector), self.address.to_owned());
            async move {
                let socket = TcpStream::connect(address).await?;
                socket.set_nodelay(true)?;
                let host = socket.peer_addr()?.ip().to_string();
                Ok(connector.connect(&host, socket).await?)
            }
        });
        self.beside_guesses(async { Ok(vec![("handshake", at_once(handshakes).await)]) })
            .await
    }

    async fn connect(&self, count: usize) -> Result<Vec<Connection>> {
        let mut connections = Vec::new();
        for _ in 0..count {
            let mut connection = Connection::open(self.address).await?;
            // A node soon closes a connection that has never sent a request.
            in_time(connection.get("/v1/hunts?stale=true")).await?;
            connections.push(connection);
        }
        Ok(connections)
    }

    async fn beside_guesses(&self, burst: impl Future<Output = Result<Reads>>) -> Result<Outcome> {
        let (endpoints, players) = (self.cluster.endpoints(), self.players);
        let (stop, stopped) = oneshot::channel::<()>();
        let (starting, started) = oneshot::channel::<()>();
        let guesses = on_own_thread(async move {
            let producer = Arc::new(endpoints.client()?.session("trickle").await?);
            drop(starting);
            let ticks = steady_ticks(GUESSES_PER_SECOND).take_until(stopped);
            let guesses = open_loop(ticks, |number, due| {
                let (producer, guess) =
                    (Arc::clone(&producer), hunt::wrong_guess(number % players));
                Sample::of(due, async move { hunt::append(&producer, guess).await })
            });
            Ok(guesses.await)
        });
        let _ = started.await;
        sleep(MARGIN).await;
        let reads = burst.await?;
        sleep(MARGIN).await;
        drop(stop);
        Ok(Outcome {
            reads,
            guesses: guesses.await?,
        })
    }
}

/// Starts all requests at once, without retries. The connections that they return stay open until
/// the last has ended.
async fn at_once<T: Send + 'static>(
    requests: impl Iterator<Item = impl Future<Output = Result<T>> + Send + 'static>,
) -> Vec<Sample> {
    let due = Instant::now();
    let tasks = JoinSet::from_iter(requests.map(|request| async move {
        let result = in_time(request).await;
        (Sample::ending_now(due, &result), result)
    }));
    tasks
        .join_all()
        .await
        .into_iter()
        .map(|(sample, _)| sample)
        .collect()
}
