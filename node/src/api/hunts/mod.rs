//! `HuntService`: the state of hunts.

pub(super) mod amendment;
mod kept_views;
mod list;
mod past;
mod scoreboard_history;

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _};
use huntlog_machine::{Hunt, composed};
use huntlog_proto::v1;
use huntlog_proto::v1::hunt_service_server::HuntService;
use huntlog_raft::PartitionId;
use tonic::{Request, Response, Status};

use super::read::respond;
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::partition::Person;
use crate::routing::{Call, NodeContext};
use crate::transport::handlers;
use crate::wire::{
    Visibility, clue_stats_to_proto, fill_page, find_player, frozen_hunt_to_proto, hunt_id,
    hunt_to_proto, page, page_size_within, player_id, player_to_proto, rows_to_proto,
};
use kept_views::{KeptViews, is_pinned};
use list::{client, list_hunts};
use past::{Queried, Seen};
use scoreboard_history::{HistoryStream, start_history};

pub(crate) struct HuntApi {
    context: Arc<NodeContext>,
    views: KeptViews,
}

impl HuntApi {
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self {
            context,
            views: KeptViews::default(),
        }
    }

    /// Checks the id and the caller's scope, and returns the partition of `hunt`. The partition
    /// `named` in the request only has to exist, so that a client unaware of partitions can query
    /// every hunt.
    fn admit(&self, hunt: &str, named: u32, call: &Call) -> Result<PartitionId, ApiError> {
        hunt_id(hunt)?;
        call.caller.check_hunt(hunt, "hunt")?;
        self.context.check_partition(PartitionId(named))?;
        Ok(self.context.partitions().layout().partition_of(hunt))
    }

    fn location(&self, hunt: &str, call: &Call) -> Result<v1::LocateHuntResponse, ApiError> {
        hunt_id(hunt)?;
        call.caller.check_hunt(hunt, "hunt")?;
        // A node that has not joined its cluster may be configured with the wrong partition count.
        self.context.check_started()?;
        let layout = self.context.partitions().layout();
        Ok(v1::LocateHuntResponse {
            partition: layout.partition_of(hunt).0,
            partition_count: layout.original,
        })
    }

    async fn hunt(
        &self,
        request: &v1::GetHuntRequest,
        call: &Call,
    ) -> Queried<v1::GetHuntResponse> {
        let partition = self.admit(&request.hunt, request.partition, call)?;
        let (id, at, consistency) = (&request.hunt, request.at, request.consistency);
        let public = request.public_view;
        let seen = past::see(&self.context, partition, id, at, consistency, public, call).await?;
        // An unfinished amendment keeps its new definition from the public too.
        let is_amending = seen.present.amending().is_some_and(|it| it.has_frozen);
        let mut response = match seen.as_of.frozen && seen.as_of.public_view && !is_amending {
            true => frozen_hunt_to_proto(&seen.present, &seen.hunt),
            false => hunt_to_proto(&seen.hunt),
        };
        let visibility = Visibility::of(&call.caller.identity).or_public(public);
        visibility.redact_hunt(&seen.hunt, &mut response);
        Ok(v1::GetHuntResponse {
            hunt: Some(response),
            as_of: Some(seen.as_of),
        })
    }

    async fn player(
        &self,
        request: &v1::GetPlayerRequest,
        call: &Call,
    ) -> Queried<v1::GetPlayerResponse> {
        player_id(&request.hunt, &request.player)?;
        let partition = self.admit(&request.hunt, request.partition, call)?;
        let (id, at, consistency) = (&request.hunt, request.at, request.consistency);
        let seen = past::see(&self.context, partition, id, at, consistency, false, call).await?;
        let player = find_player(&seen.hunt, &request.player);
        let is_found = player.is_some()
            || request.search_events
                && self
                    .may_have_events(partition, &seen.hunt, request, call)
                    .await?;
        if !is_found {
            let (hunt, player) = (request.hunt.clone(), request.player.clone());
            return Err(ApiError::PlayerUnknown { hunt, player }.into());
        }
        Ok(v1::GetPlayerResponse {
            player: player.map(|it| player_to_proto(it, &seen.present, seen.time_ms)),
            as_of: Some(seen.as_of),
        })
    }

    /// Searches the log for an event with the id that `request` names, for half of the call's time.
    async fn may_have_events(
        &self,
        partition: PartitionId,
        hunt: &Hunt,
        request: &v1::GetPlayerRequest,
        call: &Call,
    ) -> Result<bool, ApiError> {
        let person = Person {
            hunt: hunt.id().to_owned(),
            ids: [
                request.player.clone(),
                composed(&request.player).into_owned(),
            ],
        };
        let now = tokio::time::Instant::now();
        let deadline = now + call.deadline.saturating_duration_since(now) / 2;
        let partition = self.context.to_read(partition)?;
        let pool = self.context.read_pool();
        Ok(partition.may_have_events_of(&person, pool, deadline).await)
    }

    /// Returns the hunt that a page shows. A later page that names the revision of its list as its moment
    /// needs no replay if the list's view is kept.
    async fn see_page<F: Future<Output = Queried<Seen>>>(
        &self,
        at: Option<v1::Moment>,
        view_revision: Option<u64>,
        call: &Call,
        see: impl Fn(Option<v1::Moment>) -> F,
    ) -> Queried<Seen> {
        let of_list = view_revision.map(|revision| v1::Moment {
            moment: Some(v1::moment::Moment::Revision(revision)),
            ..Default::default()
        });
        if at.is_none() {
            let now = see(None).await?;
            return Ok(self.views.find(&now, view_revision).unwrap_or(now));
        }
        if at == of_list {
            call.caller.check_past()?;
            let kept = self.views.find(&see(None).await?, view_revision);
            // The public view has no past.
            if let Some(kept) = kept.filter(|it| !it.as_of.public_view) {
                return Ok(kept);
            }
        }
        see(at).await
    }

    async fn players(
        &self,
        request: &v1::ListPlayersRequest,
        call: &Call,
    ) -> Queried<v1::ListPlayersResponse> {
        let partition = self.admit(&request.hunt, 0, call)?;
        let page = page(request.page_size, &request.page_token)?;
        let (id, at, consistency) = (&request.hunt, request.at, request.consistency);
        let see = |at| past::see(&self.context, partition, id, at, consistency, false, call);
        let seen = self.see_page(at, request.view_revision, call, see).await?;
        let is_large = page.size > limits::PAGE_ITEMS_DEFAULT;
        let _turn = self.context.turn_to_respond(is_large).await?;
        let after = page.after.unwrap_or_default();
        let players = (seen.hunt.players_after(&after))
            .map(|player| player_to_proto(player, &seen.present, seen.time_ms));
        let (players, next_page_token) = fill_page(players, page.size, |player| &player.id);
        if is_pinned(&seen, request.view_revision, after.is_empty()) {
            let replica = self.context.to_read(partition)?;
            let has_more = !next_page_token.is_empty();
            let is_asked = !call.is_over_http || !after.is_empty();
            self.views.keep(
                &seen,
                is_asked,
                after.is_empty(),
                has_more,
                &replica.folds().memory,
            );
        }
        Ok(v1::ListPlayersResponse {
            players,
            next_page_token,
            total: seen.hunt.player_count(),
            as_of: Some(seen.as_of),
        })
    }

    async fn scoreboard(
        &self,
        request: &v1::GetScoreboardRequest,
        call: &Call,
    ) -> Queried<v1::GetScoreboardResponse> {
        let partition = self.admit(&request.hunt, request.partition, call)?;
        let size = page_size_within(request.page_size, limits::SCOREBOARD_ROWS_MAX)?;
        let (id, at, consistency) = (&request.hunt, request.at, request.consistency);
        let public = request.public_view;
        let see = |at| past::see(&self.context, partition, id, at, consistency, public, call);
        let seen = self.see_page(at, request.view_revision, call, see).await?;
        let is_large = size > limits::PAGE_ITEMS_MAX;
        let _turn = self.context.turn_to_respond(is_large).await?;
        let scoreboard = seen.hunt.scoreboard(request.skip, size);
        let has_more = request.skip.saturating_add(size as u64) < scoreboard.total;
        if is_pinned(&seen, request.view_revision, request.skip == 0) {
            let replica = self.context.to_read(partition)?;
            let is_asked = !call.is_over_http || request.skip > 0;
            self.views.keep(
                &seen,
                is_asked,
                request.skip == 0,
                has_more,
                &replica.folds().memory,
            );
        }
        let clues = (seen.hunt.clue_stats())
            .filter(|it| !seen.as_of.public_view || seen.hunt.is_clue_public(it.clue));
        let mut rows = rows_to_proto(&scoreboard.rows, &seen.present);
        let ids = rows.iter_mut().map(|row| &mut row.player);
        let visibility = Visibility::of(&call.caller.identity).or_public(public);
        visibility.redact_players(Some(&seen.present), ids);
        Ok(v1::GetScoreboardResponse {
            rows,
            total: scoreboard.total,
            clues: clues.map(clue_stats_to_proto).collect(),
            as_of: Some(seen.as_of),
        })
    }

    async fn judge(&self, request: &v1::WhatIfRequest, call: &Call) -> Queried<v1::WhatIfResponse> {
        let partition = self.admit(&request.hunt, 0, call)?;
        past::what_if(&self.context, partition, request.clone(), call).await
    }

    async fn history(
        &self,
        request: v1::GetScoreboardHistoryRequest,
        call: &Call,
    ) -> Result<HistoryStream, ApiError> {
        let partition = self.admit(&request.hunt, 0, call)?;
        let mut hop = match start_history(&self.context, partition, &request, call).await {
            Ok(frames) => return Ok(frames),
            Err(error) => self.context.find_holder(error, call)?,
        };
        let permit = self
            .context
            .budgets()
            .reserve_relayed_query(call.deadline)
            .await?;
        let ask = async |channel, request| client(channel).get_scoreboard_history(request).await;
        let frames = hop.read(call, request, ask).await?;
        let failed = move |status| {
            // The stream counts as a relayed query until it ends.
            let _permit = &permit;
            hop.failure(&status).into_status(Operation::Read)
        };
        Ok(frames.map_err(failed).boxed())
    }
}

/// Serves a request with a method of [`HuntApi`], or repeats `$rpc` on a node that has the history.
macro_rules! serve_or_forward {
    ($api:ident.$method:ident, $request:ident, $rpc:ident) => {{
        let call = Call::of(&$request);
        let served = $api.$method($request.get_ref(), &call).await;
        let ask = async |channel, request| client(channel).$rpc(request).await;
        respond(
            $api.context
                .or_relay(served, &call, $request.into_inner(), ask)
                .await,
        )
    }};
}

impl HuntService for HuntApi {
    type GetScoreboardHistoryStream = HistoryStream;

    handlers! { HuntApi:
        get_hunt(v1::GetHuntRequest) -> v1::GetHuntResponse;
        get_scoreboard_history(v1::GetScoreboardHistoryRequest) -> HistoryStream;
        what_if(v1::WhatIfRequest) -> v1::WhatIfResponse;
        list_hunts(v1::ListHuntsRequest) -> v1::ListHuntsResponse;
        locate_hunt(v1::LocateHuntRequest) -> v1::LocateHuntResponse;
        get_player(v1::GetPlayerRequest) -> v1::GetPlayerResponse;
        list_players(v1::ListPlayersRequest) -> v1::ListPlayersResponse;
        get_scoreboard(v1::GetScoreboardRequest) -> v1::GetScoreboardResponse;
    }
}

impl HuntApi {
    async fn get_hunt(
        &self,
        request: Request<v1::GetHuntRequest>,
    ) -> Result<Response<v1::GetHuntResponse>, Status> {
        let call = Call::of(&request);
        let request = request.into_inner();
        let served = self.hunt(&request, &call).await;
        let ask = async |channel, request| {
            let mut response = client(channel).get_hunt(request).await?;
            if let Some(hunt) = &mut response.get_mut().hunt {
                Visibility::of(&call.caller.identity).redact_definition(&mut hunt.definition);
            }
            Ok(response)
        };
        respond(self.context.or_relay(served, &call, request, ask).await)
    }

    async fn get_scoreboard_history(
        &self,
        request: Request<v1::GetScoreboardHistoryRequest>,
    ) -> Result<Response<HistoryStream>, Status> {
        let call = Call::of(&request);
        respond(self.history(request.into_inner(), &call).await)
    }

    async fn what_if(
        &self,
        request: Request<v1::WhatIfRequest>,
    ) -> Result<Response<v1::WhatIfResponse>, Status> {
        serve_or_forward!(self.judge, request, what_if)
    }

    async fn list_hunts(
        &self,
        request: Request<v1::ListHuntsRequest>,
    ) -> Result<Response<v1::ListHuntsResponse>, Status> {
        let call = Call::of(&request);
        respond(list_hunts(&self.context, request.into_inner(), call).await)
    }

    async fn locate_hunt(
        &self,
        request: Request<v1::LocateHuntRequest>,
    ) -> Result<Response<v1::LocateHuntResponse>, Status> {
        respond(self.location(&request.get_ref().hunt, &Call::of(&request)))
    }

    async fn get_player(
        &self,
        request: Request<v1::GetPlayerRequest>,
    ) -> Result<Response<v1::GetPlayerResponse>, Status> {
        serve_or_forward!(self.player, request, get_player)
    }

    async fn list_players(
        &self,
        request: Request<v1::ListPlayersRequest>,
    ) -> Result<Response<v1::ListPlayersResponse>, Status> {
        serve_or_forward!(self.players, request, list_players)
    }

    async fn get_scoreboard(
        &self,
        request: Request<v1::GetScoreboardRequest>,
    ) -> Result<Response<v1::GetScoreboardResponse>, Status> {
        serve_or_forward!(self.scoreboard, request, get_scoreboard)
    }
}
