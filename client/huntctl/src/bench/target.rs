//! The cluster under measurement: an existing one, or one spawned for the benchmark.

use std::iter;
use std::sync::LazyLock;

use huntlog_client::{Client, ClientOptions, Layout, Producer, Start, Track, event, proto};
use huntlog_ids::shard_id;
use tokio::runtime::Runtime;

use super::args::{CommonArguments, LoadArguments, Protocol};
use super::clean_up::CleanUp;
use super::observe::Observer;
use super::payload;
use super::recorder::Offsets;
use super::spawn::{Cluster, Spawned};
use crate::failure::{Failure, usage};
use crate::nodes::{choose_partitions, survey};
use crate::run::ledger::offset;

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
    pub layout: Layout,
    /// The partitions that receive the load.
    pub partitions: Vec<u32>,
    /// The track that receives the load. Its shards are in `partitions`, in that order.
    pub track: Option<Track>,
    /// The prefix of the names of this benchmark's sessions and hunts.
    pub name: String,
    pub clean_up: CleanUp,
}

impl Target {
    /// Spawns a cluster if requested, and otherwise uses the `existing` one. The user's
    /// credentials are ignored for a spawned cluster.
    pub(super) async fn prepare(
        existing: Cluster,
        common: &CommonArguments,
    ) -> Result<Self, Failure> {
        payload::prepare();
        let mut spawned = match common.spawn {
            Some(nodes) => Some(Spawned::start(nodes, common).await?),
            None => None,
        };
        let Cluster {
            endpoints,
            options,
            scraper,
            clean_up,
        } = match &spawned {
            Some(spawned) => spawned.cluster(existing.options)?,
            None => existing,
        };
        // A spawned cluster is removed whole.
        if common.clean_up && spawned.is_none() {
            clean_up.enable(Client::connect(&endpoints, options.clone())?);
        }
        let (admin, needs_all) = match &spawned {
            Some(cluster) => (
                cluster.nodes.iter().map(|it| it.admin.clone()).collect(),
                true,
            ),
            None if common.metrics.is_empty() => {
                (usual_admin_addresses(&endpoints, &options).await?, false)
            }
            None => (common.metrics.clone(), true),
        };
        let observer = Observer::new(scraper, admin, needs_all).await?;
        if let Some(cluster) = &mut spawned {
            cluster.even_leaders(&options).await?;
        }
        let layout = Client::connect(&endpoints, options.clone())?
            .layout()
            .await?;
        Ok(Self {
            partitions: (0..layout.original).collect(),
            layout,
            track: None,
            spawned,
            endpoints,
            options,
            observer,
            clean_up,
            name: format!("bench-{:08x}", rand::random::<u32>()),
        })
    }

    /// Chooses the partitions that receive `load`, and creates its track if it has one.
    pub(super) async fn aim(&mut self, load: &LoadArguments) -> Result<(), Failure> {
        let has_credentials = self.options.tls.is_some() || self.options.token.is_some();
        if load.keys == Some(Protocol::Http) && has_credentials {
            return usage("--keys http supports neither TLS nor tokens; use --keys grpc");
        }
        if load.keys == Some(Protocol::Http) && load.guarded {
            return usage("--guarded needs --keys grpc");
        }
        let Some(name) = &load.pool else {
            if load.only_partition.is_some() {
                self.partitions =
                    choose_partitions(self.layout.total(), load.only_partition)?.collect();
            }
            return Ok(());
        };
        let pool = self.layout.pool(name).ok_or_else(|| {
            Failure::Usage(format!(
                "the cluster has no pool {name:?}; see `huntctl pool list`"
            ))
        })?;
        self.partitions = pool.partitions().collect();
        let Some(shards) = load.shards else {
            return Ok(());
        };
        if !(1..=pool.count).contains(&shards) {
            let count = pool.count;
            return Err(Failure::Usage(format!(
                "pool {name} has {count} partitions, so --shards must be from 1 to {count}"
            )));
        }
        let client = self.client()?;
        let home = client.at(client.locate(&self.name).await?);
        self.create_hunts_in(&home, std::slice::from_ref(&self.name), 0)
            .await?;
        let ids = (0..shards).map(|shard| shard_id(name, &self.name, shard));
        self.clean_up.note(ids);
        let track = client.create_track(name, &self.name, shards).await?;
        let homes = track
            .hunts()
            .iter()
            .map(|shard| self.layout.partition_of(shard).0);
        self.partitions = homes.collect();
        self.track = Some(track);
        Ok(())
    }

    /// Returns whether all nodes run on this machine.
    pub(super) fn is_local(&self) -> bool {
        let is_loopback = |address: &String| {
            let socket = address.parse::<std::net::SocketAddr>();
            socket.is_ok_and(|it| it.ip().is_loopback()) || address.starts_with("localhost:")
        };
        // Admin ports alone may be tunnelled.
        self.endpoints
            .iter()
            .chain(&self.observer.addresses)
            .all(is_loopback)
    }

    /// Creates a client with connections of its own.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        Ok(Client::connect(&self.endpoints, self.options.clone())?)
    }

    /// Creates a client whose reads of one partition no node reports as missing pools.
    pub(super) async fn reader(&self) -> Result<Client, Failure> {
        let client = self.client()?;
        client.layout().await?;
        Ok(client)
    }

    /// Returns the client address of the leader of each partition of the load. The first endpoint
    /// stands in for a leader that no node reports.
    pub(super) async fn leaders(&self) -> Result<Vec<String>, Failure> {
        let reports = survey(&self.client()?, &self.options).await?;
        let leader = |partition: &u32| {
            let leader = reports.iter().find(|report| {
                let view = report.partition(*partition);
                view.is_some_and(|it| it.role() == proto::Role::Leader)
            });
            leader.map_or(&self.endpoints[0], |it| &it.address).clone()
        };
        Ok(self.partitions.iter().map(leader).collect())
    }

    /// Creates a client whose connections run on [`NEIGHBOURS`].
    pub(super) fn neighbour(&self) -> Result<Client, Failure> {
        let _entered = NEIGHBOURS.enter();
        self.client()
    }

    /// Creates at least `count` hunts, equally many in each partition of the load, each with
    /// `players` players. Returns each partition's hunts, and the offset of its first one. A
    /// track's shards exist already, and are returned with the ends of their logs.
    pub(super) async fn create_hunts(
        &self,
        count: u32,
        players: u32,
    ) -> Result<(Vec<Vec<String>>, Offsets), Failure> {
        let client = self.client()?;
        if let Some(track) = &self.track {
            let mut offsets = Offsets::new();
            for &partition in &self.partitions {
                let mut subscription = client.at(partition).subscribe(Start::End, None);
                subscription.next_page().await?;
                offsets.extend(subscription.next_offset().map(|end| (partition, end)));
            }
            let shards = track.hunts().iter().map(|shard| vec![shard.clone()]);
            return Ok((shards.collect(), offsets));
        }
        let share = (count as usize).div_ceil(self.partitions.len());
        let (mut all, mut offsets) = (Vec::new(), Offsets::new());
        for &partition in &self.partitions {
            let mut pools = self.layout.pools.iter();
            let pool = pools.find(|pool| pool.partitions().contains(&partition));
            let prefix = pool.map_or(String::new(), |pool| format!("@{}/", pool.name));
            let ids = (0_u64..).map(|n| format!("{prefix}{}-{n}", self.name));
            let here = ids.filter(|id| self.layout.partition_of(id).0 == partition);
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
    ) -> Result<u64, Failure> {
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
        self.clean_up.note(hunts.to_vec());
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
async fn append_all(producer: &Producer, events: Vec<proto::Event>) -> Result<Vec<u64>, Failure> {
    let count = events.len();
    let appended = producer.append_batch(events).await?.await?;
    let outcomes = appended.outcomes.unwrap_or_default();
    let offsets: Option<Vec<u64>> = outcomes.iter().map(offset).collect();
    offsets
        .filter(|offsets| offsets.len() == count)
        .ok_or_else(|| {
            let words = "the cluster rejected the benchmark's hunts and players";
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
