//! The lag of all consumers in the last hour. The cluster keeps no such history, because it counts pending operations only on request. Pure.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, SystemTime},
};

use serde::Serialize;

use super::UiConsumerLag;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const SPAN: Duration = Duration::from_hours(1);
/// The number of intervals in the span.
const SAMPLES_MAX: usize = 360;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct LagGraphPoint {
    milliseconds_ago: u128,
    #[serde(flatten)]
    lag: UiConsumerLag,
}

/// The samples of each consumer, the oldest first. Their times are those of the wall clock, which goes on while a laptop sleeps.
#[derive(Debug, Default)]
pub(super) struct ConsumerLagHistory(BTreeMap<String, VecDeque<(SystemTime, UiConsumerLag)>>);

impl ConsumerLagHistory {
    /// Adds a sample for each of these consumers, and forgets all others.
    pub(super) fn record(&mut self, now: SystemTime, lags: Vec<(String, UiConsumerLag)>) {
        let mut earlier = std::mem::take(&mut self.0);
        for (name, lag) in lags {
            let mut samples = earlier.remove(&name).unwrap_or_default();
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back((now, lag));
            self.0.insert(name, samples);
        }
    }

    pub(super) fn points(&self, now: SystemTime, name: &str) -> Vec<LagGraphPoint> {
        let point = |&(time, lag): &(SystemTime, UiConsumerLag)| {
            let age = now.duration_since(time).ok().filter(|age| *age <= SPAN)?;
            Some(LagGraphPoint {
                milliseconds_ago: age.as_millis(),
                lag,
            })
        };
        self.0.get(name).into_iter().flatten().filter_map(point).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_has_the_last_hour_of_the_consumers_that_exist() {
        let mut history = ConsumerLagHistory::default();
        let mut now = SystemTime::UNIX_EPOCH;
        for _ in 0..2 * SAMPLES_MAX {
            history.record(now, vec![("a".to_owned(), UiConsumerLag::default())]);
            now += SAMPLE_INTERVAL;
        }
        assert_eq!(history.0["a"].len(), SAMPLES_MAX);
        assert_eq!(history.points(now, "a")[0].milliseconds_ago, SPAN.as_millis());
        assert_eq!(history.points(now + SPAN, "a"), []);
        history.record(now, Vec::new());
        assert_eq!(history.points(now, "a"), []);
    }
}
