//! The hours of play before the measured game.

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use huntlog_client::Producer;

use super::Options;
use crate::http::Connection;
use crate::hunt::{self, BATCH_EVENTS};

/// The guesses after which every node serves a page view, so that its index fills as during play.
const GUESSES_PER_VIEW: usize = 1_000_000;
const BATCHES_IN_FLIGHT: usize = 8;

/// Appends wrong guesses, and as many positions. Returns the offset after them.
pub(super) async fn append(
    producer: &Producer,
    addresses: &[String],
    options: &Options,
) -> Result<u64> {
    let (players, mut end_offset) = (options.players.get(), 0);
    for first in (0..options.history).step_by(GUESSES_PER_VIEW) {
        let end = options.history.min(first + GUESSES_PER_VIEW);
        let batches = (first..end).step_by(BATCH_EVENTS).flat_map(|start| {
            let players = (start..end.min(start + BATCH_EVENTS)).map(|number| number % players);
            [
                players.clone().map(hunt::position).collect(),
                players.map(hunt::wrong_guess).collect(),
            ]
        });
        let appended = stream::iter(batches).map(|events| hunt::append_batch(producer, events));
        let offsets: Vec<u64> = appended.buffered(BATCHES_IN_FLIGHT).try_concat().await?;

        let expected = (first..end).filter(|number| number % players == 0).count();
        let view = async |address: &String| {
            let mut connection = Connection::open(address).await?;
            let count = connection
                .count_events_from(&hunt::guesses_query(0), end_offset)
                .await?;
            ensure!(
                count == expected,
                "{address} has {count} of {expected} guesses"
            );
            Ok(())
        };
        try_join_all(addresses.iter().map(view)).await?;
        end_offset = offsets
            .into_iter()
            .max()
            .map_or(end_offset, |last| last + 1);
    }
    Ok(end_offset)
}
