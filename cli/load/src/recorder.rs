//! Records the results of all clients of a load.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::task::JoinSet;

use crate::{connection::LoadTestWriteError, latency::LatencyHistogram, span::LoadTestTimeSpan};

/// Interval between calls of `tick`.
const TICK: Duration = Duration::from_millis(100);

/// The result of a load.
#[derive(Debug)]
pub struct LoadTestResult {
    /// Latencies of the operations that were acknowledged within the measured time.
    pub latencies: LatencyHistogram,
    /// Number of operations that were acknowledged within the measured time.
    pub acknowledged: u64,
    /// Number of operations that failed at any time.
    pub errors: u64,
    /// The first error.
    pub first_error: Option<LoadTestWriteError>,
}

impl LoadTestResult {
    /// Acknowledged operations per second during the measured time of `span`.
    #[expect(
        clippy::cast_precision_loss,
        reason = "a rate for people needs no more than 53 bits"
    )]
    pub fn per_second(&self, span: &LoadTestTimeSpan) -> f64 {
        self.acknowledged as f64 / span.measured().as_secs_f64()
    }
}

/// The recorder that the clients of a load share.
#[derive(Debug)]
pub(crate) struct LoadTestRecorder {
    span: LoadTestTimeSpan,
    latencies: LatencyHistogram,
    acknowledged: AtomicU64,
    errors: AtomicU64,
    first_error: Mutex<Option<LoadTestWriteError>>,
}

impl LoadTestRecorder {
    pub(crate) fn new(span: LoadTestTimeSpan) -> Self {
        Self {
            span,
            latencies: LatencyHistogram::new(),
            acknowledged: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            first_error: Mutex::new(None),
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        Instant::now() >= self.span.until
    }

    /// Records an operation that was acknowledged just now.
    pub(crate) fn record_success(&self, sent: Instant) {
        let now = Instant::now();
        if self.span.measures(now) {
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
            self.latencies.record(now.duration_since(sent));
        }
    }

    pub(crate) fn record_failure(&self, error: LoadTestWriteError) {
        self.errors.fetch_add(1, Ordering::Relaxed);
        self.first_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert(error);
    }

    pub(crate) fn into_outcome(self) -> LoadTestResult {
        let first_error = self.first_error.into_inner();
        LoadTestResult {
            latencies: self.latencies,
            acknowledged: self.acknowledged.into_inner(),
            errors: self.errors.into_inner(),
            first_error: first_error.unwrap_or_else(PoisonError::into_inner),
        }
    }
}

/// Waits until all clients have ended. Calls `tick` about ten times a second with the elapsed time. Propagates panics of clients.
pub(crate) async fn join(mut clients: JoinSet<()>, begin: Instant, mut tick: impl FnMut(Duration)) {
    while !clients.is_empty() {
        tokio::select! {
            ended = clients.join_next() => if let Some(Err(error)) = ended && error.is_panic() {
                std::panic::resume_unwind(error.into_panic());
            },
            () = tokio::time::sleep(TICK) => tick(begin.elapsed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn operations_count_by_the_time_of_their_answer() {
        let now = Instant::now();
        let ago = |seconds| now.checked_sub(Duration::from_secs(seconds)).unwrap();
        let span = LoadTestTimeSpan {
            begin: ago(20),
            from: ago(10),
            until: now + Duration::from_secs(1000),
        };
        let recorder = LoadTestRecorder::new(span);
        recorder.record_success(ago(15));
        let outcome = recorder.into_outcome();
        assert_eq!((outcome.acknowledged, outcome.latencies.count()), (1, 1));
    }

    #[test]
    fn first_error_is_kept() {
        let now = Instant::now();
        let recorder = LoadTestRecorder::new(LoadTestTimeSpan {
            begin: now,
            from: now,
            until: now,
        });
        assert!(recorder.is_over());
        recorder.record_success(now);
        recorder.record_failure(LoadTestWriteError::Call(Status::aborted("one")));
        recorder.record_failure(LoadTestWriteError::Call(Status::aborted("two")));
        let outcome = recorder.into_outcome();
        assert_eq!((outcome.acknowledged, outcome.errors), (0, 2));
        assert_eq!(outcome.first_error.unwrap().to_string(), "Aborted: one");
    }
}
