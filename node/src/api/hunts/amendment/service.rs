//! `AmendmentService`: admits an amendment, and takes it to the leader.

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use huntlog_proto::v1;
use huntlog_proto::v1::amendment_service_client::AmendmentServiceClient;
use huntlog_proto::v1::amendment_service_server::AmendmentService;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};

use super::Amendment;
use crate::errors::{ApiError, refused};
use crate::limits;
use crate::routing::{Call, Hop, NodeContext, Route};
use crate::transport::handlers;
use crate::wire::amendment_from_proto;

type Reports = BoxStream<'static, Result<v1::AmendResponse, Status>>;

pub(crate) struct AmendmentApi {
    context: Arc<NodeContext>,
}

impl AmendmentApi {
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self { context }
    }

    async fn start(&self, request: v1::AmendRequest, call: Call) -> Result<Reports, ApiError> {
        let what_if = amendment_from_proto(&request)?;
        call.caller.check_hunt(&what_if.hunt, "what_if.hunt")?;
        call.caller.check_session(&request.session)?;
        // The leader audits the events, but only this node knows the caller's address.
        if !request.confirmation.is_empty() && !call.forwarded {
            let (session, hunt) = (&request.session, &what_if.hunt);
            call.caller
                .note_append(format!("session={session:?}; hunt={hunt:?} Amend"));
        }
        let context = self.context.clone();
        let partition =
            context.to_write(context.partitions().layout().partition_of(&what_if.hunt))?;

        if let Route::Forward(leader) = Route::of(&partition, call.forwarded)? {
            let permit = context
                .budgets()
                .reserve_relayed_query(call.deadline)
                .await?;
            let hop = Hop::to_leader(context.peers(), &partition, leader);
            let send = async |channel, request| {
                AmendmentServiceClient::new(channel)
                    .max_decoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
                    .amend(request)
                    .await
            };
            let reports = hop.send(&call, request, send).await?;
            let failed = move |status| {
                // The stream counts as a relayed query until it ends.
                let _permit = &permit;
                refused(hop.failure(&status))
            };
            return Ok(reports.map_err(failed).boxed());
        }

        // Only the latest report is kept, so a caller that does not read cannot hold up the leader.
        let (reports, receiver) = watch::channel(Ok(v1::AmendResponse::default()));
        let amendment = Amendment {
            context,
            partition,
            call,
            request,
            what_if,
            hold_max: limits::AMENDMENT_HOLD_MAX,
            has_proposed: false.into(),
            reports,
        };
        tokio::spawn(Arc::new(amendment).run());
        Ok(WatchStream::new(receiver).boxed())
    }
}

impl AmendmentService for AmendmentApi {
    type AmendStream = Reports;

    handlers! { AmendmentApi:
        amend(v1::AmendRequest) -> Reports;
    }
}

impl AmendmentApi {
    async fn amend(&self, request: Request<v1::AmendRequest>) -> Result<Response<Reports>, Status> {
        let call = Call::of(&request);
        let reports = self.start(request.into_inner(), call).await;
        reports.map(Response::new).map_err(refused)
    }
}
