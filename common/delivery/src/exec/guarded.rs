//! A running command and its [`guard`](super::guard), seen from the replicator.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, waitpgid};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use super::response::CommandExit;
use super::{CommandLine, guard};

/// This binary, even where its file was replaced.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// `raftctl` contains the replicator too, and recognizes it by this name.
const PROGRAM_NAME: &str = "raft-replicator";
/// A guard that takes longer than this to end is killed.
const END_MAX: Duration = Duration::from_secs(15);
/// Interval and number of attempts to reap the processes that a killed guard leaves behind.
const REAP_EVERY: Duration = Duration::from_millis(10);
const REAP_TIMES: u32 = 100;

/// A command, which is killed with all processes that it has started when this is dropped, or when the
/// replicator or the command itself ends.
#[derive(Debug)]
pub(super) struct GuardedChildProcess {
    guard: Child,
    /// The process group of the guard and the command.
    group: Option<Pid>,
    /// The guard kills the command when this closes.
    stdin: ChildStdin,
}

/// The command's output.
pub(super) struct ChildOutputPipes {
    pub(super) stdout: ChildStdout,
    pub(super) stderr: ChildStderr,
}

impl GuardedChildProcess {
    /// Starts a command. Its input ends after `bytes` bytes; without `bytes` it stays open.
    pub(super) fn start(
        command: &CommandLine,
        bytes: Option<usize>,
        environment: Vec<(&'static str, String)>,
    ) -> io::Result<(Self, ChildOutputPipes)> {
        let input = bytes.map_or_else(|| guard::ALL.to_owned(), |bytes| bytes.to_string());
        let mut guard = Command::new(OWN_PROGRAM);
        guard
            .arg0(PROGRAM_NAME)
            .args([guard::SUBCOMMAND, &input])
            .args(command.words())
            .envs(environment)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
        let mut guard = guard.spawn()?;
        let group = guard
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .and_then(Pid::from_raw);
        let pipes = (guard.stdin.take(), guard.stdout.take(), guard.stderr.take());
        let (Some(stdin), Some(stdout), Some(stderr)) = pipes else {
            return Err(io::Error::other("it has no pipes"));
        };
        let guarded = Self { guard, group, stdin };
        Ok((guarded, ChildOutputPipes { stdout, stderr }))
    }

    /// The command's input, and a handle to wait for its end meanwhile.
    pub(super) fn parts(&mut self) -> (&mut ChildStdin, ChildExitWaiter<'_>) {
        let ending = ChildExitWaiter {
            guard: &mut self.guard,
            group: self.group,
        };
        (&mut self.stdin, ending)
    }

    /// Whether the command has ended by itself.
    pub(super) fn has_ended(&mut self) -> bool {
        !matches!(self.guard.try_wait(), Ok(None))
    }

    /// Kills the command, and waits until all its processes have ended.
    pub(super) async fn end(self) -> Option<CommandExit> {
        let Self {
            mut guard,
            group,
            stdin,
        } = self;
        drop(stdin);
        let mut ending = ChildExitWaiter {
            guard: &mut guard,
            group,
        };
        if let Ok(ended) = timeout(END_MAX, ending.wait()).await {
            return ended.ok();
        }
        if let Some(guard) = group {
            // The guard is not reaped yet, so its process ID is still its own.
            let _ = kill_process(guard, Signal::KILL);
        }
        ending.wait().await.ok()
    }
}

/// Waits for the end of a command.
pub(super) struct ChildExitWaiter<'a> {
    guard: &'a mut Child,
    group: Option<Pid>,
}

impl ChildExitWaiter<'_> {
    /// Returns how the command ended, once all its processes have ended.
    pub(super) async fn wait(&mut self) -> io::Result<CommandExit> {
        let status = self.guard.wait().await?;
        if let (Some(_), Some(group)) = (status.signal(), self.group) {
            end_orphans(group).await;
        }
        Ok(end(status))
    }
}

/// Kills and reaps the remaining processes of a command whose guard was killed. Where the replicator is
/// process 1, the orphans become its children, and no other code waits for them.
async fn end_orphans(group: Pid) {
    for _ in 0..REAP_TIMES {
        // Fails where no process is left.
        let _ = kill_process_group(group, Signal::KILL);
        match waitpgid(group, WaitOptions::NOHANG) {
            Ok(Some(_)) => {}
            Err(Errno::CHILD) => return,
            Ok(None) | Err(_) => sleep(REAP_EVERY).await,
        }
    }
}

fn end(status: ExitStatus) -> CommandExit {
    match (status.code(), status.signal()) {
        (Some(code), _) => CommandExit::Exit(code),
        (None, signal) => CommandExit::Signal(signal.unwrap_or_default()),
    }
}
