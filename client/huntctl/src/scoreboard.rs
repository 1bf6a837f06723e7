//! Paged reading of a hunt's scoreboard and of its players. All pages show one moment.

use huntlog_client::{CallError, Client, proto};

use crate::failure::Failure;
use crate::output;

/// The maximum number of rows to request at once.
const PAGE: u32 = 10_000;
const PLAYERS_PAGE: u32 = 1_000;
/// The number of times that a scoreboard is begun. A change of leader spoils one attempt.
const ATTEMPTS: usize = 5;
/// The requests for one page in search of the node that keeps the list's view.
const PAGE_ATTEMPTS: usize = 8;

/// Fetches a later page of a list, at the `wanted` revision if any node can serve that.
///
/// Only the node of the first page keeps that view, and a balancer gives each request to another
/// node. Every node can replay the hunt instead, but that is slow, and needs its history and more rights.
async fn page_at_revision<P, F: Future<Output = Result<P, CallError>>>(
    wanted: u64,
    fetch: impl Fn(Option<proto::Moment>) -> F,
    as_of: fn(&P) -> Option<proto::AsOf>,
) -> Result<P, CallError> {
    for _ in 0..PAGE_ATTEMPTS {
        let page = fetch(None).await?;
        if revision(as_of(&page)) == wanted {
            return Ok(page);
        }
    }
    let moment = proto::Moment {
        moment: Some(proto::moment::Moment::Revision(wanted)),
        ..Default::default()
    };
    match fetch(Some(moment)).await {
        Ok(page) => Ok(page),
        Err(_) => fetch(None).await,
    }
}

/// Fetches the best `limit` rows (all when 0), as one page.
pub(crate) async fn fetch(
    client: &Client,
    hunt: &str,
    limit: u64,
    at: Option<proto::Moment>,
) -> Result<proto::GetScoreboardResponse, Failure> {
    let wanted = if limit == 0 { u64::MAX } else { limit };
    let page_after = |skip: u64, view_revision, at| {
        client.scoreboard(proto::GetScoreboardRequest {
            hunt: hunt.to_owned(),
            page_size: u32::try_from(wanted - skip).unwrap_or(PAGE).min(PAGE),
            skip,
            at,
            view_revision: (wanted > u64::from(PAGE)).then_some(view_revision),
            ..Default::default()
        })
    };
    'attempts: for _ in 0..ATTEMPTS {
        let mut board = page_after(0, 0, at).await?;
        while (board.rows.len() as u64) < wanted.min(board.total) {
            let (skip, first) = (board.rows.len() as u64, revision(board.as_of));
            let next = |moment: Option<_>| page_after(skip, first, moment.or(at));
            let page = page_at_revision(first, next, |page| page.as_of).await?;
            let is_same = revision(page.as_of) == first && page.total == board.total;
            if !is_same || page.rows.is_empty() {
                continue 'attempts;
            }
            board.rows.extend(page.rows);
        }
        return Ok(board);
    }
    Err(Failure::Unavailable(format!(
        "{hunt} changed between two pages in each of {ATTEMPTS} attempts; try again"
    )))
}

/// Passes each page of all players to `receive`, and returns the moment of the first.
pub(crate) async fn read_players(
    client: &Client,
    hunt: &str,
    at: Option<proto::Moment>,
    mut receive: impl FnMut(&[proto::Player]) -> Result<(), Failure>,
) -> Result<Option<proto::AsOf>, Failure> {
    let page_at = |page_token, view_revision, at| {
        client.players(proto::ListPlayersRequest {
            hunt: hunt.to_owned(),
            page_size: PLAYERS_PAGE,
            page_token,
            at,
            view_revision: Some(view_revision),
            ..Default::default()
        })
    };
    let (mut list, mut is_mixed) = (page_at(String::new(), 0, at).await?, false);
    receive(&std::mem::take(&mut list.players))?;
    while !list.next_page_token.is_empty() {
        let first = revision(list.as_of);
        let next = |moment: Option<_>| page_at(list.next_page_token.clone(), first, moment.or(at));
        let page = if is_mixed {
            next(None).await?
        } else {
            page_at_revision(first, next, |page| page.as_of).await?
        };
        is_mixed |= revision(page.as_of) != first;
        receive(&page.players)?;
        list.next_page_token = page.next_page_token;
    }
    // These pages go by id, so even mixed ones omit nobody.
    if is_mixed {
        output::warn(&[format!(
            "{hunt} changed between two pages, so the ranks are from different moments"
        )]);
    }
    Ok(list.as_of)
}

fn revision(as_of: Option<proto::AsOf>) -> u64 {
    as_of.unwrap_or_default().revision
}
