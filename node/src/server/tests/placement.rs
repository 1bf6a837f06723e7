//! Placement and pools, as generated stubs see them.

use huntlog_ids::Layout;
use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::group_service_client::GroupServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use tonic::Status;
use tonic::transport::Channel;

use super::routing::{find_message, open_session, reason_of, subscription};
use super::*;

pub(super) async fn eventually<T, E: std::fmt::Debug>(
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + 3 * TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Creates `hunt` through `channel`, once its partition takes writes there.
async fn create(channel: &Channel, layout: &Layout, hunt: &str) {
    let partition = layout.partition_of(hunt).0;
    let request = v1::ListSessionsRequest {
        partition,
        ..Default::default()
    };
    let mut admin = AdminServiceClient::new(channel.clone());
    let sessions = eventually(async || admin.list_sessions(request.clone()).await).await;
    let sequence = sessions
        .into_inner()
        .sessions
        .first()
        .map_or(0, |it| it.last_sequence)
        + 1;
    let batch = open_session(channel.clone(), partition).await(sequence, hunt);
    let mut events = EventServiceClient::new(channel.clone());
    eventually(async || events.append(batch.clone()).await).await;
}

async fn add_pool(
    channel: &Channel,
    name: &str,
    force: bool,
) -> Result<v1::AddPoolResponse, Status> {
    let request = v1::AddPoolRequest {
        name: name.to_owned(),
        partitions: 2,
        force,
    };
    let added = AdminServiceClient::new(channel.clone())
        .add_pool(request)
        .await;
    added.map(tonic::Response::into_inner)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_the_replica_serves_every_request() {
    let nodes = Nodes::start_with(4, |config| {
        config.cluster.partitions = 4;
        config.cluster.balance_after_seconds = 0;
    })
    .await;
    let (channel, layout) = (
        nodes.client_endpoint(NodeId(1)).connect_lazy(),
        Layout::new(4),
    );
    let mut admin = AdminServiceClient::new(channel.clone());
    let set = |replicas| v1::SetPlacementRequest {
        replicas,
        heal_after: None,
    };
    assert_eq!(
        reason_of(admin.set_placement(set(5)).await),
        "TOO_FEW_NODES"
    );
    admin.set_placement(set(3)).await.expect("set");
    let placement = eventually(async || {
        let deadline = tokio::time::Instant::now() + limits::HELLO_TIMEOUT;
        let cluster = nodes.cluster_state(NodeId(1));
        let placement = cluster.describe_placement(deadline).await;
        let mut all = placement.partitions.iter();
        match all.all(|it| it.voter_ids == it.target_ids && it.voter_ids.len() == 3) {
            true => Ok(placement),
            false => Err(placement),
        }
    })
    .await;
    let hunts = Vec::from_iter((10..26).map(|number| format!("h{number}")));
    let hunt = hunts
        .iter()
        .find(|it| layout.partition_of(it).0 == 1)
        .expect("ids spread");
    let absent = (1..=4).find(|id| !placement.partitions[1].voter_ids.contains(id));
    let absent = NodeId(absent.expect("one of four"));
    let is_dormant = || {
        nodes
            .context(absent)
            .to_read(PartitionId(1))
            .err()
            .ok_or("it serves")
    };
    eventually(async || is_dormant()).await;

    let channel = nodes.client_endpoint(absent).connect_lazy();
    let mut events = EventServiceClient::new(channel.clone());
    let subscribed =
        eventually(async || events.subscribe(subscription(1, vec![hunt.clone()])).await).await;
    for hunt in &hunts {
        create(&channel, &layout, hunt).await;
    }
    let mut pages = subscribed.into_inner();
    let page = find_message(&mut pages, |page| !page.events.is_empty()).await;
    assert_eq!(page.expect("relayed").events.len(), 1);
    let mut queries = HuntServiceClient::new(channel.clone());
    let request = v1::GetHuntRequest {
        hunt: hunt.clone(),
        ..Default::default()
    };
    queries.get_hunt(request).await.expect("relayed");

    let mut request = v1::ListHuntsRequest {
        every_partition: true,
        page_size: 2,
        ..Default::default()
    };
    let mut listed = Vec::new();
    while listed.is_empty() || !request.page_token.is_empty() {
        let page = queries
            .list_hunts(request.clone())
            .await
            .expect("a page")
            .into_inner();
        listed.extend(page.hunts.into_iter().map(|it| it.id));
        request.page_token = page.next_page_token;
    }
    assert_eq!(listed, hunts);
    let context = nodes.context(absent);
    eventually(async || {
        Some(context.health().state())
            .filter(|it| !it.is_ready())
            .map_or(Ok(()), Err)
    })
    .await;
    let metrics = context.metrics().scrape(context.health()).await;
    assert!(metrics.contains("huntlog_term{partition=\"0\"}"));
    assert!(!metrics.contains("huntlog_term{partition=\"1\"}"));
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_partition_grows_by_a_pool_that_the_groups_cover() {
    let mut nodes = Nodes::start(1).await;
    let channel = nodes.client_endpoint(NodeId(1)).connect_lazy();
    let mut groups = GroupServiceClient::new(channel.clone());
    let request = v1::CreateGroupRequest {
        group: "g".to_owned(),
        ..Default::default()
    };
    groups.create_group(request).await.expect("created");
    create(&channel, &Layout::new(1), "@old/pier").await;
    assert_eq!(
        reason_of(add_pool(&channel, "old", false).await),
        "POOL_EXISTS"
    );

    let mut events = EventServiceClient::new(channel.clone());
    let old_subscriber = events
        .subscribe(subscription(0, Vec::new()))
        .await
        .expect("open");
    assert_eq!(
        reason_of(add_pool(&channel, "gps", false).await),
        "OLD_CONSUMERS"
    );
    eventually(async || add_pool(&channel, "gps", true).await).await;
    assert!(
        add_pool(&channel, "gps", false)
            .await
            .expect("repeated")
            .already_done
    );
    drop(old_subscriber);
    let stale = open_session(channel.clone(), 0).await(2, "@gps/pier");
    assert_eq!(reason_of(events.append(stale).await), "NOT_HERE");
    create(
        &channel,
        &nodes.context(NodeId(1)).partitions().layout(),
        "@gps/pier",
    )
    .await;

    nodes.stop(NodeId(1)).await;
    nodes.start_node(NodeId(1), 1).await;
    let request = v1::GetGroupRequest {
        group: "g".to_owned(),
        ..Default::default()
    };
    let group = eventually(async || match groups.get_group(request.clone()).await {
        Ok(group) if group.get_ref().partitions.len() == 3 => Ok(group.into_inner()),
        other => Err(other),
    })
    .await;
    let in_pool = group.partitions[1..]
        .iter()
        .map(|it| it.lag.map_or(0, |lag| lag.events));
    assert_eq!(in_pool.sum::<u64>(), 1);
    nodes.stop_all().await;
}
