//! Starts a process, captures its output, and sends it signals.

use crate::reaper::ProcessGroupCleanupGuard;
use crate::wait::{WAIT_TIMEOUT, eventually};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::ffi::OsStr;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use test_support::process::is_stopped;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Lines of each stream that a failed test shows, heartbeats aside.
const TAIL_LINES: usize = 60;
/// Compilers and the test suites of SDKs compute for half a minute, which takes far longer on a busy host.
const TOOL_TIMEOUT: Duration = Duration::from_mins(5);

/// A process in its own process group, which is killed when this is dropped. A failing test prints the end of its
/// output.
#[derive(Debug)]
pub struct TestProcess {
    name: String,
    command: String,
    child: Child,
    group: Pid,
    status: Option<ExitStatus>,
    output: CapturedOutput,
    readers: Vec<JoinHandle<()>>,
    _registration: ProcessGroupCleanupGuard,
}

/// The streams of a process, as far as they have been read.
#[derive(Debug, Clone, Default)]
struct CapturedOutput {
    stdout: Arc<Mutex<CapturedLines>>,
    stderr: Arc<Mutex<CapturedLines>>,
}

#[derive(Debug, Default)]
struct CapturedLines {
    /// Whole lines, without their newlines.
    lines: Vec<String>,
    /// Bytes after the last newline: a killed process may leave a torn line.
    torn: String,
}

impl TestProcess {
    /// Starts `binary`. Of this process's environment only PATH, HOME and TMPDIR are passed on.
    ///
    /// # Panics
    /// When it cannot be started.
    pub fn spawn<A: AsRef<OsStr>>(name: &str, binary: &Path, arguments: &[A]) -> Self {
        Self::spawn_with(name, binary, arguments, &[], Stdio::null())
    }

    /// As [`TestProcess::spawn`], with more environment variables and a standard input.
    pub fn spawn_with<A: AsRef<OsStr>>(
        name: &str,
        binary: &Path,
        arguments: &[A],
        environment: &[(&str, &str)],
        stdin: Stdio,
    ) -> Self {
        let (mut command, shown) = prepare(binary, arguments, environment);
        let mut child = command
            .stdin(stdin)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {shown}: {error}"));
        let id = child.id().expect("a running child has an ID");
        let output = CapturedOutput::default();
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        let readers = vec![
            capture(stdout, Arc::clone(&output.stdout)),
            capture(stderr, Arc::clone(&output.stderr)),
        ];
        Self {
            name: name.to_owned(),
            command: shown,
            child,
            group: Pid::from_raw(i32::try_from(id).expect("process IDs fit an i32"))
                .expect("process IDs are not 0"),
            status: None,
            output,
            readers,
            _registration: ProcessGroupCleanupGuard::new(id),
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.group.as_raw_nonzero().get().unsigned_abs()
    }

    /// Resident memory in bytes.
    ///
    /// # Panics
    /// When the process has ended.
    pub fn resident_bytes(&self) -> u64 {
        self.status_bytes("VmRSS:")
    }

    /// The highest value of [`Self::resident_bytes`] so far.
    pub fn peak_resident_bytes(&self) -> u64 {
        self.status_bytes("VmHWM:")
    }

    fn status_bytes(&self, name: &str) -> u64 {
        let file = format!("/proc/{}/status", self.id());
        let status = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{file}: {error}"));
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        let kibibytes = value.and_then(|text| text.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        kibibytes.unwrap_or_else(|| panic!("{file} has no {name} {status}")) << 10
    }

    /// Whether it has not ended yet.
    pub fn is_running(&mut self) -> bool {
        self.try_status().is_none()
    }

    /// The exit status, if the process has ended.
    pub fn try_status(&mut self) -> Option<ExitStatus> {
        if self.status.is_none() {
            self.status = self.child.try_wait().expect("a child can be waited for");
        }
        self.status
    }

    /// Sends a signal, unless the process has ended. After SIGSTOP, waits until all threads have stopped. On a busy
    /// host, some of them continue for a moment.
    ///
    /// # Panics
    /// When it does not stop within [`WAIT_TIMEOUT`].
    pub fn signal(&mut self, signal: Signal) {
        if self.is_running() {
            kill_process(self.group, signal).expect("a running child can be signalled");
        }
        let since = Instant::now();
        while signal == Signal::STOP && self.is_running() && !is_stopped(self.id()) {
            assert!(since.elapsed() < WAIT_TIMEOUT, "{} does not stop", self.name);
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits until the process has ended and its output is read completely.
    ///
    /// # Panics
    /// When it takes longer than [`WAIT_TIMEOUT`].
    pub async fn wait(&mut self) -> ExitStatus {
        let ended = timeout(WAIT_TIMEOUT, self.child.wait()).await;
        let status = ended.unwrap_or_else(|_| panic!("{} still runs after {WAIT_TIMEOUT:?}", self.name));
        let status = status.expect("a child can be waited for");
        self.status = Some(status);
        for reader in self.readers.drain(..) {
            let read = timeout(WAIT_TIMEOUT, reader).await;
            read.unwrap_or_else(|_| {
                panic!("a remaining child process of {} keeps its output open", self.name)
            })
            .expect("reading a child's output does not panic");
        }
        status
    }

    /// Sends SIGKILL to the process group, without waiting for its end.
    pub fn kill_group(&mut self) {
        if self.is_running() {
            kill_process_group(self.group, Signal::KILL).expect("a running group can be killed");
        }
    }

    /// Sends SIGKILL to the process group, and waits until the process has ended.
    pub async fn kill(&mut self) {
        self.kill_group();
        self.wait().await;
    }

    /// The complete lines on stdout so far.
    pub fn stdout(&self) -> Vec<String> {
        lock(&self.output.stdout).lines.clone()
    }

    /// The complete lines on stderr so far.
    pub fn stderr(&self) -> Vec<String> {
        lock(&self.output.stderr).lines.clone()
    }

    /// The number of lines on stdout so far, for [`TestProcess::wait_for_line_after`].
    pub fn mark(&self) -> usize {
        lock(&self.output.stdout).lines.len()
    }

    /// Waits until `line` is on stdout.
    pub async fn wait_for_line(&mut self, line: &str) {
        self.wait_for_line_after(0, &format!("the line '{line}'"), |said| said == line)
            .await;
    }

    /// Waits for a line on stdout that `wanted` accepts, after the first `mark` lines, and returns it.
    ///
    /// # Panics
    /// After [`WAIT_TIMEOUT`], or as soon as the process has ended without it.
    pub async fn wait_for_line_after(
        &mut self,
        mark: usize,
        what: &str,
        wanted: impl Fn(&str) -> bool,
    ) -> String {
        let mut next = mark;
        let what = format!("{} to print {what}", self.name);
        eventually(&what, async || {
            // Checked before the lines, so that the last lines of an ended process are still found.
            let ended = self
                .try_status()
                .filter(|_| self.readers.iter().all(JoinHandle::is_finished));
            let stdout = lock(&self.output.stdout);
            let unread = stdout.lines.get(next..).unwrap_or_default();
            if let Some(line) = unread.iter().find(|line| wanted(line)) {
                return Ok(line.clone());
            }
            next = stdout.lines.len().max(next);
            assert!(ended.is_none(), "waited for {what}, but it ended: {ended:?}");
            Err("not printed yet".to_owned())
        })
        .await
    }

    fn print_end(&self) {
        eprintln!("\n==== {} ({:?}): {}", self.name, self.status, self.command);
        for (stream, label) in [(&self.output.stdout, "stdout"), (&self.output.stderr, "stderr")] {
            let stream = lock(stream);
            let told: Vec<&String> = stream.lines.iter().filter(|line| !is_heartbeat(line)).collect();
            let skipped = told.len().saturating_sub(TAIL_LINES);
            let heartbeats = stream.lines.len() - told.len();
            eprintln!("---- {label}, {skipped} lines before these, and {heartbeats} of heartbeats");
            for line in told.iter().skip(skipped) {
                eprintln!("{line}");
            }
            if !stream.torn.is_empty() {
                eprintln!("{} (no newline)", stream.torn);
            }
        }
    }
}

fn is_heartbeat(line: &str) -> bool {
    line.contains("sends AppendEntries (Heartbeat)") || line.contains("runs RPC AppendEntries called by")
}

impl Drop for TestProcess {
    fn drop(&mut self) {
        // If the process left child processes, they keep its output open, and the group still exists. Otherwise the ID
        // of an ended process may already belong to another process.
        let left_behind = self.readers.iter().any(|reader| !reader.is_finished());
        if self.is_running() || left_behind {
            let _ = kill_process_group(self.group, Signal::KILL);
        }
        for _ in 0..500 {
            if !self.is_running() {
                break;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        if std::thread::panicking() {
            self.print_end();
            return;
        }
        let panicked = lock(&self.output.stderr)
            .lines
            .iter()
            .find(|line| line.contains("panicked at"))
            .cloned();
        if let Some(line) = panicked {
            self.print_end();
            panic!("{} panicked: {line}", self.name);
        }
    }
}

/// Prepares a command with its own process group and piped output, and its text for errors. Of the environment of this
/// process, only general variables are passed on.
fn prepare<A: AsRef<OsStr>>(
    binary: &Path,
    arguments: &[A],
    environment: &[(&str, &str)],
) -> (Command, String) {
    let mut command = Command::new(binary);
    command.args(arguments);
    let shown = format!("{:?} with {environment:?}", command.as_std());
    command.env_clear();
    for variable in ["PATH", "HOME", "TMPDIR"] {
        command.envs(std::env::var_os(variable).map(|value| (variable, value)));
    }
    command.env("RAFT_THROWAWAY_CLUSTER", "true");
    command.envs(environment.iter().copied());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.process_group(0).kill_on_drop(true);
    (command, shown)
}

fn capture(
    stream: impl AsyncRead + Unpin + Send + 'static,
    into: Arc<Mutex<CapturedLines>>,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut reader = BufReader::new(stream);
        let mut bytes = Vec::new();
        while reader
            .read_until(b'\n', &mut bytes)
            .await
            .is_ok_and(|length| length > 0)
        {
            let whole = bytes.last() == Some(&b'\n');
            if whole {
                bytes.pop();
            }
            let text = String::from_utf8_lossy(&bytes).into_owned();
            let mut stream = lock(&into);
            if whole {
                stream.lines.push(text);
            } else {
                stream.torn = text;
            }
            bytes.clear();
        }
    })
}

fn lock(stream: &Mutex<CapturedLines>) -> MutexGuard<'_, CapturedLines> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The outcome of a process that has ended.
#[derive(Debug)]
pub struct FinishedProcess {
    /// Exit code.
    pub code: i32,
    /// The bytes of stdout.
    pub stdout: Vec<u8>,
    /// The lines of stderr.
    pub stderr: Vec<String>,
}

impl FinishedProcess {
    /// stdout as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Checks the exit code. If it is 0, the output has to contain each of `words`. Otherwise stderr has to be exactly one line, which
    /// contains them.
    ///
    /// # Panics
    /// When a check fails.
    pub fn expect(&self, code: i32, words: &[&str]) -> &Self {
        assert_eq!(
            self.code,
            code,
            "stdout: {}\nstderr: {:#?}",
            self.text(),
            self.stderr
        );
        if code == 0 {
            let said = format!("{}\n{}", self.text(), self.stderr.join("\n"));
            for word in words {
                assert!(
                    said.contains(word),
                    "the output does not contain '{word}': {said}"
                );
            }
        } else {
            let [line] = self.stderr.as_slice() else {
                panic!(
                    "stderr has {} lines instead of a single line: {:#?}",
                    self.stderr.len(),
                    self.stderr
                );
            };
            for word in words {
                assert!(line.contains(word), "the error does not name '{word}': {line}");
            }
        }
        self
    }
}

/// Runs `binary` with `stdin`, and waits for its end.
///
/// # Panics
/// When it does not end within [`WAIT_TIMEOUT`], ends by a signal, or panics.
pub async fn run<A: AsRef<OsStr>>(binary: &Path, arguments: &[A], stdin: &[u8]) -> FinishedProcess {
    run_with(binary, arguments, &[], stdin).await
}

/// As [`run`], with more environment variables.
///
/// # Panics
/// Like [`run`].
pub async fn run_with<A: AsRef<OsStr>>(
    binary: &Path,
    arguments: &[A],
    environment: &[(&str, &str)],
    stdin: &[u8],
) -> FinishedProcess {
    run_within(WAIT_TIMEOUT, binary, arguments, environment, stdin).await
}

/// As [`run`], with more time, for a compiler or a suite of tests.
pub async fn run_tool<A: AsRef<OsStr>>(binary: &Path, arguments: &[A]) -> FinishedProcess {
    run_within(TOOL_TIMEOUT, binary, arguments, &[], &[]).await
}

async fn run_within<A: AsRef<OsStr>>(
    limit: Duration,
    binary: &Path,
    arguments: &[A],
    environment: &[(&str, &str)],
    stdin: &[u8],
) -> FinishedProcess {
    let (mut command, shown) = prepare(binary, arguments, environment);
    let mut child = command
        .stdin(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("cannot start {shown}: {error}"));
    let _registration = ProcessGroupCleanupGuard::new(child.id().expect("a running child has an ID"));
    let mut input = child.stdin.take().expect("stdin is piped");
    let stdin = stdin.to_vec();
    let writer = tokio::spawn(async move {
        // A process that rejects its flags does not read its input.
        let _ = input.write_all(&stdin).await;
    });
    let output = timeout(limit, child.wait_with_output()).await;
    let output = output
        .unwrap_or_else(|_| panic!("{shown} still runs after {limit:?}"))
        .expect("output can be read");
    writer.abort();
    let stderr: Vec<String> = String::from_utf8_lossy(&output.stderr)
        .lines()
        .map(str::to_owned)
        .collect();
    let finished = FinishedProcess {
        code: output
            .status
            .code()
            .unwrap_or_else(|| panic!("{shown} was ended by {}", output.status)),
        stdout: output.stdout,
        stderr,
    };
    assert!(
        !finished.stderr.iter().any(|line| line.contains("panicked at")),
        "{shown}: {:#?}",
        finished.stderr
    );
    finished
}
