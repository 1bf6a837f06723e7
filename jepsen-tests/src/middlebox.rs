//! A middlebox: an HTTP/2 proxy that drops the peer messages of individual partitions.
//!
//! All partitions share the connections between two nodes, so no firewall can cut off just one
//! of them. The simulation also has the middlebox repeat, delay and lose requests ([`Fate`]).

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use h2::{Ping, PingPong, RecvStream, SendStream, client, server};
use http::{Request, Response};
use huntlog_proto::peer::install_snapshot_request::Part;
use huntlog_proto::peer::peer_service_server::SERVICE_NAME;
use huntlog_proto::peer::{BeatsRequest, Header, InstallSnapshotRequest};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tonic::Status;

use crate::changes::{Effect, says_not_applied};
use crate::history::{Change, Op, Recorder};

/// The fields with which a peer's requests about one partition begin.
#[derive(Message)]
struct PartitionRequest {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint32, tag = "2")]
    partition: u32,
}

/// The largest body that is held in memory, in bytes.
const KEPT_BYTES_MAX: usize = 16 << 20;
const WINDOW_BYTES: u32 = 16 << 20;
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The size of gRPC's prefix of a message: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// A rule that drops peer messages of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) partition: u32,
    /// The node that is cut off, in both directions; `None` for every node.
    pub(crate) node: Option<u64>,
}

/// The fate of a request that is not a stream. The default is to forward it once, without delay.
#[derive(Default)]
pub(crate) struct Fate {
    pub(crate) lost: bool,
    pub(crate) delay: Option<Duration>,
    /// The time after which the request is sent a second time.
    pub(crate) again: Option<Duration>,
}

/// A middlebox for any number of plaintext connections. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Middlebox {
    cuts: watch::Sender<Vec<Cut>>,
    dropped: Arc<AtomicU64>,
    fates: Arc<dyn Fn() -> Fate + Send + Sync>,
    /// Gets the changes that the middlebox repeats. Their callers cannot know of those requests.
    pub(crate) recorder: Option<Arc<Recorder>>,
}

impl Default for Middlebox {
    fn default() -> Self {
        Self::with_fates(Fate::default)
    }
}

impl std::fmt::Debug for Middlebox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Middlebox").finish_non_exhaustive()
    }
}

/// The sender, receiver and partition of a call. A stream may name them only in its first message.
#[derive(Default)]
struct Envelope {
    nodes: [u64; 2],
    partition: Option<u32>,
}

impl Envelope {
    fn note_header(&mut self, header: Option<&Header>) {
        if let Some(header) = header {
            self.nodes = [header.from_node_id, header.to_node_id];
        }
    }

    fn is_cut(&self, cuts: &[Cut]) -> bool {
        cuts.iter().any(|cut| {
            self.partition == Some(cut.partition)
                && cut.node.is_none_or(|node| self.nodes.contains(&node))
        })
    }
}

impl Middlebox {
    pub(crate) fn with_fates(fates: impl Fn() -> Fate + Send + Sync + 'static) -> Self {
        Self {
            cuts: watch::Sender::new(Vec::new()),
            dropped: Arc::default(),
            fates: Arc::new(fates),
            recorder: None,
        }
    }

    /// Puts `cut` in force, also on open streams.
    pub(crate) fn cut(&self, cut: Cut) {
        self.cuts.send_modify(|cuts| cuts.push(cut));
    }

    /// Undoes one call of [`Self::cut`].
    pub(crate) fn lift(&self, cut: Cut) {
        self.cuts.send_modify(|cuts| {
            if let Some(at) = cuts.iter().position(|other| *other == cut) {
                cuts.remove(at);
            }
        });
    }

    /// Returns the number of messages and heartbeats that cuts have dropped.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Returns whether a message in `envelope` passes, and counts it if it does not.
    fn lets_pass(&self, envelope: &Envelope) -> bool {
        let cut = envelope.is_cut(&self.cuts.borrow());
        self.dropped.fetch_add(cut.into(), Ordering::Relaxed);
        !cut
    }

    /// Applies the cuts to a length-prefixed message of the peer service's `method`. Returns the
    /// part to forward, if any.
    fn sift_message(&self, method: &str, envelope: &mut Envelope, whole: Bytes) -> Option<Bytes> {
        let message = whole.slice(PREFIX_BYTES.min(whole.len())..);
        match method {
            "Beats" => {
                let mut request = BeatsRequest::decode(message).ok()?;
                envelope.note_header(request.header.as_ref());
                request.beats.retain(|beat| {
                    envelope.partition = beat.request.as_ref().map(|beat| beat.partition);
                    self.lets_pass(envelope)
                });
                return Some(prefixed(&request));
            }
            "InstallSnapshot" => {
                if let Part::Start(start) = InstallSnapshotRequest::decode(message).ok()?.part? {
                    envelope.note_header(start.header.as_ref());
                    envelope.partition = Some(start.partition);
                }
            }
            "AppendStream" | "AppendEntries" | "Vote" | "PreVote" | "TransferLeader"
            | "ReadIndex" | "CompareDigest" => {
                let request = PartitionRequest::decode(message).ok()?;
                envelope.note_header(request.header.as_ref());
                envelope.partition = Some(request.partition);
            }
            _ => {}
        }
        self.lets_pass(envelope).then_some(whole)
    }

    /// Forwards a stream of requests to the peer service, message by message.
    async fn sift_stream(
        &self,
        method: &str,
        mut from: RecvStream,
        mut to: SendStream<Bytes>,
    ) -> Result<(), h2::Error> {
        let (mut buffer, mut envelope) = (BytesMut::new(), Envelope::default());
        while let Some(bytes) = next_bytes(&mut from).await? {
            buffer.extend_from_slice(&bytes);
            while let Some(whole) = take_message(&mut buffer) {
                if let Some(left) = self.sift_message(method, &mut envelope, whole) {
                    to.send_data(left, false)?;
                    continue;
                }
                // A real stream never skips a message. So forward nothing more, and reset the
                // stream when the cut ends or the sender gives up.
                let mut cuts = self.cuts.subscribe();
                tokio::select! {
                    _ = cuts.wait_for(|cuts| !envelope.is_cut(cuts)) => {}
                    () = async { while let Ok(Some(_)) = next_bytes(&mut from).await {} } => {}
                }
                return Err(h2::Reason::CANCEL.into());
            }
        }
        to.send_data(Bytes::new(), true)
    }

    /// Forwards the calls that arrive on `near` to `far`, until either connection ends.
    pub(crate) async fn forward(
        self,
        near: impl AsyncRead + AsyncWrite + Unpin,
        far: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<(), h2::Error> {
        let (requests, mut connection) = client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake::<_, Bytes>(far)
            .await?;
        let mut incoming = server::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake::<_, Bytes>(near)
            .await?;
        let pings = connection.ping_pong().expect("taken only here");
        let mut far_end = tokio::spawn(async move {
            tokio::select! {
                biased;
                ended = connection => ended,
                never = keep_pinging(pings) => match never {},
            }
        });
        loop {
            tokio::select! {
                // When the upstream connection ends, close the caller's connection too.
                ended = &mut far_end => return ended.unwrap_or(Ok(())),
                accepted = incoming.accept() => match accepted {
                    Some(Ok((request, respond))) => {
                        tokio::spawn(self.clone().pass_request(request, respond, requests.clone()));
                    }
                    Some(Err(error)) => return Err(error),
                    None => {
                        far_end.abort();
                        return Ok(());
                    }
                },
            }
        }
    }

    async fn pass_request(
        self,
        request: Request<RecvStream>,
        mut respond: server::SendResponse<Bytes>,
        requests: client::SendRequest<Bytes>,
    ) {
        let path = request.uri().path().to_owned();
        let (parts, body) = request.into_parts();
        let head = Request::from_parts(parts, ());
        let passed = if is_stream(&path) {
            self.pass_stream(head, body, &mut respond, requests).await
        } else {
            self.pass_once(head, body, &mut respond, requests).await
        };
        if passed.is_err() {
            respond.send_reset(h2::Reason::CANCEL);
        }
    }

    async fn pass_stream(
        &self,
        head: Request<()>,
        body: RecvStream,
        respond: &mut server::SendResponse<Bytes>,
        requests: client::SendRequest<Bytes>,
    ) -> Result<(), h2::Error> {
        let uri = head.uri().clone();
        let (answer, to) = requests.ready().await?.send_request(head, false)?;
        let up = async {
            match peer_method(uri.path()) {
                Some(method) => self.sift_stream(method, body, to).await,
                None => pump(body, to).await,
            }
        };
        let down = async { answer_with(answer.await?, respond).await };
        // A call can be answered before its whole request is sent.
        tokio::select! {
            biased;
            answered = down => answered,
            Err(error) = up => Err(error),
        }
    }

    async fn pass_once(
        &self,
        head: Request<()>,
        body: RecvStream,
        respond: &mut server::SendResponse<Bytes>,
        requests: client::SendRequest<Bytes>,
    ) -> Result<(), h2::Error> {
        let body = collect(body).await?;
        if let Some(method) = peer_method(head.uri().path())
            && self
                .sift_message(method, &mut Envelope::default(), body.clone())
                .is_none()
        {
            return until_given_up(respond).await;
        }
        let fate = (self.fates)();
        if let Some(again) = fate.again {
            let (head, body, requests) = (head.clone(), body.clone(), requests.clone());
            let this = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(again).await;
                this.repeat(head, body, requests).await;
            });
        }
        if fate.lost {
            return until_given_up(respond).await;
        }
        if let Some(delay) = fate.delay {
            tokio::time::sleep(delay).await;
        }
        let answer = send(head, body, requests).await?;
        answer_with(answer, respond).await
    }

    /// Sends a request a second time. Its caller does not get the answer.
    async fn repeat(&self, head: Request<()>, body: Bytes, requests: client::SendRequest<Bytes>) {
        let message = body.get(PREFIX_BYTES..).unwrap_or_default();
        let effect = Effect::of_request(head.uri().path(), message);
        let mut recording = self.recorder.as_ref().map(Recorder::client);
        // Unless it is refused, the change is recorded with an unknown outcome.
        let change = (recording.as_mut().zip(effect))
            .map(|(client, effect)| client.invoke(Op::Change(Change { key: effect.key() })));
        let Ok(answer) = send(head, body, requests).await else {
            return;
        };
        let refusal = Status::from_header_map(answer.headers()).filter(says_not_applied);
        if let Some((change, refusal)) = change.zip(refusal) {
            change.fail(refusal);
        }
        let _ = collect(answer.into_body()).await;
    }
}

/// Pings the far end. The caller's own pings end at the middlebox, and a machine that has lost its
/// power resets a connection only when something is sent on it. Without these pings, a call that
/// has sent all of its request would wait for ever.
async fn keep_pinging(mut pings: PingPong) -> Infallible {
    loop {
        tokio::time::sleep(PING_INTERVAL).await;
        // A ping fails only with its connection, which reports why.
        let _ = pings.ping(Ping::opaque()).await;
    }
}

fn is_stream(path: &str) -> bool {
    [
        "/Amend",
        "/AppendStream",
        "/Work",
        "/GetScoreboardHistory",
        "/InstallSnapshot",
        "/Read",
        "/ReadAll",
        "/Subscribe",
        "/SubscribeAll",
        "/Watch",
        "/WatchCluster",
        "/Beats",
    ]
    .iter()
    .any(|name| path.ends_with(name))
}

/// Returns the name of the method at `path`, if it is one of the peer service.
fn peer_method(path: &str) -> Option<&str> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    (service == SERVICE_NAME).then_some(method)
}

/// Leaves a call unanswered.
async fn until_given_up(respond: &mut server::SendResponse<Bytes>) -> Result<(), h2::Error> {
    std::future::poll_fn(|context| respond.poll_reset(context))
        .await
        .map(drop)
}

async fn send(
    head: Request<()>,
    body: Bytes,
    requests: client::SendRequest<Bytes>,
) -> Result<Response<RecvStream>, h2::Error> {
    let (answer, mut to) = requests.ready().await?.send_request(head, false)?;
    to.send_data(body, true)?;
    answer.await
}

async fn answer_with(
    answer: Response<RecvStream>,
    respond: &mut server::SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let (parts, body) = answer.into_parts();
    let ended = body.is_end_stream();
    let to = respond.send_response(Response::from_parts(parts, ()), ended)?;
    if ended {
        return Ok(());
    }
    pump(body, to).await
}

/// Forwards a body to its end. h2 buffers the bytes that the receiver has no window for.
async fn pump(mut from: RecvStream, mut to: SendStream<Bytes>) -> Result<(), h2::Error> {
    while let Some(bytes) = next_bytes(&mut from).await? {
        // h2 closes a connection after 100 empty frames that do not end their streams.
        if !bytes.is_empty() {
            to.send_data(bytes, false)?;
        }
    }
    match from.trailers().await? {
        Some(trailers) => to.send_trailers(trailers),
        None => to.send_data(Bytes::new(), true),
    }
}

/// Reads a small body whole.
async fn collect(mut body: RecvStream) -> Result<Bytes, h2::Error> {
    let mut whole = Vec::new();
    while let Some(bytes) = next_bytes(&mut body).await? {
        if whole.len() + bytes.len() > KEPT_BYTES_MAX {
            return Err(h2::Reason::INTERNAL_ERROR.into());
        }
        whole.extend_from_slice(&bytes);
    }
    Ok(whole.into())
}

async fn next_bytes(body: &mut RecvStream) -> Result<Option<Bytes>, h2::Error> {
    let bytes = body.data().await.transpose()?;
    if let Some(bytes) = &bytes {
        body.flow_control().release_capacity(bytes.len())?;
    }
    Ok(bytes)
}

/// Takes the first message out of `buffer`, with its prefix, once it is whole.
fn take_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let length = u32::from_be_bytes(buffer.get(1..PREFIX_BYTES)?.try_into().ok()?);
    let end = PREFIX_BYTES + length as usize;
    (buffer.len() >= end).then(|| buffer.split_to(end).freeze())
}

fn prefixed(message: &impl Message) -> Bytes {
    let mut whole = vec![0];
    whole.put_u32(u32::try_from(message.encoded_len()).expect("no longer than it arrived"));
    message.encode(&mut whole).expect("a vector grows");
    whole.into()
}

#[cfg(test)]
mod tests {
    use huntlog_proto::peer::{AppendEntriesRequest, Beat};
    use huntlog_proto::v1::RemoveMemberRequest;
    use tokio::io::AsyncReadExt as _;
    use tonic::Code;
    use tonic_types::{ErrorDetails, StatusExt as _};

    use super::*;
    use crate::history::Kind;

    #[tokio::test(start_paused = true)]
    async fn the_far_end_of_a_quiet_connection_is_pinged() {
        // RFC 9113, 6.7: eight bytes long, type 6, no flags, stream 0.
        const PING_HEADER: [u8; 9] = [0, 0, 8, 6, 0, 0, 0, 0, 0];
        let (caller, near) = tokio::io::duplex(1 << 10);
        let (far, mut callee) = tokio::io::duplex(1 << 10);
        tokio::spawn(Middlebox::default().forward(near, far));
        let _open = client::handshake(caller).await.expect("a connection");

        let mut arrived = Vec::new();
        let ended = tokio::time::timeout(2 * PING_INTERVAL, callee.read_to_end(&mut arrived));
        ended.await.expect_err("the connection stays open");
        assert!(arrived.windows(9).any(|bytes| bytes == PING_HEADER));
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_change_is_in_the_history_with_its_own_outcome() {
        for (disposition, outcome) in [("NOT_APPLIED", Kind::Fail), ("UNKNOWN", Kind::Info)] {
            let (near, far) = tokio::io::duplex(1 << 16);
            tokio::spawn(async move {
                let mut node = server::handshake(far).await.expect("a connection");
                while let Some(Ok((_, mut respond))) = node.accept().await {
                    let metadata = [("disposition".to_owned(), disposition.to_owned())];
                    let details = ErrorDetails::with_error_info("NO_LEADER", "huntlog", metadata);
                    let status = Status::with_error_details(Code::Unavailable, "", details);
                    respond.send_response(status.into_http(), true).unwrap();
                }
            });
            let (requests, connection) = client::handshake(near).await.expect("a connection");
            tokio::spawn(connection);

            let recorder = Recorder::observed(|| 0, |_| ());
            let middlebox = Middlebox {
                recorder: Some(recorder.clone()),
                ..Middlebox::default()
            };
            let head = Request::post("http://node/huntlog.v1.AdminService/RemoveMember");
            let body = prefixed(&RemoveMemberRequest {
                node_id: 3,
                ..RemoveMemberRequest::default()
            });
            (middlebox.repeat(head.body(()).unwrap(), body, requests)).await;
            let history = recorder.history();
            let events = history.events();
            assert_eq!(events[1].kind, outcome);
            assert!(events[1].to_string().contains("node 3 is removed"));
        }
    }

    #[test]
    fn a_cut_drops_only_its_partitions_messages_from_and_to_its_node() {
        let header = |from_node_id, to_node_id| Header {
            from_node_id,
            to_node_id,
            ..Header::default()
        };
        let append = |header, partition| AppendEntriesRequest {
            header,
            partition,
            ..AppendEntriesRequest::default()
        };
        let beats = |partitions: &[u32]| {
            let beat = |partition: &u32| Beat {
                sequence: 1,
                request: Some(append(None, *partition)),
            };
            prefixed(&BeatsRequest {
                header: Some(header(3, 1)),
                beats: partitions.iter().map(beat).collect(),
            })
        };
        let middlebox = Middlebox::default();
        let sift = |method, whole| middlebox.sift_message(method, &mut Envelope::default(), whole);
        let cut = Cut {
            partition: 1,
            node: Some(3),
        };
        middlebox.cut(cut);
        let passed = [(3, 1, 1), (1, 3, 1), (1, 2, 1), (3, 1, 0)].map(|(from, to, partition)| {
            let request = append(Some(header(from, to)), partition);
            sift("AppendStream", prefixed(&request)).is_some()
        });
        assert_eq!(passed, [false, false, true, true]);
        assert_eq!(sift("Beats", beats(&[0, 1, 2])), Some(beats(&[0, 2])));
        middlebox.lift(cut);
        assert_eq!(sift("Beats", beats(&[1])), Some(beats(&[1])));
        assert_eq!(middlebox.dropped(), 3);
    }
}
