//! A command as the handler of one delivery: starting it, reading its output, and judging its end.

use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures::future::{FutureExt as _, maybe_done};
use huntlog_client::{Delivery, Done, HandlerError, NotDone, limits};
use huntlog_json::parse_events;
use rustix::process::Signal;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::args::WorkArguments;
use super::watchdog::{ProcessGroup, Watchdog};
use crate::failure::Failure;
use crate::output;
use crate::stderr::Stderr;

/// The exit statuses of sysexits.h: `EX_DATAERR` and `EX_UNAVAILABLE`. `EX_TEMPFAIL`, 75, is a
/// retry like every other failure.
const PARK: i32 = 65;
const UNAVAILABLE: i32 = 69;

/// The time between SIGTERM and SIGKILL, and the time for which output can go on after a command's end.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// The most output that is read as effects: a whole batch, written in hexadecimal.
const OUTPUT_BYTES_MAX: usize = 3 * limits::BATCH_BYTES;

/// The variables that a handler gets.
pub(crate) const VARIABLES: [&str; 5] = [
    "HUNTLOG_GROUP",
    "HUNTLOG_PARTITION",
    "HUNTLOG_OFFSET",
    "HUNTLOG_ATTEMPT",
    "HUNTLOG_FENCE",
];

pub(super) struct Handler {
    program: PathBuf,
    words: Vec<String>,
    group: String,
    append: bool,
    timeout: Duration,
    watchdog: Watchdog,
}

struct Ended {
    /// `None` if it ran into its time limit.
    status: Option<ExitStatus>,
    /// Its standard output; `None` if that did not end.
    printed: Option<Vec<u8>>,
}

impl Handler {
    pub(super) fn new(work: &WorkArguments, timeout: Duration) -> Result<Self, Failure> {
        let words = shlex::split(&work.exec).filter(|words| !words.is_empty());
        let words = words.ok_or_else(|| {
            Failure::Usage("--exec is empty, or a quote in it is not closed".to_owned())
        })?;
        Ok(Self {
            program: find_program(&words[0])?,
            words,
            group: work.group.clone(),
            append: work.append,
            timeout,
            watchdog: Watchdog::start().map_err(Failure::io("starting the watchdog"))?,
        })
    }

    pub(super) async fn handle(&self, delivery: &Delivery) -> Result<Done, HandlerError> {
        let values = [
            self.group.clone(),
            delivery
                .events
                .first()
                .map_or(0, |event| event.partition)
                .to_string(),
            delivery.receipt.first_offset.to_string(),
            delivery.attempt.to_string(),
            delivery.fence.to_string(),
        ];
        let mut command = Command::new(&self.program);
        command
            .args(&self.words[1..])
            .envs(VARIABLES.into_iter().zip(values))
            .stdin(Stdio::piped())
            .stdout(if self.append {
                Stdio::piped()
            } else {
                Stdio::inherit()
            })
            .stderr(Stdio::piped());
        // The event is not at fault if the program is being replaced, or no process is to be had.
        let (child, group) =
            self.watchdog
                .spawn(command)
                .map_err(|error| HandlerError::Unavailable {
                    reason: format!("{} cannot be started: {error}", self.words[0]),
                    delay: None,
                })?;
        self.judge(self.supervise(child, group, delivery).await)
    }

    /// Feeds a command and reads its output, until both have ended or their time is up.
    async fn supervise(&self, mut child: Child, group: ProcessGroup, delivery: &Delivery) -> Ended {
        let input: String = delivery
            .events
            .iter()
            .map(|event| format!("{}\n", huntlog_json::committed(event)))
            .collect();
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        // A command need not read its input.
        let write = async { stdin?.write_all(input.as_bytes()).await.ok() };
        let (mut printed, mut is_whole) = (Vec::new(), false);
        let read_output = read_chunks(stdout, |chunk| {
            // One byte above the limit shows that the output is too long.
            let room = OUTPUT_BYTES_MAX + 1 - printed.len();
            printed.extend_from_slice(&chunk[..chunk.len().min(room)]);
        });
        let read_output = read_output.map(|read| is_whole = read.is_ok());
        // A closed terminal is no reason to fail the command.
        let read_errors = read_chunks(stderr, |chunk| _ = Stderr.write_all(chunk));

        let status = {
            let mut reads =
                std::pin::pin!(maybe_done(async { tokio::join!(read_output, read_errors) }));
            let mut write = std::pin::pin!(maybe_done(write));
            let status = tokio::select! {
                status = self.wait(&mut child, &group) => status,
                never = async { tokio::join!(&mut write, &mut reads); std::future::pending().await } => never,
            };
            // A process such as `tee` can still be passing the output on. What is read after the kill
            // would look whole, so nothing is.
            let rest = async {
                tokio::select! {
                    () = &mut reads => {}
                    never = write.then(|()| std::future::pending()) => never,
                }
                // Its output may go elsewhere than to these pipes.
                group.ended().await;
            };
            let output_timeout = status.map_or(GRACE / 10, |_| GRACE);
            if timeout(output_timeout, rest).await.is_err() && status.is_some() {
                output::print_message(&format!(
                    "offset {}: processes that its command left behind are killed after {GRACE:?}",
                    delivery.receipt.first_offset
                ));
            }
            status
        };
        Ended {
            status,
            printed: is_whole.then_some(printed),
        }
    }

    /// Waits for the command's end; `None` if it had to be ended.
    async fn wait(&self, child: &mut Child, group: &ProcessGroup) -> Option<ExitStatus> {
        if let Ok(status) = timeout(self.timeout, child.wait()).await {
            return status.ok();
        }
        group.signal(Signal::TERM);
        let all_ended = async {
            let _ = child.wait().await;
            group.ended().await;
        };
        let _ = timeout(GRACE, all_ended).await;
        None
    }

    /// The reason of a failure quotes none of the command's output. That can be personal text, and
    /// no erasure removes a reason from the log.
    fn judge(&self, ended: Ended) -> Result<Done, HandlerError> {
        let retry = |how: &str| Err(NotDone::retry(how).into());
        let Some(status) = ended.status else {
            return retry(&format!("it ran longer than {:?}", self.timeout));
        };
        let Some(code) = status.code() else {
            return retry(&format!(
                "killed by signal {}",
                status.signal().unwrap_or_default()
            ));
        };
        let how = format!("exit status {code}");
        match (code, ended.printed) {
            (0, None) => retry(&format!(
                "its output was still open {GRACE:?} after its end"
            )),
            (0, Some(printed)) if printed.len() > OUTPUT_BYTES_MAX => {
                retry("its output is too long for one batch")
            }
            (0, Some(printed)) => parse_events(&printed)
                .map(Done::appending)
                .or_else(|fault| {
                    output::print_message(&format!("the output of a command: {fault}"));
                    retry("its output is not valid event JSON")
                }),
            (UNAVAILABLE, _) => Err(HandlerError::Unavailable {
                reason: how,
                delay: None,
            }),
            (PARK, _) => Err(NotDone::Park(how).into()),
            _ => retry(&how),
        }
    }
}

/// Passes what a pipe has to `take`, until the pipe ends.
async fn read_chunks(
    pipe: Option<impl AsyncRead + Unpin>,
    mut take: impl FnMut(&[u8]),
) -> std::io::Result<()> {
    let Some(mut pipe) = pipe else { return Ok(()) };
    let mut buffer = vec![0; 16 << 10];
    while let read @ 1.. = pipe.read(&mut buffer).await? {
        take(&buffer[..read]);
    }
    Ok(())
}

/// Finds the program, and the interpreter of a script, before any event is taken.
fn find_program(name: &str) -> Result<PathBuf, Failure> {
    let can_run = |path: &Path| {
        path.is_file() && rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok()
    };
    let search = std::env::var_os("PATH").unwrap_or_default();
    let find = |name: &str| match name.contains('/') {
        true => Some(PathBuf::from(name)).filter(|path| can_run(path)),
        false => std::env::split_paths(&search)
            .map(|dir| dir.join(name))
            .find(|path| can_run(path)),
    };
    let cannot = |what: &str| {
        Failure::Usage(format!(
            "--exec: {what} is not found, or is not executable; no delivery was received"
        ))
    };
    let program = find(name).ok_or_else(|| cannot(name))?;
    let mut head = [0; 256];
    let read = std::fs::File::open(&program)
        .and_then(|mut file| std::io::Read::read(&mut file, &mut head));
    let Ok(read) = read else {
        return Ok(program);
    };
    let head = String::from_utf8_lossy(&head[..read]);
    let Some(line) = head.strip_prefix("#!") else {
        let is_binary = head.contains('\0');
        return is_binary
            .then_some(program)
            .ok_or_else(|| cannot(&format!("{name}, a script without #!,")));
    };
    // As for the kernel, a carriage return is part of the name.
    let mut words = line
        .split('\n')
        .take(1)
        .flat_map(|line| line.split([' ', '\t']))
        .filter(|word| !word.is_empty());
    let interpreter = words.next().unwrap_or_default();
    let by_env = words
        .next()
        .filter(|word| interpreter.ends_with("/env") && !word.contains(['-', '=']));
    match [interpreter]
        .into_iter()
        .chain(by_env)
        .find(|it| find(it).is_none())
    {
        Some(missing) => Err(cannot(&format!("{missing:?}, the interpreter of {name},"))),
        None => Ok(program),
    }
}
