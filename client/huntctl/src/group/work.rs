//! `huntctl group work`: a command as the handler of a group.

use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use huntlog_client::{Client, Delivery, Done, NotDone, Notice, WorkerOptions, limits};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::args::WorkArguments;
use crate::command::event::parse_events;
use crate::document;
use crate::failure::Failure;
use crate::output;

/// The exit statuses of sysexits.h: `EX_DATAERR` and `EX_UNAVAILABLE`. `EX_TEMPFAIL`, 75, is a
/// retry like every other failure.
const PARK: i32 = 65;
const UNAVAILABLE: i32 = 69;

const TIMEOUT: Duration = Duration::from_mins(1);
/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
/// The most output that is read as effects: a whole batch, written in hexadecimal.
const OUTPUT_BYTES_MAX: usize = 3 * limits::BATCH_BYTES;

/// The variables that a handler gets.
pub(crate) const VARIABLES: [&str; 4] = [
    "HUNTLOG_GROUP",
    "HUNTLOG_OFFSET",
    "HUNTLOG_ATTEMPT",
    "HUNTLOG_FENCE",
];

struct Handler {
    program: PathBuf,
    words: Vec<String>,
    group: String,
    append: bool,
    timeout: Duration,
    /// Closed once no task has the handler any more.
    _in_use: oneshot::Sender<()>,
}

pub(super) async fn run(
    client: &Client,
    work: WorkArguments,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let words = shlex::split(&work.exec).filter(|words| !words.is_empty());
    let words = words.ok_or_else(|| {
        Failure::Usage("--exec is empty, or a quote in it is not closed".to_owned())
    })?;
    let (in_use, all_dropped) = oneshot::channel();
    let handler = Arc::new(Handler {
        program: find_program(&words[0])?,
        words,
        group: work.group.clone(),
        append: work.append,
        timeout: timeout.unwrap_or(TIMEOUT),
        _in_use: in_use,
    });
    let options = WorkerOptions {
        name: work.name,
        concurrency: work.jobs.into(),
        // A crash counts as an attempt at everything in hand, so no partition sends more than can run.
        credit: Some(work.jobs.into()),
        handler_timeout: handler.timeout + 2 * GRACE,
    };

    let listen = |kind| signal(kind).map_err(Failure::io("listening for signals"));
    let kinds = [
        SignalKind::terminate(),
        SignalKind::interrupt(),
        SignalKind::quit(),
    ];
    let hangup = (!is_under_nohup()).then(SignalKind::hangup);
    let mut signals = kinds
        .into_iter()
        .chain(hangup)
        .map(listen)
        .collect::<Result<Vec<_>, _>>()?;
    let (stop, stopped) = oneshot::channel();
    let signals = async {
        let mut next = async || {
            _ = futures::future::select_all(signals.iter_mut().map(|it| Box::pin(it.recv()))).await
        };
        next().await;
        output::print_message(
            "stopping once the running commands have ended; another signal kills them",
        );
        let _ = stop.send(());
        next().await;
    };
    let worker = client
        .worker(&work.group, options)
        .until(async { _ = stopped.await });
    let worker = worker.observe(|partition, notice| {
        let told = match notice {
            Notice::LeaseLost => "the lease has ended; its commands are killed".to_owned(),
            Notice::Rejected(receipt, reason) => format!(
                "offset {} is done, but an event that its command printed was rejected: {}",
                receipt.first_offset,
                reason.as_str_name()
            ),
            Notice::Hindered(receipt, why) => format!(
                "offset {} may come again, since its events were not appended: {why}",
                receipt.first_offset
            ),
            _ => return,
        };
        output::print_message(&format!("partition {partition}: {told}"));
    });
    let ended = tokio::select! {
        ended = worker.run(move |delivery| handler.clone().handle(delivery)) => ended.map_err(Failure::from),
        () = signals => Err(Failure::Other("interrupted".to_owned())),
    };
    // Each handler's task kills its command when it is dropped, and then lets go of the handler.
    let _ = all_dropped.await;
    ended
}

/// Whether this process ignores SIGHUP. Listening for the signal would end that.
fn is_under_nohup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (Signal::HUP.as_raw() - 1)) != 0)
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
            "--exec: {what} is not found, or is not executable; nothing was taken"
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

/// A command's process group. It is killed when this is dropped, so nothing of a cancelled
/// handler goes on.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn signal(&self, signal: Signal) {
        // The group may have ended already.
        let _ = self.0.map(|pid| kill_process_group(pid, signal));
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

impl Handler {
    async fn handle(self: Arc<Self>, delivery: Delivery) -> Result<Done, NotDone> {
        let offset = delivery.receipt.first_offset;
        let handled = self.run_command(&delivery).await;
        if let Err(failure) = &handled {
            output::print_message(&format!(
                "offset {offset} of {}, attempt {}: {failure}",
                delivery.receipt.hunt, delivery.attempt
            ));
        }
        handled
    }

    async fn run_command(&self, delivery: &Delivery) -> Result<Done, NotDone> {
        let values = [
            self.group.clone(),
            delivery.receipt.first_offset.to_string(),
            delivery.attempt.to_string(),
            delivery.fence.to_string(),
        ];
        let spawned = Command::new(&self.program)
            .args(&self.words[1..])
            .envs(VARIABLES.into_iter().zip(values))
            .stdin(Stdio::piped())
            .stdout(if self.append {
                Stdio::piped()
            } else {
                Stdio::inherit()
            })
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn();
        // The event is not at fault if the program is being replaced, or no process is to be had.
        let mut child = spawned.map_err(|error| {
            output::print_message(&format!("{} cannot be started: {error}", self.words[0]));
            NotDone::Unavailable(None)
        })?;
        let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let group = ProcessGroup(pid);

        let input: String = delivery
            .events
            .iter()
            .map(|event| format!("{}\n", document::committed(event)))
            .collect();
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (mut printed, mut complaint) = (Vec::new(), Vec::new());
        let pipes = async {
            // A command need not read its input.
            let write = async { stdin?.write_all(input.as_bytes()).await.ok() };
            tokio::join!(
                write,
                read_tail(stdout, &mut printed, OUTPUT_BYTES_MAX + 1, std::io::sink()),
                read_tail(
                    stderr,
                    &mut complaint,
                    limits::REASON_BYTES,
                    std::io::stderr()
                )
            )
        };
        let status = {
            let mut pipes = std::pin::pin!(futures::future::maybe_done(pipes));
            let status = tokio::select! {
                status = self.wait(&mut child, &group) => status,
                never = async { pipes.as_mut().await; std::future::pending().await } => never,
            };
            // Processes that the command has left behind would keep the pipes open.
            drop(group);
            let _ = timeout(GRACE / 2, pipes).await;
            status
        };

        let complaint = String::from_utf8_lossy(&complaint).trim().to_owned();
        let reason = |how: String| {
            if complaint.is_empty() {
                how
            } else {
                complaint.clone()
            }
        };
        let Some(status) = status else {
            return Err(NotDone::retry(reason(format!(
                "it ran longer than {:?}",
                self.timeout
            ))));
        };
        match (status.code(), status.signal()) {
            (Some(0), _) if printed.len() > OUTPUT_BYTES_MAX => {
                Err(NotDone::retry("its output is too long for one batch"))
            }
            (Some(0), _) => parse_events(&printed)
                .map(Done::appending)
                .map_err(|fault| NotDone::retry(format_args!("its output is not events: {fault}"))),
            (Some(UNAVAILABLE), _) => Err(NotDone::Unavailable(None)),
            (Some(PARK), _) => Err(NotDone::Park(reason(format!("exit status {PARK}")))),
            (Some(code), _) => Err(NotDone::retry(reason(format!("exit status {code}")))),
            (None, signal) => Err(NotDone::retry(reason(format!(
                "killed by signal {}",
                signal.unwrap_or_default()
            )))),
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
            // The command's own children are not ours to wait for.
            while group
                .0
                .is_some_and(|pid| test_kill_process_group(pid).is_ok())
            {
                tokio::time::sleep(GRACE / 100).await;
            }
        };
        let _ = timeout(GRACE, all_ended).await;
        None
    }
}

/// Copies a pipe to `copy` until it ends, and keeps the last `bytes_max` bytes.
async fn read_tail(
    pipe: Option<impl AsyncRead + Unpin>,
    kept: &mut Vec<u8>,
    bytes_max: usize,
    mut copy: impl std::io::Write,
) -> Option<()> {
    let (mut pipe, mut buffer) = (pipe?, vec![0; 16 << 10]);
    loop {
        let read = pipe.read(&mut buffer).await.ok().filter(|read| *read > 0)?;
        // A closed terminal is no reason to fail the command.
        let _ = copy.write_all(&buffer[..read]);
        kept.extend_from_slice(&buffer[..read]);
        kept.drain(..kept.len().saturating_sub(bytes_max));
    }
}
