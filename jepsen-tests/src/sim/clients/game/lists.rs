//! Scoreboards and lists of players that are read in pages during play, as an export reads them.
//! Pages that name one revision must add up to the standings at that revision (I21).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_client::proto::effect::Effect;
use huntlog_client::proto::{self, CommittedEvent, ScoreboardRow};
use huntlog_client::{Client, event};
use tokio::sync::watch;
use tokio::time::sleep;

use super::{PLAYERS, Shared, judge};
use crate::past::Stop;
use crate::sim::random::Random;

/// The rows of all pages, by rank.
pub(super) struct List {
    revision: u64,
    rows: Vec<ScoreboardRow>,
}

/// The revisions of a list's pages.
#[derive(Default)]
struct Revisions(Vec<u64>);

impl Revisions {
    /// Returns the `view_revision` for the next page.
    fn wanted(&self) -> u64 {
        self.0.first().copied().unwrap_or(0)
    }

    /// Returns `None` if they differ. An eviction or another node may rightly cause that.
    fn common(&self) -> Option<u64> {
        let distinct: BTreeSet<u64> = self.0.iter().copied().collect();
        (distinct.len() == 1).then(|| self.wanted())
    }
}

/// Lists the twin's standings again and again, until the log's `end` is known.
pub(super) async fn collect(
    shared: &Shared,
    client: &Client,
    [hunt, twin]: [&str; 2],
    end: watch::Receiver<Option<u64>>,
    mut random: Random,
) -> Vec<List> {
    let mut lists = Vec::new();
    while end.borrow().is_none() {
        let page_size = *random.pick(&[1, 3, 7, 8]);
        // The two hunts' lists compete for the kept views.
        let listed = futures::try_join!(
            scoreboard(client, twin, page_size),
            players(client, twin, *random.pick(&[0, 3])),
            scoreboard(client, hunt, 4),
        );
        match listed {
            Ok((board, (players, revision), _)) => {
                let mut rows: Vec<_> = players
                    .into_iter()
                    .filter_map(|player| player.row)
                    .collect();
                rows.sort_by_key(|row| row.rank);
                lists.extend(board);
                lists.extend(revision.map(|revision| List { revision, rows }));
            }
            Err(stop) => judge(shared, &stop),
        }
        sleep(Duration::from_millis(random.below(1_500))).await;
    }
    lists
}

/// Begins `count` lists, with an event after each. Returns whether each second page shows the moment
/// of its first.
pub(super) async fn are_pinned(client: &Client, hunt: &str, count: usize) -> Result<bool, Stop> {
    let revision_of_page = |skip, wanted| async move {
        let request = proto::GetScoreboardRequest {
            hunt: hunt.to_owned(),
            page_size: 1,
            skip,
            view_revision: Some(wanted),
            ..Default::default()
        };
        let page = client.scoreboard(request).await?;
        Ok::<_, Stop>(page.as_of.unwrap_or_default().revision)
    };
    let (producer, mut revisions) = (client.session("game").await?, Vec::new());
    for _ in 0..count {
        revisions.push(revision_of_page(0, 0).await?);
        let position = event::custom(hunt, PLAYERS[0], "position", vec![0]);
        producer.append(position).await?.await?;
    }
    for revision in revisions {
        if revision_of_page(1, revision).await? != revision {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn scoreboard(client: &Client, hunt: &str, page_size: u32) -> Result<Option<List>, Stop> {
    let (mut rows, mut revisions) = (Vec::new(), Revisions::default());
    for skip in (0..PLAYERS.len() as u64).step_by(page_size as usize) {
        let request = proto::GetScoreboardRequest {
            hunt: hunt.to_owned(),
            page_size,
            skip,
            view_revision: Some(revisions.wanted()),
            ..Default::default()
        };
        let page = client.scoreboard(request).await?;
        revisions.0.push(page.as_of.unwrap_or_default().revision);
        rows.extend(page.rows);
    }
    Ok(revisions.common().map(|revision| List { revision, rows }))
}

/// Returns all players, and the revision if all pages have the same. Even mixed pages must have each
/// player once.
pub(super) async fn players(
    client: &Client,
    hunt: &str,
    page_size: u32,
) -> Result<(Vec<proto::Player>, Option<u64>), Stop> {
    let (mut players, mut revisions) = (Vec::new(), Revisions::default());
    let mut page_token = String::new();
    loop {
        let request = proto::ListPlayersRequest {
            hunt: hunt.to_owned(),
            page_size,
            page_token,
            view_revision: Some(revisions.wanted()),
            ..Default::default()
        };
        let page = client.players(request).await?;
        revisions.0.push(page.as_of.unwrap_or_default().revision);
        players.extend(page.players);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    let ids: Vec<&str> = players.iter().map(|player| player.id.as_str()).collect();
    if ids != PLAYERS {
        return Err(Stop::Violation(format!(
            "I21: the pages of {hunt} list the players {ids:?}"
        )));
    }
    Ok((players, revisions.common()))
}

impl List {
    /// Whether `log` reaches this list's moment. A batch that has timed out can be applied later.
    pub(super) fn is_within(&self, hunt: &str, log: &[CommittedEvent]) -> bool {
        log.iter().any(|committed| {
            committed.revision >= self.revision
                && committed
                    .event
                    .as_ref()
                    .is_some_and(|event| event.hunt == hunt)
        })
    }

    /// Compares the rows with the points that the events of `hunt` in `log` have given.
    pub(super) fn check(&self, hunt: &str, log: &[CommittedEvent]) -> Result<(), Stop> {
        let mut expected = BTreeMap::from(PLAYERS.map(|player| (player, 0)));
        for committed in log.iter().filter(|event| event.revision <= self.revision) {
            let Some(event) = committed.event.as_ref().filter(|event| event.hunt == hunt) else {
                continue;
            };
            for effect in &committed.effects {
                let points = match &effect.effect {
                    Some(Effect::ClueSolved(solved)) => solved.points,
                    Some(Effect::TreasureWon(won)) => won.points,
                    _ => continue,
                };
                *expected.entry(&event.player).or_default() += u64::from(points);
            }
        }
        let listed: Vec<_> = self
            .rows
            .iter()
            .map(|row| (row.player.as_str(), row.points))
            .collect();
        let is_ranked = self
            .rows
            .iter()
            .map(|row| row.rank)
            .eq(1..=PLAYERS.len() as u64)
            && self
                .rows
                .is_sorted_by(|better, worse| better.points >= worse.points);
        if is_ranked && expected == listed.iter().copied().collect() {
            return Ok(());
        }
        Err(Stop::Violation(format!(
            "I21: the pages of {hunt} at revision {} show {listed:?}, and its events give {expected:?}",
            self.revision
        )))
    }
}
