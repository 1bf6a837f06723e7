//! The hunts whose definitions are on their way into the log.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use huntlog_machine::composed;

/// The hunts of each submitted batch that has definitions, and is not applied yet.
#[derive(Default)]
pub(crate) struct DefinitionsInFlight(Vec<Weak<BTreeSet<String>>>);

/// Counts a batch's definitions as in flight, until it is dropped.
pub(crate) struct InFlight {
    _hunts: Arc<BTreeSet<String>>,
}

impl DefinitionsInFlight {
    pub(crate) fn add<'h>(&mut self, hunts: impl IntoIterator<Item = &'h str>) -> InFlight {
        let hunts = hunts.into_iter().map(|hunt| composed(hunt).into_owned());
        let hunts = Arc::new(hunts.collect());
        self.0.retain(|batch| batch.strong_count() > 0);
        self.0.push(Arc::downgrade(&hunts));
        InFlight { _hunts: hunts }
    }

    pub(crate) fn has(&self, hunt: &str) -> bool {
        let (mut batches, hunt) = (self.0.iter().filter_map(Weak::upgrade), composed(hunt));
        batches.any(|hunts| hunts.contains(&*hunt))
    }
}
