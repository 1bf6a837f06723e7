//! The routes that read the state of hunts.

use huntlog_json::as_of;
use huntlog_proto::v1;
use serde_json::{Value, json};

use super::Responded;
use super::exchange::{Exchange, with_flags};
use super::selection::Cursor;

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
        json!({"hunts": hunts, "next_page_token": page.next_page_token})
    };
    exchange.json(page, to_json).await
}

/// Responds with `message`, and with the cursor from which the hunt's events continue it.
async fn with_cursor<A: prost::Message + 'static>(
    exchange: &Exchange,
    as_of: Option<v1::AsOf>,
    message: A,
    to_json: impl FnOnce(A) -> Value + Send + 'static,
) -> Responded {
    let cursor = Cursor::after(exchange, as_of).text();
    let to_json = |message| {
        let mut document = to_json(message);
        document["cursor"] = cursor.into();
        document
    };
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
    let to_json = |found: v1::GetHuntResponse| {
        let hunt = found.hunt.unwrap_or_default();
        let document = huntlog_json::hunt(&hunt, found.as_of.as_ref());
        with_flags(document, &[("titles_cut", hunt.titles_cut)])
    };
    with_cursor(&exchange, found.as_of, found, to_json).await
}

fn player(player: &v1::Player) -> Value {
    let flags = [("display_name_cut", player.display_name_cut)];
    with_flags(huntlog_json::player(player), &flags)
}

pub(super) async fn list_players(exchange: Exchange) -> Responded {
    let query = &exchange.query;
    let request = exchange.request(v1::ListPlayersRequest {
        hunt: exchange.ids[0].clone(),
        page_size: query.get("page_size")?,
        page_token: query.get("page_token")?,
        consistency: query.consistency()?,
        at: query.moment()?,
    });
    let page = exchange.hunts().list_players(request).await?.into_inner();
    let to_json = |page: v1::ListPlayersResponse| {
        json!({
                    "players": Vec::from_iter(page.players.iter().map(player)),
                    "total": page.total,
                    "next_page_token": page.next_page_token,
                    "as_of": as_of(page.as_of.as_ref()),
        })
    };
    with_cursor(&exchange, page.as_of, page, to_json).await
}

pub(super) async fn get_player(exchange: Exchange) -> Responded {
    let request = exchange.request(v1::GetPlayerRequest {
        partition: 0,
        hunt: exchange.ids[0].clone(),
        player: exchange.ids[1].clone(),
        consistency: exchange.query.consistency()?,
        at: exchange.query.moment()?,
    });
    let found = exchange.hunts().get_player(request).await?.into_inner();
    let to_json = |found: v1::GetPlayerResponse| {
        let mut document = player(&found.player.unwrap_or_default());
        document["as_of"] = as_of(found.as_of.as_ref());
        document
    };
    with_cursor(&exchange, found.as_of, found, to_json).await
}

pub(super) async fn get_scoreboard(exchange: Exchange) -> Responded {
    let (query, hunt) = (&exchange.query, exchange.ids[0].clone());
    let request = exchange.request(v1::GetScoreboardRequest {
        partition: 0,
        hunt: hunt.clone(),
        page_size: query.get("page_size")?,
        skip: query.get("skip")?,
        consistency: query.consistency()?,
        at: query.moment()?,
        public_view: query.flag("public_view")?,
    });
    let board = exchange.hunts().get_scoreboard(request).await?.into_inner();
    let to_json = move |board| huntlog_json::scoreboard(&hunt, &board);
    with_cursor(&exchange, board.as_of, board, to_json).await
}
