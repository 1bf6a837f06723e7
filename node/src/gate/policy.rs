//! The files that control access: the certificates and the access file.

use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

use huntlog_access::{Access, AccessError, Identity, LOCAL, TokenHash};
use huntlog_tls::{FileError, Holder, in_utc};

use super::certificates::Certificates;
use crate::answers::Unauthenticated;
use crate::config::{Config, Member, TlsMode, is_set};
use crate::limits;

/// A fault of a certificate or of the access file.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// A certificate, a key or a CA cannot be used.
    #[error(transparent)]
    Certificates(#[from] FileError),
    /// The access file cannot be used.
    #[error(transparent)]
    Access(#[from] AccessError),
}

/// The content of the files at one moment.
#[derive(Clone, Default)]
pub(crate) struct Policy {
    /// `None` while TLS is off.
    pub(super) certificates: Option<Arc<Certificates>>,
    pub(crate) access: Arc<Access>,
}

/// A caller's proof of its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Proof {
    /// A plain connection, on a node that takes them.
    Plain,
    /// A verified certificate.
    Certificate(Holder),
    Token(TokenHash),
}

impl Policy {
    /// Reads the files of `config`. Blocks.
    pub(crate) fn read(config: &Config) -> Result<Self, PolicyError> {
        Ok(Self {
            certificates: read_certificates(config, None)?,
            access: read_access(config)?,
        })
    }

    /// Checks that a node with the policy `other` accepts this one as a peer.
    pub(crate) fn check_trusted_by(&self, other: &Self) -> Result<(), FileError> {
        let both = self.certificates.as_ref().zip(other.certificates.as_ref());
        both.map_or(Ok(()), |(own, other)| own.check_trusted_by(other))
    }

    /// Returns the time at which the first of the certificates expires.
    pub(crate) fn expiry(&self) -> Option<SystemTime> {
        Some(self.certificates.as_ref()?.expiries().min()?.0)
    }

    /// Returns the identity that `proof` stands for now.
    pub(super) fn identify(&self, proof: &Proof) -> Result<Arc<Identity>, Unauthenticated> {
        static UNRESTRICTED: LazyLock<Arc<Identity>> =
            LazyLock::new(|| Identity::unrestricted(LOCAL).into());
        let named = |name| self.access.identities().get(name);
        let identity = match proof {
            Proof::Plain => named(LOCAL).unwrap_or(&UNRESTRICTED),
            Proof::Token(hash) => self
                .access
                .holder_of(hash)
                .ok_or(Unauthenticated::UnknownToken)?,
            Proof::Certificate(Holder::Client(name)) => {
                named(name).ok_or_else(|| Unauthenticated::UnknownName(name.clone()))?
            }
            // A node's certificate grants no access role. A leader uses it on the client port only
            // to ask a joining node for its status.
            Proof::Certificate(node @ Holder::Node(_)) => &Arc::new(Identity {
                name: node.to_string(),
                ..Identity::default()
            }),
        };
        match identity.expires.filter(|time| *time <= SystemTime::now()) {
            None => Ok(identity.clone()),
            Some(time) => Err(Unauthenticated::Expired {
                name: identity.name.clone(),
                time: in_utc(time),
            }),
        }
    }
}

/// Reads a node's certificates, and checks them against the addresses of `member`, or else against
/// the node's addresses in the list of initial members.
pub(super) fn read_certificates(
    config: &Config,
    member: Option<&Member>,
) -> Result<Option<Arc<Certificates>>, FileError> {
    if config.tls.mode_in_force() == TlsMode::Off {
        return Ok(None);
    }
    let mut initial = config.cluster.initial_members.iter();
    let member = member.or(initial.find(|member| member.id == config.node.id));
    Ok(Some(Certificates::read(config, member)?.into()))
}

/// Reads the access file of a running node. A change counts only if a second read confirms it:
/// a file that is still being written can be valid, and lack an identity's restrictions.
pub(super) fn reread_access(config: &Config, known: &Access) -> Result<Arc<Access>, AccessError> {
    let file = config.security.access_file.display();
    confirm_change(known, || read_access(config))?
        .ok_or_else(|| AccessError(vec![format!("{file}: it is being written; reload again")]))
}

/// Returns the result of `read`. If it differs from `known`, reads again, and returns `None` unless
/// both reads agree.
fn confirm_change<T: PartialEq, E>(
    known: &T,
    mut read: impl FnMut() -> Result<Arc<T>, E>,
) -> Result<Option<Arc<T>>, E> {
    let first = read()?;
    if *first == *known {
        return Ok(Some(first));
    }
    std::thread::sleep(limits::RELOAD_CONFIRMATION);
    Ok((first == read()?).then_some(first))
}

fn read_access(config: &Config) -> Result<Arc<Access>, AccessError> {
    match is_set(&config.security.access_file) {
        true => Access::read(&config.security.access_file).map(Arc::new),
        false => Ok(Arc::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_counts_once_it_is_read_twice() {
        for (reads, in_force) in [
            (&["old"][..], Some("old")),
            (&["new", "new"], Some("new")),
            (&["half", "new"], None),
        ] {
            let mut reads = reads.iter().copied().map(Arc::new);
            let confirmed = confirm_change(&"old", || reads.next().ok_or("read too often"));
            assert_eq!(confirmed, Ok(in_force.map(Arc::new)));
        }
    }
}
