//! `Work`: a worker's stream, served by the group's coordinator or relayed to it in one hop.

use std::sync::Arc;

use futures::future::{Fuse, FusedFuture as _, FutureExt as _};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use huntlog_proto::encoded::WorkPage;
use huntlog_proto::v1::{self, group_service_client::GroupServiceClient};
use huntlog_raft::{PartitionId, Purpose};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::api::read::read_view;
use crate::consumer::{Coordinator, Coordinators, StreamHandle};
use crate::errors::{ApiError, refused};
use crate::limits;
use crate::partition::Partition;
use crate::routing::{Call, Hop, LEADER, NodeContext, RemoteNode, Rights, Route, add_header};
use crate::transport::{RequestStream, named_fault};
use crate::wire::{InvalidRequest, Visibility, attach_from_proto, worker_message};

pub(super) type WorkStream = ReceiverStream<Result<WorkPage, Status>>;
type Pages = mpsc::Sender<Result<WorkPage, Status>>;
type Requests = RequestStream<v1::WorkRequest>;

/// The far end of a worker's stream.
enum Upstream {
    Here(Attached),
    Relayed(
        Hop,
        mpsc::Sender<v1::WorkRequest>,
        Box<Streaming<v1::WorkResponse>>,
    ),
}

/// A stream's link to its coordinator, which is undone however the stream ends.
struct Attached {
    coordinator: Arc<Coordinator>,
    handle: StreamHandle,
}

impl Drop for Attached {
    fn drop(&mut self) {
        self.coordinator.detach(&self.handle);
    }
}

/// Attaches a worker, and serves its stream from then on.
pub(super) async fn start_work(
    context: &Arc<NodeContext>,
    coordinators: &Coordinators,
    call: Call,
    mut requests: Requests,
) -> Result<Response<WorkStream>, Status> {
    let first = timeout_at(call.deadline, requests.try_next())
        .await
        .map_err(|_| refused(ApiError::Deadline))?;
    let first = first.map_err(named_fault)?.unwrap_or_default();
    attach_from_proto(&first).map_err(refused)?;
    let attach = first.attach.as_ref().expect("it has been checked");
    call.caller
        .check_worker(&attach.group, &attach.worker)
        .map_err(refused)?;
    let permits = (
        context.budgets().reserve_subscriber().map_err(refused)?,
        call.caller.count_subscription().map_err(refused)?,
    );
    let what = format!("worker `{}` of group `{}`", attach.worker, attach.group);
    let consumer = context.note_consumer(&call, &what, &[]);
    let partition = context
        .to_write(PartitionId(attach.partition))
        .map_err(refused)?;
    let upstream = find_host(context, coordinators, &partition, &call, &first).await?;

    // One page waits here, so a worker that does not read holds little memory.
    let (pages, stream) = mpsc::channel(1);
    let mut response = Response::new(ReceiverStream::new(stream));
    if let Upstream::Relayed(hop, ..) = &upstream {
        add_header(response.metadata_mut(), LEADER, &hop.to.node.client_address);
    }
    let context = context.clone();
    tokio::spawn(async move {
        let visibility = Visibility::of(&call.caller.identity);
        let serve = async {
            match upstream {
                Upstream::Here(attached) => {
                    serve_here(&attached, requests, &pages, visibility).await
                }
                Upstream::Relayed(hop, upward, downward) => tokio::select! {
                    ended = relay(&hop, requests, upward, *downward, &pages, visibility) => ended,
                    () = partition.deposed(hop.to.id) => Err(refused(ApiError::WorkerDetached)),
                },
            }
        };
        // A drained node that still leads has to go on: no other node can be the coordinator.
        let mut service = context.watch_service();
        let out_of_service =
            service.wait_for(|it| it.is_draining() && context_refuses(*it, &partition));
        let ended = tokio::select! {
            ended = serve => ended,
            () = pages.closed() => Ok(()),
            () = out_of_service.map(drop) => Err(refused(context.why_draining())),
        };
        drop((permits, consumer));
        if let Err(status) = ended {
            let _ = tokio::time::timeout(limits::READER_STALL_MAX, pages.send(Err(status))).await;
        }
    });
    Ok(response)
}

fn context_refuses(service: crate::routing::Service, partition: &Partition) -> bool {
    service == crate::routing::Service::Stopping || !partition.raft().state().leads()
}

/// Attaches to the partition's leader. Attaching is idempotent, so during an election this waits
/// for the winner: the worker is then attached sooner than its own retries could manage.
async fn find_host(
    context: &Arc<NodeContext>,
    coordinators: &Coordinators,
    partition: &Arc<Partition>,
    call: &Call,
    first: &v1::WorkRequest,
) -> Result<Upstream, Status> {
    let deadline = Instant::now() + limits::ATTACH_WAIT_MAX;
    let mut leaders = partition.watch_leader();
    loop {
        let leader = leaders.leader();
        let attempt = async {
            match Route::of(partition, call.forwarded)? {
                Route::Local => attach_here(context, coordinators, partition, call, first).await,
                Route::Forward(leader) => {
                    attach_there(context, partition, leader, call, first).await
                }
            }
        };
        let mut other_leader = std::pin::pin!(leaders.other_than(leader));
        let error = tokio::select! {
            attached = attempt => match attached {
                Err(error @ (ApiError::NoLeader | ApiError::Unreachable { .. })) => error,
                attached => return attached.map_err(refused),
            },
            () = &mut other_leader => continue,
            () = tokio::time::sleep_until(call.deadline) => return Err(refused(ApiError::Deadline)),
        };
        if timeout_at(deadline, other_leader).await.is_err() {
            return Err(refused(error));
        }
    }
}

async fn attach_here(
    context: &Arc<NodeContext>,
    coordinators: &Coordinators,
    partition: &Partition,
    call: &Call,
    first: &v1::WorkRequest,
) -> Result<Upstream, ApiError> {
    let name = first.attach.as_ref().map_or("", |attach| &attach.group);
    check_group(context, partition, call, name).await?;
    let coordinator = tokio::time::timeout(
        limits::ATTACH_WAIT_MAX,
        coordinators.wait_for(partition.id(), name),
    )
    .await;
    let coordinator = coordinator.map_err(|_| ApiError::WorkerDetached)?;
    let handle = coordinator.attach(attach_from_proto(first)?, worker_message(first)?)?;
    let attached = Attached {
        coordinator,
        handle,
    };
    attached.coordinator.confirm_leadership().await?;
    Ok(Upstream::Here(attached))
}

/// Checks that the group exists, and that the caller may see all of its events.
async fn check_group(
    context: &NodeContext,
    partition: &Partition,
    call: &Call,
    name: &str,
) -> Result<(), ApiError> {
    let known = partition.replica().machine().view().group(name).cloned();
    let group = match known {
        Some(group) if call.caller.identity.hunts.is_everything() => group,
        _ => {
            let (view, _) = read_view(context, partition.id(), None, call).await?;
            view.group(name)
                .cloned()
                .ok_or_else(|| ApiError::unknown_group(name))?
        }
    };
    call.caller.check_group(&group.policy, "attach.group")
}

/// Opens the stream to the leader.
async fn attach_there(
    context: &Arc<NodeContext>,
    partition: &Arc<Partition>,
    leader: RemoteNode,
    call: &Call,
    first: &v1::WorkRequest,
) -> Result<Upstream, ApiError> {
    let mut hop = Hop::to_leader(context.peers(), partition, leader);
    hop.purpose = Purpose::Work;
    if partition.is_dormant() {
        hop.rights = Rights::There;
    } else if !call.caller.identity.hunts.is_everything() {
        let name = first.attach.as_ref().map_or("", |attach| &attach.group);
        check_group(context, partition, call, name).await?;
    }
    let (upward, later) = mpsc::channel(1);
    let requests = stream::iter([first.clone()]).chain(ReceiverStream::new(later));
    let (channel, request) = hop.request(&call.caller, requests)?;
    let mut client =
        GroupServiceClient::new(channel).max_decoding_message_size(limits::WORK_MESSAGE_BYTES_MAX);
    let opened = client.work(request).await;
    let downward = opened.map_err(|status| hop.failure(&status))?.into_inner();
    Ok(Upstream::Relayed(hop, upward, Box::new(downward)))
}

async fn serve_here(
    attached: &Attached,
    mut requests: Requests,
    pages: &Pages,
    visibility: Visibility<'_>,
) -> Result<(), Status> {
    let Attached {
        coordinator,
        handle,
    } = attached;
    let confirm =
        |alive: u64| async move { coordinator.confirm_leadership().await.map(|()| alive) }.fuse();
    let mut renewal = std::pin::pin!(Fuse::terminated());
    // The numbers of the last renewal that was asked for, and of one that is yet to be told.
    let (mut asked, mut granted) = (0, 0);
    let (mut may_send, mut is_leaving, mut is_open) = (true, false, true);
    loop {
        if asked != 0 && renewal.is_terminated() {
            renewal.set(confirm(std::mem::take(&mut asked)));
        }
        tokio::select! {
            biased;
            () = coordinator.ended.cancelled() => {
                return Err(refused(coordinator.next_page(handle).err().unwrap_or(ApiError::WorkerDetached)));
            }
            renewed = &mut renewal, if !renewal.is_terminated() => {
                (granted, may_send) = (renewed.map_err(refused)?, true);
            }
            place = pages.reserve(), if may_send => {
                let Ok(place) = place else { return Ok(()) };
                let page = match coordinator.next_page(handle) {
                    Err(_) if is_leaving && coordinator.has_left(handle) => return Ok(()),
                    page => page.map_err(refused)?,
                };
                may_send = page.is_some();
                if may_send || granted != 0 {
                    let mut page = page.unwrap_or_default();
                    page.head.alive = std::mem::take(&mut granted);
                    place.send(Ok(visibility.redact_deliveries(page)));
                }
            }
            request = requests.try_next(), if is_open => match request.map_err(named_fault)? {
                Some(request) if request.attach.is_some() => {
                    let fault = InvalidRequest::of_field("attach", "it is allowed only in the first message");
                    return Err(refused(fault));
                }
                Some(request) => {
                    coordinator.receive(handle, worker_message(&request).map_err(refused)?).map_err(refused)?;
                    (asked, may_send) = (asked.max(request.alive), true);
                    is_leaving |= request.leave;
                }
                None if is_leaving => is_open = false,
                None => return Ok(()),
            },
            () = handle.wake.notified() => may_send = true,
        }
    }
}

async fn relay(
    hop: &Hop,
    mut requests: Requests,
    upward: mpsc::Sender<v1::WorkRequest>,
    mut downward: Streaming<v1::WorkResponse>,
    pages: &Pages,
    visibility: Visibility<'_>,
) -> Result<(), Status> {
    let up = async move {
        while let Some(request) = requests.try_next().await.map_err(named_fault)?
            && upward.send(request).await.is_ok()
        {}
        // The leader ends the stream, once it has seen this side end.
        drop(upward);
        std::future::pending().await
    };
    let down = async {
        while let Some(head) = downward
            .message()
            .await
            .map_err(|status| refused(hop.failure(&status)))?
            && pages
                .send(Ok(visibility.redact_deliveries(WorkPage::from(head))))
                .await
                .is_ok()
        {}
        Ok(())
    };
    tokio::select! {
        ended = up => ended,
        ended = down => ended,
    }
}
