//! The receiving end of a peer's heartbeats, for all the partitions that it leads.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use huntlog_proto::peer;
use huntlog_raft::coalesce_heartbeats;
use huntlog_raft::limits::{BEATS_IN_FLIGHT_MAX, BEATS_PER_MESSAGE_MAX, PEER_RESPONSE_TIMEOUT};
use tokio::sync::watch;
use tonic::{Code, Request, Status, Streaming};

use super::{PeerServer, check_sender};
use crate::auth::Caller;
use crate::transport::ConnectionInfo;

/// The sender of one message of heartbeats.
struct Sender {
    server: PeerServer,
    caller: Caller,
    connection: Option<watch::Receiver<()>>,
    header: Option<peer::Header>,
}

impl PeerServer {
    /// Sends the response to each heartbeat as soon as its Raft group has responded, so that no
    /// group waits for another.
    pub(super) fn respond_to_beats(
        &self,
        request: Request<Streaming<peer::BeatsRequest>>,
    ) -> BoxStream<'static, Result<peer::BeatsResponse, Status>> {
        let (server, caller) = (self.clone(), Caller::of(&request));
        let connection = ConnectionInfo::end_in(request.extensions());
        let messages = self
            .counted(request.into_inner())
            .take_until(self.stop.clone().cancelled_owned());
        let answers = messages.map(move |message| {
            let peer::BeatsRequest { header, beats } = message?;
            check_sender(&caller, &header, &None)?;
            if beats.len() > BEATS_PER_MESSAGE_MAX {
                return Err(Status::invalid_argument(
                    "the message has too many heartbeats",
                ));
            }
            let sender = Arc::new(Sender {
                server: server.clone(),
                caller: caller.clone(),
                connection: connection.clone(),
                header,
            });
            Ok(stream::iter(beats)
                .map(move |beat| Ok::<_, Status>(sender.clone().respond_to_beat(beat))))
        });
        let answers = answers
            .try_flatten()
            .try_buffer_unordered(BEATS_IN_FLIGHT_MAX)
            .boxed();
        let responses = coalesce_heartbeats(answers).map(|answers| {
            let answers = answers.into_iter().collect::<Result<_, _>>()?;
            Ok(peer::BeatsResponse { answers })
        });
        self.counted(responses).boxed()
    }
}

impl Sender {
    /// Responds to one heartbeat. An error concerns the sender or this whole node, and ends the
    /// stream. If only one partition has a problem, its `BeatAnswer` just omits the `response`.
    async fn respond_to_beat(
        self: Arc<Self>,
        beat: peer::Beat,
    ) -> Result<peer::BeatAnswer, Status> {
        let request = beat.request.filter(|request| request.entries.is_empty());
        let (Some(_), Some(request)) = (&self.header, request) else {
            return Err(Status::invalid_argument(
                "a heartbeat needs a header, and a request without entries",
            ));
        };
        let partition = request.partition;
        let response = match self
            .server
            .raft_for(&self.caller, &self.header, &request.vote, partition)
            .await
        {
            Ok(raft) => {
                let taken = raft.take_beat(self.connection.clone(), request);
                tokio::time::timeout(PEER_RESPONSE_TIMEOUT, taken)
                    .await
                    .ok()
                    .and_then(Result::ok)
            }
            Err(status) if status.code() == Code::Aborted => None,
            Err(status) => return Err(status),
        };
        Ok(peer::BeatAnswer {
            partition,
            sequence: beat.sequence,
            response,
        })
    }
}
