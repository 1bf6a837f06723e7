//! Transcripts: huntctl commands with their expected results, as text.

use huntlog_jepsen::Cluster;

use super::run;

/// Runs the commands of `text` on the cluster, in order. A line that begins with `#` is a comment.
///
/// | line | expected result |
/// |---|---|
/// | `COMMAND` | success |
/// | `COMMAND => quiet` | success, and nothing on standard error |
/// | `COMMAND => STATUS WORDS` | this exit status, and `WORDS` on standard error |
pub(crate) async fn transcript(cluster: &Cluster, text: &str) {
    let lines = text.lines().map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (command, expected) = line.split_once(" => ").unwrap_or((line, "0 "));
        let answer = run(cluster, command).await;
        let (status, error) = (answer.status, answer.error);
        let is_expected = match expected.split_once(' ') {
            Some((wanted, words)) => wanted.parse::<i32>() == Ok(status) && error.contains(words),
            None => expected == "quiet" && status == 0 && error.is_empty(),
        };
        assert!(is_expected, "{line}\n{status} {error}");
    }
}
