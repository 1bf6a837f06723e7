//! The cluster under measurement: an existing one, or one spawned for the benchmark.

use std::iter;

use huntlog_client::{Client, ClientOptions, Producer, event, proto};

use super::args::CommonArguments;
use super::observe::Observer;
use super::payload;
use super::spawn::Spawned;
use crate::command::nodes::survey;
use crate::failure::Failure;
use crate::load::run::offset;
use crate::security::Destination;

/// The maximum number of hunts to create, or players to register, with one request.
const CREATED_AT_ONCE: usize = 1_000;

/// The distance from the client port to the admin port in the sample configurations. It is
/// assumed where no admin addresses are given.
const ADMIN_PORT_DISTANCE: u16 = 2;

/// The cluster that receives the load.
pub(super) struct Target {
    pub spawned: Option<Spawned>,
    pub endpoints: Vec<String>,
    pub options: ClientOptions,
    pub observer: Observer,
    /// The prefix of the names of this benchmark's sessions and hunts.
    pub name: String,
}

impl Target {
    /// Spawns a cluster, which ignores the user's credentials, or takes that of `destination`.
    pub(super) async fn prepare(
        destination: impl FnOnce() -> Result<Destination, Failure>,
        options: &ClientOptions,
        common: &CommonArguments,
    ) -> Result<Self, Failure> {
        let spawned = match common.spawn {
            Some(nodes) => Some(Spawned::start(nodes, common).await?),
            None => None,
        };
        let destination = match &spawned {
            Some(cluster) => Destination::read(cluster.context(), options.clone())?,
            None => destination()?,
        };
        let scraper = destination.scraper()?;
        let (endpoints, options) = (destination.context.endpoints, destination.options);
        let observer = match &spawned {
            Some(cluster) => Observer::of_all(scraper, cluster.admin_addresses()).await?,
            None if common.metrics.is_empty() => {
                let admin = usual_admin_addresses(&endpoints, &options).await?;
                Observer::of_those_that_answer(scraper, admin).await
            }
            None => Observer::of_all(scraper, common.metrics.clone()).await?,
        };
        Ok(Self {
            spawned,
            endpoints,
            options,
            observer,
            name: format!("bench-{:08x}", rand::random::<u32>()),
        })
    }

    /// Creates a client with connections of its own.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        Ok(Client::connect(&self.endpoints, self.options.clone())?)
    }

    /// Creates the benchmark's hunts, each with `players` players. Returns the hunts' ids and
    /// the offset at which the first hunt was created.
    pub(super) async fn create_hunts(
        &self,
        count: u32,
        players: u32,
    ) -> Result<(Vec<String>, u64), Failure> {
        let hunts: Vec<String> = (0..count).map(|n| format!("{}-{n}", self.name)).collect();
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
        let producer = self
            .client()?
            .session(&format!("{}-hunts", self.name))
            .await?;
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
        Ok((hunts, first.expect("at least one hunt is created")))
    }
}

/// Appends events and returns their offsets. Fails if any event is refused.
async fn append_all(producer: &Producer, events: Vec<proto::Event>) -> Result<Vec<u64>, Failure> {
    let count = events.len();
    let appended = producer.append_batch(events).await?.await?;
    let outcomes = appended.outcomes.unwrap_or_default();
    let offsets: Option<Vec<u64>> = outcomes.iter().map(offset).collect();
    offsets
        .filter(|offsets| offsets.len() == count)
        .ok_or_else(|| {
            let words = "the cluster does not take the benchmark's hunts and players";
            Failure::Refused(words.to_owned())
        })
}

/// Returns the members' admin addresses, which serve their metrics, on the assumption that
/// the operator has kept the usual ports.
async fn usual_admin_addresses(
    endpoints: &[String],
    options: &ClientOptions,
) -> Result<Vec<String>, Failure> {
    let client = Client::connect(endpoints, options.clone())?;
    let status = client.status().await;
    status.map_err(|error| Failure::from(error).during(&endpoints.join(", ")))?;
    let reports = survey(&client, options).await?;
    let addresses = reports.iter().filter_map(|report| {
        let (host, port) = report.address.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        Some(format!("{host}:{}", port.checked_add(ADMIN_PORT_DISTANCE)?))
    });
    Ok(addresses.collect())
}
