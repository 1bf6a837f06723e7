//! `huntctl cluster logs`.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::time::Duration;

use serde_json::json;

use crate::failure::Failure;
use crate::launch::LocalNode;
use crate::output::{self, Format};

const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn print(
    nodes: &[LocalNode],
    format: Format,
    follow: bool,
) -> Result<(), Failure> {
    let mut offsets = vec![0; nodes.len()];
    loop {
        let mut lines = Vec::new();
        for (node, offset) in nodes.iter().zip(&mut offsets) {
            let text = read_from(node, offset, follow)
                .map_err(Failure::io(format!("reading {}", node.log().display())))?;
            // A line that starts with no time, such as one of a panic, stays with the one before.
            let mut time = "";
            for line in text.lines() {
                if line.starts_with(|first: char| first.is_ascii_digit()) {
                    time = line.split(' ').next().unwrap_or_default();
                }
                lines.push((time.to_owned(), node.id, line.to_owned()));
            }
        }
        lines.sort_by(|one, other| one.0.cmp(&other.0));
        for (_, node, line) in lines {
            match format {
                Format::Json => output::json_line(&json!({"node": node, "line": line}))?,
                Format::Table => output::line(&format!("node{node} | {line}"))?,
            }
        }
        if !follow {
            return Ok(());
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}

/// Reads a node's log from `offset` on, and advances that.
fn read_from(node: &LocalNode, offset: &mut u64, whole_lines: bool) -> io::Result<String> {
    let mut file = File::open(node.log())?;
    // The user has truncated the log.
    if file.metadata()?.len() < *offset {
        *offset = 0;
    }
    file.seek(SeekFrom::Start(*offset))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    if whole_lines {
        let last = bytes.iter().rposition(|byte| *byte == b'\n');
        bytes.truncate(last.map_or(0, |at| at + 1));
    }
    *offset += bytes.len() as u64;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
