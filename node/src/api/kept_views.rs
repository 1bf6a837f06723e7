//! Views of hunts that are kept between the pages of a list, so that all pages show one moment.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use itertools::Itertools as _;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::past::Seen;
use crate::limits;

/// The kept views, from the least recently used.
#[derive(Default)]
pub(super) struct KeptViews(Mutex<VecDeque<Kept>>);

struct Kept {
    seen: Weak<Seen>,
    /// Whether a list has had its last page. Another list, or a retry, may still use the view.
    is_finished: bool,
    /// The task that owns the view, and drops it once it has been unused for too long.
    _expiry: AbortOnDropHandle<()>,
}

impl Kept {
    /// Returns the view, if it shows the same hunt to the same audience as `like`, at `revision`.
    fn matching(&self, like: &Seen, revision: u64) -> Option<Arc<Seen>> {
        self.seen.upgrade().filter(|seen| {
            seen.hunt.id() == like.hunt.id()
                && seen.as_of.public_view == like.as_of.public_view
                && seen.as_of.revision == revision
        })
    }
}

/// A past moment and a frozen public view need no keeping. Besides, a hidden player has to leave
/// the frozen view at once, although its revision stays the same.
fn changes_with_play(seen: &Seen) -> bool {
    seen.as_of.fold.is_none() && !(seen.as_of.frozen && seen.as_of.public_view)
}

/// Whether a page begins or continues a list of one moment. A later page of another moment does
/// neither: a balancer has sent it to the wrong node, and its view would only evict others.
pub(super) fn is_pinned(seen: &Seen, revision: Option<u64>, is_first_page: bool) -> bool {
    revision
        .is_some_and(|revision| is_first_page || revision == 0 || revision == seen.as_of.revision)
}

impl KeptViews {
    /// Returns the kept view at `revision` of the hunt that the caller sees `now`, or else `now`.
    pub(super) fn seen_by_page(&self, now: Seen, revision: Option<u64>) -> Seen {
        let find = |revision| {
            self.0
                .lock()
                .iter()
                .find_map(|kept| kept.matching(&now, revision))
        };
        match revision.filter(|_| changes_with_play(&now)).and_then(find) {
            // Names come from the present, so that an erasure takes effect at once (I38).
            Some(seen) => Seen {
                present: now.present,
                ..Seen::clone(&seen)
            },
            None => now,
        }
    }

    /// Keeps `seen` after a page, if play can change it and the list `has_more` pages.
    pub(super) fn keep(&self, seen: &Seen, has_more: bool) {
        let mut views = self.0.lock();
        let same = views
            .iter()
            .position(|kept| kept.matching(seen, seen.as_of.revision).is_some());
        if let Some(same) = same {
            views[same].is_finished = !has_more;
        }
        // A public view is not renewed, because it may show a player who has been hidden since.
        if !has_more || !changes_with_play(seen) || same.is_some() && seen.as_of.public_view {
            return;
        }
        let count = views.len() + usize::from(planted!(KeptViewsOffByOne));
        if same.is_some() || count >= threshold!(KEPT_VIEWS_MAX) {
            // Public views go before others that are in use, so that spectators cannot spoil an export.
            let least_needed = views.iter().position_min_by_key(|kept| {
                let in_use = kept.seen.upgrade().filter(|_| !kept.is_finished);
                in_use.map(|seen| !seen.as_of.public_view)
            });
            let evicted = same.or(least_needed).unwrap_or(0);
            crossed!(KEPT_VIEWS_MAX if same.is_none());
            views.remove(evicted);
        }
        let seen = Arc::new(seen.clone());
        views.push_back(Kept {
            seen: Arc::downgrade(&seen),
            is_finished: false,
            _expiry: AbortOnDropHandle::new(tokio::spawn(async move {
                tokio::time::sleep(limits::KEPT_VIEW_UNUSED_MAX).await;
                drop(seen);
            })),
        });
    }
}
