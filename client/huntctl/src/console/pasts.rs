//! The pasts of hunts. Reading one folds the whole hunt, so it happens in the background, and the
//! result serves every tab and every position of the slider.

use std::sync::Arc;

use crate::scoreboard;
use huntlog_client::proto::get_scoreboard_history_request::Frames;
use huntlog_client::{Client, Timeline, proto};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{Instant, sleep};

use super::cache::Cache;
use super::limits::{CHART_FRAMES, CHART_PLAYERS, PAST_PAUSE, PAST_WAIT, REFUSAL_PAUSE};
use super::problem::{Kind, Problem};
use crate::failure::Failure;
use crate::past::frames::{by_occurred_times, make_whole};
use crate::past::moment::Clock;

pub(super) struct Past {
    /// The hunt's state revision before the reading began.
    state_revision: u64,
    /// The events' own times, if those are the clock.
    pub timeline: Option<Timeline>,
    /// The players who lead at the end.
    pub leaders: Vec<proto::ScoreboardRow>,
    /// Whole frames from the hunt's start to its last change, with the rows of `leaders`.
    pub frames: Vec<proto::ScoreboardFrame>,
}

impl Past {
    /// Returns whether the hunt has changed since this was read.
    pub(super) fn is_behind(&self, hunt: &proto::Hunt) -> bool {
        self.state_revision < hunt.state_revision
    }
}

pub(super) struct Pasts {
    cache: Cache<(String, Clock), Entry>,
    queues: Arc<Queues>,
}

struct Queues {
    /// Places for first readings, as many as a node has for folds.
    first: Semaphore,
    /// The single place for readings of hunts that have changed.
    again: Mutex<()>,
}

#[derive(Default)]
struct Entry {
    /// Held from the decision to read until the end of the reading.
    busy: Arc<Mutex<()>>,
    latest: watch::Sender<Option<Reading>>,
}

#[derive(Clone)]
struct Reading {
    past: Result<Arc<Past>, Problem>,
    state_revision: u64,
    ended: Instant,
}

impl Reading {
    fn is_outdated(&self, hunt: &proto::Hunt) -> bool {
        match self.past.as_ref().map_err(|problem| problem.kind) {
            Err(Kind::Unavailable) => true,
            Err(Kind::Forbidden | Kind::TooLarge) => self.ended.elapsed() > REFUSAL_PAUSE,
            _ => self.state_revision != hunt.state_revision,
        }
    }
}

impl Pasts {
    pub(super) fn new() -> Self {
        let (first, again) = (Semaphore::new(2), Mutex::new(()));
        Self {
            cache: Cache::new(),
            queues: Arc::new(Queues { first, again }),
        }
    }

    /// Returns the latest reading of a hunt's past, and starts another if the hunt has changed.
    /// Waits only for the first one, which goes on if the caller stops waiting.
    pub(super) async fn get(
        &self,
        client: &Client,
        hunt: &proto::Hunt,
        clock: Clock,
    ) -> Result<Arc<Past>, Problem> {
        let entry = self.cache.entry((hunt.id.clone(), clock));
        let mut latest = entry.latest.subscribe();
        let is_outdated = latest.borrow().as_ref().map(|it| it.is_outdated(hunt));
        if is_outdated != Some(false)
            && let Ok(busy) = Arc::clone(&entry.busy).try_lock_owned()
        {
            let (client, id, state_revision) =
                (client.clone(), hunt.id.clone(), hunt.state_revision);
            let (queues, entry) = (Arc::clone(&self.queues), Arc::downgrade(&entry));
            tokio::spawn(async move {
                let places = match is_outdated {
                    None => (queues.first.acquire().await.ok(), None),
                    Some(_) => (None, Some(queues.again.lock().await)),
                };
                // An entry that has left the cache is not worth a fold.
                let Some(entry) = entry.upgrade() else { return };
                let began = Instant::now();
                let past = read(&client, &id, state_revision, clock)
                    .await
                    .map(Arc::new);
                entry.latest.send_replace(Some(Reading {
                    past,
                    state_revision,
                    ended: Instant::now(),
                }));
                drop(busy);
                // Live hunts together keep a node folding for a tenth of the time at most.
                if places.1.is_some() {
                    sleep(PAST_PAUSE.max(began.elapsed() * 9)).await;
                }
            });
        }
        let reading = latest.wait_for(Option::is_some).await;
        let reading = reading.ok().and_then(|it| it.clone());
        reading.expect("`entry` keeps the sender alive").past
    }

    /// Does the same as [`Self::get`], but waits for a reading that has all of the hunt's changes.
    pub(super) async fn get_current(
        &self,
        client: &Client,
        hunt: &proto::Hunt,
        clock: Clock,
    ) -> Result<Arc<Past>, Problem> {
        let deadline = Instant::now() + client.timeout();
        // Each round can start a reading, since the one in progress may be behind as well.
        while Instant::now() < deadline {
            let past = self.get(client, hunt, clock).await?;
            if !past.is_behind(hunt) {
                return Ok(past);
            }
            sleep(PAST_WAIT).await;
        }
        Err(Failure::Unavailable("the hunt's latest events are still being read".to_owned()).into())
    }
}

async fn read(
    client: &Client,
    hunt: &str,
    state_revision: u64,
    clock: Clock,
) -> Result<Past, Problem> {
    let timeline = match clock {
        Clock::Log => None,
        Clock::Occurred => Some(client.timeline(hunt).await?),
    };
    let board = scoreboard::fetch(client, hunt, CHART_PLAYERS, None).await;
    let leaders = board?.rows;
    let spacing = Frames::Count(CHART_FRAMES);
    let request = proto::GetScoreboardHistoryRequest {
        hunt: hunt.to_owned(),
        first: timeline.as_ref().map(|it| it.moment(it.first())),
        // A node knows only the log's time, so frames by another clock are made here.
        frames: Some(timeline.as_ref().map_or(spacing, |_| Frames::Changes(()))),
        top: 1,
        players: leaders.iter().map(|row| row.player.clone()).collect(),
        ..Default::default()
    };
    let frames = client.scoreboard_history(request).await?;
    let frames = match &timeline {
        None => make_whole(frames),
        Some(timeline) => by_occurred_times(frames, timeline, [None; 2], spacing)?,
    };
    Ok(Past {
        state_revision,
        timeline,
        leaders,
        frames,
    })
}
