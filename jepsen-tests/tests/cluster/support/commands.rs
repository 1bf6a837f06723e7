//! Runs huntctl. A command line is split at white space, without any quoting.

use std::process::{Output, Stdio};

use huntlog_jepsen::{Cluster, binary};
use serde_json::Value;
use tokio::process::Command;

/// A huntctl command that has not been started.
pub(crate) fn huntctl(endpoints: &[String]) -> Command {
    let mut command = Command::new(binary("huntctl").expect("huntctl is built"));
    command
        .env_remove("HUNTLOG_CONTEXT")
        .arg("--endpoints")
        .arg(endpoints.join(","))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

/// A huntctl command that works in the cluster's directory, as `root` if the cluster is secured.
pub(crate) fn huntctl_on(cluster: &Cluster, line: &str) -> Command {
    let mut command = huntctl(&cluster.endpoints());
    command.args(cluster.secrets().iter().flat_map(|it| it.flags("root")));
    command.args(line.split_whitespace());
    command.current_dir(cluster.dir());
    command
}

/// Runs [`huntctl_on`] to its end, with JSON output.
pub(crate) async fn run(cluster: &Cluster, line: &str) -> Answer {
    Answer::of(&mut huntctl_on(cluster, &format!("-o json {line}"))).await
}

/// Runs huntctl against `endpoints` to its end, with JSON output.
pub(crate) async fn ask(endpoints: &[String], line: &str) -> Answer {
    let line = format!("-o json {line}");
    Answer::of(huntctl(endpoints).args(line.split_whitespace())).await
}

/// Runs huntctl against `endpoints`, and returns its exit status and all the text that it printed.
pub(crate) async fn ask_text(endpoints: &[String], line: &str) -> (i32, String) {
    let answer = Answer::of(huntctl(endpoints).args(line.split_whitespace())).await;
    (answer.status, answer.text())
}

/// Runs [`huntctl_on`], expects success, and returns standard output and standard error.
pub(crate) async fn run_text(cluster: &Cluster, line: &str) -> (String, String) {
    let answer = Answer::from(succeed(huntctl_on(cluster, line)).await);
    (answer.printed, answer.error)
}

/// Runs a command to its end and expects success.
pub(crate) async fn succeed(mut command: Command) -> Output {
    let output = command.output().await.expect("huntctl starts");
    assert!(
        output.status.success(),
        "{command:?} failed with {}\n{}\n{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    output
}

/// The result of a command.
pub(crate) struct Answer {
    pub(crate) status: i32,
    /// Standard error.
    pub(crate) error: String,
    printed: String,
    json: Value,
}

impl From<Output> for Answer {
    fn from(output: Output) -> Self {
        Self {
            status: output.status.code().expect("not killed"),
            error: String::from_utf8_lossy(&output.stderr).into_owned(),
            json: serde_json::from_slice(&output.stdout).unwrap_or_default(),
            printed: String::from_utf8(output.stdout).expect("text"),
        }
    }
}

impl Answer {
    /// Runs any program to its end.
    pub(crate) async fn of(command: &mut Command) -> Self {
        command.output().await.expect("it starts").into()
    }

    #[track_caller]
    pub(crate) fn done(self) -> Value {
        assert_eq!(self.status, 0, "{}", self.error);
        self.json
    }

    /// Whether a change of the members has begun, and was not finished in time.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.status != 0 && self.error.contains("CHANGE_UNFINISHED")
    }

    /// The command's output, whether it succeeded or not.
    pub(crate) fn json(&self) -> &Value {
        &self.json
    }

    /// The output of a command that prints one JSON document after another.
    pub(crate) fn documents(&self) -> Vec<Value> {
        let documents = serde_json::Deserializer::from_str(&self.printed).into_iter();
        documents.collect::<Result<_, _>>().expect("JSON")
    }

    /// Standard output, followed by standard error.
    pub(crate) fn text(&self) -> String {
        format!("{}{}", self.printed, self.error)
    }

    /// Expects success, and `words` on standard error.
    #[track_caller]
    pub(crate) fn done_saying(self, words: &str) -> Value {
        assert!(self.error.contains(words), "no `{words}` in {}", self.error);
        self.done()
    }

    #[track_caller]
    pub(crate) fn done_quietly(self) -> Value {
        assert_eq!(self.error, "");
        self.done()
    }

    #[track_caller]
    pub(crate) fn refused(self, reason: &str) -> String {
        assert_eq!(self.status, 3, "{}\n{:#}", self.error, self.json);
        assert!(self.error.contains(reason), "{}", self.error);
        self.error
    }

    #[track_caller]
    pub(crate) fn failed(self, status: i32, words: &str) {
        assert_eq!(self.status, status, "{}\n{:#}", self.error, self.json);
        assert!(self.error.contains(words), "{}", self.error);
    }

    #[track_caller]
    pub(crate) fn misused(self, words: &str) {
        self.failed(2, words);
    }

    #[track_caller]
    pub(crate) fn unavailable(self, reason: &str) {
        self.failed(4, reason);
    }
}
