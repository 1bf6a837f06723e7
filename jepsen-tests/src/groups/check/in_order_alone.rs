//! I18, in order and alone: no event of a key is begun before every earlier one is handled or
//! parked, and no two handlers of a key run at once. Only a process that cannot know that it has
//! lost the key may overlap with another, and it has the lower fence.

use std::collections::{BTreeMap, VecDeque};

use super::{Call, Facts, Findings, Key, Place};

pub(super) fn check(facts: &Facts<'_>, found: &mut Findings) {
    let mut unhandled: BTreeMap<Key<'_>, VecDeque<Place>> = BTreeMap::new();
    for (place, key) in facts
        .inputs
        .iter()
        .filter(|(place, _)| !facts.parked.contains(place))
    {
        unhandled.entry(*key).or_default().push_back(*place);
    }
    let mut running: BTreeMap<Key<'_>, Vec<&Call<'_>>> = BTreeMap::new();
    let mut owners = BTreeMap::new();
    for call in &facts.calls {
        let earlier = unhandled.entry(call.key()).or_default();
        while earlier
            .pop_front_if(|place| facts.was_handled(*place, call.begin))
            .is_some()
        {}
        if let Some(place) = earlier
            .front()
            .filter(|place| place.1 < call.receipt.first_offset && !call.receipt.replay)
        {
            found.violations.push(format!(
                "I18: {} began before {place:?} was handled",
                facts.describe(call)
            ));
        }

        let others = running.entry(call.key()).or_default();
        others.retain(|other| other.end > call.begin);
        for other in others.iter() {
            let older = if other.receipt.fence < call.receipt.fence {
                other
            } else {
                &call
            };
            if other.receipt.fence == call.receipt.fence || !facts.is_zombie(older.life, call.begin)
            {
                found.violations.push(format!(
                    "I18: {} began while {} ran",
                    facts.describe(call),
                    facts.describe(other)
                ));
            }
        }
        others.push(call);
        found.count(
            "group_shares_moved",
            owners
                .insert(call.key(), call.life)
                .is_some_and(|life| life != call.life),
        );
    }
}
