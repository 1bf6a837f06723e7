//! The client: the entry point to sessions, reads, and the state of hunts.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use huntlog_proto::v1;
use tonic::{Request, Response, Status};

use crate::append::{self, Buffer, Commands, Producer};
use crate::cluster::{Attempt, Cluster, MEMBERS_PARTITION, Repeat};
use crate::error::{CallError, ConfigError};
use crate::options::{ClientOptions, SessionOptions};
use crate::past::check_moment_honoured;
use crate::read::{Pages, Reader, Start, StartAll, Subscription, SubscriptionAll};
use crate::routing::partition_of;

/// A client of one cluster. Cloning it is cheap and shares its connections.
#[derive(Debug, Clone)]
pub struct Client {
    cluster: Arc<Cluster>,
    connections: Arc<[Commands]>,
    buffer: Arc<Buffer>,
    /// The partition given to [`Self::at`].
    pin: Option<u32>,
    /// The consistency of the reads whose requests name none.
    consistency: Option<v1::Consistency>,
}

impl Client {
    /// Creates a client of the cluster that has nodes at `endpoints`, each given as
    /// `host:port`. The client connects on first use, to any node that answers, and learns
    /// the leader and the other members from that node. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// When an endpoint is not an address, or an option cannot work.
    pub fn connect(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        options: ClientOptions,
    ) -> Result<Self, ConfigError> {
        let cluster = Arc::new(Cluster::new(endpoints, options)?);
        let connections = append::connect(&cluster);
        if cluster.options.follow_leader {
            tokio::spawn(Cluster::follow_members(Arc::downgrade(&cluster)));
        }
        let buffer = Arc::new(Buffer::new(cluster.options.max_buffered_bytes));
        Ok(Self {
            cluster,
            connections,
            buffer,
            pin: None,
            consistency: None,
        })
    }

    /// Returns a client of one partition, over the same connections. Its sessions, reads,
    /// subscriptions and lists are that partition's. Nodes refuse them as UNKNOWN_PARTITION if
    /// there is no such partition.
    #[must_use]
    pub fn at(&self, partition: u32) -> Self {
        Self {
            pin: Some(partition),
            ..self.clone()
        }
    }

    /// Returns a client whose reads are stale, unless their requests say otherwise: a node answers
    /// from its own copy, which can be out of date, and needs no quorum. Both clients share their
    /// connections.
    #[must_use]
    pub fn stale(&self) -> Self {
        let level = Some(v1::consistency::Level::Stale(v1::Stale::default()));
        Self {
            consistency: Some(v1::Consistency { level }),
            ..self.clone()
        }
    }

    /// Whether this client is from [`Self::stale`].
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.consistency.is_some()
    }

    /// Gives a request the client's consistency, unless it has its own.
    pub(crate) fn fill_consistency(&self, of_request: &mut Option<v1::Consistency>) {
        *of_request = of_request.or(self.consistency);
    }

    /// Returns the cluster's number of partitions. It is cached once a member has reported it.
    ///
    /// # Errors
    ///
    /// Refused, or no answer in time.
    pub async fn partitions(&self) -> Result<u32, CallError> {
        self.cluster.partitions(self.timeout()).await
    }

    /// Returns the partition of a hunt, whether the hunt exists or not.
    ///
    /// # Errors
    /// As [`Self::partitions`].
    pub async fn locate(&self, hunt: &str) -> Result<u32, CallError> {
        Ok(partition_of(hunt, self.partitions().await?))
    }

    /// Asks a node for the partition of a hunt. Unlike [`Self::locate`], this checks the id.
    ///
    /// # Errors
    /// INVALID, or no answer in time.
    pub async fn locate_hunt(&self, hunt: String) -> Result<v1::LocateHuntResponse, CallError> {
        let request = v1::LocateHuntRequest { hunt };
        self.ask(Repeat::Idempotent, request, |attempt, request| async move {
            attempt.hunts().locate_hunt(request).await
        })
        .await
    }

    /// Returns the producer of a named session. Opening the session in a partition fences every
    /// earlier producer of it there, in any process. With one partition, or a client from
    /// [`Self::at`], this call opens it. Otherwise this call fences nobody: the session is opened
    /// in each partition when it is first needed there, unless
    /// [`SessionOptions::open_all_partitions`] is set. See [`Producer`].
    ///
    /// # Errors
    /// When no node opens the session in time, its name is refused, or this client has it open
    /// already.
    pub async fn session(&self, name: &str) -> Result<Producer, CallError> {
        self.session_with(name, SessionOptions::default()).await
    }

    /// Opens a named session, as [`Self::session`] does, with the given options.
    ///
    /// # Errors
    /// As [`Self::session`].
    pub async fn session_with(
        &self,
        name: &str,
        options: SessionOptions,
    ) -> Result<Producer, CallError> {
        let timeout = options
            .timeout
            .unwrap_or(self.timeout())
            .min(crate::limits::TIMEOUT);
        let partitions = self.cluster.partitions(timeout).await?;
        self.cluster.watch_leaders();
        let pin = self.pin.or((partitions == 1).then(|| self.partition()));
        let commands = self.connection_of(name).clone();
        let (id, buffer) = (self.cluster.next_producer(), Arc::clone(&self.buffer));
        Producer::start(id, name.into(), options, pin, partitions, commands, buffer).await
    }

    fn connection_of(&self, session: &str) -> &Commands {
        let mut hasher = DefaultHasher::new();
        session.hash(&mut hasher);
        let index = hasher.finish() % self.connections.len() as u64;
        &self.connections[usize::try_from(index).expect("below their number")]
    }

    /// Reads history from `request.from_offset` on. If a node fails, the read continues at
    /// another. Unless the client is from [`Self::at`], a filter's hunts choose the partition;
    /// hunts of several partitions are refused as SPANS_PARTITIONS.
    #[must_use]
    pub fn read(&self, mut request: v1::ReadRequest) -> Reader {
        self.fill_consistency(&mut request.consistency);
        Reader::new(self.pages(), request)
    }

    /// Follows the log. If a node fails, the subscription continues at another, without a
    /// gap or a duplicate. The partition is chosen as for [`Self::read`].
    #[must_use]
    pub fn subscribe(&self, start: Start, filter: Option<v1::Filter>) -> Subscription {
        Subscription::new(self.pages(), start, filter)
    }

    /// Follows the logs of all partitions. Each counts as a subscription in a quota.
    ///
    /// # Errors
    /// INVALID if the cursor does not have one part for each partition; no answer in time, which
    /// [`StartAll::End`] needs from every partition.
    pub async fn subscribe_all(
        &self,
        from: StartAll,
        filter: Option<v1::Filter>,
    ) -> Result<SubscriptionAll, CallError> {
        SubscriptionAll::start(&self.cluster, from, filter).await
    }

    pub(crate) fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    pub(crate) fn pin(&self) -> Option<u32> {
        self.pin
    }

    fn pages<M>(&self) -> Pages<M> {
        Pages::new(
            Arc::clone(&self.cluster),
            self.partition(),
            self.pin.is_some(),
        )
    }

    /// Returns the configured nodes and those discovered so far, as `host:port`.
    #[must_use]
    pub fn known_nodes(&self) -> Vec<String> {
        let addresses = self.cluster.addresses();
        addresses.iter().map(ToString::to_string).collect()
    }

    /// Returns the partition of the calls that name no hunt.
    #[must_use]
    pub fn partition(&self) -> u32 {
        self.pin.unwrap_or(self.cluster.options.partition)
    }

    /// Returns the time limit of a call or a batch, all attempts included.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.cluster.options.timeout
    }

    /// Returns a hunt's state and definition. Here and in [`Self::player`] and
    /// [`Self::scoreboard`], the client replaces the partition in the request with the hunt's.
    ///
    /// # Errors
    /// NOT_FOUND, or no answer in time.
    pub async fn hunt(
        &self,
        mut request: v1::GetHuntRequest,
    ) -> Result<v1::GetHuntResponse, CallError> {
        request.partition = self.locate(&request.hunt).await?;
        self.fill_consistency(&mut request.consistency);
        let at = request.at;
        let answer = self
            .at(request.partition)
            .ask(Repeat::Idempotent, request, |attempt, request| async move {
                attempt.hunts().get_hunt(request).await
            })
            .await?;
        check_moment_honoured(at, answer.as_of).map(|()| answer)
    }

    /// Returns one page of the hunts: of all partitions, unless the client is from [`Self::at`].
    ///
    /// # Errors
    /// No answer in time, or a page size out of range.
    pub async fn hunts(
        &self,
        mut request: v1::ListHuntsRequest,
    ) -> Result<v1::ListHuntsResponse, CallError> {
        self.fill_consistency(&mut request.consistency);
        request.every_partition = self.pin.is_none() && self.partitions().await? > 1;
        request.partition = self.partition();
        self.ask(Repeat::Idempotent, request, |attempt, request| async move {
            attempt.hunts().list_hunts(request).await
        })
        .await
    }

    /// Returns one player of a hunt.
    ///
    /// # Errors
    /// NOT_FOUND, or no answer in time.
    pub async fn player(
        &self,
        mut request: v1::GetPlayerRequest,
    ) -> Result<v1::GetPlayerResponse, CallError> {
        request.partition = self.locate(&request.hunt).await?;
        self.fill_consistency(&mut request.consistency);
        let at = request.at;
        let answer = self
            .at(request.partition)
            .ask(Repeat::Idempotent, request, |attempt, request| async move {
                attempt.hunts().get_player(request).await
            })
            .await?;
        check_moment_honoured(at, answer.as_of).map(|()| answer)
    }

    /// Returns one page of a hunt's players, ordered by id.
    ///
    /// # Errors
    /// NOT_FOUND, or no answer in time.
    pub async fn players(
        &self,
        mut request: v1::ListPlayersRequest,
    ) -> Result<v1::ListPlayersResponse, CallError> {
        self.fill_consistency(&mut request.consistency);
        self.at(self.locate(&request.hunt).await?)
            .ask(Repeat::Idempotent, request, |attempt, request| async move {
                attempt.hunts().list_players(request).await
            })
            .await
    }

    /// Returns one page of a hunt's scoreboard.
    ///
    /// # Errors
    /// NOT_FOUND, a page size out of range, or no answer in time.
    pub async fn scoreboard(
        &self,
        mut request: v1::GetScoreboardRequest,
    ) -> Result<v1::GetScoreboardResponse, CallError> {
        request.partition = self.locate(&request.hunt).await?;
        self.fill_consistency(&mut request.consistency);
        let at = request.at;
        let answer = self
            .at(request.partition)
            .ask(Repeat::Idempotent, request, |attempt, request| async move {
                attempt.hunts().get_scoreboard(request).await
            })
            .await?;
        check_moment_honoured(at, answer.as_of).map(|()| answer)
    }

    /// Sends `message` until a node answers it, within the client's time-out.
    pub(crate) async fn ask<Q, A, F>(
        &self,
        repeat: Repeat,
        message: Q,
        send: impl Fn(Attempt, Request<Q>) -> F,
    ) -> Result<A, CallError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let timeout = self.cluster.options.timeout;
        self.cluster
            .call(self.partition(), timeout, repeat, |attempt| {
                let request = attempt.request(message.clone());
                send(attempt, request)
            })
            .await
    }

    /// Returns the answering node's view of itself and its cluster. To ask one particular
    /// node, use a client with that endpoint alone and with
    /// [`ClientOptions::follow_leader`] off.
    ///
    /// # Errors
    /// No answer in time.
    pub async fn status(&self) -> Result<v1::GetStatusResponse, CallError> {
        self.ask(
            Repeat::Idempotent,
            v1::GetStatusRequest {},
            |attempt, request| async move { attempt.admin().get_status(request).await },
        )
        .await
    }

    /// Returns the health, the metrics and the configuration of the node that answers.
    ///
    /// # Errors
    /// No answer in time, or UNIMPLEMENTED from a release before 0.3.0.
    pub async fn diagnostics(&self) -> Result<v1::GetDiagnosticsResponse, CallError> {
        self.ask(
            Repeat::Idempotent,
            v1::GetDiagnosticsRequest {},
            |attempt, request| async move { attempt.debug().get_diagnostics(request).await },
        )
        .await
    }

    /// Returns one page of the answering node's recent log lines.
    ///
    /// # Errors
    /// No answer in time, or UNIMPLEMENTED from a release before 0.3.0.
    pub async fn log_lines(
        &self,
        request: v1::ListLogLinesRequest,
    ) -> Result<v1::ListLogLinesResponse, CallError> {
        self.ask(Repeat::Idempotent, request, |attempt, request| async move {
            attempt.debug().list_log_lines(request).await
        })
        .await
    }

    /// Returns the last `count` lines of the answering node's audit log, oldest first.
    ///
    /// # Errors
    /// Refused, or no answer in time.
    pub async fn audit_lines(&self, count: u32) -> Result<v1::ListAuditLinesResponse, CallError> {
        let message = v1::ListAuditLinesRequest { page_size: count };
        self.ask(Repeat::Idempotent, message, |attempt, request| async move {
            attempt.debug().list_audit_lines(request).await
        })
        .await
    }

    /// Makes the answering node read its certificates and its access file again. The answer
    /// lists the faults of these files.
    ///
    /// # Errors
    /// Refused, or no answer in time.
    pub async fn reload_node(&self) -> Result<v1::ReloadNodeResponse, CallError> {
        self.ask(
            Repeat::Idempotent,
            v1::ReloadNodeRequest {},
            |attempt, request| async move { attempt.admin().reload_node(request).await },
        )
        .await
    }

    /// Returns a description of the answering node's host.
    pub async fn describe_host(&self) -> Result<v1::DescribeHostResponse, CallError> {
        self.ask(
            Repeat::Idempotent,
            v1::DescribeHostRequest {},
            |attempt, request| async move { attempt.debug().describe_host(request).await },
        )
        .await
    }

    /// Returns one page of the sessions of [the client's partition](Self::partition).
    ///
    /// # Errors
    /// No answer in time, or a page size out of range.
    pub async fn sessions(
        &self,
        mut request: v1::ListSessionsRequest,
    ) -> Result<v1::ListSessionsResponse, CallError> {
        self.fill_consistency(&mut request.consistency);
        request.partition = self.partition();
        self.ask(Repeat::Idempotent, request, |attempt, request| async move {
            attempt.admin().list_sessions(request).await
        })
        .await
    }

    /// Transfers leadership to `to_node_id`, or to the most up-to-date follower if
    /// `to_node_id` is 0.
    ///
    /// # Errors
    /// Refused, or no answer in time. If `to_node_id` is 0, an attempt that may have had an
    /// effect is not repeated.
    pub async fn transfer_leader(
        &self,
        to_node_id: u64,
    ) -> Result<v1::TransferLeaderResponse, CallError> {
        let message = v1::TransferLeaderRequest {
            partition: self.partition(),
            to_node_id,
        };
        // A transfer to a specific node is idempotent. Without a target, each retry could move
        // leadership to yet another follower.
        let repeat = match to_node_id {
            0 => Repeat::OnlyIfNotApplied,
            _ => Repeat::Idempotent,
        };
        self.ask(repeat, message, |attempt, request| async move {
            attempt.admin().transfer_leader(request).await
        })
        .await
    }

    /// Forms a cluster of nodes that do not belong to one yet. Idempotent. Only the node
    /// with the lowest id can form it. Any other node refuses and names the right one,
    /// which the client then asks.
    ///
    /// # Errors
    /// Refused, or no answer in time.
    pub async fn init_cluster(
        &self,
        members: Vec<v1::NodeAddress>,
    ) -> Result<v1::InitClusterResponse, CallError> {
        let message = v1::InitClusterRequest { members };
        self.ask(Repeat::Idempotent, message, |attempt, request| async move {
            attempt.admin().init_cluster(request).await
        })
        .await
    }

    /// Returns the members, as the leader knows them.
    ///
    /// # Errors
    /// No answer in time.
    pub async fn members(&self) -> Result<v1::ListMembersResponse, CallError> {
        let message = v1::ListMembersRequest {
            partition: MEMBERS_PARTITION,
        };
        self.at(MEMBERS_PARTITION)
            .ask(Repeat::Idempotent, message, |attempt, request| async move {
                attempt.admin().list_members(request).await
            })
            .await
    }

    /// Adds a node that belongs to no cluster yet, as a learner. Idempotent. Without
    /// `force`, the leader refuses if it finds no node at the client address.
    ///
    /// # Errors
    /// Refused; no answer in time; or the change is in the log but may not be complete
    /// ([`ErrorReason::ChangeUnfinished`](crate::proto::ErrorReason::ChangeUnfinished)).
    pub async fn add_member(
        &self,
        node: v1::NodeAddress,
        force: bool,
    ) -> Result<v1::AddMemberResponse, CallError> {
        let message = v1::AddMemberRequest {
            partition: MEMBERS_PARTITION,
            node: Some(node),
            force,
        };
        self.at(MEMBERS_PARTITION)
            .ask(Repeat::Idempotent, message, |attempt, request| async move {
                attempt.admin().add_member(request).await
            })
            .await
    }

    /// Makes a learner a voter once it has caught up. Waits for that within the client's
    /// time-out. Idempotent.
    ///
    /// # Errors
    /// As [`Self::add_member`].
    pub async fn promote_member(
        &self,
        node_id: u64,
        force: bool,
    ) -> Result<v1::PromoteMemberResponse, CallError> {
        let message = v1::PromoteMemberRequest {
            partition: MEMBERS_PARTITION,
            node_id,
            force,
        };
        self.at(MEMBERS_PARTITION)
            .ask(Repeat::Idempotent, message, |attempt, request| async move {
                attempt.admin().promote_member(request).await
            })
            .await
    }

    /// Removes a member for ever. Idempotent.
    ///
    /// # Errors
    /// As [`Self::add_member`].
    pub async fn remove_member(
        &self,
        node_id: u64,
        force: bool,
    ) -> Result<v1::RemoveMemberResponse, CallError> {
        let message = v1::RemoveMemberRequest {
            partition: MEMBERS_PARTITION,
            node_id,
            force,
        };
        self.at(MEMBERS_PARTITION)
            .ask(Repeat::Idempotent, message, |attempt, request| async move {
                attempt.admin().remove_member(request).await
            })
            .await
    }

    /// Takes the answering node out of service, or puts it back if `undo` is true.
    /// Idempotent. To choose the node, use a client with that endpoint alone and with
    /// [`ClientOptions::follow_leader`] off.
    ///
    /// # Errors
    /// Refused, or no answer in time.
    pub async fn drain_node(&self, undo: bool) -> Result<v1::DrainNodeResponse, CallError> {
        let message = v1::DrainNodeRequest { undo };
        self.ask(Repeat::Idempotent, message, |attempt, request| async move {
            attempt.admin().drain_node(request).await
        })
        .await
    }

    /// Ends an upgrade: activates the highest feature level that any member supports. Refused
    /// until all members support it. Cannot be undone. Idempotent.
    ///
    /// # Errors
    /// Refused, naming the members that do not answer or do not support the level; or no answer
    /// in time.
    pub async fn finalize_upgrade(&self) -> Result<v1::FinalizeUpgradeResponse, CallError> {
        let message = v1::FinalizeUpgradeRequest {
            partition: MEMBERS_PARTITION,
        };
        self.at(MEMBERS_PARTITION)
            .ask(Repeat::Idempotent, message, |attempt, request| async move {
                attempt.admin().finalize_upgrade(request).await
            })
            .await
    }

    /// Advances the log's time to the nodes' clocks, unless the clocks are past `until`.
    /// Needed when appends are refused because the log's time is too far behind the clocks.
    /// Idempotent.
    ///
    /// # Errors
    /// Refused, or no answer in time.
    pub async fn accept_time(
        &self,
        until: prost_types::Timestamp,
    ) -> Result<v1::AcceptTimeResponse, CallError> {
        let message = v1::AcceptTimeRequest {
            partition: self.partition(),
            until: Some(until),
        };
        self.ask(Repeat::Idempotent, message, |attempt, request| async move {
            attempt.admin().accept_time(request).await
        })
        .await
    }

    /// Takes a snapshot on the answering node.
    ///
    /// # Errors
    /// Refused, or no answer; an attempt that may have had an effect is not
    /// repeated.
    pub async fn take_snapshot(&self) -> Result<v1::TakeSnapshotResponse, CallError> {
        let timeout = self.cluster.options.timeout;
        let message = v1::TakeSnapshotRequest {
            partition: self.partition(),
        };
        self.cluster
            .call(
                self.partition(),
                timeout,
                Repeat::OnlyIfNotApplied,
                |attempt| {
                    let request = attempt.request(message);
                    async move { attempt.admin().take_snapshot(request).await }
                },
            )
            .await
    }
}
