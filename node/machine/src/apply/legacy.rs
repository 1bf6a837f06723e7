//! The stored outcomes of feature levels 1 and 2, which old logs still need.

use super::ApplyContext;
use crate::outcome::StoredOutcome;
use crate::sessions::RESULT_BYTES;

impl ApplyContext<'_, '_> {
    /// Returns two forms of the outcome: one for the response, and one for the session to
    /// store. The second is `None` if it is larger than the whole result budget, which all
    /// sessions share.
    ///
    /// At feature levels 1 and 2, a session stores the name of every unlocked clue. The names
    /// count towards the budget, and so affect which results are dropped.
    pub(super) fn with_names(
        &mut self,
        kept: StoredOutcome,
    ) -> (StoredOutcome, Option<StoredOutcome>) {
        let names = &mut self.scratch.names;
        let (StoredOutcome::Outcomes(encoded), true) = (&kept, names.are_left_out()) else {
            return (kept.clone(), Some(kept));
        };
        let budget_bytes = self.view.limits.result_budget_bytes;
        let bytes_max = budget_bytes.saturating_sub(RESULT_BYTES);
        let Some(whole) = names.put_back_outcomes(encoded, bytes_max) else {
            return (kept, None);
        };
        let fits_response = names.are_told(whole.len());
        let whole = StoredOutcome::Outcomes(whole.into());
        (
            if fits_response { whole.clone() } else { kept },
            Some(whole),
        )
    }
}
