//! A hunt's past on a page: the chosen moment, the slider, and the chart of ranks.

use std::sync::Arc;

use clap::ValueEnum as _;
use huntlog_client::proto::{self, moment::Moment};
use huntlog_json::player_name;
use huntlog_util::text::fitted;
use huntlog_util::time::{format_time, ns_of};
use maud::{Markup, html};
use prost_types::Timestamp;

use super::Sources;
use crate::console::chart::{Chart, Line};
use crate::console::html::{field, form, link, tab, time};
use crate::console::limits::{CHART_PLAYERS, SLIDER_STEPS};
use crate::console::pasts::Past;
use crate::console::problem::Problem;
use crate::console::query::Query;
use crate::console::routes::Page;
use crate::past::moment::{At, Clock, resolve_by};

/// The widest name in the chart, in columns.
const NAME_WIDTH: usize = 16;

pub(super) fn clock_of(query: &Query) -> Result<Clock, Problem> {
    let clock = Clock::from_str(query.get("clock").unwrap_or("log"), false);
    clock.map_err(|_| Problem::usage("`clock` is `log` or `occurred`"))
}

/// The moment that a page shows.
pub(super) struct Chosen {
    /// The moment for requests; `None` for the present.
    pub moment: Option<proto::Moment>,
    at: Option<At>,
    /// The past, if the moment is by the events' own clock.
    past: Option<Arc<Past>>,
}

impl Chosen {
    pub(super) async fn of(
        sources: &Sources<'_>,
        query: &Query,
        hunt: &proto::Hunt,
    ) -> Result<Self, Problem> {
        let (at, client) = (query.parsed("at")?, &sources.fold_client);
        let past = match (at, clock_of(query)?) {
            (Some(at), clock @ Clock::Occurred) => {
                let past = sources.pasts.get(client, hunt, clock).await?;
                // Later events cannot change a moment before the last time that was read.
                let is_settled = past.timeline.as_ref().is_some_and(|it| {
                    let last = ns_of(it.time(u64::MAX));
                    At::occurred_time(at, it).is_some_and(|time| ns_of(time) < last)
                });
                Some(match is_settled {
                    true => past,
                    false => sources.pasts.get_current(client, hunt, clock).await?,
                })
            }
            _ => None,
        };
        let timeline = past.as_ref().and_then(|it| it.timeline.as_ref());
        let moment = resolve_by(client, &hunt.id, at, timeline).await?;
        Ok(Self { moment, at, past })
    }

    /// Returns the moment's time by the chosen clock, given the response for that moment.
    pub(super) fn time(&self, as_of: proto::AsOf) -> Option<Timestamp> {
        let timeline = self.past.as_ref().and_then(|it| it.timeline.as_ref());
        match (timeline, self.moment?.moment?) {
            (Some(it), _) => self.at?.occurred_time(it).or(Some(it.time(as_of.offset))),
            (None, Moment::Time(time)) => Some(time),
            (None, _) => as_of.time,
        }
    }
}

/// The first and the last time of a past, in whole milliseconds since 1970.
struct Span(i128, i128);

impl Span {
    fn of(past: &Past) -> Option<Self> {
        let [first, last] = [past.frames.first()?.time?, past.frames.last()?.time?].map(ns_of);
        // Rounded up, since a moment before the hunt's creation is refused.
        let [first, last] = [first, last].map(|ns| (ns + 999_999).div_euclid(1_000_000));
        (first < last).then_some(Self(first, last))
    }

    fn share(&self, time: Timestamp) -> f64 {
        let since = ns_of(time).div_euclid(1_000_000) - self.0;
        (since as f64 / (self.1 - self.0) as f64).clamp(0.0, 1.0)
    }
}

/// Shows the controls that choose a moment. `past` is `None` while it is being read.
pub(super) fn controls(
    query: &Query,
    past: Option<&Result<Arc<Past>, Problem>>,
    shown: Option<Timestamp>,
) -> Markup {
    let (present, is_past) = (query.without("at"), query.get("at").is_some());
    let is_occurred = query.get("clock") == Some("occurred");
    let moment = match (shown, is_past) {
        (Some(time), _) => format_time(&time).replace('T', " ").replace('Z', " UTC"),
        (None, true) => "The moment cannot be shown".to_owned(),
        (None, false) => "Now".to_owned(),
    };
    let slider = |span: Span| {
        let step = (shown.map_or(1.0, |it| span.share(it)) * f64::from(SLIDER_STEPS)).round();
        html! {
            input #slider type="range" min="0" max=(SLIDER_STEPS) value=(step)
                data-first-ms=(span.0) data-last-ms=(span.1)
                aria-label="Moment of the hunt" aria-valuetext=(moment);
        }
    };
    html! {
        section.panel.moment {
            .title {
                h2 #moment { (moment) }
                span { @if is_past { (link(&present, "Back to now")) } }
                nav.switch aria-label="Clock" {
                    (tab(&present.without("clock"), "Log time", !is_occurred))
                    (tab(&present.with("clock", "occurred"), "Recorded times", is_occurred))
                }
            }
            .track {
                div { @match past {
                    None => p.muted { "Reading the hunt's past…" },
                    Some(Err(problem)) => (problem),
                    Some(Ok(past)) => @match Span::of(past) {
                        Some(span) => (slider(span)),
                        None => p.muted { "The slider appears once the hunt has been played for a while." },
                    },
                } }
                (form(query, Page::Hunt, &["hunt", "clock"], field(query, "at", "Moment", "+90m, rev:7, a time"), "Go"))
            }
        }
    }
}

/// Draws the ranks of those who lead at the end. Each name stands at the end of its line, so that
/// no two colours have to be told apart. `named` are rows that were just read.
pub(super) fn ranks(
    past: &Past,
    hunt: &proto::Hunt,
    named: &[proto::ScoreboardRow],
    shown: Option<Timestamp>,
) -> Option<Chart> {
    let span = Span::of(past).filter(|_| !past.leaders.is_empty())?;
    let rows = past.frames.iter().flat_map(|frame| &frame.rows);
    let lowest = rows
        .map(|row| row.rank)
        .max()?
        .max(past.leaders.len() as u64)
        .max(2);

    // The leaders' ranks are evenly spaced. Lower ones share the rest, on a logarithmic scale.
    let even = lowest.min(CHART_PLAYERS) as f64;
    let depth = |rank: f64| rank.min(even) - 1.0 + 1.5 * (rank / even).max(1.0).log2();
    let height = |rank: u64| depth(rank as f64) / depth(lowest as f64);
    // The names in an older past may have been erased. The role `public` gets no state revision.
    let is_current = hunt.state_revision > 0 && !past.is_behind(hunt);
    let line = |leader: &proto::ScoreboardRow| {
        let present = named.iter().find(|it| it.player == leader.player);
        let present = present.or(is_current.then_some(leader));
        let name = present.map_or(leader.player.as_str(), player_name);
        let points = past.frames.iter().map(|frame| {
            let row = frame.rows.iter().find(|it| it.player == leader.player)?;
            Some((span.share(frame.time?), height(row.rank)))
        });
        Line {
            points: points.collect(),
            label: Some((height(leader.rank), fitted(name, NAME_WIDTH))),
        }
    };
    let lower = (1..32).map(|power| CHART_PLAYERS << power);
    let marked = (1..=CHART_PLAYERS)
        .chain(lower)
        .take_while(|rank| *rank <= lowest);
    Some(Chart {
        description: "Ranks of the leading players over time".to_owned(),
        grid: marked
            .map(|rank| (height(rank), rank.to_string()))
            .collect(),
        ends: [past.frames.first(), past.frames.last()].map(|it| time(it.and_then(|it| it.time))),
        lines: past.leaders.iter().map(line).collect(),
        cursor: shown.map(|it| span.share(it)),
    })
}
