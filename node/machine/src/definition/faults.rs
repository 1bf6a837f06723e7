//! Validation of a hunt's definition. It reports all faults, not only the first, and gives the
//! same result on every replica.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Clue, HuntDefinition};
use crate::limits::{CLUES_MAX, HINTS_PER_CLUE_MAX, ID_BYTES_MAX, TREASURES_MAX};

#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{path}: {message}")]
pub struct DefinitionFault {
    /// The path of the faulty part, such as `clues[3].requires[0]`.
    pub path: String,
    /// The fault, and how to put it right.
    pub message: String,
}

impl HuntDefinition {
    /// Returns all faults, in the order of the definition's parts. A hunt is created only
    /// when there are none.
    #[must_use]
    pub fn faults(&self) -> Vec<DefinitionFault> {
        let mut faults = Violations(Vec::new());
        match (self.clues.is_empty(), self.has_no_clues) {
            (true, false) => faults.add(
                "clues",
                "at least one clue is needed, unless `no_clues` is set",
            ),
            (false, true) => faults.add("no_clues", "the definition has clues: leave it out"),
            _ => {}
        }
        faults.limit("clues", self.clues.len(), CLUES_MAX);
        faults.limit("treasures", self.treasures.len(), TREASURES_MAX);
        // A definition that exceeds these limits is not checked further. The other checks,
        // such as the search for cycles, would take too long.
        if !faults.0.is_empty() {
            return faults.0;
        }
        let indexes = faults.ids("clues", self.clues.iter().map(|clue| clue.id.as_str()));
        for (position, clue) in self.clues.iter().enumerate() {
            faults.clue(format_args!("clues[{position}]"), clue, &indexes);
        }
        faults.unreachable(&self.clues, &indexes);
        if faults.0.is_empty() && self.clues.iter().any(|clue| clue.requires_count.is_some()) {
            faults.uncountable(&self.clues, &indexes);
        }
        faults.ids(
            "treasures",
            self.treasures.iter().map(|treasure| treasure.id.as_str()),
        );
        for (position, treasure) in self.treasures.iter().enumerate() {
            let path = format_args!("treasures[{position}]");
            if treasure.limit == 0 {
                faults.add(
                    format_args!("{path}.limit"),
                    "at least one player must be able to win it",
                );
            }
            faults.requires(
                format_args!("{path}.requires"),
                None,
                &treasure.requires,
                &indexes,
            );
        }
        faults.times(self);
        faults.0
    }

    /// Returns whether the times alone have no faults.
    pub(crate) fn has_valid_times(&self) -> bool {
        let mut faults = Violations(Vec::new());
        faults.times(self);
        faults.0.is_empty()
    }
}

/// The most faults that are collected. Each takes a hundred times the memory of the part that it is about.
const FAULTS_MAX: usize = 256;

/// A collector of faults. A part's path is formatted only if the part has a fault, because a
/// definition can have hundreds of thousands of parts.
struct Violations(Vec<DefinitionFault>);

impl Violations {
    fn add(&mut self, path: impl fmt::Display, message: impl Into<String>) {
        if self.0.len() == FAULTS_MAX {
            return;
        }
        self.0.push(DefinitionFault {
            path: path.to_string(),
            message: message.into(),
        });
    }

    fn limit(&mut self, path: impl fmt::Display, actual: usize, max: usize) {
        if actual > max {
            self.add(
                path,
                format!("{actual} are too many, at most {max} are allowed"),
            );
        }
    }

    /// Checks the ids of a list, and returns the first position of each.
    fn ids<'a>(
        &mut self,
        list: impl fmt::Display,
        ids: impl Iterator<Item = &'a str>,
    ) -> BTreeMap<&'a str, usize> {
        let mut first = BTreeMap::new();
        for (position, id) in ids.enumerate() {
            let path = format_args!("{list}[{position}].id");
            if id.is_empty() {
                self.add(path, "an id is needed");
                continue;
            }
            if id.len() > ID_BYTES_MAX {
                let len = id.len();
                self.add(
                    path,
                    format!("{len} bytes are too many, at most {ID_BYTES_MAX} are allowed"),
                );
            }
            if id.chars().any(char::is_control) {
                self.add(path, "control characters are not allowed");
            }
            if let Some(earlier) = first.get(id) {
                self.add(
                    path,
                    format!("`{id}` is already the id of {list}[{earlier}]"),
                );
            } else {
                first.insert(id, position);
            }
        }
        first
    }

    fn clue(&mut self, path: impl fmt::Display, clue: &Clue, indexes: &BTreeMap<&str, usize>) {
        self.requires(
            format_args!("{path}.requires"),
            Some(&clue.id),
            &clue.requires,
            indexes,
        );
        if let Some(required) = &clue.requires_count {
            self.requires(
                format_args!("{path}.requires_count.of"),
                Some(&clue.id),
                &required.of,
                indexes,
            );
            let available = if required.of.is_empty() {
                indexes.len().saturating_sub(1)
            } else {
                required.of.len()
            };
            if !(1..=available).contains(&(required.count as usize)) {
                self.add(
                    format_args!("{path}.requires_count.count"),
                    match available {
                        0 => "there is no other clue to solve".to_owned(),
                        _ => format!("1 to {available} solves are allowed"),
                    },
                );
            }
        }
        if let Some(lockout) = clue.lockout {
            for (field, is_valid, message) in [
                ("after", lockout.after > 0, "must be at least 1"),
                (
                    "initial",
                    lockout.initial_ms > 0,
                    "must be at least a millisecond",
                ),
                ("factor", lockout.factor > 0, "must be at least 1"),
                (
                    "max",
                    lockout.max_ms >= lockout.initial_ms,
                    "must be at least `initial`",
                ),
            ] {
                if !is_valid {
                    self.add(format_args!("{path}.lockout.{field}"), message);
                }
            }
        }
        if clue.answer_hashes.is_empty() {
            self.add(
                format_args!("{path}.answers"),
                "at least one answer is needed",
            );
        }
        self.limit(
            format_args!("{path}.hints"),
            clue.hints.len(),
            HINTS_PER_CLUE_MAX,
        );
        self.ids(
            format_args!("{path}.hints"),
            clue.hints.iter().map(|hint| hint.id.as_str()),
        );
    }

    fn requires(
        &mut self,
        path: impl fmt::Display,
        own: Option<&str>,
        requires: &[String],
        indexes: &BTreeMap<&str, usize>,
    ) {
        let mut seen = BTreeSet::new();
        for (position, required) in requires.iter().enumerate() {
            let path = format_args!("{path}[{position}]");
            if own == Some(required) {
                self.add(path, "a clue cannot require itself");
            } else if !indexes.contains_key(required.as_str()) {
                self.add(path, format!("there is no clue `{required}`"));
            } else if !seen.insert(required) {
                self.add(path, format!("`{required}` is required already"));
            }
        }
    }

    fn times(&mut self, definition: &HuntDefinition) {
        let times = [
            ("starts_at", definition.starts_at),
            ("ends_at", definition.ends_at),
            ("freeze_at", definition.freeze_at),
        ];
        for (path, time) in times {
            if time.is_some_and(|time| time.nanos >= 1_000_000_000) {
                self.add(path, "nanoseconds must be below 1,000,000,000");
            }
        }
        if let (Some(starts_at), Some(ends_at)) = (definition.starts_at, definition.ends_at)
            && ends_at <= starts_at
        {
            self.add("ends_at", "must be later than starts_at");
        }
        if let Some(freeze_at) = definition.freeze_at
            && (definition.starts_at.is_some_and(|start| freeze_at < start)
                || definition.ends_at.is_some_and(|end| freeze_at > end))
        {
            self.add("freeze_at", "must be between starts_at and ends_at");
        }
    }

    /// Reports clues whose counts of solves can never be met. The other prerequisites are valid.
    fn uncountable(&mut self, clues: &[Clue], indexes: &BTreeMap<&str, usize>) {
        // For each clue, the required clues and the counted solves that are still missing.
        let count = |clue: &Clue| {
            clue.requires_count
                .as_ref()
                .map_or(0, |it| it.count as usize)
        };
        let mut missing: Vec<_> = clues
            .iter()
            .map(|clue| [clue.requires.len(), count(clue)])
            .collect();
        let (mut waiting, mut waiting_for_any) = (vec![Vec::new(); clues.len()], Vec::new());
        for (position, clue) in clues.iter().enumerate() {
            let of = clue.requires_count.as_ref().map(|it| &it.of[..]);
            if of.is_some_and(<[_]>::is_empty) {
                waiting_for_any.push((position, 1));
            }
            for (list, ids) in [&clue.requires[..], of.unwrap_or_default()]
                .into_iter()
                .enumerate()
            {
                for id in ids {
                    waiting[indexes[id.as_str()]].push((position, list));
                }
            }
        }

        let is_free =
            |clue: usize| missing[clue] == [0, 0] || clues[clue].unlock_after_ms.is_some();
        let mut reached: Vec<bool> = (0..clues.len()).map(is_free).collect();
        let mut ready: Vec<usize> = (0..clues.len()).filter(|&clue| reached[clue]).collect();
        while let Some(solved) = ready.pop() {
            waiting_for_any.retain(|&(clue, _)| missing[clue][1] > 0);
            for &(clue, list) in waiting[solved].iter().chain(&waiting_for_any) {
                missing[clue][list] = missing[clue][list].saturating_sub(1);
                if missing[clue] == [0, 0] && !std::mem::replace(&mut reached[clue], true) {
                    ready.push(clue);
                }
            }
        }
        for position in (0..clues.len()).filter(|&clue| missing[clue][1] > 0 && !reached[clue]) {
            self.add(
                format_args!("clues[{position}].requires_count"),
                "too few of the required clues can be solved before this one",
            );
        }
    }

    /// Reports cycles of clues that require each other, and clues that no player can
    /// reach because of a cycle or an unknown clue.
    fn unreachable(&mut self, clues: &[Clue], indexes: &BTreeMap<&str, usize>) {
        let requires: Vec<Vec<usize>> = clues
            .iter()
            .map(|clue| {
                let known = clue
                    .requires
                    .iter()
                    .filter_map(|id| indexes.get(id.as_str()));
                known.copied().collect()
            })
            .collect();
        let circles = circles(&requires);
        let mut in_circle = vec![false; clues.len()];
        for circle in &circles {
            for &clue in circle {
                in_circle[clue] = true;
            }
            let names: Vec<_> = circle
                .iter()
                .map(|&clue| format!("`{}`", clues[clue].id))
                .collect();
            self.add(
                format_args!("clues[{}].requires", circle[0]),
                format!(
                    "{} require each other, so that none can be attempted",
                    names.join(", ")
                ),
            );
        }
        let blocked: Vec<bool> = (0..clues.len())
            .map(|clue| {
                in_circle[clue]
                    || requires[clue].contains(&clue)
                    || requires[clue].len() < clues[clue].requires.len()
            })
            .collect();
        let reached = reached(&requires, &blocked);
        for (position, clue) in clues.iter().enumerate() {
            if reached[position] || blocked[position] {
                continue;
            }
            let names: Vec<_> = requires[position]
                .iter()
                .filter(|&&required| !reached[required])
                .map(|&required| format!("`{}`", clues[required].id))
                .collect();
            self.add(
                format_args!("clues[{position}]"),
                format!(
                    "`{}` cannot be reached, because it requires {}",
                    clue.id,
                    names.join(", ")
                ),
            );
        }
    }
}

/// Returns for each clue whether it can be reached without passing a blocked one (Kahn's
/// algorithm).
fn reached(requires: &[Vec<usize>], blocked: &[bool]) -> Vec<bool> {
    let required_by = reversed(requires);
    let mut missing: Vec<usize> = requires.iter().map(Vec::len).collect();
    let mut reached = vec![false; requires.len()];
    let mut ready: Vec<usize> = (0..requires.len())
        .filter(|&clue| missing[clue] == 0 && !blocked[clue])
        .collect();
    while let Some(clue) = ready.pop() {
        reached[clue] = true;
        for &next in &required_by[clue] {
            missing[next] -= 1;
            if missing[next] == 0 && !blocked[next] {
                ready.push(next);
            }
        }
    }
    reached
}

fn reversed(requires: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let mut required_by = vec![Vec::new(); requires.len()];
    for (clue, required) in requires.iter().enumerate() {
        for &required in required {
            required_by[required].push(clue);
        }
    }
    required_by
}

/// Returns the strongly connected components of more than one clue (Kosaraju's
/// algorithm), each in the order of the definition.
fn circles(requires: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let required_by = reversed(requires);
    let mut seen = vec![false; requires.len()];
    let mut order = Vec::with_capacity(requires.len());
    for start in 0..requires.len() {
        visit(requires, start, &mut seen, &mut order);
    }
    seen.fill(false);
    let mut circles = Vec::new();
    for &start in order.iter().rev() {
        let mut component = Vec::new();
        visit(&required_by, start, &mut seen, &mut component);
        if component.len() > 1 {
            component.sort_unstable();
            circles.push(component);
        }
    }
    circles.sort_unstable();
    circles
}

/// Walks the graph depth first, and appends the nodes to `left` in postorder. There is no
/// recursion, because a long chain of clues could overflow the stack.
fn visit(edges: &[Vec<usize>], start: usize, seen: &mut [bool], left: &mut Vec<usize>) {
    if std::mem::replace(&mut seen[start], true) {
        return;
    }
    let mut path = vec![(start, 0)];
    while let Some((node, next)) = path.last_mut() {
        if let Some(&to) = edges[*node].get(*next) {
            *next += 1;
            if !std::mem::replace(&mut seen[to], true) {
                path.push((to, 0));
            }
        } else {
            left.push(*node);
            path.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a definition with the most clues possible, each of which requires the next
    /// one in the list.
    fn chain() -> HuntDefinition {
        let clue = |position: usize| Clue {
            id: format!("c{position}"),
            requires: vec![format!("c{}", position + 1)],
            answer_hashes: vec![[0; 32]],
            ..Clue::default()
        };
        let mut clues: Vec<_> = (0..CLUES_MAX).map(clue).collect();
        clues[CLUES_MAX - 1].requires.clear();
        HuntDefinition {
            clues,
            ..HuntDefinition::default()
        }
    }

    #[test]
    fn the_longest_clue_chain_is_valid() {
        assert_eq!(chain().faults(), []);
    }

    #[test]
    fn valid_parts_do_not_format_their_path() {
        struct Unwritten;
        impl fmt::Display for Unwritten {
            fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
                panic!("there is no fault");
            }
        }
        let mut clue = chain().clues.remove(0);
        clue.hints.push(crate::Hint::default());
        clue.hints[0].id = "h".into();
        let mut faults = Violations(Vec::new());
        let indexes = faults.ids(Unwritten, ["c0", "c1"].into_iter());
        faults.clue(Unwritten, &clue, &indexes);
        assert_eq!(faults.0, []);
    }

    #[test]
    fn the_longest_cycle_is_detected() {
        let mut definition = chain();
        definition.clues[CLUES_MAX - 1].requires = vec!["c1".into()];
        let faults = definition.faults();
        let paths: Vec<_> = faults.iter().map(|fault| fault.path.as_str()).collect();
        assert_eq!(paths, ["clues[1].requires", "clues[0]"]);
    }

    #[test]
    fn clue_count_id_length_and_hint_count_are_limited() {
        let mut definition = chain();
        definition.clues.push(Clue::default());
        let faults = definition.faults();
        assert_eq!(faults.len(), 1);
        assert_eq!(
            faults[0].to_string(),
            "clues: 4097 are too many, at most 4096 are allowed"
        );
        let mut definition = chain();
        definition.clues.truncate(1);
        definition.clues[0].requires.clear();
        definition.clues[0].id = "x".repeat(ID_BYTES_MAX + 1);
        let hint = |position: usize| crate::Hint {
            id: position.to_string(),
            cost: 1,
        };
        definition.clues[0].hints = (0..=HINTS_PER_CLUE_MAX).map(hint).collect();
        let paths: Vec<_> = definition
            .faults()
            .into_iter()
            .map(|fault| fault.path)
            .collect();
        assert_eq!(paths, ["clues[0].id", "clues[0].hints"]);
    }
}
