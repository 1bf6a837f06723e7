//! I16, delivered: once a group has nothing left to do, a handler has succeeded for every matching
//! event, and handlers got no others. Reading by the index of topics gives the same events as
//! reading without it.

use huntlog_client::proto::effect::Effect;

use super::{Facts, Findings};
use crate::groups::journal::FinalState;

pub(super) fn check(facts: &Facts<'_>, final_state: &FinalState, found: &mut Findings) {
    for (place, key) in facts
        .inputs
        .iter()
        .filter(|(place, _)| !facts.was_handled(**place, usize::MAX))
    {
        found.violations.push(format!(
            "I16: no handler has succeeded for {place:?} of {key:?}"
        ));
    }
    for call in &facts.calls {
        // Jobs whose append had no answer can come after the log was read.
        let was_read = |offset: &&u64| {
            final_state
                .log
                .iter()
                .rev()
                .any(|it| it.partition == call.partition && it.offset >= **offset)
        };
        let is_foreign =
            |offset: &&u64| facts.inputs.get(&(call.partition, **offset)) != Some(&call.key());
        if call
            .offsets
            .iter()
            .filter(is_foreign)
            .any(|offset| was_read(&offset))
        {
            found.violations.push(format!(
                "I16: {} has an event of another key, or one that does not match",
                facts.describe(call)
            ));
        }
    }
    let is_wrong = |effect: &huntlog_client::proto::Effect| {
        matches!(effect.effect, Some(Effect::AnswerWrong(_)))
    };
    let scanned = final_state
        .log
        .iter()
        .filter(|event| event.effects.iter().any(is_wrong));
    let scanned: Vec<_> = scanned
        .map(|event| (event.partition, event.offset))
        .collect();
    if scanned != final_state.by_index {
        found.violations.push(format!(
            "I16: the index of topics finds {} events, a scan {}",
            final_state.by_index.len(),
            scanned.len()
        ));
    }
}
