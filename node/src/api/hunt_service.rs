//! `HuntService`: the state of hunts.

use std::sync::Arc;

use huntlog_machine::View;
use huntlog_proto::v1;
use huntlog_proto::v1::hunt_service_server::HuntService;
use huntlog_raft::PartitionId;
use tonic::{Request, Response, Status};

use super::reading::{read_mark, staleness};
use crate::answers::{ApiError, Operation};
use crate::gate::{Call, NodeContext};
use crate::limits;
use crate::wire::{
    Sight, clue_stats_to_proto, consistency_from_proto, fill_page, find_hunt, find_player, hunt_id,
    hunt_to_proto, page, page_size_within, player_id, player_to_proto, row_to_proto,
    summary_to_proto, timestamp_of_ms,
};

/// The `HuntService` of a node.
pub(crate) struct HuntApi {
    context: Arc<NodeContext>,
}

impl HuntApi {
    /// Creates the service for `context`.
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self { context }
    }

    /// Returns a state that is recent enough for a query. It is an immutable view, so that
    /// a long answer does not hold up apply.
    async fn view(
        &self,
        partition: PartitionId,
        consistency: Option<v1::Consistency>,
        call: &Call,
    ) -> Result<(View, v1::AsOf), ApiError> {
        let partition = self.context.to_read(partition)?;
        let level = consistency_from_proto(consistency);
        read_mark(&partition, level, call).await?;
        let staleness = staleness(&partition, level).await;
        let view = partition.replica().machine().view().clone();
        let as_of = v1::AsOf {
            partition: view.partition().0,
            offset: view.end_offset(),
            time: Some(timestamp_of_ms(view.time_ms())),
            staleness,
        };
        Ok((view, as_of))
    }

    async fn hunt(
        &self,
        request: v1::GetHuntRequest,
        call: Call,
    ) -> Result<v1::GetHuntResponse, ApiError> {
        hunt_id(&request.hunt)?;
        call.caller.check_hunt(&request.hunt, "hunt")?;
        let (view, as_of) = self
            .view(PartitionId(request.partition), request.consistency, &call)
            .await?;
        let hunt = find_hunt(&view, &request.hunt).ok_or(ApiError::HuntUnknown(request.hunt))?;
        let mut hunt = hunt_to_proto(hunt);
        Sight::of(&call.caller.identity).redact_definition(&mut hunt.definition);
        Ok(v1::GetHuntResponse {
            hunt: Some(hunt),
            as_of: Some(as_of),
        })
    }

    async fn hunts(
        &self,
        request: v1::ListHuntsRequest,
        call: Call,
    ) -> Result<v1::ListHuntsResponse, ApiError> {
        let page = page(request.page_size, &request.page_token)?;
        let (view, as_of) = self
            .view(PartitionId(request.partition), request.consistency, &call)
            .await?;
        let hunts = view
            .hunts(page.after.as_deref(), usize::MAX)
            .filter(|hunt| call.caller.identity.reaches_hunt(hunt.id()))
            .map(summary_to_proto);
        let (hunts, next_page_token) = fill_page(hunts, page.size, |hunt| &hunt.id);
        Ok(v1::ListHuntsResponse {
            hunts,
            next_page_token,
            as_of: Some(as_of),
        })
    }

    async fn player(
        &self,
        request: v1::GetPlayerRequest,
        call: Call,
    ) -> Result<v1::GetPlayerResponse, ApiError> {
        player_id(&request.hunt, &request.player)?;
        call.caller.check_hunt(&request.hunt, "hunt")?;
        let (view, as_of) = self
            .view(PartitionId(request.partition), request.consistency, &call)
            .await?;
        let Some(hunt) = find_hunt(&view, &request.hunt) else {
            return Err(ApiError::HuntUnknown(request.hunt));
        };
        let Some(player) = find_player(hunt, &request.player) else {
            return Err(ApiError::PlayerUnknown {
                hunt: request.hunt,
                player: request.player,
            });
        };
        Ok(v1::GetPlayerResponse {
            player: Some(player_to_proto(player)),
            as_of: Some(as_of),
        })
    }

    async fn scoreboard(
        &self,
        request: v1::GetScoreboardRequest,
        call: Call,
    ) -> Result<v1::GetScoreboardResponse, ApiError> {
        hunt_id(&request.hunt)?;
        call.caller.check_hunt(&request.hunt, "hunt")?;
        let size = page_size_within(request.page_size, limits::SCOREBOARD_ROWS_MAX)?;
        let (view, as_of) = self
            .view(PartitionId(request.partition), request.consistency, &call)
            .await?;
        let hunt = find_hunt(&view, &request.hunt).ok_or(ApiError::HuntUnknown(request.hunt))?;
        let scoreboard = hunt.scoreboard(request.skip, size);
        Ok(v1::GetScoreboardResponse {
            rows: scoreboard.rows.iter().map(row_to_proto).collect(),
            total: scoreboard.total,
            clues: hunt.clue_stats().map(clue_stats_to_proto).collect(),
            as_of: Some(as_of),
        })
    }
}

/// Converts a result to a response or a status.
fn answer<A>(result: Result<A, ApiError>) -> Result<Response<A>, Status> {
    result
        .map(Response::new)
        .map_err(|error| error.into_status(Operation::Read))
}

#[tonic::async_trait]
impl HuntService for HuntApi {
    async fn get_hunt(
        &self,
        request: Request<v1::GetHuntRequest>,
    ) -> Result<Response<v1::GetHuntResponse>, Status> {
        let call = Call::of(&request);
        answer(self.hunt(request.into_inner(), call).await)
    }

    async fn list_hunts(
        &self,
        request: Request<v1::ListHuntsRequest>,
    ) -> Result<Response<v1::ListHuntsResponse>, Status> {
        let call = Call::of(&request);
        answer(self.hunts(request.into_inner(), call).await)
    }

    async fn get_player(
        &self,
        request: Request<v1::GetPlayerRequest>,
    ) -> Result<Response<v1::GetPlayerResponse>, Status> {
        let call = Call::of(&request);
        answer(self.player(request.into_inner(), call).await)
    }

    async fn get_scoreboard(
        &self,
        request: Request<v1::GetScoreboardRequest>,
    ) -> Result<Response<v1::GetScoreboardResponse>, Status> {
        let call = Call::of(&request);
        answer(self.scoreboard(request.into_inner(), call).await)
    }
}
