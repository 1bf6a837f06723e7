//! The routes that read the state of hunts.

use huntlog_json::{player_response, players_response, scoreboard_response};
use huntlog_proto::v1;
use serde_json::json;

use super::Responded;
use super::exchange::Exchange;
use super::json::line;
use crate::wire::cursor::{Cursor, Notes};

pub(super) async fn list_hunts(exchange: Exchange) -> Responded {
    let query = &exchange.query;
    let request = exchange.request(v1::ListHuntsRequest {
        partition: 0,
        page_size: query.get("page_size")?,
        page_token: query.get("page_token")?,
        consistency: query.consistency()?,
        every_partition: true,
    });
    let page = exchange.hunts().list_hunts(request).await?.into_inner();
    let to_json = |page: v1::ListHuntsResponse| {
        let hunts = Vec::from_iter(page.hunts.iter().map(huntlog_json::hunt_summary));
        line(&json!({"hunts": hunts, "next_page_token": page.next_page_token}))
    };
    exchange.json(page, to_json).await
}

/// Responds with `message`, and with the cursor from which the hunt's events continue it.
async fn with_cursor<A: prost::Message>(
    exchange: &Exchange,
    as_of: Option<v1::AsOf>,
    message: A,
    to_json: impl FnOnce(A, &str) -> Vec<u8>,
) -> Responded {
    let context = exchange.context();
    let partition_count = context.partitions().layout().total();
    let cluster_id = context.peers().identity().cluster_id;
    let cursor = Cursor::of_state(as_of.unwrap_or_default(), partition_count, cluster_id);
    let cursor = cursor.text(Notes::All);
    let to_json = move |message| to_json(message, &cursor);
    exchange.json(message, to_json).await
}

pub(super) async fn get_hunt(exchange: Exchange) -> Responded {
    let query = &exchange.query;
    let request = exchange.request(v1::GetHuntRequest {
        partition: 0,
        hunt: exchange.ids[0].clone(),
        consistency: query.consistency()?,
        at: query.moment()?,
        public_view: query.flag("public_view")?,
    });
    let found = exchange.hunts().get_hunt(request).await?.into_inner();
    let to_json = |found: v1::GetHuntResponse, cursor: &str| {
        let hunt = found.hunt.unwrap_or_default();
        let mut document = huntlog_json::hunt(&hunt, found.as_of.as_ref());
        document["cursor"] = cursor.into();
        if hunt.titles_cut {
            document["titles_cut"] = true.into();
        }
        line(&document)
    };
    with_cursor(&exchange, found.as_of, found, to_json).await
}

/// Asks the node to keep the view of a first page, and to serve the later pages at its revision from that.
fn view_revision(at: Option<v1::Moment>, is_first_page: bool) -> Option<u64> {
    match (at.and_then(|at| at.moment), is_first_page) {
        (None, true) => Some(0),
        (Some(v1::moment::Moment::Revision(revision)), false) => Some(revision),
        _ => None,
    }
}

pub(super) async fn list_players(exchange: Exchange) -> Responded {
    let query = &exchange.query;
    let (at, page_token): (_, String) = (query.moment()?, query.get("page_token")?);
    let request = exchange.request(v1::ListPlayersRequest {
        hunt: exchange.ids[0].clone(),
        page_size: query.get("page_size")?,
        view_revision: view_revision(at, page_token.is_empty()),
        page_token,
        consistency: query.consistency()?,
        at,
    });
    let page = exchange.hunts().list_players(request).await?.into_inner();
    let to_json = |page, cursor: &str| line(&players_response(&page, cursor));
    with_cursor(&exchange, page.as_of, page, to_json).await
}

pub(super) async fn get_player(exchange: Exchange) -> Responded {
    let request = exchange.request(v1::GetPlayerRequest {
        search_events: false,
        partition: 0,
        hunt: exchange.ids[0].clone(),
        player: exchange.ids[1].clone(),
        consistency: exchange.query.consistency()?,
        at: exchange.query.moment()?,
    });
    let found = exchange.hunts().get_player(request).await?.into_inner();
    let to_json = |found: v1::GetPlayerResponse, cursor: &str| {
        let player = found.player.unwrap_or_default();
        line(&player_response(&player, found.as_of.as_ref(), cursor))
    };
    with_cursor(&exchange, found.as_of, found, to_json).await
}

pub(super) async fn get_scoreboard(exchange: Exchange) -> Responded {
    let (query, hunt) = (&exchange.query, exchange.ids[0].clone());
    let (at, skip, public_view) = (
        query.moment()?,
        query.get("skip")?,
        query.flag("public_view")?,
    );
    let request = exchange.request(v1::GetScoreboardRequest {
        partition: 0,
        hunt: hunt.clone(),
        page_size: query.get("page_size")?,
        skip,
        consistency: query.consistency()?,
        at,
        public_view,
        view_revision: view_revision(at, skip == 0).filter(|_| !public_view),
    });
    let board = exchange.hunts().get_scoreboard(request).await?.into_inner();
    let to_json =
        move |board, cursor: &str| line(&scoreboard_response(&hunt, &board, Some(cursor)));
    with_cursor(&exchange, board.as_of, board, to_json).await
}
