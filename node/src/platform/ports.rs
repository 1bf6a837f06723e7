//! A node's ports, and the error when a node cannot listen on one.

use std::io;
use std::net::SocketAddr;

use futures::future::try_join3;
use tokio::time::{Instant, sleep};

use super::{Listen, Platform};
use crate::config::{self, ListenConfig};
use crate::limits;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Client,
    /// gRPC for the other nodes.
    Peer,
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

    pub fn address(self, listen: &ListenConfig) -> SocketAddr {
        match self {
            Self::Client => listen.client,
            Self::Peer => listen.peer,
            Self::Admin => listen.admin,
        }
    }

    /// Returns the configuration key of this port's address.
    fn key(self) -> String {
        format!("listen.{}", self.label())
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot listen on {address}: {source}; {advice} {key} (--{flag})",
    advice = advice(source),
    key = self.port.key(),
    flag = config::flag(&self.port.key()),
)]
pub struct BindError {
    pub port: Port,
    pub address: SocketAddr,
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

/// Binds the client, peer and admin port. Waits up to [`limits::LISTEN_ADDRESS_WAIT`] for addresses
/// that the machine does not have yet. No port stays bound meanwhile, since nothing would serve it.
pub(crate) async fn bind_ports(
    platform: &dyn Platform,
    listen: &ListenConfig,
) -> Result<[Box<dyn Listen>; 3], BindError> {
    let deadline = Instant::now() + limits::LISTEN_ADDRESS_WAIT;
    let bind = |port| platform.bind(listen, port);
    let mut awaited = None;
    loop {
        let bound = try_join3(bind(Port::Client), bind(Port::Peer), bind(Port::Admin)).await;
        let error = match bound {
            Ok(ports) => return Ok(ports.into()),
            Err(error) => error,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        if error.source.kind() != io::ErrorKind::AddrNotAvailable || left.is_zero() {
            return Err(error);
        }
        if awaited.replace(error.port) != Some(error.port) {
            tracing::warn!(
                address = %error.address,
                key = error.port.key(),
                "waiting up to {left:.0?} for this machine to get the listen address"
            );
        }
        sleep(limits::LISTEN_RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;

    use super::*;
    use crate::platform::OsPlatform;

    /// A machine on which every bind fails in the same way.
    struct Failing(io::ErrorKind);

    impl Platform for Failing {
        fn bind<'a>(
            &'a self,
            listen: &'a ListenConfig,
            port: Port,
        ) -> BoxFuture<'a, Result<Box<dyn Listen>, BindError>> {
            Box::pin(std::future::ready(Err(BindError {
                port,
                address: port.address(listen),
                source: self.0.into(),
            })))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_missing_address_is_waited_for_and_the_wait_ends() {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listen = ListenConfig {
            metrics_open: false,
            client: any,
            peer: any,
            admin: any,
        };
        let wait = limits::LISTEN_ADDRESS_WAIT.as_secs();
        for (kind, seconds) in [
            (io::ErrorKind::AddrNotAvailable, wait),
            (io::ErrorKind::AddrInUse, 0),
            (io::ErrorKind::PermissionDenied, 0),
        ] {
            let began = Instant::now();
            let bound = bind_ports(&Failing(kind), &listen).await;
            assert_eq!(bound.expect_err("it fails").source.kind(), kind);
            assert_eq!(began.elapsed().as_secs(), seconds, "{kind}");
        }
    }

    async fn listen_on(admin: SocketAddr) -> Result<Box<dyn Listen>, BindError> {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listen = ListenConfig {
            metrics_open: false,
            client: any,
            peer: any,
            admin,
        };
        OsPlatform::default().bind(&listen, Port::Admin).await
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
        // No host has an address in TEST-NET-1 (RFC 5737).
        let elsewhere = SocketAddr::from(([192, 0, 2, 1], 7652));
        let error = listen_on(elsewhere).await;
        let text = error.expect_err("not ours").to_string();
        assert!(text.contains("an address of this machine"), "{text}");
    }

    #[test]
    fn a_privileged_port_error_suggests_a_remedy() {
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
