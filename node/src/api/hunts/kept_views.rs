//! Views of hunts that are kept between the pages of a list, so that all pages show one moment.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::past::Seen;
use crate::limits;
use crate::partition::{PastMemory, Spare};

#[derive(Default)]
pub(super) struct KeptViews {
    /// The views, from the least recently used.
    views: Arc<Mutex<VecDeque<Kept>>>,
    kept_count: AtomicU64,
}

struct Kept {
    number: u64,
    seen: Seen,
    /// The lists that have not had their last page. Even without one, a retry may still use the view.
    open_lists: u32,
    /// Whether a caller has asked for the view. Over HTTP only a later page does, and most lists have none.
    is_asked: bool,
    /// Play can copy every player, so a view counts as a whole hunt.
    _memory: Spare,
    /// The task that drops the view once it has been unused for too long, or a replay needs its memory.
    _expiry: AbortOnDropHandle<()>,
}

impl Kept {
    /// Returns whether this shows the same hunt to the same audience as `like`, at `revision`.
    fn matches(&self, like: &Seen, revision: u64) -> bool {
        self.seen.hunt.id() == like.hunt.id()
            && self.seen.as_of.public_view == like.as_of.public_view
            && self.seen.as_of.revision == revision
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
    /// Returns the kept view at `revision` of the hunt that the caller sees `now`.
    pub(super) fn find(&self, now: &Seen, revision: Option<u64>) -> Option<Seen> {
        let (revision, views) = (
            revision.filter(|_| changes_with_play(now))?,
            self.views.lock(),
        );
        let mut seen = views
            .iter()
            .find(|kept| kept.matches(now, revision))?
            .seen
            .clone();
        // Names come from the present, so that an erasure takes effect at once (I38).
        seen.present = now.present.clone();
        Some(seen)
    }

    /// Keeps `seen` after a page, if play can change it, the list `has_more` pages, and `memory` has room.
    pub(super) fn keep(
        &self,
        seen: &Seen,
        mut is_asked: bool,
        is_first_page: bool,
        has_more: bool,
        memory: &Arc<PastMemory>,
    ) {
        let mut views = self.views.lock();
        let same = (views.iter()).position(|kept| kept.matches(seen, seen.as_of.revision));
        let mut open_lists = 1;
        if let Some(same) = same.map(|same| &mut views[same]) {
            is_asked |= same.is_asked;
            let begun = same.open_lists.saturating_add(is_first_page.into());
            open_lists = if has_more {
                begun.max(1)
            } else {
                begun.saturating_sub(1)
            };
            (same.open_lists, same.is_asked) = (open_lists, is_asked);
        }
        // A public view is not renewed, because it may show a player who has been hidden since.
        if !has_more || !changes_with_play(seen) || same.is_some() && seen.as_of.public_view {
            return;
        }
        let (bytes, wanted) = (memory.size_of(&seen.hunt), memory.wanted());
        let is_full =
            views.len() + usize::from(planted!(KeptViewsOffByOne)) >= threshold!(KEPT_VIEWS_MAX);
        crossed!(KEPT_VIEWS_MAX if is_full && same.is_none());
        let mut spare = (same.is_none() && !is_full)
            .then(|| memory.take_spare(bytes))
            .flatten();
        if spare.is_none() {
            // Public views go before others that are in use, so that spectators cannot spoil an export.
            let need = |seen: &Seen, is_asked| (!seen.as_of.public_view, is_asked);
            let needs =
                (views.iter()).map(|it| (it.open_lists > 0).then(|| need(&it.seen, it.is_asked)));
            let least_needed = (needs.zip(0..).min())
                .filter(|(least, _)| is_full || *least <= Some(need(seen, is_asked)));
            if let Some(evicted) = same.or(least_needed.map(|(_, place)| place)) {
                views.remove(evicted);
            }
            spare = memory.take_spare(bytes);
        }
        let Some(spare) = spare else {
            return;
        };
        let number = self.kept_count.fetch_add(1, Relaxed);
        let all = Arc::downgrade(&self.views);
        let expiry = tokio::spawn(async move {
            let _ = tokio::time::timeout(limits::KEPT_VIEW_UNUSED_MAX, wanted).await;
            if let Some(all) = all.upgrade() {
                all.lock().retain(|kept| kept.number != number);
            }
        });
        views.push_back(Kept {
            number,
            seen: seen.clone(),
            open_lists,
            is_asked,
            _memory: spare,
            _expiry: AbortOnDropHandle::new(expiry),
        });
    }
}
