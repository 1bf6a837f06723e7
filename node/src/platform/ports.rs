//! A node's ports, and the error when a node cannot listen on one.

use std::io;
use std::net::SocketAddr;

use crate::config::{self, ListenConfig};

/// One of a node's ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// gRPC for clients.
    Client,
    /// gRPC for the other nodes.
    Peer,
    /// HTTP for metrics and probes.
    Admin,
}

impl Port {
    /// Returns the port's name in metrics and in the audit log.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
            Self::Admin => "admin",
        }
    }

    /// Returns the address of this port in `listen`.
    pub fn address(self, listen: &ListenConfig) -> SocketAddr {
        match self {
            Self::Client => listen.client,
            Self::Peer => listen.peer,
            Self::Admin => listen.admin,
        }
    }

    /// Returns the configuration key of this port's address.
    fn key(self) -> &'static str {
        match self {
            Self::Client => "listen.client",
            Self::Peer => "listen.peer",
            Self::Admin => "listen.admin",
        }
    }
}

/// The error when a node cannot listen on a port.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot listen on {address}: {source}; {advice} {key} (--{flag})",
    advice = advice(source),
    key = .port.key(),
    flag = config::flag(.port.key()),
)]
pub struct BindError {
    /// The port's purpose.
    pub port: Port,
    /// The configured address.
    pub address: SocketAddr,
    /// The system's error.
    pub source: io::Error,
}

fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "stop the process that has it (perhaps this node, running already), or change"
        }
        io::ErrorKind::AddrNotAvailable => "use an address of this machine in",
        io::ErrorKind::PermissionDenied => {
            "use a port from 1024 up, or give the process CAP_NET_BIND_SERVICE; the port is set by"
        }
        _ => "check",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::{Listen, OsPlatform, Platform as _};

    async fn listen_on(admin: SocketAddr) -> Result<Box<dyn Listen>, BindError> {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listen = ListenConfig {
            metrics_open: false,
            client: any,
            peer: any,
            admin,
        };
        OsPlatform.bind(&listen, Port::Admin).await
    }

    #[tokio::test]
    async fn a_port_that_is_taken_is_named_with_its_key() {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let holder = listen_on(any).await.expect("a free port");
        let address = holder.local_addr().expect("bound");

        let error = listen_on(address).await;
        let error = error.expect_err("the port is taken");
        assert_eq!(error.source.kind(), io::ErrorKind::AddrInUse);
        let text = error.to_string();
        for part in [
            address.to_string().as_str(),
            "listen.admin",
            "--listen-admin",
            "stop the process",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[tokio::test]
    async fn an_address_of_another_machine_is_named() {
        // No computer has an address in TEST-NET-1 (RFC 5737).
        let elsewhere = SocketAddr::from(([192, 0, 2, 1], 7652));
        let error = listen_on(elsewhere).await;
        let text = error.expect_err("not ours").to_string();
        assert!(text.contains("an address of this machine"), "{text}");
    }

    #[test]
    fn a_privileged_port_says_what_to_do() {
        let error = BindError {
            port: Port::Client,
            address: SocketAddr::from(([127, 0, 0, 1], 80)),
            source: io::Error::from(io::ErrorKind::PermissionDenied),
        };
        let text = error.to_string();
        assert!(text.contains("from 1024 up"), "{text}");
        assert!(text.contains("--listen-client"), "{text}");
    }
}
