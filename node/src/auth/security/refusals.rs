//! Recording of refused requests and handshakes in metrics, log and audit log, with rate limits.

use std::net::SocketAddr;

use huntlog_tls::Refused;

use super::Security;
use crate::admission::LIMITS;
use crate::auth::audit::AuditLine;
use crate::errors::ApiError;
use crate::platform::Port;

impl Security {
    /// Creates each series at 0, or Prometheus's `rate` would miss its first increase.
    pub(super) fn expose_counters(&self) {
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

    pub(crate) fn is_line_due(&self, kind: &'static str, subject: &str) -> bool {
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
    pub(crate) fn record_handshake(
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
    pub(crate) fn warn_of_dial(&self, uri: &http::Uri, details: &str) {
        let address = uri.authority().map_or("", |address| address.as_str());
        if self.is_line_due("dial", address) {
            tracing::warn!(address, details, "a TLS handshake with another node failed");
        }
    }
}
