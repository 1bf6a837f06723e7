//! The owner of a node's certificates and rules of access. It authenticates callers, records
//! refusals, and puts changed files in force.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use huntlog_access::{Identity, hash_token};
use huntlog_raft::NodeId;
use huntlog_raft::blocking::spawn_blocking;
use huntlog_tls::{Refused, in_utc};
use parking_lot::{Mutex, RwLock};

use super::Warned;
use super::audit::{Audit, AuditLine};
use super::expiry::CasInUse;
use super::passes::{Pass, Passes};
use super::policy::{Policy, Proof, read_certificates, reread_access};
use super::quota::{LIMITS, Quotas};
use crate::answers::{ApiError, Unauthenticated};
use crate::config::{ClientProof, Config, Member, TlsMode};
use crate::host::Port;
use crate::telemetry::{Condition, Health, SecurityMetrics};

/// The state on which all access decisions are based.
pub(crate) struct Security {
    pub(crate) config: Config,
    pub(crate) audit: Audit,
    pub(super) passes: Passes,
    pub(super) quotas: Quotas,
    pub(super) cas_in_use: CasInUse,
    policy: RwLock<Policy>,
    /// This node's addresses in the cluster, which a new certificate has to cover.
    member: Mutex<Option<Member>>,
    /// The faults of the last reload. The lock serialises reloads.
    faults: Arc<tokio::sync::Mutex<Vec<String>>>,
    /// The rate limits for log messages and audit lines, by kind and subject.
    warned: Mutex<BTreeMap<(&'static str, String), Warned>>,
    metrics: SecurityMetrics,
    health: Health,
}

impl Security {
    pub(crate) fn new(
        config: Config,
        policy: Policy,
        audit: Audit,
        metrics: SecurityMetrics,
        health: Health,
    ) -> Arc<Self> {
        let security = Self {
            config,
            audit,
            passes: Passes::default(),
            quotas: Quotas::default(),
            cas_in_use: CasInUse::default(),
            policy: RwLock::new(policy),
            member: Mutex::default(),
            faults: Arc::default(),
            warned: Mutex::default(),
            metrics,
            health,
        };
        security.expose_counters();
        security.warn_of_mode();
        security.announce_policy("start");
        Arc::new(security)
    }

    /// Creates each series at 0, or Prometheus's `rate` would miss its first increase.
    fn expose_counters(&self) {
        let metrics = &self.metrics;
        for port in [Port::Client, Port::Peer, Port::Admin] {
            for result in Refused::ALL.map(Refused::name).into_iter().chain(["ok"]) {
                metrics
                    .handshakes
                    .get_or_create_owned(&[("port", port.label()), ("result", result)]);
            }
        }
        for reason in ["unauthenticated", "forbidden"] {
            metrics.denied.get_or_create_owned(&[("reason", reason)]);
        }
        for limit in LIMITS {
            metrics
                .quota_refusals
                .get_or_create_owned(&[("limit", limit)]);
        }
    }

    fn warn_of_mode(&self) {
        if self.config.security.insecure && self.takes_plain() {
            let message = "security.insecure is in force: anyone who reaches this node's ports can do anything";
            self.health.warn(Condition::Insecure, message);
        }
        if self.config.tls.mode == TlsMode::Permissive {
            let message = "tls.mode is permissive: plain connections are still taken";
            self.health.warn(Condition::TlsPermissive, message);
        }
    }

    /// Whether the gRPC ports take connections without TLS.
    pub(crate) fn takes_plain(&self) -> bool {
        self.config.tls.mode_in_force() != TlsMode::Required
    }

    /// Returns the files in force.
    pub(crate) fn policy(&self) -> Policy {
        self.policy.read().clone()
    }

    /// Records the addresses that the cluster has for this node.
    pub(crate) fn set_member(&self, member: Member) {
        *self.member.lock() = Some(member);
    }

    /// Finds the identity of a request: by its token if it has one, or else by its connection.
    pub(crate) fn authenticate(
        &self,
        pass: &Pass,
        headers: &HeaderMap,
    ) -> Result<Arc<Identity>, Unauthenticated> {
        let identified = self.proof_of(pass, headers).and_then(|proof| {
            let identity = self.policy.read().identify(&proof)?;
            pass.note_identity(proof, identity.clone());
            Ok(identity)
        });
        identified.inspect_err(|_| pass.note_refusal())
    }

    fn proof_of(&self, pass: &Pass, headers: &HeaderMap) -> Result<Proof, Unauthenticated> {
        let is_plain = pass.handshake.is_none();
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let Some(value) = values.next() else {
            return match pass.chain().map(|chain| chain.leaf()) {
                Some(leaf) => leaf
                    .holder
                    .clone()
                    .map(|holder| Proof::Certificate(holder, leaf.spiffe_id.clone()))
                    .ok_or(Unauthenticated::Nameless),
                None if is_plain && self.takes_plain() => Ok(Proof::Plain),
                None => Err(Unauthenticated::NoProof),
            };
        };
        if is_plain && !pass.is_loopback() {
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

    /// Charges a batch to the quota that this node's file gives to the identity `name`.
    pub(super) fn charge_batch(
        &self,
        name: &str,
        events: usize,
        bytes: usize,
        count_leaders: impl FnOnce() -> u64,
    ) -> Result<(), ApiError> {
        match self.policy.read().find_forwarded(name)? {
            Some(identity) => self
                .quotas
                .charge_batch(identity, events, bytes, count_leaders),
            None => Ok(()),
        }
    }

    pub(super) fn is_line_due(&self, kind: &'static str, subject: &str) -> bool {
        self.warned
            .lock()
            .entry((kind, subject.to_owned()))
            .or_default()
            .is_due()
    }

    /// Counts and audits a refused request. `about` describes its caller.
    pub(crate) fn record_refusal(&self, error: &ApiError, about: impl FnOnce() -> AuditLine) {
        let (counters, label) = match error {
            ApiError::Quota { limit, .. } => (&self.metrics.quota_refusals, ("limit", *limit)),
            ApiError::Unauthenticated(_) => (&self.metrics.denied, ("reason", "unauthenticated")),
            _ => (&self.metrics.denied, ("reason", "forbidden")),
        };
        counters.get_or_create(&[label]).inc();
        // A producer at its quota is refused constantly, which would flood the audit log.
        if let ApiError::Quota {
            limit, identity, ..
        } = error
            && !self.is_line_due(limit, identity)
        {
            return;
        }
        self.audit.note_refusal(&AuditLine {
            event: "refused",
            outcome: Some(error.reason().to_owned()),
            reason: Some(error.to_string()),
            ..about()
        });
    }

    /// Counts a handshake. A refused one, which comes with its details, is also audited.
    pub(super) fn record_handshake(
        &self,
        port: Port,
        remote: Option<SocketAddr>,
        refusal: Option<(Refused, String)>,
    ) {
        let (port, result) = (
            port.label(),
            refusal.as_ref().map_or("ok", |(why, _)| why.name()),
        );
        self.metrics
            .handshakes
            .get_or_create(&[("port", port), ("result", result)])
            .inc();
        let Some((_, details)) = refusal else { return };
        if self.is_line_due(result, port) {
            let remote = remote.map(tracing::field::display);
            tracing::warn!(port, remote, result, details, "a TLS handshake was refused");
        }
        self.audit.note_refusal(&AuditLine {
            event: "refused",
            remote,
            method: Some(port),
            outcome: Some(result.to_owned()),
            reason: Some(details),
            ..AuditLine::default()
        });
    }

    /// Warns that a node cannot be dialled until a file is corrected. A cluster that is still
    /// forming would otherwise only report that node as silent.
    pub(super) fn warn_of_dial(&self, uri: &http::Uri, details: &str) {
        let address = uri.authority().map_or("", |address| address.as_str());
        if self.is_line_due("dial", address) {
            tracing::warn!(address, details, "a TLS handshake with another node failed");
        }
    }

    /// Reads the files again, and returns their faults. A fault is audited when it is new, and
    /// whenever an operator has `asked`.
    pub(crate) async fn reload_files(self: &Arc<Self>, asked: bool) -> Vec<String> {
        let (this, mut known) = (self.clone(), self.faults.clone().lock_owned().await);
        let reloading = spawn_blocking(move || {
            let faults = this.replace_policy();
            for fault in faults
                .iter()
                .filter(|fault| asked || !known.contains(fault))
            {
                this.audit.note_line(&AuditLine {
                    event: "reload",
                    outcome: Some("FAILED".to_owned()),
                    reason: Some(fault.clone()),
                    ..AuditLine::default()
                });
            }
            known.clone_from(&faults);
            faults
        });
        reloading
            .await
            .unwrap_or_else(|panic| vec![panic.to_string()])
    }

    /// Puts the valid files in force, and returns the faults of the others. The certificates and
    /// the access file are independent, so a bad key does not delay revoking someone's access.
    fn replace_policy(&self) -> Vec<String> {
        let (old, member) = (self.policy(), self.member.lock().clone());
        let certificates = read_certificates(&self.config, member.as_ref());
        let access = reread_access(&self.config, &old.access);
        let mut changed = false;
        if let (Ok(Some(new)), Some(old)) = (&certificates, &old.certificates)
            && new.content() != old.content()
        {
            self.policy.write().certificates = Some(new.clone());
            changed = true;
        }
        if let Ok(new) = &access
            && **new != *old.access
        {
            self.policy.write().access = new.clone();
            self.quotas.forget_changed(&old.access, new);
            self.warned.lock().clear();
            changed = true;
        }
        if changed {
            tracing::info!("changed certificates or rules of access are in force");
            self.announce_policy("reload");
        }
        let faults = [
            certificates.err().map(|it| it.to_string()),
            access.err().map(|it| it.to_string()),
        ];
        self.health
            .set_warning(Condition::CertificateReloadFailed, faults[0].clone());
        self.health
            .set_warning(Condition::AccessReloadFailed, faults[1].clone());
        faults.into_iter().flatten().collect()
    }

    /// Reports the current certificates and access file to the metrics, health and audit log.
    fn announce_policy(&self, event: &'static str) {
        let (policy, metrics) = (self.policy(), &self.metrics);
        let mut arguments = format!("access={}", policy.access.hash());
        metrics.access_hash.clear();
        metrics
            .access_hash
            .get_or_create(&[("hash", policy.access.hash().to_owned())])
            .set(1);
        for (certificate, which, _) in policy.certificates.iter().flat_map(|it| it.expiries()) {
            let time = certificate.not_after;
            let seconds = time
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs();
            metrics
                .certificate_not_after_seconds
                .get_or_create(&[("which", which)])
                .set(seconds);
            arguments += &format!(" {which}_expires={}", in_utc(time));
        }
        self.warn_of_expiry(&policy);
        let ignored = policy.access.warnings().first().cloned();
        self.health.set_warning(Condition::TokenIgnored, ignored);
        self.audit.note_line(&AuditLine {
            event,
            arguments: Some(arguments),
            outcome: Some("OK".to_owned()),
            ..AuditLine::default()
        });
    }

    fn warn_of_expiry(&self, policy: &Policy) {
        if let Some(certificates) = &policy.certificates {
            for (condition, message) in self.cas_in_use.expiry_warnings(certificates) {
                self.health.set_warning(condition, message);
            }
        }
    }

    /// Closes the connections that would no longer be admitted, and warns if certificates
    /// expire soon. Blocks, since it can verify thousands of certificates.
    pub(crate) fn review_connections(&self, is_member: impl Fn(NodeId) -> bool) {
        let policy = self.policy();
        self.warn_of_expiry(&policy);
        for (remote, reason) in self.passes.close_lapsed(&policy, is_member) {
            self.metrics.connections_revoked.inc();
            self.audit.note_refusal(&AuditLine {
                event: "closed",
                remote,
                reason: Some(reason),
                ..AuditLine::default()
            });
        }
    }

    /// Returns the security of a plain node on loopback.
    #[cfg(test)]
    pub(crate) fn of_sample() -> Arc<Self> {
        let file = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../cluster-configs/three-node/node1.toml"
        );
        let sources = crate::config::Sources {
            file: file.into(),
            environment: Vec::new(),
            flags: Vec::new(),
        };
        let config = Config::load(&sources).expect("it is sound").config;
        let metrics = SecurityMetrics::default();
        let (audit, _) = Audit::new(NodeId(1), None, metrics.clone());
        Self::new(
            config,
            Policy::default(),
            audit,
            metrics,
            Health::starting(),
        )
    }
}
