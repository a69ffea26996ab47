//! The calls of archivers. An archiver that lacks the cluster's feature level would damage its archive, so it is rejected. Each process
//! remembers the latest calls, so that the status can name such an archiver before and after the raise.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_time::MonotonicTime;

use crate::feature::FeatureLevel;

/// The call of an archiver, as a process remembers it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiverCall {
    /// The highest feature level that the archiver supports.
    pub level_max: FeatureLevel,
    /// Tells people which archiver it is.
    pub name: Arc<str>,
    /// When this process learned of the call.
    pub noted_at: MonotonicTime,
    /// The age of the call at that time. The call may be older than this process.
    pub age_when_noted: Duration,
}

impl ArchiverCall {
    /// The time since the call.
    pub fn age(&self, now: MonotonicTime) -> Duration {
        self.age_when_noted.saturating_add(now - self.noted_at)
    }

    /// Whether the archiver does not support that level.
    pub fn lacks(&self, level: FeatureLevel) -> bool {
        self.level_max < level
    }
}

/// The latest call for each level that archivers support, so that no version hides another.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LatestArchiverCalls(BTreeMap<FeatureLevel, ArchiverCall>);

impl LatestArchiverCalls {
    /// Remembers a call, unless a later one with its level is known. Levels above [`FeatureLevel::LATEST`] count as that, which bounds
    /// the number of calls.
    pub fn note(&mut self, now: MonotonicTime, call: ArchiverCall) {
        let level = call.level_max.min(FeatureLevel::LATEST);
        if self
            .0
            .get(&level)
            .is_none_or(|known| call.age(now) <= known.age(now))
        {
            self.0.insert(level, call);
        }
    }

    /// The calls, by level.
    pub fn iter(&self) -> impl Iterator<Item = &ArchiverCall> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_call_of_each_level_is_kept_in_whatever_order_they_are_reported() {
        let now = MonotonicTime(1_000_000);
        let mut calls = LatestArchiverCalls::default();
        for (name, level_max, age) in [
            ("replaced", FeatureLevel::SERVED_MIN, 9),
            ("outdated", FeatureLevel::SERVED_MIN, 5),
            ("reported late", FeatureLevel::SERVED_MIN, 7),
            ("rejected", FeatureLevel::CHUNKS, 2),
            ("current", FeatureLevel::LATEST, 1),
        ] {
            let call = ArchiverCall {
                level_max,
                name: name.into(),
                noted_at: now,
                age_when_noted: Duration::from_secs(age),
            };
            calls.note(now, call);
        }
        let names: Vec<&str> = calls.iter().map(|call| &*call.name).collect();
        assert_eq!(names, ["rejected", "outdated", "current"]);
    }
}
