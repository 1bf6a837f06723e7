//! The CPU time that a single node spends on each kind of reader.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use huntlog_client::{Client, Producer};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::http::Connection;
use crate::hunt::{self, GUESSES_EACH, SCOREBOARD_PATH};
use crate::process::Process;
use crate::samples::ms;
use crate::schedule::in_time;
use crate::streams::{Streams, Topic, Transport};

#[derive(Args)]
pub(crate) struct Options {
    /// The scenarios to run [default: all].
    scenarios: Vec<Scenario>,
    /// The players in the hunt.
    #[arg(long, default_value = "10000")]
    players: NonZeroUsize,
    /// In `streams`: the players who have a stream.
    #[arg(long, default_value = "4000")]
    streams: NonZeroUsize,
    /// In `history`: the positions that a player sends before each guess.
    #[arg(long, default_value_t = 0)]
    positions_per_guess: usize,
    /// In `newest`: the millions of guesses in the hunt at the end.
    #[arg(long, default_value = "2")]
    millions: NonZeroUsize,
    /// The length of each measurement.
    #[arg(long, default_value = "3")]
    seconds: NonZeroU64,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scenario {
    /// A guess with one stream and with many, and those streams while nothing happens.
    Streams,
    /// One player's events among those of all.
    History,
    /// One player's guesses among the newest million, while the hunt grows.
    Newest,
    /// A page of the scoreboard, over HTTP and gRPC.
    Scoreboard,
    /// How many streams the node holds, if every player asks for one.
    Capacity,
    /// The memory of idle streams that have carried full pages, and their cost while others play.
    Spectators,
}

pub(crate) async fn run(huntctl: &Path, options: &Options) -> Result<()> {
    let scenarios = match &options.scenarios[..] {
        [] => Scenario::value_variants(),
        chosen => chosen,
    };
    println!(
        "CPU time of a single node with {} players; net is without the idle cost",
        options.players
    );
    // Each measurement gets a new node, so that none finds the caches or streams of another.
    let bench = || Bench::start(huntctl, options);
    for scenario in scenarios {
        println!();
        match scenario {
            Scenario::Streams => {
                let count = options.streams.min(options.players).get();
                bench().await?.streams(Transport::Grpc, count).await?;
                bench().await?.streams(Transport::Sse, count).await?;
            }
            Scenario::History => bench().await?.history(options.positions_per_guess).await?,
            Scenario::Newest => bench().await?.newest(options.millions.get()).await?,
            Scenario::Scoreboard => bench().await?.scoreboard().await?,
            Scenario::Spectators => {
                bench().await?.spectators(Transport::Grpc).await?;
                bench().await?.spectators(Transport::Sse).await?;
            }
            Scenario::Capacity => {
                bench().await?.capacity(Transport::Grpc).await?;
                bench().await?.capacity(Transport::Sse).await?;
            }
        }
    }
    Ok(())
}

struct Bench {
    cluster: Cluster,
    node: Process,
    client: Client,
    producer: Producer,
    players: usize,
    span: Duration,
}

struct Cost {
    gross_ms: f64,
    net_ms: f64,
}

impl Cost {
    fn print_ratio(&self, label: &str, base: &Self) {
        let (gross, net) = (self.gross_ms / base.gross_ms, self.net_ms / base.net_ms);
        println!("{label:<44}{gross:>9.2} x  gross{net:>9.2} x  net");
    }
}

impl Bench {
    async fn start(huntctl: &Path, options: &Options) -> Result<Self> {
        let cluster = Cluster::start(huntctl, 1, false)?;
        let client = cluster.endpoints().client()?;
        Ok(Self {
            node: cluster.nodes[0].process,
            producer: hunt::create(&client, options.players.get()).await?,
            cluster,
            client,
            players: options.players.get(),
            span: Duration::from_secs(options.seconds.get()),
        })
    }

    /// Each stream reads all registrations.
    async fn spectators(&self, transport: Transport) -> Result<()> {
        const COUNT: usize = 200;
        // The allocator returns freed memory to the kernel within ten seconds.
        let settled_memory_kb = async || {
            sleep(Duration::from_secs(12)).await;
            self.node.memory_kb()
        };
        let before_kb = settled_memory_kb().await?;
        let mut streams = Streams::new(transport, &self.cluster.endpoints().addresses, COUNT)?;
        streams.resume(|_| Topic::Public);
        while streams
            .inboxes
            .iter()
            .any(|inbox| inbox.lock().events.len() < self.players)
        {
            ensure!(
                self.node.cpu_time()? < Duration::from_mins(5),
                "the streams do not catch up"
            );
            sleep(Duration::from_millis(100)).await;
        }
        let each_kb = settled_memory_kb().await?.saturating_sub(before_kb) / COUNT as u64;
        println!(
            "{:<44}{each_kb:>9} KB",
            format!("{transport:?} stream, idle after full pages")
        );

        if let Transport::Sse = transport {
            let before = self.node.cpu_time()?;
            for _ in 0..100 {
                let positions = (0..100).map(|_| hunt::position(0));
                hunt::append_all(
                    &self.producer,
                    positions.chain((0..10).map(|_| hunt::wrong_guess(0))),
                )
                .await?;
            }
            sleep(self.span).await;
            println!(
                "{:<44}{:>12.0?}",
                format!("11,000 private events, {COUNT} public streams"),
                self.node.cpu_time()? - before
            );
        }
        Ok(())
    }

    /// Every guess is delivered to exactly one stream, however many there are.
    async fn streams(&self, transport: Transport, many: usize) -> Result<()> {
        let mut costs = Vec::new();
        for count in [1, many] {
            let mut streams = Streams::new(transport, &self.cluster.endpoints().addresses, count)?;
            let live = streams.open_all(Topic::GuessesOf).await;
            ensure!(live == count, "only {live} of {count} streams are open");
            let label = format!("{transport:?} streams: {count}");
            let idle = self.idle_share().await?;
            println!(
                "{:<44}{:>9.1} % of a core",
                format!("{label}, idle"),
                idle * 100.0
            );
            let guess = async || {
                let guess = hunt::wrong_guess(rand::random_range(0..count));
                hunt::append(&self.producer, guess).await.map(drop)
            };
            costs.push(
                self.measure(&format!("{label}, a guess"), self.span, idle, guess)
                    .await?,
            );
        }
        costs[1].print_ratio(
            &format!("{transport:?} streams: {many} against 1"),
            &costs[0],
        );
        Ok(())
    }

    /// Each read is of a random player, so that a cache of responses would not help.
    async fn history(&self, positions_per_guess: usize) -> Result<()> {
        hunt::fill(&self.producer, self.players, |_| positions_per_guess).await?;
        let guesses = GUESSES_EACH as usize;
        let events = 1 + guesses * (1 + positions_per_guess);
        println!(
            "one player among {} events, over HTTP",
            events * self.players
        );
        let idle = self.idle_share().await?;
        let mut connection = self.connect().await?;
        for (kind, query, expected) in [
            (
                "guesses (type filter)",
                hunt::guesses_query as fn(usize) -> String,
                guesses,
            ),
            ("events (no type filter)", hunt::events_query, events),
        ] {
            for (which, span) in [("first read", Duration::ZERO), ("later reads", self.span)] {
                let read = async || {
                    let query = query(rand::random_range(0..self.players));
                    let count = connection.count_events(&query).await?;
                    ensure!(
                        count == expected,
                        "{query} has {count} events, not {expected}"
                    );
                    Ok(())
                };
                self.measure(&format!("{expected} {kind}, {which}"), span, idle, read)
                    .await?;
            }
        }
        println!("{:<44}{:>9} MB", "peak memory", self.node.peak_memory_mb()?);
        Ok(())
    }

    /// Every million is read once, so that the index fills. The first and the last are measured.
    async fn newest(&self, millions: usize) -> Result<()> {
        let each = 1_000_000_usize.div_ceil(self.players);
        for million in 1..=millions {
            let from_offset = hunt::append(&self.producer, hunt::position(0)).await?;
            let guesses = (0..each * self.players).map(|number| number % self.players);
            hunt::append_all(&self.producer, guesses.map(hunt::wrong_guess)).await?;
            let mut connection = self.connect().await?;
            let mut read = async || {
                let query = hunt::guesses_query(rand::random_range(0..self.players));
                let count = connection.count_events_from(&query, from_offset).await?;
                ensure!(count == each, "{query} has {count} events, not {each}");
                Ok(())
            };
            read().await?;
            if million == 1 || million == millions {
                let label = format!("{each} newest guesses, after {million} million");
                let idle = self.idle_share().await?;
                self.measure(&label, self.span, idle, read).await?;
            }
        }
        println!("{:<44}{:>9} MB", "peak memory", self.node.peak_memory_mb()?);
        Ok(())
    }

    async fn scoreboard(&self) -> Result<()> {
        hunt::fill(&self.producer, self.players, |_| 0).await?;
        let idle = self.idle_share().await?;
        let read = async || {
            self.client
                .scoreboard(hunt::scoreboard_request(0, 100))
                .await?;
            Ok(())
        };
        let grpc = self
            .measure("scoreboard page, gRPC", self.span, idle, read)
            .await?;
        let mut connection = self.connect().await?;
        let read = async || connection.get(SCOREBOARD_PATH).await;
        let http = self
            .measure("scoreboard page, HTTP", self.span, idle, read)
            .await?;
        http.print_ratio("scoreboard page, HTTP against gRPC", &grpc);
        Ok(())
    }

    async fn capacity(&self, transport: Transport) -> Result<()> {
        let mut streams =
            Streams::new(transport, &self.cluster.endpoints().addresses, self.players)?;
        let live = streams.open_all(Topic::GuessesOf).await;
        let memory = self.node.peak_memory_mb()?;
        println!(
            "{transport:?} streams held: {live} of {}, peak memory {memory} MB",
            self.players
        );
        if let Some(error) = streams.any_error() {
            println!("    a failure: {error:.300}");
        }
        Ok(())
    }

    async fn connect(&self) -> Result<Connection> {
        Connection::open(&self.cluster.nodes[0].client_address).await
    }

    /// Returns the share of a core that the node uses without requests.
    async fn idle_share(&self) -> Result<f64> {
        // The set-up may have left work behind, such as a snapshot.
        sleep(Duration::from_secs(1)).await;
        let (began, before) = (Instant::now(), self.node.cpu_time()?);
        sleep(self.span).await;
        Ok((self.node.cpu_time()? - before).div_duration_f64(began.elapsed()))
    }

    /// Sends one request after another for `span`, but at least one, and prints the cost of each.
    async fn measure(
        &self,
        label: &str,
        span: Duration,
        idle_share: f64,
        mut request: impl AsyncFnMut() -> Result<()>,
    ) -> Result<Cost> {
        let (began, before) = (Instant::now(), self.node.cpu_time()?);
        let mut count = 0;
        while count == 0 || began.elapsed() < span {
            in_time(request()).await?;
            count += 1;
        }
        let gross_ms = ms((self.node.cpu_time()? - before) / count);
        let latency_ms = ms(began.elapsed() / count);
        let net_ms = gross_ms - idle_share * latency_ms;
        println!(
            "{label:<44}{gross_ms:>9.3} ms gross{net_ms:>9.3} ms net  ({count} x {latency_ms:.2} ms)"
        );
        Ok(Cost { gross_ms, net_ms })
    }
}
