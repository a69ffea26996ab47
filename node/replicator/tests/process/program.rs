//! A running raft-replicator.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use raftlog_proto::v1::operation_log_client::OperationLogClient;
use test_support::process::{Signal, signal};
use tonic::transport::Channel;

/// Time limit for conditions, which is long enough for a busy host.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The lines on stdout so far, with a signal for new lines.
#[derive(Clone, Default)]
pub(crate) struct CapturedStdout(Arc<(Mutex<Vec<String>>, Condvar)>);

impl CapturedStdout {
    fn push(&self, line: String) {
        self.0.0.lock().unwrap().push(line);
        self.0.1.notify_all();
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.0.0.lock().unwrap().clone()
    }

    /// Waits until `enough` accepts the lines.
    pub(crate) fn wait(&self, what: &str, enough: impl Fn(&[String]) -> bool) -> Vec<String> {
        let lines = self.0.0.lock().unwrap();
        let (lines, timeout) = self
            .0
            .1
            .wait_timeout_while(lines, WAIT_TIMEOUT, |lines| !enough(lines))
            .unwrap();
        let last = lines.iter().rev().take(10).rev();
        assert!(
            !timeout.timed_out(),
            "waited for {what}; last lines: {:#?}",
            last.collect::<Vec<_>>()
        );
        lines.clone()
    }
}

/// A running process, which is killed when this is dropped.
pub(crate) struct TestReplicatorProcess {
    child: Child,
    reader: Option<JoinHandle<()>>,
    pub(crate) lines: CapturedStdout,
    pub(crate) clients: SocketAddr,
    pub(crate) http: SocketAddr,
}

pub(crate) fn command(directory: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft-replicator"));
    command.args([
        "--id",
        "1",
        "--listen",
        "127.0.0.1:0",
        "--http-listen",
        "127.0.0.1:0",
        "--data-dir",
    ]);
    command.arg(directory).stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

/// Runs a command that ends by itself.
pub(crate) fn output(mut command: Command) -> Output {
    command.stderr(Stdio::piped()).output().unwrap()
}

impl TestReplicatorProcess {
    pub(crate) fn start(directory: &Path) -> Self {
        Self::spawn(command(directory))
    }

    pub(crate) fn spawn(command: Command) -> Self {
        Self::start_with_blocked_stdout(command).0
    }

    /// Starts a replicator whose stdout is not read after the first line, until the sender is dropped.
    pub(crate) fn start_with_blocked_stdout(mut command: Command) -> (Self, Sender<()>) {
        let mut child = command.spawn().unwrap();
        let lines = CapturedStdout::default();
        let (held_up, reads) = channel();
        let stdout = child.stdout.take().unwrap();
        let seen = lines.clone();
        let reader = thread::spawn(move || {
            let mut stdout = BufReader::new(stdout);
            let mut line = String::new();
            while stdout.read_line(&mut line).unwrap() > 0 {
                // An incomplete last line after a kill is ignored.
                if let Some(whole) = line.strip_suffix('\n') {
                    seen.push(whole.to_owned());
                }
                line.clear();
                // This fails once the sender is dropped.
                let _ = reads.recv();
            }
        });
        // From here on, a panic kills the process.
        let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
        let mut program = Self {
            child,
            reader: Some(reader),
            lines,
            clients: unknown,
            http: unknown,
        };
        let started = |lines: &[String]| lines.iter().any(|line| line.contains("its replicator"));
        let all = program.lines.wait("the start", started);
        let line = all.iter().find(|line| line.contains("its replicator")).unwrap();
        let address = |what: &str| {
            let (_, rest) = line.split_once(what)?;
            rest.split([',', ' ']).next()?.parse().ok()
        };
        program.clients = address("clients and its node on ")
            .or_else(|| address("clients on "))
            .unwrap();
        program.http = address("HTTP on ").unwrap();
        (program, held_up)
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn kill(mut self) -> Vec<String> {
        self.child.kill().unwrap();
        self.wait();
        self.lines.all()
    }

    /// Sends SIGTERM, and returns the exit status.
    pub(crate) fn terminate(&mut self) -> ExitStatus {
        signal(self.child.id(), Signal::TERM).unwrap();
        self.wait()
    }

    /// Waits for the end of the process, and returns the exit status. [`TestReplicatorProcess::lines`] is then complete.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        let status = self.child.wait().unwrap();
        if let Some(reader) = self.reader.take() {
            reader.join().unwrap();
        }
        status
    }

    /// The peak memory in bytes.
    pub(crate) fn peak_memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let most = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib: u64 = most.unwrap().trim().trim_end_matches(" kB").parse().unwrap();
        kib << 10
    }

    pub(crate) async fn operation_log(&self) -> OperationLogClient<Channel> {
        OperationLogClient::connect(format!("http://{}", self.clients))
            .await
            .unwrap()
    }

    /// Returns the status code and the body.
    pub(crate) fn get(&self, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(self.http).unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let code = response.split(' ').nth(1).unwrap().parse().unwrap();
        (code, response.split_once("\r\n\r\n").unwrap().1.to_owned())
    }
}

impl Drop for TestReplicatorProcess {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The operation indexes in the `executes` log lines.
pub(crate) fn executed(lines: &[String]) -> Vec<u64> {
    let index = |line: &String| {
        line.strip_prefix("Node 1 executes ")?
            .rsplit_once("at index=")?
            .1
            .parse()
            .ok()
    };
    lines.iter().filter_map(index).collect()
}
