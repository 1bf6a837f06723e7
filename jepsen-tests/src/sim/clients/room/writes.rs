//! One write of each kind that a shortage treats differently, with the state that they need.

use std::collections::BTreeMap;
use std::error::Error;

use huntlog_client::proto::event::Kind;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{self, ErrorReason, Event};
use huntlog_client::{AppendError, Appended, CallError, Client, Disposition, Producer, event};

use crate::sim::clients::{Shared, is_refused};
use crate::sim::invariants::Write;
use crate::values::definition;

/// The player who is registered before the shortage, and erased during it.
const ERASABLE: &str = "erasable";
/// The number of the hunt's events in the first batch.
const FIRST_REVISION: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Request {
    Registration,
    NewKey,
    NewGroup,
    Custom,
    NewSession,
    Reopening,
    RepeatedBatch,
    RepeatedKey,
    Erasure,
    HuntDeletion,
    KeyedHuntDeletion,
    GroupDeletion,
}

/// The requests that need an open session. Each has its own, so that it meets no other's refusal.
const IN_SESSIONS: [Request; 5] = [
    Request::Registration,
    Request::Custom,
    Request::RepeatedBatch,
    Request::Erasure,
    Request::HuntDeletion,
];
const WITH_KEYS: [Request; 3] = [
    Request::NewKey,
    Request::RepeatedKey,
    Request::KeyedHuntDeletion,
];
const OF_GROUPS: [Request; 2] = [Request::NewGroup, Request::GroupDeletion];

impl Request {
    pub(super) fn kind(self) -> Write {
        match self {
            Self::Registration | Self::NewKey | Self::NewGroup => Write::Growth,
            Self::Custom => Write::Event,
            Self::NewSession => Write::NewSession,
            Self::Reopening | Self::RepeatedBatch | Self::RepeatedKey => Write::Repeat,
            Self::Erasure | Self::HuntDeletion | Self::KeyedHuntDeletion | Self::GroupDeletion => {
                Write::Deletion
            }
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    /// The request was refused for lack of room, as not applied.
    NoRoom,
    Other(String),
}

pub(super) struct Writes {
    client: Client,
    /// The prefix of this episode's sessions, keys, hunts and groups.
    stem: String,
    /// The hunt that takes the events.
    hunt: String,
    requests: Vec<Request>,
    producers: BTreeMap<Request, Producer>,
    /// The revision of `hunt` after the last acknowledged event.
    revision: u64,
}

impl Writes {
    /// Opens the sessions, and creates what the requests repeat or delete. The sessions that `client`
    /// reopens begin in the `earlier` one.
    pub(super) async fn prepare(
        shared: &Shared,
        client: Client,
        earlier: Client,
        episode: usize,
        uses_keys: bool,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let mut requests = vec![Request::NewSession, Request::Reopening];
        requests.extend(IN_SESSIONS);
        if uses_keys {
            requests.extend(WITH_KEYS);
        }
        // The checks of retention do not expect a group.
        if !shared.gives_up {
            requests.extend(OF_GROUPS);
        }
        requests.sort();
        let stem = format!("room-{episode}");
        let mut writes = Self {
            client,
            hunt: shared.hunt_here(&stem),
            stem,
            requests,
            producers: BTreeMap::new(),
            revision: FIRST_REVISION,
        };

        // The session of this first batch is opened again below, so that it can repeat the batch.
        let name = writes.name(Request::RepeatedBatch);
        let producer = earlier.session(&name).await?;
        let events = writes.events(shared, Request::RepeatedBatch);
        producer.append_batch(events).await?.await?;
        let name = writes.name(Request::Reopening);
        earlier.session(&name).await?;
        for request in IN_SESSIONS {
            let producer = writes.client.session(&writes.name(request)).await?;
            writes.producers.insert(request, producer);
        }
        if uses_keys {
            writes.append(shared, Request::RepeatedKey).await?;
            writes.revision += 1;
        }
        if !shared.gives_up {
            writes.create_group(Request::GroupDeletion).await?;
        }
        Ok(writes)
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the requests that this world allows. The deletions come last, when refused requests
    /// could be in their way.
    pub(super) fn requests(&self) -> Vec<Request> {
        self.requests.clone()
    }

    pub(super) async fn send(&mut self, shared: &Shared, request: Request) -> Answer {
        let name = self.name(request);
        let called = match request {
            Request::NewSession | Request::Reopening => self.client.session(&name).await.map(drop),
            Request::NewGroup => self.create_group(request).await,
            Request::GroupDeletion => {
                let deletion = proto::DeleteGroupRequest {
                    group: name,
                    partitions: Vec::new(),
                };
                self.client.delete_group(deletion).await.map(drop)
            }
            _ => return self.send_batch(shared, request).await,
        };
        match called.inspect_err(|error| shared.judge_call(error)) {
            Ok(()) => Answer::Done,
            Err(CallError::Refused(refusal))
                if refusal.reason == ErrorReason::NoRoom
                    && refusal.disposition == Disposition::NotApplied =>
            {
                Answer::NoRoom
            }
            Err(error) => Answer::Other(error.to_string()),
        }
    }

    /// Requires a linearizable read through `client` to show the acknowledged events, and no others.
    pub(super) async fn read(&self, client: &Client) -> Result<(), String> {
        let request = proto::GetHuntRequest {
            hunt: self.hunt.clone(),
            ..Default::default()
        };
        let response = client.hunt(request).await;
        let response = response.map_err(|error| format!("a read fails: {error}"))?;
        let revision = response.hunt.map_or(0, |hunt| hunt.revision);
        if revision != self.revision {
            return Err(format!(
                "a read shows revision {revision} instead of {}",
                self.revision
            ));
        }
        Ok(())
    }

    async fn send_batch(&mut self, shared: &Shared, request: Request) -> Answer {
        let appended = self.append(shared, request).await;
        let appended = match appended.inspect_err(|error| shared.judge_append(error)) {
            Ok(appended) => appended,
            Err(error)
                if is_refused(&error, ErrorReason::NoRoom)
                    && error.disposition() == Disposition::NotApplied =>
            {
                return Answer::NoRoom;
            }
            Err(error) => return Answer::Other(error.to_string()),
        };
        let mut outcomes = appended.outcomes.iter().flatten();
        let has_rejected = outcomes.any(|it| !matches!(it.outcome, Some(Outcome::Accepted(_))));
        let is_applied_twice = request.kind() == Write::Repeat && !appended.duplicate;
        if has_rejected || is_applied_twice {
            return Answer::Other(format!("{appended:?}"));
        }
        if request.kind() != Write::Repeat {
            let events = self.events(shared, request).into_iter();
            self.revision += events.filter(|event| event.hunt == self.hunt).count() as u64;
        }
        Answer::Done
    }

    async fn append(&self, shared: &Shared, request: Request) -> Result<Appended, AppendError> {
        let events = self.events(shared, request);
        match self.producers.get(&request) {
            Some(producer) if request == Request::RepeatedBatch => {
                producer.append_at(1, events, Vec::new()).await?.await
            }
            Some(producer) => producer.append_batch(events).await?.await,
            None => {
                let key = self.name(request);
                self.client.append_keyed(&key, events).await
            }
        }
    }

    fn events(&self, shared: &Shared, request: Request) -> Vec<Event> {
        let hunt = &self.hunt;
        let deletable = |request| shared.hunt_here(&self.name(request));
        match request {
            Request::RepeatedBatch => vec![
                event::hunt_created(&deletable(Request::HuntDeletion), definition()),
                event::hunt_created(&deletable(Request::KeyedHuntDeletion), definition()),
                event::hunt_created(hunt, definition()),
                event::hunt_started(hunt),
                event::player_registered(hunt, ERASABLE, ""),
            ],
            Request::Registration => vec![event::player_registered(hunt, "newcomer", "")],
            Request::Erasure => {
                let erased = Kind::PlayerErased(proto::PlayerErased {});
                vec![event::of_kind(hunt, ERASABLE, erased)]
            }
            Request::HuntDeletion | Request::KeyedHuntDeletion => vec![
                event::hunt_cancelled(&deletable(request), "full"),
                event::hunt_deleted(&deletable(request)),
            ],
            _ => vec![event::custom(hunt, "", "note", ".")],
        }
    }

    async fn create_group(&self, request: Request) -> Result<(), CallError> {
        let policy = proto::GroupPolicy {
            filter: Some(proto::Filter {
                hunts: vec![self.hunt.clone()],
                ..Default::default()
            }),
            on_exhausted: proto::OnExhausted::HoldKey.into(),
            ..Default::default()
        };
        let creation = proto::CreateGroupRequest {
            group: self.name(request),
            policy: Some(policy),
            ..Default::default()
        };
        self.client.create_group(creation).await.map(drop)
    }

    /// Returns the name of the request's session, key or group.
    fn name(&self, request: Request) -> String {
        format!("{}-{request:?}", self.stem).to_lowercase()
    }
}
