//! The path between a socket and a handler: it limits connections, controls access, enforces the
//! budgets for requests, and forwards requests to the node that can answer them.

mod accept;
mod access_layer;
mod audit;
mod audit_file;
mod call;
mod caller;
mod capacity;
mod certificates;
mod context;
mod delivery;
mod expiry;
mod forward;
mod forward_guard;
mod handshake;
mod info;
mod message_budget;
mod passes;
mod policy;
mod quota;
mod requests;
mod rpc_layer;
#[cfg(test)]
pub(crate) mod scripted_leader;
mod security;
mod share;
mod slots;
mod sniff;
mod untaken;

use std::time::{Duration, Instant};

pub(crate) use accept::{Acceptor, Connection};
pub(crate) use access_layer::AccessLayer;
pub(crate) use audit::{Audit, AuditJob, AuditLine};
pub(crate) use call::{Call, FORWARDED_PUBLIC, GROUPS_READER, LEADER, add_header};
pub(crate) use caller::Caller;
pub(crate) use capacity::Capacity;
pub(crate) use capacity::TooFewDescriptors;
pub(crate) use context::NodeContext;
pub(crate) use context::{Route, Service};
pub(crate) use delivery::DeliveryStream;
pub(crate) use delivery::{Delivery, DeliveryWatch, Stopped, delivery};
pub(crate) use forward::{
    DEPOSED, RemoteNode, describe, forward_result, forward_unary, is_from_huntlog,
};
pub(crate) use forward_guard::ForwardGuard;
pub(crate) use handshake::secure_dialer;
pub(crate) use info::ConnectionInfo;
pub(crate) use message_budget::{MessageBudget, shrink};
pub(crate) use passes::Pass;
pub(crate) use policy::{Policy, PolicyError};
pub(crate) use requests::RequestsLayer;
pub(crate) use rpc_layer::{RpcLayer, named_fault};
pub(crate) use security::Security;
pub(crate) use share::{ConnectionShare, CountedAppend};
pub(crate) use slots::Usage;
pub(crate) use sniff::connections;

/// The minimum interval between repeated warnings, because clients can cause them at any
/// rate.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The time of the last warning.
#[derive(Debug, Default)]
struct Warned(Option<Instant>);

impl Warned {
    /// Returns whether another warning is due. If so, the next one is due after
    /// [`WARNING_INTERVAL`].
    fn is_due(&mut self) -> bool {
        let due = self.0.is_none_or(|at| at.elapsed() > WARNING_INTERVAL);
        if due {
            self.0 = Some(Instant::now());
        }
        due
    }
}
