//! Certificates, tokens, contexts, the access file and the audit log.

pub(crate) mod access;
pub(crate) mod args;
pub(crate) mod audit;
pub(crate) mod authority;
pub(crate) mod cert;
pub(crate) mod contexts;
pub(crate) mod token;
