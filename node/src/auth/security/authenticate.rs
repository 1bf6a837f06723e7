//! Authentication: the identity behind a request's token or its connection.

use std::sync::Arc;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use huntlog_access::{Identity, hash_token};

use super::Security;
use crate::auth::connections::ConnectionAuth;
use crate::auth::policy::Proof;
use crate::config::ClientProof;
use crate::errors::Unauthenticated;

impl Security {
    /// Finds the identity of a request: by its token if it has one, or else by its connection.
    pub(crate) fn authenticate(
        &self,
        auth: &ConnectionAuth,
        headers: &HeaderMap,
    ) -> Result<Arc<Identity>, Unauthenticated> {
        let identified = self.proof_of(auth, headers).and_then(|proof| {
            let identity = self.policy.read().identify(&proof)?;
            auth.note_identity(proof, identity.clone());
            Ok(identity)
        });
        identified.inspect_err(|_| auth.note_refusal())
    }

    fn proof_of(
        &self,
        auth: &ConnectionAuth,
        headers: &HeaderMap,
    ) -> Result<Proof, Unauthenticated> {
        let is_plain = auth.is_plain();
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let Some(value) = values.next() else {
            return match auth.chain().map(|chain| chain.leaf()) {
                Some(leaf) => leaf
                    .holder
                    .clone()
                    .map(|holder| Proof::Certificate(holder, leaf.spiffe_id.clone()))
                    .ok_or(Unauthenticated::Nameless),
                None if is_plain && self.takes_plain() => Ok(Proof::Plain),
                None => Err(Unauthenticated::NoProof),
            };
        };
        if is_plain && !auth.is_loopback() {
            return Err(Unauthenticated::TokenInTheClear);
        }
        if self.config.security.clients == ClientProof::Certificate {
            return Err(Unauthenticated::TokensOff);
        }
        match (
            value.to_str().ok().and_then(|it| it.split_once(' ')),
            values.next(),
        ) {
            (Some((scheme, token)), None) if scheme.eq_ignore_ascii_case("bearer") => {
                Ok(Proof::Token(hash_token(token.trim())))
            }
            _ => Err(Unauthenticated::MalformedToken),
        }
    }
}
