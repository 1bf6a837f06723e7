//! The owner of a node's certificates and rules of access.

mod authenticate;
mod refusals;
mod reload;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::audit::Audit;
use super::connections::ConnectionAuths;
use super::expiry::CasInUse;
use super::policy::Policy;
use crate::admission::Quotas;
use crate::config::{Config, Member, TlsMode};
use crate::errors::ApiError;
use crate::telemetry::{Condition, Health, SecurityMetrics, Warned};

/// The state on which all access decisions are based.
pub(crate) struct Security {
    pub(crate) config: Config,
    pub(crate) audit: Audit,
    pub(crate) connections: ConnectionAuths,
    pub(super) quotas: Quotas,
    pub(crate) cas_in_use: CasInUse,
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
            connections: ConnectionAuths::default(),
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

    fn warn_of_mode(&self) {
        if self.config.security.insecure && self.takes_plain() {
            let message =
                "security.insecure is active: anyone who reaches this node's ports can do anything";
            self.health.warn(Condition::Insecure, message);
        }
        if self.config.tls.mode == TlsMode::Permissive {
            let message = "tls.mode is permissive: plaintext connections are still accepted";
            self.health.warn(Condition::TlsPermissive, message);
        }
    }

    /// Whether the gRPC ports take connections without TLS.
    pub(crate) fn takes_plain(&self) -> bool {
        self.config.tls.mode_in_force() != TlsMode::Required
    }

    pub(crate) fn policy(&self) -> Policy {
        self.policy.read().clone()
    }

    /// Records the addresses that the cluster has for this node.
    pub(crate) fn set_member(&self, member: Member) {
        *self.member.lock() = Some(member);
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
        let (audit, _) = Audit::new(huntlog_raft::NodeId(1), None, metrics.clone());
        Self::new(
            config,
            Policy::default(),
            audit,
            metrics,
            Health::starting(),
        )
    }
}
