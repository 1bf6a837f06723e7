//! Routing: whether this node serves a request, and forwarding to the node that does.

mod call;
mod context;
mod forward;
mod forward_guard;
mod relay;
mod route;
#[cfg(test)]
pub(crate) mod scripted_leader;

pub(crate) use call::{
    Call, FORWARDED_BY, FORWARDED_FOR, FORWARDED_PUBLIC, FORWARDED_TO, GROUPS_READER, LEADER,
    RELAYED, add_header,
};
pub(crate) use context::{NodeContext, Service};
pub(crate) use forward::{
    DEPOSED, RemoteNode, describe, forward_result, forward_unary, is_from_huntlog,
};
pub(crate) use forward_guard::ForwardGuard;
pub(crate) use relay::holder_failure;
pub(crate) use route::{Route, not_hosted};
