//! A histogram of latencies, and its summary.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hdrhistogram::Histogram;
use serde::Serialize;

/// Longer latencies are recorded as this.
const LATENCY_MAX: Duration = Duration::from_mins(2);

/// A histogram of latencies, which many tasks can record at the same time.
#[derive(Debug)]
pub struct LatencyHistogram {
    nanoseconds: Mutex<Histogram<u64>>,
}

/// Quantiles of latencies, in microseconds.
#[derive(Clone, Copy, Debug, Serialize, PartialEq)]
pub struct LatencyQuantiles {
    /// The median.
    pub p50: f64,
    /// The 90th percentile.
    pub p90: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    /// The maximum.
    pub max: f64,
}

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self::new()
    }
}

impl LatencyHistogram {
    /// An empty histogram.
    pub fn new() -> Self {
        let histogram =
            Histogram::new_with_bounds(1, nanoseconds(LATENCY_MAX), 3).expect("the bounds are sound");
        Self {
            nanoseconds: Mutex::new(histogram),
        }
    }

    /// Records a latency; more than two minutes count as two minutes.
    pub fn record(&self, latency: Duration) {
        self.histogram().saturating_record(nanoseconds(latency).max(1));
    }

    /// Number of recorded latencies.
    pub fn count(&self) -> u64 {
        self.histogram().len()
    }

    /// The summary; all zeros for an empty histogram.
    pub fn summary(&self) -> LatencyQuantiles {
        let histogram = self.histogram();
        let at = |quantile| microseconds(histogram.value_at_quantile(quantile));
        LatencyQuantiles {
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            max: microseconds(histogram.max()),
        }
    }

    fn histogram(&self) -> MutexGuard<'_, Histogram<u64>> {
        self.nanoseconds.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[expect(
    clippy::cast_precision_loss,
    reason = "the histogram's own precision is three digits"
)]
fn microseconds(nanoseconds: u64) -> f64 {
    // Rounded to a tenth, because the histogram is not more precise.
    (nanoseconds as f64 / 100.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(value: f64, expected: f64) -> bool {
        (value - expected).abs() <= expected * 0.002
    }

    #[test]
    fn summary_has_the_precision_of_the_histogram() {
        let latencies = LatencyHistogram::new();
        for microseconds in 1..=1000 {
            latencies.record(Duration::from_micros(microseconds));
        }
        let summary = latencies.summary();
        let LatencyQuantiles {
            p50,
            p90,
            p99,
            p999,
            max,
        } = summary;
        for (value, expected) in [
            (p50, 500.0),
            (p90, 900.0),
            (p99, 990.0),
            (p999, 999.0),
            (max, 1000.0),
        ] {
            assert!(close(value, expected), "{expected}: {summary:?}");
        }
        assert_eq!(latencies.count(), 1000);
    }

    #[test]
    fn empty_histograms_and_excessive_latencies_have_a_summary() {
        assert_eq!(
            LatencyHistogram::new().summary(),
            LatencyQuantiles {
                p50: 0.0,
                p90: 0.0,
                p99: 0.0,
                p999: 0.0,
                max: 0.0
            }
        );
        let latencies = LatencyHistogram::new();
        latencies.record(Duration::ZERO);
        latencies.record(Duration::from_hours(1));
        assert_eq!(latencies.count(), 2);
        assert!(close(latencies.summary().max, 120e6));
    }
}
