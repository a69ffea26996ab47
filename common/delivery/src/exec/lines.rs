//! One process for many operations. It reads a line of JSON per operation from stdin, and responds to each with a line on stdout, in order.
//! It gets further lines once it has responded to all those of a call. A process that ends, times out or gives an invalid response is
//! replaced, and the new process gets the operations without a response again.

use std::future::ready;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use raftlog_trace::TraceContext;
use serde::Serialize;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::ChildStdout;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::guarded::{ChildOutputPipes, GuardedChildProcess};
use super::long_response::{RawSubprocessResponseLine, next_response};
use super::{CommandLine, environment, output, response};
use crate::endpoint::{DeliveryCall, DeliveryEndpoint};
use crate::operation::{Base64Bytes, DeliveryMetadata};
use crate::outcome::{DeliveryAttemptOutcomes, DeliveryFailure, DeliveryOutcome, DeliverySuccess};

/// An ended process has written all its output already, but processes that it left running may keep the pipe
/// open for ever.
const ERROR_LINE_WAIT: Duration = Duration::from_secs(1);
/// Responses count only at the end of their call, and a leader that shows no progress transfers its leadership. So a call ends with the
/// first response after this time, or after the timeout of an attempt if that is longer.
const CALL_TIME_MIN: Duration = Duration::from_secs(20);
/// The results of a call beyond this size are dropped, as no more are kept for clients.
const RESULTS_BYTES_MAX: usize = 64 << 20;

/// An endpoint that passes operations to a process as lines. One process runs at a time.
pub struct StreamingSubprocessEndpoint {
    command: CommandLine,
    running: Option<StreamingSubprocess>,
    /// Kills a process, and returns why. The task completes even if the attempt that waits for it is dropped.
    ending: Option<JoinHandle<Option<DeliveryFailure>>>,
}

struct StreamingSubprocess {
    guarded: GuardedChildProcess,
    stdout: BufReader<ChildStdout>,
    /// Returns the last line of the process on stderr, once the process has ended.
    error_line: JoinHandle<String>,
}

/// Why a process has to be replaced.
enum ProcessRestartReason {
    Ended,
    /// The process works, but its call takes too long. No operation has failed.
    Slow,
    /// The response of the process is invalid for this reason, which quotes the response.
    Invalid(String),
    /// The process is killed for this reason.
    Other(String),
}

/// The line that a process reads for an operation.
#[derive(Debug, Serialize)]
struct SubprocessOperationJson<'a> {
    index: u64,
    term: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_term: Option<u64>,
    key: String,
    operation: Base64Bytes<'a>,
    /// Absent for an operation from before feature level 3.
    #[serde(flatten)]
    fields: Option<&'a DeliveryMetadata<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracestate: Option<&'a str>,
}

impl StreamingSubprocessEndpoint {
    /// Starts nothing before the first attempt.
    pub fn new(command: CommandLine) -> Self {
        Self {
            command,
            running: None,
            ending: None,
        }
    }

    /// The running process, started if there is none.
    async fn running(&mut self, call: &DeliveryCall<'_>) -> io::Result<&mut StreamingSubprocess> {
        // A process that ended between two operations has not failed at either.
        if self.running.as_mut().is_some_and(|it| it.guarded.has_ended()) {
            self.end().await;
        }
        match &mut self.running {
            Some(running) => Ok(running),
            none => Ok(none.insert(StreamingSubprocess::start(&self.command, call)?)),
        }
    }

    /// Waits until the process that is being killed has ended, and returns why it is killed.
    async fn ended(&mut self) -> Option<DeliveryFailure> {
        let ending = self.ending.as_mut()?;
        // Fails only where the replicator ends, and then the guard kills the process.
        let reason = ending.await.unwrap_or_default();
        self.ending = None;
        reason
    }
}

impl StreamingSubprocess {
    fn start(command: &CommandLine, call: &DeliveryCall<'_>) -> io::Result<Self> {
        let (guarded, ChildOutputPipes { stdout, stderr }) =
            GuardedChildProcess::start(command, None, environment(call))?;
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

    /// Sends the lines of a call, and adds an outcome for each response.
    async fn exchange(
        &mut self,
        lines: &[u8],
        call: &DeliveryCall<'_>,
        outcomes: &mut Vec<DeliveryOutcome>,
    ) -> Result<(), ProcessRestartReason> {
        // Output that is there before the lines are sent is not a response to them.
        let has_unexpected_output = tokio::select! {
            biased;
            output = self.stdout.fill_buf() => output.is_ok_and(|output| !output.is_empty()),
            () = ready(()) => false,
        };
        if has_unexpected_output {
            return Err(ProcessRestartReason::Other(
                "it is killed, as it answers more than it was asked".to_owned(),
            ));
        }
        let (stdin, mut ending) = self.guarded.parts();
        let asking = async {
            let writing = async {
                // A failed write needs no handling: the process has ended, or will not respond.
                let _ = stdin.write_all(lines).await;
            };
            let mut writing = std::pin::pin!(writing);
            let mut reading = std::pin::pin!(read_responses(&mut self.stdout, call, outcomes));
            tokio::select! {
                biased;
                () = &mut writing => reading.await,
                read = &mut reading => {
                    read?;
                    // The next line must not begin in the middle of this one.
                    timeout(call.timeout, writing).await.map_err(|_| ProcessRestartReason::Slow)
                }
            }
        };
        tokio::select! {
            // A response that was written before the end counts.
            biased;
            answered = asking => answered,
            // Processes that it left running may keep its output open.
            _ = ending.wait() => Err(ProcessRestartReason::Ended),
        }
    }

    /// Kills the process, and returns why, with its last line on stderr.
    async fn kill_for(mut self, fault: ProcessRestartReason) -> DeliveryFailure {
        let end = self.guarded.end().await;
        let error_line = if let Ok(error_line) = timeout(ERROR_LINE_WAIT, &mut self.error_line).await {
            error_line.unwrap_or_default()
        } else {
            self.error_line.abort();
            String::new()
        };
        let reason = match (fault, end) {
            (ProcessRestartReason::Invalid(reason), _) => {
                return DeliveryFailure::transient(reason)
                    .summarized("its answer is invalid")
                    .quoting(&error_line);
            }
            (ProcessRestartReason::Other(reason), _) => reason,
            (ProcessRestartReason::Slow, _) => "it is killed, as it takes too long".to_owned(),
            (ProcessRestartReason::Ended, Some(end)) => format!("it ended without an answer, by {end}"),
            (ProcessRestartReason::Ended, None) => "it ended without an answer".to_owned(),
        };
        DeliveryFailure::transient(reason).quoting(&error_line)
    }
}

impl fmt::Display for StreamingSubprocessEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the process {}", self.command)
    }
}

impl DeliveryEndpoint for StreamingSubprocessEndpoint {
    fn new_instance(&self) -> Self {
        Self::new(self.command.clone())
    }

    async fn attempt(&mut self, call: &DeliveryCall<'_>) -> DeliveryAttemptOutcomes {
        let lines = match lines(call) {
            Ok(lines) => lines,
            Err(error) => {
                return DeliveryAttemptOutcomes::Each(vec![Err(DeliveryFailure::transient(
                    error.to_string(),
                ))]);
            }
        };
        let running = match self.running(call).await {
            Ok(running) => running,
            Err(error) => {
                let failed = DeliveryFailure::no_response(format!("it cannot be started: {error}"));
                return DeliveryAttemptOutcomes::Each(vec![Err(failed)]);
            }
        };
        let mut outcomes = Vec::with_capacity(call.operations.len());
        if let Err(fault) = running.exchange(&lines, call, &mut outcomes).await {
            let has_failed =
                !matches!(fault, ProcessRestartReason::Slow) && outcomes.len() < call.operations.len();
            self.ending = self
                .running
                .take()
                .map(|running| tokio::spawn(async move { Some(running.kill_for(fault).await) }));
            let failed = self
                .ended()
                .await
                .unwrap_or_else(|| DeliveryFailure::transient("it is killed"));
            outcomes.extend(has_failed.then_some(Err(failed)));
        }
        DeliveryAttemptOutcomes::Each(outcomes)
    }

    async fn end(&mut self) {
        if let Some(running) = self.running.take() {
            // No attempt needs the reason, so its output is not read.
            self.ending = Some(tokio::spawn(async move {
                running.guarded.end().await;
                None
            }));
        }
        self.ended().await;
    }
}

/// Each response has the timeout of an attempt, counted from the previous response.
async fn read_responses(
    stdout: &mut (impl AsyncBufRead + Unpin),
    call: &DeliveryCall<'_>,
    outcomes: &mut Vec<DeliveryOutcome>,
) -> Result<(), ProcessRestartReason> {
    let limit = call.timeout;
    let until = Instant::now() + limit.max(CALL_TIME_MIN);
    let mut result_bytes = 0;
    for operation in call.operations {
        if !outcomes.is_empty() && Instant::now() > until {
            return Err(ProcessRestartReason::Slow);
        }
        let response = timeout(limit, next_response(stdout)).await;
        let response = response.map_err(|_| {
            ProcessRestartReason::Other(format!("it is killed, as it has not answered within {limit:?}"))
        })?;
        let mut outcome = match response.ok_or(ProcessRestartReason::Ended)? {
            // The process has handled the operation, and would give the same response again.
            RawSubprocessResponseLine::TooLong => Err(DeliveryFailure::permanent(
                "its answer is too long to be read: answer only with the documented fields",
            )),
            RawSubprocessResponseLine::Readable(response) => {
                response::of_line(&response, operation.index, call.leader_term)
                    .map_err(|why| ProcessRestartReason::Invalid(why.to_string()))?
            }
        };
        if let Ok(DeliverySuccess { result }) = &mut outcome {
            result_bytes += result.as_ref().map_or(0, Bytes::len);
            if result_bytes > RESULTS_BYTES_MAX {
                *result = None;
            }
        }
        outcomes.push(outcome);
    }
    Ok(())
}

fn lines(call: &DeliveryCall<'_>) -> serde_json::Result<Vec<u8>> {
    let mut lines = Vec::new();
    for operation in call.operations {
        let line = SubprocessOperationJson {
            index: operation.index,
            term: operation.term,
            leader_term: call.leader_term,
            key: operation.key.clone(),
            operation: Base64Bytes(&operation.data),
            fields: operation.fields.as_ref(),
            traceparent: operation.trace.map(TraceContext::traceparent),
            tracestate: operation.trace.and_then(TraceContext::tracestate),
        };
        serde_json::to_writer(&mut lines, &line)?;
        lines.push(b'\n');
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::operation::tests::{call, operation};

    #[tokio::test(start_paused = true)]
    async fn each_line_has_its_own_timeout_and_a_long_call_ends_without_a_failure() {
        let operations: Vec<_> = (1..=9).map(|index| operation(index, "", &[])).collect();
        // Seconds for each response and for the timeout; the number of responses, and whether the rest is left without a failure.
        for (each, limit, responses, is_slow) in
            [(2, 3, 9, None), (4, 3, 0, Some(false)), (11, 30, 3, Some(true))]
        {
            let (mut process, stdout) = tokio::io::duplex(1 << 10);
            tokio::spawn(async move {
                for index in 1..=9 {
                    sleep(Duration::from_secs(each)).await;
                    let response = format!("{{\"index\":{index},\"ok\":true}}\n");
                    let _ = process.write_all(response.as_bytes()).await;
                }
            });
            let mut call = call(&operations);
            let mut outcomes = Vec::new();
            call.timeout = Duration::from_secs(limit);
            let read = read_responses(&mut BufReader::new(stdout), &call, &mut outcomes).await;
            let found = read
                .err()
                .map(|fault| matches!(fault, ProcessRestartReason::Slow));
            assert_eq!((outcomes.len(), found), (responses, is_slow), "{each}");
        }
    }
}
