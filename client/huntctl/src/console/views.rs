//! The reading of views, shared between tabs and paced, so that tabs do not multiply the load.

use std::sync::Arc;

use axum::http::StatusCode;
use huntlog_client::{Client, ClientOptions};
use tokio::sync::Mutex;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use super::cache::Cache;
use super::commands::Commands;
use super::limits::{
    OUTAGE_VIEW_LIFETIME, REFRESH_GAP, REFUSAL_PAUSE, RESPONSE_TIMEOUT, SETTLED_VIEW_LIFETIME,
    VIEW_LIFETIME,
};
use super::monitor::Monitor;
use super::pages::{self, Sources, View};
use super::pasts::Pasts;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::Page;
use crate::destination::Destination;
use crate::diagnose::overview::Roster;
use crate::failure::Failure;

pub(super) struct Views {
    monitor: Monitor,
    client: Client,
    fold_client: Client,
    commands: Commands,
    pasts: Pasts,
    parked_refused_at: Mutex<Option<Instant>>,
    cache: Cache<Query, Entry>,
    /// The turns of live updates. Tokio's mutex is fair, so no view starves.
    turns: Mutex<Interval>,
}

#[derive(Default)]
struct Entry {
    /// Held while a live update waits for its turn, so that tabs of one view take one turn.
    queue: Mutex<()>,
    latest: Mutex<Option<Shown>>,
}

/// A view, and the circumstances of its data.
#[derive(Clone)]
pub(super) struct Shown {
    pub view: Arc<View>,
    pub read_at: Instant,
    /// Whether the data is a node's own copy, for want of a leader.
    pub is_stale: bool,
    /// The reason why the latest attempt to read the view again has failed.
    pub failed: Option<Problem>,
    tried_at: Instant,
}

impl Shown {
    fn new(view: View, read_at: Instant, is_stale: bool) -> Self {
        Self {
            view: Arc::new(view),
            read_at,
            is_stale,
            failed: None,
            tried_at: read_at,
        }
    }

    pub(super) fn status(&self) -> StatusCode {
        let problem = self.view.body.as_ref().err();
        problem.map_or(StatusCode::OK, |it| it.summary().0)
    }

    fn is_fresh(&self) -> bool {
        self.tried_at.elapsed() < VIEW_LIFETIME
    }

    /// Whether a live update should read the view again.
    fn is_due(&self) -> bool {
        let may_change = match self.view.body.as_ref().map_err(|problem| problem.kind) {
            Ok(_) | Err(Kind::Refused) => {
                let is_old = self.tried_at.elapsed() > SETTLED_VIEW_LIFETIME;
                self.view.is_live || is_old || self.is_stale || self.failed.is_some()
            }
            Err(Kind::Unavailable | Kind::NotFound) => true,
            Err(Kind::Forbidden) => self.tried_at.elapsed() > REFUSAL_PAUSE,
            Err(Kind::Usage | Kind::TooLarge) => false,
        };
        may_change && !self.is_fresh()
    }
}

impl Views {
    pub(super) async fn start(
        destination: &Destination,
        commands: Commands,
    ) -> Result<Self, Failure> {
        let connect = |answer_timeout| {
            let options = ClientOptions {
                answer_timeout,
                ..destination.options.clone()
            };
            Client::connect(&destination.context.endpoints, options)
        };
        let mut turns = interval(REFRESH_GAP);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            client: connect(RESPONSE_TIMEOUT)?,
            fold_client: connect(destination.options.timeout)?,
            monitor: Monitor::start(destination).await?,
            commands,
            pasts: Pasts::new(),
            parked_refused_at: Mutex::new(None),
            cache: Cache::new(),
            turns: Mutex::new(turns),
        })
    }

    /// Returns the view of `query`, and the roster to show with it. A live update waits for its
    /// turn, but a user never does.
    pub(super) async fn show(&self, query: &Query, is_update: bool) -> (Shown, Arc<Roster>) {
        let refused = |problem| Shown::new(View::failed(query, problem), Instant::now(), false);
        let shown = match query.check() {
            Ok(()) if query.page == Page::Cluster => {
                // With a newer roster, the page's notice could contradict its cards.
                let roster = self.monitor.roster();
                let view = pages::cluster::view(&roster, &self.monitor.checkups());
                return (Shown::new(view, roster.taken, false), roster);
            }
            _ if query.page == Page::Unknown => {
                refused(Problem::new(Kind::NotFound, "no such page"))
            }
            Ok(()) => self.show_cached(query, is_update).await,
            Err(problem) => refused(problem),
        };
        (shown, self.monitor.roster())
    }

    async fn show_cached(&self, query: &Query, is_update: bool) -> Shown {
        let entry = self.cache.entry(query.clone());
        let mut _place = None;
        if is_update {
            _place = Some(entry.queue.lock().await);
            let latest = entry.latest.lock().await.clone();
            if let Some(shown) = latest.filter(|it| !it.is_due()) {
                return shown;
            }
            self.turns.lock().await.tick().await;
        }
        let mut latest = entry.latest.lock().await;
        if let Some(shown) = latest.as_ref().filter(|it| it.is_fresh()) {
            return shown.clone();
        }
        let mut shown = self.read(query).await;
        // Old data with its age is more useful than none.
        if let (Err(problem), Some(before)) = (&shown.view.body, &*latest)
            && problem.kind == Kind::Unavailable
            && before.view.body.is_ok()
            && shown.tried_at < before.tried_at + OUTAGE_VIEW_LIFETIME
        {
            shown = Shown {
                failed: Some(problem.clone()),
                tried_at: shown.tried_at,
                ..before.clone()
            };
        }
        latest.insert(shown).clone()
    }

    /// Reads a view: linearizably while every partition has a leader, and otherwise from the copy
    /// of whichever node responds.
    async fn read(&self, query: &Query) -> Shown {
        let began = Instant::now();
        let read = async |client, fold_client| {
            let sources = Sources {
                client,
                fold_client,
                commands: &self.commands,
                pasts: &self.pasts,
                parked_refused_at: &self.parked_refused_at,
            };
            pages::read(&sources, query).await
        };
        tokio::select! {
            biased;
            () = self.monitor.leader_lost() => {}
            view = read(self.client.clone(), self.fold_client.clone()) => {
                return Shown::new(view, began, false);
            }
        }
        let view = tokio::select! {
            view = read(self.client.stale(), self.fold_client.stale()) => view,
            () = self.monitor.silence() => {
                View::failed(query, Problem::new(Kind::Unavailable, "no node responds"))
            }
        };
        Shown::new(view, began, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_of_the_past_is_read_again_after_its_lifetime() {
        let is_due = |age| {
            let view = View {
                title: String::new(),
                head: maud::html! {},
                body: Ok(maud::html! {}),
                is_live: false,
            };
            Shown::new(view, Instant::now() - age, false).is_due()
        };
        assert!(!is_due(2 * VIEW_LIFETIME));
        assert!(is_due(SETTLED_VIEW_LIFETIME + VIEW_LIFETIME));
    }
}
