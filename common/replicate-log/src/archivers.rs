//! The calls of archivers on their way from a replicator to its node. An archiver that lacks the cluster's feature level could damage its
//! archive, so both reject it, and the node names it in its status.

use std::time::Duration;

use raftlog_model::archiver::ArchiverCall;
use raftlog_model::feature::FeatureLevel;
use raftlog_proto::v1;
use raftlog_time::MonotonicTime;

use crate::decode_level;

/// A longer name is cut.
const NAME_BYTES_MAX: usize = 256;

/// A call that has just arrived from an archiver with this `feature_level_max`.
pub fn new_call(now: MonotonicTime, level: u32, name: &str) -> ArchiverCall {
    ArchiverCall {
        level_max: decode_level(level),
        name: shortened(name).into(),
        noted_at: now,
        age_when_noted: Duration::ZERO,
    }
}

/// The message of `FEATURE_UNAVAILABLE` for an archiver that lacks the cluster's `level`.
pub fn rejection_message(call: &ArchiverCall, level: FeatureLevel) -> String {
    format!(
        "the cluster is at feature level {level}, and this archiver supports only level {}: run a newer archiver with the same URL, \
         which continues the archive",
        call.level_max
    )
}

/// The message about a call.
pub fn encode(now: MonotonicTime, call: &ArchiverCall) -> v1::ArchiverCall {
    v1::ArchiverCall {
        feature_level_max: call.level_max.get().into(),
        name: call.name.to_string(),
        age_milliseconds: call.age(now).as_millis().try_into().unwrap_or(u64::MAX),
    }
}

/// Reverses [`encode`] in another process.
pub fn decode(now: MonotonicTime, call: &v1::ArchiverCall) -> ArchiverCall {
    ArchiverCall {
        age_when_noted: Duration::from_millis(call.age_milliseconds),
        ..new_call(now, call.feature_level_max, &call.name)
    }
}

fn shortened(name: &str) -> &str {
    name.split_at(name.floor_char_boundary(NAME_BYTES_MAX)).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_keeps_its_level_name_and_age_in_another_process() {
        let began = MonotonicTime(5_000_000);
        let age = Duration::from_secs(3);
        let call = new_call(began, 6, "daily");
        let received = decode(MonotonicTime(0), &encode(began + age, &call));
        assert_eq!((received.level_max, &received.name), (call.level_max, &call.name));
        assert_eq!(received.age(MonotonicTime(0)), age);
    }

    #[test]
    fn any_stated_level_and_name_make_a_call() {
        let name = "é".repeat(NAME_BYTES_MAX);
        for (level, is_outdated) in [(0, true), (6, true), (256, false), (u32::MAX, false)] {
            let call = new_call(MonotonicTime(0), level, &name);
            assert_eq!(call.lacks(FeatureLevel::LATEST), is_outdated, "{level}");
            assert_eq!(call.name.len(), NAME_BYTES_MAX);
        }
    }
}
