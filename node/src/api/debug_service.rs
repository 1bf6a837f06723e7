//! `DebugService`: a node's responses about itself.

use std::sync::Arc;
use std::time::SystemTime;

use huntlog_proto::v1;
use huntlog_proto::v1::debug_service_server::DebugService;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

use super::read::duration_to_proto;
use crate::auth::Caller;
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::platform::describe_host;
use crate::routing::{Call, NodeContext};
use crate::transport::handlers;
use crate::wire::page_size_within;

pub(crate) struct DebugApi {
    context: Arc<NodeContext>,
    started: Instant,
    /// Serializes the disk access of `DescribeHost`, so that a hung disk blocks at most one
    /// thread.
    describing: Arc<Mutex<()>>,
    /// Lets only one `GetDiagnostics` call at a time queue for the metrics, so that these calls
    /// cannot starve the scrapers of `/metrics`.
    scraping: Mutex<()>,
}

impl DebugApi {
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self {
            context,
            started: Instant::now(),
            describing: Arc::default(),
            scraping: Mutex::default(),
        }
    }
}

impl DebugService for DebugApi {
    handlers! { DebugApi:
        get_diagnostics(v1::GetDiagnosticsRequest) -> v1::GetDiagnosticsResponse;
        list_log_lines(v1::ListLogLinesRequest) -> v1::ListLogLinesResponse;
        list_audit_lines(v1::ListAuditLinesRequest) -> v1::ListAuditLinesResponse;
        describe_host(v1::DescribeHostRequest) -> v1::DescribeHostResponse;
    }
}

impl DebugApi {
    async fn get_diagnostics(
        &self,
        request: Request<v1::GetDiagnosticsRequest>,
    ) -> Result<Response<v1::GetDiagnosticsResponse>, Status> {
        let (metrics, health) = (self.context.metrics(), self.context.health());
        let _turn = self.scraping.lock().await;
        let scraped = metrics.scrape(health).await;
        let state = health.state();
        let conditions =
            state
                .reports()
                .map(|(condition, partition, message)| v1::ReportedCondition {
                    code: condition.row().id.to_owned(),
                    partition: partition.map(|id| id.0),
                    message: message.clone(),
                });
        let (age, earlier) = metrics.recent.earlier_metrics().unzip();
        // The series of groups tell of hunts that may be out of the caller's scope.
        let is_unlimited = Caller::of(&request).identity.hunts.is_everything();
        let in_scope = |metrics: String| match is_unlimited {
            true => metrics,
            false => (metrics.split_inclusive('\n'))
                .filter(|line| !line.contains("group=\""))
                .collect(),
        };
        Ok(Response::new(v1::GetDiagnosticsResponse {
            conditions: conditions.collect(),
            metrics: in_scope(scraped),
            earlier_metrics: in_scope(earlier.unwrap_or_default()),
            earlier_metrics_age: age.and_then(duration_to_proto),
            uptime: duration_to_proto(self.started.elapsed()),
            clock: Some(SystemTime::now().into()),
            config_json: serde_json::Value::from_iter(
                Caller::of(&request).security.config.values(),
            )
            .to_string(),
        }))
    }

    async fn list_log_lines(
        &self,
        request: Request<v1::ListLogLinesRequest>,
    ) -> Result<Response<v1::ListLogLinesResponse>, Status> {
        let request = request.into_inner();
        let recent = &self.context.metrics().recent;
        let ring = match request.slow_requests {
            true => &recent.slow_requests,
            false => &recent.lines,
        };
        let (lines, older) = ring.page_before(request.before.unwrap_or(u64::MAX));
        Ok(Response::new(v1::ListLogLinesResponse { lines, older }))
    }

    async fn list_audit_lines(
        &self,
        request: Request<v1::ListAuditLinesRequest>,
    ) -> Result<Response<v1::ListAuditLinesResponse>, Status> {
        let listed = async {
            let count = page_size_within(request.get_ref().page_size, limits::PAGE_ITEMS_MAX)?;
            Caller::of(&request).security.audit.last_lines(count).await
        };
        let lines = listed
            .await
            .map_err(|error| error.into_status(Operation::Read))?;
        Ok(Response::new(v1::ListAuditLinesResponse { lines }))
    }

    async fn describe_host(
        &self,
        request: Request<v1::DescribeHostRequest>,
    ) -> Result<Response<v1::DescribeHostResponse>, Status> {
        let data_dir = Caller::of(&request).security.config.node.data_dir.clone();
        let described = async {
            let turn = self.describing.clone().lock_owned().await;
            huntlog_raft::blocking::spawn_blocking(move || (describe_host(&data_dir), turn)).await
        };
        match timeout_at(Call::of(&request).deadline, described).await {
            Ok(Ok((text, _))) => Ok(Response::new(v1::DescribeHostResponse { text })),
            Ok(Err(_)) => Err(ApiError::Dropped.into_status(Operation::Read)),
            Err(_) => Err(ApiError::Deadline.into_status(Operation::Read)),
        }
    }
}
