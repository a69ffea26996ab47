//! Runs many seeds on several threads.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::cluster::SimRunOutcome;
use crate::coverage::SimCoverage;
use crate::overrides::SimOverrides;
use crate::seed::run_seed;
use crate::violation::InvariantViolation;

/// A seed with a violation.
#[derive(Debug)]
pub struct FailedSeed {
    /// The seed.
    pub seed: u64,
    /// The violation.
    pub violation: InvariantViolation,
    /// The last trace lines before the violation.
    pub trace_lines: Vec<String>,
}

/// The combined results of many runs.
#[derive(Debug, Default)]
pub struct SimRunsSummary {
    /// Number of runs.
    pub runs: u64,
    /// Total virtual time.
    pub simulated: Duration,
    /// Number of committed operations.
    pub operations: u64,
    /// Number of simulated events.
    pub events: u64,
    /// The count of each fault and path.
    pub coverage: SimCoverage,
    /// Seeds with violations. No run starts after the first violation.
    pub failures: Vec<FailedSeed>,
}

/// Runs all seeds on `threads` threads. Calls `after_run` with the results so far after each run; if it returns false, no more runs
/// start.
pub fn run_seeds(
    seeds: Range<u64>,
    variation: &SimOverrides,
    threads: usize,
    after_run: impl Fn(&SimRunsSummary) -> bool + Sync,
) -> SimRunsSummary {
    let next = AtomicU64::new(seeds.start);
    let has_ended = AtomicBool::new(false);
    let summary = Mutex::new(SimRunsSummary::default());
    let work = || {
        while !has_ended.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                break;
            }
            let result = run_seed(&variation.options(seed), false);
            let mut summary = summary.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            summary.add(seed, result);
            if !after_run(&summary) || !summary.failures.is_empty() {
                has_ended.store(true, Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(work);
        }
    });
    summary
        .into_inner()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl SimRunsSummary {
    fn add(&mut self, seed: u64, result: Result<SimRunOutcome, InvariantViolation>) {
        self.runs += 1;
        let (violation, trace_lines) = match result {
            Ok(outcome) => {
                self.simulated += outcome.simulated;
                self.operations += outcome.operations.0;
                self.events += outcome.events;
                self.coverage.add(&outcome.coverage);
                (outcome.violation, outcome.trace_lines)
            }
            Err(violation) => (Some(violation), Vec::new()),
        };
        if let Some(violation) = violation {
            self.failures.push(FailedSeed {
                seed,
                violation,
                trace_lines,
            });
        }
    }
}
