//! The cluster under measurement: an existing one, or one spawned for the benchmark.

use std::iter;
use std::ops::Range;
use std::sync::LazyLock;

use huntlog_client::{Client, ClientOptions, Producer, event, partition_of, proto};
use tokio::runtime::Runtime;

use super::args::CommonArguments;
use super::observe::Observer;
use super::payload;
use super::recorder::Offsets;
use super::spawn::{Cluster, Spawned};
use crate::error::LoadError;
use crate::feedback::Feedback;
use crate::ledger::offset;
use crate::nodes::survey;

/// The maximum number of hunts to create, or players to register, with one request.
const CREATED_AT_ONCE: usize = 1_000;

/// The distance from the client port to the admin port in the sample configurations. It is
/// assumed where no admin addresses are given.
const ADMIN_PORT_DISTANCE: u16 = 2;

/// The runtime of the workers or callers beside whom appends are measured. They stand for other
/// programs, so their tasks must not queue in front of the producer's.
pub(super) static NEIGHBOURS: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).enable_all().build();
    runtime.expect("a second runtime starts as the first did")
});

/// The cluster that receives the load.
pub(super) struct Target {
    pub spawned: Option<Spawned>,
    pub endpoints: Vec<String>,
    pub options: ClientOptions,
    pub observer: Observer,
    pub feedback: Feedback,
    pub partition_count: u32,
    /// The partitions that receive the load.
    pub partitions: Range<u32>,
    /// The prefix of the names of this benchmark's sessions and hunts.
    pub name: String,
}

impl Target {
    /// Spawns a cluster if requested, and otherwise uses the `existing` one. The user's
    /// credentials are ignored for a spawned cluster.
    pub(super) async fn prepare(
        existing: Cluster,
        common: &CommonArguments,
        feedback: Feedback,
    ) -> Result<Self, LoadError> {
        let mut spawned = match common.spawn {
            Some(nodes) => Some(Spawned::start(nodes, common).await?),
            None => None,
        };
        let Cluster {
            endpoints,
            options,
            scraper,
        } = match &spawned {
            Some(spawned) => spawned.cluster(existing.options)?,
            None => existing,
        };
        let observer = match &spawned {
            Some(cluster) => Observer::of_all(scraper, cluster.admin_addresses(), feedback).await?,
            None if common.metrics.is_empty() => {
                let admin = usual_admin_addresses(&endpoints, &options).await?;
                Observer::of_those_that_answer(scraper, admin, feedback).await
            }
            None => Observer::of_all(scraper, common.metrics.clone(), feedback).await?,
        };
        if let Some(cluster) = &mut spawned {
            cluster.even_leaders(&options).await?;
        }
        let partition_count = Client::connect(&endpoints, options.clone())?
            .partitions()
            .await?;
        Ok(Self {
            partition_count,
            partitions: 0..partition_count,
            spawned,
            endpoints,
            options,
            observer,
            feedback,
            name: format!("bench-{:08x}", rand::random::<u32>()),
        })
    }

    /// Creates a client with connections of its own.
    pub(super) fn client(&self) -> Result<Client, LoadError> {
        Ok(Client::connect(&self.endpoints, self.options.clone())?)
    }

    /// Creates at least `count` hunts, equally many in each partition of the load, each with
    /// `players` players. Returns each partition's hunts, and the offset of its first one.
    pub(super) async fn create_hunts(
        &self,
        count: u32,
        players: u32,
    ) -> Result<(Vec<Vec<String>>, Offsets), LoadError> {
        let client = self.client()?;
        let share = (count as usize).div_ceil(self.partitions.len());
        let (mut all, mut offsets) = (Vec::new(), Offsets::new());
        for partition in self.partitions.clone() {
            let ids = (0_u64..).map(|n| format!("{}-{n}", self.name));
            let here = ids.filter(|id| partition_of(id, self.partition_count) == partition);
            let hunts = Vec::from_iter(here.take(share));
            let first = self
                .create_hunts_in(&client.at(partition), &hunts, players)
                .await?;
            offsets.insert(partition, first);
            all.push(hunts);
        }
        Ok((all, offsets))
    }

    /// Creates hunts of the client's partition, and returns the offset of the first.
    async fn create_hunts_in(
        &self,
        client: &Client,
        hunts: &[String],
        players: u32,
    ) -> Result<u64, LoadError> {
        let clue = proto::Clue {
            id: "unasked".to_owned(),
            title: "Nobody looks for it".to_owned(),
            points: 1,
            answers: vec!["nowhere".to_owned()],
            ..Default::default()
        };
        let definition = proto::HuntDefinition {
            title: "A benchmark's".to_owned(),
            clues: vec![clue],
            ..Default::default()
        };
        let producer = client.session(&format!("{}-hunts", self.name)).await?;
        let mut first = None;
        for hunts in hunts.chunks(CREATED_AT_ONCE) {
            let created = hunts
                .iter()
                .map(|hunt| event::hunt_created(hunt, definition.clone()));
            let offsets = append_all(&producer, created.collect()).await?;
            first = first.or_else(|| offsets.first().copied());
        }
        if players > 0 {
            let mut registrations = hunts.iter().flat_map(|hunt| {
                let registered = payload::players(players)
                    .map(move |player| event::player_registered(hunt, &player, &player));
                iter::once(event::hunt_opened(hunt)).chain(registered)
            });
            loop {
                let some: Vec<_> = registrations.by_ref().take(CREATED_AT_ONCE).collect();
                if some.is_empty() {
                    break;
                }
                append_all(&producer, some).await?;
            }
        }
        producer.close().await?;
        Ok(first.expect("at least one hunt is created"))
    }
}

/// Appends events and returns their offsets. Fails if any event is refused.
async fn append_all(producer: &Producer, events: Vec<proto::Event>) -> Result<Vec<u64>, LoadError> {
    let count = events.len();
    let appended = producer.append_batch(events).await?.await?;
    let outcomes = appended.outcomes.unwrap_or_default();
    let offsets: Option<Vec<u64>> = outcomes.iter().map(offset).collect();
    offsets
        .filter(|offsets| offsets.len() == count)
        .ok_or_else(|| {
            let words = "the cluster rejected the benchmark's hunts and players";
            LoadError::Failed(words.to_owned())
        })
}

/// Returns the members' admin addresses, which serve their metrics, on the assumption that
/// the operator has kept the usual ports.
async fn usual_admin_addresses(
    endpoints: &[String],
    options: &ClientOptions,
) -> Result<Vec<String>, LoadError> {
    let client = Client::connect(endpoints, options.clone())?;
    let status = client.status().await;
    status.map_err(|error| LoadError::from(error).during(&endpoints.join(", ")))?;
    let reports = survey(&client, options).await?;
    let addresses = reports.iter().filter_map(|report| {
        let (host, port) = report.address.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        Some(format!("{host}:{}", port.checked_add(ADMIN_PORT_DISTANCE)?))
    });
    Ok(addresses.collect())
}
