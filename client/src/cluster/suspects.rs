//! Failover from a node that has gone silent. Such a node breaks no connection, and a timeout
//! cannot tell it from a slow one.
//!
//! A request whose response is late makes its node a *suspect*. While there are suspects, the
//! client asks every node for its status. These *leader queries* serve all requests together. A
//! request moves only to a node that confirms that it leads, and never away from the leader. So a
//! slow node or link causes at most one repeat.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use huntlog_proto::v1::{ErrorReason, GetStatusResponse, Role};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Cluster;
use super::members::has_peers;
use crate::backoff::Backoff;
use crate::error::Refusal;
use crate::limits;
use crate::status::transport_refusal;

/// Keeps the leader queries going until it is dropped. It changes when the suspect is to be left.
pub(crate) type LeaderQuery = watch::Receiver<()>;

#[derive(Debug, Default)]
pub(super) struct Suspects {
    /// The late requests, by partition and node.
    requests: BTreeMap<(u32, Arc<str>), watch::Sender<()>>,
    /// The nodes that a task is querying.
    nodes: BTreeMap<Arc<str>, QueriedNode>,
    /// The newest term with a leader, by partition. A leader that is cut off still claims to lead.
    terms: BTreeMap<u32, u64>,
}

#[derive(Debug, Default)]
struct QueriedNode {
    /// The time of the first query since the last response.
    silent_since: Option<Instant>,
    status: GetStatusResponse,
}

impl Cluster {
    /// Awaits a `response` from `address`. Once it is `due`, gives up if another node leads, and
    /// this one is silent to the client or to that leader. The request must be safe to repeat.
    pub(crate) async fn unless_replaced<T>(
        &self,
        partition: u32,
        address: &Arc<str>,
        due: Instant,
        response: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let mut response = pin!(response);
        if let Ok(result) = timeout_at(due + limits::STREAM_DOUBT, &mut response).await {
            return result;
        }
        let mut query = self.suspect(partition, address);
        tokio::select! {
            biased;
            result = response => result,
            _ = query.changed() => Err(Refusal {
                reason: ErrorReason::LeadershipLost.into(),
                ..transport_refusal(format!("{address} does not respond, and another node leads"))
            }),
        }
    }

    /// Makes a node a suspect. Any other leader is announced through [`Self::leader_reports`].
    pub(crate) fn suspect(&self, partition: u32, address: &Arc<str>) -> LeaderQuery {
        let mut suspects = self.suspects();
        self.start_queries(&mut suspects);
        let requests = suspects.requests.entry((partition, Arc::clone(address)));
        requests.or_default().subscribe()
    }

    /// Returns whether a worker's stream has to notice its node's silence early. For a worker of all
    /// partitions, one stream to each leader is enough: its queries wake the others.
    pub(crate) fn needs_probing(&self, partition: u32, address: &str, is_pinned: bool) -> bool {
        self.options.follow_leader
            && (is_pinned || !self.directory().also_leads_lower(partition, address))
    }

    fn suspects(&self) -> MutexGuard<'_, Suspects> {
        self.suspects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start_queries(&self, suspects: &mut Suspects) {
        let addresses = self.addresses();
        if !self.options.follow_leader || addresses.len() == 1 {
            return;
        }
        for address in addresses {
            suspects.nodes.entry(address).or_insert_with_key(|address| {
                let cluster = self.this.upgrade().expect("it is borrowed");
                tokio::spawn(cluster.query_node(Arc::clone(address)));
                QueriedNode::default()
            });
        }
    }

    /// Queries one node for as long as there are suspects.
    async fn query_node(self: Arc<Self>, address: Arc<str>) {
        let limit = self.options.answer_timeout;
        let (mut pause_min, pause_max) =
            (limits::FALLBACK_QUERY_INTERVAL, limits::MEMBERS_INTERVAL);
        let mut backoff = Backoff::new(pause_min, pause_max, self.next_seed());
        while let Some(asked) = self.begin_query(&address) {
            if let Ok(Ok(status)) = timeout(limit, self.status_of(&address, limit)).await
                && (self.id().is_some() || self.is_meant_cluster(&address, &status))
                && self.learn_members(&address, &status).is_ok()
            {
                // Queries take only a small share of a slow link, or of a busy node's time.
                let took = asked.elapsed();
                let pause = (4 * took).clamp(pause_min, pause_max);
                // Lasting delays mean load. A longer pause than this would slow a failover.
                pause_min = (pause_min * 11 / 10).min(limits::STREAM_DOUBT);
                self.end_query(&address, status);
                // The second pass finds a suspect that was first asked together with this node.
                for _ in 0..2 {
                    self.judge_suspects(&address, took + pause / 2);
                    sleep(pause / 2).await;
                }
            } else {
                sleep(backoff.next(Some(pause_min))).await;
            }
        }
    }

    /// Returns whether a query's response may decide the cluster's id. A slow first contact must
    /// not hand the client to a stray endpoint of another cluster.
    fn is_meant_cluster(&self, address: &Arc<str>, status: &GetStatusResponse) -> bool {
        let Suspects {
            requests, nodes, ..
        } = &mut *self.suspects();
        let id = &status.cluster_id;
        let node = nodes.entry(Arc::clone(address)).or_default();
        node.status.cluster_id.clone_from(id);
        let agreeing = nodes.values().filter(|node| node.status.cluster_id == *id);
        let mut members = status.partitions.iter().flat_map(|it| &it.members);
        let is_suspect = |address: &str| requests.keys().any(|(_, it)| **it == *address);
        2 * agreeing.count() > nodes.len()
            || has_peers(status) && members.any(|it| is_suspect(&it.client_address))
    }

    /// Records the start of a query. Returns `None` if none is needed any more.
    fn begin_query(&self, address: &str) -> Option<Instant> {
        let (mut suspects, now) = (self.suspects(), Instant::now());
        suspects.requests.retain(|_, waiting| !waiting.is_closed());
        if suspects.requests.is_empty() {
            suspects.nodes.remove(address);
            return None;
        }
        // The last response may have named more members.
        self.start_queries(&mut suspects);
        let node = suspects.nodes.get_mut(address)?;
        node.silent_since.get_or_insert(now);
        Some(now)
    }

    fn end_query(&self, address: &Arc<str>, status: GetStatusResponse) {
        let mut suspects = self.suspects();
        for replica in status.partitions.iter().filter(|it| it.leader_id != 0) {
            let newest = suspects.terms.entry(replica.partition).or_default();
            *newest = replica.term.max(*newest);
        }
        let node = suspects.nodes.entry(Arc::clone(address)).or_default();
        (node.silent_since, node.status) = (None, status);
    }

    /// Moves late requests to the node at `address`, in the partitions that it leads.
    fn judge_suspects(&self, address: &str, silence_max: Duration) {
        let suspects = self.suspects();
        for ((partition, suspect), waiting) in &suspects.requests {
            let led = suspects.nodes[address].status.partitions.iter().find(|it| {
                let is_newest = suspects.terms.get(partition) == Some(&it.term);
                it.partition == *partition && it.role() == Role::Leader && is_newest
            });
            let Some(led) = led else { continue };
            let member = |id: u64| led.members.iter().find(|member| member.node_id == id);
            // An endpoint can be a second address of the leader.
            let advertised = member(led.leader_id).map_or(address, |it| &it.client_address);
            if waiting.is_closed() || [address, advertised].contains(&&**suspect) {
                continue;
            }
            let node = suspects.nodes.get(suspect);
            let silence = node.and_then(|node| Some(node.silent_since?.elapsed()));
            let is_silent = silence >= Some(silence_max);
            let is_cut_off = node
                .and_then(|node| member(node.status.node_id))
                .filter(|member| member.node_id != led.leader_id)
                .is_some_and(|member| member.since_contact.is_none_or(|ago| ago.seconds > 0));
            if is_silent {
                self.failed(suspect);
            }
            if is_silent || is_cut_off || address == advertised {
                self.succeeded(address);
                self.report_leader(*partition, address);
            }
            if is_silent || is_cut_off {
                waiting.send_replace(());
            }
        }
    }
}
