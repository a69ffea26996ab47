//! Rate limits for the log lines that trace each operation: for each kind of line a burst of 20, then 10 a second. The latest line is
//! always printed in the end.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tokio::runtime::Handle;

use raftlog_process::clock;
use raftlog_time::bucket::CoalescingRateLimiter;

/// Maximum number of lines of a kind that are printed at once.
const BURST: u32 = 20;
/// Lines of a kind per second after a burst.
const PER_SECOND: u32 = 10;

/// A line, and its fields for the JSON format.
pub trait RateLimitedLogLine: Display {
    /// The other node that it is about.
    fn peer(&self) -> Option<u32> {
        None
    }

    /// The operation that it is about.
    fn index(&self) -> Option<u64> {
        None
    }
}

raftlog_metrics::declare! {
    /// Counts the lines that were never printed, for all kinds of lines that share it.
    pub struct SuppressedLogLineMetrics {
        /// Log lines that were replaced by a later line of the same kind before they were printed
        lines: Counter = "story_lines_suppressed",
    }
}

/// Logs one kind of line, `T`, limited by a token bucket. Clones share the bucket.
#[derive(Debug)]
pub struct RateLimitedLogger<T> {
    limiter: Arc<Mutex<CoalescingRateLimiter<T>>>,
    suppressed: SuppressedLogLineMetrics,
    runtime: Handle,
}

impl<T> Clone for RateLimitedLogger<T> {
    fn clone(&self) -> Self {
        Self {
            limiter: Arc::clone(&self.limiter),
            suppressed: self.suppressed.clone(),
            runtime: self.runtime.clone(),
        }
    }
}

impl<T: RateLimitedLogLine + Send + 'static> RateLimitedLogger<T> {
    /// Creates a log with its own bucket. Lines that are held back are printed from `runtime`.
    pub fn new(suppressed: &SuppressedLogLineMetrics, runtime: Handle) -> Self {
        let gate = Arc::new(Mutex::new(CoalescingRateLimiter::new(BURST, PER_SECOND)));
        Self {
            limiter: gate,
            suppressed: suppressed.clone(),
            runtime,
        }
    }

    /// Logs the line now and returns true, or holds it back until there is a token or a later line replaces it.
    pub fn log(&self, line: T) -> bool {
        let now = clock::now();
        let mut gate = self.limiter.lock().unwrap_or_else(PoisonError::into_inner);
        let held_before = gate.due(now).is_some();
        let suppressed_before = gate.suppressed();
        let passed = gate.offer(now, line);
        self.suppressed
            .lines
            .inc_by(gate.suppressed() - suppressed_before);
        let is_logged = passed.is_some();
        // Logged under the lock, so that lines of a kind are printed in order.
        log(passed);
        let due = gate.due(now);
        drop(gate);
        // If a line was held before, its timer is already running.
        if let Some(due) = due
            && !held_before
        {
            let gate = Arc::clone(&self.limiter);
            self.runtime.spawn(release_at(gate, due - now));
        }
        is_logged
    }

    /// Logs the line that is held back, at the end of the process.
    pub fn flush(&self) {
        let mut gate = self.limiter.lock().unwrap_or_else(PoisonError::into_inner);
        log(gate.flush());
    }
}

async fn release_at<T: RateLimitedLogLine>(gate: Arc<Mutex<CoalescingRateLimiter<T>>>, mut wait: Duration) {
    loop {
        tokio::time::sleep(wait).await;
        let now = clock::now();
        let mut gate = gate.lock().unwrap_or_else(PoisonError::into_inner);
        log(gate.release(now));
        match gate.due(now) {
            Some(due) => wait = due - now,
            None => return,
        }
    }
}

fn log(line: Option<impl RateLimitedLogLine>) {
    if let Some(line) = line {
        tracing::info!(peer = line.peer(), index = line.index(), "{line}");
    }
}

#[cfg(test)]
mod tests {
    use std::fmt;
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    /// A line that reports when it is printed.
    struct TestLogLine(u32, Sender<u32>);

    impl RateLimitedLogLine for TestLogLine {}

    impl fmt::Display for TestLogLine {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            let _ = self.1.send(self.0);
            write!(f, "{}", self.0)
        }
    }

    struct TestFormatLayer;

    impl<S: tracing::Subscriber> tracing_subscriber::Layer<S> for TestFormatLayer {
        fn on_event(&self, event: &tracing::Event<'_>, _: tracing_subscriber::layer::Context<'_, S>) {
            struct TestFormatVisitor;
            impl tracing::field::Visit for TestFormatVisitor {
                fn record_debug(&mut self, _: &tracing::field::Field, value: &dyn fmt::Debug) {
                    let _ = format!("{value:?}");
                }
            }
            event.record(&mut TestFormatVisitor);
        }
    }

    #[tokio::test]
    async fn flood_is_printed_as_a_burst_and_the_latest_line() {
        use tracing_subscriber::layer::SubscriberExt as _;
        let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(TestFormatLayer));
        let suppressed = SuppressedLogLineMetrics::default();
        let story = RateLimitedLogger::new(&suppressed, Handle::current());
        let (printed, seen) = channel();
        for i in 1..=1_000 {
            story.log(TestLogLine(i, printed.clone()));
        }
        drop(printed);
        let lines = tokio::time::timeout(Duration::from_secs(10), async {
            let mut lines = Vec::new();
            // The channel closes once the last line is printed and dropped.
            loop {
                match seen.try_recv() {
                    Ok(line) => lines.push(line),
                    Err(std::sync::mpsc::TryRecvError::Disconnected) => return lines,
                    Err(std::sync::mpsc::TryRecvError::Empty) => tokio::task::yield_now().await,
                }
            }
        })
        .await
        .expect("the latest line is printed in the end");
        assert_eq!(lines[..20], (1..=20).collect::<Vec<_>>());
        assert_eq!(lines.last(), Some(&1_000));
        assert_eq!(suppressed.lines.get() + lines.len() as u64, 1_000);
    }
}
