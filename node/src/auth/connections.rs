//! The grounds on which open connections were admitted. They are reviewed every second, since
//! a connection or a stream can outlive its certificate and its identity.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use huntlog_access::{Identity, Quota};
use huntlog_raft::NodeId;
use huntlog_tls::{Chain, Holder, Side};
use parking_lot::Mutex;

use super::certificates::Certificates;
use super::policy::{Policy, Proof};
use crate::admission::Usage;
use crate::platform::Port;

/// Everything that the other end of a connection has proved.
#[derive(Debug)]
pub(crate) struct ConnectionAuth {
    /// The other end's address; `None` if this node has dialled.
    pub(crate) remote: Option<SocketAddr>,
    /// `None` on a plain connection.
    pub(super) handshake: Option<Handshake>,
    usage: Arc<Usage>,
    /// The proofs that requests have presented, each with the identity that it then stood for.
    used: Mutex<Vec<(Proof, Arc<Identity>)>>,
    /// Whether the peer has forwarded client requests, which only members may do.
    has_forwarded: AtomicBool,
    /// The identities whose rights this node has applied to requests that the peer relayed.
    relayed: Mutex<Vec<Arc<Identity>>>,
}

/// A completed TLS handshake.
#[derive(Debug)]
pub(crate) struct Handshake {
    pub(crate) port: Port,
    /// The other end's certificates, if it has presented any.
    pub(crate) chain: Option<Chain>,
    /// The certificates of this node under which `chain` was last verified.
    pub(crate) verified: Mutex<Weak<Certificates>>,
}

/// The cached verdicts of one review, since thousands of connections can share a certificate.
type Verdicts<'a> = BTreeMap<(bool, Side, &'a Chain), Result<(), String>>;

impl ConnectionAuth {
    pub(crate) fn new(
        remote: Option<SocketAddr>,
        handshake: Option<Handshake>,
        usage: Arc<Usage>,
    ) -> Arc<Self> {
        Arc::new(Self {
            remote,
            handshake,
            usage,
            used: Mutex::default(),
            has_forwarded: AtomicBool::new(false),
            relayed: Mutex::default(),
        })
    }

    /// Whether the other end is on this machine.
    pub(crate) fn is_loopback(&self) -> bool {
        self.remote
            .is_some_and(|remote| remote.ip().to_canonical().is_loopback())
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.handshake.is_none()
    }

    pub(crate) fn chain(&self) -> Option<&Chain> {
        self.handshake.as_ref()?.chain.as_ref()
    }

    /// Returns the node whose certificate the other end has presented.
    pub(crate) fn node(&self) -> Option<NodeId> {
        match self.chain()?.leaf().holder {
            Some(Holder::Node(id)) => Some(NodeId(id)),
            _ => None,
        }
    }

    /// Records that `proof` has given a request this `identity`.
    pub(super) fn note_identity(&self, proof: Proof, identity: Arc<Identity>) {
        let (mut used, new) = (self.used.lock(), (proof, identity));
        if !used.contains(&new) {
            used.push(new);
            self.usage.set_unauthenticated(false);
        }
    }

    /// Records that a request has proved no identity.
    pub(super) fn note_refusal(&self) {
        self.usage.set_unauthenticated(self.used.lock().is_empty());
    }

    /// Records that the other end has forwarded a client's request.
    pub(crate) fn note_forwarding(&self) {
        self.has_forwarded.store(true, Ordering::Relaxed);
    }

    /// Records that a relayed request has been given this `identity`.
    pub(crate) fn note_relayed(&self, identity: &Arc<Identity>) {
        let mut relayed = self.relayed.lock();
        relayed.retain(|then| then.name != identity.name || !has_same_rights(identity, then));
        relayed.push(identity.clone());
    }

    /// Checks that the other end is still a member, if it has forwarded requests.
    fn check_membership(&self, is_member: impl Fn(NodeId) -> bool) -> Result<(), String> {
        match self.node() {
            Some(id) if self.has_forwarded.load(Ordering::Relaxed) && !is_member(id) => {
                Err(format!("node {id} is no longer a member"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that `policy` would admit the connection and its requests again.
    fn check_grounds<'a>(
        &'a self,
        policy: &Policy,
        verdicts: &mut Verdicts<'a>,
    ) -> Result<(), String> {
        if let (Some(handshake), Some(chain), Some(certificates)) =
            (&self.handshake, self.chain(), &policy.certificates)
        {
            let mut verified = handshake.verified.lock();
            let current = Arc::downgrade(certificates);
            let authorities = &certificates.end(handshake.port).authorities;
            if !verified.ptr_eq(&current)
                || authorities.first_to_expire(chain).not_after < SystemTime::now()
                || authorities.check_expiry(chain).is_err()
            {
                let side = self.remote.map_or(Side::Server, |_| Side::Client);
                let verdict = verdicts
                    .entry((handshake.port == Port::Peer, side, chain))
                    .or_insert_with(|| authorities.verify_chain(chain, side));
                verdict.as_ref().map_err(|fault| {
                    format!(
                        "the certificate of {} {fault}",
                        chain.leaf().holder_in_words()
                    )
                })?;
                *verified = current;
            }
        }
        let mut used = self.used.lock();
        for (proof, then) in used.iter_mut() {
            match policy.identify(proof) {
                // Store the new pointer, so that later comparisons are cheap pointer checks.
                Ok(now) if now == *then || has_same_rights(&now, then) => *then = now,
                Ok(_) => return Err(format!("the rights of `{}` have changed", then.name)),
                Err(_) => {
                    return Err(format!(
                        "the token or certificate of `{}` is no longer accepted",
                        then.name
                    ));
                }
            }
        }
        used.dedup();
        for then in self.relayed.lock().iter() {
            let now = policy.access.identities().get(&then.name);
            if !now.is_some_and(|now| Arc::ptr_eq(now, then) || has_same_rights(now, then)) {
                return Err(format!("the rights of `{}` have changed", then.name));
            }
        }
        Ok(())
    }
}

/// Compares the rights that an open stream retains. Ignores rates and expiry, which are always read
/// from the current policy.
fn has_same_rights(now: &Identity, then: &Identity) -> bool {
    let quota = Quota {
        subscriptions: then.quota.subscriptions,
        ..now.quota
    };
    *now == Identity {
        quota,
        expires: now.expires,
        ..then.clone()
    }
}

/// The authentication state of all open connections.
#[derive(Debug, Default)]
pub(crate) struct ConnectionAuths(Mutex<Vec<Weak<ConnectionAuth>>>);

impl ConnectionAuths {
    pub(crate) fn add(&self, auth: &Arc<ConnectionAuth>) {
        let mut connections = self.0.lock();
        // Closed connections are forgotten before the list grows.
        if connections.len() == connections.capacity() {
            connections.retain(|auth| auth.strong_count() > 0);
            let open = connections.len();
            connections.reserve(open);
        }
        connections.push(Arc::downgrade(auth));
    }

    /// Closes the connections that `policy` does not admit, and returns their addresses with
    /// the reasons. A graceful GOAWAY would not do: it lets open streams go on.
    pub(super) fn close_lapsed(
        &self,
        policy: &Policy,
        is_member: impl Fn(NodeId) -> bool,
    ) -> Vec<(Option<SocketAddr>, String)> {
        let open: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let mut verdicts = Verdicts::new();
        let lapsed = open
            .iter()
            .filter(|auth| !auth.usage.is_unwanted())
            .filter_map(|auth| {
                let grounds = auth.check_grounds(policy, &mut verdicts);
                let reason = grounds.and(auth.check_membership(&is_member)).err()?;
                auth.usage.close();
                Some((auth.remote, reason))
            });
        lapsed.collect()
    }
}
