//! Authentication and authorisation: certificates, tokens, scopes and the audit log. The crate
//! `huntlog-access` parses the access file.

mod audit;
mod audit_file;
mod caller;
mod certificates;
mod connections;
mod expiry;
mod policy;
mod security;

pub(crate) use audit::{Audit, AuditJob, AuditLine};
pub(crate) use caller::Caller;
pub(crate) use certificates::Certificates;
pub(crate) use connections::{ConnectionAuth, Handshake};
pub(crate) use policy::{Policy, PolicyError};
pub(crate) use security::Security;
