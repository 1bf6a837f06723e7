//! The watchdog of `group work`: a second process, which kills the worker's commands once the worker
//! is gone. No code of the worker itself runs after `kill -9`.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::launch::inherit_only_stdio;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::process::{Pid, Signal, getpid, kill_process_group};
use tokio::process::{Child, Command};

use crate::{output, platform};

/// The name under which huntctl starts itself as the watchdog.
const NAME: &str = "huntlog-watchdog";

pub(crate) fn is_this_process() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}

/// Encodes a record for the watchdog: a command's number, and its process group, or 0 at its end.
fn record(number: u32, group: i32) -> [u8; 8] {
    (u64::from(number) << 32 | u64::from(group.cast_unsigned())).to_le_bytes()
}

/// Reads records until the worker's end closes standard input, then kills the groups that are left.
pub(crate) fn run() -> ExitCode {
    let (mut groups, mut bytes) = (BTreeMap::new(), [0; 8]);
    while io::stdin().read_exact(&mut bytes).is_ok() {
        let [group @ .., _, _, _, _] = bytes;
        let number = u64::from_le_bytes(bytes) >> 32;
        match Pid::from_raw(i32::from_le_bytes(group).max(0)) {
            Some(group) => groups.insert(number, group),
            None => groups.remove(&number),
        };
    }
    for group in groups.into_values() {
        let _ = kill_process_group(group, Signal::KILL);
    }
    ExitCode::SUCCESS
}

pub(super) struct Watchdog {
    socket: Arc<UnixStream>,
    numbers: AtomicU32,
}

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let (near, far) = UnixStream::pair()?;
        // A process group of its own keeps the watchdog from the signals that a terminal sends to
        // the worker's.
        let mut command = std::process::Command::new(platform::own_program()?);
        command
            .arg0(NAME)
            .process_group(0)
            .stdin(OwnedFd::from(far));
        command.stdout(Stdio::null()).stderr(Stdio::null());
        inherit_only_stdio(&mut command)?;
        let mut watchdog = Command::from(command).spawn()?;
        let socket = Arc::new(near);
        let open = Arc::downgrade(&socket);
        tokio::spawn(async move {
            let _ = watchdog.wait().await;
            // A worker that stops closes the socket, and thereby ends the watchdog itself.
            if open.strong_count() > 0 {
                output::warn(&[
                    "the watchdog process has exited, so commands would keep running if this worker were killed".to_owned(),
                ]);
            }
        });
        Ok(Self {
            socket,
            numbers: AtomicU32::new(0),
        })
    }

    /// Starts `command` in a process group of its own.
    pub(super) fn spawn(&self, mut command: Command) -> io::Result<(Child, ProcessGroup)> {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let socket = self.socket.clone();
        let mut group = ProcessGroup {
            id: None,
            number,
            socket: socket.clone(),
        };
        // The child registers itself: the worker could be killed before it gets to that.
        let register = move || {
            let _ = (&*socket).write(&record(number, getpid().as_raw_pid()));
            Ok(())
        };
        #[expect(
            unsafe_code,
            reason = "there is no other way to run code between fork and exec"
        )]
        // SAFETY: `register` makes two system calls, and neither allocates nor takes a lock.
        unsafe {
            command.process_group(0).pre_exec(register);
        }
        let child = command.spawn()?;
        group.id = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok((child, group))
    }
}

/// A command's process group. It is killed when this is dropped, so nothing of a cancelled
/// handler goes on.
pub(super) struct ProcessGroup {
    id: Option<Pid>,
    number: u32,
    socket: Arc<UnixStream>,
}

impl ProcessGroup {
    pub(super) fn signal(&self, signal: Signal) {
        // The group may have ended already.
        let _ = self.id.map(|id| kill_process_group(id, signal));
    }

    /// Waits until no process of the group runs. They are not our children, so this polls.
    pub(super) async fn ended(&self) {
        while self.id.is_some_and(has_processes) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = (&*self.socket).write(&record(self.number, 0));
    }
}

fn has_processes(group: Pid) -> bool {
    // Zombies do not count: in a container, there may be no init process that reaps them.
    let runs = |process: std::fs::DirEntry| {
        let stat = Stat::from_file(process.path().join("stat"));
        stat.is_ok_and(|it| it.pgrp == group.as_raw_pid() && it.state != 'Z')
    };
    rustix::process::test_kill_process_group(group).is_ok()
        && std::fs::read_dir("/proc").map_or(true, |all| all.flatten().any(runs))
}
