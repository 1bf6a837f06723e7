//! The files that control access: the certificates and the access file.

use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

use huntlog_access::{
    Access, AccessError, Identity, LOCAL, SPIFFE_PREFIX, TokenHash, check_identity_name,
};
use huntlog_tls::{FileError, Holder, in_utc};

use super::certificates::Certificates;
use crate::config::{Config, Member, TlsMode, is_set};
use crate::errors::Unauthenticated;
use crate::limits;

/// A fault of a certificate or of the access file.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error(transparent)]
    Certificates(#[from] FileError),
    #[error(transparent)]
    Access(#[from] AccessError),
}

/// The content of the files at one moment.
#[derive(Clone, Default)]
pub(crate) struct Policy {
    /// `None` while TLS is off.
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) access: Arc<Access>,
}

/// A caller's proof of its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Proof {
    /// A plain connection, on a node that takes them.
    Plain,
    /// A verified certificate, with its SPIFFE ID if it has one.
    Certificate(Holder, Option<String>),
    Token(TokenHash),
}

impl Policy {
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
        self.certificates
            .as_ref()?
            .expiries()
            .map(|(it, ..)| it.not_after)
            .min()
    }

    pub(super) fn identify(&self, proof: &Proof) -> Result<Arc<Identity>, Unauthenticated> {
        static UNRESTRICTED: LazyLock<Arc<Identity>> =
            LazyLock::new(|| Identity::unrestricted(LOCAL).into());
        static WITHOUT_ROLES: LazyLock<Arc<Identity>> =
            LazyLock::new(|| Identity::without_roles(LOCAL).into());
        let named = |name| self.access.identities().get(name);
        let identity = match proof {
            // An access file has at least one identity.
            Proof::Plain if self.access.identities().is_empty() => &UNRESTRICTED,
            // Nodes without TLS ask each other for their status, which needs no role.
            Proof::Plain => named(LOCAL).unwrap_or(&WITHOUT_ROLES),
            Proof::Token(hash) => self
                .access
                .holder_of(hash)
                .ok_or(Unauthenticated::UnknownToken)?,
            Proof::Certificate(Holder::Client(name), spiffe_id) => {
                // A CA that vouches for SPIFFE IDs may let its clients choose their common names.
                let other = Some(name).filter(|name| !name.starts_with(SPIFFE_PREFIX));
                let known = spiffe_id.iter().chain(other).find_map(|name| named(name));
                known.ok_or_else(|| match spiffe_id.as_ref().or(other) {
                    Some(name) if check_identity_name(name).is_ok() => {
                        Unauthenticated::UnknownName(name.clone())
                    }
                    _ => Unauthenticated::InvalidName(name.clone()),
                })?
            }
            // A node's certificate grants no access role. A leader uses it on the client port only
            // to ask a joining node for its status.
            Proof::Certificate(node @ Holder::Node(_), _) => {
                &Arc::new(Identity::without_roles(&node.to_string()))
            }
        };
        check_expiry(identity).map(|()| identity.clone())
    }

    /// Returns the identity of a caller that another node may have admitted. Returns `None` if this
    /// node has no access file, or if the caller is `local` and the file does not list that.
    pub(crate) fn find_forwarded(
        &self,
        name: &str,
    ) -> Result<Option<&Arc<Identity>>, Unauthenticated> {
        let identities = self.access.identities();
        match identities.get(name) {
            Some(identity) => check_expiry(identity).map(|()| Some(identity)),
            None if identities.is_empty() || name == LOCAL => Ok(None),
            None => Err(Unauthenticated::UnknownToLeader(name.to_owned())),
        }
    }
}

fn check_expiry(identity: &Identity) -> Result<(), Unauthenticated> {
    match identity.expires.filter(|time| *time <= SystemTime::now()) {
        None => Ok(()),
        Some(time) => Err(Unauthenticated::Expired {
            name: identity.name.clone(),
            time: in_utc(time),
        }),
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
    fn a_file_change_applies_only_after_two_identical_reads() {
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
