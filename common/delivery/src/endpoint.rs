//! The interface of the transports: `http`, and both modes of `exec`.

use std::fmt;
use std::time::Duration;

use crate::operation::OperationToDeliver;
use crate::outcome::DeliveryAttemptOutcomes;

/// Characters that log lines and statuses take from the output of an endpoint or command.
const LINE_CHARS_MAX: usize = 500;

/// A URL or a command that executes operations. Each instance makes one attempt at a time.
pub trait DeliveryEndpoint: fmt::Display + Send + 'static {
    /// Creates another instance for the same URL or command, for concurrent attempts.
    #[must_use]
    fn new_instance(&self) -> Self;

    /// Makes a single attempt. No part of it runs on after its end, except on the other side of a connection.
    fn attempt(&mut self, call: &DeliveryCall<'_>) -> impl Future<Output = DeliveryAttemptOutcomes> + Send;

    /// Ends an attempt that was dropped, and everything else that still runs.
    fn end(&mut self) -> impl Future<Output = ()> + Send;
}

/// The executor or worker that makes a call.
#[derive(Debug, Clone, Copy)]
pub enum DeliveryCaller<'a> {
    /// The executor of a replicator.
    Executor {
        /// The node of the replicator.
        node: u32,
        /// The cluster that committed the operations.
        cluster: &'a str,
    },
    /// A worker of the consumer with this name.
    Consumer(&'a str),
}

/// Operations to be executed.
#[derive(Debug)]
pub struct DeliveryCall<'a> {
    /// Determines the `source` of CloudEvents, and the environment variables of commands.
    pub caller: DeliveryCaller<'a>,
    /// The operations to deliver, in log order. There is at least one, and there are several only if `is_batch`.
    pub operations: &'a [OperationToDeliver<'a>],
    /// Whether `--batch` is given.
    pub is_batch: bool,
    /// The term in which the node leads, with `--execute-on leader`: an endpoint that has seen a higher term
    /// may reject the call.
    pub leader_term: Option<u64>,
    /// Timeout of an attempt.
    pub timeout: Duration,
}

/// The first line that is not blank, without control characters, and truncated.
pub(crate) fn printable_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty());
    let chars = line.unwrap_or_default().chars();
    chars
        .filter(|it| !raftlog_text::is_display_control(*it))
        .take(LINE_CHARS_MAX)
        .collect()
}
