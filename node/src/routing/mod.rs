//! Routing: whether this node serves a request, and forwarding to the node that does.

mod call;
mod context;
mod failover;
mod forward_guard;
mod hop;
mod relay;
mod remote;
mod route;
#[cfg(test)]
pub(crate) mod scripted_leader;

pub(crate) use call::{
    Call, FORWARDED_BY, FORWARDED_FOR, FORWARDED_PUBLIC, FORWARDED_TO, FORWARDED_WITHOUT_IDS,
    GROUPS_READER, LEADER, OverHttp, QueuedSince, RELAYED, add_header, named_timeout,
};
pub(crate) use context::{NodeContext, Service};
pub(crate) use failover::{FailoverWait, is_failover};
pub(crate) use forward_guard::ForwardGuard;
pub(crate) use hop::{Hop, Rights};
pub(crate) use relay::QueryError;
pub(crate) use remote::{DEPOSED, RemoteNode, forward_result};
pub(crate) use route::{Route, not_hosted};
