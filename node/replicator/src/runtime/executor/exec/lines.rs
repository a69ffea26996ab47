//! One process for all operations. It reads a line of JSON per operation from stdin, and answers each with a
//! line on stdout before it gets the next operation. A process that ends, times out or gives an invalid
//! answer is replaced, and the new process gets the unanswered operation again.

use std::fmt;
use std::future::ready;
use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_trace::TraceContext;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::ChildStdout;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::guarded::{Guarded, Output};
use super::long_answer::{AnswerLine, next_answer};
use super::{CommandLine, answer, environment, output};
use crate::runtime::executor::calling::{Call, Endpoint, Failed, Outcome};

/// An ended process has written all its output already, but processes that it left running may keep the pipe
/// open for ever.
const ERROR_LINE_WAIT: Duration = Duration::from_secs(1);

/// One process at a time.
pub(in crate::runtime) struct ByLines {
    command: CommandLine,
    running: Option<Running>,
    /// Kills a process, and returns why. The task completes even if the attempt that waits for it is dropped.
    ending: Option<JoinHandle<String>>,
}

struct Running {
    guarded: Guarded,
    stdout: BufReader<ChildStdout>,
    /// Its last line on stderr, once it has ended.
    error_line: JoinHandle<String>,
}

/// Why a process has to be replaced.
enum Fault {
    Ended,
    /// It is killed for this reason.
    Other(String),
}

/// The line that a process reads for an operation.
#[derive(Debug, Serialize)]
struct OperationLine<'a> {
    index: OperationIndex,
    term: Term,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_term: Option<Term>,
    key: &'a str,
    operation: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracestate: Option<&'a str>,
}

impl ByLines {
    pub(in crate::runtime) fn new(command: CommandLine) -> Self {
        Self {
            command,
            running: None,
            ending: None,
        }
    }

    /// The running process, started if there is none.
    async fn running(&mut self, call: &Call<'_>) -> io::Result<&mut Running> {
        // A process that ended between two operations has not failed at either.
        if self.running.as_mut().is_some_and(|it| it.guarded.has_ended()) {
            self.end().await;
        }
        match &mut self.running {
            Some(running) => Ok(running),
            none => Ok(none.insert(Running::start(&self.command, call)?)),
        }
    }

    /// Waits until the process that is being killed has ended, and returns why it is killed.
    async fn ended(&mut self) -> String {
        let Some(ending) = &mut self.ending else {
            return String::new();
        };
        // Fails only where the replicator ends, and then the guard kills the process.
        let reason = ending.await.unwrap_or_default();
        self.ending = None;
        reason
    }
}

impl Running {
    fn start(command: &CommandLine, call: &Call<'_>) -> io::Result<Self> {
        let (guarded, Output { stdout, stderr }) = Guarded::start(command, None, environment(call))?;
        let error_line = async {
            let mut last = String::new();
            output::each_line(stderr, |line| last = line).await;
            last
        };
        Ok(Self {
            guarded,
            stdout: BufReader::new(stdout),
            error_line: tokio::spawn(error_line),
        })
    }

    /// Sends a line, and waits for its answer.
    async fn ask(&mut self, line: &[u8], call: &Call<'_>) -> Result<Outcome, Fault> {
        // Output that is there before the line is sent does not answer it.
        let has_unexpected_output = tokio::select! {
            biased;
            output = self.stdout.fill_buf() => output.is_ok_and(|output| !output.is_empty()),
            () = ready(()) => false,
        };
        if has_unexpected_output {
            return Err(Fault::Other(
                "it is killed, as it answers more than it was asked".to_owned(),
            ));
        }
        let (stdin, mut ending) = self.guarded.parts();
        let asking = async {
            // A failed write needs no handling: the process has ended, or will not answer.
            let writing = stdin.write_all(line);
            let answer = next_answer(&mut self.stdout);
            tokio::join!(writing, answer)
        };
        let limit = call.timeout;
        let answered = tokio::select! {
            // An answer that was written before the end counts.
            biased;
            answered = timeout(limit, asking) => answered,
            // Processes that it left running may keep its output open.
            _ = ending.wait() => return Err(Fault::Ended),
        };
        let Ok((_, answer)) = answered else {
            return Err(Fault::Other(format!(
                "it is killed, as it has not answered within {limit:?}"
            )));
        };
        match answer {
            None => Err(Fault::Ended),
            // The process has handled the operation, and would answer the same again.
            Some(AnswerLine::TooLong) => Ok(Err(Failed::never(
                "its answer is too long to be read: answer only with the documented fields",
            ))),
            Some(AnswerLine::Readable(answer)) => {
                answer::of_line(&answer, call.operation.index, call.leader_term.is_some())
                    .map_err(Fault::Other)
            }
        }
    }

    /// Kills the process, and returns why, with its last line on stderr.
    async fn kill_for(mut self, fault: Fault) -> String {
        let end = self.guarded.end().await;
        let error_line = if let Ok(error_line) = timeout(ERROR_LINE_WAIT, &mut self.error_line).await {
            error_line.unwrap_or_default()
        } else {
            self.error_line.abort();
            String::new()
        };
        let reason = match (fault, end) {
            (Fault::Other(reason), _) => reason,
            (Fault::Ended, Some(end)) => format!("it ended without an answer, by {end}"),
            (Fault::Ended, None) => "it ended without an answer".to_owned(),
        };
        let separator = if error_line.is_empty() { "" } else { ": " };
        format!("{reason}{separator}{error_line}")
    }
}

impl fmt::Display for ByLines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the process {}", self.command)
    }
}

impl Endpoint for ByLines {
    async fn attempt(&mut self, call: &Call<'_>) -> Outcome {
        let line = line(call).map_err(|error| Failed::later(error.to_string()))?;
        let running = self.running(call).await;
        let running = running.map_err(|error| Failed::unreached(format!("it cannot be started: {error}")))?;
        match running.ask(&line, call).await {
            Ok(outcome) => outcome,
            Err(fault) => {
                self.ending = self
                    .running
                    .take()
                    .map(|running| tokio::spawn(running.kill_for(fault)));
                Err(Failed::later(self.ended().await))
            }
        }
    }

    async fn end(&mut self) {
        if let Some(running) = self.running.take() {
            // No attempt needs the reason, so its output is not read.
            self.ending = Some(tokio::spawn(async move {
                running.guarded.end().await;
                String::new()
            }));
        }
        self.ended().await;
    }
}

fn line(call: &Call<'_>) -> serde_json::Result<Vec<u8>> {
    let operation = call.operation;
    let mut line = serde_json::to_vec(&OperationLine {
        index: operation.index,
        term: operation.term,
        leader_term: call.leader_term,
        key: &call.key(),
        operation: STANDARD.encode(&operation.data),
        traceparent: call.trace.as_ref().map(TraceContext::traceparent),
        tracestate: call.trace.as_ref().and_then(TraceContext::tracestate),
    })?;
    line.push(b'\n');
    Ok(line)
}
