//! The interface of the transports: `http`, and both modes of `exec`.

use std::fmt;
use std::time::Duration;

use raftlog_raft::ids::{ClusterId, NodeNumber, Term};
use raftlog_trace::TraceContext;

use crate::core::Operation;
use crate::scheduler::Answer;

/// Characters that log lines and statuses take from the output of an endpoint or command.
const LINE_CHARS_MAX: usize = 500;

/// A URL or a command that executes operations. A value makes one attempt at a time.
pub(in crate::runtime) trait Endpoint: fmt::Display + Send + 'static {
    /// Limit for the sum of [`Endpoint::batch_bytes`] in a call with several operations.
    const BATCH_BYTES_MAX: usize = usize::MAX;

    /// An upper bound for the size of an operation in a batch.
    fn batch_bytes(_operation: &Operation) -> usize {
        0
    }

    /// Another value for the same URL or command, for attempts at the same time.
    fn another(&self) -> Self;

    /// Makes a single attempt. No part of it runs on after its end, except on the other side of a connection.
    fn attempt(&mut self, call: &Call<'_>) -> impl Future<Output = Answer> + Send;

    /// Ends an attempt that was dropped, and everything else that still runs.
    fn end(&mut self) -> impl Future<Output = ()> + Send;
}

/// Operations to be executed.
#[derive(Debug)]
pub(in crate::runtime) struct Call<'a> {
    pub(in crate::runtime) node: NodeNumber,
    /// The cluster that committed the operations.
    pub(in crate::runtime) cluster: ClusterId,
    /// In log order, and never empty. There are several only if `is_batch`.
    pub(in crate::runtime) operations: &'a [Operation],
    /// Whether `--batch` is given.
    pub(in crate::runtime) is_batch: bool,
    /// The term in which the node leads, with `--execute-on leader`: an endpoint that has seen a higher term
    /// may refuse the call.
    pub(in crate::runtime) leader_term: Option<Term>,
    /// Timeout of an attempt.
    pub(in crate::runtime) timeout: Duration,
    /// For each operation, the context of this attempt's span; empty without tracing.
    pub(in crate::runtime) traces: &'a [Option<TraceContext>],
}

impl Call<'_> {
    /// The idempotency key: the same in every attempt and from every replicator, and unique to the operation.
    pub(in crate::runtime) fn key_of(&self, operation: &Operation) -> String {
        format!("{}/{}", self.cluster, operation.index)
    }

    /// The context of this attempt's span for the operation at this position, if that is traced.
    pub(in crate::runtime) fn trace(&self, position: usize) -> Option<&TraceContext> {
        self.traces.get(position)?.as_ref()
    }
}

/// The first line that is not blank, without control characters, and truncated.
pub(in crate::runtime) fn printable_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty());
    let chars = line.unwrap_or_default().chars();
    chars.filter(|it| !it.is_control()).take(LINE_CHARS_MAX).collect()
}
