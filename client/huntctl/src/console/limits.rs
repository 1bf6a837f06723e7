//! The console's bounds and intervals.

use std::time::Duration;

pub(super) const REQUESTS_MAX: usize = 64;
/// Maximum length of a URL's query. It fits the longest answer and ids, percent-encoded.
pub(super) const QUERY_BYTES_MAX: usize = 16 << 10;
/// Maximum number of entries in the cache of views, and in that of hunts' pasts.
pub(super) const CACHE_ENTRIES_MAX: usize = 32;
pub(super) const PAGE_ROWS: u32 = 50;

/// The time for which all tabs share one rendering of a view.
pub(super) const VIEW_LIFETIME: Duration = Duration::from_secs(1);
/// The time after which a view that is not live is read again. Names change even in the past.
pub(super) const SETTLED_VIEW_LIFETIME: Duration = Duration::from_secs(30);
/// The longest time since a view was last asked for, if it is to be shown in an outage. An older one
/// can have texts that have been erased since.
pub(super) const OUTAGE_VIEW_LIFETIME: Duration = Duration::from_mins(1);
/// The least time between two live updates that read from the cluster, over all tabs. It allows as
/// many as two tabs cause.
pub(super) const REFRESH_GAP: Duration = Duration::from_millis(500);
/// The wait before a refused call is repeated unasked. Each refusal of a role goes into the audit
/// log, and the doctor reports many of them.
pub(super) const REFUSAL_PAUSE: Duration = Duration::from_mins(5);

/// The interval of rosters, and the time that a node has for its response. With the cluster page's
/// own interval, they add up to the time until a dead node shows.
pub(super) const ROSTER_INTERVAL: Duration = Duration::from_millis(300);
pub(super) const ROSTER_TIMEOUT: Duration = Duration::from_millis(700);
pub(super) const CLUSTER_PAGE_INTERVAL: Duration = Duration::from_millis(500);
pub(super) const CHECKUP_INTERVAL: Duration = Duration::from_secs(2);
/// The time for which a checkup without findings is evidence of health.
pub(super) const CHECKUP_LIFETIME: Duration = Duration::from_secs(10);
/// The time that a node has for a response that needs no fold.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that the cluster's charts cover.
pub(super) const CHART_SPAN: Duration = Duration::from_mins(2);

/// The time that a page waits for a hunt's past. After that, a live update brings it.
pub(super) const PAST_WAIT: Duration = Duration::from_millis(200);
/// The least pause after a past has been read again, over all hunts.
pub(super) const PAST_PAUSE: Duration = Duration::from_secs(2);
/// The number of players and of frames in the chart of ranks.
pub(super) const CHART_PLAYERS: u64 = 8;
pub(super) const CHART_FRAMES: u32 = 40;
/// The number of steps of the slider.
pub(super) const SLIDER_STEPS: u32 = 200;

pub(super) const FIELD_CHARS_MAX: usize = 200;
/// The most reads in one search for players. Each returns up to 1,000 players, or 1 MiB.
pub(super) const PLAYER_READS_MAX: usize = 5;
/// The widest name or title in a list, in columns.
pub(super) const LISTED_WIDTH: usize = 40;
