//! Every write reports its true outcome, also if its response is lost and then the quorum (I10).

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http_body_util::BodyExt as _;
use huntlog_access::METHODS;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{self, control_group_request::Action};
use huntlog_client::{AppendError, CallError, Client, ClientOptions, Disposition, event};
use huntlog_jepsen::Cluster;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tonic::body::Body;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use tower::ServiceExt as _;

use crate::support::{
    HUNT, address_of, append, ask, ask_text, channel_to, client_of, clue, direct_client, edit_file,
    endpoints_of, hunt_of, open_hunt, prepare, run, spec_of, start_cluster, start_nodes,
    start_waiting, until,
};

/// The methods that change nothing.
const READS: &str = "GetPlacement GetStatus ListMembers ListSessions ReadLog WatchCluster \
    DescribeHost GetDiagnostics ListAuditLines ListLogLines Read ReadAll Subscribe SubscribeAll \
    GetGroup ListGroups \
    ListKeys ListParked GetHunt GetPlayer GetScoreboard GetScoreboardHistory ListHunts ListPlayers \
    LocateHunt WhatIf";

/// A worker repeats its writes for ever, and reports no outcome. The group checker judges them.
const WORK: &str = "Work";

/// The methods that write, in an order in which each is possible. Most have a huntctl command, and
/// words that the write adds to its output or removes from it. The others leave no lasting trace here.
const WRITES: [(&str, &str, &str); 22] = [
    ("InitCluster", "", ""),
    ("FinalizeUpgrade", "", ""),
    ("AcceptTime", "", ""),
    ("OpenSession", "session list", "opened-here"),
    ("Append", "event read --limit 0", "by-key"),
    ("AppendStream", "event read --limit 0", "by-session"),
    ("Amend", "hunt get amended", "New title"),
    ("CreateGroup", "group list", "prizes"),
    ("UpdateGroup", "group get prizes", "\"max_in_flight\":777"),
    ("ControlGroup", "group get prizes", "for lunch"),
    ("DeleteGroup", "group list", "prizes"),
    ("RecordBackup", "", ""),
    ("TakeSnapshot", "", ""),
    ("ReloadNode", "", ""),
    ("DrainNode", "", ""),
    ("TransferLeader", "", ""),
    ("AddMember", "member list", "\"node_id\":4"),
    ("PromoteMember", "member list", "\"voter\":false"),
    ("RemoveMember", "member list", "\"node_id\":4"),
    ("SetPlacement", "placement show", "\"replicas\":3"),
    ("CancelRemoval", "", ""),
    ("AddPool", "pool list", "tracks"),
];

#[test]
fn every_method_is_a_read_or_a_tested_write() {
    let public = METHODS
        .iter()
        .filter_map(|(path, _)| path.strip_prefix("huntlog.v1.")?.split('/').nth(1));
    let writes = WRITES.iter().map(|(method, ..)| *method);
    let mut listed: Vec<_> = READS.split_whitespace().chain(writes).collect();
    listed.push(WORK);
    let mut public: Vec<_> = public.collect();
    listed.sort_unstable();
    public.sort_unstable();
    assert_eq!(listed, public);
}

/// What a caller is told of a write that has failed.
#[derive(Debug)]
struct Told {
    disposition: Disposition,
    words: String,
}

impl From<CallError> for Told {
    fn from(error: CallError) -> Self {
        let (CallError::Refused(refusal) | CallError::Unavailable { last: refusal, .. }) = &error
        else {
            panic!("{error}");
        };
        Self {
            disposition: refusal.disposition,
            words: format!("{error} {:?}", refusal.metadata),
        }
    }
}

impl From<AppendError> for Told {
    fn from(error: AppendError) -> Self {
        Self {
            disposition: error.disposition(),
            words: format!("{error} {error:?}"),
        }
    }
}

fn group_policy(max_in_flight: u32) -> Option<proto::GroupPolicy> {
    Some(proto::GroupPolicy {
        max_in_flight,
        ..Default::default()
    })
}

async fn amend(client: &Client) -> Result<(), CallError> {
    let definition = proto::HuntDefinition {
        title: "New title".to_owned(),
        ..hunt_of([clue("c", "a", 1)])
    };
    let mut request = proto::AmendRequest {
        what_if: Some(proto::WhatIfRequest {
            hunt: "amended".to_owned(),
            change: Some(proto::what_if_request::Change::Definition(definition)),
            ..Default::default()
        }),
        session: "amending".to_owned(),
        ..Default::default()
    };
    request.confirmation = client
        .amend(request.clone(), |_| ())
        .await?
        .response
        .confirmation;
    client.amend(request, |_| ()).await.map(drop)
}

async fn write(method: &str, client: &Client, nodes: &[proto::NodeAddress]) -> Result<(), Told> {
    let note = |kind| vec![event::custom(HUNT, "", kind, vec![7])];
    let group = "prizes".to_owned();
    match method {
        "InitCluster" => drop(client.init_cluster(nodes[..3].to_vec()).await?),
        "FinalizeUpgrade" => drop(client.finalize_upgrade().await?),
        "AcceptTime" => {
            let until = SystemTime::now() + Duration::from_secs(60);
            client.accept_time(until.into()).await?;
        }
        "OpenSession" => drop(client.session("opened-here").await?),
        "Append" => drop(client.append_keyed("key", note("by-key")).await?),
        "AppendStream" => {
            let producer = client.session("streaming").await?;
            producer.append_batch(note("by-session")).await?.await?;
        }
        "Amend" => amend(client).await?,
        "CreateGroup" => {
            let request = proto::CreateGroupRequest {
                group,
                policy: group_policy(5),
                ..Default::default()
            };
            client.create_group(request).await?;
        }
        "UpdateGroup" => {
            let request = proto::UpdateGroupRequest {
                group,
                policy: group_policy(777),
                ..Default::default()
            };
            client.update_group(request).await?;
        }
        "ControlGroup" => {
            let request = proto::ControlGroupRequest {
                group,
                action: Some(Action::Pause(())),
                reason: "for lunch".to_owned(),
                ..Default::default()
            };
            client.control_group(request).await?;
        }
        "DeleteGroup" => {
            let request = proto::DeleteGroupRequest {
                group,
                ..Default::default()
            };
            client.delete_group(request).await?;
        }
        "RecordBackup" => _ = client.record_backup(false).await?,
        "TakeSnapshot" => _ = client.take_snapshot().await?,
        "ReloadNode" => _ = client.reload_node().await?,
        "DrainNode" => _ = client.drain_node(true).await?,
        "TransferLeader" => _ = client.transfer_leader(2).await?,
        "AddMember" => _ = client.add_member(nodes[3].clone(), false).await?,
        "PromoteMember" => _ = client.promote_member(4, false).await?,
        "RemoveMember" => _ = client.remove_member(4, false).await?,
        "SetPlacement" => _ = client.set_placement(3, None).await?,
        "CancelRemoval" => _ = client.cancel_removal(3).await?,
        "AddPool" => _ = client.add_pool("tracks", 1, true).await?,
        other => panic!("{other} has no call"),
    }
    Ok(())
}

/// A proxy that loses the first successful response to one method.
#[derive(Clone)]
struct LosingProxy {
    node: Channel,
    method: &'static str,
    /// The successful responses that pass before one is lost; `None` once it is.
    to_pass: Arc<Mutex<Option<u32>>>,
    /// Reports the loss. The caller learns of it once the test has answered.
    losses: mpsc::Sender<oneshot::Sender<()>>,
}

impl LosingProxy {
    fn serve(self, incoming: TcpIncoming) -> AbortHandle {
        let service = tower::service_fn(move |request| {
            let passing = self.clone().pass(request);
            async { Ok::<_, Infallible>(passing.await) }
        });
        tokio::spawn(Server::builder().serve_with_incoming(service, incoming)).abort_handle()
    }

    async fn pass(self, request: http::Request<Body>) -> http::Response<Body> {
        let path = request.uri().path();
        let called = path.rsplit('/').next().expect("a method").to_owned();
        if (self.method, called.as_str()) == ("Append", "AppendStream") {
            // The library tries a stream first.
            let not_applied = [("disposition".to_owned(), "NOT_APPLIED".to_owned())];
            let details = ErrorDetails::with_error_info("DRAINING", "huntlog", not_applied);
            return Status::with_error_details(Code::Unavailable, "", details).into_http();
        }
        let lost = Status::unavailable("the proxy has lost the response").into_http();
        let Ok(response) = self.node.oneshot(request).await else {
            return lost;
        };
        if called != self.method || response.headers().contains_key("grpc-status") {
            return response;
        }
        {
            let mut to_pass = self.to_pass.lock();
            let is_lost = *to_pass == Some(0);
            *to_pass = to_pass.and_then(|count| count.checked_sub(1));
            if !is_lost {
                return response;
            }
        }
        let mut body = response.into_body();
        if called == "AppendStream" {
            body.frame().await.expect("a frame").expect("an outcome");
        } else {
            let trailers = body.collect().await.expect("whole").trailers().cloned();
            assert_eq!(trailers.expect("trailers")["grpc-status"], "0");
        }
        let (answer, answered) = oneshot::channel();
        self.losses.send(answer).await.expect("the test waits");
        answered.await.expect("the test answers");
        lost
    }
}

fn pause_others(cluster: &Cluster) {
    for node in cluster.nodes().iter().skip(1) {
        if !node.has_exited() {
            node.pause().expect("paused");
        }
    }
}

async fn resume_others(cluster: &Cluster) {
    for node in cluster.nodes().iter().skip(1) {
        if !node.has_exited() {
            node.resume().expect("resumed");
        }
    }
    let client = client_of(cluster);
    let write = async || client.record_backup(false).await.ok();
    until(cluster, "a quorum", write).await;
    for endpoint in endpoints_of(cluster, &[1, 2, 3]) {
        let client = direct_client(&endpoint);
        let hears_all = async || {
            let nodes = client.placement().await.unwrap_or_default().nodes;
            nodes
                .iter()
                .all(|node| node.silent_for.is_none())
                .then_some(())
        };
        until(cluster, "contact with all nodes", hears_all).await;
    }
}

/// Makes a write through node 1. Its first response is lost, and then the other nodes freeze.
async fn write_with_loss(cluster: &Cluster, method: &'static str) -> Result<(), Told> {
    let (losses, mut lost) = mpsc::channel(1);
    let proxy = LosingProxy {
        node: channel_to(cluster, 1).await,
        method,
        // An amendment's first call is its preview.
        to_pass: Arc::new(Mutex::new(Some((method == "Amend").into()))),
        losses,
    };
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let options = ClientOptions {
        follow_leader: false,
        timeout: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    let address = incoming.local_addr().expect("bound").to_string();
    let client = Client::connect([address], options).expect("an address");
    let serving = proxy.serve(incoming);

    let nodes: Vec<_> = (1..=4).map(|id| address_of(spec_of(cluster, id))).collect();
    let mut writing = Box::pin(write(method, &client, &nodes));
    let answer = tokio::select! {
        answer = lost.recv() => answer.expect("the proxy runs"),
        told = &mut writing => panic!("{method} has lost no response: {told:?}"),
    };
    pause_others(cluster);
    answer.send(()).expect("the proxy waits");
    let told = writing.await;
    serving.abort();
    resume_others(cluster).await;
    told
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn no_applied_write_is_reported_as_not_applied() {
    let mut cluster = start_cluster(3, "[raft]\n").await;
    start_waiting(&mut cluster, 4).await;
    let client = client_of(&cluster);
    open_hunt(&client).await;
    let created = event::hunt_created("amended", hunt_of([clue("c", "a", 1)]));
    append(&client, vec![created, event::hunt_opened("amended")]).await;

    let (mut faults, mut refused_by_node) = (Vec::new(), 0);
    for (method, command, words) in WRITES {
        let is_shown = async || {
            let documents = run(&cluster, command).await.documents();
            documents.iter().any(|it| it.to_string().contains(words))
        };
        let was_shown = !command.is_empty() && is_shown().await;
        let told = write_with_loss(&cluster, method).await;
        if !command.is_empty() && is_shown().await == was_shown {
            faults.push(format!("{method} has had no effect"));
        }
        let Err(told) = told else { continue };
        refused_by_node += usize::from(told.words.contains("NO_LEADER"));
        let denials = ["nothing was", "not applied", "NOT_APPLIED"];
        let is_denied = denials.iter().any(|denial| told.words.contains(denial));
        let doubts = ["may or may not be applied", "unknown whether applied"];
        let is_doubted = doubts.iter().any(|doubt| told.words.contains(doubt));
        if told.disposition != Disposition::Unknown || is_denied || !is_doubted {
            faults.push(format!("{method}: {told:?}"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    assert!(refused_by_node >= 8, "only {refused_by_node} were refused");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeat_by_grpc_itself_is_never_told_not_applied() {
    let cluster = start_cluster(1, "").await;
    open_hunt(&client_of(&cluster)).await;
    let events = EventServiceClient::new(channel_to(&cluster, 1).await);
    let append = async |batch: proto::Batch, is_repeat: bool| {
        let mut request = tonic::Request::new(proto::AppendRequest {
            partition: 0,
            batch: Some(batch),
        });
        if is_repeat {
            let headers = request.metadata_mut();
            headers.insert("grpc-previous-rpc-attempts", 1.into());
        }
        let status = events.clone().append(request).await.err()?;
        let info = status.get_details_error_info().expect("details");
        let is_denied = status.message().contains("this request was not applied");
        Some((info.metadata["disposition"].clone(), is_denied))
    };
    let not_applied = Some(("NOT_APPLIED".to_owned(), true));

    let unopened = crate::support::request("unopened", 1, 1, 1).batch;
    let unopened = unopened.expect("a batch");
    assert_eq!(append(unopened.clone(), false).await, not_applied);
    let unknown = Some(("UNKNOWN".to_owned(), false));
    assert_eq!(append(unopened, true).await, unknown);

    // A key that other events have used rules out every attempt.
    let keyed = |kind| proto::Batch {
        events: vec![event::custom(HUNT, "", kind, vec![7])],
        idempotency_key: "key".to_owned(),
        ..Default::default()
    };
    assert_eq!(append(keyed("first"), true).await, None);
    assert_eq!(append(keyed("second"), true).await, not_applied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeat_that_finds_the_work_done_does_not_say_that_nothing_changed() {
    // The node advertises the proxy, so that huntctl cannot go around it.
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let address = incoming.local_addr().expect("bound").to_string();
    let mut cluster = prepare(1, 1, "");
    let own = spec_of(&cluster, 1).client_address();
    edit_file(spec_of(&cluster, 1).config_file(), |text| {
        let [own, proxy] = [&own, &address].map(|it| format!("client_address = \"{it}\""));
        text.replace(&own, &proxy)
    });
    start_nodes(&mut cluster).await;
    let (losses, mut lost) = mpsc::channel::<oneshot::Sender<()>>(1);
    let proxy = LosingProxy {
        node: channel_to(&cluster, 1).await,
        method: "DeleteGroup",
        to_pass: Arc::new(Mutex::new(Some(0))),
        losses,
    };
    let serving = proxy.serve(incoming);
    tokio::spawn(async move { lost.recv().await.map(|answer| answer.send(())) });

    let endpoints = [address];
    ask(&endpoints, "group create prizes").await.done();
    let (status, text) = ask_text(&endpoints, "group delete prizes").await;
    assert!(
        text.contains("repeated after an attempt of unknown"),
        "{text}"
    );
    assert!(status == 0 && !text.contains("nothing changed"), "{text}");
    let (_, text) = ask_text(&endpoints, "group delete prizes").await;
    assert!(text.contains("nothing changed"), "{text}");
    serving.abort();
}
