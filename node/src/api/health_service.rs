//! The standard health service, which reports the node's readiness for every service.

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health as HealthService;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::telemetry::{Health, HealthState};

/// The gRPC health service. It responds for each of the node's services, and for the empty
/// service name, which means the whole node.
#[derive(Debug)]
pub(crate) struct HealthApi {
    health: Health,
    services: &'static [&'static str],
    stop: CancellationToken,
}

impl HealthApi {
    /// Creates a service that responds for `services` from `health`, until `stop`.
    pub(crate) fn new(
        health: Health,
        services: &'static [&'static str],
        stop: CancellationToken,
    ) -> Self {
        Self {
            health,
            services,
            stop,
        }
    }

    fn knows(&self, service: &str) -> bool {
        service.is_empty() || self.services.contains(&service)
    }
}

fn status(state: &HealthState) -> ServingStatus {
    if state.is_ready() {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}

#[tonic::async_trait]
impl HealthService for HealthApi {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        if !self.knows(&request.into_inner().service) {
            return Err(Status::not_found("this node has no such service"));
        }
        Ok(Response::new(response(status(&self.health.state()))))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    /// Streams the current status and every change of it, until the node stops.
    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let statuses = if self.knows(&request.into_inner().service) {
            let mut last = None;
            WatchStream::new(self.health.watch())
                .map(|state| status(&state))
                .filter(move |status| {
                    let changed = last.replace(*status) != Some(*status);
                    std::future::ready(changed)
                })
                .boxed()
        } else {
            // The protocol keeps the stream open, because the service may appear later.
            stream::iter([ServingStatus::ServiceUnknown])
                .chain(stream::pending())
                .boxed()
        };
        let responses = statuses
            .map(|status| Ok(response(status)))
            .take_until(self.stop.clone().cancelled_owned().boxed());
        Ok(Response::new(responses.boxed()))
    }
}

#[cfg(test)]
mod tests {
    use huntlog_raft::PartitionId;
    use tonic::Code;

    use super::*;
    use crate::telemetry::Condition;

    const SERVICES: [&str; 1] = ["a.Service"];

    fn of(service: &str) -> Request<HealthCheckRequest> {
        Request::new(HealthCheckRequest {
            service: service.to_owned(),
        })
    }

    #[tokio::test]
    async fn service_health_follows_node_readiness() {
        let health = Health::starting();
        let stop = CancellationToken::new();
        let api = HealthApi::new(health.clone(), &SERVICES, stop.clone());
        let mut watched = api
            .watch(of("a.Service"))
            .await
            .expect("known")
            .into_inner();
        let mut next = async || {
            let response = watched.next().await?;
            Some(response.expect("no error").status())
        };
        assert_eq!(next().await, Some(ServingStatus::NotServing));
        // No update is sent when only the reason changes and the status stays the same.
        health.report(Condition::NoLeader, Some(PartitionId(0)), "none");
        health.resolve(Condition::Starting, None);
        health.resolve(Condition::NoLeader, Some(PartitionId(0)));
        assert_eq!(next().await, Some(ServingStatus::Serving));
        for service in ["", "a.Service"] {
            let response = api.check(of(service)).await.expect("known").into_inner();
            assert_eq!(response.status(), ServingStatus::Serving);
        }
        stop.cancel();
        assert_eq!(next().await, None);
    }

    #[tokio::test]
    async fn an_unknown_service_is_not_found_but_can_be_watched() {
        let stop = CancellationToken::new();
        let api = HealthApi::new(Health::starting(), &SERVICES, stop.clone());
        let refused = api.check(of("b.Service")).await.expect_err("unknown");
        assert_eq!(refused.code(), Code::NotFound);
        let mut watched = api.watch(of("b.Service")).await.expect("open").into_inner();
        let response = watched.next().await.expect("one").expect("no error");
        assert_eq!(response.status(), ServingStatus::ServiceUnknown);
        assert!(watched.next().now_or_never().is_none(), "it stays open");
        stop.cancel();
        assert!(watched.next().await.is_none());
    }
}
