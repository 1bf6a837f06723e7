//! Commands of the operating system.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output, Stdio};

#[derive(Debug, thiserror::Error)]
#[error("{command} failed: {message}")]
pub struct CommandError {
    pub command: String,
    /// The command's standard error, or the reason why it did not start.
    pub message: String,
}

/// Runs the command to its end and expects success. The command has a process group of
/// its own, so that Ctrl-C in the terminal does not stop it halfway.
pub(crate) fn run(command: &mut Command) -> Result<Output, CommandError> {
    let output = command.process_group(0).output();
    judge(command, output)
}

/// Does the same as [`run`], and passes `input` to the command's standard input.
pub(crate) fn run_with_input(command: &mut Command, input: &str) -> Result<Output, CommandError> {
    command
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let output = command.spawn().and_then(|mut child| {
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes())?;
        }
        child.wait_with_output()
    });
    judge(command, output)
}

fn judge(command: &Command, output: std::io::Result<Output>) -> Result<Output, CommandError> {
    let failed = |message: String| CommandError {
        command: format!("{command:?}"),
        message,
    };
    let output = output.map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(output);
    }
    Err(failed(
        String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    ))
}
