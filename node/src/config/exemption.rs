//! The exemption that lets a cluster from before TLS keep its plain ports after an upgrade.
//!
//! Releases 0.1.0 and 0.2.0 listened on any address without TLS, and their configurations have no
//! `security.insecure`. The founding members of such a cluster start as if it were set.

use std::path::Path;

use huntlog_machine::LEVEL_RESULT_LIMITS;
use huntlog_proto::peer::AdoptRequest;
use huntlog_storage::{Identity, OpenError};
use prost::Message as _;

use super::fault::Findings;
use super::keys::Settings;
use super::raw::RawConfig;
use super::security::TlsMode;
use super::validate::{exposed_listener, has_tls_files};

/// The entry of `admin.hosts` that accepts every name. Only the exemption can set it.
pub(crate) const ANY_HOST: &str = "*";

/// Applies the exemption, if the node would otherwise be refused and its data directory has it.
pub(super) fn apply(raw: &RawConfig<'_>, settings: &mut Settings, findings: &mut Findings) {
    let is_unaware = matches!(settings.tls.mode, Some((TlsMode::Auto, _)))
        && !has_tls_files(settings)
        && raw.iter().all(|value| value.name != "security.insecure");
    if is_unaware
        && let Some((key, address, at)) = exposed_listener(settings)
        && let Some((data_dir, _)) = &settings.node.data_dir
        && is_exempt(data_dir).unwrap_or_else(|error| {
            let text = format!("cannot determine whether this node may run without TLS: {error}");
            findings.warn(at, text);
            false
        })
    {
        let text = format!(
            "listen.{key} is {address}, so other machines can connect without TLS; this is \
             allowed because this cluster was formed before release 0.3.0; turn on TLS, or set \
             security.insecure = true on a private network"
        );
        findings.warn(at, text);
        settings.security.insecure = Some((true, at));
        if let Some((hosts, _)) = &mut settings.admin.hosts {
            hosts.push(ANY_HOST.to_owned());
        }
    }
}

fn is_exempt(data_dir: &Path) -> Result<bool, OpenError> {
    let formed = Identity::read(data_dir)?.filter(|identity| !identity.cluster_id.is_empty());
    let adoption = formed.and_then(|identity| AdoptRequest::decode(identity.members).ok());
    Ok(adoption.is_some_and(|adoption| may_be_exempt(&adoption)))
}

/// Whether the node that has stored `adoption` is exempt, provided that its cluster is formed.
pub(crate) fn may_be_exempt(adoption: &AdoptRequest) -> bool {
    adoption.feature_level < LEVEL_RESULT_LIMITS && !adoption.exists && !adoption.closed_by_default
}
