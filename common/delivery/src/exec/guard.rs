//! The guard: a process between the replicator and a command, which ensures that no process of the command
//! outlives either of them.
//!
//! The guard is this binary itself, started with a first argument that no user types. It passes its stdin on
//! to the command; stdout and stderr belong to the command. The replicator keeps the guard's stdin open for
//! as long as the command may run: closing it requests the kill, and `kill -9` of the replicator closes
//! it too. The guard is a subreaper: processes whose parents have ended become its children, even if they
//! have moved to another group or session. So it finds every process of the command, and exits only after all
//! of them have ended. No process is left to process 1, which may be the replicator.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::num::NonZero;
use std::os::fd::OwnedFd;
use std::process::{Child, ChildStdin, Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, wait};
#[cfg(target_os = "linux")]
use rustix::process::{PidfdFlags, pidfd_open, set_child_subreaper};

/// The first argument that starts the guard.
pub const SUBCOMMAND: &str = "exec-guard";
/// This word stands in place of a number of bytes if all of stdin is for the command.
pub(super) const ALL: &str = "all";

/// The guard itself failed; `env` and `timeout` use the same exit code.
const FAILED: u8 = 125;
/// The command exists, but cannot be run.
pub(super) const NOT_RUNNABLE: u8 = 126;
/// The command does not exist.
pub(super) const NOT_FOUND: u8 = 127;
/// A shell adds this to the number of the signal that ended a command.
pub(super) const SIGNALLED: i32 = 128;

/// How often the guard reaps orphans while the command runs.
const REAP_EVERY: Timespec = Timespec {
    tv_sec: 1,
    tv_nsec: 0,
};
/// How often the guard looks for the end of the command where the kernel has no pidfds.
const POLL_EVERY: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 10_000_000,
};
/// Pause before the remaining processes are killed again.
const KILL_AGAIN: Duration = Duration::from_millis(2);
/// The guard stops waiting for processes that cannot be killed within this time.
const KILL_MAX: Duration = Duration::from_secs(10);

/// `arguments` are the number of bytes of stdin that are for the command, or `ALL`, and the command line.
/// Exits as the command does.
pub fn main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let input = arguments.next();
    let input = input.as_ref().and_then(|input| input.to_str());
    let bytes = input.and_then(|input| input.parse::<usize>().ok());
    let (Some(input), Some(program)) = (input, arguments.next()) else {
        return failed("this command is internal: run raft-replicator with --executor exec");
    };
    if bytes.is_none() && input != ALL {
        return failed("this command is internal: run raft-replicator with --executor exec");
    }
    if let Err(error) = set_child_subreaper(Some(getpid())) {
        return failed(&format!("cannot become a subreaper: {error}"));
    }
    let Ok(operation) = bytes.map(read_exactly).transpose() else {
        // The replicator ended before it sent the whole operation: the command is not started.
        return ExitCode::from(FAILED);
    };
    let mut command = Command::new(&program);
    command.args(arguments).stdin(Stdio::piped());
    let mut command = match command.spawn() {
        Ok(command) => command,
        Err(error) => {
            print_error(&format!("cannot run {}: {error}", program.display()));
            let is_missing = error.kind() == io::ErrorKind::NotFound;
            return ExitCode::from(if is_missing { NOT_FOUND } else { NOT_RUNNABLE });
        }
    };
    if let Some(stdin) = command.stdin.take() {
        thread::spawn(move || forward_stdin(operation, stdin));
    }
    let ended = watch(&command);
    kill_all();
    match ended {
        Some(status) => ExitCode::from(code(status)),
        None => ExitCode::from(FAILED),
    }
}

#[cfg(not(target_os = "linux"))]
fn set_child_subreaper(_: Option<Pid>) -> Result<(), &'static str> {
    Err("the executor exec needs Linux")
}

fn failed(why: &str) -> ExitCode {
    print_error(&format!("{SUBCOMMAND}: {why}"));
    ExitCode::from(FAILED)
}

fn print_error(message: &str) {
    // Fails only where stderr is closed.
    let _ = writeln!(io::stderr(), "{message}");
}

/// Exactly this many bytes of stdin.
fn read_exactly(bytes: usize) -> io::Result<Vec<u8>> {
    let mut operation = vec![0; bytes];
    io::stdin().read_exact(&mut operation)?;
    Ok(operation)
}

/// Writes the command's input. The command need not read it.
fn forward_stdin(operation: Option<Vec<u8>>, mut stdin: ChildStdin) {
    if let Some(operation) = operation {
        let _ = stdin.write_all(&operation);
        return;
    }
    let _ = io::copy(&mut io::stdin().lock(), &mut stdin);
    // The replicator has ended, or the command does not read. Stdin stays open until the command is killed:
    // at the end of its input it could take a line that was cut off for a whole line.
    loop {
        thread::park();
    }
}

/// Waits until the command ends, and returns its status, or until stdin ends. Reaps orphans meanwhile.
fn watch(command: &Child) -> Option<WaitStatus> {
    let command = i32::try_from(command.id()).ok().and_then(Pid::from_raw)?;
    #[cfg(target_os = "linux")]
    let pidfd: Option<OwnedFd> = pidfd_open(command, PidfdFlags::empty()).ok();
    #[cfg(not(target_os = "linux"))]
    let pidfd: Option<OwnedFd> = None;
    let tick = if pidfd.is_some() { REAP_EVERY } else { POLL_EVERY };
    let stdin = io::stdin();
    loop {
        // `poll` reports the end of stdin even while there is unread data.
        let mut polled = vec![PollFd::new(&stdin, PollFlags::empty())];
        polled.extend(pidfd.as_ref().map(|pidfd| PollFd::new(pidfd, PollFlags::IN)));
        // Fails only where a signal interrupts it.
        let _ = poll(&mut polled, Some(&tick));
        let has_hung_up = polled.first().is_none_or(|stdin| {
            let end = PollFlags::HUP | PollFlags::ERR | PollFlags::NVAL;
            stdin.revents().intersects(end)
        });
        while let Ok(Some((ended, status))) = wait(WaitOptions::NOHANG) {
            if ended == command {
                return Some(status);
            }
        }
        if has_hung_up {
            return None;
        }
    }
}

/// Kills all remaining processes of the command. Grandchildren become children of the guard when their
/// parents end.
fn kill_all() {
    let begin = Instant::now();
    while begin.elapsed() < KILL_MAX {
        match wait(WaitOptions::NOHANG) {
            Ok(Some(_)) | Err(Errno::INTR) => {}
            // No child is left.
            Err(_) => return,
            Ok(None) => {
                for child in children() {
                    // Only this function reaps children now, so the process ID still belongs to this child.
                    let _ = kill_process(child, Signal::KILL);
                }
                thread::sleep(KILL_AGAIN);
            }
        }
    }
    print_error(&format!(
        "{SUBCOMMAND}: a child process cannot be killed within {KILL_MAX:?}, and is still running"
    ));
}

fn children() -> Vec<Pid> {
    let me = getpid();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let children = processes.filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        (parent(&stat)? == me.as_raw_nonzero()).then_some(Pid::from_raw(pid)?)
    });
    children.collect()
}

/// The parent of a process, from its `/proc/PID/stat`: `PID (NAME) STATE PARENT ...`. NAME may contain any
/// character.
fn parent(stat: &str) -> Option<NonZero<i32>> {
    let (_, behind_name) = stat.rsplit_once(')')?;
    behind_name.split_whitespace().nth(1)?.parse().ok()
}

/// The exit code that a shell reports.
fn code(status: WaitStatus) -> u8 {
    let code = status
        .exit_status()
        .or_else(|| Some(SIGNALLED + status.terminating_signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_is_found_for_any_process_name() {
        for (stat, expected) in [
            ("7 (sh) S 3 7 7 0", NonZero::new(3)),
            ("7 (a) b) (c) R 1 7", NonZero::new(1)),
            ("7 ()) 9) Z 42 7", NonZero::new(42)),
            ("1 (init) S 0 1", None),
            ("7 (sh) S", None),
            ("7 (sh", None),
            ("", None),
        ] {
            assert_eq!(parent(stat), expected, "{stat}");
        }
    }
}
