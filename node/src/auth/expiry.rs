//! Warnings of certificates that are in use and about to expire.

use std::collections::BTreeSet;
use std::time::SystemTime;

use huntlog_conditions::thresholds::{CERTIFICATE_CRITICAL, CERTIFICATE_WARNING};
use huntlog_tls::{Certificate, in_utc};
use parking_lot::Mutex;

use super::certificates::Certificates;
use crate::platform::Port;
use crate::telemetry::Condition;

/// The subjects of the CAs whose certificates callers have presented since the node's start. The
/// end of another CA in the file stops nobody.
#[derive(Default)]
pub(crate) struct CasInUse(Mutex<BTreeSet<String>>);

impl CasInUse {
    pub(crate) fn add(&self, ca: &Certificate) {
        self.0.lock().insert(ca.subject.clone());
    }

    /// Returns both conditions of expiry, each with its message if it holds.
    pub(super) fn expiry_warnings(&self, own: &Certificates) -> [(Condition, Option<String>); 2] {
        let in_use = self.0.lock().clone();
        let of_callers = [Port::Client, Port::Peer].into_iter().flat_map(|port| {
            let file = &own.end(port).authorities;
            let cas = in_use.iter().filter_map(|subject| file.find(subject));
            cas.map(|ca| (ca, file.path.as_path()))
        });
        let all = own
            .expiries()
            .map(|(certificate, _, file)| (certificate, file));
        let mut all = Vec::from_iter(all.chain(of_callers));
        all.sort_by_key(|(certificate, _)| certificate.not_after);

        let first_within = |(seconds, share)| {
            let (certificate, file) = all.iter().find(|(it, _)| it.ends_within(seconds, share))?;
            let verb = match certificate.not_after < SystemTime::now() {
                true => "expired on",
                false => "is valid until",
            };
            let (file, end) = (file.display(), in_utc(certificate.not_after));
            Some(format!("{file} {verb} {end} ({})", certificate.subject))
        };
        let critical = first_within(CERTIFICATE_CRITICAL);
        let warning = first_within(CERTIFICATE_WARNING).filter(|_| critical.is_none());
        [
            (Condition::CertificateExpiresSoon, critical),
            (Condition::CertificateExpires, warning),
        ]
    }
}
