//! The `log` executor: a line on stdout for each operation that it does not pass over. No such line is ever dropped.
//!
//! The default executor does the same for operations without a subject or tag. Of the others it prints only the size, at a limited rate,
//! and without waiting for stdout.

use std::fmt::{self, Write as _};
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use raftlog_model::ids::{NodeNumber, OperationIndex, Term};
use raftlog_proto::v1::{ExecutorFailure, ExecutorFailureKind, ExecutorStatus};
use raftlog_replicate_log::LogOperation;
use raftlog_telemetry::lines::{LogLineQueue, LogOutputFailure};
use raftlog_telemetry::logging::LogFormat;
use raftlog_telemetry::rate_limited_log::{RateLimitedLogLine, RateLimitedLogger};
use serde_json::{Map, Value};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tracing::Level;

use super::escape::shown;
use crate::runtime::run_tracker::RevocableExecutionBatch;
use crate::server_operations::is_passed_over;

/// Bytes of lines that are written together; a longer line is written alone.
const CHUNK_BYTES: usize = 64 << 10;
/// The same while stdout is fast. Each chunk wakes two threads and then the node, but a slow reader must not hide its progress for long.
const LONG_CHUNK_BYTES: usize = 512 << 10;
/// Stdout counts as fast once it has taken [`CHUNK_BYTES`] within this time, and until a chunk takes longer.
const FAST: Duration = Duration::from_millis(10);
/// Buffer size for a typical line.
const LINE_BYTES: usize = 512;

/// Prints operations in order.
pub(super) struct StdoutExecutor {
    pub(super) node: NodeNumber,
    pub(super) format: LogFormat,
    pub(super) lines: LogLineQueue,
    pub(super) status: watch::Sender<ExecutorStatus>,
    /// Present for the default executor.
    pub(super) size_lines: Option<RateLimitedLogger<EventSizeLine>>,
}

impl StdoutExecutor {
    /// Runs until `runs` ends. `executed` advances once the lines have left the process, so that executed
    /// operations outlive a kill. A slow reader of stdout delays only this executor, as the core bounds how
    /// much it hands out.
    pub(super) async fn run(
        self,
        mut runs: mpsc::Receiver<RevocableExecutionBatch>,
        executed: watch::Sender<OperationIndex>,
    ) {
        let mut chunk_bytes = CHUNK_BYTES;
        while let Some(run) = runs.recv().await {
            // Small runs that queued up meanwhile are printed together.
            let mut batch = vec![run];
            while let Ok(more) = runs.try_recv() {
                batch.push(more);
            }
            self.print_all(&batch, &mut chunk_bytes, &executed).await;
        }
    }

    /// Stops at the first run that is revoked.
    async fn print_all(
        &self,
        runs: &[RevocableExecutionBatch],
        chunk_bytes: &mut usize,
        executed: &watch::Sender<OperationIndex>,
    ) {
        let mut chunk = String::new();
        let mut first = None;
        let mut last = None;
        let mut left: usize = runs.iter().map(|run| run.operations.len()).sum();
        for run in runs {
            for (number, operation) in run.operations.iter().enumerate() {
                // The check takes a lock, and only printing takes time.
                if (number == 0 || first.is_none()) && run.revoked().is_cancelled() {
                    return;
                }
                match &self.size_lines {
                    _ if is_passed_over(operation) => {}
                    Some(size_lines) if !(operation.subject().is_empty() && operation.tags().is_empty()) => {
                        size_lines.log(EventSizeLine {
                            node: self.node,
                            bytes: operation.data.len(),
                            index: operation.index,
                        });
                    }
                    _ => {
                        if chunk.is_empty() {
                            chunk.reserve((left * LINE_BYTES).min(*chunk_bytes) + LINE_BYTES);
                        }
                        self.render(operation, run.leader_term, &mut chunk);
                    }
                }
                left -= 1;
                let from = *first.get_or_insert(operation.index);
                last = Some(operation.index);
                if chunk.len() >= *chunk_bytes {
                    self.print(
                        std::mem::take(&mut chunk),
                        from..=operation.index,
                        chunk_bytes,
                        executed,
                    )
                    .await;
                    first = None;
                }
            }
        }
        if let (Some(first), Some(last)) = (first, last) {
            self.print(chunk, first..=last, chunk_bytes, executed).await;
        }
    }

    fn render(&self, operation: &LogOperation, leader_term: Option<Term>, chunk: &mut String) {
        let line = ExecutedOperationLine {
            node: self.node,
            operation,
        };
        if !chunk.is_empty() {
            chunk.push('\n');
        }
        match self.format {
            // The line has no line break to escape, and writing to a string does not fail.
            LogFormat::Plain => _ = write!(chunk, "{line}"),
            LogFormat::Json => {
                let fields = fields(self.node, operation, leader_term);
                chunk.push_str(&self.format.render(
                    SystemTime::now(),
                    Level::INFO,
                    &line.to_string(),
                    &fields,
                ));
            }
        }
    }

    /// Waits until the lines have left the process. So the queue for stdout never holds more than one chunk,
    /// and has room for other lines. Chooses the size of the next chunk.
    async fn print(
        &self,
        chunk: String,
        operations: RangeInclusive<OperationIndex>,
        chunk_bytes: &mut usize,
        executed: &watch::Sender<OperationIndex>,
    ) {
        if chunk.is_empty() {
            executed.send_replace(*operations.end());
            return;
        }
        let (written, mut left) = oneshot::channel();
        let mut problem = self.lines.problem();
        let began = Instant::now();
        let is_short = chunk.len() < CHUNK_BYTES;
        let notify = move || {
            // Fails only where this task was dropped.
            let _ = written.send(());
        };
        self.lines.once_written(Some(chunk), notify).await;
        let was_written = loop {
            tokio::select! {
                written = &mut left => break written.is_ok(),
                Ok(()) = problem.changed() => {
                    let problem = problem.borrow_and_update().clone();
                    self.report(problem, *operations.start());
                }
            }
        };
        if began.elapsed() > FAST {
            *chunk_bytes = CHUNK_BYTES;
        } else if !is_short {
            *chunk_bytes = LONG_CHUNK_BYTES;
        }
        if was_written {
            self.report(None, OperationIndex(0));
            executed.send_replace(*operations.end());
        }
    }

    /// Shows in the status why writing is delayed, and at which operation.
    fn report(&self, problem: Option<LogOutputFailure>, index: OperationIndex) {
        let failure = problem.map(|LogOutputFailure { why, attempts }| ExecutorFailure {
            index: index.0,
            message: why,
            kind: ExecutorFailureKind::Failed.into(),
            attempts,
        });
        self.status
            .send_if_modified(|status| std::mem::replace(&mut status.failure, failure.clone()) != failure);
    }
}

fn fields(node: NodeNumber, operation: &LogOperation, leader_term: Option<Term>) -> Map<String, Value> {
    let mut fields = Map::from_iter([
        ("node".to_owned(), node.into()),
        ("index".to_owned(), operation.index.0.into()),
        ("term".to_owned(), operation.term.0.into()),
    ]);
    fields.extend(leader_term.map(|term| ("leader_term".to_owned(), term.0.into())));
    fields
}

/// The log line for an executed operation.
struct ExecutedOperationLine<'a> {
    node: NodeNumber,
    operation: &'a LogOperation,
}

impl fmt::Display for ExecutedOperationLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let op = shown(&self.operation.data);
        let index = self.operation.index;
        write!(f, "Node {} executes op={op} at index={index}", self.node)
    }
}

/// The log line of the default executor for an event with a subject or tag.
pub(super) struct EventSizeLine {
    node: NodeNumber,
    bytes: usize,
    index: OperationIndex,
}

impl RateLimitedLogLine for EventSizeLine {
    fn index(&self) -> Option<u64> {
        Some(self.index.0)
    }
}

impl fmt::Display for EventSizeLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, bytes, index } = self;
        write!(f, "Node {node} executes op=<{bytes} bytes> at index={index}")
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::sync::{Arc, Mutex};

    use bytes::Bytes;

    use super::*;
    use crate::runtime::run_tracker::ExecutionPermitTracker;

    /// Stdout that blocks until the sender is dropped.
    struct MockBlockedStdout {
        reads: Receiver<()>,
        seen: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for MockBlockedStdout {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.reads.recv();
            self.seen.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn executor(format: LogFormat, writer: impl Write + Send + 'static) -> StdoutExecutor {
        StdoutExecutor {
            node: 2,
            format,
            lines: LogLineQueue::to(writer).unwrap(),
            status: watch::channel(ExecutorStatus::default()).0,
            size_lines: None,
        }
    }

    /// An executor whose stdout blocks until the sender is dropped, and the bytes written to it.
    fn blocked_executor() -> (StdoutExecutor, Sender<()>, Arc<Mutex<Vec<u8>>>) {
        let (blocker, reads) = channel();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let reader = MockBlockedStdout {
            reads,
            seen: Arc::clone(&seen),
        };
        (executor(LogFormat::Plain, reader), blocker, seen)
    }

    fn run(from: u64, to: u64) -> Vec<LogOperation> {
        let data = Bytes::from_static(b"op");
        let operations = (from..=to).map(|index| LogOperation {
            index: OperationIndex(index),
            term: Term(1),
            running_hash: 0,
            data: data.clone(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        });
        operations.collect()
    }

    fn new_run(held: &ExecutionPermitTracker, from: u64, to: u64) -> RevocableExecutionBatch {
        let run = crate::effect::ExecutorOperationBatch {
            operations: run(from, to),
            leader_term: None,
        };
        held.hand_out(run).unwrap()
    }

    #[test]
    fn the_line_has_the_documented_format() {
        let operation = &LogOperation {
            index: OperationIndex(1),
            term: Term(1),
            running_hash: 0,
            data: "operation-1".into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        };
        assert_eq!(
            ExecutedOperationLine { node: 2, operation }.to_string(),
            "Node 2 executes op=operation-1 at index=1"
        );
    }

    #[tokio::test]
    async fn revoked_runs_are_released_and_not_printed() {
        let (executor, blocker, seen) = blocked_executor();
        let mut held = ExecutionPermitTracker::default();
        let (runs, queue) = mpsc::channel(8);
        let (executed, done) = watch::channel(OperationIndex(0));
        let task = tokio::spawn(executor.run(queue, executed));
        // More than one chunk: the first is being written to the blocked stdout.
        for (from, to) in [(1, 5_000), (5_001, 5_002)] {
            runs.try_send(new_run(&held, from, to)).unwrap();
        }
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        held.revoke();
        drop(blocker);
        held.released().await;
        let through = *done.borrow();
        assert!((1..5_000).contains(&through.0), "{through}");
        runs.try_send(new_run(&held, 3, 3)).unwrap();
        drop(runs);
        task.await.unwrap();
        let seen = String::from_utf8(seen.lock().unwrap().clone()).unwrap();
        let lines: Vec<_> = seen.lines().collect();
        assert_eq!(
            lines.len() as u64,
            (through + 1).0,
            "every printed operation is reported"
        );
        assert_eq!(lines.last(), Some(&"Node 2 executes op=op at index=3"));
    }

    #[tokio::test]
    async fn an_operation_counts_as_executed_only_after_its_line_is_written() {
        let (executor, blocker, seen) = blocked_executor();
        let held = ExecutionPermitTracker::default();
        let (runs, queue) = mpsc::channel(8);
        let (executed, mut done) = watch::channel(OperationIndex(0));
        let task = tokio::spawn(executor.run(queue, executed));
        for (from, to) in [(1, 1), (2, 5_000), (5_001, 5_002)] {
            runs.try_send(new_run(&held, from, to)).unwrap();
        }
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(*done.borrow(), OperationIndex(0));
        drop(blocker);
        done.wait_for(|through| *through == OperationIndex(5_002))
            .await
            .unwrap();
        drop(runs);
        task.await.unwrap();
        let seen = String::from_utf8(seen.lock().unwrap().clone()).unwrap();
        let expected: Vec<String> = (1..=5_002)
            .map(|index| format!("Node 2 executes op=op at index={index}"))
            .collect();
        assert_eq!(seen.lines().collect::<Vec<_>>(), expected);
    }

    #[tokio::test]
    async fn stubs_count_as_executed_without_a_line() {
        let (executor, blocker, seen) = blocked_executor();
        drop(blocker);
        let held = ExecutionPermitTracker::default();
        let (executed, done) = watch::channel(OperationIndex(0));
        let mut chunk_bytes = CHUNK_BYTES;
        for (from, to) in [(1, 1), (2, 4)] {
            let mut run = new_run(&held, from, to);
            for operation in &mut run.operations {
                operation.is_erased = operation.index.0 != 3;
            }
            executor.print_all(&[run], &mut chunk_bytes, &executed).await;
            assert_eq!(*done.borrow(), OperationIndex(to));
        }
        let seen = String::from_utf8(seen.lock().unwrap().clone()).unwrap();
        assert_eq!(seen, "Node 2 executes op=op at index=3\n");
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_are_long_only_while_stdout_is_fast() {
        let (executor, blocker, _) = blocked_executor();
        let (executed, _) = watch::channel(OperationIndex(0));
        let next_bytes = async |bytes, mut chunk_bytes| {
            let operations = OperationIndex(1)..=OperationIndex(1);
            let chunk = "x".repeat(bytes);
            executor
                .print(chunk, operations, &mut chunk_bytes, &executed)
                .await;
            chunk_bytes
        };
        let slow_reader = async {
            tokio::time::sleep(2 * FAST).await;
            drop(blocker);
        };
        let (after_slow, ()) = tokio::join!(biased; next_bytes(1, LONG_CHUNK_BYTES), slow_reader);
        assert_eq!(after_slow, CHUNK_BYTES);
        assert_eq!(
            next_bytes(1, CHUNK_BYTES).await,
            CHUNK_BYTES,
            "a short chunk proves nothing"
        );
        assert_eq!(next_bytes(CHUNK_BYTES, CHUNK_BYTES).await, LONG_CHUNK_BYTES);
    }

    #[test]
    fn json_has_one_object_per_line() {
        let executor = executor(LogFormat::Json, io::sink());
        let mut chunk = String::new();
        for (operation, leader_term) in run(1, 2).iter().zip([None, Some(7)]) {
            executor.render(operation, leader_term.map(Term), &mut chunk);
        }
        let objects: Vec<Value> = chunk
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        assert_eq!(objects.len(), 2);
        assert_eq!(objects[0]["message"], "Node 2 executes op=op at index=1");
        assert_eq!(objects[1]["fields"]["index"], 2);
        assert_eq!(objects[0]["fields"].get("leader_term"), None);
        assert_eq!(objects[1]["fields"]["leader_term"], 7);
    }
}
