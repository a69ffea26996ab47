//! The results as Markdown and JSON.

use std::fmt::Write as _;
use std::time::Duration;

use raftlog_model::ids::NodeNumber;
use serde_json::{Value, json};

/// All results.
#[derive(Debug)]
pub(crate) struct WanLatencyReport {
    /// The command that reproduces them.
    pub(crate) command: String,
    pub(crate) seed: u64,
    pub(crate) sync_milliseconds: f64,
    pub(crate) rows: Vec<LeaderLatencyRow>,
}

/// The results for a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderLatencyRow {
    pub(crate) members: NodeNumber,
    pub(crate) leader: &'static str,
    /// The round-trip time to the nearest majority.
    pub(crate) majority_round_trip: Duration,
    /// The lowest possible latency: the round trip and an fsync.
    pub(crate) best: Duration,
    /// With one operation at a time.
    pub(crate) alone: CommitLatencyStats,
    /// With concurrent operations.
    pub(crate) many: CommitLatencyStats,
}

/// Time from the arrival of an operation at the leader to the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommitLatencyStats {
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
    pub(crate) max: Duration,
}

impl CommitLatencyStats {
    /// All values are 0 without measurements.
    pub(crate) fn of(mut latencies: Vec<Duration>) -> Self {
        latencies.sort_unstable();
        // The lowest value that is not below this percentage of the measurements.
        let percentile = |hundredths: usize| {
            let at = (latencies.len() * hundredths).div_ceil(100).max(1) - 1;
            latencies.get(at).copied().unwrap_or_default()
        };
        Self {
            p50: percentile(50),
            p99: percentile(99),
            max: percentile(100),
        }
    }

    fn json(self) -> Value {
        json!({
            "p50": milliseconds(self.p50),
            "p99": milliseconds(self.p99),
            "max": milliseconds(self.max),
        })
    }

    fn cells(self) -> String {
        let [p50, p99, max] = [self.p50, self.p99, self.max].map(|each| format!("{:.2}", milliseconds(each)));
        format!("{p50} | {p99} | {max}")
    }
}

fn milliseconds(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}

impl WanLatencyReport {
    /// Renders the results as a Markdown table.
    pub(crate) fn table(&self) -> String {
        let mut text = String::new();
        let mut line = |content: String| {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{content}");
        };
        line(
            "Latencies in milliseconds. Best: the round trip to the nearest majority and an fsync."
                .to_owned(),
        );
        line(String::new());
        line(
            "| members | leader | round trip | best | p50, one at a time | p99 | max | p50, many | p99 | max | p50 / best |"
                .to_owned(),
        );
        line("| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |".to_owned());
        for row in &self.rows {
            let over = row.alone.p50.as_secs_f64() / row.best.as_secs_f64().max(f64::MIN_POSITIVE);
            line(format!(
                "| {} | {} | {:.0} | {:.2} | {} | {} | {over:.3} |",
                row.members,
                row.leader,
                milliseconds(row.majority_round_trip),
                milliseconds(row.best),
                row.alone.cells(),
                row.many.cells(),
            ));
        }
        line(String::new());
        line(self.command.clone());
        text
    }

    /// Renders the results as JSON.
    pub(crate) fn json(&self) -> String {
        let rows = self.rows.iter().map(|row| {
            json!({
                "members": row.members,
                "leader": row.leader,
                "majority_round_trip": milliseconds(row.majority_round_trip),
                "best": milliseconds(row.best),
                "one_at_a_time": row.alone.json(),
                "many": row.many.json(),
            })
        });
        let report = json!({
            "command": self.command,
            "seed": self.seed,
            "unit": "milliseconds",
            "sync": self.sync_milliseconds,
            "rows": rows.collect::<Vec<_>>(),
        });
        format!("{report:#}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_measured_values() {
        let latency = CommitLatencyStats::of((1..=200).rev().map(Duration::from_millis).collect());
        let expected = [100, 198, 200].map(Duration::from_millis);
        assert_eq!([latency.p50, latency.p99, latency.max], expected);
        assert_eq!(CommitLatencyStats::of(vec![]).max, Duration::ZERO);
    }
}
