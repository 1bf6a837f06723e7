//! Runs each seed in a separate process, because a simulation takes over its process's clocks,
//! and a seed that hangs must not hold up the others.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::str::FromStr;
use std::time::{Duration, Instant};

use huntlog_planted::KnownBug;
use rustix::process::{Pid, Signal, getpid, getppid, set_parent_process_death_signal};

use super::ending::{Ending, Failure};
use crate::interrupt::{Interrupted, Interrupts};
use crate::names::name_of;
use crate::sim::{Fault, Outcome, WorldKind};

/// The real time allowed for a seed's process, on top of the simulated duration. A process that
/// takes longer counts as hung. A debug build needs a minute for a seed, and several next to a
/// compiler.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between polls for a process's exit and for signals.
const POLL: Duration = Duration::from_millis(5);
/// The prefix of a message that is listed among the violations, but only means that too little
/// happened for a verdict.
pub(super) const NO_VERDICT: &str = "no verdict";

/// A range of seeds, the last one included.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seeds {
    pub(super) first: u64,
    pub(super) last: u64,
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| {
            text.parse::<u64>()
                .map_err(|error| format!("\"{text}\" is no seed: {error}"))
        };
        let (first, last) = match text.split_once("..") {
            Some((first, last)) => (number(first)?, number(last)?),
            None => (number(text)?, number(text)?),
        };
        if first > last {
            return Err(format!("there is no seed from {first} to {last}"));
        }
        Ok(Self { first, last })
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum NoOutcome {
    #[error("its process cannot be run: {0}")]
    Io(#[from] io::Error),
    #[error("it hangs: no end after {} s", .0.as_secs())]
    Hangs(Duration),
    #[error("its process ended with {status}: {output}")]
    Died {
        status: ExitStatus,
        /// The last lines of standard error.
        output: String,
    },
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
}

/// Maps a seed's violations to an exit status.
pub(super) fn ending(violations: &[String]) -> Ending {
    let endings = violations.iter().map(|what| match what.split_once(": ") {
        Some((NO_VERDICT, _)) => Ending::NoVerdict,
        _ => Ending::Invalid,
    });
    endings.fold(Ending::Valid, Ending::or_worse)
}

/// Makes the kernel kill this process when `parent` dies for any reason. `parent` started this
/// process to run a seed, and nobody else would clean it up.
pub(super) fn end_with(parent: i32) -> Result<(), Failure> {
    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| Failure::failed(format!("asking to end with {parent}: {error}")))?;
    match Pid::as_raw(getppid()) == parent {
        true => Ok(()),
        false => Err(Failure::failed(format!("{parent} has ended before"))),
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SeedRun {
    pub(super) seed: u64,
    /// Milliseconds of simulated time under faults.
    pub(super) ticks: u64,
    pub(super) partitions: Option<u32>,
    pub(super) world: Option<WorldKind>,
    pub(super) favoured: Option<Fault>,
    pub(super) bug: Option<KnownBug>,
}

impl SeedRun {
    pub(super) fn arguments(self) -> Vec<String> {
        let mut arguments = vec![
            "sim".to_owned(),
            "--ticks".to_owned(),
            self.ticks.to_string(),
            "--seeds".to_owned(),
            self.seed.to_string(),
        ];
        if let Some(partitions) = self.partitions {
            arguments.extend(["--partitions".to_owned(), partitions.to_string()]);
        }
        if let Some(world) = self.world {
            arguments.extend(["--world".to_owned(), name_of(&world)]);
        }
        if let Some(fault) = self.favoured {
            arguments.extend(["--favour".to_owned(), name_of(&fault)]);
        }
        if let Some(bug) = self.bug {
            arguments.extend(["--bug".to_owned(), bug.name().to_owned()]);
        }
        arguments
    }

    /// The command that repeats the run and prints everything.
    pub(super) fn repetition(self) -> String {
        format!("huntlog-jepsen {} --trace", self.arguments().join(" "))
    }

    /// Runs the seed in a child process, which writes its history to the file `history`, if
    /// given. The child is killed if the calling thread ends first.
    pub(super) fn spawn(
        self,
        history: Option<&Path>,
        interrupts: &Interrupts,
    ) -> Result<Outcome, NoOutcome> {
        // Files are used instead of pipes: a run with many violations prints more than
        // a pipe holds, and would wait for a reader.
        let output = OutputFiles::new()?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(self.arguments())
            .args(["--in-process", &Pid::as_raw(Some(getpid())).to_string()])
            // A terminal's Ctrl-C must reach only the parent, not the child.
            .process_group(0);
        if let Some(history) = history {
            command.arg("--history").arg(history);
        }
        let mut process = output.taken_down_of(&mut command)?.spawn()?;
        let timeout = TIMEOUT + Duration::from_millis(self.ticks) * self.partitions.unwrap_or(1);
        let status = match end_of(&mut process, timeout, interrupts) {
            Ok(status) => status,
            Err(why) => {
                // `kill` fails if the process has already ended. It has to be reaped in
                // any case.
                let _ = process.kill();
                let _ = process.wait();
                return Err(why);
            }
        };
        let (outcome, errors) = output.read()?;
        serde_json::from_str(&outcome).map_err(|_| {
            let last: Vec<&str> = errors.lines().rev().take(5).collect();
            let output = last.join(" | ");
            NoOutcome::Died { status, output }
        })
    }
}

/// Waits for the process to end, for at most `timeout`.
fn end_of(
    process: &mut Child,
    timeout: Duration,
    interrupts: &Interrupts,
) -> Result<ExitStatus, NoOutcome> {
    let began = Instant::now();
    while began.elapsed() <= timeout {
        if let Some(status) = process.try_wait()? {
            return Ok(status);
        }
        interrupts.check()?;
        std::thread::sleep(POLL);
    }
    Err(NoOutcome::Hangs(timeout))
}

/// A process's output, in unnamed files.
struct OutputFiles {
    stdout: File,
    stderr: File,
}

impl OutputFiles {
    fn new() -> io::Result<Self> {
        Ok(Self {
            stdout: tempfile::tempfile()?,
            stderr: tempfile::tempfile()?,
        })
    }

    fn taken_down_of<'a>(&self, command: &'a mut Command) -> io::Result<&'a mut Command> {
        Ok(command
            .stdin(Stdio::null())
            .stdout(self.stdout.try_clone()?)
            .stderr(self.stderr.try_clone()?))
    }

    /// Returns standard output and standard error.
    fn read(self) -> io::Result<(String, String)> {
        Ok((text(self.stdout)?, text(self.stderr)?))
    }
}

fn text(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_few_operations_give_no_verdict_rather_than_a_violation() {
        let ending_of = |violations: &[&str]| {
            let violations: Vec<String> = violations.iter().map(ToString::to_string).collect();
            ending(&violations)
        };
        assert_eq!(ending_of(&[]), Ending::Valid);
        let too_little = "no verdict: 3 ok operations";
        assert_eq!(ending_of(&[too_little, too_little]), Ending::NoVerdict);
        assert_eq!(ending_of(&[too_little, "a panic: x"]), Ending::Invalid);
    }

    #[test]
    fn process_output_larger_than_a_pipe_buffer_is_captured() {
        let output = OutputFiles::new().expect("a temporary file");
        let mut command = Command::new("sh");
        command.args(["-c", "head -c 1000000 /dev/zero; echo late >&2"]);
        let status = output
            .taken_down_of(&mut command)
            .and_then(Command::status)
            .expect("it runs");
        assert!(status.success());
        let (stdout, stderr) = output.read().expect("it was written");
        assert_eq!((stdout.len(), stderr.as_str()), (1_000_000, "late\n"));
    }
}
