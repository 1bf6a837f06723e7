//! Checks that a fault has an observable effect. Only then does it count as injected
//! ("landed").

use std::io;
use std::sync::Arc;
use std::time::Duration;

use huntlog_tls::tokio_rustls::TlsConnector;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::super::target::Target;
use super::injector::{FaultError, Hold, Injected, Injector};
use crate::metrics::gauge;

/// The polling interval. Nothing signals when a fault takes effect.
const POLL: Duration = Duration::from_millis(50);
/// The time limit for fetching a node's metrics.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// The metric for the difference between a node's clock and the others'.
const SKEW: &str = "huntlog_clock_skew_seconds";
/// The allowed difference between [`SKEW`] and the offset that the harness has set.
const SKEW_SLACK_SECONDS: f64 = 5.0;

impl Injector {
    /// Waits until the fault shows an effect; false if there is none by `until`.
    pub(super) async fn has_effect(
        &mut self,
        injected: &Injected,
        until: Instant,
    ) -> Result<bool, FaultError> {
        if let Hold::Empty(_) = injected.hold {
            return Ok(self.meets_the_others(injected.nodes[0]).await);
        }
        loop {
            if self.shows(injected).await? {
                return Ok(true);
            }
            if Instant::now() >= until {
                return Ok(false);
            }
            sleep(POLL).await;
        }
    }

    async fn shows(&self, injected: &Injected) -> Result<bool, FaultError> {
        match &injected.hold {
            // These faults show their effect at once, or are checked when they are
            // healed.
            Hold::Nothing
            | Hold::Restarting
            | Hold::Ended
            | Hold::Paused
            | Hold::Empty(_)
            | Hold::Flipped { named: true, .. } => Ok(true),
            Hold::Rules | Hold::Flapping | Hold::Graph(_) => Ok(self.dropped_frames()? > 0),
            Hold::Bandwidth(..) => self.is_limited(&injected.nodes),
            Hold::SlowLinks | Hold::HeldLinks(..) => {
                Ok(self.links.as_ref().is_some_and(|links| links.delayed() > 0))
            }
            Hold::Cut { dropped_before, .. } => Ok(self.middlebox()?.dropped() > *dropped_before),
            Hold::Clock(_, seconds) => Ok(self.clock_is_off(injected.nodes[0], *seconds).await),
            Hold::Slow(injection) => Ok(injection.count() > 0),
            Hold::Lie(injections) => Ok(injections.iter().any(|one| one.count() > 0)),
            Hold::Ballast(_) => {
                let id = injected.nodes[0];
                Ok(self.has_ended(id).await || self.disk_is_full(id).await)
            }
            // For these faults, the only visible effect is that the node exits.
            Hold::Failing(_) | Hold::Flipped { named: false, .. } => {
                Ok(self.has_ended(injected.nodes[0]).await)
            }
        }
    }

    async fn has_ended(&self, id: u64) -> bool {
        let mut cluster = self.cluster.lock().await;
        cluster.find(id).is_some_and(|node| node.has_ended())
    }

    async fn clock_is_off(&self, id: u64, by_seconds: i32) -> bool {
        gauge(&self.metrics_of(id).await, SKEW)
            .is_some_and(|seconds| (seconds - f64::from(by_seconds)).abs() <= SKEW_SLACK_SECONDS)
    }

    async fn disk_is_full(&self, id: u64) -> bool {
        let metrics = self.metrics_of(id).await;
        let free = gauge(&metrics, "huntlog_disk_free_bytes");
        let floor = gauge(&metrics, "huntlog_disk_floor_bytes");
        free.zip(floor).is_some_and(|(free, floor)| free < floor)
    }

    /// Returns an empty text if the node does not answer, so that it shows no effect.
    async fn metrics_of(&self, id: u64) -> String {
        let address = {
            let mut cluster = self.cluster.lock().await;
            cluster.find(id).map(|node| node.spec().admin_address())
        };
        let Some(address) = address else {
            return String::new();
        };
        let metrics = timeout(ANSWER_LIMIT, metrics(&address, &self.stage.target)).await;
        metrics.ok().and_then(Result::ok).unwrap_or_default()
    }
}

/// Reads a node's metrics as text.
async fn metrics(address: &str, target: &Target) -> io::Result<String> {
    let stream = TcpStream::connect(address).await?;
    let Some(connector) = &target.connector else {
        return request_metrics(stream, address).await;
    };
    let mut config = connector.config().clone();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let host = stream.peer_addr()?.ip().into();
    let connecting = TlsConnector::from(Arc::new(config)).connect(host, stream);
    request_metrics(connecting.await?, address).await
}

async fn request_metrics(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    address: &str,
) -> io::Result<String> {
    crate::http_exchange(stream, &format!("GET /metrics HTTP/1.1\r\nHost: {address}")).await
}
