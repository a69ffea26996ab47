//! One command per operation, which gets the operation on stdin.

use std::fmt;

use raftlog_proto::RESULT_BYTES_MAX;
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::guard::{NOT_FOUND, NOT_RUNNABLE};
use super::guarded::{ChildOutputPipes, GuardedChildProcess};
use super::response::CommandExit;
use super::{CommandLine, environment, output, response};
use crate::endpoint::{DeliveryCall, DeliveryEndpoint};
use crate::operation::OperationToDeliver;
use crate::outcome::{DeliveryAttemptOutcomes, DeliveryFailure, DeliveryOutcome};

/// An endpoint that starts a command for each operation. One command runs at a time.
pub struct PerOperationSubprocessEndpoint {
    command: CommandLine,
    running: Option<GuardedChildProcess>,
    /// Kills a command. The task completes even if the attempt that waits for it is dropped.
    ending: Option<JoinHandle<Option<CommandExit>>>,
}

impl PerOperationSubprocessEndpoint {
    /// Starts nothing before the first attempt.
    pub fn new(command: CommandLine) -> Self {
        Self {
            command,
            running: None,
            ending: None,
        }
    }

    async fn run(&mut self, call: &DeliveryCall<'_>, operation: &OperationToDeliver<'_>) -> DeliveryOutcome {
        let fields = operation.fields_or_empty();
        let mut environment = environment(call);
        environment.extend([
            ("RAFTLOG_INDEX", operation.index.to_string()),
            ("RAFTLOG_TERM", operation.term.to_string()),
            ("RAFTLOG_IDEMPOTENCY_KEY", operation.key.clone()),
            ("RAFTLOG_SUBJECT", fields.subject.to_owned()),
            ("RAFTLOG_TIME", fields.time.clone().unwrap_or_default()),
            ("RAFTLOG_SUBMITTER", fields.submitter.to_owned()),
            ("RAFTLOG_HEADERS", fields.headers.to_json()),
        ]);
        // The command must not inherit the tags of another operation from this process.
        if !fields.tags.is_empty() || std::env::var_os("RAFTLOG_TAGS").is_some() {
            environment.push(("RAFTLOG_TAGS", fields.joined_tags()));
        }
        environment.extend(
            call.leader_term
                .map(|term| ("RAFTLOG_LEADER_TERM", term.to_string())),
        );
        if let Some(trace) = operation.trace {
            environment.push(("TRACEPARENT", trace.traceparent()));
            // The command must not inherit the state of another trace from this process.
            if trace.tracestate().is_some() || std::env::var_os("TRACESTATE").is_some() {
                environment.push(("TRACESTATE", trace.tracestate().unwrap_or_default().to_owned()));
            }
        }
        let started = GuardedChildProcess::start(&self.command, Some(operation.data.len()), environment);
        let (running, ChildOutputPipes { stdout, stderr }) = started
            .map_err(|error| DeliveryFailure::no_response(format!("it cannot be started: {error}")))?;
        let running = self.running.insert(running);
        let (stdin, mut ending) = running.parts();
        let mut error_line = String::new();
        let running = async {
            // A failed write is no failure: a command need not read its input.
            let writing = stdin.write_all(&operation.data);
            let stdout = output::read_prefix(stdout, RESULT_BYTES_MAX);
            let stderr = output::each_line(stderr, |line| error_line = line);
            tokio::join!(ending.wait(), stdout, stderr, writing)
        };
        let ran = timeout(call.timeout, running).await;
        let Ok((end, stdout, ..)) = ran else {
            self.end().await;
            let limit = call.timeout;
            let failed =
                DeliveryFailure::transient(format!("it is killed, as it has not ended within {limit:?}"));
            return Err(failed.about_endpoint().quoting(&error_line));
        };
        self.running = None;
        let end = end.map_err(|error| {
            DeliveryFailure::transient(format!("its exit status cannot be read: {error}"))
        })?;
        let outcome = response::of_command(end, stdout, &error_line, call.leader_term);
        outcome.map_err(|failed| match end {
            // The guard and shells use these codes for a command that cannot be started.
            CommandExit::Exit(code) if code == i32::from(NOT_RUNNABLE) || code == i32::from(NOT_FOUND) => {
                let summary = format!("{end}: cannot run {}, or a command in it", self.command);
                failed.about_endpoint().summarized(summary)
            }
            _ if end.is_by_stopping_signal() => failed.interrupted(),
            CommandExit::Exit(_) | CommandExit::Signal(_) => failed,
        })
    }
}

impl fmt::Display for PerOperationSubprocessEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the command {}", self.command)
    }
}

impl DeliveryEndpoint for PerOperationSubprocessEndpoint {
    fn new_instance(&self) -> Self {
        Self::new(self.command.clone())
    }

    async fn attempt(&mut self, call: &DeliveryCall<'_>) -> DeliveryAttemptOutcomes {
        let [operation] = call.operations else {
            unreachable!("--batch is refused with a command per operation");
        };
        DeliveryAttemptOutcomes::Whole(self.run(call, operation).await)
    }

    async fn end(&mut self) {
        if let Some(running) = self.running.take() {
            self.ending = Some(tokio::spawn(running.end()));
        }
        if let Some(ending) = &mut self.ending {
            // Fails only where the replicator ends, and then the guard kills the command.
            let _ = ending.await;
            self.ending = None;
        }
    }
}
