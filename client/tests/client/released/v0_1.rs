//! A frozen program: the public API of v0.1.0.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::sync::Arc;
use std::time::{Duration, Instant};

use huntlog_client::sequencer::{Advice, Moment, Numbering, Outgoing, Resolution};
use huntlog_client::sequencer::{Sequencer, SequencerConfig};
use huntlog_client::{AppendError, CallError, Cause, ConfigError, Disposition, InvalidBatch};
use huntlog_client::{Appended, Client, ClientOptions, EventAppended, Producer, SessionOptions};
use huntlog_client::{ByteStream, Dialer, Dialing, Reader, Start, Subscription, Ticket};
use huntlog_client::{Reason, Refusal, event, limits, proto};

async fn dial(uri: http::Uri) -> std::io::Result<Box<dyn ByteStream>> {
    let stream = tokio::net::TcpStream::connect(uri.to_string()).await?;
    Ok(Box::new(stream))
}

pub fn connect(nodes: Vec<String>, time: Duration) -> Result<Client, ConfigError> {
    let dialer = Dialer::new(|uri: http::Uri| -> Dialing { Box::pin(dial(uri)) });
    let options = ClientOptions {
        partition: 0_u32,
        connections: 1_usize,
        timeout: time,
        connect_timeout: time,
        answer_timeout: time,
        max_buffered_bytes: 1_usize << 20,
        follow_leader: true,
        seed: Some(1_u64),
        dialer: Some(dialer),
        ..Default::default()
    };
    Client::connect(["a:7650"], options.clone())?;
    Client::connect(nodes, options)
}

pub async fn open(client: &Client, time: Duration) -> Result<Producer, CallError> {
    let options = SessionOptions {
        linger: time,
        max_batch_events: 1_usize,
        max_batch_bytes: 1_usize << 10,
        timeout: Some(time),
        ..Default::default()
    };
    let p: Producer = client.session("s").await?;
    let _: (&str, bool) = (p.session(), p.is_fresh());
    let _: [u64; 2] = [p.last_sequence(), p.epoch()];
    client.session_with("t", options).await
}

pub async fn produce(p: Producer, e: proto::Event) -> Result<(), AppendError> {
    let ticket: Ticket<EventAppended> = p.append(e.clone()).await?;
    let a: EventAppended = ticket.await?;
    let _: (u64, bool, u64, u32) = (a.sequence, a.duplicate, a.log_index, a.attempts);
    let _: (Option<u64>, Option<proto::EventOutcome>) = (a.offset(), a.outcome);
    let ticket: Ticket<Appended> = p.append_batch(vec![e.clone()]).await?;
    let a: Appended = ticket.await?;
    let _: (u64, bool, u64, u32) = (a.sequence, a.duplicate, a.log_index, a.attempts);
    let _: (Option<prost_types::Timestamp>, Instant) = (a.committed_at, a.sent_at);
    let _: Option<Vec<proto::EventOutcome>> = a.outcomes;
    let expected: Vec<proto::ExpectedRevision> = vec![event::expect_no_event("h")];
    let _: Appended = p.append_batch_expecting(vec![e], expected).await?.await?;
    let expected = vec![event::expect_revision("h", 1_u64)];
    let _: Appended = p.append_at(1_u64, Vec::new(), expected).await?.await?;
    let () = p.flush().await?;
    p.close().await
}

pub async fn read(client: &Client, filter: proto::Filter) -> Result<(), CallError> {
    let mut r: Reader = client.read(proto::ReadRequest::default());
    let _: Option<proto::CommittedEvent> = r.next().await?;
    let _: Option<Vec<proto::CommittedEvent>> = r.next_page().await?;
    let _: (u64, Option<u64>) = (r.next_offset(), r.end_offset());
    let _: Option<&proto::Staleness> = r.staleness();
    let _: [Start; 2] = [Start::Offset(0_u64), Start::End];
    let mut s: Subscription = client.subscribe(Start::End, Some(filter));
    let _: proto::CommittedEvent = s.next().await?;
    let _: Vec<proto::CommittedEvent> = s.next_page().await?;
    let _: Option<u64> = s.next_offset();
    Ok(())
}

pub async fn ask(c: &Client, nodes: Vec<proto::NodeAddress>) -> Result<(), CallError> {
    let _: (Vec<String>, u32, Duration) = (c.known_nodes(), c.partition(), c.timeout());
    let _: proto::GetHuntResponse = c.hunt(proto::GetHuntRequest::default()).await?;
    let _: proto::ListHuntsResponse = c.hunts(proto::ListHuntsRequest::default()).await?;
    let _: proto::GetPlayerResponse = c.player(proto::GetPlayerRequest::default()).await?;
    let request = proto::GetScoreboardRequest::default();
    let _: proto::GetScoreboardResponse = c.scoreboard(request).await?;
    let _: proto::ListSessionsResponse = c.sessions(proto::ListSessionsRequest::default()).await?;
    let _: proto::GetStatusResponse = c.status().await?;
    let _: proto::TransferLeaderResponse = c.transfer_leader(1_u64).await?;
    let _: proto::InitClusterResponse = c.init_cluster(nodes).await?;
    let _: proto::ListMembersResponse = c.members().await?;
    let _: proto::PromoteMemberResponse = c.promote_member(1_u64, false).await?;
    let _: proto::RemoveMemberResponse = c.remove_member(1_u64, false).await?;
    let _: proto::DrainNodeResponse = c.drain_node(false).await?;
    let _: proto::TakeSnapshotResponse = c.take_snapshot().await?;
    Ok(())
}

pub fn events(definition: proto::HuntDefinition) {
    let _: proto::Event = event::hunt_created("h", definition);
    let _: [proto::Event; 2] = [event::hunt_opened("h"), event::hunt_started("h")];
    let _: [proto::Event; 2] = [event::hunt_paused("h"), event::hunt_resumed("h")];
    let _: [proto::Event; 2] = [event::hunt_finished("h"), event::hunt_cancelled("h", "why")];
    let _: proto::Event = event::player_registered("h", "p", "name");
    let _: proto::Event = event::player_withdrawn("h", "p");
    let _: proto::Event = event::player_disqualified("h", "p", "why");
    let _: proto::Event = event::clue_attempted("h", "p", "clue", "answer");
    let _: proto::Event = event::treasure_claimed("h", "p", "treasure");
    let _: proto::Event = event::hint_taken("h", "p", "clue", "hint");
    let _: proto::Event = event::custom("h", "p", "type", vec![0_u8]);
}

pub fn classify(reason: Reason) -> u8 {
    let _: bool = reason == Reason::NoLeader || reason != Reason::parse("FENCED");
    let _: (&str, String) = (reason.as_str(), Reason::Overloaded.to_string());
    let _: [Reason; 2] = [Reason::NotFound, Reason::Other(String::new())];
    match reason {
        Reason::NoLeader | Reason::Draining | Reason::Starting | Reason::Overloaded => 1,
        Reason::SequenceGap | Reason::Fenced | Reason::SessionUnknown | Reason::Invalid => 2,
        Reason::PayloadMismatch | Reason::RevisionMismatch | Reason::ChangeUnfinished => 3,
        Reason::Deadline | Reason::LeadershipLost | Reason::NodeFailed | Reason::SessionsFull => 4,
        Reason::OutOfRange | Reason::NotFound | Reason::UnknownPartition => 5,
        Reason::WrongCluster => 6,
        _ => 0,
    }
}

pub fn refusal(r: Refusal) {
    let _: (Option<u64>, Option<Duration>) = (r.number("actual"), r.retry_after);
    let _: (tonic::Code, Reason, String) = (r.code, r.reason, r.message);
    let _: [Disposition; 3] = [r.disposition, Disposition::NotApplied, Disposition::Unknown];
    let _: (BTreeMap<String, String>, Vec<(String, String)>) = (r.metadata, r.violations);
}

pub fn append_errors(error: &AppendError, refusal: Arc<Refusal>, n: u64, max: usize) {
    let (_, cause): (Disposition, &Cause) = (error.disposition(), error.cause());
    let [a, b] = [cause.clone(), Cause::Refused(Arc::clone(&refusal))];
    let _ = AppendError::NotApplied { cause: a };
    let _ = AppendError::Unknown { cause: b };
    let (last, expected, actual, acknowledged, reported) = (Some(refusal), n, n, n, n);
    let _ = [Cause::DeadlineExceeded { last }, Cause::Fenced];
    let _ = [Cause::SessionForgotten, Cause::EarlierBatchFailed];
    let _ = [Cause::SequenceNotNext { expected, actual }, Cause::Closed];
    let _ = Cause::SequenceRegressed {
        acknowledged,
        reported,
    };
    let (events, index, bytes) = (max, max, max);
    let _ = Cause::Invalid(InvalidBatch::TooManyEvents { events, max });
    let _ = Cause::from(InvalidBatch::EventTooLarge { index, bytes, max });
    let _ = [InvalidBatch::Empty, InvalidBatch::TooLarge { bytes, max }];
}

pub fn other_errors(last: Arc<Refusal>, timeout: Duration, attempts: u32, text: &'static str) {
    let [node, fault, session, endpoint] = [text; 4].map(String::from);
    let _ = [CallError::Refused(Arc::clone(&last)), CallError::Closed];
    let _ = CallError::Unavailable {
        timeout,
        attempts,
        last,
    };
    let _ = CallError::Protocol { node, fault };
    let _ = (CallError::AlreadyOpen(session), ConfigError::NoEndpoint);
    let _ = ConfigError::InvalidEndpoint { endpoint };
    let _ = ConfigError::InvalidOption {
        option: text,
        actual: 0_u128,
        needed: text,
    };
}

pub fn sequence(now: Moment, refusal: Refusal, n: u64) {
    let config = SequencerConfig {
        window: 1_usize,
        answer_timeout: Duration::ZERO,
        seed: n,
    };
    let mut s: Sequencer<u8, i8> = Sequencer::new(config);
    let _: (bool, bool, Option<&Cause>) = (s.wants_opening(), s.is_idle(), s.dead());
    let _: (usize, usize, u64, u64) = (s.pending(), s.in_flight(), s.epoch(), s.next_sequence());
    let _: [Numbering; 2] = [Numbering::Next, Numbering::At(n)];
    let _: Result<u64, (u8, AppendError)> = s.submit(0, Numbering::Next, now);
    s.opened(n, n, true);
    let sent: Option<Outgoing<'_, u8>> = s.next_send(now);
    let _: Option<(u64, u64, &u8)> = sent.map(|o| (o.epoch, o.sequence, o.payload));
    let _: [Advice; 2] = [
        s.answered(n, n, Err(refusal.clone()), now),
        Advice::Continue,
    ];
    let refusal = Arc::new(refusal);
    s.open_refused(Arc::clone(&refusal));
    let _: [Advice; 2] = [Advice::Unavailable(refusal), Advice::BreakStream];
    let _: (bool, Option<Duration>) = (s.tick(now), s.next_timer());
    s.stream_lost();
    s.die(Cause::Closed);
    let resolved: Vec<Resolution<u8, i8>> = s.take_resolved();
    for r in resolved {
        let _: (u8, u64, u32, Option<Moment>) = (r.payload, r.sequence, r.attempts, r.last_sent);
        let _: Result<i8, AppendError> = r.result;
    }
}

pub fn bounds() {
    use limits::*;
    let _: [usize; 4] = [BATCH_EVENTS, BATCH_BYTES, EVENT_BYTES, NAME_BYTES];
    let _: [usize; 2] = [IN_FLIGHT_BATCHES_PER_SESSION, INITIAL_WINDOW_BATCHES];
    let _: [usize; 2] = [IN_FLIGHT_BYTES_PER_CONNECTION, STREAM_QUEUE_REQUESTS];
    let _: [usize; 3] = [EVENT_OVERHEAD_BYTES, MESSAGE_BYTES, LEARNED_NODES];
    let _: (usize, (Duration, Duration)) = (COMMAND_QUEUE, SUSPECT);
    let _: [Duration; 3] = [BACKOFF_MIN, UNAVAILABLE_BACKOFF_MAX, OVERLOAD_BACKOFF_MAX];
    let _: [Duration; 3] = [SLOW_START_DELAY_MAX, STREAM_SILENCE_MIN, STREAM_DOUBT];
    let _: [Duration; 3] = [FOREIGN, MEMBERS_INTERVAL, TIMEOUT];
}

pub fn traits() {
    fn sent<T: Debug + Send>() {}
    fn shared<T: Debug + Send + Sync>() {}
    fn cloned<T: Debug + Clone + Send + Sync>() {}
    fn compared<T: Debug + Clone + PartialEq>() {}
    fn equal<T: Debug + Clone + Eq>() {}
    fn copied<T: Debug + Copy + Eq>() {}
    fn hashed<T: Eq + std::hash::Hash>() {}
    fn shown<T: Display>() {}
    fn error<T: Error + Clone + Eq + Send + Sync + 'static>() {}
    sent::<(Reader, Subscription, Ticket<Appended>)>();
    shared::<Producer>();
    sent::<(Sequencer<u8, u8>, Resolution<u8, u8>, Outgoing<'_, u8>)>();
    cloned::<(Client, ClientOptions, SessionOptions, Dialer)>();
    let _ = (cloned::<SequencerConfig>, equal::<(Reason, Advice)>);
    let _ = (compared::<(Appended, EventAppended)>, shown::<Reason>);
    copied::<(Disposition, Start, Numbering)>();
    let _ = (error::<Refusal>, error::<Cause>, error::<InvalidBatch>);
    let _ = (error::<AppendError>, error::<CallError>);
    error::<ConfigError>();
    hashed::<(proto::Player, proto::GetPlayerResponse)>();
}
