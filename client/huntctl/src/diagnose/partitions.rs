//! Naming partitions in findings.

use std::collections::BTreeSet;

/// The maximum number of distinct per-partition messages to show in one piece of evidence.
const PARTITION_TEXTS_MAX: usize = 3;

/// Joins observations about partitions into one line, or returns `None` if there are none.
/// Partitions with the same text are named together, since most causes strike all of them.
pub(super) fn about_partitions(found: impl Iterator<Item = (u32, String)>) -> Option<String> {
    let mut groups = Vec::<(String, Vec<u32>)>::new();
    for (partition, mut text) in BTreeSet::from_iter(found) {
        if groups.len() >= PARTITION_TEXTS_MAX && groups.iter().all(|it| it.0 != text) {
            text = "likewise".to_owned();
        }
        match groups.iter_mut().find(|it| it.0 == text) {
            Some((_, partitions)) => partitions.push(partition),
            None => groups.push((text, vec![partition])),
        }
    }
    let texts = groups
        .iter()
        .map(|(text, partitions)| format!("{}: {text}", name_partitions(partitions)));
    texts.reduce(|all, next| format!("{all}; {next}"))
}

/// Names ascending partitions: `partition 3`, or `partitions 0-2, 5`.
pub(super) fn name_partitions(partitions: &[u32]) -> String {
    let runs = partitions
        .chunk_by(|one, next| one + 1 == *next)
        .map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
    let plural = if partitions.len() == 1 { "" } else { "s" };
    format!("partition{plural} {}", Vec::from_iter(runs).join(", "))
}
