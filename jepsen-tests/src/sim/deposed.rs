//! The one panic that does not fail a run: an assertion in openraft's debug builds that a
//! deposed leader can hit.
//!
//! The deposed leader's replication stream reads its log once more. By then a newer leader
//! has truncated the log, which now ends before the entries already sent. The range to read
//! is therefore reversed, and the assertion fails (`StreamState` in openraft's
//! `replication/stream_state.rs`). A release build reads nothing instead, and notices the
//! newer vote before it sends anything.

use super::trace::Panic;

const ASSERTION: &str = "read_log_entries received reversed range";
const FILE: &str = "replication/stream_state.rs";

/// Returns whether `panic` is the assertion described above, in a deposed leader. Two
/// conditions must hold: the node's log was truncated and now ends before the last entry sent,
/// and the log's last entry comes from another, newer leader. Neither can happen to a node
/// while it leads.
pub(super) fn is_of_a_deposed_leader(panic: &Panic) -> bool {
    if !panic.text.contains(ASSERTION) || !panic.text.contains(FILE) || !panic.has_cut_its_log {
        return false;
    }
    let range = panic.text.rsplit_once("log_id_range: (");
    let range = range.and_then(|(_, range)| range.split_once(']'));
    let range = range.and_then(|(range, _)| range.split_once(", "));
    let Some((Some(sent), Some(last))) = range.map(|(sent, last)| (log_id(sent), log_id(last)))
    else {
        return false;
    };
    (last.term, last.node) > (sent.term, sent.node)
        && last.index < sent.index
        && last.node != panic.host
}

struct QuotedLogId {
    term: u64,
    node: u64,
    index: u64,
}

/// Parses a log id as openraft prints it, like `T4-N2.261`.
fn log_id(text: &str) -> Option<QuotedLogId> {
    let (leadership, index) = text.split_once('.')?;
    let (term, node) = leadership.strip_prefix('T')?.split_once("-N")?;
    Some(QuotedLogId {
        term: term.parse().ok()?,
        node: node.parse().ok()?,
        index: index.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn panic(host: u64, range: &str) -> Panic {
        Panic {
            host,
            text: format!(
                "panicked at openraft/src/replication/stream_state.rs:228:17:\n\
                 assertion `left == right` failed: read_log_entries received reversed range: \
                 start(262) > end(256), log_id_range: {range}\n  left: 262\n right: 256"
            ),
            has_cut_its_log: true,
        }
    }

    const OF_ANOTHER: &str = "(T4-N2.261, T5-N1.255]";

    #[test]
    fn a_deposed_leader_whose_log_became_another_s_is_excused() {
        assert!(is_of_a_deposed_leader(&panic(2, OF_ANOTHER)));
    }

    #[test]
    fn nothing_else_is() {
        // The node that panics is the new leader, not the deposed one, so this is a real bug.
        assert!(!is_of_a_deposed_leader(&panic(1, OF_ANOTHER)));
        // The two log ids are from one leadership, in the wrong order, or incomplete.
        assert!(!is_of_a_deposed_leader(&panic(3, "(T4-N2.261, T4-N2.255]")));
        assert!(!is_of_a_deposed_leader(&panic(3, "(T5-N1.261, T4-N2.255]")));
        assert!(!is_of_a_deposed_leader(&panic(2, "(T4-N2.261, T5-N1.265]")));
        assert!(!is_of_a_deposed_leader(&panic(2, "(None, T5-N1.255]")));
        // The log was not truncated.
        let mut uncut = panic(2, OF_ANOTHER);
        uncut.has_cut_its_log = false;
        assert!(!is_of_a_deposed_leader(&uncut));
        let mut elsewhere = panic(2, OF_ANOTHER);
        elsewhere.text = elsewhere.text.replace("stream_state", "engine");
        assert!(!is_of_a_deposed_leader(&elsewhere));
    }
}
