//! `huntctl debug`.

use serde_json::Value;

use super::args::DebugCommand;
use super::bundle::{fetch_lines, write_bundle};
use super::sample::Sampler;
use crate::destination::Destination;
use crate::failure::Failure;
use crate::nodes::only;
use crate::output::{self, Format};

/// The columns of the slow-request table: each heading, and its key in the JSON log line.
const COLUMNS: [(&str, &str); 14] = [
    ("ENDED", "timestamp"),
    ("PARTITION#", "partition"),
    ("SESSION", "session"),
    ("SEQUENCE#", "sequence"),
    ("OUTCOME", "outcome"),
    ("TOTAL MS#", "total_ms"),
    ("ADMIT#", "admit_ms"),
    ("QUEUE#", "queue_ms"),
    ("COMMIT#", "commit_ms"),
    ("(OWN SYNC)#", "own_sync_ms"),
    ("APPLY#", "apply_ms"),
    ("ANSWER#", "answer_ms"),
    ("FORWARD#", "forward_ms"),
    ("METHOD", "method"),
];

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    command: DebugCommand,
) -> Result<(), Failure> {
    let (node, slow_requests) = match command {
        DebugCommand::Bundle { file, names } => {
            let endpoints = destination.client()?.known_nodes();
            let sampler = Sampler::new(endpoints, destination.options.clone());
            return write_bundle(sampler, format, &file, names).await;
        }
        DebugCommand::Log(target) => (target.node, false),
        DebugCommand::Slow(target) => (target.node, true),
    };
    let client = only(&destination.choose_node(node).await?, &destination.options)?;
    let (lines, ended) = fetch_lines(&client, slow_requests).await;
    if slow_requests && format == Format::Table && ended.is_ok() {
        let rows: Vec<Value> = lines
            .iter()
            .flat_map(|line| serde_json::from_str(line))
            .collect();
        return output::table_of_json(&COLUMNS, &rows);
    }
    lines.iter().try_for_each(|line| output::line(line))?;
    Ok(ended?)
}
