//! A frozen program: what v0.5.0 added.

use std::error::Error;
use std::fmt::Debug;
use std::time::Duration;

use huntlog_client::{AppendError, Appended, CallError, Client, Producer, limits, proto};
use huntlog_client::{Delivery, Done, NotDone, Notice, Worker, WorkerOptions};

pub async fn manage(c: &Client) -> Result<(), CallError> {
    use proto::*;
    let _: CreateGroupResponse = c.create_group(CreateGroupRequest::default()).await?;
    let _: UpdateGroupResponse = c.update_group(UpdateGroupRequest::default()).await?;
    let _: DeleteGroupResponse = c.delete_group(DeleteGroupRequest::default()).await?;
    let _: GetGroupResponse = c.get_group(GetGroupRequest::default()).await?;
    let _: ListGroupsResponse = c.list_groups(ListGroupsRequest::default()).await?;
    let _: ListKeysResponse = c.list_keys(ListKeysRequest::default()).await?;
    let _: ListParkedResponse = c.list_parked(ListParkedRequest::default()).await?;
    let _: ControlGroupResponse = c.control_group(ControlGroupRequest::default()).await?;
    Ok(())
}

pub async fn work(c: &Client, mut options: WorkerOptions) -> Result<(), CallError> {
    (options.name, options.concurrency) = (Some(String::new()), 1_usize);
    (options.credit, options.handler_timeout) = (Some(1_u32), Duration::ZERO);
    let worker: Worker = c.worker("g", options.clone()).until(async {});
    let _: &dyn Debug = &(&worker, options);
    let worker: Worker = worker.observe(|_: u32, _: Notice<'_>| {});
    let () = worker.run(|d: Delivery| async move { handle(d) }).await?;
    let worker: Worker = c.worker("g", WorkerOptions::default());
    worker.run_blocking(handle).await
}

pub fn handle(d: Delivery) -> Result<Done, NotDone> {
    fn compared(_: impl Debug + Clone + PartialEq) {}
    fn error(_: impl Error + Clone + Eq) {}
    compared((d.clone(), Done::default()));
    let _: (Vec<proto::CommittedEvent>, proto::Receipt) = (d.events, d.receipt);
    let _: (u64, u32) = (d.fence, d.attempt);
    let _: Vec<proto::Event> = Done::appending([proto::Event::default()]).effects;
    let (reason, delay) = (String::new(), Some(Duration::ZERO));
    let _ = [NotDone::Unavailable(delay), NotDone::Park(String::new())];
    error(NotDone::Retry { reason, delay });
    Err(NotDone::retry("why"))
}

pub async fn acknowledge(p: &Producer, acks: Vec<proto::Receipt>) -> Result<Appended, AppendError> {
    p.append_acknowledging(vec![], vec![], acks).await?.await
}

pub fn rest(s: &proto::Settlement, r: &proto::Receipt, why: proto::RejectReason) {
    fn copied(_: impl Debug + Copy) {}
    copied([Notice::Attached(1_u64), Notice::Confirmed(s)]);
    copied([Notice::Refused(r, ""), Notice::Rejected(r, why)]);
    copied([Notice::Hindered(r, ""), Notice::LeaseLost]);
    let _: [usize; 2] = [limits::ACKS_PER_BATCH, limits::EFFECT_BATCHES_IN_FLIGHT];
    let _: [Duration; 2] = [limits::DELAY, limits::RENEWAL_INTERVAL_MAX];
    let _: (usize, u32) = (limits::REASON_BYTES, limits::WORKER_CREDIT);
    let _: (Duration, Duration) = limits::REST;
}
