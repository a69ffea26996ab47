//! Writes lines to stdout in order, through a bounded queue and on a separate thread, so that a slow reader of stdout does not block the
//! process. If a write fails, for example because the disk is full, the thread retries it, and the queue fills up as with a slow
//! reader.

use std::io::{self, ErrorKind, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use raftlog_process::systemd::{JournalPriority, print_to_stderr};
use raftlog_time::ExponentialBackoff;
use tokio::sync::{mpsc, watch};

/// Maximum number of queued lines.
pub const QUEUED_LINES_MAX: usize = 8_192;
/// Buffered lines are written when the queue is empty, and after this many bytes at the latest.
const BUFFER_BYTES: usize = 64 << 10;
/// Longest wait for queued lines at the end of the process.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// Wait after the first failed write; it doubles with each further failure.
const RETRY_FIRST: Duration = Duration::from_millis(20);
/// Longest wait after a failed write.
const RETRY_LONGEST: Duration = Duration::from_secs(1);

enum LogLineQueueItem {
    /// One or more lines, without the last newline.
    Line(String),
    /// Called once all earlier items, and these lines, are flushed.
    Written(Option<String>, Box<dyn FnOnce() + Send>),
}

/// The progress of the writing thread, for [`LogLineQueue::drain`].
#[derive(Default)]
struct LoggerFlushProgress {
    /// Number of items that are processed and flushed.
    lines: Mutex<u64>,
    changed: Condvar,
}

/// The queue of lines. Clones share it.
#[derive(Clone)]
pub struct LogLineQueue {
    queue: mpsc::Sender<LogLineQueueItem>,
    queued: Arc<AtomicU64>,
    written: Arc<LoggerFlushProgress>,
    metrics: LogOutputMetrics,
    reader_is_gone: Arc<AtomicBool>,
    problem: watch::Receiver<Option<LogOutputFailure>>,
}

raftlog_metrics::declare! {
    struct LogOutputMetrics {
        /// Log lines dropped because stdout's reader was too slow
        dropped: Counter<u64, AtomicU64> = "log_lines_dropped",
        /// Writes to stdout that failed; they are retried until they succeed or the reader closes stdout
        failures: Counter<u64, AtomicU64> = "log_write_failures",
    }
}

/// A write failure, which blocks all lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOutputFailure {
    /// The reason, in one line.
    pub why: String,
    /// Number of consecutive writes that failed.
    pub attempts: u64,
}

impl LogLineQueue {
    /// Writes lines to this process's stdout.
    pub fn stdout() -> io::Result<Self> {
        let stdout = io::stdout();
        let is_terminal = stdout.is_terminal();
        Self::start(stdout, is_terminal)
    }

    /// Writes lines to `writer`.
    pub fn to(writer: impl Write + Send + 'static) -> io::Result<Self> {
        let is_terminal = false;
        Self::start(writer, is_terminal)
    }

    fn start(writer: impl Write + Send + 'static, is_terminal: bool) -> io::Result<Self> {
        let (queue, lines) = mpsc::channel(QUEUED_LINES_MAX);
        let (problem_sender, problem) = watch::channel(None);
        let this = Self {
            queue,
            queued: Arc::default(),
            written: Arc::default(),
            metrics: LogOutputMetrics::default(),
            reader_is_gone: Arc::default(),
            problem,
        };
        let written = Arc::clone(&this.written);
        let out = BufferedLogOutput {
            writer,
            is_terminal,
            buffer: Vec::with_capacity(BUFFER_BYTES),
            failures: this.metrics.failures.clone(),
            reader_is_gone: Arc::clone(&this.reader_is_gone),
            problem: problem_sender,
        };
        thread::Builder::new()
            .name("lines".into())
            .spawn(move || write_all(lines, out, &written))?;
        Ok(this)
    }

    /// Queues a line (without its newline). If the queue is full, drops and counts the line instead of waiting.
    pub fn try_line(&self, line: String) {
        match self.queue.try_send(LogLineQueueItem::Line(line)) {
            Ok(()) => self.count_queued(),
            Err(_) => {
                self.metrics.dropped.inc();
            }
        }
    }

    /// Queues a line (without its newline) as soon as there is space, and never drops it.
    pub async fn line(&self, line: String) {
        // Sending cannot fail: the thread runs as long as this queue exists.
        if self.queue.send(LogLineQueueItem::Line(line)).await.is_ok() {
            self.count_queued();
        }
    }

    /// Calls `then` on the writing thread once all lines queued before, and then `line`, have left this process, and so survive if it is
    /// killed. `then` must not block. Unlike a call of [`Self::line`] before, `line` does not wake the thread a second time.
    pub async fn once_written(&self, line: Option<String>, then: impl FnOnce() + Send + 'static) {
        if self
            .queue
            .send(LogLineQueueItem::Written(line, Box::new(then)))
            .await
            .is_ok()
        {
            self.count_queued();
        }
    }

    fn count_queued(&self) {
        self.queued.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of lines dropped because the reader was too slow.
    pub fn dropped(&self) -> u64 {
        self.metrics.dropped.get()
    }

    /// Whether the reader has closed stdout. Lines are discarded from then on.
    pub fn reader_is_gone(&self) -> bool {
        self.reader_is_gone.load(Ordering::Relaxed)
    }

    /// The current problem with writing, if there is any.
    pub fn problem(&self) -> watch::Receiver<Option<LogOutputFailure>> {
        self.problem.clone()
    }

    /// Adds `log_lines_dropped_total` and `log_write_failures_total` to the registry.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Waits up to a second until all lines queued so far are written. For the end of the process.
    pub fn drain(&self) {
        let queued = self.queued.load(Ordering::Relaxed);
        let written = self.written.lines.lock().unwrap_or_else(PoisonError::into_inner);
        let _ = self
            .written
            .changed
            .wait_timeout_while(written, DRAIN_MAX, |written| *written < queued);
    }
}

fn write_all(
    mut lines: mpsc::Receiver<LogLineQueueItem>,
    mut out: BufferedLogOutput<impl Write>,
    written: &LoggerFlushProgress,
) {
    while let Some(first) = lines.blocking_recv() {
        let mut next = Some(first);
        let mut count = 0;
        while let Some(item) = next {
            match item {
                LogLineQueueItem::Line(line) => out.line(line),
                LogLineQueueItem::Written(line, then) => {
                    if let Some(line) = line {
                        out.line(line);
                    }
                    out.flush();
                    then();
                }
            }
            count += 1;
            next = lines.try_recv().ok();
        }
        out.flush();
        *written.lines.lock().unwrap_or_else(PoisonError::into_inner) += count;
        written.changed.notify_all();
    }
}

/// The writer, with a buffer of lines that are not written yet.
struct BufferedLogOutput<W> {
    writer: W,
    is_terminal: bool,
    buffer: Vec<u8>,
    failures: Counter<u64, AtomicU64>,
    reader_is_gone: Arc<AtomicBool>,
    problem: watch::Sender<Option<LogOutputFailure>>,
}

impl<W: Write> BufferedLogOutput<W> {
    fn line(&mut self, line: String) {
        if self.buffer.is_empty() {
            self.buffer = line.into_bytes();
        } else {
            self.buffer.extend_from_slice(line.as_bytes());
        }
        self.buffer.push(b'\n');
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush();
        }
    }

    /// Writes the buffer, and retries until that succeeds or the reader is gone; then the lines are discarded.
    fn flush(&mut self) {
        let mut done = 0;
        let mut attempts = 0_u64;
        let mut backoff = ExponentialBackoff::new(RETRY_FIRST, RETRY_LONGEST);
        loop {
            let before = done;
            let Err(error) = self.flush_from(&mut done) else {
                break;
            };
            if done > before {
                attempts = 0;
                backoff.reset();
            }
            // The reader of a non-blocking pipe is only slow.
            if error.kind() != ErrorKind::WouldBlock {
                self.failures.inc();
                if self.is_gone(&error) {
                    self.reader_is_gone.store(true, Ordering::Relaxed);
                    break;
                }
                attempts += 1;
                self.report(&error, attempts);
            }
            thread::sleep(backoff.fail());
        }
        self.buffer.clear();
        self.problem
            .send_if_modified(|problem| std::mem::take(problem).is_some());
    }

    fn flush_from(&mut self, done: &mut usize) -> io::Result<()> {
        while let Some(rest) = self.buffer.get(*done..).filter(|rest| !rest.is_empty()) {
            match self.writer.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => *done += written,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.writer.flush()
    }

    /// Whether the reader is gone permanently: a closed pipe, socket or terminal does not come back, whereas a disk may recover.
    fn is_gone(&self, error: &io::Error) -> bool {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected};
        let gone = [BrokenPipe, ConnectionReset, ConnectionAborted, NotConnected];
        gone.contains(&error.kind()) || self.is_terminal
    }

    fn report(&self, error: &io::Error, attempts: u64) {
        if attempts == 1 {
            // If stderr fails as well, the problem remains visible in the metrics.
            let line = format!(
                "cannot write to stdout: {error}; writes are retried, and lines that must not be lost wait; check where stdout goes"
            );
            print_to_stderr(JournalPriority::Error, &line);
        }
        let why = format!("cannot write to stdout: {error}");
        self.problem
            .send_replace(Some(LogOutputFailure { why, attempts }));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// Blocks in every write until `go_on` has a message or is closed.
    struct MockBlockedWriter {
        go_on: Receiver<()>,
        written: Sender<Vec<u8>>,
    }

    impl Write for MockBlockedWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.go_on.recv();
            let _ = self.written.send(bytes.to_vec());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn blocked_reader_drops_lines_and_does_not_block_writers() {
        let (go_on, stuck) = channel();
        let (written, seen) = channel();
        let lines = LogLineQueue::to(MockBlockedWriter {
            go_on: stuck,
            written,
        })
        .unwrap();
        // Twice the capacity of queue and buffer.
        let count = 2 * (QUEUED_LINES_MAX + BUFFER_BYTES);
        for i in 0..count {
            lines.try_line(format!("{i}"));
        }
        assert!(lines.dropped() > 0);
        drop(go_on);
        lines.drain();
        let all: Vec<u8> = seen.try_iter().flatten().collect();
        let all = String::from_utf8(all).unwrap();
        let numbers: Vec<usize> = all.lines().map(|line| line.parse().unwrap()).collect();
        assert_eq!(numbers.len() as u64 + lines.dropped(), count as u64);
        assert!(numbers.is_sorted(), "lines keep their order");
    }

    #[tokio::test]
    async fn closed_reader_does_not_block_writers() {
        struct MockClosedPipe;
        impl Write for MockClosedPipe {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Err(io::ErrorKind::BrokenPipe.into())
            }
            fn flush(&mut self) -> io::Result<()> {
                Err(io::ErrorKind::BrokenPipe.into())
            }
        }
        let lines = LogLineQueue::to(MockClosedPipe).unwrap();
        for _ in 0..3 * QUEUED_LINES_MAX {
            lines.line("x".repeat(100)).await;
        }
        lines.drain();
        assert!(lines.reader_is_gone());
        assert_eq!(lines.dropped(), 0);
    }

    /// A disk that is full most of the time, and otherwise takes a few bytes per write.
    struct MockFullDiskWriter {
        calls: u32,
        space: Receiver<()>,
        seen: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for MockFullDiskWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.calls += 1;
            if self.calls > 3 {
                let _ = self.space.recv();
            } else if self.calls > 1 {
                return Err(ErrorKind::StorageFull.into());
            }
            let some = bytes.len().min(7);
            self.seen.lock().unwrap().extend_from_slice(&bytes[..some]);
            Ok(some)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn lines_wait_for_a_full_disk_and_are_written_once() {
        let (frees_space, space) = channel();
        let seen = Arc::<Mutex<Vec<u8>>>::default();
        let full = MockFullDiskWriter {
            calls: 0,
            space,
            seen: Arc::clone(&seen),
        };
        let lines = LogLineQueue::to(full).unwrap();
        let mut problem = lines.problem();
        lines.line("the first line".into()).await;
        let (notify, written) = tokio::sync::oneshot::channel();
        lines
            .once_written(Some("the second line".into()), move || notify.send(()).unwrap())
            .await;
        let is_full = |problem: &Option<LogOutputFailure>| {
            problem
                .as_ref()
                .is_some_and(|problem| problem.attempts == 2 && problem.why.starts_with("cannot write"))
        };
        problem.wait_for(is_full).await.unwrap();
        assert_eq!(*seen.lock().unwrap(), b"the fir", "the line is written in part");
        drop(frees_space);
        written.await.unwrap();
        assert_eq!(*seen.lock().unwrap(), b"the first line\nthe second line\n");
        problem.wait_for(Option::is_none).await.unwrap();
        assert_eq!((lines.metrics.failures.get(), lines.reader_is_gone()), (2, false));
    }

    #[tokio::test]
    async fn once_written_waits_until_lines_have_left_the_process() {
        let (go_on, stuck) = channel();
        let (written, seen) = channel();
        let lines = LogLineQueue::to(MockBlockedWriter {
            go_on: stuck,
            written,
        })
        .unwrap();
        let (notify, mut notified) = mpsc::channel(1);
        lines.line("first".into()).await;
        lines
            .once_written(None, move || notify.try_send(()).expect("there is space"))
            .await;
        lines.line("second".into()).await;
        assert!(
            notified.try_recv().is_err(),
            "nothing is written while the reader does not read"
        );
        drop(go_on);
        notified.recv().await.expect("the callback is called");
        assert_eq!(seen.recv().unwrap(), b"first\n");
    }
}
