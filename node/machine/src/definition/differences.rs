//! The keys in which two definitions differ, as users write them.
//!
//! The patterns name every field, so that a new one cannot be forgotten.

use std::collections::{BTreeMap, BTreeSet};

use super::{Clue, HuntDefinition, Treasure};

impl HuntDefinition {
    /// Returns the paths of the keys that `new` changes, such as `clues[crane].points`.
    #[rustfmt::skip]
    #[must_use]
    pub(crate) fn differences(&self, new: &Self) -> Vec<String> {
        let Self {
            title, clues, treasures, starts_at, ends_at, max_players, answer_rule, freeze_at,
            time_per_solve_ms, allow_negative_points,
        } = self;
        let mut keys = differing([
            ("title", *title != new.title),
            ("starts_at", *starts_at != new.starts_at),
            ("ends_at", *ends_at != new.ends_at),
            ("freeze_at", *freeze_at != new.freeze_at),
            ("max_players", *max_players != new.max_players),
            ("answer_rule", *answer_rule != new.answer_rule),
            ("time_per_solve", *time_per_solve_ms != new.time_per_solve_ms),
            ("allow_negative_points", *allow_negative_points != new.allow_negative_points),
        ]);
        keys.extend(of_lists("clues", [clues, &new.clues], |it| &it.id, of_clue));
        keys.extend(of_lists("treasures", [treasures, &new.treasures], |it| &it.id, of_treasure));
        keys
    }
}

#[rustfmt::skip]
fn of_clue(old: &Clue, new: &Clue) -> Vec<String> {
    let Clue {
        id: _, title, requires, points, answer_salt, answer_hashes, max_attempts, hints, lockout,
        unlock_after_ms, requires_count, is_exact,
    } = old;
    differing([
        ("title", *title != new.title),
        ("answers", BTreeSet::from_iter(answer_hashes) != BTreeSet::from_iter(&new.answer_hashes)),
        ("answer_salt", *answer_salt != new.answer_salt),
        ("match", *is_exact != new.is_exact),
        ("points", *points != new.points),
        ("max_attempts", *max_attempts != new.max_attempts),
        ("lockout", *lockout != new.lockout),
        ("hints", *hints != new.hints),
        ("requires", *requires != new.requires),
        ("requires_count", *requires_count != new.requires_count),
        ("unlock_after", *unlock_after_ms != new.unlock_after_ms),
    ])
}

#[rustfmt::skip]
fn of_treasure(old: &Treasure, new: &Treasure) -> Vec<String> {
    let Treasure { id: _, title, limit, points, requires } = old;
    differing([
        ("title", *title != new.title),
        ("limit", *limit != new.limit),
        ("points", *points != new.points),
        ("requires", *requires != new.requires),
    ])
}

fn differing<const N: usize>(keys: [(&str, bool); N]) -> Vec<String> {
    let keys = keys.into_iter().filter(|(_, differs)| *differs);
    keys.map(|(key, _)| key.to_owned()).collect()
}

fn of_lists<T>(
    list: &str,
    [old, new]: [&Vec<T>; 2],
    id: fn(&T) -> &String,
    of_item: fn(&T, &T) -> Vec<String>,
) -> Vec<String> {
    let mut left = BTreeMap::from_iter(old.iter().enumerate().map(|(at, it)| (id(it), at)));
    let (mut keys, mut order) = (Vec::new(), Vec::new());
    for item in new {
        let path = format!("{list}[{}]", id(item));
        let Some(at) = left.remove(id(item)) else {
            keys.push(format!("{path} (added)"));
            continue;
        };
        order.push(at);
        let changed = of_item(&old[at], item);
        keys.extend(changed.iter().map(|key| format!("{path}.{key}")));
    }
    keys.extend(left.keys().map(|id| format!("{list}[{id}] (removed)")));
    keys.extend((!order.is_sorted()).then(|| format!("{list} (order)")));
    keys
}
