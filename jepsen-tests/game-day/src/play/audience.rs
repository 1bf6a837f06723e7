//! The streams of the players and of the spectators, and their break.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use huntlog_client::Start;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Game, Options};
use crate::streams::{Streams, Topic, Transport};

/// The greatest lag of a stream that counts as live. An idle one reports its position once a second.
const LIVE_LAG_MAX: Duration = Duration::from_secs(2);

pub(super) struct Audience {
    pub players: Streams,
    pub spectators: Streams,
    /// The offset at which the spectators have begun.
    pub spectators_start: u64,
    /// The time from the end of the break until all streams were live; `None` if they never were.
    pub recovery: Option<Duration>,
}

impl Audience {
    pub(super) fn new(options: &Options, addresses: &[String]) -> Result<Self> {
        Ok(Self {
            players: Streams::new(options.streams, addresses, options.players.get())?,
            spectators: Streams::new(Transport::Sse, addresses, options.spectators)?,
            spectators_start: 0,
            recovery: None,
        })
    }

    /// Opens each player's stream at the offset of its arrival, and then those of the spectators.
    pub(super) async fn follow(
        &mut self,
        game: &Game,
        mut arrivals: mpsc::Receiver<(usize, u64)>,
    ) -> Result<()> {
        let options = &game.options;
        let topic = if options.stream_positions {
            Topic::PlayOf
        } else {
            Topic::GuessesOf
        };
        self.players
            .open(0, topic(0), Start::Offset(game.history_end));
        self.spectators_start = game.history_end.max(super::SETUP_EVENTS);
        while let Some((player, offset)) = arrivals.recv().await {
            self.players
                .open(player, topic(player), Start::Offset(offset));
            self.spectators_start = self.spectators_start.max(offset + 1);
        }
        for number in 0..options.spectators {
            self.spectators
                .open(number, Topic::Public, Start::Offset(self.spectators_start));
        }

        let Some(seconds) = options.break_seconds else {
            return Ok(());
        };
        sleep_until(game.start + game.length() / 6).await;
        self.players.disconnect().await?;
        self.spectators.disconnect().await?;
        sleep(Duration::from_secs(seconds.into())).await;
        let resumed = Instant::now();
        self.players.resume(topic);
        self.spectators.resume(|_| Topic::Public);
        while self.recovery.is_none() && game.start.elapsed() < game.length() {
            let offset = game.last_guess_offset.load(Ordering::Relaxed);
            sleep(LIVE_LAG_MAX).await;
            let mut inboxes = self.players.inboxes.iter().chain(&self.spectators.inboxes);
            if inboxes.all(|inbox| inbox.lock().next_offset > offset) {
                self.recovery = Some(resumed.elapsed());
            }
        }
        Ok(())
    }
}
