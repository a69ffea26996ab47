//! An open loop: operations are due at a fixed rate, regardless of the answers to earlier operations. Latencies are measured from the time
//! at which an operation was due, so that operations that a stalled system delays count in full. A closed loop omits them, because its
//! clients send less the slower the system is.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::{sync::Semaphore, task::JoinSet};

use crate::{
    connection::Connection,
    recorder::{Outcome, Recorder, join},
    span::Span,
};

/// Shortest interval at which the pacer releases operations, and so the error of a latency.
const PACE_MIN: Duration = Duration::from_micros(100);
/// How long to wait for answers after the last operation was due.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// Marks a writer without an operation.
const NONE: u64 = u64::MAX;

/// The load to generate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// Operations a second.
    pub rate: u32,
    /// Maximum number of operations in progress. Further operations wait for answers, which counts towards their latency.
    pub under_way: usize,
}

/// Operation `number` is due at `begin` + `number` / rate; there are `total` of them.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    begin: Instant,
    rate: u32,
    total: u64,
}

impl Schedule {
    fn new(span: &Span, rate: u32) -> Self {
        let nanoseconds = span.whole().as_nanos() * u128::from(rate);
        Self {
            begin: span.begin,
            rate,
            total: u64::try_from(nanoseconds / 1_000_000_000).unwrap_or(u64::MAX),
        }
    }

    fn due(&self, number: u64) -> Instant {
        let rate = u64::from(self.rate);
        let (seconds, rest) = (number / rate, number % rate);
        self.begin + Duration::from_secs(seconds) + Duration::from_nanos(rest * 1_000_000_000 / rate)
    }

    /// Number of operations that are due by `at`.
    fn due_by(&self, at: Instant) -> u64 {
        let elapsed = at.saturating_duration_since(self.begin).as_nanos();
        let whole = elapsed * u128::from(self.rate) / 1_000_000_000;
        u64::try_from(whole)
            .unwrap_or(u64::MAX)
            .saturating_add(1)
            .min(self.total)
    }
}

/// The state that the writers share.
struct Shared {
    recorder: Recorder,
    schedule: Schedule,
    /// A permit for each operation that is due and that no writer has started.
    due: Semaphore,
    next: AtomicU64,
}

/// Writes operations at the rate of `pace`. Calls `tick` about ten times a second with the elapsed time. Fails if no thread can be
/// started.
///
/// # Panics
/// If there are no connections, or if the rate is 0.
pub async fn run(
    connections: &[Arc<dyn Connection>],
    pace: Pace,
    operation: &Bytes,
    span: Span,
    tick: impl FnMut(Duration),
) -> io::Result<Outcome> {
    assert!(
        !connections.is_empty(),
        "writers need a connection to write through"
    );
    assert!(pace.rate > 0, "nothing would ever be due");
    let shared = Arc::new(Shared {
        recorder: Recorder::new(span),
        schedule: Schedule::new(&span, pace.rate),
        due: Semaphore::new(0),
        next: AtomicU64::new(0),
    });
    let pacer = Pacer::start(Arc::clone(&shared), pace.under_way)?;
    let under_way: Arc<Vec<AtomicU64>> =
        Arc::new((0..pace.under_way).map(|_| AtomicU64::new(NONE)).collect());
    let mut writers = JoinSet::new();
    for (writer, connection) in connections.iter().cycle().take(pace.under_way).enumerate() {
        writers.spawn(write(
            Arc::clone(connection),
            operation.clone(),
            Arc::clone(&shared),
            Arc::clone(&under_way),
            writer,
        ));
    }
    let give_up = tokio::time::Instant::from_std(span.until + DRAIN_MAX);
    // Dropping the set aborts the writers that have not finished by then.
    let _ = tokio::time::timeout_at(give_up, join(writers, span.begin, tick)).await;
    pacer.stop();
    record_unanswered(&shared, &under_way);
    Ok(into_unique(shared).await.recorder.into_outcome())
}

/// Waits until all writers have dropped their references: an aborted writer ends at its next await, which may be a moment later.
async fn into_unique(mut shared: Arc<Shared>) -> Shared {
    loop {
        match Arc::try_unwrap(shared) {
            Ok(unique) => return unique,
            Err(still_shared) => shared = still_shared,
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Writes operations that are due, one after the other, until the schedule ends.
async fn write(
    connection: Arc<dyn Connection>,
    operation: Bytes,
    shared: Arc<Shared>,
    under_way: Arc<Vec<AtomicU64>>,
    writer: usize,
) {
    let Some(current) = under_way.get(writer) else {
        return;
    };
    while let Ok(permit) = shared.due.acquire().await {
        permit.forget();
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        if number >= shared.schedule.total {
            return;
        }
        current.store(number, Ordering::Relaxed);
        match connection.write(operation.clone()).await {
            Ok(()) => shared.recorder.answered_due(shared.schedule.due(number)),
            Err(error) => shared.recorder.failed(error),
        }
        current.store(NONE, Ordering::Relaxed);
    }
}

/// Records operations without an answer: those in progress, and those that no writer has started.
fn record_unanswered(shared: &Shared, under_way: &[AtomicU64]) {
    let started = under_way
        .iter()
        .map(|number| number.load(Ordering::Relaxed))
        .filter(|&number| number != NONE);
    let total = shared.schedule.total;
    let not_started = shared.next.load(Ordering::Relaxed).min(total)..total;
    for number in started.chain(not_started) {
        shared.recorder.unanswered(shared.schedule.due(number));
    }
}

/// A thread that releases operations when they are due. It is more precise than the runtime's timers, whose resolution is a millisecond.
struct Pacer {
    thread: JoinHandle<()>,
    stop: Arc<AtomicBool>,
}

impl Pacer {
    fn start(shared: Arc<Shared>, writers: usize) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::Builder::new()
            .name("pacer".to_owned())
            .spawn(move || release(&shared, writers, &stopped))?;
        Ok(Self { thread, stop })
    }

    fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Err(panicked) = self.thread.join() {
            std::panic::resume_unwind(panicked);
        }
    }
}

/// Adds a permit for each operation when it is due, and finally a permit for each writer, so that it sees the end of the schedule.
fn release(shared: &Shared, writers: usize, stop: &AtomicBool) {
    let Schedule { total, .. } = shared.schedule;
    let mut released = 0;
    while released < total && !stop.load(Ordering::Relaxed) {
        let due = shared.schedule.due_by(Instant::now());
        shared
            .due
            .add_permits(usize::try_from(due.saturating_sub(released)).unwrap_or_default());
        released = released.max(due);
        let next = shared
            .schedule
            .due(released)
            .saturating_duration_since(Instant::now());
        thread::sleep(next.clamp(PACE_MIN, Duration::from_millis(100)));
    }
    shared.due.add_permits(writers);
}

#[cfg(test)]
mod tests {
    use futures::future::{BoxFuture, FutureExt as _};

    use super::*;

    #[test]
    fn operations_are_due_at_a_fixed_rate() {
        let span = Span::from_now(Duration::from_secs(1), Duration::from_millis(500));
        for (rate, total) in [(1, 1), (2, 3), (1000, 1500), (3, 4)] {
            let schedule = Schedule::new(&span, rate);
            assert_eq!(schedule.total, total, "{rate}");
            for number in 0..total {
                let due = schedule.due(number);
                assert!(
                    schedule.due_by(due + Duration::from_nanos(1)) > number,
                    "{rate} {number}"
                );
            }
            assert_eq!(schedule.due_by(span.until + Duration::from_secs(5)), total);
        }
        let schedule = Schedule::new(&span, 1000);
        assert_eq!(schedule.due_by(span.begin), 1);
        assert_eq!(
            schedule.due(1001).duration_since(span.begin),
            Duration::from_millis(1001)
        );
    }

    /// A system that stalls until a given time, and then answers at once.
    struct Stalls {
        begin: Instant,
        until: Duration,
    }

    impl Connection for Stalls {
        fn write(&self, _: Bytes) -> BoxFuture<'_, Result<(), String>> {
            async move {
                tokio::time::sleep(self.until.saturating_sub(self.begin.elapsed())).await;
                Ok(())
            }
            .boxed()
        }
    }

    #[tokio::test]
    async fn latencies_during_a_stall_are_measured_from_the_due_time() {
        let span = Span::from_now(Duration::ZERO, Duration::from_millis(400));
        let stalls: Arc<dyn Connection> = Arc::new(Stalls {
            begin: span.begin,
            until: Duration::from_millis(300),
        });
        let pace = Pace {
            rate: 500,
            under_way: 2,
        };
        let outcome = run(&[stalls], pace, &Bytes::from_static(b"x"), span, |_| {})
            .await
            .unwrap();
        assert_eq!(
            (outcome.latencies.count(), outcome.unanswered, outcome.errors),
            (200, 0, 0)
        );
        // A closed loop with two writers would measure only two slow operations of 200. Here three quarters are due during the stall, and
        // half of these in its first half.
        let p50 = outcome.latencies.summary().p50;
        assert!((50_000.0..250_000.0).contains(&p50), "{p50} us");
    }

    /// A system that never answers.
    struct Silent;

    impl Connection for Silent {
        fn write(&self, _: Bytes) -> BoxFuture<'_, Result<(), String>> {
            std::future::pending().boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unanswered_operations_are_counted_with_their_latencies() {
        let span = Span::from_now(Duration::ZERO, Duration::from_millis(100));
        let pace = Pace {
            rate: 100,
            under_way: 3,
        };
        let outcome = run(
            &[Arc::new(Silent) as Arc<dyn Connection>],
            pace,
            &Bytes::from_static(b"x"),
            span,
            |_| {},
        )
        .await
        .unwrap();
        assert_eq!(
            (outcome.answered, outcome.unanswered, outcome.latencies.count()),
            (0, 10, 10)
        );
    }
}
