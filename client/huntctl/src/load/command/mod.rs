//! The commands of the load tools: they call the tools and print its reports.

pub(crate) mod bench;

use std::path::Path;

use crate::load::args::{PlayArguments, ReplayArguments};
use crate::load::verify::Violations;
use huntlog_client::Client;
use serde_json::{Value, json};

use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::progress::FEEDBACK;

pub(crate) async fn play(
    client: &Client,
    format: Format,
    arguments: PlayArguments,
) -> Result<(), Failure> {
    let report = crate::load::play::run(client, &arguments, FEEDBACK).await?;
    let (hunt, surprises) = (&report.hunt, report.surprises);
    let PlayArguments { teams, clues, .. } = arguments;
    let mut lines = vec![format!(
        "hunt {hunt}: {teams} teams, {clues} clues; {surprises} unexpected outcomes"
    )];
    lines.extend(report.first_surprises.iter().map(|it| format!("  {it}")));
    lines.extend(summary_lines(&report.summary));
    print(format, &json!(report), &lines)?;
    match surprises {
        0 => Ok(()),
        _ => Err(Failure::Refused(format!(
            "{surprises} outcomes differ from the predicted ones"
        ))),
    }
}

pub(crate) async fn replay(
    client: &Client,
    format: Format,
    arguments: ReplayArguments,
) -> Result<(), Failure> {
    let report = crate::load::replay::run(client, &arguments, FEEDBACK).await?;
    let (hunt, guesses, verdicts) = (&report.hunt, report.guesses, &report.verdicts);
    let mut lines = vec![format!(
        "hunt {hunt}: {} of {guesses} guesses agree with their verdicts, {} disagree",
        verdicts.agreements, verdicts.disagreements
    )];
    lines.extend(verdicts.first_disagreements.iter().map(|it| {
        let [verdict, outcome] = ["verdict", "outcome"].map(|key| it[key].as_str().unwrap_or(""));
        format!(
            "  line {}: {} at {}: {} is judged {verdict}, the cluster says {outcome}",
            it["line"], it["team"], it["puzzle"], it["guess"],
        )
    }));
    lines.extend(summary_lines(&report.summary));
    print(format, &json!(report), &lines)?;
    match guesses.saturating_sub(verdicts.agreements) {
        0 => Ok(()),
        count => Err(Failure::Refused(format!(
            "{count} of {guesses} guesses do not agree with their verdicts"
        ))),
    }
}

pub(crate) async fn verify(
    destination: &Destination,
    format: Format,
    ledger: &Path,
) -> Result<(), Failure> {
    let (client, options) = (&destination.client()?, &destination.options);
    let report = crate::load::verify::run(client, options, ledger, FEEDBACK).await?;
    let counts = |it: &Violations| format!("lost = {}, duplicated = {}", it.lost, it.duplicated);
    let mut lines = Vec::new();
    for node in &report.nodes {
        let (address, events, counts) = (&node.address, node.events, counts(&node.violations));
        lines.push(format!("{address}: {events} events read back, {counts}"));
        lines.extend(node.faults.iter().map(|it| format!("  {it}")));
    }
    let (acknowledged, all) = (report.acknowledged, &report.violations);
    lines.push(format!(
        "acknowledged {acknowledged}, {}, unexpected = {}",
        counts(all),
        all.unexpected
    ));
    let [content, digests] = [report.same_content, report.digests["equal"] == true]
        .map(|is_equal| if is_equal { "equal" } else { "DIFFERENT" });
    let index = &report.digests["log_index"];
    lines.push(format!(
        "content {content}, digests {digests} at log index {index}"
    ));
    print(format, &json!(report), &lines)?;
    match report.is_ok() {
        true => Ok(()),
        false => Err(Failure::Refused(
            "the nodes do not hold exactly what was acknowledged".to_owned(),
        )),
    }
}

fn print(format: Format, json: &Value, lines: &[String]) -> Result<(), Failure> {
    match format {
        Format::Json => output::json(json),
        Format::Table => lines.iter().try_for_each(|line| output::line(line)),
    }
}

/// Formats the run's counts and times for people.
fn summary_lines(summary: &Value) -> Vec<String> {
    let events = &summary["events"];
    let mut lines = vec![
        format!(
            "events: {} sent, {} acknowledged, {} retried, {} acknowledged as duplicates, {} rejected by the rules",
            events["sent"],
            events["acknowledged"],
            events["retried"],
            events["duplicates"],
            events["rejected"],
        ),
        format!(
            "{} batches in {} ms, {} events/s; acknowledged after p50 {} us, p99 {} us, max {} us",
            summary["batches"],
            summary["elapsed_ms"],
            summary["events_per_second"],
            summary["ack_latency_us"]["p50"],
            summary["ack_latency_us"]["p99"],
            summary["ack_latency_us"]["max"],
        ),
    ];
    if events["recovered"] != 0 {
        let recovered = &events["recovered"];
        lines.push(format!(
            "{recovered} events were applied by an earlier run already"
        ));
    }
    if let Some(ms) = summary["longest_gap"]["ms"].as_u64() {
        lines.push(format!("longest time without an acknowledgement: {ms} ms"));
    }
    match summary["mark"]["to_next_ack_ms"].as_u64() {
        Some(ms) => lines.push(format!(
            "from the mark to the next acknowledged append: {ms} ms"
        )),
        None if summary["mark"].is_object() => {
            lines.push("no append sent after the mark was acknowledged".to_owned());
        }
        None => {}
    }
    lines
}
