//! An organiser's commands during play, and the latency of the guesses meanwhile.

use anyhow::Result;
use serde_json::json;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::hunt::{self, HUNT, OVERLOOKED_ANSWER, OVERLOOKED_CLUE};
use crate::samples::{Sample, Summary};

/// A command, and the time that it took.
pub(crate) type Step = (&'static str, Sample);

/// Returns a clue's points after the amendments.
pub(crate) fn amended_points(clue: u32) -> u32 {
    if clue == 0 { 500 } else { hunt::points(clue) }
}

pub(crate) async fn step(cluster: &Cluster, label: &'static str, line: &str) -> Step {
    (
        label,
        Sample::ending_now(Instant::now(), &cluster.huntctl(line).await),
    )
}

/// Makes four amendments of a hunt with so many `clues`, one after the other.
pub(crate) async fn amend(cluster: &Cluster, clues: u32) -> Result<Vec<Step>> {
    let clues = (0..=clues).map(|clue| {
        let mut answers = vec!["sphinx"];
        answers.extend((clue == OVERLOOKED_CLUE).then_some(OVERLOOKED_ANSWER));
        json!({"id": format!("c{clue}"), "title": format!("Clue {clue}"), "points": amended_points(clue), "answers": answers})
    });
    let definition = json!({"title": "Game day", "ends_at": "2126-01-01T00:00:00Z", "clues": Vec::from_iter(clues)});
    cluster.write("added.json", &definition.to_string())?;
    let mut steps = Vec::new();
    for (label, change) in [
        (
            "accept",
            format!("--accept c{OVERLOOKED_CLUE}={OVERLOOKED_ANSWER}"),
        ),
        ("points", format!("--points c0={}", amended_points(0))),
        ("new clue", "--file added.json".to_owned()),
        ("later end", "--ends-at 2127-01-01T00:00Z".to_owned()),
    ] {
        steps.push(step(cluster, label, &format!("hunt amend {HUNT} --yes {change}")).await);
    }
    Ok(steps)
}

/// Prints the guesses during each step. Fails if a step has.
pub(crate) fn report<'a>(
    steps: &[Step],
    guesses: impl Iterator<Item = &'a Sample> + Clone,
) -> Result<()> {
    Summary::print_header("guesses during");
    for (label, step) in steps {
        let during = guesses
            .clone()
            .filter(|guess| guess.ended > step.due && guess.due < step.ended);
        Summary::of(during).print(&format!("{label} ({:.1?})", step.ended - step.due));
    }
    match steps.iter().find_map(|(_, step)| step.error.clone()) {
        Some(error) => Err(anyhow::Error::msg(error)),
        None => Ok(()),
    }
}
