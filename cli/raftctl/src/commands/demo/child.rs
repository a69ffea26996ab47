//! Starts, reads and stops the processes of a demo.

use std::{
    io,
    path::Path,
    process::{ExitStatus, Stdio},
};

use rustix::process::Signal;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader},
    process::{Child, Command},
    sync::{mpsc, watch},
};

use super::{
    plan::{self, DemoProcessSpec},
    restart::ProcessExitCause,
};
use crate::process::{
    binary::{MulticallBinaryKind, PARENT_VARIABLE},
    user_process::ProcessGroupGuard,
};

/// Maximum length of a line in bytes; longer lines are split.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Environment variables with these prefixes configure the binaries, so they are not passed on.
const FOREIGN_PREFIXES: [&str; 5] = ["RAFT_", "RAFTCTL_", "REPLICATOR_", "REPLICATE_", "LOG_FORMAT"];

/// The state that the child processes should be in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(super) enum DesiredChildState {
    Run,
    /// Stop all processes gracefully whose [`super::plan::DemoProcessRole::stop_order`] is at most this.
    Stop(u8),
    Kill,
}

/// The output of a child process that a line was written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChildOutputStream {
    Stdout,
    Stderr,
}

/// An event of a child process. `child` is its slot in the plan.
#[derive(Debug)]
pub(super) enum ChildProcessEvent {
    Line {
        child: usize,
        line: String,
        stream: ChildOutputStream,
    },
    Ended {
        child: usize,
        status: io::Result<ExitStatus>,
    },
}

/// A running process, and for a state machine also the processes that it has started.
pub(super) struct RunningChildProcess {
    child: Child,
    group: Option<ProcessGroupGuard>,
}

/// Starts a state machine, or this binary under the name of another binary. The process has its own process group, so that Ctrl-C in a
/// terminal reaches only the demo. It is killed when the calling thread ends.
pub(super) fn spawn(binary: &Path, process: &DemoProcessSpec) -> io::Result<RunningChildProcess> {
    let (name, arguments) = match &process.command {
        plan::DemoProcessCommand::Builtin(own, arguments) => (own.name(), arguments),
        plan::DemoProcessCommand::User(launch) => {
            let (child, group) = launch.spawn(Stdio::piped(), Stdio::piped())?;
            let group = Some(group);
            return Ok(RunningChildProcess { child, group });
        }
    };
    let mut command = Command::new(binary);
    command.arg0(name).args(arguments);
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| FOREIGN_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
        {
            command.env_remove(name);
        }
    }
    command.env(PARENT_VARIABLE, std::process::id().to_string());
    command.env("RAFT_THROWAWAY_CLUSTER", "true");
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let child = command.process_group(0).kill_on_drop(true).spawn()?;
    Ok(RunningChildProcess { child, group: None })
}

/// Reports the lines of a child process and then its exit, and brings it into the desired state.
pub(super) async fn supervise(
    slot: usize,
    stop_order: u8,
    RunningChildProcess { mut child, group }: RunningChildProcess,
    mut requests: watch::Receiver<DesiredChildState>,
    events: mpsc::Sender<ChildProcessEvent>,
) {
    let stdout = child
        .stdout
        .take()
        .map(|pipe| tokio::spawn(read_lines(slot, pipe, ChildOutputStream::Stdout, events.clone())));
    let stderr = child
        .stderr
        .take()
        .map(|pipe| tokio::spawn(read_lines(slot, pipe, ChildOutputStream::Stderr, events.clone())));
    let status = loop {
        tokio::select! {
            status = child.wait() => break status,
            Ok(()) = requests.changed() => apply_desired_state(*requests.borrow_and_update(), stop_order, &mut child, group.as_ref()),
        }
    };
    // Processes that it has left behind would hold the pipes open.
    drop(group);
    // The remaining output is reported before the exit.
    for reader in [stdout, stderr].into_iter().flatten() {
        let _ = reader.await;
    }
    let _ = events
        .send(ChildProcessEvent::Ended { child: slot, status })
        .await;
}

/// Ignores errors, which mean that the process has already ended.
fn apply_desired_state(
    request: DesiredChildState,
    stop_order: u8,
    child: &mut Child,
    group: Option<&ProcessGroupGuard>,
) {
    match request {
        DesiredChildState::Run => {}
        DesiredChildState::Stop(stopping) if stopping < stop_order => {}
        DesiredChildState::Stop(_) if let Some(group) = group => group.signal(Signal::TERM),
        DesiredChildState::Stop(_) => {
            let pid = child
                .id()
                .and_then(|id| i32::try_from(id).ok())
                .and_then(rustix::process::Pid::from_raw);
            if let Some(pid) = pid {
                let _ = rustix::process::kill_process(pid, Signal::TERM);
            }
        }
        DesiredChildState::Kill => {
            let _ = child.start_kill();
        }
    }
}

async fn read_lines(
    child: usize,
    pipe: impl AsyncRead + Unpin,
    stream: ChildOutputStream,
    events: mpsc::Sender<ChildProcessEvent>,
) {
    let mut reader = BufReader::with_capacity(LINE_BYTES_MAX, pipe);
    while let Ok(Some(line)) = read_line(&mut reader).await {
        if events
            .send(ChildProcessEvent::Line { child, line, stream })
            .await
            .is_err()
        {
            return;
        }
    }
}

/// Reads a line without its newline, or the next part of a very long line; `None` at the end.
async fn read_line(reader: &mut BufReader<impl AsyncRead + Unpin>) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    loop {
        let available = reader.fill_buf().await?;
        if available.is_empty() {
            return Ok((!line.is_empty()).then(|| text(&line)));
        }
        let newline = available.iter().position(|byte| *byte == b'\n');
        if line.len() == LINE_BYTES_MAX && newline != Some(0) {
            return Ok(Some(text(&line)));
        }
        let length = newline
            .unwrap_or(available.len())
            .min(LINE_BYTES_MAX - line.len());
        line.extend_from_slice(&available[..length]);
        let ends = newline == Some(length);
        reader.consume(length + usize::from(ends));
        if ends {
            return Ok(Some(text(&line)));
        }
    }
}

fn text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).into_owned()
}

pub(super) fn describe_exit(status: &io::Result<ExitStatus>) -> String {
    use std::os::unix::process::ExitStatusExt as _;
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("killed by signal {signal}"),
            (None, None) => "ended".to_owned(),
        },
        Err(error) => format!("lost sight of it: {error}"),
    }
}

/// Whether a process was killed or stopped, or failed by itself.
pub(super) fn cause_of_exit(status: &io::Result<ExitStatus>) -> ProcessExitCause {
    use std::os::unix::process::ExitStatusExt as _;
    let kill = Signal::KILL.as_raw();
    match status {
        Ok(status) if status.success() || status.signal() == Some(kill) => ProcessExitCause::Killed,
        _ => ProcessExitCause::Failed,
    }
}

/// Whether a process ended with exit code 0.
pub(super) fn is_success(status: &io::Result<ExitStatus>) -> bool {
    matches!(status, Ok(status) if status.success())
}

/// The binary of a process, for error messages.
pub(super) fn binary_of(process: &DemoProcessSpec) -> String {
    match &process.command {
        plan::DemoProcessCommand::Builtin(MulticallBinaryKind::Raftctl, _) => "raftctl client".to_owned(),
        plan::DemoProcessCommand::Builtin(other, _) => other.name().to_owned(),
        plan::DemoProcessCommand::User(launch) => launch.binary(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn lines(text: &[u8]) -> Vec<String> {
        let mut reader = BufReader::with_capacity(16, text);
        let mut lines = Vec::new();
        while let Some(line) = read_line(&mut reader).await.unwrap() {
            lines.push(line);
        }
        lines
    }

    #[tokio::test]
    async fn output_is_split_into_lines() {
        for (text, expected) in [
            (&b""[..], vec![]),
            (b"one\n", vec!["one"]),
            (
                b"one\ntwo longer than the buffer is\n\nlast",
                vec!["one", "two longer than the buffer is", "", "last"],
            ),
            (b"bad \xff\n", vec!["bad \u{fffd}"]),
        ] {
            assert_eq!(lines(text).await, expected);
        }
    }

    #[tokio::test]
    async fn long_lines_are_split() {
        let mut text = vec![b'x'; LINE_BYTES_MAX + 5];
        text.extend(b"\nnext\n");
        let lengths: Vec<usize> = lines(&text).await.iter().map(String::len).collect();
        assert_eq!(lengths, [LINE_BYTES_MAX, 5, 4]);
        let mut exact = vec![b'x'; LINE_BYTES_MAX];
        exact.extend(b"\nnext\n");
        let lengths: Vec<usize> = lines(&exact).await.iter().map(String::len).collect();
        assert_eq!(lengths, [LINE_BYTES_MAX, 4]);
    }
}
