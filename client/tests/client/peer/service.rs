//! The services of one node.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::pin::Pin;
use std::sync::Arc;

use huntlog_client::proto;
use huntlog_client::proto::append_stream_response::Result as InBand;
use huntlog_client::proto::subscribe_request::Start;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::{ReceiverStream, WatchStream};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_types::{ErrorDetails, StatusExt};

use super::Shared;
use super::state::{Failure, Fault, failure};

type Answers<T> = Pin<Box<dyn futures::Stream<Item = Result<T, Status>> + Send>>;

#[derive(Clone)]
pub(super) struct Service {
    pub shared: Arc<Shared>,
    pub index: usize,
}

/// Writes a cursor of partition 0. It differs from a real node's, since clients only transport it.
fn cursor_at(offset: u64) -> String {
    format!("<{offset}>")
}

/// Returns the offset of a cursor; 0 for a word such as `beginning`.
fn offset_of(cursor: &str) -> u64 {
    cursor.trim_matches(['<', '>']).parse().unwrap_or(0)
}

/// Returns the field that a scripted failure calls invalid.
fn invalid_field(failure: &Failure) -> Option<String> {
    let field = failure.metadata.iter().find(|(key, _)| *key == "field");
    field.map(|(_, field)| field.clone())
}

pub(super) fn status(failure: &Failure) -> Status {
    let mut metadata: HashMap<String, String> = failure
        .metadata
        .iter()
        .map(|(key, value)| ((*key).to_owned(), value.clone()))
        .collect();
    let disposition = if failure.not_applied {
        "NOT_APPLIED"
    } else {
        "UNKNOWN"
    };
    metadata.insert("disposition".to_owned(), disposition.to_owned());
    let mut details = ErrorDetails::new();
    details.set_error_info(failure.reason, "huntlog", metadata);
    if let Some(field) = invalid_field(failure) {
        details.add_bad_request_violation(field, "an id is needed");
    }
    if failure.retry_after.is_some() {
        details.set_retry_info(failure.retry_after);
    }
    Status::with_error_details(failure.code, failure.reason, details)
}

fn in_band(failure: Failure) -> InBand {
    let disposition = if failure.not_applied {
        proto::Disposition::NotApplied
    } else {
        proto::Disposition::Unknown
    };
    let violation = invalid_field(&failure).map(|field| proto::FieldViolation {
        field,
        description: "an id is needed".to_owned(),
    });
    InBand::Failure(proto::Failure {
        code: failure.code as i32,
        message: failure.reason.to_owned(),
        reason: failure.reason.to_owned(),
        disposition: disposition.into(),
        retry_after: failure
            .retry_after
            .map(|delay| delay.try_into().expect("short")),
        metadata: failure
            .metadata
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value))
            .collect(),
        field_violations: Vec::from_iter(violation),
    })
}

impl Service {
    fn no_leader() -> Failure {
        failure(Code::Unavailable, "NO_LEADER", true)
    }

    /// Creates a response, which names the leader unless this node leads.
    fn respond<T>(&self, partition: u32, message: T) -> Response<T> {
        let mut response = Response::new(message);
        if let Some(leader) = self.shared.state().at(partition).leader
            && leader != self.index
        {
            let address = self.shared.addresses[leader].to_string();
            let address = address.parse().expect("ASCII");
            response.metadata_mut().insert("huntlog-leader", address);
        }
        response
    }

    async fn hang(&self) {
        self.wait(|state| state.hung != Some(self.index)).await;
    }

    /// Streams two messages. A hung node sends only the first.
    fn replay<T: Send + 'static>(&self, first: T, last: T) -> Response<Answers<T>> {
        let service = self.clone();
        let rest = futures::stream::once(async move {
            service.hang().await;
            last
        });
        Response::new(Box::pin(tokio_stream::once(first).chain(rest).map(Ok)))
    }

    async fn wait(&self, ready: impl Fn(&mut super::State) -> bool) {
        let mut changes = self.shared.changed.subscribe();
        while !ready(&mut self.shared.state()) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

enum Next {
    Answer(Result<proto::AppendResponse, Failure>),
    /// An answer with a sequence or a key that was never sent.
    Misnumbered(Result<proto::AppendResponse, Failure>),
    Nothing,
    Break,
}

impl Service {
    fn take(&self, partition: u32, batch: &proto::Batch) -> Next {
        let mut state = self.shared.state();
        let verdict = state.check_homes(partition, batch.events.iter().map(|it| &it.hunt));
        let state = state.at(partition);
        *state.received.entry(self.index).or_default() += 1;
        let unanswered = state.unanswered.entry(batch.session.clone()).or_default();
        *unanswered += 1;
        state.unanswered_max = (*unanswered).max(state.unanswered_max);
        state.unanswered_total_max = state.unanswered_total().max(state.unanswered_total_max);
        if state.leader.is_none() {
            return Next::Answer(Err(Self::no_leader()));
        }
        if state.draining == Some(self.index) {
            return Next::Answer(Err(failure(Code::Unavailable, "DRAINING", true)));
        }
        let next = match state.next_fault() {
            None => Next::Answer(state.append_if(verdict, batch)),
            Some(Fault::LoseRequest) => Next::Break,
            Some(Fault::LoseAnswer { breaks }) => {
                let _ = state.append(batch);
                match breaks {
                    true => Next::Break,
                    false => Next::Nothing,
                }
            }
            Some(Fault::Misnumber) => Next::Misnumbered(state.append(batch)),
            Some(Fault::Refuse { failure, applied }) => {
                if applied {
                    let _ = state.append(batch);
                }
                Next::Answer(Err(failure))
            }
        };
        if matches!(next, Next::Break) {
            state.unanswered.clear();
        }
        next
    }

    fn count_answer(&self, session: &str) {
        let mut state = self.shared.state();
        if let Some(unanswered) = state.unanswered.get_mut(session) {
            *unanswered = unanswered.saturating_sub(1);
        }
    }

    async fn serve_appends(
        self,
        mut requests: Streaming<proto::AppendRequest>,
        answers: mpsc::Sender<Result<proto::AppendStreamResponse, Status>>,
    ) {
        let (held_sender, mut held) = mpsc::unbounded_channel();
        let answering = self.clone();
        let forward = answers.clone();
        tokio::spawn(async move {
            while let Some(answer) = held.recv().await {
                answering.wait(|state| !state.hold).await;
                answering.hang().await;
                let answer: proto::AppendStreamResponse = answer;
                answering.count_answer(&answer.session);
                if forward.send(Ok(answer)).await.is_err() {
                    return;
                }
            }
        });
        while let Ok(Some(request)) = requests.message().await {
            let batch = request.batch.unwrap_or_default();
            let next = self.take(request.partition, &batch);
            self.shared.touch();
            let answer =
                |result: Result<proto::AppendResponse, Failure>| proto::AppendStreamResponse {
                    partition: request.partition,
                    session: batch.session.clone(),
                    epoch: batch.epoch,
                    sequence: batch.sequence,
                    idempotency_key: batch.idempotency_key.clone(),
                    result: Some(result.map_or_else(in_band, InBand::Appended)),
                };
            match next {
                Next::Answer(result) => drop(held_sender.send(answer(result))),
                Next::Misnumbered(result) => drop(held_sender.send(proto::AppendStreamResponse {
                    sequence: batch.sequence + 1_000,
                    idempotency_key: String::new(),
                    ..answer(result)
                })),
                Next::Nothing => {}
                Next::Break => {
                    let _ = answers.send(Err(Status::unavailable("broken"))).await;
                    return;
                }
            }
        }
    }

    fn check_kept(&self, partition: u32, offset: u64) -> Result<(), Status> {
        let mut state = self.shared.state();
        let mut failure = failure(Code::OutOfRange, "OUT_OF_RANGE", true);
        if offset < state.released {
            failure.metadata = vec![("earliest", state.released.to_string())];
            return Err(status(&failure));
        }
        match offset <= state.at(partition).log.len() as u64 {
            true => Ok(()),
            false => Err(status(&failure)),
        }
    }

    /// Sends the log from an offset on, to the end or for ever.
    async fn send_log<T>(
        self,
        (partition, mut from): (u32, u64),
        most: u64,
        filter: proto::Filter,
        follow: bool,
        page: impl Fn(Vec<proto::CommittedEvent>, u64, u64) -> T,
        sender: mpsc::Sender<Result<T, Status>>,
    ) {
        let matches = |event: &proto::CommittedEvent| {
            let event = event.event.as_ref().expect("set");
            filter.hunts.is_empty() || filter.hunts.contains(&event.hunt)
        };
        let mut sent = 0;
        loop {
            self.hang().await;
            let (log, break_after) = {
                let mut state = self.shared.state();
                (
                    state.at(partition).log_of(self.index),
                    state.break_reads_after,
                )
            };
            let end = log.len() as u64;
            let first = usize::try_from(from).expect("small");
            for chunk in log.get(first..).unwrap_or_default().chunks(7) {
                let left = usize::try_from(most.saturating_sub(sent as u64)).unwrap_or(usize::MAX);
                let events: Vec<_> = chunk
                    .iter()
                    .filter(|e| matches(e))
                    .take(left)
                    .cloned()
                    .collect();
                sent += events.len();
                from = match events.last() {
                    Some(last) if events.len() == left => last.offset + 1,
                    _ => chunk.last().map_or(from, |event| event.offset + 1),
                };
                if sender.send(Ok(page(events, from, end))).await.is_err() {
                    return;
                }
                if break_after.is_some_and(|after| sent >= after) {
                    let _ = sender.send(Err(Status::unavailable("broken"))).await;
                    return;
                }
                if sent as u64 >= most {
                    return;
                }
            }
            if !follow {
                return;
            }
            if sender.send(Ok(page(Vec::new(), from, end))).await.is_err() {
                return;
            }
            self.wait(|state| state.at(partition).log.len() as u64 > from)
                .await;
        }
    }
}

#[tonic::async_trait]
impl proto::event_service_server::EventService for Service {
    async fn open_session(
        &self,
        request: Request<proto::OpenSessionRequest>,
    ) -> Result<Response<proto::OpenSessionResponse>, Status> {
        let request = request.into_inner();
        if request.session.len() > 128 {
            return Err(status(&failure(Code::InvalidArgument, "INVALID", true)));
        }
        if self.shared.state().at(request.partition).leader.is_none() {
            return Err(status(&Self::no_leader()));
        }
        let opened = self.shared.state().at(request.partition).open(&request);
        let opened = opened.map_err(|refused| status(&refused))?;
        self.shared.touch();
        Ok(self.respond(request.partition, opened))
    }

    async fn append(
        &self,
        request: Request<proto::AppendRequest>,
    ) -> Result<Response<proto::AppendResponse>, Status> {
        let proto::AppendRequest { partition, batch } = request.into_inner();
        self.shared.state().unary_appends += 1;
        match self.take(partition, &batch.unwrap_or_default()) {
            Next::Answer(result) | Next::Misnumbered(result) => result
                .map(|appended| self.respond(partition, appended))
                .map_err(|refused| status(&refused)),
            Next::Nothing => std::future::pending().await,
            Next::Break => Err(Status::unavailable("broken")),
        }
    }

    type AppendStreamStream = Answers<proto::AppendStreamResponse>;

    async fn append_stream(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let partition = request.metadata().get("huntlog-partition");
        let partition = partition
            .and_then(|it| it.to_str().ok()?.parse().ok())
            .expect("named");
        let (sender, receiver) = mpsc::channel(64);
        self.shared.state().unanswered.clear();
        tokio::spawn(self.clone().serve_appends(request.into_inner(), sender));
        Ok(self.respond(partition, Box::pin(ReceiverStream::new(receiver))))
    }

    type ReadAllStream = Answers<proto::ReadAllResponse>;

    async fn read_all(
        &self,
        request: Request<proto::ReadAllRequest>,
    ) -> Result<Response<Self::ReadAllStream>, Status> {
        let request = request.into_inner();
        let most = NonZeroU64::new(request.max_events).map_or(u64::MAX, u64::from);
        let page = |events, next_offset, end_offset| proto::ReadAllResponse {
            events,
            cursor: cursor_at(next_offset),
            at_end: next_offset == end_offset,
            ..Default::default()
        };
        let skipped = (request.start == "earliest").then(|| proto::Skipped {
            to_offset: self.shared.state().released,
            ..Default::default()
        });
        let from = skipped.map_or(offset_of(&request.start), |it| it.to_offset);
        self.check_kept(0, from)?;
        let (sender, receiver) = mpsc::channel(4);
        let first = sender.try_send(Ok(proto::ReadAllResponse {
            skipped: Vec::from_iter(skipped),
            ..page(Vec::new(), from, self.shared.state().log.len() as u64)
        }));
        first.expect("the channel is empty");
        let filter = request.filter.unwrap_or_default();
        let service = self.clone();
        tokio::spawn(service.send_log((0, from), most, filter, false, page, sender));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    type SubscribeAllStream = Answers<proto::SubscribeAllResponse>;

    async fn subscribe_all(
        &self,
        request: Request<proto::SubscribeAllRequest>,
    ) -> Result<Response<Self::SubscribeAllStream>, Status> {
        let request = request.into_inner();
        let page = |events, next_offset, _| proto::SubscribeAllResponse {
            events,
            cursor: cursor_at(next_offset),
            event_cursor: Some(proto::CursorPattern {
                head: "<".to_owned(),
                tail: ">".to_owned(),
            }),
            ..Default::default()
        };
        let (sender, receiver) = mpsc::channel(4);
        let from = offset_of(&request.start);
        let first = sender.try_send(Ok(page(Vec::new(), from, 0)));
        first.expect("the channel is empty");
        let filter = request.filter.unwrap_or_default();
        let service = self.clone();
        tokio::spawn(service.send_log((0, from), u64::MAX, filter, true, page, sender));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    type ReadStream = Answers<proto::ReadResponse>;

    async fn read(
        &self,
        request: Request<proto::ReadRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let request = request.into_inner();
        self.check_kept(request.partition, request.from_offset)?;
        let (sender, receiver) = mpsc::channel(4);
        let most = if request.max_events == 0 {
            u64::MAX
        } else {
            request.max_events
        };
        let page = |events, next_offset, end_offset| proto::ReadResponse {
            partition: 0,
            events,
            next_offset,
            end_offset,
            ..Default::default()
        };
        let filter = request.filter.unwrap_or_default();
        let service = self.clone();
        tokio::spawn(service.send_log(
            (request.partition, request.from_offset),
            most,
            filter,
            false,
            page,
            sender,
        ));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    type SubscribeStream = Answers<proto::SubscribeResponse>;

    async fn subscribe(
        &self,
        request: Request<proto::SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let knows_pools = request.metadata().contains_key("huntlog-knows-pools");
        let request = request.into_inner();
        self.shared
            .state()
            .subscriptions
            .push((self.index, knows_pools));
        let hunts = request.filter.iter().flat_map(|filter| &filter.hunts);
        let verdict = self.shared.state().check_homes(request.partition, hunts);
        verdict.map_err(|refused| status(&refused))?;
        let end = self.shared.state().at(request.partition).log.len() as u64;
        let from = match request.start {
            Some(Start::FromOffset(offset)) => offset,
            _ => end,
        };
        let (sender, receiver) = mpsc::channel(4);
        let page = |events, next_offset, _| proto::SubscribeResponse {
            partition: 0,
            events,
            next_offset,
            passed_freezes: Vec::new(),
        };
        let filter = request.filter.unwrap_or_default();
        let service = self.clone();
        tokio::spawn(service.send_log(
            (request.partition, from),
            u64::MAX,
            filter,
            true,
            page,
            sender,
        ));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

#[tonic::async_trait]
impl proto::amendment_service_server::AmendmentService for Service {
    type AmendStream = Answers<proto::AmendResponse>;

    async fn amend(
        &self,
        _: Request<proto::AmendRequest>,
    ) -> Result<Response<Self::AmendStream>, Status> {
        let first = proto::AmendResponse {
            appended: 1,
            ..Default::default()
        };
        let last = proto::AmendResponse {
            what_if: Some(proto::WhatIfResponse::default()),
            complete: true,
            ..first.clone()
        };
        Ok(self.replay(first, last))
    }
}

#[tonic::async_trait]
impl proto::hunt_service_server::HuntService for Service {
    type GetScoreboardHistoryStream = Answers<proto::GetScoreboardHistoryResponse>;

    async fn get_scoreboard_history(
        &self,
        _: Request<proto::GetScoreboardHistoryRequest>,
    ) -> Result<Response<Self::GetScoreboardHistoryStream>, Status> {
        let message = |whole| proto::GetScoreboardHistoryResponse {
            frames: vec![proto::ScoreboardFrame {
                whole,
                ..Default::default()
            }],
            ..Default::default()
        };
        Ok(self.replay(message(true), message(false)))
    }

    async fn what_if(
        &self,
        _: Request<proto::WhatIfRequest>,
    ) -> Result<Response<proto::WhatIfResponse>, Status> {
        Err(Status::unimplemented("the peer keeps no past"))
    }

    async fn get_hunt(
        &self,
        request: Request<proto::GetHuntRequest>,
    ) -> Result<Response<proto::GetHuntResponse>, Status> {
        let id = request.into_inner().hunt;
        let state = self.shared.state();
        let hunt = state.partitions().find_map(|state| state.hunts.get(&id));
        let hunt = hunt.ok_or_else(|| status(&failure(Code::NotFound, "NOT_FOUND", true)))?;
        Ok(Response::new(proto::GetHuntResponse {
            hunt: Some(proto::Hunt {
                id,
                state: proto::HuntState::Draft.into(),
                definition: Some(hunt.definition.clone()),
                revision: hunt.revision,
                players: hunt.players.len() as u64,
                ..Default::default()
            }),
            as_of: None,
        }))
    }

    async fn list_hunts(
        &self,
        request: Request<proto::ListHuntsRequest>,
    ) -> Result<Response<proto::ListHuntsResponse>, Status> {
        self.hang().await;
        // Pages of one, so that paging is exercised.
        let after = request.into_inner().page_token;
        let state = self.shared.state();
        let mut hunts = state.hunts.iter().filter(|(id, _)| **id > after);
        let first = hunts.next().map(|(id, hunt)| proto::HuntSummary {
            id: id.clone(),
            title: hunt.definition.title.clone(),
            revision: hunt.revision,
            ..Default::default()
        });
        let next = hunts.next().and(first.as_ref());
        Ok(Response::new(proto::ListHuntsResponse {
            next_page_token: next.map(|hunt| hunt.id.clone()).unwrap_or_default(),
            hunts: first.into_iter().collect(),
            ..Default::default()
        }))
    }

    async fn locate_hunt(
        &self,
        request: Request<proto::LocateHuntRequest>,
    ) -> Result<Response<proto::LocateHuntResponse>, Status> {
        // Each answer is given once, so a client that asks again is refused.
        let partition = self.shared.state().homes.remove(&request.get_ref().hunt);
        Ok(Response::new(proto::LocateHuntResponse {
            partition: partition.ok_or_else(|| Status::unimplemented("it is not scripted"))?,
            ..Default::default()
        }))
    }

    async fn list_players(
        &self,
        _: Request<proto::ListPlayersRequest>,
    ) -> Result<Response<proto::ListPlayersResponse>, Status> {
        Err(status(&failure(Code::NotFound, "NOT_FOUND", true)))
    }

    async fn get_player(
        &self,
        _: Request<proto::GetPlayerRequest>,
    ) -> Result<Response<proto::GetPlayerResponse>, Status> {
        Err(status(&failure(Code::NotFound, "NOT_FOUND", true)))
    }

    async fn get_scoreboard(
        &self,
        request: Request<proto::GetScoreboardRequest>,
    ) -> Result<Response<proto::GetScoreboardResponse>, Status> {
        let request = request.into_inner();
        let state = self.shared.state();
        let hunt = state.hunts.get(&request.hunt);
        let hunt = hunt.ok_or_else(|| status(&failure(Code::NotFound, "NOT_FOUND", true)))?;
        let mut players: Vec<_> = hunt.players.iter().collect();
        players.sort_by_key(|(_, player)| {
            let last = player.solved.values().max().copied();
            (std::cmp::Reverse(player.solved.len()), last)
        });
        // Pages of ten at most, so that paging is exercised.
        let skip = usize::try_from(request.skip).expect("small");
        let size = request.page_size.min(10) as usize;
        let rows = players.iter().enumerate().skip(skip).take(size);
        let rows = rows.map(|(index, (id, player))| proto::ScoreboardRow {
            rank: index as u64 + 1,
            player: (*id).clone(),
            points: player.solved.len() as u64,
            solved: u32::try_from(player.solved.len()).expect("small"),
            last_solve_offset: player.solved.values().max().copied(),
            ..Default::default()
        });
        Ok(Response::new(proto::GetScoreboardResponse {
            rows: rows.collect(),
            total: players.len() as u64,
            ..Default::default()
        }))
    }
}

#[tonic::async_trait]
impl proto::admin_service_server::AdminService for Service {
    async fn get_status(
        &self,
        _: Request<proto::GetStatusRequest>,
    ) -> Result<Response<proto::GetStatusResponse>, Status> {
        self.hang().await;
        *self.shared.state().asked.entry(self.index).or_default() += 1;
        self.shared.touch();
        let mut state = self.shared.state();
        let pools = if state.lagging_statuses > 0 {
            Vec::new()
        } else {
            state.pools.clone()
        };
        state.lagging_statuses = state.lagging_statuses.saturating_sub(1);
        let members = self.shared.addresses.iter().zip(1..);
        let members = members.map(|(address, node_id)| proto::Member {
            node_id,
            client_address: address.to_string(),
            voter: true,
            ..Default::default()
        });
        let leads = state.leader == Some(self.index);
        let role = if leads {
            proto::Role::Leader
        } else {
            proto::Role::Follower
        };
        let partition = proto::PartitionStatus {
            role: role.into(),
            term: state.term,
            leader_id: state.leader.map_or(0, |leader| leader as u64 + 1),
            ready: true,
            members: members.collect(),
            end_offset: state.log.len() as u64,
            digest: vec![u8::try_from(state.log.len() % 251).expect("below 251"); 32].into(),
            digest_log_index: state.log_index(),
            ..Default::default()
        };
        Ok(Response::new(proto::GetStatusResponse {
            node_id: self.index as u64 + 1,
            version: state.version.to_owned(),
            node_uuid: format!("{:032x}", self.index + 1),
            cluster_id: state.cluster_id.clone(),
            // Only the watch reports the leaders of the other partitions.
            partitions: vec![partition],
            partition_count: state.original_partitions(),
            pools,
            placement_replicas: u32::try_from(state.replica_ids.len()).expect("small"),
            ..Default::default()
        }))
    }

    type WatchClusterStream = Answers<proto::WatchClusterResponse>;

    async fn watch_cluster(
        &self,
        _: Request<proto::WatchClusterRequest>,
    ) -> Result<Response<Self::WatchClusterStream>, Status> {
        self.shared.state().watches.push(self.index);
        self.shared.touch();
        let shared = Arc::clone(&self.shared);
        let reports = WatchStream::new(shared.changed.subscribe()).map(move |_| {
            let state = shared.state();
            let leaders =
                state
                    .partitions()
                    .zip(0..)
                    .map(|(state, partition)| proto::PartitionLeader {
                        partition,
                        leader_id: state.leader.map_or(0, |leader| leader as u64 + 1),
                        term: state.term,
                        replica_ids: state.replica_ids.clone(),
                    });
            let nodes =
                shared
                    .addresses
                    .iter()
                    .zip(1..)
                    .map(|(address, node_id)| proto::NodeAddress {
                        node_id,
                        client_address: address.to_string(),
                        ..Default::default()
                    });
            let mut partitions = Vec::from_iter(leaders);
            proto::WatchClusterResponse {
                pool_partitions: partitions.split_off(state.original_partitions() as usize),
                partitions,
                pools: state.pools.clone(),
                nodes: nodes.collect(),
            }
        });
        Ok(Response::new(Box::pin(reports.map(Ok))))
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderResponse>, Status> {
        let to = request.into_inner().to_node_id.max(1);
        self.shared.state().leader = Some(usize::try_from(to).expect("small") - 1);
        Ok(Response::new(proto::TransferLeaderResponse {
            leader_id: to,
            term: 2,
        }))
    }

    async fn take_snapshot(
        &self,
        _: Request<proto::TakeSnapshotRequest>,
    ) -> Result<Response<proto::TakeSnapshotResponse>, Status> {
        self.hang().await;
        Ok(Response::new(proto::TakeSnapshotResponse {
            log_index: self.shared.state().log_index(),
            size_bytes: 1,
        }))
    }

    async fn list_sessions(
        &self,
        _: Request<proto::ListSessionsRequest>,
    ) -> Result<Response<proto::ListSessionsResponse>, Status> {
        Ok(Response::new(proto::ListSessionsResponse {
            sessions: self.shared.state().sessions().collect(),
            next_page_token: String::new(),
        }))
    }

    async fn init_cluster(
        &self,
        _: Request<proto::InitClusterRequest>,
    ) -> Result<Response<proto::InitClusterResponse>, Status> {
        Err(unscripted())
    }

    async fn list_members(
        &self,
        _: Request<proto::ListMembersRequest>,
    ) -> Result<Response<proto::ListMembersResponse>, Status> {
        Err(unscripted())
    }

    async fn add_member(
        &self,
        _: Request<proto::AddMemberRequest>,
    ) -> Result<Response<proto::AddMemberResponse>, Status> {
        Err(unscripted())
    }

    async fn promote_member(
        &self,
        _: Request<proto::PromoteMemberRequest>,
    ) -> Result<Response<proto::PromoteMemberResponse>, Status> {
        Err(unscripted())
    }

    async fn drain_node(
        &self,
        _: Request<proto::DrainNodeRequest>,
    ) -> Result<Response<proto::DrainNodeResponse>, Status> {
        self.hang().await;
        Err(unscripted())
    }

    async fn reload_node(
        &self,
        _: Request<proto::ReloadNodeRequest>,
    ) -> Result<Response<proto::ReloadNodeResponse>, Status> {
        Err(unscripted())
    }

    type ReadLogStream = futures::stream::Empty<Result<proto::ReadLogResponse, Status>>;

    async fn read_log(
        &self,
        _: Request<proto::ReadLogRequest>,
    ) -> Result<Response<Self::ReadLogStream>, Status> {
        Err(unscripted())
    }

    async fn record_backup(
        &self,
        _: Request<proto::RecordBackupRequest>,
    ) -> Result<Response<proto::RecordBackupResponse>, Status> {
        Err(unscripted())
    }

    async fn accept_time(
        &self,
        _: Request<proto::AcceptTimeRequest>,
    ) -> Result<Response<proto::AcceptTimeResponse>, Status> {
        Err(unscripted())
    }

    async fn finalize_upgrade(
        &self,
        _: Request<proto::FinalizeUpgradeRequest>,
    ) -> Result<Response<proto::FinalizeUpgradeResponse>, Status> {
        Err(unscripted())
    }

    async fn set_placement(
        &self,
        _: Request<proto::SetPlacementRequest>,
    ) -> Result<Response<proto::SetPlacementResponse>, Status> {
        Err(unscripted())
    }

    async fn get_placement(
        &self,
        _: Request<proto::GetPlacementRequest>,
    ) -> Result<Response<proto::GetPlacementResponse>, Status> {
        let mut state = self.shared.state();
        let next = match state.placements.len() {
            1 => state.placements.front().cloned(),
            _ => state.placements.pop_front(),
        };
        next.map(Response::new).ok_or_else(unscripted)
    }

    async fn add_pool(
        &self,
        _: Request<proto::AddPoolRequest>,
    ) -> Result<Response<proto::AddPoolResponse>, Status> {
        Err(unscripted())
    }

    async fn remove_member(
        &self,
        _: Request<proto::RemoveMemberRequest>,
    ) -> Result<Response<proto::RemoveMemberResponse>, Status> {
        // With placement, a node responds so until the member's replicas have moved.
        Err(status(&failure(Code::Unavailable, "CATCHING_UP", true)))
    }

    async fn cancel_removal(
        &self,
        _: Request<proto::CancelRemovalRequest>,
    ) -> Result<Response<proto::CancelRemovalResponse>, Status> {
        Err(unscripted())
    }
}

/// Refuses a call that the fake cluster does not support. Changes of members are tested on
/// real clusters.
fn unscripted() -> Status {
    Status::unimplemented("the scripted cluster has the members it has")
}
