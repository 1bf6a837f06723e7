//! Reloading the certificates and the access file, and closing the connections that they no
//! longer admit.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use huntlog_raft::NodeId;
use huntlog_raft::blocking::spawn_blocking;
use huntlog_tls::in_utc;

use super::Security;
use crate::auth::audit::AuditLine;
use crate::auth::policy::{Policy, read_certificates, reread_access};
use crate::telemetry::Condition;

impl Security {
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
            tracing::info!("changed certificates or access rules are now active");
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
    pub(super) fn announce_policy(&self, event: &'static str) {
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
        for (remote, reason) in self.connections.close_lapsed(&policy, is_member) {
            self.metrics.connections_revoked.inc();
            self.audit.note_refusal(&AuditLine {
                event: "closed",
                remote,
                reason: Some(reason),
                ..AuditLine::default()
            });
        }
    }
}
