//! Status requests, sent to each node individually.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::join_all;
use huntlog_client::{CallError, Client, ClientOptions, ConfigError, Reason, proto};
use huntlog_conditions::Condition;
use huntlog_proto::resolver;

use crate::failure::Failure;
use crate::output;

/// The status of one node, or the reason why it is missing.
pub(crate) struct NodeReport {
    /// The node's address as host:port.
    pub address: String,
    pub status: Result<proto::GetStatusResponse, CallError>,
    /// What the node waits for before it belongs to a cluster, in its own words.
    pub waits_for: Option<String>,
}

impl NodeReport {
    /// Returns the id of the node's cluster, if the node answers and belongs to one.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        let status = self.status.as_ref().ok()?;
        Some(status.cluster_id.as_str()).filter(|id| !id.is_empty())
    }

    /// Returns the address and the reason, if TLS or the caller's identity was refused.
    pub(crate) fn refusal(&self) -> Option<String> {
        let Err(CallError::Refused(refusal)) = &self.status else {
            return None;
        };
        let reason = &refusal.reason;
        (*reason == Reason::TlsRefused || *reason == proto::ErrorReason::Unauthenticated)
            .then(|| format!("{}: {refusal}", self.address))
    }

    pub(crate) fn partition(&self, partition: u32) -> Option<&proto::PartitionStatus> {
        let status = self.status.as_ref().ok()?;
        status.partitions.iter().find(|p| p.partition == partition)
    }

    /// Says why the report lacks this partition.
    pub(crate) fn describe_absence(&self, partition: u32) -> String {
        let why = match &self.status {
            Err(_) => "does not respond",
            Ok(node) if node.quarantined.iter().any(|it| it.partition == partition) => {
                "quarantined (see `huntctl doctor`)"
            }
            Ok(_) => self.waits_for.as_deref().unwrap_or("has no partition"),
        };
        format!("{}: {why}", self.address)
    }
}

/// Returns the status of each node that has responded.
pub(crate) fn statuses(reports: &[NodeReport]) -> impl Iterator<Item = &proto::GetStatusResponse> {
    reports.iter().filter_map(|it| it.status.as_ref().ok())
}

/// Returns by how much the log of a replica is ahead of the nodes' clocks, if it is.
pub(crate) fn log_time_lead(replica: &proto::PartitionStatus) -> Option<Duration> {
    replica.log_time_lead?.try_into().ok()
}

/// Fails if every node that answers refuses the caller. Such refusals say nothing about the nodes'
/// health.
pub(crate) fn check_admitted(reports: &[NodeReport]) -> Result<(), Failure> {
    let refusals = Vec::from_iter(reports.iter().filter_map(NodeReport::refusal));
    match refusals.is_empty() || reports.iter().any(|report| report.status.is_ok()) {
        true => Ok(()),
        false => Err(Failure::Refused(refusals.join("\n"))),
    }
}

/// Creates a client that talks only to the node at `address`.
pub(crate) fn only(address: &str, options: &ClientOptions) -> Result<Client, ConfigError> {
    let options = ClientOptions {
        follow_leader: false,
        ..options.clone()
    };
    Client::connect([address], options)
}

/// Fetches the status of every known node, and of every member listed in their answers.
pub(crate) async fn survey(
    client: &Client,
    options: &ClientOptions,
) -> Result<Vec<NodeReport>, ConfigError> {
    let lookup_timeout = options.timeout;
    let within = async |seconds| {
        let options = ClientOptions {
            timeout: options.timeout.min(Duration::from_secs(seconds)),
            ..options.clone()
        };
        survey_from(
            client.known_nodes().into_iter().collect(),
            &options,
            lookup_timeout,
        )
        .await
    };
    // A dead node is reported quickly. One that its leader hears may only be behind a long queue.
    let reports = within(1).await?;
    let statuses = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let members = statuses
        .flat_map(|it| &it.partitions)
        .flat_map(|it| &it.members);
    let mut heard = members.filter(|it| it.since_contact.is_some_and(|ago| ago.seconds == 0));
    let is_late = |address: &str| {
        let report = reports.iter().find(|it| it.address == address);
        report
            .is_some_and(|it| matches!(it.status, Err(CallError::Unavailable { attempts: 1, .. })))
    };
    match heard.any(|member| is_late(&member.client_address)) {
        true => within(5).await,
        false => Ok(reports),
    }
}

/// Returns the address at which the node with this id responds.
pub(crate) async fn find_address(
    client: &Client,
    options: &ClientOptions,
    id: u64,
) -> Result<String, Failure> {
    let reports = survey(client, options).await?;
    check_admitted(&reports)?;
    let meant = meant_cluster(&client.known_nodes(), &reports);
    let is_it = |report: &&NodeReport| {
        report.cluster_id() == meant.as_deref()
            && report.status.as_ref().is_ok_and(|it| it.node_id == id)
    };
    let found = reports.iter().find(is_it).map(|it| it.address.clone());
    found.ok_or_else(|| {
        Failure::Unavailable(format!(
            "no node with id {id} responds; see `huntctl cluster status`"
        ))
    })
}

/// Fetches the status of the nodes at the `wanted` addresses, and of every member listed in
/// their answers. DNS has a timeout of its own, so that a slow look-up does not count as a dead node.
pub(crate) async fn survey_from(
    mut wanted: BTreeSet<String>,
    options: &ClientOptions,
    lookup_timeout: Duration,
) -> Result<Vec<NodeReport>, ConfigError> {
    let mut asked = BTreeSet::new();
    let mut reports = Vec::new();
    while !wanted.is_empty() {
        let clients = wanted
            .iter()
            .map(|address| Ok((address.clone(), only(address, options)?)))
            .collect::<Result<Vec<_>, ConfigError>>()?;
        let answers = clients.into_iter().map(|(address, client)| async move {
            resolver::refresh(&address, lookup_timeout).await;
            let status = client.status().await;
            let waits_for = match &status {
                Ok(node) if node.partitions.is_empty() => ask_what_it_waits_for(&client).await,
                _ => None,
            };
            NodeReport {
                address,
                status,
                waits_for,
            }
        });
        asked.append(&mut wanted);
        reports.extend(join_all(answers).await);
        wanted = &advertised_addresses(&reports).missing - &asked;
    }
    // Behind a mapped port, a node responds at another address than it advertises.
    let Advertised {
        responding,
        missing,
    } = advertised_addresses(&reports);
    let needless = &responding - &missing;
    reports.retain(|report| report.status.is_ok() || !needless.contains(&report.address));
    // A single member may be an emptied first node, and the silent addresses its real cluster.
    if missing.is_empty() && responding.len() > 1 {
        drop_silent(&mut reports);
    }
    Ok(without_aliases(reports))
}

async fn ask_what_it_waits_for(node: &Client) -> Option<String> {
    let mut conditions = node.diagnostics().await.ok()?.conditions.into_iter();
    let forming = conditions.find(|it| it.code == Condition::Forming.row().id)?;
    Some(forming.message)
}

/// Drops the addresses that are silent although all members have responded, such as a replaced
/// node's. Warns only once of each, since some commands repeat their survey.
fn drop_silent(reports: &mut Vec<NodeReport>) {
    static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let is_silent =
        |report: &mut NodeReport| matches!(report.status, Err(CallError::Unavailable { .. }));
    for NodeReport { address, .. } in reports.extract_if(.., is_silent) {
        if WARNED
            .lock()
            .expect("no holder panics")
            .insert(address.clone())
        {
            output::warn(&[format!(
                "{address} does not respond, and is no member's address; remove it from the endpoints"
            )]);
        }
    }
}

/// Returns the id of the cluster that the operator means: that of the first of the `endpoints` that
/// has one, unless that node has taken the place of another cluster's member.
pub(crate) fn meant_cluster(endpoints: &[String], reports: &[NodeReport]) -> Option<String> {
    let report_of = |address: &String| reports.iter().find(|report| report.address == *address);
    let mut in_order = endpoints.iter().filter_map(report_of).chain(reports);
    let first = in_order.find(|report| report.cluster_id().is_some())?;
    let first = first.status.as_ref().ok()?;
    let former_peer = statuses(reports).find(|other| is_former_peer(other, first));
    Some(former_peer.unwrap_or(first).cluster_id.clone())
}

/// Whether `node` is alone in its cluster, while `other`'s cluster has a member with its id and address.
pub(crate) fn is_former_peer(
    other: &proto::GetStatusResponse,
    node: &proto::GetStatusResponse,
) -> bool {
    let [only] = members_of(node) else {
        return false;
    };
    let is_same = |member: &proto::Member| {
        member.node_id == only.node_id && member.peer_address == only.peer_address
    };
    other.node_id != node.node_id && members_of(other).iter().any(is_same)
}

/// Returns the members of partition 0, or of the next partition if 0 is quarantined.
pub(crate) fn members_of(node: &proto::GetStatusResponse) -> &[proto::Member] {
    node.partitions.first().map_or(&[], |first| &first.members)
}

/// The client addresses that the members advertise.
#[derive(Default)]
struct Advertised {
    /// Those of members that have responded, at whichever address.
    responding: BTreeSet<String>,
    missing: BTreeSet<String>,
}

fn advertised_addresses(reports: &[NodeReport]) -> Advertised {
    let mut addresses = Advertised::default();
    for node in statuses(reports) {
        for member in members_of(node) {
            let has_responded = statuses(reports).any(|other| {
                other.node_id == member.node_id && other.cluster_id == node.cluster_id
            });
            if has_responded {
                addresses.responding.insert(member.client_address.clone());
            } else if !member.client_address.is_empty() {
                addresses.missing.insert(member.client_address.clone());
            }
        }
    }
    addresses
}

/// Warns of each node that has responded at the given address, but does not respond at the address
/// that it advertises. That is normal behind a mapped port, and a mistake elsewhere.
pub(crate) async fn check_advertised<'a>(
    nodes: impl Iterator<Item = (&'a String, &'a proto::GetStatusResponse)>,
    options: &ClientOptions,
) {
    let options = &ClientOptions {
        timeout: options.timeout.min(Duration::from_secs(1)),
        ..options.clone()
    };
    let warnings = nodes.map(|(address, node)| async move {
        let mut members = node.partitions.first()?.members.iter();
        let advertised = &members
            .find(|member| member.node_id == node.node_id)?
            .client_address;
        if advertised == address {
            return None;
        }
        match only(advertised, options).ok()?.status().await {
            Ok(there) if there.node_uuid == node.node_uuid => None,
            _ => Some(format!(
                "node {} responds at {address}, but not at its client_address {advertised}; \
                 that is expected only behind a mapped port or a proxy",
                node.node_id
            )),
        }
    });
    let warnings: Vec<_> = join_all(warnings).await.into_iter().flatten().collect();
    output::warn(&warnings);
}

/// Keeps one report for each node, which may be known under several addresses.
fn without_aliases(mut reports: Vec<NodeReport>) -> Vec<NodeReport> {
    let mut seen = BTreeSet::new();
    reports.retain(|report| match &report.status {
        Ok(status) => seen.insert(status.node_uuid.clone()),
        Err(_) => true,
    });
    reports.sort_by_key(|report| report.status.as_ref().map_or(u64::MAX, |s| s.node_id));
    reports
}

/// Returns the partition that is `chosen`, or else all `count`.
pub(crate) fn choose_partitions(count: u32, chosen: Option<u32>) -> Result<Range<u32>, Failure> {
    match chosen {
        None => Ok(0..count),
        Some(partition) if partition < count => Ok(partition..partition + 1),
        Some(partition) => Err(Failure::Usage(format!(
            "there is no partition {partition}: the cluster has {count}, numbered from 0"
        ))),
    }
}
