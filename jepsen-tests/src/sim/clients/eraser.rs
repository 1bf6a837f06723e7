//! A client that plays small hunts whose texts are markers, erases them, and searches for the
//! markers in reads and in a group's deliveries (I38).

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::proto::event::Kind;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{self, Event};
use huntlog_client::{Appended, Client, Delivery, Done, Notice, Producer, WorkerOptions, event};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::sleep;

use super::{Phase, Program, Shared, TIMEOUT, only};
use crate::sim::invariants::marker;
use crate::sim::random::Random;
use crate::values::definition;

/// The name of the session, the group and its worker.
const NAME: &str = "eraser";
/// The player who is erased, and the one whose texts go only with the hunt.
const PLAYERS: [&str; 2] = ["erasable", "bystander"];
/// A short time-out for reads, since their node may be down.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);

pub(in crate::sim) struct Eraser {
    random: Mutex<Random>,
    rounds: AtomicU64,
    /// The hunt whose erasures are still to come.
    playing: Mutex<Option<String>>,
    /// A delivery on the worker's current stream that had an erased text, and the violation.
    suspect: Mutex<Option<(proto::Receipt, String)>>,
    has_ended: AtomicBool,
}

/// Returns the events of a hunt in which each of the [`PLAYERS`] uses one of `texts`.
fn play(hunt: &str, texts: &[String; 2]) -> Vec<Event> {
    let mut events = vec![
        event::hunt_created(hunt, definition()),
        event::hunt_started(hunt),
        event::announced(hunt, "", &texts[1]),
    ];
    for (player, text) in PLAYERS.into_iter().zip(texts) {
        let display_name = format!("{text} again");
        let renamed = Kind::PlayerRenamed(proto::PlayerRenamed { display_name });
        events.extend([
            event::player_registered(hunt, player, text),
            event::of_kind(hunt, player, renamed),
            // The worker holds this one, so that the next is delivered after the erasures.
            event::custom(hunt, player, "first", "."),
            event::custom(hunt, player, "second", text.clone()),
            event::clue_attempted(hunt, player, "c", text),
            event::clue_attempted(hunt, player, "c", "a"),
            event::player_disqualified(hunt, player, text),
        ]);
    }
    events
}

async fn append(shared: &Shared, producer: &Producer, events: Vec<Event>) -> Option<Appended> {
    let response = async { producer.append_batch(events).await?.await }.await;
    response.inspect_err(|it| shared.judge_append(it)).ok()
}

/// Searches the events of `hunt` from `from_offset` on, and its players.
async fn search(shared: &Shared, client: &Client, hunt: &str, from_offset: u64) -> Option<()> {
    let judge = |what: &str, bytes: Vec<u8>| {
        let judged = shared.erased.lock().hidden(what, &bytes);
        shared.judged(judged);
    };
    let mut reader = client.read(proto::ReadRequest {
        from_offset,
        filter: only(hunt),
        ..Default::default()
    });
    while let Some(event) = reader.next().await.ok()? {
        judge("a read", event.encode_to_vec());
    }
    shared.coverage.lock().erasures_read += 1;
    let players = client.players(proto::ListPlayersRequest {
        hunt: hunt.to_owned(),
        ..Default::default()
    });
    judge("a list of players", players.await.ok()?.encode_to_vec());
    Some(())
}

impl Eraser {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            random: Mutex::new(random),
            rounds: AtomicU64::new(0),
            playing: Mutex::default(),
            suspect: Mutex::default(),
            has_ended: AtomicBool::new(false),
        }
    }

    /// Plays a hunt, and erases a player, the hunt, or both. Returns `None` if a fault gets in the
    /// way.
    async fn play_round(&self, shared: &Shared, ip: IpAddr, random: &mut Random) -> Option<()> {
        let round = self.rounds.fetch_add(1, Ordering::Relaxed);
        let hunt = shared.hunt_here(&format!("erasing-{round}"));
        let numbers = [2 * round, 2 * round + 1];
        let texts = numbers.map(marker);
        *self.playing.lock() = Some(hunt.clone());
        let client = shared.connect(ip, None, random);
        let producer = client.session(NAME).await.ok()?;
        let mut events = play(&hunt, &texts);
        // The delivery of the first custom event can be on its way during the erasure.
        let is_first =
            |it: &Event| matches!(&it.kind, Some(Kind::Custom(it)) if it.r#type == "first");
        for event in events.iter_mut().filter(|it| !is_first(it)) {
            let text = &texts[usize::from(event.player != PLAYERS[0])];
            event.metadata.insert("device".to_owned(), text.clone());
        }
        let played = append(shared, &producer, events).await?;
        let Outcome::Accepted(created) = played.outcomes?.into_iter().next()?.outcome? else {
            return None;
        };
        // Meanwhile snapshots, backups and the group's coordinator take up the texts.
        sleep(Duration::from_millis(random.below(2_000))).await;

        let erased = Kind::PlayerErased(proto::PlayerErased {});
        let mut events = vec![event::of_kind(&hunt, PLAYERS[0], erased)];
        let deletes = random.one_in(2);
        if deletes {
            if random.one_in(2) {
                events.clear();
            }
            events.push(event::hunt_cancelled(&hunt, &texts[1]));
            events.push(event::hunt_deleted(&hunt));
        }
        let appended = append(shared, &producer, events).await?;
        // A response to a late retry may not say where the batch is.
        let index = Some(appended.log_index).filter(|index| *index > 0)?;
        for number in &numbers[..=usize::from(deletes)] {
            shared.erased.lock().note(*number, shared.partition, index);
        }
        *self.playing.lock() = None;

        let node = *random.pick(&shared.members.lock());
        let reader = shared.connect_for(READ_TIMEOUT, ip, Some(node), random);
        search(shared, &reader, &hunt, created.offset).await;
        // The log keeps this text too, although the event is rejected.
        let late = event::custom(&hunt, PLAYERS[0], "late", texts[0].clone());
        append(shared, &producer, vec![late]).await.map(drop)
    }

    /// Creates the group and runs its worker, until either fails.
    ///
    /// A deposed coordinator can still deliver what it has read. So a delivery counts only once its
    /// own stream confirms its settlement, which shows that the coordinator was still the leader.
    async fn work(self: Arc<Self>, shared: Shared, client: Client) -> Option<()> {
        let policy = proto::GroupPolicy {
            filter: Some(proto::Filter {
                players: vec![PLAYERS[0].to_owned()],
                types: vec![proto::EventType::Custom.into()],
                ..Default::default()
            }),
            lease: Duration::from_secs(2).try_into().ok(),
            on_exhausted: proto::OnExhausted::HoldKey.into(),
            key_batch: 1,
            ..Default::default()
        };
        let request = proto::CreateGroupRequest {
            group: NAME.to_owned(),
            policy: Some(policy),
            ..Default::default()
        };
        client.create_group(request).await.ok()?;
        let options = WorkerOptions {
            name: Some(NAME.to_owned()),
            ..WorkerOptions::default()
        };
        let worker = client.at(shared.partition).worker(NAME, options);
        let (this, observing) = (self.clone(), shared.clone());
        let worker = worker.observe(move |_, notice| this.observe(&observing, notice));
        let handle = move |delivery| {
            let handled = self.clone().handle(shared.clone(), delivery);
            async move { Ok(handled.await) }
        };
        worker.run(handle).await.ok()
    }

    fn observe(&self, shared: &Shared, notice: Notice<'_>) {
        let mut suspect = self.suspect.lock();
        match notice {
            Notice::Attached(_) => *suspect = None,
            Notice::Confirmed(settlement) => {
                let confirmed = suspect.take_if(|it| settlement.receipt.as_ref() == Some(&it.0));
                if let Some((_, violation)) = confirmed {
                    shared.violation(violation);
                }
            }
            _ => {}
        }
    }

    async fn handle(self: Arc<Self>, shared: Shared, delivery: Delivery) -> Done {
        for event in &delivery.events {
            shared.coverage.lock().erasures_delivered += u64::from(event.erased);
            let bytes = event.encode_to_vec();
            if let Err(violation) = shared.erased.lock().hidden("a delivery", &bytes) {
                *self.suspect.lock() = Some((delivery.receipt.clone(), violation));
            }
        }
        while self.is_playing(&delivery.receipt.hunt) {
            sleep(POLL).await;
        }
        Done::default()
    }

    fn is_playing(&self, hunt: &str) -> bool {
        self.playing.lock().as_deref() == Some(hunt)
    }
}

impl Program for Eraser {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut random = Random::new(self.random.lock().next(), 0);
            let client = shared.connect_routing(TIMEOUT, ip, None, &mut random);
            let rounds = async {
                while shared.phase() == Phase::Chaos {
                    self.play_round(&shared, ip, &mut random).await;
                    shared.pause(10 * POLL).await;
                }
            };
            let work = async {
                loop {
                    // The checks of retention do not expect a group.
                    if !shared.gives_up {
                        self.clone().work(shared.clone(), client.clone()).await;
                    }
                    sleep(10 * POLL).await;
                }
            };
            tokio::select! {
                biased;
                () = rounds => {}
                () = work => {}
            }
            self.has_ended.store(true, Ordering::Relaxed);
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn quiet(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    fn name(&self) -> String {
        NAME.to_owned()
    }
}
