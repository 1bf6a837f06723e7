//! Environment variables that look like huntlog's, but are not.

use std::ffi::OsStr;

/// Whether Kubernetes or Docker has set this variable to describe a service, as in
/// `HUNTLOG_PORT=tcp://10.0.0.1:7650` for a service named `huntlog`.
pub fn is_service_link(name: &str, value: &OsStr) -> bool {
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.contains("_PORT_") && name.contains("_TCP"))
        || (name.ends_with("_PORT") && value.as_encoded_bytes().starts_with(b"tcp://"))
}
